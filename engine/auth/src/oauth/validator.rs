//! Validates the signature (RFC 7515) and the claims (RFC 7519) of a token.

use super::key_set::{Key, KeySet, decode, is_supported};
use serde_json::Value;

/// The header is parsed before the signature is verified. This leaves room for a certificate chain.
const HEADER_BYTES_MAX: usize = 32 * 1024;
const SUBJECT_BYTES_MAX: usize = 4096;
const MALFORMED: &str = "the token is not a signed JWT";
const UNKNOWN_KEY: &str = "the token was signed with a key that is not in the key set";

/// What a listener requires of a token's claims.
#[derive(Clone, Debug)]
pub struct TokenRules {
    /// The token must name one of these audiences. An empty list disables the check.
    pub audiences: Vec<String>,
    /// The token must name this issuer. `None` disables the check.
    pub issuer: Option<String>,
    /// The claim that holds the user name.
    pub subject_claim: String,
    /// The claim that holds the scopes.
    pub scope_claim: String,
    /// How far the provider's clock may differ from this node's.
    pub clock_skew_ms: i64,
}

/// The result of a successful validation.
#[derive(Debug, PartialEq, Eq)]
pub struct ValidToken {
    /// The user name.
    pub subject: String,
    /// The time for which the token may keep a session alive. It is positive.
    pub remaining_ms: u64,
}

/// Why a token is not accepted. Both fields may be logged.
#[derive(Debug, PartialEq, Eq)]
pub struct Rejection {
    /// The user name, if the signature is valid.
    pub subject: Option<String>,
    /// The cause.
    pub reason: String,
}

/// A token in the compact serialization, before verification.
struct Unverified<'t> {
    algorithm: String,
    key_id: Option<String>,
    /// The header and the payload, as they were signed.
    signed: &'t str,
    payload: &'t str,
    signature: Vec<u8>,
}

fn object(part: &str) -> Option<Value> {
    serde_json::from_slice(&decode(part)?).ok().filter(Value::is_object)
}

/// Removes the ASCII white space around a subject, as Kafka does. Kafka also removes control
/// characters there, which would give a second spelling to a name, so those are rejected.
fn user_name(subject: &str) -> Option<&str> {
    let name = subject.trim_matches([' ', '\t', '\n', '\x0b', '\x0c', '\r']);
    (name.trim_matches(|c| c <= ' ') == name).then_some(name)
}

/// A NumericDate in milliseconds. The conversion saturates.
fn time_ms(claim: &Value) -> Option<i64> {
    claim.as_f64().map(|seconds| (seconds * 1000.0) as i64)
}

impl<'t> Unverified<'t> {
    fn parse(token: &'t str) -> Result<Self, &'static str> {
        let (signed, signature) = token.rsplit_once('.').ok_or(MALFORMED)?;
        let (header, payload) = signed.split_once('.').ok_or(MALFORMED)?;
        let header = Some(header).filter(|header| header.len() <= HEADER_BYTES_MAX);
        let header = header.and_then(object).ok_or(MALFORMED)?;
        let algorithm = header["alg"].as_str().ok_or(MALFORMED)?;
        if algorithm.eq_ignore_ascii_case("none") {
            return Err("the token is unsigned");
        }
        if !is_supported(algorithm) {
            return Err("the token's algorithm is not one of RS*, PS*, ES* and EdDSA");
        }
        if !header["crit"].is_null() {
            return Err("the token's header has a critical extension, which is not supported");
        }
        Ok(Self {
            algorithm: algorithm.to_owned(),
            key_id: header["kid"].as_str().map(str::to_owned),
            signed,
            payload,
            signature: decode(signature).ok_or(MALFORMED)?,
        })
    }

    /// The keys that the token names. Without a key ID it may mean any key.
    fn candidates<'k>(&self, keys: &'k KeySet) -> impl Iterator<Item = &'k Key> {
        keys.keys.iter().filter(|key| self.key_id.is_none() || key.id == self.key_id)
    }

    fn verify(&self, keys: &KeySet) -> Result<(), &'static str> {
        let verifiers = || self.candidates(keys).filter_map(|key| key.verifier(&self.algorithm));
        if verifiers().any(|key| key.verify_sig(self.signed.as_bytes(), &self.signature).is_ok()) {
            return Ok(());
        }
        Err(match () {
            () if keys.keys.is_empty() => "the node has no usable key of the identity provider",
            () if self.key_id.is_none() || self.candidates(keys).next().is_none() => UNKNOWN_KEY,
            () if verifiers().next().is_none() => "the token's algorithm does not fit its key",
            () => "the token's signature is invalid",
        })
    }
}

