//! The certificate that a peer proved, which a CRL can revoke while the connection is open.

use crate::AdmissionError;
use crate::Reloadable;
use crate::tls::{ClientTls, ListenerTls};
use crate::trust::revocation::Issued;
use crate::trust::truststore::Truststore;
use crate::trust::usage::Role;
use rustls::pki_types::CertificateDer;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// The reloadable configuration of this side of a connection.
pub(crate) enum Verifier {
    Listener(Arc<Reloadable<ListenerTls>>),
    Client(Arc<Reloadable<ClientTls>>),
}

impl Verifier {
    fn version(&self) -> u64 {
        match self {
            Self::Listener(tls) => tls.version(),
            Self::Client(tls) => tls.version(),
        }
    }

    /// The current truststore, if it has CRLs.
    fn revoking_truststore(&self) -> Option<Arc<Truststore>> {
        let truststore = match self {
            Self::Listener(tls) => tls.current().truststore.clone(),
            Self::Client(tls) => tls.current().truststore.clone(),
        };
        truststore.filter(|truststore| truststore.revocation_lists.is_some())
    }
}

/// The verified path of a peer whose certificate is checked against CRLs.
pub struct PeerCertificate {
    verifier: Verifier,
    path: Vec<Issued>,
    /// The newest reload count of the TLS files at which the CRLs were found not to revoke the
    /// peer's certificate chain.
    checked_version: AtomicU64,
}

impl PeerCertificate {
    /// Verifies the chain of a completed handshake again if the verifier has CRLs. A resumed
    /// session skips the verification, and the CRLs may have changed during the handshake.
    pub(crate) fn verify(
        verifier: Verifier,
        chain: &[CertificateDer<'_>],
    ) -> Result<Option<Self>, AdmissionError> {
        let checked_version = verifier.version().into();
        let (Some(truststore), [leaf, others @ ..]) = (verifier.revoking_truststore(), chain)
        else {
            return Ok(None);
        };
        let role = match verifier {
            Verifier::Listener(_) => Role::Client,
            Verifier::Client(_) => Role::Server,
        };
        let verified = truststore.verify(leaf, others, role);
        let path = verified
            .map_err(|why| AdmissionError::Certificate(format!("invalid peer certificate: {why}")))?
            .path;
        Ok(Some(Self { verifier, path, checked_version }))
    }

    /// Whether the current CRLs revoke the peer's certificate or one of its CAs. If the TLS files
    /// were not reloaded since the last check, this only compares two reload counts.
    #[must_use]
    pub fn is_revoked(&self) -> bool {
        let version = self.verifier.version();
        if version == self.checked_version.load(Relaxed) {
            return false;
        }
        let is_revoked = self.verifier.revoking_truststore().is_some_and(|store| {
            store.revocation_lists.iter().any(|lists| lists.revoke(&self.path, &store.algorithms))
        });
        if !is_revoked {
            self.checked_version.store(version, Relaxed);
        }
        is_revoked
    }
}
