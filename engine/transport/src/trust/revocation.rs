//! Evaluates certification paths against the CRLs of `ssl.crl.location`.
//!
//! Handshakes and open connections evaluate the path of their peer. Readiness, the log and the
//! metric evaluate an example path for each CRL with the same function.

use super::certificate::Certificate;
use super::crl::{Crl, points_of};
use super::crl_edition::Edition;
use super::distinguished_name::DistinguishedName;
use super::rejection::Rejection;
use super::signature::PublicKey;
use super::time::{date, now};
use rustls::crypto::WebPkiSupportedAlgorithms;
use std::sync::Arc;

/// A CRL is treated as valid from this many seconds before its date of issue, because the CA's
/// clock may be ahead.
const CLOCK_SKEW_S: u64 = 15 * 60;
const WEAK_SIGNATURE: &str = "a CRL is signed with an unsupported algorithm, such as SHA-1; create \
    it again: openssl ca -gencrl -md sha256 -out NEW.crl";
const WRONG_SIGNATURE: &str = "a CRL names a CA of the truststore, but another key has signed it; \
    use the CRL of that CA, or add the CA that signed it to the truststore";
const NOT_VALID_YET: &str = "a CRL is not valid yet; check the clocks of the CA and of this host";
const ADMITS_NO_PEER: &str = "ssl.crl.location admits no certificate, because its CRLs revoke the \
    trusted CAs or cover only CA certificates; add the complete CRL of each issuing CA";

/// What is known about the key that has signed a certificate.
#[derive(Clone, Debug)]
enum IssuerKey {
    Verified(PublicKey),
    /// The certificate is in the truststore, so its issuer may be unknown.
    Any,
    /// The certificate is an example for a CRL of an unknown CA, with this key identifier.
    Identified(Vec<u8>),
}

/// The attributes by which CRLs apply to one certificate of a path.
#[derive(Clone, Debug)]
pub(crate) struct Issued {
    issuer: DistinguishedName,
    issuer_key: IssuerKey,
    /// It is empty for an example.
    serial: Vec<u8>,
    is_ca: bool,
    points: Vec<Vec<u8>>,
}

impl Issued {
    /// Identifies each certificate of a path that starts with its anchor.
    pub(super) fn of_path(path: &[&Certificate]) -> Vec<Self> {
        let keys = path.iter().map(|issuer| IssuerKey::Verified(issuer.key.clone()));
        let identify = |(one, issuer_key): (&&Certificate, _)| Self {
            issuer: one.issuer.clone(),
            issuer_key,
            serial: one.serial.clone(),
            is_ca: one.path_length().is_some(),
            points: points_of(one),
        };
        path.iter().zip([IssuerKey::Any].into_iter().chain(keys)).map(identify).collect()
    }

    /// A certificate that this CRL covers and does not list.
    fn example(list: &Crl, issuer_key: IssuerKey) -> Self {
        let (is_ca, points) = (list.scope.only_cas, list.scope.points.clone());
        Self { issuer: list.issuer.clone(), issuer_key, serial: Vec::new(), is_ca, points }
    }
}

/// A CA that is known before any handshake: a trust anchor, or an issuer in the keystore's chain.
#[derive(Debug)]
pub(super) struct Authority {
    name: DistinguishedName,
    key: PublicKey,
    path: Vec<Issued>,
}

impl Authority {
    /// The CA at the end of a verified path.
    pub(super) fn at_end_of(path: &[&Certificate]) -> Self {
        let ca = path[path.len() - 1];
        Self { name: ca.subject.clone(), key: ca.key.clone(), path: Issued::of_path(path) }
    }

    fn is_anchor(&self) -> bool {
        self.path.len() == 1
    }
}

/// What the CRLs mean for the next handshakes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CrlStatus {
    /// The first time at which an expiring CRL rejects peers, in seconds since the Unix epoch.
    pub expiry_unix_seconds: Option<u64>,
    /// Names the CRL if that time has passed.
    pub expired: Option<String>,
    /// Why every peer, or every peer of a known CA, is rejected.
    pub failure: Option<String>,
    /// Present if only CAs that are unknown so far have a CRL, as with the file of another PKI, or
    /// if the CRLs reject the keystore's own certificate.
    pub doubt: Option<String>,
}

/// The CRLs of one file, with the certificates to which they are known to apply.
#[derive(Debug)]
pub(crate) struct RevocationLists {
    pub(super) lists: Arc<[Crl]>,
    authorities: Vec<Authority>,
    /// The certificates of the truststore that are not CAs.
    pinned: Vec<Issued>,
    /// The path of the keystore's first certificate, or nothing if the truststore has no such path.
    own: Vec<Issued>,
    algorithms: WebPkiSupportedAlgorithms,
    /// The CRLs of earlier files whose series this file lacks.
    absent: Vec<Edition>,
}

