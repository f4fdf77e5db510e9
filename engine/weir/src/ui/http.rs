//! The HTTP requests and responses of the console, without I/O.

use percent_encoding::percent_decode_str;
use serde_json::{Value, json};
use std::fmt::Write;
use std::str::FromStr;

/// Browsers send the cookies of every other program on localhost, so this limit is generous.
const HEAD_BYTES_MAX: usize = 64 * 1024;
const HEADERS_MAX: usize = 100;
/// The page runs only its own scripts, parses no string as markup, and contacts no other server.
const COMMON_HEADERS: &str = "Content-Security-Policy: default-src 'none'; script-src 'self'; \
    style-src 'self'; img-src 'self'; connect-src 'self'; base-uri 'none'; form-action 'none'; \
    frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'\r\n\
    Cross-Origin-Opener-Policy: same-origin\r\n\
    Cross-Origin-Resource-Policy: same-origin\r\n\
    X-Content-Type-Options: nosniff\r\n\
    Referrer-Policy: no-referrer\r\n\
    Cache-Control: no-store\r\n\
    Allow: GET, HEAD\r\n\
    Connection: close\r\n";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Status {
    Ok,
    BadRequest,
    Forbidden,
    NotFound,
    MethodNotAllowed,
    TooManyRequests,
    HeadersTooLarge,
    BadGateway,
}

impl Status {
    fn line(self) -> &'static str {
        match self {
            Self::Ok => "200 OK",
            Self::BadRequest => "400 Bad Request",
            Self::Forbidden => "403 Forbidden",
            Self::NotFound => "404 Not Found",
            Self::MethodNotAllowed => "405 Method Not Allowed",
            Self::TooManyRequests => "429 Too Many Requests",
            Self::HeadersTooLarge => "431 Request Header Fields Too Large",
            Self::BadGateway => "502 Bad Gateway",
        }
    }
}

/// The reason why a request has no result.
#[derive(Debug)]
pub(super) struct Failure {
    pub(super) status: Status,
    pub(super) message: String,
}

impl Failure {
    pub(super) fn new(status: Status, message: impl Into<String>) -> Self {
        Self { status, message: message.into() }
    }

    pub(super) fn bad_request(message: impl Into<String>) -> Self {
        Self::new(Status::BadRequest, message)
    }

    /// The cluster is unreachable or has rejected a request.
    pub(super) fn of_cluster(message: String) -> Self {
        Self::new(Status::BadGateway, message)
    }
}

pub(super) struct Request {
    pub(super) method: String,
    pub(super) path: String,
    parameters: Vec<(String, String)>,
    headers: Vec<(String, String)>,
}

