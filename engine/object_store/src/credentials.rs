//! Supplies the access key of one thread, and renews the temporary keys of a role.
//!
//! Each thread fetches its own key, so that requests take no lock. After half of a key's lifetime,
//! the next request starts a renewal in the background and proceeds with the old key.

use crate::credential_source::{CREDENTIALS, KEY_SETTINGS, Role, Source};
use crate::error::{ErrorKind, Failure};
use crate::rejection::as_name;
use crate::store::Store;
use crate::xml::Document;
use aws::signing::{AccessKey, is_token, query_of};
use http::Url;
use http::client::{Client, Request};
use http::proxy::Proxies;
use model::calendar::parse_iso8601;
use runtime::buffer::SharedBytes;
use runtime::clock::{self, Nanos};
use runtime::notify::Notify;
use runtime::{fs, spawn};
use std::cell::{Cell, RefCell};
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;
use transport::ServiceTls;

const RESPONSE_BYTES_MAX: usize = 64 * 1024;
/// The shortest time between two requests to a credential service.
const RENEWAL_INTERVAL_MIN: Duration = Duration::from_secs(1);
/// The time between failed renewals while the old key is still valid.
const RENEWAL_BACKOFF: Duration = Duration::from_secs(10);
const INSTANCE_ROLES: &str = "/latest/meta-data/iam/security-credentials/";

pub(crate) enum Credentials {
    Missing,
    Fixed(Rc<AccessKey>),
    Renewed(Rc<Renewal>),
}

pub(crate) struct Renewal {
    client: Client,
    role: Role,
    /// The key, and the Unix time in milliseconds at which it expires.
    current: RefCell<Option<(Rc<AccessKey>, i64)>>,
    /// The reason why the last renewal failed.
    failure: RefCell<Option<(ErrorKind, String)>>,
    ended_at: Cell<Option<Nanos>>,
    due_at: Cell<Nanos>,
    is_running: Cell<bool>,
    ended: Notify,
}

impl Credentials {
    pub(crate) fn new(source: &Source, store: &Store, proxies: &Proxies) -> Self {
        match source {
            Source::Missing => Self::Missing,
            Source::Fixed(key) => Self::Fixed(Rc::new(key.clone())),
            Source::Role(endpoint, role) => {
                Self::Renewed(Rc::new(Renewal::new(endpoint, role, store.tls.clone(), proxies)))
            }
        }
    }

    pub(crate) async fn key(&self) -> Result<Rc<AccessKey>, Failure> {
        match self {
            Self::Fixed(key) => Ok(Rc::clone(key)),
            Self::Renewed(renewal) => renewal.key().await,
            Self::Missing => {
                let [id, secret, _] = KEY_SETTINGS;
                let reason = format!(
                    "no credentials were found; set {id} and {secret}, or AWS_ACCESS_KEY_ID and \
                     AWS_SECRET_ACCESS_KEY, or {CREDENTIALS}=instance on EC2"
                );
                Err(Failure::lasting(ErrorKind::Denied, reason))
            }
        }
    }

    /// Notes that the store rejected `key`, and returns whether another attempt may get a new one.
    pub(crate) fn on_rejected(&self, key: &Rc<AccessKey>) -> bool {
        let Self::Renewed(renewal) = self else { return false };
        if let Some((current, expires_ms)) = &mut *renewal.current.borrow_mut()
            && Rc::ptr_eq(current, key)
        {
            *expires_ms = i64::MIN;
        }
        true
    }
}

impl Renewal {
    pub(crate) fn new(
        endpoint: &Url,
        role: &Role,
        tls: Result<ServiceTls, String>,
        proxies: &Proxies,
    ) -> Self {
        // The agents of a container and of an instance issue credentials to any caller.
        let is_remote = matches!(role, Role::WebIdentity { .. });
        let proxies = if is_remote { proxies } else { &Proxies::default() };
        Self {
            client: Client::new(endpoint.clone(), tls).through(proxies),
            role: role.clone(),
            current: RefCell::default(),
            failure: RefCell::default(),
            ended_at: Cell::default(),
            due_at: Cell::default(),
            is_running: Cell::default(),
            ended: Notify::default(),
        }
    }

    async fn key(self: &Rc<Self>) -> Result<Rc<AccessKey>, Failure> {
        let now = clock::now();
        if let Some((key, expires_ms)) = &*self.current.borrow()
            && clock::unix_ms() < *expires_ms
        {
            if now >= self.due_at.get() {
                self.start();
            }
            return Ok(Rc::clone(key));
        }
        if self.ended_at.get().is_none_or(|at| now >= at + RENEWAL_INTERVAL_MIN) {
            self.start();
        }
        self.ended.until(|| (!self.is_running.get()).then_some(())).await;
        // A key that the service has just issued is used even if it seems expired. The store
        // decides.
        match (&*self.failure.borrow(), &*self.current.borrow()) {
            (Some((kind, reason)), _) => Err(Failure {
                is_transient: *kind == ErrorKind::Unavailable,
                ..Failure::lasting(*kind, reason)
            }),
            (None, Some((key, _))) => Ok(Rc::clone(key)),
            (None, None) => unreachable!("a renewal ends with a key or a failure"),
        }
    }

