//! JSON Web Key Sets (RFC 7517), and the signature algorithms that each key may verify (RFC 7518).

use aws_lc_rs::signature::{
    self as lc, ParsedPublicKey, RsaParameters, RsaPublicKeyComponents, VerificationAlgorithm,
};
use base64::Engine as _;
use base64::alphabet::URL_SAFE;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use serde_json::Value;
use std::ops::RangeInclusive;

/// The size limit of a key set's text.
pub const KEY_SET_BYTES_MAX: usize = 1 << 20;
/// A token without a key ID is tried against every key, so their number bounds its cost.
const KEYS_MAX: usize = 100;
const RSA_MODULUS_BITS: RangeInclusive<usize> = 2048..=8192;
const RSA_ALGORITHMS: [(&str, &RsaParameters); 6] = [
    ("RS256", &lc::RSA_PKCS1_2048_8192_SHA256),
    ("RS384", &lc::RSA_PKCS1_2048_8192_SHA384),
    ("RS512", &lc::RSA_PKCS1_2048_8192_SHA512),
    ("PS256", &lc::RSA_PSS_2048_8192_SHA256),
    ("PS384", &lc::RSA_PSS_2048_8192_SHA384),
    ("PS512", &lc::RSA_PSS_2048_8192_SHA512),
];
/// RFC 9864 gives EdDSA with the curve Ed25519 a second name.
const EDWARDS_ALGORITHMS: [&str; 2] = ["EdDSA", "Ed25519"];
/// Some providers pad their base64url, although RFC 7515 omits the padding.
const BASE64_URL: GeneralPurpose = GeneralPurpose::new(
    &URL_SAFE,
    GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent),
);

pub(super) fn decode(text: &str) -> Option<Vec<u8>> {
    BASE64_URL.decode(text).ok()
}

/// Whether some kind of key verifies this algorithm. `none` and the HMAC algorithms have no key.
pub(super) fn is_supported(algorithm: &str) -> bool {
    RSA_ALGORITHMS.iter().any(|(name, _)| *name == algorithm)
        || ["ES256", "ES384", "ES512"].contains(&algorithm)
        || EDWARDS_ALGORITHMS.contains(&algorithm)
}

/// Why there is no key set.
#[derive(Debug, PartialEq, Eq)]
pub enum KeySetError {
    /// The source is unreachable, or its content is not a key set. That says nothing about its
    /// keys.
    Unavailable(String),
    /// The provider publishes a key set without a usable key, which withdraws all earlier keys.
    NoUsableKey(String),
}

impl std::fmt::Display for KeySetError {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (Self::Unavailable(why) | Self::NoUsableKey(why)) = self;
        out.write_str(why)
    }
}

/// The public keys with which an identity provider's tokens are verified.
#[derive(Default)]
pub struct KeySet {
    pub(super) keys: Vec<Key>,
}

/// One public key, prepared for each algorithm that its type and its `alg` permit.
pub(super) struct Key {
    pub(super) id: Option<String>,
    verifiers: Vec<(&'static str, ParsedPublicKey)>,
}

impl KeySet {
    /// Parses a key set, and skips the keys that cannot verify signatures.
    ///
    /// # Errors
    /// The text is not a key set, or has no usable key.
    pub fn parse(text: &str) -> Result<Self, KeySetError> {
        use KeySetError::{NoUsableKey, Unavailable};
        if text.len() > KEY_SET_BYTES_MAX {
            return Err(Unavailable("the key set is larger than 1 MiB".to_owned()));
        }
        let document: Value = serde_json::from_str(text).unwrap_or_default();
        let Some(entries) = document["keys"].as_array() else {
            return Err(Unavailable(
                match document["jwks_uri"].is_string() {
                    true => {
                        "the content is an OpenID configuration, whose jwks_uri names the key set"
                    }
                    false => "the content is not a JSON Web Key Set",
                }
                .to_owned(),
            ));
        };
        let keys: Vec<Key> = entries.iter().filter_map(Key::parse).take(KEYS_MAX + 1).collect();
        match keys.len() {
            0 => Err(NoUsableKey(
                "the key set has no usable signing key (RSA with 2,048 to 8,192 bits, P-256, \
                      P-384, P-521 or Ed25519)"
                    .to_owned(),
            )),
            1..=KEYS_MAX => Ok(Self { keys }),
            _ => Err(NoUsableKey(format!("the key set has more than {KEYS_MAX} signing keys"))),
        }
    }

