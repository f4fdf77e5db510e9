//! Requests for small documents from the services beside a cluster: metrics, Prometheus, schema
//! registries and identity providers.

use crate::client::{Client, Request};
use crate::error::RequestFailure;
use crate::error::{ConnectError, Error};
use crate::proxy::Proxies;
use crate::url::{Url, percent_encoded};
use runtime::buffer::SharedBytes;
use runtime::clock;
use runtime::timer;
use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;
use transport::{ServiceTls, TRUSTSTORE_REMEDY, describe_error};

/// The default limit, which suits a page of metrics.
const RESPONSE_BYTES_MAX: usize = 64 << 20;
/// A larger body of an error is not read. Parsed JSON takes many times the memory of its text.
const ERROR_BYTES_MAX: usize = 64 * 1024;
/// The default time for a request with all its retries and redirects.
const TIMEOUT: Duration = Duration::from_secs(10);
const USER_AGENT: &str = concat!("weir/", env!("CARGO_PKG_VERSION"));
const BACKOFF_FIRST: Duration = Duration::from_millis(100);
const RETRIES_MAX: u32 = 6;
const REDIRECTS_MAX: u32 = 10;
const SYSTEM_TRUST_REMEDY: &str = "; set SSL_CERT_FILE to a PEM file with the issuing CA";
/// The error codes of a token endpoint (RFC 6749, section 5.2).
const OAUTH_ERRORS: [&str; 6] = [
    "invalid_request",
    "invalid_client",
    "invalid_grant",
    "unauthorized_client",
    "unsupported_grant_type",
    "invalid_scope",
];