fn has_started(list: &Crl) -> bool {
    list.this_update <= now() + CLOCK_SKEW_S
}

impl RevocationLists {
    pub(super) fn new(
        lists: Arc<[Crl]>,
        authorities: Vec<Authority>,
        pinned: Vec<Issued>,
        own: Vec<Issued>,
        algorithms: WebPkiSupportedAlgorithms,
    ) -> Self {
        let new = Self { lists, authorities, pinned, own, algorithms, absent: Vec::new() };
        for list in &*new.lists {
            new.authorities_of(list).for_each(|ca| new.try_signer(list, &ca.key));
        }
        new
    }

    /// The known CAs that have the name of a CRL's issuer.
    fn authorities_of(&self, list: &Crl) -> impl Iterator<Item = &Authority> {
        self.authorities.iter().filter(|ca| ca.name == list.issuer)
    }

    fn try_signer(&self, list: &Crl, key: &PublicKey) {
        if list.signer.get().is_none() && list.signed.verify(key, &self.algorithms).is_ok() {
            let _ = list.signer.set(key.clone());
        }
    }

    fn is_signed_by(&self, list: &Crl, key: &IssuerKey) -> bool {
        match key {
            IssuerKey::Any => true,
            IssuerKey::Identified(id) => *id == list.key_id && self.defect_of(list).is_none(),
            IssuerKey::Verified(key) => {
                // `new` has tried the keys of the known CAs.
                if self.authorities_of(list).all(|ca| ca.key != *key) {
                    self.try_signer(list, key);
                }
                list.signer.get() == Some(key)
            }
        }
    }

    fn is_signed_by_anchor(&self, list: &Crl) -> bool {
        self.authorities_of(list).any(|ca| ca.is_anchor() && list.signer.get() == Some(&ca.key))
    }

