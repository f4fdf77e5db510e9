//! HTTP requests to the services beside a cluster: metrics, Prometheus, schema registries and token
//! endpoints. ureq speaks the protocol on a helper thread.
//!
//! In: a URL and a body. Out: the body of a successful response. Never: a secret in an error.

mod tls;
mod url;

#[cfg(test)]
mod tests;

pub(crate) use url::{basic, percent_encoded};

use crate::reach::said;
use runtime::blocking::on_thread;
use runtime::{clock, timer};
use rustls::ClientConfig;
use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;
use transport::tls::client_config;
use ureq::unversioned::resolver::DefaultResolver;
use ureq::unversioned::transport::{Connector as _, TcpConnector};
use ureq::{Agent, Error};
use url::Url;

const RESPONSE_BYTES_MAX: u64 = 64 << 20;
/// The default time for a request with all its retries and redirects.
const TIMEOUT: Duration = Duration::from_secs(10);
const BACKOFF_FIRST: Duration = Duration::from_millis(100);
const RETRIES_MAX: u32 = 6;
const REDIRECTS_MAX: u32 = 10;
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
/// As `HttpRequest::send`.
pub async fn http_get(address: &str, path: &str) -> Result<String, String> {
    let request = HttpRequest::get(address)?.path(path).timeout(Duration::from_secs(5));
    request.send_with(None).await
}

/// A request that is safe to repeat. It follows redirects and retries temporary failures.
#[derive(Clone)]
pub struct HttpRequest {
    url: Url,
    authorization: Option<String>,
    /// The content type and the content of a POST request.
    body: Option<(&'static str, String)>,
    timeout: Duration,
    retries_max: u32,
    /// Whether the server may have been sent a secret, which its error text could repeat.
    has_secret: bool,
}

struct Response {
    status: u16,
    location: Option<String>,
    retry_after: Option<Duration>,
    body: String,
}

impl HttpRequest {
    /// A GET request to `http[s]://[USER:PASSWORD@]HOST[:PORT][/PATH]`. The scheme defaults to
    /// http, and the credentials may be percent-encoded.
    ///
    /// # Errors
    /// The URL is malformed.
    pub fn get(url: &str) -> Result<Self, String> {
        let (url, authorization) = Url::parse(url)?;
        let has_secret = authorization.is_some() || !url.query.is_empty();
        Ok(Self {
            url,
            authorization,
            body: None,
            timeout: TIMEOUT,
            retries_max: RETRIES_MAX,
            has_secret,
        })
    }

    /// A POST request to such a URL.
    ///
    /// # Errors
    /// The URL is malformed.
    pub fn post(url: &str, content_type: &'static str, body: String) -> Result<Self, String> {
        Ok(Self { body: Some((content_type, body)), ..Self::get(url)? })
    }

    /// Appends to the URL's path. `path` starts with a slash.
    #[must_use]
    pub fn path(mut self, path: &str) -> Self {
        self.url.path = format!("{}{path}", self.url.path.trim_end_matches('/'));
        self
    }

    /// Adds a query parameter.
    #[must_use]
    pub fn query(mut self, name: &str, value: &str) -> Self {
        let separator = if self.url.query.is_empty() { "" } else { "&" };
        self.url.query += &format!("{separator}{name}={}", percent_encoded(value));
        self
    }

    /// Sets the time for the request with all its retries and redirects.
    #[must_use]
    pub fn timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// For a caller that has its own backoff.
    pub(crate) fn without_retries(self) -> Self {
        Self { retries_max: 0, ..self }
    }

    pub(crate) fn authorization(self, header: String) -> Self {
        Self { authorization: Some(header), has_secret: true, ..self }
    }

    /// As `send`, with this TLS configuration or else the system's trust store.
    pub(crate) async fn send_with(
        mut self,
        tls: Option<Arc<ClientConfig>>,
    ) -> Result<String, String> {
        let until = clock::now() + self.timeout;
        let (mut retries, mut redirects) = (0, 0);
        loop {
            let left = Duration::from_nanos(until.since(clock::now()));
            let (why, retry_after) = match self.attempt(tls.as_ref(), left).await? {
                Ok(response) if (200..300).contains(&response.status) => return Ok(response.body),
                Ok(Response { status: status @ (301..=303 | 307 | 308), location, .. }) => {
                    redirects += 1;
                    if redirects > REDIRECTS_MAX {
                        return Err(format!(
                            "the server redirects more than {REDIRECTS_MAX} times"
                        ));
                    }
                    self.follow(status, &location.ok_or("a redirect has no Location header")?)?;
                    continue;
                }
                Ok(response) if matches!(response.status, 408 | 429 | 500 | 502..=504) => {
                    (self.describe(&response), response.retry_after)
                }
                Ok(response) => return Err(self.describe(&response)),
                Err(error) if is_interrupted(&error) => (self.describe_error(error), None),
                Err(error) => return Err(self.describe_error(error)),
            };
            let pause = retry_after.unwrap_or_default().max(BACKOFF_FIRST * (1 << retries));
            retries += 1;
            if retries > self.retries_max || clock::now() + pause >= until {
                return Err(why);
            }
            timer::sleep(pause).await;
        }
    }

