//! SCRAM (RFC 5802): the key derivation that both sides share, and the server side of the exchange.

use aws_lc_rs::{constant_time, digest, hmac, pbkdf2};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use std::num::NonZeroU32;
use std::sync::Arc;

/// The allowed iteration counts, as in Kafka.
pub const ITERATIONS: std::ops::RangeInclusive<u32> = 4096..=16_384;

/// The hash function of a SCRAM mechanism.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Hash {
    /// SCRAM-SHA-256
    Sha256,
    /// SCRAM-SHA-512
    Sha512,
}

impl Hash {
    /// All supported hash functions.
    pub const ALL: [Self; 2] = [Self::Sha256, Self::Sha512];

    /// The mechanism's name.
    #[must_use]
    pub fn mechanism(self) -> &'static str {
        match self {
            Self::Sha256 => "SCRAM-SHA-256",
            Self::Sha512 => "SCRAM-SHA-512",
        }
    }

    /// The mechanism's code in the protocol (KIP-554).
    #[must_use]
    pub fn number(self) -> i8 {
        match self {
            Self::Sha256 => 1,
            Self::Sha512 => 2,
        }
    }

    /// Parses a mechanism code.
    #[must_use]
    pub fn of(number: i8) -> Option<Self> {
        Self::ALL.into_iter().find(|hash| hash.number() == number)
    }

    fn digest(self) -> &'static digest::Algorithm {
        match self {
            Self::Sha256 => &digest::SHA256,
            Self::Sha512 => &digest::SHA512,
        }
    }

    /// A keyed hash (HMAC).
    #[must_use]
    pub fn mac(self, key: &[u8], text: &[u8]) -> Vec<u8> {
        let algorithm = match self {
            Self::Sha256 => hmac::HMAC_SHA256,
            Self::Sha512 => hmac::HMAC_SHA512,
        };
        hmac::sign(&hmac::Key::new(algorithm, key), text).as_ref().to_vec()
    }

    /// Derives the SaltedPassword with PBKDF2 and this number of iterations.
    #[must_use]
    pub fn salted(self, password: &str, salt: &[u8], rounds: NonZeroU32) -> Vec<u8> {
        let algorithm = match self {
            Self::Sha256 => pbkdf2::PBKDF2_HMAC_SHA256,
            Self::Sha512 => pbkdf2::PBKDF2_HMAC_SHA512,
        };
        let mut salted = vec![0; self.digest().output_len()];
        pbkdf2::derive(algorithm, rounds, salt, password.as_bytes(), &mut salted);
        salted
    }

    /// Derives the ClientKey and the StoredKey, its hash.
    #[must_use]
    pub fn client_keys(self, salted: &[u8]) -> (Vec<u8>, Vec<u8>) {
        let client_key = self.mac(salted, b"Client Key");
        let stored_key = self.stored(&client_key);
        (client_key, stored_key)
    }

    fn stored(self, client_key: &[u8]) -> Vec<u8> {
        digest::digest(self.digest(), client_key).as_ref().to_vec()
    }

    /// Derives the ServerKey, with which the server proves that it has the credential.
    #[must_use]
    pub fn server_key(self, salted: &[u8]) -> Vec<u8> {
        self.mac(salted, b"Server Key")
    }
}

/// The salted keys that a server stores for a password. They verify a client's proof, but are not
/// enough to produce one.
#[derive(Clone, PartialEq, Eq)]
pub struct Credential {
    /// The salt.
    pub salt: Vec<u8>,
    /// The StoredKey, which is the hash of the ClientKey.
    pub stored_key: Vec<u8>,
    /// The ServerKey.
    pub server_key: Vec<u8>,
    /// The iteration count.
    pub iterations: u32,
    /// Its history in this process, which is not stored.
    pub lineage: Lineage,
}

/// Links a credential to those that it replaced without a deletion in between. A node may learn of
/// a deletion and of the next password at once, so the name alone cannot tell.
///
/// The default starts a new lineage. Lineages do not take part in the equality of credentials.
#[derive(Clone, Default)]
pub struct Lineage(Arc<()>);

impl PartialEq for Lineage {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for Lineage {}

impl std::fmt::Debug for Credential {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} iterations", self.iterations)
    }
}

impl Credential {
    /// Derives the stored keys from a salted password.
    #[must_use]
    pub fn new(hash: Hash, salt: Vec<u8>, salted: &[u8], iterations: u32) -> Self {
        let (_, stored_key) = hash.client_keys(salted);
        Self {
            salt,
            stored_key,
            server_key: hash.server_key(salted),
            iterations,
            lineage: Lineage::default(),
        }
    }

