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
const INVALID_SCHEME: &str = "the URL must start with http:// or https://";
/// The error codes of a token endpoint (RFC 6749, section 5.2).
const OAUTH_ERRORS: [&str; 6] = [
    "invalid_request",
    "invalid_client",
    "invalid_grant",
    "unauthorized_client",
    "unsupported_grant_type",
    "invalid_scope",
];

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
    let (scheme, rest) = url.split_once("://").ok_or(INVALID_SCHEME)?;
    let (host, path) = rest.split_once('/').unwrap_or((rest, ""));
    let (port, tls) = match scheme {
        "https" => (443, Some(tls)),
        "http" => (80, None),
        _ => return Err(INVALID_SCHEME.to_owned()),
    };
    let has_port = host.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok());
    // Connection errors quote the address, so it must not contain credentials.
    if host.contains(['@', '?']) || (host.contains(':') && !has_port && !host.ends_with(']')) {
        return Err("the URL must have the form SCHEME://HOST[:PORT][/PATH]".to_owned());
    }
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
    answer.unwrap_or_else(|| Err(format!("no response within {} s", ANSWER_TIMEOUT.as_secs())))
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
            _ if buffer.bytes().len() > ANSWER_BYTES_MAX => {
                return Err("the response is too large".to_owned());
            }
            _ => {}
        }
    }
    let answer = String::from_utf8_lossy(buffer.bytes()).into_owned();
    let (head, body) = answer.split_once("\r\n\r\n").ok_or("the response is not valid HTTP")?;
    match head.split(' ').nth(1) {
        Some("200") => Ok(body.to_owned()),
        status if has_credentials(request) => Err(error_codes(status.unwrap_or_default(), body)),
        _ => Err(format!("{} {}", head.lines().next().unwrap_or_default(), body.trim())),
    }
}

fn has_credentials(request: &str) -> bool {
    let has_query = request.lines().next().is_some_and(|line| line.contains('?'));
    request.contains("\r\nAuthorization: ") || (request.starts_with("POST") && has_query)
}

/// Describes an error response by its codes alone, because its text may echo the credentials.
fn error_codes(status: &str, body: &str) -> String {
    let status: String = status.chars().take_while(char::is_ascii_digit).take(3).collect();
    let body: serde_json::Value = serde_json::from_str(body).unwrap_or_default();
    let oauth = OAUTH_ERRORS.into_iter().find(|code| body["error"] == *code).map(str::to_owned);
    let registry = body["error_code"].as_u64().map(|code| format!("error code {code}"));
    let code = oauth.or(registry).map(|code| format!(" ({code})")).unwrap_or_default();
    format!("the server responded with HTTP status {status}{code}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use runtime::socket::Listener;
    use runtime::{Io, Runtime};

    #[test]
    fn an_error_response_is_reduced_to_its_codes() {
        let body = r#"{"error": "invalid_client", "error_description": "hunter2 is wrong"}"#;
        assert!(error_codes("401", body).ends_with("status 401 (invalid_client)"));
        assert!(error_codes("400", r#"{"error": "hunter2"}"#).ends_with("status 400"));
    }

    #[test]
    fn a_server_that_never_answers_is_given_up() {
        let runtime = Runtime::new(Io::Host).unwrap();
        // It takes connections by the kernel's queue and reads nothing.
        let listener = Listener::bind("127.0.0.1:0".parse().unwrap(), false).unwrap();
        let address = listener.local_address().unwrap().to_string();
        let answer = runtime.block_on(async move { http_get(&address, "/token").await });
        assert!(answer.expect("only the twin stops").unwrap_err().contains("no response within"));
        drop(listener);
    }
}
