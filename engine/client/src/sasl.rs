//! The client side of the SASL mechanisms PLAIN, SCRAM (RFC 5802), OAUTHBEARER (RFC 7628) and
//! `AWS_MSK_IAM`. This module builds and checks messages, and does no I/O.

use auth::scram::{Hash, ITERATIONS, attribute, escaped};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use std::num::NonZeroU32;

/// The limit on SCRAM iterations, so that a server cannot keep the client busy. Kafka's default is
/// 4096.
const ITERATIONS_MAX: u32 = 10_000_000;

/// The client's credentials for one SASL mechanism.
#[derive(Clone, PartialEq, Eq)]
pub(crate) enum Credentials {
    Plain {
        username: String,
        password: String,
    },
    Scram {
        hash: Hash,
        username: String,
        password: String,
        is_delegation_token: bool,
    },
    /// An OAUTHBEARER token and its SASL extensions (KIP-342).
    Bearer {
        token: String,
        extensions: Vec<(String, String)>,
    },
    /// The signed request of `AWS_MSK_IAM`.
    MskIam {
        payload: String,
    },
}

impl Credentials {
    pub(crate) fn username(&self) -> &str {
        match self {
            Self::Plain { username, .. } | Self::Scram { username, .. } => username,
            Self::Bearer { .. } | Self::MskIam { .. } => "",
        }
    }
}

/// The client's state in one SASL exchange.
pub(crate) struct Exchange {
    credentials: Credentials,
    nonce: String,
    step: Step,
}

enum Step {
    First,
    /// OAUTHBEARER: the client has acknowledged the rejection of its token.
    Rejected,
    /// SCRAM: the client has sent its proof, and expects this server signature.
    Proved {
        signature: Vec<u8>,
    },
}

impl Exchange {
    /// Starts an exchange. `nonce` is the SCRAM client nonce: random text without a comma.
    pub(crate) fn new(credentials: Credentials, nonce: String) -> Self {
        Self { credentials, nonce, step: Step::First }
    }

    fn client_first_bare(&self) -> String {
        let Credentials::Scram { username, is_delegation_token, .. } = &self.credentials else {
            return String::new();
        };
        let name = escaped(username);
        let token = if *is_delegation_token { ",tokenauth=true" } else { "" };
        format!("n={name},r={}{token}", self.nonce)
    }

    /// The client's initial message.
    pub(crate) fn first(&self) -> Vec<u8> {
        match &self.credentials {
            Credentials::Plain { username, password } => {
                format!("\0{username}\0{password}").into_bytes()
            }
            Credentials::MskIam { payload } => payload.clone().into_bytes(),
            Credentials::Scram { .. } => format!("n,,{}", self.client_first_bare()).into_bytes(),
            Credentials::Bearer { token, extensions } => {
                let extensions: String =
                    extensions.iter().map(|(name, value)| format!("\x01{name}={value}")).collect();
                format!("n,,\x01auth=Bearer {token}{extensions}\x01\x01").into_bytes()
            }
        }
    }

    /// The client's response to a server message, or `None` if authentication has succeeded.
    ///
    /// # Errors
    /// The server rejects the client, or fails SCRAM verification.
    pub(crate) fn respond(&mut self, challenge: &[u8]) -> Result<Option<Vec<u8>>, String> {
        let text = String::from_utf8_lossy(challenge).into_owned();
        match &self.credentials {
            Credentials::Plain { .. } | Credentials::MskIam { .. } => Ok(None),
            Credentials::Bearer { .. } if matches!(self.step, Step::Rejected) => {
                Err("the broker rejected the token".to_owned())
            }
            // A challenge rejects the token. The error follows the acknowledgement.
            Credentials::Bearer { .. } if !challenge.is_empty() => {
                self.step = Step::Rejected;
                Ok(Some(vec![1]))
            }
            Credentials::Bearer { .. } => Ok(None),
            Credentials::Scram { hash, password, .. } => match &self.step {
                Step::First | Step::Rejected => {
                    let (last, signature) = self.prove(*hash, password, &text)?;
                    self.step = Step::Proved { signature };
                    Ok(Some(last.into_bytes()))
                }
                Step::Proved { signature } => {
                    let received =
                        attribute(&text, 'v').and_then(|text| BASE64_STANDARD.decode(text).ok());
                    if received.as_ref() == Some(signature) {
                        return Ok(None);
                    }
                    let why =
                        attribute(&text, 'e').unwrap_or("the server signature does not match");
                    Err(format!("the server failed SCRAM verification: {why}"))
                }
            },
        }
    }

