//! The certificate that a peer proved, which a CRL can revoke while the connection is open.

use crate::trust::rejection::Rejection;
use crate::trust::revocation::Issued;
use crate::trust::usage::Role;
use crate::{AdmissionError, CertificateName, TlsFiles};
use rustls::pki_types::CertificateDer;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// The verified path of a peer whose certificate is checked against CRLs.
pub struct PeerCertificate {
    pub(crate) files: TlsFiles,
    path: Vec<Issued>,
    /// The newest reload count of the TLS files at which the CRLs were found not to revoke the
    /// peer's certificate chain.
    checked_version: AtomicU64,
}

impl PeerCertificate {
    /// Verifies the chain of a completed handshake again if this side has CRLs. A resumed
    /// session skips the verification, and the CRLs may have changed during the handshake.
    pub(crate) fn verify(
        files: TlsFiles,
        role: Role,
        chain: &[CertificateDer<'_>],
    ) -> Result<Option<Self>, AdmissionError> {
        let checked_version = files.version().into();
        let truststore = files.0.truststore().filter(|store| store.revocation_lists.is_some());
        let (Some(truststore), [leaf, others @ ..]) = (truststore, chain) else { return Ok(None) };
        let verified = truststore.verify(leaf, others, role).map_err(|why| {
            let why = format!("invalid peer certificate: {why}");
            AdmissionError::Certificate(why, CertificateName::of(leaf))
        })?;
        Ok(Some(Self { files, path: verified.path, checked_version }))
    }

    /// Whether the current CRLs revoke the peer's certificate or one of its CAs. If the TLS files
    /// were not reloaded since the last check, this only compares two reload counts.
    #[must_use]
    pub fn is_revoked(&self) -> bool {
        let version = self.files.version();
        if version == self.checked_version.load(Relaxed) {
            return false;
        }
        let is_revoked = self.files.0.truststore().is_some_and(|store| {
            let result = store.revocation_lists.as_ref().map(|lists| lists.evaluate(&self.path));
            result == Some(Err(Rejection::Revoked))
        });
        if !is_revoked {
            self.checked_version.store(version, Relaxed);
        }
        is_revoked
    }
}
