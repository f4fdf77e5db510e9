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
    /// Name and password (RFC 4616).
    Plain,
    /// A proof that the password is known.
    Scram(Hash),
    /// A signed token of an identity provider (RFC 7628).
    OauthBearer,
}

impl Mechanism {
    /// All that are served.
    pub const ALL: [Self; 4] =
        [Self::Plain, Self::Scram(Hash::Sha256), Self::Scram(Hash::Sha512), Self::OauthBearer];

    /// Its name.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Plain => "PLAIN",
            Self::Scram(hash) => hash.mechanism(),
            Self::OauthBearer => "OAUTHBEARER",
        }
    }

    /// The one of this name.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|mechanism| mechanism.name() == name)
    }
}

/// The SASL mechanisms that a listener enables, with their configuration.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Mechanisms {
    /// Those that it takes.
    pub served: Vec<Mechanism>,
    /// Passwords by user, for PLAIN.
    pub passwords: BTreeMap<String, String>,
    /// By which strangers are asked for a proof as others are.
    pub secret: Vec<u8>,
}

impl std::fmt::Debug for Mechanisms {
    /// Without what is secret.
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
    /// To be answered with this; another message follows.
    Answer(Vec<u8>),
    /// The same, and it is this user.
    Proved(Vec<u8>, String),
}

impl SaslServer {
    /// Begins one.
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

    /// Its mechanism.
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

    /// Reads the client's next message. `credential` finds a user's SCRAM credential, `validate`
    /// checks a bearer token, and `nonce` is random text without a comma.
    ///
    /// # Errors
    /// It is not whom it says to be.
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
                Ok(Step::Proved(Vec::new(), user))
            }
            (Mechanism::Scram(hash), None) => {
                let find = |user: &str| credential(hash, user);
                let (challenge, answer) =
                    Challenge::new(hash, message, find, nonce, &known.secret)?;
                self.claimed_user = Some(challenge.user.clone());
                self.credential.clone_from(&challenge.credential);
                self.challenge = Some(challenge);
                Ok(Step::Answer(answer))
            }
            (Mechanism::Scram(_), Some(challenge)) => {
                let user = challenge.user.clone();
                challenge.prove(message).map(|answer| Step::Proved(answer, user))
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
                Ok(Step::Proved(Vec::new(), subject))
            }
            Err(Rejection { subject, reason }) => {
                (self.claimed_user, self.rejection) = (subject, Some(reason));
                Ok(Step::Answer(INVALID_TOKEN.into()))
            }
        }
    }
}

/// The user of a message of PLAIN.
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
    // Compared by their hashes, which takes as long whatever is right of it, also where there is no such user.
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
    fn a_name_and_a_password_must_be_right() {
        let passwords =
            [("alice", "a-secret"), ("empty", "")].map(|(user, word)| (user.into(), word.into()));
        let known = Mechanisms { passwords: passwords.into(), ..Mechanisms::default() };
        let ask = |message: &[u8]| {
            SaslServer::new(Mechanism::Plain).step(
                message,
                &known,
                |_, _| None,
                |_| unreachable!(),
                "nonce",
            )
        };
        let proved = Ok(Step::Proved(Vec::new(), "alice".to_owned()));
        assert_eq!(ask(b"\0alice\0a-secret"), proved);
        assert_eq!(ask(b"alice\0alice\0a-secret"), proved);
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
            assert!(ask(wrong).is_err(), "{wrong:?}");
        }
    }

    #[test]
    fn mechanisms_have_their_names() {
        for mechanism in Mechanism::ALL {
            assert_eq!(Mechanism::named(mechanism.name()), Some(mechanism));
        }
        assert_eq!(Mechanism::named("GSSAPI"), None);
    }
}
