//! The server side of a SASL exchange. It turns client messages into replies and performs no I/O.

use crate::oauth::{InitialResponse, Rejection, ValidToken};
use crate::scram::{Challenge, Credential, Hash};
use aws_lc_rs::constant_time;
use std::collections::BTreeMap;

/// What a client learns about its rejected token (RFC 7628, section 3.2.2).
const INVALID_TOKEN: &str = "{\"status\":\"invalid_token\"}";

/// A SASL mechanism that a listener can enable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Mechanism {
    /// A user name and password (RFC 4616).
    Plain,
    /// A challenge that proves knowledge of the password (RFC 5802).
    Scram(Hash),
    /// A signed token of an identity provider (RFC 7628).
    OauthBearer,
}

impl Mechanism {
    /// All supported mechanisms.
    pub const ALL: [Self; 4] =
        [Self::Plain, Self::Scram(Hash::Sha256), Self::Scram(Hash::Sha512), Self::OauthBearer];

    /// The mechanism's SASL name.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Plain => "PLAIN",
            Self::Scram(hash) => hash.mechanism(),
            Self::OauthBearer => "OAUTHBEARER",
        }
    }

    /// Looks up a mechanism by its SASL name.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|mechanism| mechanism.name() == name)
    }
}

/// The SASL mechanisms that a listener enables, with their configuration.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Mechanisms {
    /// The enabled mechanisms.
    pub served: Vec<Mechanism>,
    /// Passwords by user, for PLAIN.
    pub passwords: BTreeMap<String, String>,
    /// The key from which a stable fake salt is derived for unknown SCRAM users, so that they look
    /// like existing ones.
    pub secret: Vec<u8>,
}

impl std::fmt::Debug for Mechanisms {
    /// Omits the passwords and the secret.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.served.fmt(f)
    }
}

/// The state of one SASL exchange in progress.
pub struct SaslServer {
    mechanism: Mechanism,
    challenge: Option<Challenge>,
    claimed_user: Option<String>,
    /// The SCRAM credential against which the proof is checked.
    credential: Option<Credential>,
    /// The time for which the accepted token is valid.
    token_remaining_ms: Option<u64>,
    /// Why the token was rejected.
    rejection: Option<String>,
}

/// The result of processing one SASL message from the client.
#[derive(Debug, PartialEq, Eq)]
pub enum Step {
    /// Send this reply and wait for another message.
    Continue(Vec<u8>),
    /// Send this reply. The client is authenticated as the given user.
    Authenticated(Vec<u8>, String),
}

impl SaslServer {
    /// Starts an exchange.
    #[must_use]
    pub fn new(mechanism: Mechanism) -> Self {
        Self {
            mechanism,
            challenge: None,
            claimed_user: None,
            credential: None,
            token_remaining_ms: None,
            rejection: None,
        }
    }

    /// The mechanism of this exchange.
    #[must_use]
    pub fn mechanism(&self) -> Mechanism {
        self.mechanism
    }

    /// The user that the client has named so far, whether or not it has proved that identity.
    #[must_use]
    pub fn claimed_user(&self) -> Option<&str> {
        self.claimed_user.as_deref()
    }

    /// The SCRAM credential of the claimed user when the exchange began.
    #[must_use]
    pub fn credential(&self) -> Option<&Credential> {
        self.credential.as_ref()
    }

    /// The time for which the credential stays valid, if it expires.
    #[must_use]
    pub fn credential_remaining_ms(&self) -> Option<u64> {
        self.token_remaining_ms
    }

    /// Why the client's token was rejected. The exchange then fails with the next message.
    #[must_use]
    pub fn rejection(&self) -> Option<&str> {
        self.rejection.as_deref()
    }

