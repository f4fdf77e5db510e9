//! The certificate revocation lists (CRLs) of `ssl.crl.location` (RFC 5280, section 5).

use super::certificate::{CRL_SIGN, Certificate, KEY_USAGE};
use super::der::{Extensions, INTEGER, SEQUENCE, Values, extension_id};
use super::distinguished_name::DistinguishedName;
use super::rejection::Rejection;
use super::signature::{PublicKey, Signed};
use super::time::now;
use crate::stores::pem;
use rustls::crypto::WebPkiSupportedAlgorithms;
use std::sync::OnceLock;

const DELTA_INDICATOR: [u8; 3] = extension_id(27);
const ISSUING_DISTRIBUTION_POINT: [u8; 3] = extension_id(28);
const DISTRIBUTION_POINTS: [u8; 3] = extension_id(31);
/// A CRL is treated as valid from this many seconds before its date of issue, because the CA's
/// clock may be ahead.
const CLOCK_SKEW_S: u64 = 15 * 60;
const MALFORMED: &str =
    "the file is not a CRL in PEM or DER; create one: openssl ca -gencrl -out NEW.crl";
const INCOMPLETE: &str = "a CRL is a delta CRL, is indirect, covers only some reasons, or has an \
    unknown critical extension; use the complete CRL of each CA";
const WEAK_SIGNATURE: &str = "a CRL is signed with an unsupported algorithm, such as SHA-1; create \
    it again: openssl ca -gencrl -md sha256 -out NEW.crl";
const WRONG_SIGNATURE: &str = "a CRL names a CA of the truststore, but another key has signed it; \
    use the CRL of that CA, or add the CA that signed it to the truststore";
const NOT_VALID_YET: &str = "a CRL is not valid yet; check the clocks of the CA and of this host";

/// The issuer and serial number by which a CRL would list one certificate of a verified chain.
#[derive(Debug)]
pub(crate) struct Issued {
    issuer: DistinguishedName,
    /// The issuer's public key, which must have signed a CRL that revokes this certificate. It is
    /// `None` for a certificate of the truststore, whose issuer may be unknown.
    issuer_key: Option<PublicKey>,
    serial: Vec<u8>,
}

impl Issued {
    /// Identifies each certificate of a path that starts with its anchor.
    pub(super) fn of_path(path: &[&Certificate]) -> Vec<Self> {
        let keys = [None].into_iter().chain(path.iter().map(|issuer| Some(issuer.key.clone())));
        let identify = |(one, issuer_key): (&&Certificate, _)| Self {
            issuer: one.issuer.clone(),
            issuer_key,
            serial: one.serial.clone(),
        };
        path.iter().zip(keys).map(identify).collect()
    }
}

#[derive(Debug)]
struct List {
    signed: Signed,
    issuer: DistinguishedName,
    this_update: u64,
    next_update: u64,
    /// The serial numbers of the revoked certificates, sorted for binary search.
    serials: Vec<Box<[u8]>>,
    scope: Scope,
    /// The public key with which the CRL's signature was verified. It is cached, because hashing a
    /// large CRL for each handshake is slow.
    signer: OnceLock<PublicKey>,
}

/// Which of its issuer's certificates a CRL covers, according to its issuing distribution point
/// extension.
#[derive(Debug, Default)]
struct Scope {
    /// The encoded names of the CRL's distribution point. If there are none, the CRL covers the
    /// certificates of every distribution point.
    points: Vec<Vec<u8>>,
    only_leaves: bool,
    only_cas: bool,
}

/// The encoded names in the optional `distributionPoint` field.
fn point_names(fields: &mut Values<'_>) -> Option<Vec<Vec<u8>>> {
    let Some(point) = fields.take(0xa0) else { return Some(Vec::new()) };
    Values(Values(point).take(0xa0)?).all(|names| Some(names.any()?.encoded.to_vec()))
}