impl Request {
    /// The request at the start of `bytes`, or `None` while its head is incomplete.
    pub(super) fn parse(bytes: &[u8]) -> Result<Option<Self>, Failure> {
        let mut headers = [httparse::EMPTY_HEADER; HEADERS_MAX];
        let mut head = httparse::Request::new(&mut headers);
        match head.parse(&bytes[..bytes.len().min(HEAD_BYTES_MAX)]) {
            Ok(httparse::Status::Complete(_)) => {}
            Ok(httparse::Status::Partial) if bytes.len() < HEAD_BYTES_MAX => return Ok(None),
            Ok(httparse::Status::Partial) | Err(httparse::Error::TooManyHeaders) => {
                return Err(Failure::new(Status::HeadersTooLarge, "The request is too large."));
            }
            Err(error) => {
                return Err(Failure::bad_request(format!("The request is not HTTP/1: {error}.")));
            }
        }
        let target = head.path.unwrap_or_default();
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let decode = |text: &str| {
            percent_decode_str(&text.replace('+', " ")).decode_utf8_lossy().into_owned()
        };
        let parameter = |pair: &str| {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            (decode(name), decode(value))
        };
        let header = |header: &httparse::Header<'_>| {
            (header.name.to_ascii_lowercase(), String::from_utf8_lossy(header.value).into_owned())
        };
        Ok(Some(Self {
            method: head.method.unwrap_or_default().to_owned(),
            path: path.to_owned(),
            parameters: query.split('&').filter(|pair| !pair.is_empty()).map(parameter).collect(),
            headers: head.headers.iter().map(header).collect(),
        }))
    }

    /// The values of every header with this lower-case name.
    pub(super) fn headers(&self, name: &str) -> impl Iterator<Item = &str> {
        self.headers.iter().filter(move |header| header.0 == name).map(|header| header.1.as_str())
    }

    pub(super) fn parameter(&self, name: &str) -> Option<&str> {
        self.parameters.iter().rfind(|pair| pair.0 == name).map(|pair| pair.1.as_str())
    }

    pub(super) fn required(&self, name: &str) -> Result<&str, Failure> {
        self.parameter(name)
            .ok_or_else(|| Failure::bad_request(format!("The parameter {name} is missing.")))
    }

    /// A required parameter that is a whole number of at least 0.
    pub(super) fn number<T: FromStr>(&self, name: &str) -> Result<T, Failure> {
        let text = self.required(name)?;
        text.parse().ok().filter(|_| !text.starts_with('-')).ok_or_else(|| {
            let why = format!("The {name} must be a whole number of at least 0, not {text:?}.");
            Failure::bad_request(why)
        })
    }

    /// Rejects a misspelled parameter, which would otherwise be ignored.
    pub(super) fn allow_only(&self, names: &[&str]) -> Result<(), Failure> {
        let Some((name, _)) = self.parameters.iter().find(|pair| !names.contains(&&*pair.0)) else {
            return Ok(());
        };
        let known = if names.is_empty() { "no parameters".to_owned() } else { names.join(", ") };
        let why = format!("The parameter {name:?} is unknown; {} takes {known}.", self.path);
        Err(Failure::bad_request(why))
    }
}

pub(super) struct Response {
    status: Status,
    content_type: &'static str,
    /// The values must not contain text from the request or the cluster.
    pub(super) headers: Vec<(&'static str, String)>,
    pub(super) body: String,
}

impl Response {
    pub(super) fn ok(content_type: &'static str, body: String) -> Self {
        Self { status: Status::Ok, content_type, headers: Vec::new(), body }
    }

    pub(super) fn json(status: Status, value: &Value) -> Self {
        Self { status, ..Self::ok("application/json", format!("{value}\n")) }
    }

    /// The status line and the headers.
    pub(super) fn head(&self) -> String {
        let mut head = format!(
            "HTTP/1.1 {}\r\nContent-Type: {}\r\nContent-Length: {}\r\n{COMMON_HEADERS}",
            self.status.line(),
            self.content_type,
            self.body.len()
        );
        for (name, value) in &self.headers {
            let _ = write!(head, "{name}: {value}\r\n");
        }
        head + "\r\n"
    }
}

impl From<Failure> for Response {
    fn from(failure: Failure) -> Self {
        Self::json(failure.status, &json!({ "error": failure.message }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_is_parsed_once_its_head_is_complete() {
        let bytes = b"GET /a?name=x+%3Cb%3E%2B&n=-1 HTTP/1.1\r\nHOST: localhost\r\n\r\n";
        assert!((0..bytes.len()).all(|end| Request::parse(&bytes[..end]).unwrap().is_none()));
        let request = Request::parse(bytes).unwrap().unwrap();
        assert_eq!((&*request.path, request.parameter("name")), ("/a", Some("x <b>+")));
        assert_eq!(request.headers("host").collect::<Vec<_>>(), ["localhost"]);
        assert!(request.number::<i64>("n").is_err());
        assert!(request.allow_only(&["name", "n"]).is_ok() && request.allow_only(&["n"]).is_err());
    }

    #[test]
    fn other_protocols_and_endless_heads_are_rejected() {
        let status = |bytes: &[u8]| Request::parse(bytes).err().map(|failure| failure.status);
        assert_eq!(status(b"\x16\x03\x01"), Some(Status::BadRequest));
        let long = format!("GET /{}", "a".repeat(HEAD_BYTES_MAX));
        assert_eq!(status(long.as_bytes()), Some(Status::HeadersTooLarge));
    }
}
