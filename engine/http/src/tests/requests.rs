//! The HTTP client against scripted servers on loopback.
#![expect(clippy::disallowed_methods, reason = "the servers are independent of the runtime")]

use crate::{HttpRequest, basic};
use runtime::{Io, Runtime};
use rustls::pki_types::PrivateKeyDer;
use rustls::{ServerConfig, ServerConnection, StreamOwned};
use std::io::{BufRead as _, BufReader, Read, Write};
use std::net::TcpListener;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;
use transport::{Service, ServiceTls};

fn response(status: &str, headers: &str, body: &str) -> String {
    format!("HTTP/1.1 {status}\r\n{headers}Content-Length: {}\r\n\r\n{body}", body.len())
}

/// Reads one request and writes the response. The connection stays open unless that is empty.
fn respond(stream: impl Read + Write, response: &str) -> String {
    let (mut stream, mut request) = (BufReader::new(stream), String::new());
    while !request.ends_with("\r\n\r\n") && stream.read_line(&mut request).unwrap_or(0) > 0 {}
    let length = request.lines().find_map(|line| line.strip_prefix("content-length: "));
    let length = length.map_or(0, |text| text.parse().unwrap());
    let _ = stream.by_ref().take(length).read_to_string(&mut request);
    if !response.is_empty() {
        let _ = stream.get_mut().write_all(response.as_bytes());
        let _ = stream.read_to_end(&mut Vec::new());
    }
    request
}

/// Serves these responses in turn; the thread returns the requests.
fn serve(
    responses: Vec<String>,
    tls: Option<Arc<ServerConfig>>,
) -> (String, JoinHandle<Vec<String>>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let one = move |response: String| {
        let socket = listener.accept().unwrap().0;
        let Some(config) = tls.clone() else { return respond(socket, &response) };
        respond(StreamOwned::new(ServerConnection::new(config).unwrap(), socket), &response)
    };
    let all = move || responses.into_iter().map(one).collect();
    (address, runtime::thread::spawn("http-server", None, all).unwrap())
}

fn send(request: HttpRequest) -> Result<String, String> {
    Runtime::new(Io::Host).unwrap().block_on(request.send()).unwrap().map_err(String::from)
}

#[test]
fn a_post_survives_a_redirect_a_503_a_broken_connection_and_a_chunked_response() {
    let chunked =
        "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nab\r\n1\r\nc\r\n0\r\n\r\n";
    let responses = vec![
        response("307 Temporary Redirect", "Location: /moved\r\n", ""),
        response("503 Service Unavailable", "", "later"),
        String::new(),
        chunked.to_owned(),
    ];
    let (address, server) = serve(responses, None);
    let url = format!("http://key:a%2Fb@{address}/base/");
    let request = HttpRequest::post(&url, "application/json", "{}".into()).unwrap();
    assert_eq!(send(request.path("/x").query("q", "a b")).unwrap(), "abc");
    let requests = server.join().unwrap();
    assert!(requests[0].starts_with("POST /base/x?q=a%20b HTTP/1.1\r\n"), "{requests:?}");
    let last = &requests[3];
    assert!(last.starts_with("POST /moved ") && last.ends_with("{}"), "{last}");
    assert!(last.contains(&basic(b"key:a/b")), "{last}");
}

#[test]
fn credentials_do_not_follow_a_redirect_to_another_server() {
    let (other, second) = serve(vec![response("200 OK", "", "fine")], None);
    let moved = response("302 Found", &format!("Location: http://{other}/\r\n"), "");
    let (address, _first) = serve(vec![moved], None);
    let request = HttpRequest::get(&format!("u:hunter2@{address}")).unwrap();
    assert_eq!(send(request).unwrap(), "fine");
    assert!(!second.join().unwrap()[0].to_lowercase().contains("authorization"));
}

#[test]
fn an_error_response_to_a_request_with_a_secret_is_reduced_to_its_codes() {
    let body = r#"{"error": "invalid_client", "error_description": "hunter2 is wrong"}"#;
    let (address, _server) = serve(vec![response("401 Unauthorized", "", body); 2], None);
    let why = send(HttpRequest::get(&format!("u:hunter2@{address}")).unwrap()).unwrap_err();
    assert!(why.ends_with("status 401 (invalid_client)"), "{why}");
    let why = send(HttpRequest::get(&address).unwrap()).unwrap_err();
    assert!(why.contains("is wrong"), "{why}");
}

#[test]
fn a_server_that_never_responds_times_out() {
    // The kernel accepts the connection, and nothing reads from it.
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let request = HttpRequest::get(&listener.local_addr().unwrap().to_string()).unwrap();
    let why = send(request.timeout(Duration::from_millis(200))).unwrap_err();
    assert_eq!(why, "no response within 0.2 s");
}

#[test]
fn https_trusts_the_configured_certificates_and_no_others() {
    let own = || rcgen::generate_simple_self_signed(vec!["127.0.0.1".to_owned()]).unwrap();
    let (trusted, other) = (own(), own());
    let key = PrivateKeyDer::Pkcs8(trusted.signing_key.serialize_der().into());
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let server = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![trusted.cert.der().clone()], key)
        .unwrap();
    let (address, _server) = serve(vec![response("200 OK", "", "fine"); 3], Some(Arc::new(server)));
    let redirect = response("302 Found", &format!("Location: https://{address}/\r\n"), "");
    let (plain, _redirecting) = serve(vec![redirect; 2], None);
    let get = |pem: String| {
        let settings = [("ssl.truststore.certificates".to_owned(), pem)].into();
        let request = HttpRequest::get(&format!("http://{plain}")).unwrap();
        send(request.with_tls(ServiceTls::new(Service::Other, &settings)).unwrap())
    };
    assert_eq!(get(trusted.cert.pem()).unwrap(), "fine");
    let why = get(other.cert.pem()).unwrap_err();
    assert!(why.contains("ssl.truststore.location"), "{why}");
    let request = HttpRequest::get(&format!("https://{address}")).unwrap();
    let why = send(request).unwrap_err();
    assert!(why.contains("SSL_CERT_FILE") || why.contains("no certificate"), "{why}");
}

#[test]
fn response_may_have_many_headers_and_a_byte_order_mark() {
    let headers = |count| "X-Tag: \u{e4}\r\n".repeat(count);
    let responses = [150, 300].map(|count| response("200 OK", &headers(count), "\u{feff}{}"));
    let (address, _server) = serve(responses.to_vec(), None);
    let get = || send(HttpRequest::get(&address).unwrap());
    assert_eq!(get().unwrap(), "{}");
    assert!(get().unwrap_err().contains("too many or too large headers"));
}
