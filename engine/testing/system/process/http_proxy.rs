//! The node reaches its identity provider and its object store through an HTTP proxy.

use crate::common::{BrokerExt, serve, temporary};
use crate::oauth_provider::{Key, Provider, authenticate, key_set};
use serde_json::json;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;
use testkit::{Broker, eventually};

/// The HTTP header that the mock proxy requires, with `user:hunter2` in base64.
const CREDENTIALS: &str = "proxy-authorization: Basic dXNlcjpodW50ZXIy";

fn read_head(stream: &TcpStream) -> Vec<String> {
    let lines = BufReader::new(stream).lines().map_while(Result::ok);
    lines.take_while(|line| !line.is_empty()).collect()
}

/// Starts a mock HTTP proxy that forwards nothing: `respond` acts as the target server. Returns the
/// proxy's URL and a channel that receives each request line.
fn proxy(respond: impl Fn(TcpStream) + Send + 'static) -> (String, Receiver<String>) {
    let (listener, (seen, lines)) = (TcpListener::bind("127.0.0.1:0").unwrap(), channel());
    let url = format!("http://user:hunter2@{}", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let head = read_head(&stream);
            let _ = seen.send(head.first().cloned().unwrap_or_default());
            match head.iter().any(|line| line == CREDENTIALS) {
                true => respond(stream),
                false => drop(stream.write_all(b"HTTP/1.1 407 -\r\nContent-Length: 0\r\n\r\n")),
            }
        }
    });
    (url, lines)
}

fn response(body: &str) -> String {
    format!("HTTP/1.1 200 -\r\nContent-Length: {}\r\n\r\n{body}", body.len())
}

fn node(more: &[&str], variable: (&str, &str)) -> (Broker, runtime::fs::TemporaryDir) {
    let dir = temporary();
    let broker = serve(dir.path(), more).env(variable.0, variable.1).args([
        "--weir.shards=1",
        "--sasl.enabled.mechanisms=OAUTHBEARER",
        "--listener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT",
        "--sasl.oauthbearer.expected.audience=weir",
        "--sasl.oauthbearer.expected.issuer=idp",
    ]);
    (broker.start(), dir)
}

fn next(lines: &Receiver<String>) -> String {
    lines.recv_timeout(Duration::from_secs(120)).unwrap()
}

#[test]
fn https_to_the_oauth_provider_is_tunneled_through_the_proxy_and_verifies_the_host() {
    let (dir, key) = (temporary(), Key::new("k"));
    let certified = rcgen::generate_simple_self_signed(["idp.test".to_owned()]).unwrap();
    let ca = dir.path().join("ca.pem");
    std::fs::write(&ca, certified.cert.pem()).unwrap();
    let keystore = certified.cert.pem() + &certified.signing_key.serialize_pem();
    let tls = transport::tls::server_config(&[("ssl.keystore.key".to_owned(), keystore)].into());
    let (tls, keys) = (tls.unwrap(), response(&key_set(std::slice::from_ref(&key))));
    let (url, lines) = proxy(move |mut stream| {
        let _ = stream.write_all(b"HTTP/1.0 200 Connection established\r\n\r\n");
        let session = rustls::ServerConnection::new(tls.clone()).unwrap();
        let mut server = rustls::StreamOwned::new(session, stream);
        let _ = server.read(&mut [0; 4096]).and_then(|_| server.write_all(keys.as_bytes()));
    });
    let jaas = format!(
        "--sasl.jaas.config=org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required ssl.truststore.location=\"{}\";",
        ca.display()
    );
    let start = |host: &str, proxy: &str| {
        let keys = format!("--sasl.oauthbearer.jwks.endpoint.url=https://{host}/keys");
        node(&[&keys, &jaas], ("HTTPS_PROXY", proxy))
    };
    let (broker, _data) = start("idp.test", &url);
    assert!(authenticate(&mut broker.client(), &key.sign(json!({}))).is_ok());
    assert_eq!(next(&lines), "CONNECT idp.test:443 HTTP/1.1");
    for (host, proxy, cause) in [
        ("other.test", url.clone(), "not valid for host other.test"),
        ("idp.test", url.replace("user:", "nobody:"), "HTTP status 407"),
    ] {
        let (broker, _data) = start(host, &proxy);
        eventually(cause, || broker.log().contains(cause));
        assert!(!broker.log().contains("hunter2"));
    }
}

#[test]
fn object_store_uses_the_http_proxy_and_an_oauth_provider_in_no_proxy_bypasses_it() {
    let provider = Provider::start();
    let (url, lines) = proxy(|mut stream| drop(stream.write_all(b"HTTP/1.1 503 -\r\n\r\n")));
    let flags = format!(
        "--weir.http.proxy={url} --weir.http.no.proxy=127.0.0.0/8 \
         --sasl.oauthbearer.jwks.endpoint.url={}/keys --weir.remote.storage.url=s3://bucket/p \
         --weir.remote.storage.endpoint=http://store.test:9000 \
         --weir.remote.storage.access.key.id=a --weir.remote.storage.secret.access.key=b",
        provider.url
    );
    let (broker, _data) = node(&Vec::from_iter(flags.split(' ')), ("http_proxy", "socks5://x"));
    assert!(authenticate(&mut broker.client(), &provider.key().sign(json!({}))).is_ok());
    assert!(next(&lines).contains(" http://store.test:9000/bucket"));
    assert!(lines.try_iter().all(|line| line.contains("store.test")));
}

#[test]
fn schema_registry_is_reached_through_the_proxy_of_the_client_file() {
    use crate::produce_consume::text;
    let schema = response(r#"{"schema": "\"string\""}"#);
    let (url, lines) = proxy(move |mut stream| drop(stream.write_all(schema.as_bytes())));
    let broker = crate::common::start_broker(&[]);
    let (at, file) = (&broker.address, broker.home().join("client.properties"));
    std::fs::write(&file, format!("weir.http.proxy={url}")).unwrap();
    text(at, "topic create t -p 1", "");
    text(at, "produce t --whole", "\0\0\0\0\x01\x02a");
    let registry = format!("http://{}", testkit::free_address());
    let consume =
        format!("consume t --schema-registry {registry} --command-config {}", file.display());
    assert_eq!(text(at, &consume, ""), "\"a\"\n");
    assert!(next(&lines).starts_with(&format!("GET {registry}/schemas/ids/1")));
}
