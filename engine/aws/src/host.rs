//! Gives reqsign the files, the network and the hashes of this process.
//!
//! All I/O goes through `runtime`, so it also works in the simulator. reqsign demands `Send`, but its
//! futures run on the thread that created the `Host`.

use crate::retry::Backoff;
use crate::service_error::{ServiceError, quotable};
use crate::signing::AccessKey;
use aws_lc_rs::{digest, hmac};
use bytes::Bytes;
use http::Url;
use http::client::{Client, Request};
use http::proxy::Proxies;
use model::text::is_secret_name;
use percent_encoding::percent_decode_str;
use properties::text_file;
use reqsign_aws_core::Credential;
use reqsign_core::crypto::CryptoProvider;
use reqsign_core::{Context, Error, ErrorKind, FileRead, HttpSend, ProvideCredential};
use runtime::buffer::SharedBytes;
use runtime::clock;
use send_wrapper::SendWrapper;
use std::cell::{Cell, RefCell};
use std::io::ErrorKind::{NotADirectory, NotFound};
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;
use std::{fmt, future};
use transport::ServiceTls;

const RESPONSE_BYTES_MAX: usize = 64 * 1024;
/// No attempt starts later, so that the error of a service that hangs reaches the user in time.
const RETRY_WITHIN: Duration = Duration::from_secs(10);
/// The start of every path of the instance metadata service.
const INSTANCE_PATHS: &str = "/latest/";

/// An access key, and the Unix time in milliseconds at which the key of a role expires.
pub struct Issued {
    /// The key.
    pub key: AccessKey,
    /// It is `None` for a key that does not expire.
    pub expires_ms: Option<i64>,
}

/// The reason why a source gave no key. It holds no secret.
#[derive(Debug)]
pub enum IssueError {
    /// The service was not reached.
    Http(http::Error),
    /// The service failed, and another attempt may succeed.
    Unavailable(String),
    /// The operator must correct a setting or a permission.
    Denied(String),
}

impl fmt::Display for IssueError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Http(error) if error.is_untrusted() => {
                write!(out, "{error}; set SSL_CERT_FILE to a PEM file with the issuing CA")
            }
            Self::Http(error) => error.fmt(out),
            Self::Unavailable(reason) | Self::Denied(reason) => out.write_str(reason),
        }
    }
}

/// How the credential services are reached.
pub(crate) struct Route {
    pub(crate) tls: Result<ServiceTls, String>,
    pub(crate) proxies: Proxies,
    /// The server that gets the requests for STS in place of Amazon's.
    pub(crate) sts: Result<Option<Url>, String>,
    /// Whether the files are those of the profiles, which need not exist.
    pub(crate) reads_profiles: bool,
    /// The advice for a service that refuses the request and does not say why.
    pub(crate) remedy: &'static str,
}

/// The I/O of one search for a key.
///
/// It keeps its own failure, because reqsign quotes responses in its errors, and passes over a
/// profile that it cannot read. The next source would have another identity.
#[derive(Clone)]
pub(crate) struct Host(SendWrapper<Rc<State>>);

struct State {
    route: Route,
    failure: Cell<Option<IssueError>>,
    /// Whether AWS's SDKs would retry after the failure.
    may_pass: Cell<bool>,
    /// The secrets of the requests so far, which a response may repeat.
    secrets: RefCell<Vec<String>>,
}

impl Host {
    pub(crate) fn new(route: Route) -> Self {
        let (failure, may_pass, secrets) = Default::default();
        Self(SendWrapper::new(Rc::new(State { route, failure, may_pass, secrets })))
    }

    /// A context without environment variables.
    pub(crate) fn context(&self) -> Context {
        let context = Context::new().with_file_read(self.clone()).with_http_send(self.clone());
        context.with_crypto(Hashes)
    }

    /// The result of a call of reqsign, unless this host has failed during it.
    pub(crate) fn outcome<T>(&self, result: Result<T, Error>) -> Result<T, IssueError> {
        self.0.failure.take().map_or(Ok(()), Err)?;
        result.map_err(|error| {
            let reason = self.with_secrets(|secrets| quotable(&error.to_string(), secrets));
            match error.kind() {
                ErrorKind::Unexpected | ErrorKind::RateLimited => IssueError::Unavailable(reason),
                _ => IssueError::Denied(reason),
            }
        })
    }

