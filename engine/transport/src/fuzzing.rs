//! Entry points for the coverage-guided fuzzer, to parsers that are private to this crate.

use crate::names::owner_of;
use crate::stores::{self, Purpose};
use crate::trust::certificate::Certificate;
use crate::trust::crl::Crl;
use crate::trust::der::Values;
use crate::trust::path::validate;
use crate::trust::warnings::problems;

/// Parses the bytes as a PEM, JKS or PKCS12 keystore, without and with a store password. Without
/// one, the integrity check is skipped, so mutated input reaches the rest of the parser.
pub fn store(bytes: &[u8]) {
    let key_password = Some("secret");
    let _ = stores::read(bytes, Purpose::Keystore { store_password: None, key_password });
    let _ = stores::read(bytes, Purpose::Keystore { store_password: key_password, key_password });
}

/// Validates consecutive DER certificates as a path, as if all their signatures were valid.
pub fn path(bytes: &[u8]) {
    let values = Values(bytes).all(Values::any).unwrap_or_default();
    for value in &values {
        let _ = (owner_of(&value.encoded.into()), problems(value.encoded, true));
    }
    let parsed: Vec<_> = values.iter().filter_map(|one| Certificate::parse(one.encoded)).collect();
    if !parsed.is_empty() {
        let _ = validate(&Vec::from_iter(&parsed));
    }
}

/// Reads a file of CRLs.
pub fn crl(bytes: &[u8]) {
    let _ = Crl::parse_file(bytes);
}
