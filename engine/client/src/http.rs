//! One HTTP request and its answer, for the little that is asked beside Kafka: metrics, tokens.

use crate::reach::{connect, within};
use runtime::buffer::SharedBytes;
use runtime::receive_buffer::{ReceiveBuffer, ReceivePool};
use rustls::ClientConfig;
use std::sync::Arc;
use std::time::Duration;
use transport::Stream;

const ANSWER_BYTES_MAX: usize = 16 << 20;
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// The body of `http://HOST:PORT/PATH`.
///
/// # Errors
/// No connection, or another status than 200.
pub async fn http_get(address: &str, path: &str) -> Result<String, String> {
    let stream = connect(address, None).await?;
    exchange(&stream, &format!("GET {path} HTTP/1.0\r\nHost: {address}\r\n\r\n")).await
}

/// Posts JSON to a URL, with these header lines beside.
pub(crate) async fn post_json(
    url: &str,
    headers: &str,
    json: &str,
    tls: &Arc<ClientConfig>,
) -> Result<String, String> {
    post(url, &format!("{headers}Content-Type: application/json\r\n"), json, tls).await
}

/// Posts a form to a URL, with these header lines beside.
pub(crate) async fn post_form(
    url: &str,
    headers: &str,
    form: &str,
    tls: &Arc<ClientConfig>,
) -> Result<String, String> {
    let kind = "Content-Type: application/x-www-form-urlencoded\r\n";
    post(url, &format!("{headers}{kind}"), form, tls).await
}

async fn post(
    url: &str,
    headers: &str,
    body: &str,
    tls: &Arc<ClientConfig>,
) -> Result<String, String> {
    let (scheme, rest) = url.split_once("://").ok_or_else(|| format!("{url}: no URL"))?;
    let (host, path) = rest.split_once('/').unwrap_or((rest, ""));
    let (port, tls) = match scheme {
        "https" => (443, Some(tls)),
        "http" => (80, None),
        _ => return Err(format!("{url}: http:// or https:// is expected")),
    };
    let has_port = host.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok());
    let address = if has_port { host.to_owned() } else { format!("{host}:{port}") };
    let stream = connect(&address, tls).await?;
    let length = body.len();
    // Of version 1.0, since its answer comes in one piece.
    let request = format!(
        "POST /{path} HTTP/1.0\r\nHost: {host}\r\nAccept: application/json\r\n{headers}\
         Content-Length: {length}\r\n\r\n{body}"
    );
    exchange(&stream, &request).await
}

async fn exchange(stream: &Stream, request: &str) -> Result<String, String> {
    let answer = within(ANSWER_TIMEOUT, answer_to(stream, request)).await;
    answer.unwrap_or_else(|| Err(format!("no answer within {} s", ANSWER_TIMEOUT.as_secs())))
}

async fn answer_to(stream: &Stream, request: &str) -> Result<String, String> {
    let mut pieces = vec![SharedBytes::copy_of(request.as_bytes())];
    stream.send(&mut pieces).await.map_err(|error| error.to_string())?;
    let mut pool = ReceivePool::new(256 * 1024, 1);
    let mut buffer = ReceiveBuffer::new(&mut pool);
    loop {
        // As far as the chunk is concerned, all of it is one frame.
        buffer.make_room(buffer.bytes().len() + 64 * 1024, &mut pool);
        match stream.receive(&mut buffer, 0).await.map_err(|error| error.to_string())? {
            0 => break,
            _ if buffer.bytes().len() > ANSWER_BYTES_MAX => return Err("too much".to_owned()),
            _ => {}
        }
    }
    let answer = String::from_utf8_lossy(buffer.bytes()).into_owned();
    let (head, body) = answer.split_once("\r\n\r\n").ok_or("no HTTP answer")?;
    match head.split(' ').nth(1) {
        Some("200") => Ok(body.to_owned()),
        _ => Err(format!("{} {}", head.lines().next().unwrap_or_default(), body.trim())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use runtime::socket::Listener;
    use runtime::{Io, Runtime};

    #[test]
    fn a_server_that_never_answers_is_given_up() {
        let runtime = Runtime::new(Io::Host).unwrap();
        // It takes connections by the kernel's queue and reads nothing.
        let listener = Listener::bind("127.0.0.1:0".parse().unwrap(), false).unwrap();
        let address = listener.local_address().unwrap().to_string();
        let answer = runtime.block_on(async move { http_get(&address, "/token").await });
        assert!(answer.expect("only the twin stops").unwrap_err().contains("no answer within"));
        drop(listener);
    }
}