    /// The ID of each usable key, or `-` for a key without one.
    #[must_use]
    pub fn ids(&self) -> Vec<&str> {
        self.keys.iter().map(|key| key.id.as_deref().unwrap_or("-")).collect()
    }
}

impl Key {
    fn parse(jwk: &Value) -> Option<Self> {
        let is_for_signatures = jwk["use"].is_null() || jwk["use"] == "sig";
        let verifies = |operations: &Vec<Value>| operations.iter().any(|one| one == "verify");
        if !is_for_signatures || !jwk["key_ops"].as_array().is_none_or(verifies) {
            return None;
        }
        let mut verifiers = match jwk["kty"].as_str()? {
            "RSA" => rsa_verifiers(jwk)?,
            "EC" => vec![ecdsa_verifier(jwk)?],
            "OKP" if jwk["crv"] == "Ed25519" => {
                let key = ParsedPublicKey::new(&lc::ED25519, decode(jwk["x"].as_str()?)?).ok()?;
                EDWARDS_ALGORITHMS.map(|name| (name, key.clone())).into()
            }
            _ => return None,
        };
        verifiers.retain(|(name, _)| jwk["alg"].is_null() || jwk["alg"] == *name);
        let id = jwk["kid"].as_str().map(str::to_owned);
        (!verifiers.is_empty()).then_some(Self { id, verifiers })
    }

    /// The key as a verifier of this algorithm, if the algorithm fits the key.
    pub(super) fn verifier(&self, algorithm: &str) -> Option<&ParsedPublicKey> {
        self.verifiers.iter().find(|(name, _)| *name == algorithm).map(|(_, key)| key)
    }
}

/// A big-endian number without leading zeros, which providers written in Java tend to add.
fn unsigned(value: &Value) -> Option<Vec<u8>> {
    Some(decode(value.as_str()?)?.into_iter().skip_while(|byte| *byte == 0).collect())
}

fn rsa_verifiers(jwk: &Value) -> Option<Vec<(&'static str, ParsedPublicKey)>> {
    let key = RsaPublicKeyComponents { n: unsigned(&jwk["n"])?, e: unsigned(&jwk["e"])? };
    let bits = key.n.len() * 8 - key.n.first()?.leading_zeros() as usize;
    if !RSA_MODULUS_BITS.contains(&bits) {
        return None;
    }
    let verifier = |(name, parameters)| Some((name, key.to_parsed_public_key(parameters).ok()?));
    RSA_ALGORITHMS.into_iter().map(verifier).collect()
}

fn ecdsa_verifier(jwk: &Value) -> Option<(&'static str, ParsedPublicKey)> {
    let (name, algorithm, coordinate_bytes): (_, &'static dyn VerificationAlgorithm, usize) =
        match jwk["crv"].as_str()? {
            "P-256" => ("ES256", &lc::ECDSA_P256_SHA256_FIXED, 32),
            "P-384" => ("ES384", &lc::ECDSA_P384_SHA384_FIXED, 48),
            "P-521" => ("ES512", &lc::ECDSA_P521_SHA512_FIXED, 66),
            _ => return None,
        };
    // The uncompressed form of a point (SEC 1, section 2.3.3).
    let mut point = vec![4];
    for coordinate in [unsigned(&jwk["x"])?, unsigned(&jwk["y"])?] {
        point.resize(point.len() + coordinate_bytes.checked_sub(coordinate.len())?, 0);
        point.extend(coordinate);
    }
    Some((name, ParsedPublicKey::new(algorithm, point).ok()?))
}