    fn follow(&mut self, status: u16, location: &str) -> Result<(), String> {
        let next = self.url.redirected(location)?;
        if !self.url.shares_credentials_with(&next) {
            self.authorization = None;
        }
        // "See Other" points to the result. All other redirects repeat the request.
        self.body.take_if(|_| status == 303);
        self.url = next;
        Ok(())
    }

    /// One exchange. The outer error is final.
    async fn attempt(
        &self,
        tls: Option<&Arc<ClientConfig>>,
        timeout: Duration,
    ) -> Result<Result<Response, Error>, String> {
        let system = || client_config(&BTreeMap::new());
        let tls = self.url.is_tls().then(|| tls.cloned().map_or_else(system, Ok)).transpose()?;
        let config = Agent::config_builder()
            .timeout_global(Some(timeout))
            .http_status_as_error(false)
            .max_redirects(0)
            .proxy(None)
            .user_agent(concat!("weir/", env!("CARGO_PKG_VERSION")));
        let connector = TcpConnector::default().chain(tls::TlsConnector(tls));
        let agent = Agent::with_parts(config.build(), connector, DefaultResolver::default());
        let mut request = ureq::http::Request::builder().uri(self.url.uri()?);
        if let Some(authorization) = &self.authorization {
            request = request.header("Authorization", authorization);
        }
        let body = self.body.clone();
        let exchange = move || {
            read(match body {
                None => agent.run(request.body(())?),
                Some((content_type, body)) => {
                    let request = request.method("POST").header("Accept", "application/json");
                    agent.run(request.header("Content-Type", content_type).body(body)?)
                }
            }?)
        };
        on_thread("http", timeout, exchange)
            .await
            .map_err(|error| error.to_string())?
            .ok_or_else(|| self.timed_out())
    }

    fn timed_out(&self) -> String {
        format!("no response within {} s", self.timeout.as_secs_f64())
    }

    fn describe_error(&self, error: Error) -> String {
        match error {
            Error::Io(error) => said(&error),
            Error::Timeout(_) => self.timed_out(),
            Error::HostNotFound => "the host name resolves to no address".to_owned(),
            Error::ConnectionFailed => "the connection failed".to_owned(),
            Error::Tls(why) => format!("TLS: {why}"),
            Error::BodyExceedsLimit(_) => "the response is too large".to_owned(),
            _ => "the response is not valid HTTP".to_owned(),
        }
    }

    /// If the request had a secret, only codes are reported, because the text may repeat it.
    fn describe(&self, response: &Response) -> String {
        let body: serde_json::Value = serde_json::from_str(&response.body).unwrap_or_default();
        let oauth = OAUTH_ERRORS.into_iter().find(|code| body["error"] == *code).map(str::to_owned);
        let registry = body["error_code"].as_u64().map(|code| format!("error code {code}"));
        let text: String = response.body.trim().chars().take(500).collect();
        let text = Some(text).filter(|text| !self.has_secret && !text.is_empty());
        let detail = text.or(oauth).or(registry).map(|detail| format!(" ({detail})"));
        let detail = detail.unwrap_or_default();
        format!("the server responded with HTTP status {}{detail}", response.status)
    }
}

fn read(mut response: ureq::http::Response<ureq::Body>) -> Result<Response, Error> {
    let header = |name: &str| Some(response.headers().get(name)?.to_str().ok()?.to_owned());
    let location = header("Location");
    let seconds = header("Retry-After").and_then(|text| text.parse::<u16>().ok());
    let body = response.body_mut().with_config().limit(RESPONSE_BYTES_MAX).read_to_vec();
    // The status of an error response is worth reporting even if its body is truncated.
    let body = if response.status().is_success() { body? } else { body.unwrap_or_default() };
    Ok(Response {
        status: response.status().as_u16(),
        location,
        retry_after: seconds.map(|seconds| Duration::from_secs(seconds.into())),
        body: String::from_utf8_lossy(&body).into_owned(),
    })
}

/// Whether an established connection broke, as it does when a server or a proxy restarts.
fn is_interrupted(error: &Error) -> bool {
    use ErrorKind::{BrokenPipe, ConnectionAborted, ConnectionReset, UnexpectedEof};
    let Error::Io(error) = error else { return false };
    matches!(error.kind(), ConnectionReset | ConnectionAborted | BrokenPipe | UnexpectedEof)
}