/// Fetches `http://HOST:PORT/PATH` with a 5 s timeout and returns the body.
///
/// # Errors
/// As `HttpRequest::send`.
pub async fn http_get(address: &str, path: &str) -> Result<String, String> {
    let request = HttpRequest::get(address)?.path(path).timeout(Duration::from_secs(5));
    request.send().await.map_err(String::from)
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
    response_bytes_max: usize,
    proxies: Arc<Proxies>,
    /// `None` means the system's truststore.
    tls: Option<Result<ServiceTls, String>>,
    /// Whether the server may have been sent a secret, which its error text could repeat.
    has_secret: bool,
    /// The advice for a certificate that is not trusted.
    trust_remedy: Option<&'static str>,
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
            response_bytes_max: RESPONSE_BYTES_MAX,
            proxies: Arc::default(),
            has_secret,
            tls: None,
            trust_remedy: None,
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

    /// Sets the size of the largest body that is accepted.
    #[must_use]
    pub fn response_bytes_max(self, response_bytes_max: usize) -> Self {
        Self { response_bytes_max, ..self }
    }

    /// Sends the request, and each redirected one, through the proxy for its server.
    #[must_use]
    pub fn through(self, proxies: Proxies) -> Self {
        Self { proxies: Arc::new(proxies), ..self }
    }

    /// Disables retries, for a caller that has its own backoff.
    #[must_use]
    pub fn without_retries(self) -> Self {
        Self { retries_max: 0, ..self }
    }

    /// Sets the `Authorization` header.
    #[must_use]
    pub fn authorization(self, header: String) -> Self {
        Self { authorization: Some(header), has_secret: true, ..self }
    }

    /// Verifies the server with this configuration instead of the system's truststore.
    ///
    /// # Errors
    /// The configuration is an error, and the URL uses TLS. An http URL needs it only at a redirect.
    pub fn with_tls(self, tls: Result<ServiceTls, String>) -> Result<Self, String> {
        let tls = Some(if self.url.is_tls { Ok(tls?) } else { tls });
        Ok(Self { tls, trust_remedy: self.trust_remedy.or(Some(TRUSTSTORE_REMEDY)), ..self })
    }

    /// Sets the advice that follows the error about an untrusted certificate.
    #[must_use]
    pub fn trust_remedy(self, remedy: &'static str) -> Self {
        Self { trust_remedy: Some(remedy), ..self }
    }

    /// Sends the request and returns the body of the response.
    ///
    /// # Errors
    /// The server is unreachable, too slow, or responds with an error.
    pub async fn send(mut self) -> Result<String, RequestFailure> {
        let until = clock::now() + self.timeout;
        let (mut retries, mut redirects) = (0, 0);
        loop {
            let left = Duration::from_nanos(until.since(clock::now()));
            let (why, retry_after) = match self.attempt(left).await? {
                Ok(response) if (200..300).contains(&response.status) => return Ok(response.body),
                Ok(Response { status: status @ (301..=303 | 307 | 308), location, .. }) => {
                    redirects += 1;
                    if redirects > REDIRECTS_MAX {
                        return Err(RequestFailure::from(format!(
                            "the server redirects more than {REDIRECTS_MAX} times"
                        )));
                    }
                    self.follow(
                        status,
                        &location.ok_or("a redirect has no Location header".to_owned())?,
                    )?;
                    continue;
                }
                Ok(response) if matches!(response.status, 408 | 429 | 500 | 502..=504) => {
                    (self.describe(&response), response.retry_after)
                }
                Ok(response) => {
                    let status = Some(response.status);
                    return Err(RequestFailure { status, ..self.describe(&response).into() });
                }
                Err(error) if is_interrupted(&error) => (self.describe_error(error), None),
                Err(error) => {
                    let is_untrusted = error.is_untrusted();
                    return Err(RequestFailure {
                        message: self.describe_error(error),
                        is_untrusted,
                        status: None,
                    });
                }
            };
            let pause = retry_after.unwrap_or_default().max(BACKOFF_FIRST * (1 << retries));
            retries += 1;
            if retries > self.retries_max || clock::now() + pause >= until {
                return Err(why.into());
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
    async fn attempt(&self, timeout: Duration) -> Result<Result<Response, Error>, String> {
        self.url.check_target()?;
        let tls = match &self.tls {
            Some(tls) => tls.clone(),
            None if self.url.is_tls => Ok(ServiceTls::trusting(None)?),
            None => Err("the URL does not use TLS".to_owned()),
        };
        let mut client = Client::new(self.url.clone(), tls).through(&self.proxies);
        client.stall_timeout = self.timeout;
        let exchange = Box::pin(self.exchange(&client));
        timer::within(timeout, exchange).await.ok_or_else(|| self.timed_out())
    }

    async fn exchange(&self, client: &Client) -> Result<Response, Error> {
        let mut headers = vec![("user-agent", USER_AGENT.to_owned())];
        headers.extend(self.authorization.clone().map(|value| ("authorization", value)));
        let (method, accepted, body) = match &self.body {
            None => ("GET", "*/*", Vec::new()),
            Some((content_type, body)) => {
                headers.push(("content-type", (*content_type).to_owned()));
                ("POST", "application/json", vec![SharedBytes::copy_of(body.as_bytes())])
            }
        };
        headers.push(("accept", accepted.to_owned()));
        let target = &self.url.target();
        let request = Request { method, target, headers: &headers, body: &body, may_reuse: false };
        let mut response = client.send(&request).await?;
        let is_success = response.head.status < 300;
        let bytes_max = if is_success { self.response_bytes_max } else { ERROR_BYTES_MAX };
        let (body, head) = (response.body(bytes_max).await, &response.head);
        // The status of an error response is worth reporting even if its body is truncated.
        let body = if is_success { body? } else { body.unwrap_or_default() };
        let seconds = head.headers.get("retry-after").and_then(|text| text.parse::<u16>().ok());
        Ok(Response {
            status: head.status,
            location: head.headers.get("location").map(str::to_owned),
            retry_after: seconds.map(|seconds| Duration::from_secs(seconds.into())),
            body: properties::text_file::decode_lossy(&body).into_owned(),
        })
    }

    fn timed_out(&self) -> String {
        format!("no response within {} s", self.timeout.as_secs_f64())
    }

    fn describe_error(&self, error: Error) -> String {
        match error {
            Error::Connect(_, cause) if cause.suggests_plaintext() => {
                "the TLS handshake failed; check whether the URL needs http:// instead".to_owned()
            }
            Error::Io(error) | Error::Connect(_, ConnectError::Handshake(error)) => {
                describe_error(&error)
                    .replace(TRUSTSTORE_REMEDY, self.trust_remedy.unwrap_or(SYSTEM_TRUST_REMEDY))
            }
            // The caller names the server.
            Error::Connect(_, cause) => cause.to_string(),
            Error::Stalled(_) => self.timed_out(),
            error => error.to_string(),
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

/// Whether a connection broke or hung, as it does when a server or a proxy restarts.
fn is_interrupted(error: &Error) -> bool {
    use ErrorKind::{BrokenPipe, ConnectionAborted, ConnectionReset, UnexpectedEof};
    match error {
        Error::Closed | Error::Connect(_, ConnectError::TimedOut(_)) => true,
        Error::Io(error) | Error::Connect(_, ConnectError::Handshake(error)) => {
            matches!(error.kind(), ConnectionReset | ConnectionAborted | BrokenPipe | UnexpectedEof)
        }
        _ => false,
    }
}