impl Scope {
    fn of(extensions: &Extensions) -> Option<Self> {
        extensions.critical().all(|id| id == ISSUING_DISTRIBUTION_POINT).then_some(())?;
        extensions.get(&DELTA_INDICATOR).is_none().then_some(())?;
        let Some(der) = extensions.get(&ISSUING_DISTRIBUTION_POINT) else {
            return Some(Self::default());
        };
        let mut fields = Values::of_sequence(der)?;
        let points = point_names(&mut fields)?;
        let [only_leaves, only_cas] =
            [0x81, 0x82].map(|tag| fields.take(tag).is_some_and(|flag| flag != [0]));
        fields.end().map(|()| Self { points, only_leaves, only_cas })
    }

    fn covers(&self, certificate: &Certificate) -> bool {
        let names_of = |points: &mut Values<'_>| point_names(&mut Values(points.take(SEQUENCE)?));
        let points = certificate.extensions.get(&DISTRIBUTION_POINTS).and_then(Values::of_sequence);
        let names = points.and_then(|points| points.all(names_of)).unwrap_or_default().concat();
        let is_excluded =
            if certificate.path_length().is_some() { self.only_leaves } else { self.only_cas };
        // A certificate that names no distribution point is on whichever list its CA publishes.
        let is_named = names.is_empty() || names.iter().any(|name| self.points.contains(name));
        !is_excluded && (self.points.is_empty() || is_named)
    }
}

impl List {
    fn parse(der: &[u8]) -> Result<Self, &'static str> {
        let (mut list, extensions) = Self::parse_fields(der).ok_or(MALFORMED)?;
        list.scope = Scope::of(&extensions).ok_or(INCOMPLETE)?;
        list.serials.sort_unstable();
        Ok(list)
    }

    fn parse_fields(der: &[u8]) -> Option<(Self, Extensions)> {
        let signed = Signed::parse(der)?;
        let mut fields = Values::of_sequence(&signed.body)?;
        let _version = fields.take(INTEGER);
        fields.take(SEQUENCE).filter(|algorithm| *algorithm == signed.algorithm)?;
        let issuer = DistinguishedName::parse(fields.take(SEQUENCE)?)?;
        let (this_update, next_update) = (fields.time()?, fields.time()?);
        let entries = Values(fields.take(SEQUENCE).unwrap_or_default());
        let serials = entries.all(|entries| {
            let mut fields = Values(entries.take(SEQUENCE)?);
            let serial = fields.take(INTEGER)?;
            fields.time().map(|_| serial.into())
        })?;
        let extensions =
            fields.take(0xa0).map_or(Some(Extensions::default()), Extensions::parse)?;
        fields.end()?;
        let (scope, signer) = (Scope::default(), OnceLock::new());
        Some((
            Self { signed, issuer, this_update, next_update, serials, scope, signer },
            extensions,
        ))
    }

    fn is_current(&self) -> bool {
        (self.this_update.saturating_sub(CLOCK_SKEW_S)..=self.next_update).contains(&now())
    }

    fn is_signed_by(&self, key: &PublicKey, algorithms: &WebPkiSupportedAlgorithms) -> bool {
        if self.signer.get().is_none() && self.signed.verify(key, algorithms).is_ok() {
            let _ = self.signer.set(key.clone());
        }
        self.signer.get() == Some(key)
    }
}

/// The CRLs of one file. There is at least one.
#[derive(Debug)]
pub(crate) struct RevocationLists(Vec<List>);

impl RevocationLists {
    /// Parses PEM blocks and DER values in any order, as a concatenation of files has them.
    pub(crate) fn parse(mut bytes: &[u8]) -> Result<Self, String> {
        let mut lists = Vec::new();
        while !bytes.is_empty() {
            // Find the next DER CRL. Its header is invalid UTF-8, so it cannot occur in PEM text.
            let der_at = bytes.windows(2).position(|pair| matches!(pair, [SEQUENCE, 0x81..=0x84]));
            let (text, der) = bytes.split_at(der_at.unwrap_or(bytes.len()));
            for block in pem::blocks(text)?.iter().filter(|one| one.label == "X509CRL") {
                lists.push(List::parse(&block.der()?)?);
            }
            let mut values = Values(der);
            if !values.is_empty() {
                lists.push(List::parse(values.any().ok_or(MALFORMED)?.encoded)?);
            }
            bytes = values.0;
        }
        Some(lists).filter(|lists| !lists.is_empty()).map(Self).ok_or_else(|| MALFORMED.to_owned())
    }