/// Whether a newer key set could have the key of this token.
#[must_use]
pub fn is_key_missing(token: &str, keys: &KeySet) -> bool {
    Unverified::parse(token).is_ok_and(|token| match token.key_id {
        Some(_) => token.candidates(keys).next().is_none(),
        None => token.verify(keys).is_err(),
    })
}

/// The `exp` claim in milliseconds since the Unix epoch, for a client that renews its own token.
#[must_use]
pub fn unverified_expiry_ms(token: &str) -> Option<i64> {
    time_ms(&object(token.split('.').nth(1)?)?["exp"])
}

impl TokenRules {
    /// Verifies the signature, and only then reads the claims.
    ///
    /// # Errors
    /// The token is not accepted.
    pub fn validate(
        &self,
        token: &str,
        keys: &KeySet,
        now_ms: i64,
    ) -> Result<ValidToken, Rejection> {
        let anonymous = |reason: &str| Rejection { subject: None, reason: reason.to_owned() };
        let token = Unverified::parse(token).map_err(anonymous)?;
        token.verify(keys).map_err(anonymous)?;
        let claims = object(token.payload).ok_or_else(|| anonymous(MALFORMED))?;
        let subject = claims[&self.subject_claim].as_str().and_then(user_name);
        let subject = subject.filter(|name| (1..=SUBJECT_BYTES_MAX).contains(&name.len()));
        let subject = subject.map(str::to_owned).ok_or_else(|| {
            anonymous(&format!("the token has no user name in its claim {}", self.subject_claim))
        })?;
        match self.check_parties(&claims).and_then(|()| self.remaining_ms(&claims, now_ms)) {
            Ok(remaining_ms) => Ok(ValidToken { subject, remaining_ms }),
            Err(reason) => Err(Rejection { subject: Some(subject), reason }),
        }
    }

    fn check_parties(&self, claims: &Value) -> Result<(), String> {
        let mismatch = |claim: &str, setting: &str| {
            let found = match &claims[claim] {
                Value::Null => "missing".to_owned(),
                value => value.to_string().replace('"', ""),
            };
            format!("the token's {claim} claim ({found:.200}) does not match {setting}")
        };
        if self.issuer.as_ref().is_some_and(|issuer| claims["iss"] != *issuer) {
            return Err(mismatch("iss", "sasl.oauthbearer.expected.issuer"));
        }
        let named = match &claims["aud"] {
            Value::Array(all) => all.as_slice(),
            one => std::slice::from_ref(one),
        };
        let is_expected = |one: &Value| self.audiences.iter().any(|expected| one == expected);
        if !self.audiences.is_empty() && !named.iter().any(is_expected) {
            return Err(mismatch("aud", "sasl.oauthbearer.expected.audience"));
        }
        match claims[&self.scope_claim].as_array() {
            Some(scopes) if !scopes.iter().all(Value::is_string) => {
                Err(format!("the token's claim {} is not a list of strings", self.scope_claim))
            }
            _ => Ok(()),
        }
    }

    fn remaining_ms(&self, claims: &Value, now_ms: i64) -> Result<u64, String> {
        let time = |name: &str| {
            time_ms(&claims[name]).ok_or_else(|| format!("the token has no valid {name} claim"))
        };
        let (expires_ms, issued_ms) = (time("exp")?, time("iat")?);
        let starts_ms = if claims["nbf"].is_null() { i64::MIN } else { time("nbf")? };
        let left_ms = expires_ms.saturating_sub(now_ms);
        if left_ms <= -self.clock_skew_ms {
            return Err(format!("the token expired {} s ago", left_ms.unsigned_abs() / 1000));
        }
        if starts_ms > now_ms + self.clock_skew_ms {
            return Err(format!("the token becomes valid in {} s", (starts_ms - now_ms) / 1000));
        }
        if expires_ms < issued_ms.max(starts_ms) {
            return Err("the token's exp claim is earlier than its iat or nbf claim".to_owned());
        }
        // A token that only the skew admits keeps its session for the rest of the skew.
        Ok(if left_ms > 0 { left_ms } else { left_ms + self.clock_skew_ms } as u64)
    }
}