    fn with_secrets<T>(&self, read: impl FnOnce(&[&str]) -> T) -> T {
        read(&Vec::from_iter(self.0.secrets.borrow().iter().map(String::as_str)))
    }

    /// Requests a key, and retries passing failures. Each attempt has a new provider, which has not
    /// cached the session token of the instance metadata service.
    pub(crate) async fn issue<P: ProvideCredential<Credential = Credential>>(
        &self,
        provider: impl Fn() -> P,
        context: &Context,
    ) -> Result<Issued, IssueError> {
        let (mut backoff, until) = (Backoff::default(), clock::now() + RETRY_WITHIN);
        loop {
            let issued = self.attempt(provider(), context).await;
            let is_due = self.0.may_pass.take() && issued.is_err() && clock::now() < until;
            if !(is_due && backoff.pause().await) {
                return issued;
            }
        }
    }

    async fn attempt(
        &self,
        provider: impl ProvideCredential<Credential = Credential>,
        context: &Context,
    ) -> Result<Issued, IssueError> {
        let malformed =
            || IssueError::Unavailable("the response holds no valid credentials".into());
        let found = self.outcome(Box::pin(provider.provide_credential(context)).await)?;
        let Credential { access_key_id: id, secret_access_key: secret, session_token, expires_in } =
            found.ok_or_else(malformed)?;
        let key = Some(AccessKey { id, secret, session_token }).filter(AccessKey::is_well_formed);
        let expires_ms = expires_in.map(|at| at.as_second() * 1000);
        Ok(Issued { key: key.ok_or_else(malformed)?, expires_ms })
    }

    fn fail(&self, failure: IssueError) -> Error {
        self.0.failure.set(Some(failure));
        Error::unexpected("the host has failed")
    }

    async fn exchange(&self, request: http_types::Request<Bytes>) -> Result<Vec<u8>, IssueError> {
        let Route { tls, proxies, sts, remedy, .. } = &self.0.route;
        self.0.secrets.borrow_mut().extend(secrets_of(&request));
        let sts = sts.clone().map_err(IssueError::Denied)?;
        let (url, _) = Url::parse(&request.uri().to_string()).map_err(IssueError::Denied)?;
        let server = sts.as_ref().filter(|_| url.host.starts_with("sts.")).unwrap_or(&url);
        let client = Client::new(server.clone(), tls.clone()).through(proxies);
        let headers = request.headers().iter().filter(|(name, _)| *name != "content-length");
        let headers =
            headers.filter_map(|(name, value)| Some((name.as_str(), value.to_str().ok()?)));
        let headers = headers.chain([("connection", "close")]);
        let headers: Vec<_> = headers.map(|(name, value)| (name, value.to_owned())).collect();
        let (method, body) = (request.method().as_str(), [SharedBytes::copy_of(request.body())]);
        let sent = Request {
            method,
            target: &url.target(),
            headers: &headers,
            body: &body,
            may_reuse: false,
        };
        let is_instance = request.uri().path().starts_with(INSTANCE_PATHS);
        let broken = |error: http::Error| {
            // Outside EC2 the metadata service never responds, and a retry would only delay the error.
            let is_absent = is_instance && matches!(error, http::Error::Connect(..));
            self.0.may_pass.set(!is_absent && !error.is_untrusted());
            IssueError::Http(error)
        };
        let mut response = client.send(&sent).await.map_err(broken)?;
        response.head.keeps_alive = false;
        let body = response.body(RESPONSE_BYTES_MAX).await.map_err(broken)?;
        if response.head.status == 200 {
            return Ok(body.trim_ascii().to_vec());
        }
        let error =
            self.with_secrets(|secrets| ServiceError::parse(&response.head, &body, secrets));
        // STS may have failed to fetch the issuer's keys, and an instance's session token expires.
        let may_be_stale =
            error.code == "InvalidIdentityToken" || is_instance && error.status == 401;
        self.0.may_pass.set(error.is_passing() || may_be_stale);
        let reason = format!("the service responded with {error}");
        Err(if error.is_passing() {
            IssueError::Unavailable(reason)
        } else if error.message.is_empty() || error.code == "AccessDenied" || is_instance {
            IssueError::Denied(format!("{reason}; {remedy}"))
        } else {
            // The remedy is a guess, which could contradict the service's own explanation.
            IssueError::Denied(reason)
        })
    }
}