    fn defect_of(&self, list: &Crl) -> Option<&'static str> {
        if list.signed.algorithms(&self.algorithms).next().is_none() {
            Some(WEAK_SIGNATURE)
        } else if !has_started(list) {
            Some(NOT_VALID_YET)
        } else {
            let names_anchor = self.authorities_of(list).any(Authority::is_anchor);
            (names_anchor && !self.is_signed_by_anchor(list)).then_some(WRONG_SIGNATURE)
        }
    }

    /// Fails if every CRL of some issuer has a defect. Such a file must not replace another.
    pub(super) fn check_usable(&self) -> Result<(), &'static str> {
        let defects =
            Vec::from_iter(self.lists.iter().map(|list| (&list.issuer, self.defect_of(list))));
        let unusable = defects.iter().find(|(issuer, _)| !defects.contains(&(issuer, None)));
        unusable.and_then(|(_, defect)| *defect).map_or(Ok(()), Err)
    }

    /// The CRLs that a later file must not precede. A CRL with a defect sets no such limit.
    fn editions(&self) -> impl Iterator<Item = Edition> {
        let usable = self.lists.iter().filter(|list| self.defect_of(list).is_none());
        usable.map(Edition::of).chain(self.absent.iter().cloned())
    }

    /// Fails if these CRLs would replace a newer one of `previous`.
    pub(super) fn check_not_older_than(&self, previous: &Self) -> Result<(), String> {
        let offered = Vec::from_iter(self.lists.iter().map(Edition::of));
        previous.editions().try_for_each(|loaded| loaded.check_not_replaced_by_older(&offered))
    }

    /// Remembers the series that only `previous` has, so that they cannot return with older CRLs.
    pub(super) fn with_series_of(mut self, previous: Option<&Self>) -> Self {
        let own = Vec::from_iter(self.editions());
        let earlier = previous.into_iter().flat_map(Self::editions);
        self.absent =
            earlier.filter(|old| !own.iter().any(|new| new.is_in_series_of(old))).collect();
        self
    }

    /// Returns the time until which the CRLs admit a path that starts with its trust anchor, or
    /// `None` if the path needs no CRL.
    ///
    /// A name and a serial number identify a certificate, so a CRL revokes it whichever key of the
    /// CA has signed either, and also after the CRL has expired. The leaf's issuer must have a
    /// current CRL. Any other issuer needs one only if the file has some CRL of that issuer.
    pub(crate) fn evaluate(&self, path: &[Issued]) -> Result<Option<u64>, Rejection> {
        let is_listed = |one: &Issued| {
            self.lists.iter().any(|list| list.issuer == one.issuer && list.lists(&one.serial))
        };
        if path.iter().any(is_listed) {
            return Err(Rejection::Revoked);
        }
        let mut expiries = Vec::new();
        for (number, one) in (1..).zip(path) {
            let covers = |list: &&Crl| {
                list.issuer == one.issuer && list.scope.covers(one.is_ca, &one.points)
            };
            let covering: Vec<_> = self.lists.iter().filter(covers).collect();
            let is_needed = match one.issuer_key {
                IssuerKey::Any => number == path.len() && !covering.is_empty(),
                _ => number == path.len() || !covering.is_empty(),
            };
            if is_needed {
                expiries.push(self.expiry_for(one, covering).ok_or(Rejection::NoCurrentCrl(None))?);
            }
        }
        match expiries.into_iter().min() {
            Some(expiry) if expiry < now() => Err(Rejection::NoCurrentCrl(Some(expiry))),
            expiry => Ok(expiry),
        }
    }

    /// Some CAs publish one CRL for each of their keys, and others one for all. Another trusted key
    /// of the CA therefore counts only if the file has no CRL of the issuing key.
    fn expiry_for(&self, one: &Issued, covering: Vec<&Crl>) -> Option<u64> {
        let (own, mut others): (Vec<_>, Vec<_>) =
            covering.into_iter().partition(|list| self.is_signed_by(list, &one.issuer_key));
        others.retain(|list| own.is_empty() && self.is_signed_by_anchor(list));
        own.iter()
            .chain(&others)
            .filter(|list| has_started(list))
            .map(|list| list.next_update)
            .max()
    }

    /// A path for each kind of peer that the CRLs may admit, and whether its CA is known to be
    /// trusted. A CRL of an unknown CA may belong to an intermediate that only peers present.
    fn examples(&self) -> Vec<(Vec<Issued>, bool)> {
        let mut examples = Vec::from_iter(self.pinned.iter().map(|one| (vec![one.clone()], true)));
        for list in &*self.lists {
            for ca in self.authorities_of(list) {
                let leaf = Issued::example(list, IssuerKey::Verified(ca.key.clone()));
                examples.push(([&ca.path[..], &[leaf]].concat(), true));
            }
            // The CA above a trusted certificate can revoke it, but admits no peer of its own.
            let mut trusted = self.authorities.iter().map(|ca| &ca.path[0]).chain(&self.pinned);
            let is_above =
                list.signer.get().is_none() && trusted.any(|one| one.issuer == list.issuer);
            if !is_above && self.authorities_of(list).all(|ca| list.signer.get() != Some(&ca.key)) {
                let signer = list.signer.get().cloned().map(IssuerKey::Verified);
                let is_known = signer.is_some();
                let key = signer.unwrap_or_else(|| IssuerKey::Identified(list.key_id.clone()));
                examples.push((vec![Issued::example(list, key)], is_known));
            }
        }
        examples
    }

    pub(crate) fn status(&self) -> CrlStatus {
        let (mut status, mut expiries, mut admitted) = (CrlStatus::default(), vec![], vec![]);
        for (path, is_known) in self.examples() {
            let leaf = &path[path.len() - 1];
            let issuer = leaf.issuer.formatted().unwrap_or_default();
            match self.evaluate(&path) {
                Ok(expiry) => {
                    expiries.extend(expiry);
                    admitted.extend((!leaf.is_ca).then_some((issuer, is_known)));
                }
                Err(Rejection::NoCurrentCrl(Some(expiry))) => {
                    expiries.push(expiry);
                    let why = format!(
                        "a CRL in ssl.crl.location expired at {}, so the certificates that \
                         {issuer:?} has issued are rejected; replace the file",
                        date(expiry)
                    );
                    status.failure = status.failure.or(is_known.then(|| why.clone()));
                    status.expired = status.failure.clone().or(Some(why));
                }
                Err(_) => {}
            }
        }
        match admitted.iter().max_by_key(|(_, is_known)| is_known) {
            None => status.failure = status.expired.clone().or(Some(ADMITS_NO_PEER.to_owned())),
            Some((issuer, false)) => {
                status.doubt = Some(format!(
                    "ssl.crl.location has no current CRL of a CA in the truststore or the keystore; \
                     unless {issuer:?} is the intermediate CA of the peers, add the CRL of their CA"
                ));
            }
            Some(_) => {
                status.doubt = self.evaluate(&self.own).err().map(|why| {
                    format!("a peer with these CRLs rejects the keystore's certificate: {why}")
                });
            }
        }
        CrlStatus { expiry_unix_seconds: expiries.into_iter().min(), ..status }
    }
}
