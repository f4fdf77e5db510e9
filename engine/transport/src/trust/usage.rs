//! Checks that a certificate is meant for the peer's side of a TLS connection.

use super::certificate::{Certificate, DIGITAL_SIGNATURE, KEY_USAGE};
use super::der::{OID, Values, extension_id};
use super::rejection::Rejection;

pub(super) const EXTENDED_KEY_USAGE: [u8; 3] = extension_id(37);
const NETSCAPE_CERT_TYPE: &[u8] = b"\x60\x86\x48\x01\x86\xf8\x42\x01\x01";
const ANY_PURPOSE: &[u8] = &[0x55, 0x1d, 37, 0];

/// The peer's side of the connection.
#[derive(Clone, Copy)]
pub(crate) enum Role {
    Client,
    Server,
}

impl Role {
    /// Whether the certificate's extended key usage is absent, or permits this side of a TLS
    /// connection (clientAuth or serverAuth).
    pub(super) fn is_purpose_of(self, certificate: &Certificate) -> bool {
        let purpose: &[u8] = match self {
            Self::Server => b"\x2b\x06\x01\x05\x05\x07\x03\x01",
            Self::Client => b"\x2b\x06\x01\x05\x05\x07\x03\x02",
        };
        certificate.extensions.get(&EXTENDED_KEY_USAGE).is_none_or(|der| {
            let listed = Values::of_sequence(der).and_then(|ids| ids.all(|ids| ids.take(OID)));
            listed.is_some_and(|listed| listed.contains(&purpose) || listed.contains(&ANY_PURPOSE))
        })
    }

    /// Checks that the key usage extensions of the peer's certificate permit this side of a TLS
    /// connection. They must permit digital signatures, because every key exchange that Weir offers
    /// needs a signature of the peer.
    pub(super) fn check(self, leaf: &Certificate) -> Result<(), Rejection> {
        let netscape_bit = match self {
            Self::Client => 0x80,
            Self::Server => 0x40,
        };
        let is_permitted = leaf.permits(&KEY_USAGE, DIGITAL_SIGNATURE)
            && leaf.permits(NETSCAPE_CERT_TYPE, netscape_bit)
            && self.is_purpose_of(leaf);
        if is_permitted { Ok(()) } else { Err(Rejection::KeyUsage) }
    }
}
