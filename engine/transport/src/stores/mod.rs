//! Readers of keystores and truststores in the PEM, JKS and PKCS12 formats.
//!
//! In: bytes and passwords. Out: keys and certificates. Never: input bytes or a password in an
//! error.

mod encryption;
mod jks;
pub(crate) mod pem;
mod pkcs12;
mod store;

pub(crate) use store::{KeyEntry, Purpose, Store};

const JCEKS_MAGIC: [u8; 4] = [0xce; 4];

/// Reads a store. The content determines the format, because many `.jks` files are PKCS12.
pub(crate) fn read(bytes: &[u8], purpose: Purpose<'_>) -> Result<Store, String> {
    if bytes.starts_with(&jks::MAGIC) {
        jks::read(bytes, purpose)
    } else if bytes.starts_with(&JCEKS_MAGIC) {
        Err("the JCEKS format is not supported; convert the store: keytool -importkeystore \
             -srckeystore OLD.jceks -srcstoretype JCEKS -destkeystore NEW.p12 -deststoretype PKCS12"
            .to_owned())
    } else if matches!(bytes, [0x30, 0x80..=0x84, ..] | [0x30, _, 2, 1, 3, ..]) {
        pkcs12::read(bytes, purpose)
    } else {
        pem::read(bytes, purpose)
    }
}
