//! The HTTP requests and responses of the console, without I/O.

use http::incoming::{Headers, Received};
use http::server::InvalidRequest;
use percent_encoding::percent_decode_str;
use serde_json::{Value, json};
use std::str::FromStr;

pub(super) use http::server::{Response, Status};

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
    headers: Headers,
}

impl From<InvalidRequest> for Failure {
    fn from(invalid: InvalidRequest) -> Self {
        match invalid {
            InvalidRequest::Malformed => Self::bad_request("The request is not HTTP/1."),
            InvalidRequest::TooLarge => {
                Self::new(Status::HeadersTooLarge, "The request is too large.")
            }
        }
    }
}

impl From<Received> for Request {
    fn from(Received { method, path, query, headers, .. }: Received) -> Self {
        let decode = |text: &str| {
            percent_decode_str(&text.replace('+', " ")).decode_utf8_lossy().into_owned()
        };
        let parameter = |pair: &str| {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            (decode(name), decode(value))
        };
        let parameters = query.split('&').filter(|pair| !pair.is_empty()).map(parameter).collect();
        Self { method, path, parameters, headers }
    }
}

impl Request {
    /// The values of every header with this lower-case name.
    pub(super) fn headers(&self, name: &str) -> impl Iterator<Item = &str> {
        self.headers.all(name)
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

pub(super) fn json_response(status: Status, value: &Value) -> Response {
    Response::new(
        status,
        "application/json",
        format!(
            "{value}
"
        ),
    )
}

impl From<Failure> for Response {
    fn from(failure: Failure) -> Self {
        json_response(failure.status, &json!({ "error": failure.message }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parameters_are_decoded_and_checked() {
        let [method, path, query] = ["GET", "/a", "name=x+%3Cb%3E%2B&n=-1"].map(str::to_owned);
        let received = Received { method, path, query, headers: Headers::default(), body: vec![] };
        let request = Request::from(received);
        assert_eq!((&*request.path, request.parameter("name")), ("/a", Some("x <b>+")));
        assert!(request.number::<i64>("n").is_err());
        assert!(request.allow_only(&["name", "n"]).is_ok() && request.allow_only(&["n"]).is_err());
    }

    #[test]
    fn invalid_requests_have_their_own_status() {
        let status = |invalid: InvalidRequest| Failure::from(invalid).status;
        assert_eq!(status(InvalidRequest::Malformed), Status::BadRequest);
        assert_eq!(status(InvalidRequest::TooLarge), Status::HeadersTooLarge);
    }
}
