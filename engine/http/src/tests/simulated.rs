//! The client and the server together, in virtual time on a simulated network.

use crate::incoming::Received;
use crate::server::{self, InvalidRequest, Options, Response, Status};
use crate::{HttpRequest, http_get};
use runtime::buffer::SharedBytes;
use runtime::receive_buffer::{ReceiveBuffer, ReceivePool};
use runtime::simulated::Disk;
use runtime::socket::{Listener, Socket};
use runtime::timer;
use runtime::world::World;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

const SERVER: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1)), 80);
const MOMENT: Duration = Duration::from_millis(100);

async fn echo(request: Result<Received, InvalidRequest>) -> Response {
    match request {
        Ok(request) => {
            if request.path == "/slow" {
                timer::sleep(Duration::from_secs(40)).await;
            }
            let host = request.headers.get("host").unwrap_or_default();
            Response::metrics(Status::Ok, format!("{host} {} {}", request.path, request.query))
        }
        Err(invalid) => Response::metrics(Status::BadRequest, format!("{invalid:?}")),
    }
}

fn simulate(options: Options, client: impl Future<Output = ()> + 'static) {
    let mut world = World::new(1);
    let server = world.add_machine(SERVER.ip(), Disk::default());
    let machine = world.add_machine([192, 0, 2, 2].into(), Disk::default());
    world.set_name("service.test", &[SERVER.ip()]);
    world.start(server, move || async move {
        server::serve(&Listener::bind(SERVER, false).unwrap(), options, echo).await;
    });
    world.run_for(MOMENT);
    world.start(machine, || client);
    world.run_for(Duration::from_secs(300));
    assert!(!world.is_running(machine), "the client hangs");
}

async fn open(request: &[u8]) -> Socket {
    let socket = Socket::connect(SERVER).await.unwrap();
    for piece in request.chunks(request.len() / 5 + 1) {
        let _ = socket.send(&mut vec![SharedBytes::copy_of(piece)]).await;
    }
    timer::sleep(MOMENT).await;
    socket
}

async fn response_of(socket: &Socket) -> String {
    let mut buffer = ReceiveBuffer::new(&mut ReceivePool::new(64 * 1024, 0));
    while socket.receive(&mut buffer, 0).await.is_ok_and(|received| received > 0) {}
    String::from_utf8_lossy(buffer.bytes()).into_owned()
}

#[test]
fn request_to_a_host_name_stays_inside_the_simulation() {
    simulate(Options::METRICS, async {
        assert_eq!(http_get("Service.test", "/metrics").await.unwrap(), "service.test /metrics ");
    });
}

#[test]
fn request_waits_for_its_own_timeout_and_no_longer() {
    simulate(Options::METRICS, async {
        let get = |seconds| {
            let request = HttpRequest::get("service.test/slow?a=b").unwrap();
            request.timeout(Duration::from_secs(seconds)).send()
        };
        assert_eq!(get(60).await.unwrap(), "service.test /slow a=b");
        assert_eq!(get(30).await.unwrap_err().message, "no response within 30 s");
    });
}

#[test]
fn https_to_a_plaintext_port_names_the_scheme() {
    simulate(Options::METRICS, async {
        let request = HttpRequest::get("https://service.test:80").unwrap();
        let trusted = rcgen::generate_simple_self_signed(vec!["service.test".to_owned()]).unwrap();
        let settings = [("ssl.truststore.certificates".to_owned(), trusted.cert.pem())].into();
        let tls = transport::ServiceTls::new(transport::Service::Other, &settings);
        let why = request.with_tls(tls).unwrap().send().await;
        assert!(why.unwrap_err().message.ends_with("needs http:// instead"));
    });
}

#[test]
fn request_is_parsed_once_its_head_is_complete() {
    let bytes = b"GET http://proxied/a?b=c HTTP/1.1\r\nHOST: one\r\nHost: two\r\n\r\n";
    assert!((0..bytes.len()).all(|end| Received::parse(&bytes[..end]).unwrap().is_none()));
    let (length, request) = Received::parse(bytes).unwrap().unwrap();
    assert_eq!((length, &*request.path, &*request.query), (bytes.len(), "/a", "b=c"));
    assert_eq!(request.headers.all("host").collect::<Vec<_>>(), ["one", "two"]);
}

#[test]
fn other_protocols_and_endless_heads_are_rejected() {
    simulate(Options::METRICS, async {
        let long = format!("GET /{}", "a".repeat(Options::METRICS.head_bytes_max - 5));
        let many = format!("GET / HTTP/1.1\r\n{}", "a: b\r\n".repeat(257));
        for (request, reason) in [("\x16", "Malformed"), (&long, "TooLarge"), (&many, "TooLarge")] {
            let response = response_of(&open(request.as_bytes()).await).await;
            assert!(
                response.starts_with("HTTP/1.1 400 ") && response.ends_with(reason),
                "{response}"
            );
        }
    });
}

#[test]
fn full_server_closes_an_idle_connection_first_and_a_busy_one_only_if_allowed() {
    for replaces_busy in [false, true] {
        simulate(Options { connections_max: 2, replaces_busy, ..Options::METRICS }, async move {
            let slow = b"GET /slow HTTP/1.1\r\n\r\n";
            let (oldest, idle) = (open(slow).await, open(b"").await);
            let second = open(slow).await;
            assert!(idle.has_hung_up() && !oldest.has_hung_up());
            let newest = open(slow).await;
            let mut served = Vec::new();
            for socket in [&oldest, &second, &newest] {
                served.push(response_of(socket).await.starts_with("HTTP/1.1 200 "));
            }
            assert_eq!(served, [!replaces_busy, true, replaces_busy]);
        });
    }
}
