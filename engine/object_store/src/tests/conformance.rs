//! The behavior that every store must have, checked on each kind of store.

use super::support::{
    ANY_PORT, KEYS, assert_fails, body, bucket_of, config_of, on_host, pattern, simulate,
};
use crate::error::ErrorKind;
use crate::handle::Bucket;
use crate::object::Listed;
use crate::store::Store;
use fake_store::{FakeStore, FakeThread};
use runtime::buffer::SharedBytes;
use runtime::fs::{self, TemporaryDir};
use runtime::socket::Listener;
use runtime::spare_chunks::SpareChunks;
use runtime::{random, spawn};
use rustls::ServerConnection;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use transport::Stream;

/// Uses only keys below `top`, and removes them.
async fn conform(bucket: &Bucket, top: &str, listed_keys: usize) {
    bucket.probe(top).await.unwrap();
    assert_eq!(bucket.list(top).await.unwrap(), []);
    reads(bucket, &format!("{top}/data")).await;
    swaps(bucket, &format!("{top}/head")).await;
    listings(bucket, top, listed_keys).await;
}

async fn reads(bucket: &Bucket, key: &str) {
    assert_eq!(bucket.get(key).await.unwrap(), None);
    assert_fails(bucket.get_parts(key, 0, &[1]).await, ErrorKind::NotFound, key);
    let bytes = pattern(1_300_000);
    let pieces = [&bytes[..5], &bytes[5..5], &bytes[5..]].map(SharedBytes::copy_of);
    bucket.put(key, &pieces).await.unwrap();
    assert!(bucket.get(key).await.unwrap().unwrap().0 == bytes);
    let parts = bucket.get_parts(key, 7, &[1, 0, 700_000, 599_992]).await.unwrap();
    let expected = [&bytes[7..8], &bytes[8..8], &bytes[8..700_008], &bytes[700_008..]];
    assert!(parts.iter().map(|part| &part[..]).eq(expected));
    assert!(parts.iter().all(|part| part.held_bytes() <= part.len() + 4096));
    // Large parts arrive directly in their memory, which is reused, and small ones are copied.
    for lengths in [[600_000, 300_000, 10, 399_990], [262_145, 524_289, 262_144, 251_422]] {
        let parts = bucket.get_parts_reusing(key, 0, &lengths).await.unwrap();
        assert!(
            parts.iter().all(|part| part.held_bytes() <= SpareChunks::held_for(part.len()) + 4096)
        );
        assert!(parts.iter().map(|part| part.len()).eq(lengths));
        assert!(parts.iter().map(|part| &part[..]).collect::<Vec<_>>().concat() == bytes);
    }
    assert!(bucket.get_parts(key, 0, &[bytes.len()]).await.unwrap()[0][..] == bytes[..]);
    for from in [1_299_999, 1_300_000] {
        assert_fails(
            bucket.get_parts(key, from, &[2]).await,
            ErrorKind::Unavailable,
            "ends before",
        );
    }
    bucket.put(key, &[]).await.unwrap();
    assert!(bucket.get(key).await.unwrap().unwrap().0.is_empty());
    bucket.delete(&[key.to_owned()]).await.unwrap();
    assert_eq!(bucket.get(key).await.unwrap(), None);
}

async fn swaps(bucket: &Bucket, key: &str) {
    let first = bucket.swap(key, b"1", None).await.unwrap();
    assert_fails(bucket.swap(key, b"x", None).await, ErrorKind::Conflict, key);
    assert_eq!(bucket.get(key).await.unwrap(), Some((b"1".to_vec(), first.clone())));
    let second = bucket.swap(key, b"2", Some(&first)).await.unwrap();
    assert_fails(bucket.swap(key, b"y", Some(&first)).await, ErrorKind::Conflict, key);
    assert_eq!(bucket.get(key).await.unwrap(), Some((b"2".to_vec(), second)));
    bucket.delete(&[key.to_owned()]).await.unwrap();
}

async fn listings(bucket: &Bucket, top: &str, count: usize) {
    let mut keys: Vec<String> = (0..count).map(|index| format!("{top}/1/{index:04}")).collect();
    keys.extend(["10/a/b", "2/a", "file"].map(|name| format!("{top}/{name}")));
    for key in &keys {
        bucket.put(key, &body(b"abc")).await.unwrap();
    }
    let all: Vec<Listed> = keys.iter().map(|key| Listed { key: key.clone(), bytes: 3 }).collect();
    assert_eq!(bucket.list(top).await.unwrap(), all);
    for prefix in [format!("{top}/1"), format!("{top}/1/")] {
        assert_eq!(bucket.list(&prefix).await.unwrap(), all[..count]);
    }
    assert_eq!(bucket.list_directories(top).await.unwrap(), ["1", "10", "2"]);
    assert_eq!(bucket.list(&format!("{top}/none")).await.unwrap(), []);
    keys.push(format!("{top}/never/written"));
    bucket.delete(&keys).await.unwrap();
    assert_eq!(bucket.list(top).await.unwrap(), []);
}

