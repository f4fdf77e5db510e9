//! Parses certificate revocation lists (CRLs, RFC 5280, section 5).

use super::certificate::Certificate;
use super::der::{Extensions, INTEGER, SEQUENCE, Values, extension_id, only};
use super::distinguished_name::DistinguishedName;
use super::signature::{PublicKey, Signed};
use crate::stores::pem;
use std::sync::{Arc, OnceLock};

const NUMBER: [u8; 3] = extension_id(20);
const DELTA_INDICATOR: [u8; 3] = extension_id(27);
const ISSUING_DISTRIBUTION_POINT: [u8; 3] = extension_id(28);
const DISTRIBUTION_POINTS: [u8; 3] = extension_id(31);
const AUTHORITY_KEY_ID: [u8; 3] = extension_id(35);
const MALFORMED: &str =
    "the file is not a CRL in PEM or DER; create one: openssl ca -gencrl -out NEW.crl";
const INCOMPLETE: &str = "a CRL is a delta CRL, is indirect, covers only some reasons, or has an \
    unknown critical extension; use the complete CRL of each CA";

/// A CRL whose structure is well-formed.
#[derive(Debug)]
pub(crate) struct Crl {
    pub(super) signed: Signed,
    pub(super) issuer: DistinguishedName,
    /// The encoded authority key identifier, which distinguishes the keys of one issuer.
    pub(super) key_id: Vec<u8>,
    /// The encoded CRL number, which rises with each CRL of a CA.
    pub(super) number: Option<Vec<u8>>,
    pub(super) this_update: u64,
    pub(super) next_update: u64,
    /// The serial numbers of the revoked certificates, sorted for binary search.
    serials: Vec<Box<[u8]>>,
    pub(super) scope: Scope,
    /// The public key with which the CRL's signature was verified. It is cached, because hashing a
    /// large CRL for each handshake is slow.
    pub(super) signer: OnceLock<PublicKey>,
}

/// Which of its issuer's certificates a CRL covers, according to its issuing distribution point
/// extension.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Scope {
    /// The encoded names of the CRL's distribution point. If there are none, the CRL covers the
    /// certificates of every distribution point.
    pub(super) points: Vec<Vec<u8>>,
    only_leaves: bool,
    pub(super) only_cas: bool,
}

/// The encoded names in the optional `distributionPoint` field.
fn point_names(fields: &mut Values<'_>) -> Option<Vec<Vec<u8>>> {
    let Some(point) = fields.take(0xa0) else { return Some(Vec::new()) };
    Values(Values(point).take(0xa0)?).all(|names| Some(names.any()?.encoded.to_vec()))
}

/// The encoded names of a certificate's CRL distribution points.
pub(super) fn points_of(certificate: &Certificate) -> Vec<Vec<u8>> {
    let names_of = |points: &mut Values<'_>| point_names(&mut Values(points.take(SEQUENCE)?));
    let points = certificate.extensions.get(&DISTRIBUTION_POINTS).and_then(Values::of_sequence);
    points.and_then(|points| points.all(names_of)).unwrap_or_default().concat()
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

    pub(super) fn covers(&self, is_ca: bool, points: &[Vec<u8>]) -> bool {
        let is_excluded = if is_ca { self.only_leaves } else { self.only_cas };
        // A certificate that names no distribution point is on whichever list its CA publishes.
        let is_named = points.is_empty() || points.iter().any(|name| self.points.contains(name));
        !is_excluded && (self.points.is_empty() || is_named)
    }
}

impl Crl {
    /// Parses PEM blocks and DER values in any order, as a concatenation of files has them.
    pub(crate) fn parse_file(mut bytes: &[u8]) -> Result<Arc<[Self]>, String> {
        let mut lists = Vec::new();
        while !bytes.is_empty() {
            // Find the next DER CRL. Its header is invalid UTF-8, so it cannot occur in PEM text.
            let der_at = bytes.windows(2).position(|pair| matches!(pair, [SEQUENCE, 0x81..=0x84]));
            let (text, der) = bytes.split_at(der_at.unwrap_or(bytes.len()));
            for block in pem::blocks(text)?.iter().filter(|one| one.label == "X509CRL") {
                lists.push(Self::parse(&block.der()?)?);
            }
            let mut values = Values(der);
            if !values.is_empty() {
                lists.push(Self::parse(values.any().ok_or(MALFORMED)?.encoded)?);
            }
            bytes = values.0;
        }
        if lists.is_empty() { Err(MALFORMED.to_owned()) } else { Ok(lists.into()) }
    }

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
        let key_id = extensions.get(&AUTHORITY_KEY_ID).unwrap_or_default().to_vec();
        let number = extensions.get(&NUMBER).and_then(|der| only(der, INTEGER)).map(<[u8]>::to_vec);
        Some((
            Self {
                signed,
                issuer,
                key_id,
                number,
                this_update,
                next_update,
                serials,
                scope,
                signer,
            },
            extensions,
        ))
    }

    pub(super) fn lists(&self, serial: &[u8]) -> bool {
        self.serials.binary_search_by(|listed| (**listed).cmp(serial)).is_ok()
    }
}