    /// Fails if all of the file's CRLs from some issuer are unusable (unsupported algorithm, not
    /// valid yet, or wrong signature), because every certificate of that issuer would be rejected.
    /// At load time, only signatures by CAs of the truststore can be checked.
    pub(super) fn check_usable(
        &self,
        anchors: &[Certificate],
        algorithms: &WebPkiSupportedAlgorithms,
    ) -> Result<(), &'static str> {
        let problem_of = |list: &List| {
            let mut issuers = anchors.iter().filter(|ca| ca.subject == list.issuer).peekable();
            if list.signed.algorithms(algorithms).next().is_none() {
                Some(WEAK_SIGNATURE)
            } else if list.this_update > now() + CLOCK_SKEW_S {
                Some(NOT_VALID_YET)
            } else {
                let is_anchors = issuers.peek().is_some();
                let is_signed = issuers.any(|ca| list.is_signed_by(&ca.key, algorithms));
                (is_anchors && !is_signed).then_some(WRONG_SIGNATURE)
            }
        };
        let problems: Vec<_> = self.0.iter().map(|list| (&list.issuer, problem_of(list))).collect();
        let unusable = problems.iter().find(|(issuer, _)| !problems.contains(&(issuer, None)));
        unusable.and_then(|(_, problem)| *problem).map_or(Ok(()), Err)
    }

    /// Whether a CRL lists one of these certificates. An expired CRL still revokes. So does one
    /// whose signature cannot be checked, because the operator supplied it.
    pub(crate) fn revoke(&self, path: &[Issued], algorithms: &WebPkiSupportedAlgorithms) -> bool {
        let revokes = |list: &List, one: &Issued| {
            list.issuer == one.issuer
                && list.serials.binary_search_by(|serial| (**serial).cmp(&one.serial)).is_ok()
                && one.issuer_key.as_ref().is_none_or(|key| list.is_signed_by(key, algorithms))
        };
        path.iter().any(|one| self.0.iter().any(|list| revokes(list, one)))
    }

    /// Checks a validated certificate chain, which starts with its trust anchor, against the CRLs.
    /// No certificate may be revoked, and the leaf's issuer must have a current CRL. Any other
    /// issuer must have a current CRL only if the file has some CRL of that issuer.
    pub(super) fn check(
        &self,
        path: &[&Certificate],
        algorithms: &WebPkiSupportedAlgorithms,
    ) -> Result<(), Rejection> {
        if self.revoke(&Issued::of_path(path), algorithms) {
            return Err(Rejection::Revoked);
        }
        for (index, certificate) in path.iter().enumerate() {
            let issuer = index.checked_sub(1).map(|index| path[index]);
            let is_leaf = index + 1 == path.len();
            let is_signed = |list: &&List| {
                issuer.is_none_or(|ca| {
                    ca.permits(&KEY_USAGE, CRL_SIGN) && list.is_signed_by(&ca.key, algorithms)
                })
            };
            let named = self.0.iter().filter(|list| list.issuer == certificate.issuer);
            let covering: Vec<_> = named.filter(|list| list.scope.covers(certificate)).collect();
            let is_needed = match issuer {
                Some(_) => is_leaf || !covering.is_empty(),
                None => is_leaf && !covering.is_empty(),
            };
            let signed: Vec<_> = covering.into_iter().filter(is_signed).collect();
            if is_needed && !signed.iter().any(|list| list.is_current()) {
                let expiry = signed.iter().map(|list| list.next_update).max();
                return Err(Rejection::NoCurrentCrl(expiry.filter(|at| *at < now())));
            }
        }
        Ok(())
    }

    /// The first time at which some issuer's newest CRL expires, in seconds since the Unix epoch.
    pub(crate) fn expiry(&self) -> u64 {
        let newest = |of: &List| {
            let is_alike =
                |list: &&List| list.issuer == of.issuer && list.scope.points == of.scope.points;
            self.0.iter().filter(is_alike).map(|list| list.next_update).max()
        };
        self.0.iter().filter_map(newest).min().unwrap_or_default()
    }
}
