//! Supplies the access key of one thread, and renews the temporary keys of a role.
//!
//! Each thread fetches its own key, so that requests take no lock. After half of a key's lifetime,
//! the next request starts a renewal in the background and proceeds with the old key.

use crate::credential_source::{CREDENTIALS, KEY_SETTINGS};
use crate::error::{ErrorKind, Failure};
use crate::store::Store;
use aws::signing::AccessKey;
use aws::source::{Role, Source};
use aws::{IssueError, Issued};
use http::proxy::Proxies;
use runtime::clock::{self, Nanos};
use runtime::notify::Notify;
use runtime::spawn;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;
use transport::ServiceTls;

/// The shortest time between two requests to a credential service.
const RENEWAL_INTERVAL_MIN: Duration = Duration::from_secs(1);
/// The time between failed renewals while the old key is still valid.
const RENEWAL_BACKOFF: Duration = Duration::from_secs(10);

pub(crate) enum Credentials {
    Missing,
    Fixed(Rc<AccessKey>),
    Renewed(Rc<Renewal>),
}

pub(crate) struct Renewal {
    role: Role,
    tls: Result<ServiceTls, String>,
    proxies: Proxies,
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
    pub(crate) fn new(source: Option<&Source>, store: &Store, proxies: &Proxies) -> Self {
        match source {
            None => Self::Missing,
            Some(Source::Fixed(key)) => Self::Fixed(Rc::new(key.clone())),
            Some(Source::Role(role)) => Self::Renewed(Rc::new(Renewal::new(role, store, proxies))),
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
    fn new(role: &Role, store: &Store, proxies: &Proxies) -> Self {
        Self {
            role: role.clone(),
            tls: store.tls.clone(),
            proxies: proxies.clone(),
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
                remedy: Some("remove the cause that keeps the role from issuing a key".to_owned()),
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
            let issued = this.role.issue(this.tls.clone(), &this.proxies).await;
            let (failure, wait) = match issued.map_err(Failure::from) {
                Ok(Issued { key, expires_ms }) => {
                    let expires_ms = expires_ms.expect("the key of a role expires");
                    *this.current.borrow_mut() = Some((Rc::new(key), expires_ms));
                    let half_ms = u64::try_from((expires_ms - clock::unix_ms()) / 2).unwrap_or(0);
                    (None, Duration::from_millis(half_ms).max(RENEWAL_INTERVAL_MIN))
                }
                Err(Failure { kind, reason, .. }) => {
                    let endpoint = &this.role.endpoint;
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
}

impl From<IssueError> for Failure {
    fn from(error: IssueError) -> Self {
        match error {
            IssueError::Http(error) => error.into(),
            IssueError::Unavailable(reason) => Self::transient(reason),
            IssueError::Denied(reason) => Self::lasting(ErrorKind::Denied, reason),
        }
    }
}
