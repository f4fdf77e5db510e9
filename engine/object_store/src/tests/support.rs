//! Runtimes, configurations and scripted servers for the tests.

use crate::config::StoreConfig;
use crate::error::{ErrorKind, StoreError};
use crate::handle::Bucket;
use crate::store::Store;
use fake_store::FakeStore;
use http::incoming::{Incoming, Received, receive_pool};
use runtime::buffer::SharedBytes;
use runtime::simulated::Disk;
use runtime::socket::Listener;
use runtime::world::World;
use runtime::{Io, Runtime, spawn};
use std::cell::Cell;
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::rc::Rc;
use std::time::Duration;
use transport::Stream;

const LOOPBACK: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
pub(super) const ANY_PORT: SocketAddr = SocketAddr::new(LOOPBACK, 0);
/// The simulated addresses of the fake store and of a scripted server.
pub(super) const FAKE: SocketAddr = SocketAddr::new(LOOPBACK, 9000);
pub(super) const SCRIPTED: SocketAddr = SocketAddr::new(LOOPBACK, 9001);
pub(super) const KEYS: &str = "access.key.id=fake-access-key secret.access.key=fake-secret-key";

pub(super) fn on_host(test: impl Future<Output = ()>) {
    Runtime::new(Io::Host).unwrap().block_on(test).unwrap();
}

/// Runs a test in virtual time, with a fake store and a client whose prefix is `p`.
pub(super) fn simulate<F: Future<Output = ()> + 'static>(
    test: impl FnOnce(FakeStore, Rc<Bucket>) -> F + 'static,
) {
    let (mut world, is_done) = (World::new(1), Rc::new(Cell::new(false)));
    let machine = world.add_machine(LOOPBACK, Disk::default());
    let done = Rc::clone(&is_done);
    world.start(machine, move || async move {
        let store = FakeStore::new();
        store.start(FAKE).unwrap();
        test(store, Bucket::new(Store::new(config_of(FAKE, "p")))).await;
        done.set(true);
    });
    let until = world.now() + Duration::from_secs(86_400);
    world.run_until(until, |_| is_done.get());
    assert!(is_done.get(), "the test hangs");
}

/// Parses `name=value` words: settings without their common prefix, and `AWS_*` variables.
pub(super) fn parse(text: &str) -> Result<Option<StoreConfig>, String> {
    let find = |name: &str| {
        let name = name.strip_prefix("weir.remote.storage.").unwrap_or(name);
        let mut pairs = text.split(' ').filter_map(|word| word.split_once('='));
        pairs.rfind(|(found, _)| *found == name).map(|(_, value)| value.to_owned())
    };
    StoreConfig::from_sources(&find, &find)
}

/// Like `fake_store::config`, whose result has the type of another build of this crate.
pub(super) fn config_of(address: SocketAddr, prefix: &str) -> StoreConfig {
    let settings = BTreeMap::from_iter(fake_store::settings(address, prefix));
    StoreConfig::from_settings(&|name| settings.get(name).cloned()).unwrap().unwrap()
}

pub(super) fn bucket_of(text: &str) -> Rc<Bucket> {
    Bucket::new(Store::new(parse(text).unwrap().unwrap()))
}

pub(super) fn body(bytes: &[u8]) -> [SharedBytes; 1] {
    [SharedBytes::copy_of(bytes)]
}

pub(super) fn pattern(length: usize) -> Vec<u8> {
    let period: Vec<u8> = (0..=250).collect();
    period.repeat(length / period.len() + 1)[..length].to_vec()
}

#[track_caller]
pub(super) fn assert_fails<T>(result: Result<T, StoreError>, kind: ErrorKind, expected: &str) {
    let Err(error) = result else { panic!("expected {kind:?} with {expected:?}") };
    let text = error.to_string();
    assert!(error.kind == kind && text.contains(expected), "{error:?}");
    assert!(!text.contains("fake-") && !text.contains("hidden") && !text.contains('\n'), "{text}");
}

pub(super) fn response(status: u16, body: &str) -> String {
    format!(
        "HTTP/1.1 {status} X\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{body}",
        body.len()
    )
}

/// Responds to one request of each connection at `SCRIPTED` with raw text.
pub(super) fn script(mut respond: impl FnMut(&Received) -> String + 'static) {
    let listener = Listener::bind(SCRIPTED, false).unwrap();
    spawn(async move {
        while let Ok(socket) = listener.accept().await {
            let stream = Rc::new(Stream::plain(Rc::new(socket)));
            let mut incoming = Incoming::new(Rc::clone(&stream), receive_pool());
            if let Some(request) = incoming.request().await {
                // Small pieces make the client reassemble heads and chunk sizes.
                for piece in respond(&request).as_bytes().chunks(7) {
                    let _ = stream.send(&mut body(piece).to_vec()).await;
                }
            }
        }
    });
}