    /// Computes the SCRAM client-final message and the expected server signature.
    fn prove(&self, hash: Hash, password: &str, first: &str) -> Result<(String, Vec<u8>), String> {
        let malformed = || format!("the SCRAM server-first message is malformed: {first:?}");
        let nonce = attribute(first, 'r').ok_or_else(malformed)?;
        let salt = attribute(first, 's').and_then(|text| BASE64_STANDARD.decode(text).ok());
        let salt = salt.ok_or_else(malformed)?;
        let rounds = attribute(first, 'i').and_then(|text| text.parse::<NonZeroU32>().ok());
        let rounds =
            rounds.filter(|rounds| rounds.get() <= ITERATIONS_MAX).ok_or_else(malformed)?;
        if rounds.get() < *ITERATIONS.start() {
            return Err(format!("the server asks for only {rounds} SCRAM iterations"));
        }
        if !nonce.starts_with(&self.nonce) || nonce.len() == self.nonce.len() {
            return Err("the server's SCRAM nonce does not match the client's".to_owned());
        }
        let salted = hash.salted(password, &salt, rounds);
        let (client_key, stored_key) = hash.client_keys(&salted);
        // "biws" is the Base64 form of "n,,", which means no channel binding.
        let bare = format!("c=biws,r={nonce}");
        let signed = format!("{},{first},{bare}", self.client_first_bare());
        let client_signature = hash.mac(&stored_key, signed.as_bytes());
        let proof: Vec<u8> =
            client_key.iter().zip(&client_signature).map(|(key, signed)| key ^ signed).collect();
        let server_key = hash.server_key(&salted);
        let last = format!("{bare},p={}", BASE64_STANDARD.encode(proof));
        Ok((last, hash.mac(&server_key, signed.as_bytes())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The example of RFC 7677.
    #[test]
    fn scram_exchange_matches_rfc_7677_example() {
        let credentials = Credentials::Scram {
            hash: Hash::Sha256,
            username: "user".to_owned(),
            password: "pencil".to_owned(),
            is_delegation_token: false,
        };
        let exchange = || Exchange::new(credentials.clone(), "rOprNGfwEbeRWgbNEkqO".to_owned());
        let mut client = exchange();
        assert_eq!(client.first(), b"n,,n=user,r=rOprNGfwEbeRWgbNEkqO");
        let challenge = b"r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096";
        let last = client.respond(challenge).unwrap().unwrap();
        let expected = "c=biws,r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,\
                        p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=";
        assert_eq!(String::from_utf8(last).unwrap(), expected);
        let proof = b"v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=";
        assert_eq!(client.respond(proof), Ok(None));
        assert!(exchange().respond(&challenge[..challenge.len() - 1]).is_err(), "409 iterations");
        // These must fail: a wrong server signature, a rejection, a foreign nonce, too many
        // iterations, and a malformed message.
        for (first, second) in [
            (&challenge[..], &b"v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G5="[..]),
            (&challenge[..], b"e=invalid-proof"),
            (b"r=other%x,s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096", b""),
            (b"r=rOprNGfwEbeRWgbNEkqO%x,s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4000000000", b""),
            (b"\xff", b""),
        ] {
            let mut client = exchange();
            let refused = client.respond(first).and_then(|_| client.respond(second));
            assert!(refused.is_err(), "{first:?} {second:?}");
        }
    }

    #[test]
    fn names_and_tokens_are_written_as_kafka_reads_them() {
        let scram = Credentials::Scram {
            hash: Hash::Sha512,
            username: "a=b,c".to_owned(),
            password: String::new(),
            is_delegation_token: true,
        };
        let first = Exchange::new(scram, "N".to_owned()).first();
        assert_eq!(first, b"n,,n=a=3Db=2Cc,r=N,tokenauth=true");
        let plain = Credentials::Plain { username: "u".to_owned(), password: "p".to_owned() };
        assert_eq!(Exchange::new(plain, String::new()).first(), b"\0u\0p");
        let extensions = vec![("logicalCluster".to_owned(), "lkc-1".to_owned())];
        let mut bearer =
            Exchange::new(Credentials::Bearer { token: "T".to_owned(), extensions }, String::new());
        assert_eq!(bearer.first(), b"n,,\x01auth=Bearer T\x01logicalCluster=lkc-1\x01\x01");
        assert_eq!(bearer.respond(b""), Ok(None));
        assert_eq!(bearer.respond(b"{\"status\":\"invalid_token\"}"), Ok(Some(vec![1])));
        assert!(bearer.respond(b"").is_err());
    }
}