    /// Whether this is the `earlier` credential, or follows it by changes of the password alone.
    #[must_use]
    pub fn continues(&self, earlier: &Self) -> bool {
        Arc::ptr_eq(&self.lineage.0, &earlier.lineage.0) || self == earlier
    }
}

/// The server's state between its first message and the client's proof.
pub struct Challenge {
    hash: Hash,
    /// The user's name.
    pub user: String,
    /// The credential that the client must prove, if the user exists.
    pub(crate) credential: Option<Credential>,
    /// The AuthMessage, which both sides sign.
    signed: String,
    /// The expected client-final message without its proof.
    expected: String,
}

impl Challenge {
    /// Parses the client-first message, and returns the state and the server-first message.
    /// `credential` looks up a user, and `nonce` is random text without a comma. An unknown user
    /// gets a stable fake salt derived from `secret`, so that the reply does not reveal which users
    /// exist.
    ///
    /// # Errors
    /// The message is malformed or requests an unsupported feature.
    pub fn new(
        hash: Hash,
        first: &[u8],
        credential: impl FnOnce(&str) -> Option<Credential>,
        nonce: &str,
        secret: &[u8],
    ) -> Result<(Self, Vec<u8>), String> {
        let malformed = || "the SCRAM client-first message is malformed".to_owned();
        let text = std::str::from_utf8(first).map_err(|_| malformed())?;
        // The parts are the channel binding flag, the authorization id and the bare message.
        let mut parts = text.splitn(3, ',');
        let (binding, acts_for, bare) = (parts.next(), parts.next(), parts.next());
        let (Some("n" | "y"), Some(acts_for), Some(bare)) = (binding, acts_for, bare) else {
            return Err(malformed());
        };
        let user = attribute(bare, 'n').and_then(unescaped).ok_or_else(malformed)?;
        let theirs = attribute(bare, 'r').filter(|nonce| !nonce.is_empty());
        let theirs = theirs.ok_or_else(malformed)?;
        if attribute(bare, 'm').is_some() {
            return Err("the client requires an unsupported SCRAM extension".to_owned());
        }
        if attribute(bare, 't').is_some() || bare.contains(",tokenauth=true") {
            return Err("delegation tokens are not supported".to_owned());
        }
        let other = acts_for.strip_prefix("a=").and_then(unescaped);
        if !acts_for.is_empty() && other.as_ref() != Some(&user) {
            return Err("the authorization id must match the user name".to_owned());
        }
        let credential = credential(&user);
        let (salt, iterations) = match &credential {
            Some(known) => (known.salt.clone(), known.iterations),
            None => {
                (hash.mac(secret, user.as_bytes()).split_off(hash.digest().output_len() - 16), 4096)
            }
        };
        let nonce = format!("{theirs}{nonce}");
        let response = format!("r={nonce},s={},i={iterations}", BASE64_STANDARD.encode(salt));
        let binding = &text[..text.len() - bare.len()];
        let expected = format!("c={},r={nonce}", BASE64_STANDARD.encode(binding));
        let signed = format!("{bare},{response},{expected}");
        Ok((Self { hash, user, credential, signed, expected }, response.into_bytes()))
    }

    /// Verifies the client-final message, and returns the server-final message.
    ///
    /// # Errors
    /// The message is malformed, the user is unknown, or the proof is wrong.
    pub fn prove(self, last: &[u8]) -> Result<Vec<u8>, String> {
        let wrong = || "wrong user or password".to_owned();
        let text = std::str::from_utf8(last).map_err(|_| wrong())?;
        let nonces = attribute(text, 'r').zip(attribute(&self.expected, 'r'));
        if nonces.is_some_and(|(sent, expected)| sent != expected && sent.ends_with(expected)) {
            let why = "the client repeats its SCRAM nonce; upgrade librdkafka to 2.6.1 or later";
            return Err(why.to_owned());
        }
        let proof = text.strip_prefix(&self.expected).and_then(|rest| rest.strip_prefix(",p="));
        let proof = proof.and_then(|proof| BASE64_STANDARD.decode(proof).ok()).ok_or_else(wrong)?;
        let credential = self.credential.ok_or_else(wrong)?;
        let signature = self.hash.mac(&credential.stored_key, self.signed.as_bytes());
        if proof.len() != signature.len() {
            return Err(wrong());
        }
        let client_key: Vec<u8> =
            proof.iter().zip(&signature).map(|(proof, signed)| proof ^ signed).collect();
        let stored_key = self.hash.stored(&client_key);
        constant_time::verify_slices_are_equal(&stored_key, &credential.stored_key)
            .map_err(|_| wrong())?;
        let proved = self.hash.mac(&credential.server_key, self.signed.as_bytes());
        Ok(format!("v={}", BASE64_STANDARD.encode(proved)).into_bytes())
    }
}

