//! Finds a valid certification path from a leaf to a trust anchor (RFC 5280, section 6).

use super::certificate::{BASIC_CONSTRAINTS, Certificate, KEY_USAGE, SUBJECT_ALT_NAME};
use super::name_constraints::{self, NAME_CONSTRAINTS};
use super::policies;
use super::rejection::Rejection;
use super::usage::EXTENDED_KEY_USAGE;
use rustls::crypto::WebPkiSupportedAlgorithms;

/// Java's limit on the certificates of a path, without the anchor.
const CERTIFICATES_MAX: usize = 10;
/// The limit on the work of searching for a certification path, because the peer chooses the
/// certificates. Trying one intermediate certificate as an issuer costs one unit, and checking a
/// signature costs `SIGNATURE_COST`.
const BUDGET: usize = 1000;
const SIGNATURE_COST: usize = 20;

/// The search for a valid certification path from one peer's certificate to a trusted CA. A path is
/// a list of certificates that starts with the trust anchor.
pub(super) struct Search<'c> {
    anchors: &'c [Certificate],
    intermediates: &'c [Certificate],
    algorithms: &'c WebPkiSupportedAlgorithms,
    budget: usize,
    /// The most specific reason so far for which a path was rejected.
    rejection: Rejection,
}

impl<'c> Search<'c> {
    pub(super) fn new(
        anchors: &'c [Certificate],
        intermediates: &'c [Certificate],
        algorithms: &'c WebPkiSupportedAlgorithms,
    ) -> Self {
        let rejection = Rejection::UnknownIssuer;
        Self { anchors, intermediates, algorithms, budget: BUDGET, rejection }
    }

    /// Returns the result of `accept` for the first valid path that it accepts.
    pub(super) fn run<T>(
        mut self,
        leaf: &'c Certificate,
        accept: &impl Fn(&[&Certificate]) -> Result<T, Rejection>,
    ) -> Result<T, Rejection> {
        self.extend(&[leaf], accept)?.ok_or(self.rejection)
    }

    /// Extends the partial certificate chain `tail` toward a trust anchor, by trying each possible
    /// issuer of its first certificate. An error ends the whole search.
    fn extend<T>(
        &mut self,
        tail: &[&'c Certificate],
        accept: &impl Fn(&[&Certificate]) -> Result<T, Rejection>,
    ) -> Result<Option<T>, Rejection> {
        let is_issuer = |one: &&Certificate| one.subject == tail[0].issuer;
        for anchor in self.anchors.iter().filter(is_issuer) {
            let path = [&[anchor], tail].concat();
            let checked = self.check_signatures(&path).and_then(|()| validate(&path));
            match checked.and_then(|()| accept(&path)) {
                Ok(accepted) => return Ok(Some(accepted)),
                // Another path must not readmit a peer whose CA has been revoked.
                Err(error @ (Rejection::TooComplex | Rejection::Revoked)) => return Err(error),
                Err(error) => {
                    if matches!(self.rejection, Rejection::UnknownIssuer | Rejection::BadSignature)
                    {
                        self.rejection = error;
                    }
                }
            }
        }
        for issuer in self.intermediates.iter().filter(is_issuer) {
            self.spend(1)?;
            let is_loop = tail.iter().any(|one| one.key == issuer.key && is_issuer(one));
            if !is_loop
                && tail.len() < CERTIFICATES_MAX
                && let Some(accepted) = self.extend(&[&[issuer], tail].concat(), accept)?
            {
                return Ok(Some(accepted));
            }
        }
        Ok(None)
    }

    fn spend(&mut self, cost: usize) -> Result<(), Rejection> {
        self.budget = self.budget.checked_sub(cost).ok_or(Rejection::TooComplex)?;
        Ok(())
    }

    /// Verifies the signature of each certificate of a path. It starts at the trust anchor, so that
    /// no key is used before a trusted CA has vouched for it.
    fn check_signatures(&mut self, path: &[&Certificate]) -> Result<(), Rejection> {
        for pair in path.windows(2) {
            self.spend(SIGNATURE_COST)?;
            pair[1].signed.verify(&pair[0].key, self.algorithms)?;
        }
        Ok(())
    }
}

/// Checks a path whose signatures are valid. As in Java, the anchor's validity period and path
/// length do not count. Unlike in Java its name constraints do, because they are a restriction.
pub(crate) fn validate(path: &[&Certificate]) -> Result<(), Rejection> {
    let mut intermediates_left = usize::MAX;
    for (index, certificate) in path.iter().enumerate().skip(1) {
        certificate.check_validity()?;
        check_critical_extensions(certificate)?;
        let is_leaf = index + 1 == path.len();
        // A self-issued intermediate only replaces a CA's key.
        let is_counted = is_leaf || !certificate.is_self_issued();
        if is_counted {
            path[..index].iter().try_for_each(|ca| name_constraints::check(ca, certificate))?;
        }
        if !is_leaf {
            let own = certificate.path_length().filter(|_| certificate.is_ca());
            let own = own.ok_or(Rejection::IssuerIsNoCa)?;
            let left = intermediates_left.checked_sub(usize::from(is_counted));
            intermediates_left = left.ok_or(Rejection::PathLength)?.min(own);
        }
    }
    policies::check(&path[1..])
}

pub(super) fn check_critical_extensions(certificate: &Certificate) -> Result<(), Rejection> {
    let own =
        [BASIC_CONSTRAINTS, KEY_USAGE, EXTENDED_KEY_USAGE, SUBJECT_ALT_NAME, NAME_CONSTRAINTS];
    let is_known = |id: &[u8]| own.iter().chain(&policies::EXTENSIONS).any(|known| known == id);
    match certificate.extensions.critical().all(is_known) {
        true => Ok(()),
        false => Err(Rejection::CriticalExtension),
    }
}
