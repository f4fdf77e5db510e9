//! The keystore, truststore and CRLs of a listener or a client, as monitoring and open connections
//! see them.

use crate::reload::Reloadable;
use crate::ssl_settings::{NODE_HOST, NODE_PRINCIPALS, Properties};
use crate::tls::Loaded;
use crate::trust::revocation::CrlStatus;
use crate::trust::truststore::Truststore;
use std::sync::{Arc, OnceLock};

static WARNINGS: OnceLock<fn(&str)> = OnceLock::new();

/// Sets where this process reports the problems that clients meet in the background, such as an
/// unusable file. The first call decides.
pub fn report_warnings_to(report: fn(&str)) {
    let _ = WARNINGS.set(report);
}

/// Reports such a problem.
pub fn warn(text: &str) {
    WARNINGS.get().inspect(|report| report(text));
}

pub(crate) fn warn_of_unusable(why: &str) {
    warn(&format!("{why}; the previous content of the file stays in use"));
}

/// The operations of `Reloadable` that do not depend on the side of the connection.
pub(crate) trait Files: Send + Sync {
    fn is_stale(&self) -> bool;
    fn reload(&self) -> Result<bool, String>;
    fn reload_if_due(&self);
    fn failure(&self) -> Option<String>;
    fn version(&self) -> u64;
    fn truststore(&self) -> Option<Arc<Truststore>>;
    fn set_of_node(&self, settings: Properties);
}

impl<C: Send + Sync> Files for Reloadable<Loaded<C>> {
    fn is_stale(&self) -> bool {
        self.is_stale()
    }

    fn reload(&self) -> Result<bool, String> {
        self.reload()
    }

    fn reload_if_due(&self) {
        self.now(warn_of_unusable);
    }

    fn failure(&self) -> Option<String> {
        self.failure()
    }

    fn version(&self) -> u64 {
        self.version()
    }

    fn truststore(&self) -> Option<Arc<Truststore>> {
        self.current().stores.truststore.clone()
    }

    fn set_of_node(&self, settings: Properties) {
        let _ = self.of_node.set(settings);
    }
}

/// The TLS files of one listener or client. Clones share them.
#[derive(Clone)]
pub struct TlsFiles(pub(crate) Arc<dyn Files>);

impl TlsFiles {
    /// Whether `reload` would read the files, because one has changed or a retry is due.
    #[must_use]
    pub fn is_stale(&self) -> bool {
        self.0.is_stale()
    }

    /// Reloads the files if one has changed, and returns whether it did.
    ///
    /// # Errors
    /// A file is unusable. Its previous content stays in use, and the other files are reloaded.
    pub fn reload(&self) -> Result<bool, String> {
        self.0.reload()
    }

    /// Makes reloads keep the previous keystore if other nodes, which know this one as `host`, would
    /// reject the new one. With `super_users`, its principal must be one of them.
    pub fn guard_keystore(&self, host: &str, super_users: Option<&str>) {
        let all = [(NODE_HOST, Some(host)), (NODE_PRINCIPALS, super_users)].into_iter();
        let given = all.filter_map(|(name, value)| Some((name.to_owned(), value?.to_owned())));
        self.0.set_of_node(given.collect());
    }

    /// Why the last reload could not use a file.
    #[must_use]
    pub fn failure(&self) -> Option<String> {
        self.0.failure()
    }

    /// A number that rises when changed files are read.
    #[must_use]
    pub fn version(&self) -> u64 {
        self.0.version()
    }

    /// The state of the CRLs, if any apply to the peers.
    #[must_use]
    pub fn crl_status(&self) -> Option<CrlStatus> {
        Some(self.0.truststore()?.revocation_lists.as_ref()?.status())
    }
}
