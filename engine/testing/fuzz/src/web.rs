//! The target for URLs and HTTP messages, on a simulated network.

use http::incoming::{Incoming, receive_pool};
use http::{HttpRequest, Url};
use runtime::buffer::SharedBytes;
use runtime::simulated::Disk;
use runtime::socket::{Listener, Socket};
use runtime::world::World;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::rc::Rc;
use std::time::Duration;
use transport::Stream;

const SERVER: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1)), 80);

/// Uses the input as a URL, and as what a peer sends on each connection.
pub(crate) fn message(bytes: &[u8]) {
    let _ = Url::parse(&String::from_utf8_lossy(bytes)).map(|(url, _)| url.target());
    let (mut world, bytes) = (World::new(1), bytes.to_vec());
    let peer = world.add_machine(SERVER.ip(), Disk::default());
    let machine = world.add_machine([192, 0, 2, 2].into(), Disk::default());
    world.start(peer, move || async move {
        let listener = Listener::bind(SERVER, false).expect("the port is free");
        while let Ok(socket) = listener.accept().await {
            let _ = socket.send(&mut vec![SharedBytes::copy_of(&[&bytes[..], b"\n"].concat())]).await;
            runtime::timer::sleep(Duration::from_millis(20)).await;
        }
    });
    world.run_for(Duration::from_millis(10));
    world.start(machine, || async {
        let request = HttpRequest::get("http://192.0.2.1/a/b").expect("the URL is valid");
        // With a configuration of its own, a redirect to https does not load the system's CAs.
        let request = request.with_tls(Err("no CA is trusted".to_owned())).expect("the URL is http");
        let _ = request.without_retries().send().await;
        let socket = Socket::connect(SERVER).await.expect("the peer listens");
        Incoming::new(Rc::new(Stream::plain(Rc::new(socket))), receive_pool()).request().await;
    });
    world.run_for(Duration::from_secs(60));
    assert!(!world.is_running(machine), "the client hangs");
}