/// The value of an attribute in `a=...,b=...`.
#[must_use]
pub fn attribute(text: &str, name: char) -> Option<&str> {
    text.split(',').find_map(|part| part.strip_prefix(name)?.strip_prefix('='))
}

/// Escapes a user name for a SCRAM message.
#[must_use]
pub fn escaped(name: &str) -> String {
    name.replace('=', "=3D").replace(',', "=2C")
}

fn unescaped(text: &str) -> Option<String> {
    let mut parts = text.split('=');
    let mut name = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (letter, rest) = match (part.strip_prefix("2C"), part.strip_prefix("3D")) {
            (Some(rest), _) => (',', rest),
            (_, Some(rest)) => ('=', rest),
            _ => return None,
        };
        name.push(letter);
        name.push_str(rest);
    }
    (!name.is_empty()).then_some(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SALT: &str = "W22ZaJ0SNY7soEsUEjb6gQ==";

    fn pencil(name: &str) -> Option<Credential> {
        let salt = BASE64_STANDARD.decode(SALT).unwrap();
        let salted = Hash::Sha256.salted("pencil", &salt, NonZeroU32::new(4096).unwrap());
        (name == "user").then(|| Credential::new(Hash::Sha256, salt, &salted, 4096))
    }

    /// The example of RFC 7677, seen from the server.
    #[test]
    fn server_exchange_matches_the_rfc_7677_example() {
        let ours = "%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0";
        let begin = |first: &str| {
            Challenge::new(Hash::Sha256, first.as_bytes(), pencil, ours, b"secret").unwrap()
        };
        let (challenge, response) = begin("n,,n=user,r=rOprNGfwEbeRWgbNEkqO");
        let expected = format!("r=rOprNGfwEbeRWgbNEkqO{ours},s={SALT},i=4096");
        assert_eq!(String::from_utf8(response).unwrap(), expected);
        let last = |binding: &str, proof: &str| {
            format!("c={binding},r=rOprNGfwEbeRWgbNEkqO{ours},p={proof}").into_bytes()
        };
        let proof = "dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=";
        let proved = challenge.prove(&last("biws", proof)).unwrap();
        assert_eq!(proved, b"v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=");
        for (first, last) in [
            ("n,,n=user,r=rOprNGfwEbeRWgbNEkqO", last("biws", &proof.replace('d', "e"))),
            ("n,,n=user,r=rOprNGfwEbeRWgbNEkqO", last("biws", "AAAA")),
            ("n,,n=user,r=rOprNGfwEbeRWgbNEkqO", last("eSws", proof)),
            ("n,,n=other,r=rOprNGfwEbeRWgbNEkqO", last("biws", proof)),
            ("n,,n=user,r=rOprNGfwEbeRWgbNEkqO", b"\xff".to_vec()),
        ] {
            assert!(begin(first).0.prove(&last).is_err());
        }
    }

    #[test]
    fn unknown_user_gets_a_stable_fake_challenge() {
        let send = |name: &str| {
            let first = format!("n,,n={name},r=x");
            let begun = Challenge::new(Hash::Sha512, first.as_bytes(), |_| None, "y", b"secret");
            String::from_utf8(begun.unwrap().1).unwrap()
        };
        assert_eq!(send("a"), send("a"));
        assert_ne!(send("a"), send("b"));
        let salt = BASE64_STANDARD.decode(attribute(&send("a"), 's').unwrap()).unwrap();
        assert_eq!(salt.len(), 16);
    }

    #[test]
    fn invalid_client_first_message_is_rejected() {
        for first in [
            "",
            "n,,",
            "n,,n=,r=x",
            "n,,n=a,r=",
            "n,,n=a=2D,r=x",
            "p=tls-unique,,n=a,r=x",
            "n,a=b,n=a,r=x",
            "n,,m=x,n=a,r=x",
            "n,,n=a,r=x,tokenauth=true",
        ] {
            let begun =
                Challenge::new(Hash::Sha256, first.as_bytes(), |_| None, "y", b"secret").err();
            assert!(begun.is_some(), "{first}");
        }
        assert_eq!(unescaped(&escaped("a=b,c")).as_deref(), Some("a=b,c"));
        let same = Challenge::new(Hash::Sha256, b"n,a=a,n=a,r=x", |_| None, "y", b"s");
        assert_eq!(same.unwrap().0.user, "a");
    }
}
