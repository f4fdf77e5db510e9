//! The reader of Java's JKS format: a header, key and certificate entries, and a SHA-1 digest.

use super::encryption::utf16;
use super::store::{KeyEntry, Purpose, Store, WRONG_KEY_PASSWORD};
use pkcs12::pbe_params::EncryptedPrivateKeyInfo;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use sha1::{Digest as _, Sha1};
use x509_cert::der::Decode as _;

pub(super) const MAGIC: [u8; 4] = [0xfe, 0xed, 0xfe, 0xed];
const KEY_ENTRY: usize = 1;
const CERTIFICATE_ENTRY: usize = 2;
const DIGEST_BYTES: usize = 20;
/// The format hashes this phrase between the password and the content.
const DIGEST_PHRASE: &[u8] = b"Mighty Aphrodite";
const CORRUPT: &str = "the JKS store is truncated or corrupt; copy the file again in binary mode";

/// The unread part of a store.
struct Reader<'b>(&'b [u8]);

impl<'b> Reader<'b> {
    fn take(&mut self, bytes: usize) -> Result<&'b [u8], &'static str> {
        self.0.split_off(..bytes).ok_or(CORRUPT)
    }

    fn integer(&mut self, bytes: usize) -> Result<usize, &'static str> {
        Ok(self.take(bytes)?.iter().fold(0, |value, &byte| value << 8 | usize::from(byte)))
    }

    fn length_prefixed(&mut self, prefix_bytes: usize) -> Result<&'b [u8], &'static str> {
        let length = self.integer(prefix_bytes)?;
        self.take(length)
    }

    fn certificate(&mut self, version: usize) -> Result<CertificateDer<'static>, &'static str> {
        if version == 2 {
            let _certificate_type = self.length_prefixed(2)?;
        }
        Ok(self.length_prefixed(4)?.to_vec().into())
    }
}

/// Reads a store. As in Java, the digest is checked only if a store password is set.
pub(super) fn read(bytes: &[u8], purpose: Purpose<'_>) -> Result<Store, String> {
    let mut reader = Reader(bytes);
    reader.take(MAGIC.len())?;
    let version @ (1 | 2) = reader.integer(4)? else { return Err(CORRUPT.to_owned()) };
    let (mut store, mut encrypted_keys) = (Store::default(), Vec::new());
    for _ in 0..reader.integer(4)? {
        let kind = reader.integer(4)?;
        let (_alias, _created_ms) = (reader.length_prefixed(2)?, reader.take(8)?);
        match kind {
            KEY_ENTRY => {
                let key = reader.length_prefixed(4)?;
                let chain = (0..reader.integer(4)?).map(|_| reader.certificate(version));
                let chain = chain.collect::<Result<Vec<_>, _>>()?;
                store.certificates.extend(chain.first().cloned());
                encrypted_keys.push((key, chain));
            }
            CERTIFICATE_ENTRY => store.certificates.push(reader.certificate(version)?),
            _ => return Err(CORRUPT.to_owned()),
        }
    }
    let content = &bytes[..bytes.len() - reader.0.len()];
    let digest = reader.take(DIGEST_BYTES)?;
    if let Some(password) = purpose.store_password()
        && sha1(&[&utf16(password), DIGEST_PHRASE, content]) != digest
    {
        return Err(purpose.wrong_store_password());
    }
    if purpose.needs_keys() {
        let password = utf16(purpose.key_password().unwrap_or_default());
        for (key, certificates) in encrypted_keys {
            store.keys.push(KeyEntry { key: decrypt_key(key, &password)?, certificates });
        }
    }
    Ok(store)
}

/// Decrypts a JKS private key entry. Its data is a salt, the key XORed with a SHA-1 key stream, and
/// a digest of the key that verifies the password.
fn decrypt_key(der: &[u8], password: &[u8]) -> Result<PrivateKeyDer<'static>, &'static str> {
    let info = EncryptedPrivateKeyInfo::from_der(der).map_err(|_| CORRUPT)?;
    let (salt, rest) =
        info.encrypted_data.as_bytes().split_first_chunk::<DIGEST_BYTES>().ok_or(CORRUPT)?;
    let (encrypted, digest) = rest.split_last_chunk::<DIGEST_BYTES>().ok_or(CORRUPT)?;
    let (mut key, mut stream) = (Vec::new(), *salt);
    for chunk in encrypted.chunks(DIGEST_BYTES) {
        stream = sha1(&[password, &stream]);
        key.extend(chunk.iter().zip(stream).map(|(byte, mask)| byte ^ mask));
    }
    if sha1(&[password, &key]) != *digest {
        return Err(WRONG_KEY_PASSWORD);
    }
    Ok(PrivateKeyDer::Pkcs8(key.into()))
}

fn sha1(parts: &[&[u8]]) -> [u8; DIGEST_BYTES] {
    parts.iter().fold(Sha1::new(), Sha1::chain_update).finalize().into()
}
