//! The certificate that a connection proved, which a CRL can revoke while the connection is open.

use crate::Reloadable;
use crate::tls::ListenerTls;
use crate::trust::revocation::Issued;
use crate::trust::usage::Role;
use rustls::pki_types::CertificateDer;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// The verified path of a client of a listener that has CRLs.
pub struct ClientCertificate {
    listener: Arc<Reloadable<ListenerTls>>,
    path: Vec<Issued>,
    /// The newest version of the listener's files that does not revoke the path.
    checked_version: AtomicU64,
}

impl ClientCertificate {
    /// Verifies the chain of a completed handshake again if the listener has CRLs. A resumed session
    /// skips the verification, and the CRLs may have changed during the handshake.
    pub(crate) fn verify(
        listener: &Arc<Reloadable<ListenerTls>>,
        chain: &[CertificateDer<'_>],
    ) -> Result<Option<Self>, String> {
        let (checked_version, tls) = (listener.version().into(), listener.current());
        let (Some(truststore), [leaf, others @ ..]) = (tls.revoking_truststore(), chain) else {
            return Ok(None);
        };
        let verified = truststore.verify(leaf, others, Role::Client);
        let path = verified.map_err(|why| format!("invalid peer certificate: {why}"))?.path;
        Ok(Some(Self { listener: Arc::clone(listener), path, checked_version }))
    }

    /// Whether the listener's current CRLs revoke the certificate or one of its CAs. Between two
    /// reloads, this only compares two numbers.
    #[must_use]
    pub fn is_revoked(&self) -> bool {
        let version = self.listener.version();
        if version == self.checked_version.load(Relaxed) {
            return false;
        }
        let is_revoked = self.listener.current().revoking_truststore().is_some_and(|store| {
            store.revocation_lists.iter().any(|lists| lists.revoke(&self.path, &store.algorithms))
        });
        if !is_revoked {
            self.checked_version.store(version, Relaxed);
        }
        is_revoked
    }
}
