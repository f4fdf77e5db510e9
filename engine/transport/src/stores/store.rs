//! The content of a keystore or truststore, independent of its format.

use rustls::pki_types::{CertificateDer, PrivateKeyDer};

/// Whether a file is read as a keystore or as a truststore, with the passwords needed for that.
#[derive(Clone, Copy)]
pub(crate) enum Purpose<'p> {
    Keystore {
        store_password: Option<&'p str>,
        key_password: Option<&'p str>,
    },
    /// Readers skip the private keys of a truststore.
    Truststore {
        password: Option<&'p str>,
    },
}

impl<'p> Purpose<'p> {
    pub(crate) fn needs_keys(self) -> bool {
        matches!(self, Self::Keystore { .. })
    }

    pub(crate) fn store_password(self) -> Option<&'p str> {
        match self {
            Self::Keystore { store_password, .. } => store_password,
            Self::Truststore { password } => password,
        }
    }

    /// Returns the password of the keys, which defaults to the password of the store.
    pub(crate) fn key_password(self) -> Option<&'p str> {
        match self {
            Self::Keystore { store_password, key_password } => key_password.or(store_password),
            Self::Truststore { .. } => None,
        }
    }

    pub(crate) fn wrong_store_password(self) -> String {
        let store = if self.needs_keys() { "keystore" } else { "truststore" };
        format!(
            "the password is missing or wrong, or the file is corrupt; check ssl.{store}.password"
        )
    }
}

pub(crate) const WRONG_KEY_PASSWORD: &str =
    "the password of the private key is missing or wrong; check ssl.key.password";

/// A private key, and the certificates that may belong to its chain.
pub(crate) struct KeyEntry {
    pub(crate) key: PrivateKeyDer<'static>,
    pub(crate) certificates: Vec<CertificateDer<'static>>,
}

/// The entries of a store.
#[derive(Default)]
pub(crate) struct Store {
    pub(crate) keys: Vec<KeyEntry>,
    /// The certificates that count in a truststore. As in Java, a key entry of a JKS or PKCS12
    /// store contributes its own certificate but not the CAs of its chain.
    pub(crate) certificates: Vec<CertificateDer<'static>>,
}
