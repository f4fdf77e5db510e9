//! Password-based decryption: PBES2 (RFC 8018) and the older schemes of PKCS12 (RFC 7292).

use super::store::WRONG_KEY_PASSWORD;
use cbc::cipher::block_padding::Pkcs7;
use cbc::cipher::{BlockCipherDecrypt, BlockModeDecrypt as _, KeyInit, KeyIvInit as _};
use pkcs5::pbes2;
use pkcs12::kdf::{Pkcs12KeyType, derive_key};
use pkcs12::pbe_params::{EncryptedPrivateKeyInfo, Pkcs12PbeParams};
use rustls::pki_types::PrivateKeyDer;
use sha1::Sha1;
use x509_cert::der::{AnyRef, Decode as _, Encode as _};
use x509_cert::spki::AlgorithmIdentifierOwned;

/// The maximum iteration count for deriving a key from a keystore password. The limit keeps a
/// corrupt count from stalling the process.
pub(super) const ITERATIONS_MAX: u32 = 5_000_000;
/// The limit on the product of scrypt's N, r and p, which allows 256 MiB of memory.
const SCRYPT_COST_MAX: u64 = 1 << 21;

/// The reason why decryption failed.
pub(super) enum Failure {
    Unsupported,
    WrongPassword,
}

/// Encodes a password as big-endian UTF-16, as JKS and PKCS12 require.
pub(super) fn utf16(password: &str) -> Vec<u8> {
    password.encode_utf16().flat_map(u16::to_be_bytes).collect()
}

/// Returns the PKCS12 encodings of a password. Some writers omit the terminator of an empty one.
pub(super) fn pkcs12_encodings(password: &str) -> impl Iterator<Item = Vec<u8>> {
    let terminated = [utf16(password), vec![0, 0]].concat();
    std::iter::once(terminated).chain(password.is_empty().then(Vec::new))
}

/// Decrypts a PKCS8 `EncryptedPrivateKeyInfo`.
pub(super) fn decrypt_key(
    der: &[u8],
    password: Option<&str>,
) -> Result<PrivateKeyDer<'static>, String> {
    let info = EncryptedPrivateKeyInfo::from_der(der)
        .map_err(|_| "the encrypted private key is corrupt; export it again")?;
    let password = password.unwrap_or_default();
    match decrypt(&info.encryption_algorithm, info.encrypted_data.as_bytes(), password) {
        Ok(key) => Ok(PrivateKeyDer::Pkcs8(key.into())),
        Err(Failure::WrongPassword) => Err(WRONG_KEY_PASSWORD.to_owned()),
        Err(Failure::Unsupported) => Err("the encryption of the private key is not supported; convert a PEM key: \
            openssl pkcs8 -topk8 -v2 aes-256-cbc -provider legacy -provider default -in OLD.key -out NEW.key; \
            or a store: openssl pkcs12 -legacy -in OLD.p12 -aes256 -out NEW.pem".to_owned()),
    }
}

/// Decrypts one DER value.
pub(super) fn decrypt(
    algorithm: &AlgorithmIdentifierOwned,
    data: &[u8],
    password: &str,
) -> Result<Vec<u8>, Failure> {
    let parameters = algorithm.parameters.to_der().map_err(|_| Failure::Unsupported)?;
    match algorithm.oid {
        pbes2::PBES2_OID => decrypt_pbes2(&parameters, data, password),
        pkcs12::PKCS_12_PBE_WITH_SHAAND3_KEY_TRIPLE_DES_CBC => {
            decrypt_cbc::<des::TdesEde3>(&parameters, data, password, 24)
        }
        pkcs12::PKCS_12_PBE_WITH_SHAAND2_KEY_TRIPLE_DES_CBC => {
            decrypt_cbc::<des::TdesEde2>(&parameters, data, password, 16)
        }
        pkcs12::PKCS_12_PBE_WITH_SHAAND128_BIT_RC2_CBC => {
            decrypt_cbc::<rc2::Rc2>(&parameters, data, password, 16)
        }
        pkcs12::PKCS_12_PBEWITH_SHAAND40_BIT_RC2_CBC => {
            decrypt_cbc::<rc2::Rc2>(&parameters, data, password, 5)
        }
        _ => Err(Failure::Unsupported),
    }
}

/// Returns the decrypted bytes only if they are one valid DER value. This detects a wrong password,
/// of which one in 256 yields valid padding.
fn if_der(plaintext: Vec<u8>) -> Option<Vec<u8>> {
    AnyRef::from_der(&plaintext).is_ok().then_some(plaintext)
}

fn decrypt_pbes2(parameters: &[u8], data: &[u8], password: &str) -> Result<Vec<u8>, Failure> {
    let parameters = pbes2::Parameters::from_der(parameters).map_err(|_| Failure::Unsupported)?;
    let is_affordable = match &parameters.kdf {
        pbes2::Kdf::Pbkdf2(kdf) => (1..=ITERATIONS_MAX).contains(&kdf.iteration_count),
        pbes2::Kdf::Scrypt(kdf) => {
            let width = u64::from(kdf.block_size) * u64::from(kdf.parallelization);
            (1..=SCRYPT_COST_MAX).contains(&kdf.cost_parameter.saturating_mul(width))
        }
        _ => false,
    };
    if !is_affordable {
        return Err(Failure::Unsupported);
    }
    parameters.decrypt(password, data).ok().and_then(if_der).ok_or(Failure::WrongPassword)
}

fn decrypt_cbc<Cipher: BlockCipherDecrypt + KeyInit>(
    parameters: &[u8],
    data: &[u8],
    password: &str,
    key_bytes: usize,
) -> Result<Vec<u8>, Failure> {
    let Pkcs12PbeParams { salt, iterations } =
        Pkcs12PbeParams::from_der(parameters).map_err(|_| Failure::Unsupported)?;
    if iterations.unsigned_abs() > ITERATIONS_MAX {
        return Err(Failure::Unsupported);
    }
    let attempt = |password: Vec<u8>| {
        let derive = |kind, bytes| {
            derive_key::<Sha1>(&password, salt.as_bytes(), kind, iterations, bytes).ok()
        };
        let key = derive(Pkcs12KeyType::EncryptionKey, key_bytes)?;
        let cipher =
            cbc::Decryptor::<Cipher>::new_from_slices(&key, &derive(Pkcs12KeyType::Iv, 8)?);
        if_der(cipher.ok()?.decrypt_padded_vec::<Pkcs7>(data).ok()?)
    };
    pkcs12_encodings(password).find_map(attempt).ok_or(Failure::WrongPassword)
}