/// The tokens and keys in the headers, the URL and the body of a request.
fn secrets_of(request: &http_types::Request<Bytes>) -> Vec<String> {
    let (uri, body) = (request.uri(), String::from_utf8_lossy(request.body()));
    let json: serde_json::Map<_, _> = serde_json::from_str(&body).unwrap_or_default();
    let members = json.iter().filter_map(|(name, value)| Some((&**name, value.as_str()?)));
    let headers = request.headers().iter();
    let headers = headers.filter_map(|(name, value)| Some((name.as_str(), value.to_str().ok()?)));
    let form = uri.query().unwrap_or_default().split('&').chain(body.split('&'));
    let fields = form.filter_map(|field| field.split_once('=')).chain(members).chain(headers);
    let values = fields.filter(|(name, _)| is_secret_name(name)).map(|(_, value)| {
        // The scope of a signature is public, and its digits are redacted by their form.
        let key_id = value.split_once("Credential=").and_then(|(_, scope)| scope.split('/').next());
        key_id.unwrap_or(value.trim_start_matches("Bearer "))
    });
    // On ECS, the ID at the end of the path is all that proves a task's identity.
    let task = uri.path().strip_prefix("/v2/credentials/");
    values.chain(task).map(|value| percent_decode_str(value).decode_utf8_lossy().into()).collect()
}

/// Makes a future `Send`. It panics if another thread polls it.
fn on_this_thread<T>(future: impl Future<Output = T>) -> impl Future<Output = T> + Send {
    let mut future = SendWrapper::new(Box::pin(future));
    future::poll_fn(move |context| future.as_mut().poll(context))
}

impl HttpSend for Host {
    fn http_send(
        &self,
        request: http_types::Request<Bytes>,
    ) -> impl Future<Output = Result<http_types::Response<Bytes>, Error>> + Send {
        on_this_thread(async move {
            let body = self.exchange(request).await.map_err(|failure| self.fail(failure))?;
            Ok(http_types::Response::new(body.into()))
        })
    }
}

impl FileRead for Host {
    fn file_read(&self, path: &str) -> impl Future<Output = Result<Vec<u8>, Error>> + Send {
        on_this_thread(async move {
            let is_profile = self.0.route.reads_profiles;
            let text = match runtime::fs::read(Path::new(path)).await {
                Err(error) if is_profile && matches!(error.kind(), NotFound | NotADirectory) => {
                    return Err(Error::config_invalid("the file does not exist"));
                }
                Err(error) => Err(format!("{error}; check its path and permissions")),
                Ok(bytes) => text_file::decode(&bytes),
            };
            let failure = |why| self.fail(IssueError::Denied(format!("cannot read {path}: {why}")));
            // The AWS CLI accepts indented entries, which reqsign takes for continued lines.
            let lines = |text: String| Vec::from_iter(text.lines().map(str::trim_start)).join("\n");
            text.map(|text| lines(text).into_bytes()).map_err(failure)
        })
    }
}

impl fmt::Debug for Host {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("Host")
    }
}

#[derive(Debug)]
struct Hashes;

fn array<const N: usize>(hash: impl AsRef<[u8]>) -> Result<[u8; N], Error> {
    Ok(hash.as_ref().try_into().expect("the algorithm has this length"))
}

impl CryptoProvider for Hashes {
    fn sha1(&self, input: &[u8]) -> Result<[u8; 20], Error> {
        array(digest::digest(&digest::SHA1_FOR_LEGACY_USE_ONLY, input))
    }

    fn sha256(&self, input: &[u8]) -> Result<[u8; 32], Error> {
        array(digest::digest(&digest::SHA256, input))
    }

    fn hmac_sha1(&self, key: &[u8], input: &[u8]) -> Result<[u8; 20], Error> {
        array(hmac::sign(&hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, key), input))
    }

    fn hmac_sha256(&self, key: &[u8], input: &[u8]) -> Result<[u8; 32], Error> {
        array(hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), input))
    }
}