    /// Processes the client's next message. `credential` finds a user's SCRAM credential,
    /// `validate` checks a bearer token, and `nonce` is random text without a comma.
    ///
    /// # Errors
    /// The message is malformed, or authentication failed.
    pub fn step(
        &mut self,
        message: &[u8],
        known: &Mechanisms,
        credential: impl FnOnce(Hash, &str) -> Option<Credential>,
        validate: impl FnOnce(&str) -> Result<ValidToken, Rejection>,
        nonce: &str,
    ) -> Result<Step, String> {
        match (self.mechanism, self.challenge.take()) {
            (Mechanism::Plain, _) => {
                let user = plain(message, &known.passwords, &mut self.claimed_user)?;
                Ok(Step::Authenticated(Vec::new(), user))
            }
            (Mechanism::Scram(hash), None) => {
                let find = |user: &str| credential(hash, user);
                let (challenge, response) =
                    Challenge::new(hash, message, find, nonce, &known.secret)?;
                self.claimed_user = Some(challenge.user.clone());
                self.credential.clone_from(&challenge.credential);
                self.challenge = Some(challenge);
                Ok(Step::Continue(response))
            }
            (Mechanism::Scram(_), Some(challenge)) => {
                let user = challenge.user.clone();
                challenge.prove(message).map(|response| Step::Authenticated(response, user))
            }
            (Mechanism::OauthBearer, _) => self.bearer(message, validate),
        }
    }

    /// A rejection takes two steps: a challenge with the status, which the client acknowledges,
    /// and then the error.
    fn bearer(
        &mut self,
        message: &[u8],
        validate: impl FnOnce(&str) -> Result<ValidToken, Rejection>,
    ) -> Result<Step, String> {
        if self.rejection.is_some() {
            return Err(INVALID_TOKEN.to_owned());
        }
        let response =
            InitialResponse::parse(message).ok_or("the OAUTHBEARER message is malformed")?;
        match validate(response.token) {
            Ok(ValidToken { subject, remaining_ms }) => {
                self.claimed_user = Some(subject.clone());
                if response.authorization_id.is_some_and(|id| id != subject) {
                    return Err("the authorization id must match the token's subject".to_owned());
                }
                self.token_remaining_ms = Some(remaining_ms);
                Ok(Step::Authenticated(Vec::new(), subject))
            }
            Err(Rejection { subject, reason }) => {
                (self.claimed_user, self.rejection) = (subject, Some(reason));
                Ok(Step::Continue(INVALID_TOKEN.into()))
            }
        }
    }
}

/// Verifies a PLAIN message and returns the user name.
fn plain(
    message: &[u8],
    passwords: &BTreeMap<String, String>,
    claimed_user: &mut Option<String>,
) -> Result<String, String> {
    let text = std::str::from_utf8(message).map_err(|_| "the PLAIN message is malformed")?;
    let parts: Vec<&str> = text.split('\0').collect();
    let [acts_for, user, password] = parts[..] else {
        return Err("the PLAIN message is malformed".to_owned());
    };
    *claimed_user = Some(user.to_owned());
    if !acts_for.is_empty() && acts_for != user {
        return Err("the authorization id must match the user name".to_owned());
    }
    // Compare hashes, so that the time depends neither on how much of the password is right nor on
    // whether the user exists.
    let mac = |text: &str| Hash::Sha256.mac(b"compared", text.as_bytes());
    let known = passwords.get(user);
    let expected = mac(known.map_or("", String::as_str));
    let is_right = constant_time::verify_slices_are_equal(&expected, &mac(password)).is_ok();
    match is_right && known.is_some() && !password.is_empty() {
        true => Ok(user.to_owned()),
        false => Err("wrong user or password".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plain_requires_the_correct_user_and_password() {
        let passwords =
            [("alice", "a-secret"), ("empty", "")].map(|(user, word)| (user.into(), word.into()));
        let known = Mechanisms { passwords: passwords.into(), ..Mechanisms::default() };
        let send = |message: &[u8]| {
            SaslServer::new(Mechanism::Plain).step(
                message,
                &known,
                |_, _| None,
                |_| unreachable!(),
                "nonce",
            )
        };
        let proved = Ok(Step::Authenticated(Vec::new(), "alice".to_owned()));
        assert_eq!(send(b"\0alice\0a-secret"), proved);
        assert_eq!(send(b"alice\0alice\0a-secret"), proved);
        for wrong in [
            &b"\0alice\0a-secre"[..],
            b"\0alice\0",
            b"\0empty\0",
            b"\0nobody\0",
            b"bob\0alice\0a-secret",
            b"\0alice",
            b"\0alice\0a-secret\0",
            b"\xff\0alice\0a-secret",
        ] {
            assert!(send(wrong).is_err(), "{wrong:?}");
        }
    }

    #[test]
    fn mechanism_names_round_trip() {
        for mechanism in Mechanism::ALL {
            assert_eq!(Mechanism::named(mechanism.name()), Some(mechanism));
        }
        assert_eq!(Mechanism::named("GSSAPI"), None);
    }
}