#[test]
fn the_simulated_fake_conforms_with_short_pages() {
    simulate(|store, bucket| async move {
        store.set_page_keys(2);
        store.insert("other/t/a", Vec::new());
        store.insert("p/t/foreign key", Vec::new());
        conform(&bucket, "t", 5).await;
        assert_eq!(store.keys(), ["other/t/a", "p/t/foreign key"]);
    });
}

#[test]
fn the_fake_on_its_own_thread_conforms() {
    let server = FakeThread::start();
    on_host(async {
        conform(&Bucket::new(Store::new(config_of(server.address(), ""))), "t", 3).await;
    });
    assert!(
        server.with(|store| store.keys().is_empty() && store.count(fake_store::Operation::Put) > 3)
    );
}

#[test]
fn a_directory_conforms() {
    let parent = TemporaryDir::new(&std::env::temp_dir(), "bucket").unwrap();
    let root = parent.path().join("new/root");
    on_host(async { conform(&bucket_of(&format!("url=file://{}", root.display())), "t", 3).await });
    assert_eq!(fs::list(&root).unwrap(), ["~locks", "~temporary"]);
    assert!(fs::list(&root.join("~temporary")).unwrap().is_empty());
}

#[test]
fn a_simulated_directory_conforms() {
    simulate(|_, _| async { conform(&bucket_of("url=file:///root"), "t", 3).await });
}

/// Serves a fake store over TLS, and returns its port and its certificate.
fn start_with_tls() -> (u16, String) {
    let key = rcgen::KeyPair::generate().unwrap();
    let parameters = rcgen::CertificateParams::new(vec!["localhost".to_owned()]).unwrap();
    let certificate = parameters.self_signed(&key).unwrap().pem();
    let properties = BTreeMap::from([
        ("ssl.keystore.type".to_owned(), "PEM".to_owned()),
        ("ssl.keystore.key".to_owned(), key.serialize_pem()),
        ("ssl.keystore.certificate.chain".to_owned(), certificate.clone()),
    ]);
    let config = transport::tls::server_config(&properties).unwrap();
    let listener = Listener::bind(ANY_PORT, false).unwrap();
    let (port, store) = (listener.local_address().unwrap().port(), FakeStore::new());
    spawn(async move {
        while let Ok(socket) = listener.accept().await {
            let session = ServerConnection::new(Arc::clone(&config)).unwrap();
            let pool = http::incoming::receive_pool();
            if let Ok(stream) = Stream::with_tls(Rc::new(socket), session.into(), pool).await {
                spawn(store.clone().serve_stream(stream));
            }
        }
    });
    (port, certificate)
}

#[test]
fn https_conforms_and_verifies_the_certificate() {
    let directory = TemporaryDir::new(&std::env::temp_dir(), "bucket").unwrap();
    let ca_file = directory.path().join("ca.pem");
    on_host(async {
        let ((port, trusted), (other_port, _)) = (start_with_tls(), start_with_tls());
        fs::replace(&ca_file, trusted.as_bytes()).await.unwrap();
        let at = |host: &str, port: u16| {
            let ca_file = ca_file.display();
            bucket_of(&format!(
                "url=s3://weir endpoint=https://{host}:{port} ca.file={ca_file} {KEYS}"
            ))
        };
        conform(&at("localhost", port), "t", 1).await;
        assert_fails(
            at("127.0.0.1", other_port).swap("k", b"", None).await,
            ErrorKind::Unavailable,
            "certificate",
        );
        assert_fails(
            at("127.0.0.1", port).swap("k", b"", None).await,
            ErrorKind::Unavailable,
            "certificate",
        );
    });
}

#[test]
#[ignore = "needs a store, whose settings are in WEIR_TEST_STORE: docs/operations/object-store.md"]
fn a_real_store_conforms() {
    let settings = std::env::var("WEIR_TEST_STORE").expect("WEIR_TEST_STORE is set");
    on_host(async {
        conform(&bucket_of(&settings), &format!("conformance-{:016x}", random::seed()), 1010).await;
    });
}