    /// The renewal has a task of its own, so it survives the request that started it.
    fn start(self: &Rc<Self>) {
        if self.is_running.replace(true) {
            return;
        }
        let this = Rc::clone(self);
        spawn(async move {
            let (failure, wait) = match this.fetch().await {
                Ok((key, expires_ms)) => {
                    *this.current.borrow_mut() = Some((Rc::new(key), expires_ms));
                    let half_ms = u64::try_from((expires_ms - clock::unix_ms()) / 2).unwrap_or(0);
                    (None, Duration::from_millis(half_ms).max(RENEWAL_INTERVAL_MIN))
                }
                Err(Failure { kind, reason, .. }) => {
                    let endpoint = &this.client.endpoint;
                    let reason = format!("cannot get credentials from {endpoint}: {reason}");
                    (Some((kind, reason)), RENEWAL_BACKOFF)
                }
            };
            *this.failure.borrow_mut() = failure;
            this.ended_at.set(Some(clock::now()));
            this.due_at.set(clock::now() + wait);
            this.is_running.set(false);
            this.ended.notify();
        });
    }

    pub(crate) async fn fetch(&self) -> Result<(AccessKey, i64), Failure> {
        let target = &self.client.endpoint.target();
        let issued = match &self.role {
            Role::WebIdentity { token_file, arn, session_name } => {
                let form = query_of(&[
                    ("Action", "AssumeRoleWithWebIdentity"),
                    ("Version", "2011-06-15"),
                    ("RoleArn", arn.as_str()),
                    ("RoleSessionName", session_name.as_str()),
                    ("WebIdentityToken", read_token(token_file).await?.as_str()),
                ]);
                let headers = [("content-type", "application/x-www-form-urlencoded".to_owned())];
                from_xml(&self.call("POST", target, &headers, &form).await?)
            }
            Role::Container { token, token_file } => {
                let token = match token_file {
                    Some(path) => Some(read_token(path).await?),
                    None => token.clone(),
                };
                if token.as_ref().is_some_and(|token| token.contains(char::is_control)) {
                    let reason = "the authorization token has a control character; correct it";
                    return Err(Failure::lasting(ErrorKind::Denied, reason));
                }
                let headers = Vec::from_iter(token.map(|token| ("authorization", token)));
                from_json(&self.call("GET", target, &headers, "").await?)
            }
            Role::Instance => {
                let headers = [("x-aws-ec2-metadata-token-ttl-seconds", "300".to_owned())];
                let token =
                    first_line(&self.call("PUT", "/latest/api/token", &headers, "").await?)?;
                let headers = [("x-aws-ec2-metadata-token", token)];
                let name = first_line(&self.call("GET", INSTANCE_ROLES, &headers, "").await?)?;
                from_json(
                    &self.call("GET", &format!("{INSTANCE_ROLES}{name}"), &headers, "").await?,
                )
            }
        };
        issued.filter(|(key, _)| key.is_well_formed()).ok_or_else(malformed)
    }

    async fn call(
        &self,
        method: &str,
        target: &str,
        headers: &[(&str, String)],
        body: &str,
    ) -> Result<String, Failure> {
        let body = [SharedBytes::copy_of(body.as_bytes())];
        let headers = [headers, &[("connection", "close".to_owned())]].concat();
        let request = Request { method, target, headers: &headers, body: &body, may_reuse: false };
        let mut response = self.client.send(&request).await?;
        response.head.keeps_alive = false;
        let body = response.body(RESPONSE_BYTES_MAX).await?;
        let status = response.head.status;
        if status == 200 {
            return String::from_utf8(body).map_err(|_| malformed());
        }
        let document = Document::parse(&body);
        let code = document.as_ref().and_then(|document| as_name(document.named("Code")?));
        let reason = format!("the service responded with {status} {}", code.unwrap_or_default());
        let reason = reason.trim_end();
        if status >= 500 || status == 429 {
            return Err(Failure::transient(reason));
        }
        let remedy = match self.role {
            Role::WebIdentity { .. } => "check AWS_ROLE_ARN and the trust policy of that role",
            Role::Container { .. } => "check that the task or the pod has a role",
            Role::Instance => "check that the instance has an instance profile",
        };
        Err(Failure::lasting(ErrorKind::Denied, format!("{reason}; {remedy}")))
    }
}

fn malformed() -> Failure {
    Failure::transient("the response holds no valid credentials")
}

/// The file is read for every renewal, because the platform rotates it.
async fn read_token(path: &Path) -> Result<String, Failure> {
    let bytes = fs::read(path).await.map_err(|error| {
        let reason =
            format!("the token file cannot be read: {error}; check its path and permissions");
        Failure::lasting(ErrorKind::Denied, reason)
    })?;
    Ok(String::from_utf8_lossy(&bytes).trim().to_owned())
}

fn first_line(text: &str) -> Result<String, Failure> {
    text.lines().next().filter(|line| is_token(line)).map(str::to_owned).ok_or_else(malformed)
}

fn from_xml(text: &str) -> Option<(AccessKey, i64)> {
    let document = Document::parse(text.as_bytes())?;
    from_fields("SessionToken", |name| document.named(name))
}

fn from_json(text: &str) -> Option<(AccessKey, i64)> {
    let document: serde_json::Value = serde_json::from_str(text).ok()?;
    from_fields("Token", |name| document.get(name)?.as_str())
}

fn from_fields<'a>(
    token: &str,
    field: impl Fn(&str) -> Option<&'a str>,
) -> Option<(AccessKey, i64)> {
    let owned = |name: &str| Some(field(name)?.trim().to_owned());
    let (id, secret) = (owned("AccessKeyId")?, owned("SecretAccessKey")?);
    let key = AccessKey { id, secret, session_token: owned(token) };
    Some((key, parse_iso8601(field("Expiration")?.trim())?))
}
