//! SASL authentication (KIP-43, KIP-152) and re-authentication (KIP-368) of an inbound connection.

use crate::AdmissionError;
use crate::CertificateName;
use crate::PeerCertificate;
use crate::token_validator::TokenValidator;
use auth::Identity;
use auth::oauth::InitialResponse;
use auth::sasl_server::{Mechanism, Mechanisms, SaslServer, Step};
use auth::scram::{Credential, Hash};
use model::ErrorCode;
use runtime::clock::{self, Nanos};
use runtime::{random, timer};
use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use wire::frame::{PREFIX_BYTES, frame_bytes};
use wire::header::{RequestHeader, begin_response, finish_frame};
use wire::messages::{
    Message, SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest,
    SaslHandshakeResponse,
};
use wire::{ApiKey, WireError};

/// The default of `sasl.server.max.receive.size`.
const UNAUTHENTICATED_BYTES_MAX: usize = 512 * 1024;
/// A connection that has not authenticated within this time is closed.
const AUTHENTICATION_TIMEOUT: Duration = Duration::from_secs(30);
/// The minimum time between two SASL re-authentications of one connection. Half of the session
/// lifetime applies instead if that is shorter.
const REAUTHENTICATION_INTERVAL: Duration = Duration::from_secs(1);
/// The maximum SASL session lifetime, about 34 years. The cap keeps the expiry time within the
/// clock's range.
const SESSION_MS_MAX: u64 = 1 << 40;

/// The limits of SASL authentication on one listener.
#[derive(Clone, Copy)]
pub(crate) struct LoginLimits {
    /// The session lifetime of each of `Mechanism::ALL`. 0 means that sessions do not expire.
    session_ms: [u64; Mechanism::ALL.len()],
    frame_bytes_max: usize,
}

impl LoginLimits {
    pub(crate) fn of(settings: &BTreeMap<String, String>) -> Self {
        const REAUTH: &str = "connections.max.reauth.ms";
        let number = |name: &str| settings.get(name).and_then(|text| text.parse::<u64>().ok());
        let session_ms = Mechanism::ALL.map(|mechanism| {
            let own = number(&format!("{}.{REAUTH}", mechanism.name().to_lowercase()));
            own.or(number(REAUTH)).unwrap_or(0).min(SESSION_MS_MAX)
        });
        let bytes = number("sasl.server.max.receive.size").map(|bytes| bytes as usize);
        Self { session_ms, frame_bytes_max: bytes.unwrap_or(UNAUTHENTICATED_BYTES_MAX) }
    }

    fn session(&self, mechanism: Mechanism) -> Option<Duration> {
        let mut lifetimes = Mechanism::ALL.into_iter().zip(self.session_ms);
        let (_, ms) = lifetimes.find(|(one, ms)| *one == mechanism && *ms > 0)?;
        Some(Duration::from_millis(ms))
    }
}

/// The authentication state of one connection. It admits ordinary requests only during a valid
/// session.
pub struct Login {
    /// The enabled SASL mechanisms, or `None` if the listener does not use SASL.
    sasl: Option<Arc<Mechanisms>>,
    tokens: Option<Arc<TokenValidator>>,
    limits: LoginLimits,
    opened_at: Nanos,
    /// The earliest start of the next re-authentication.
    may_reauthenticate_at: Nanos,
    /// The length of the current session, or zero if it does not expire.
    session_lifetime: Duration,
    /// The version of the last ApiVersions request before authentication.
    api_versions: Option<i16>,
    identity: Arc<Identity>,
    state: State,
    /// The mechanism and the expiry of the SASL session, once the client has authenticated.
    session: Option<(Mechanism, Option<Nanos>)>,
    has_failed: bool,
    /// The client's certificate, if a CRL can revoke it.
    pub certificate: Option<Arc<PeerCertificate>>,
    /// Whether the principal comes from a client certificate.
    pub is_by_certificate: bool,
    /// The SCRAM credential that the last completed exchange proved.
    credential: Option<Box<Credential>>,
}

/// The part of an authentication attempt that may be logged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Attempt<'a> {
    /// The SASL mechanism, `TLS` for a handshake, or `none` before the client has chosen one.
    pub mechanism: &'static str,
    /// The user that the client claimed to be.
    pub user: Option<&'a str>,
    /// The certificate that the listener rejected.
    pub certificate: Option<&'a CertificateName>,
}

impl<'a> Attempt<'a> {
    /// A TLS handshake.
    pub const TLS: Self = Self { mechanism: "TLS", user: None, certificate: None };

    /// The TLS handshake that failed with this error.
    #[must_use]
    pub fn of_handshake(error: &'a AdmissionError) -> Self {
        let AdmissionError::Certificate(_, name) = error else { return Self::TLS };
        Self { certificate: name.as_ref(), ..Self::TLS }
    }
}

enum State {
    Idle,
    /// A SASL exchange is in progress. With `is_bare`, its messages have no Kafka request header,
    /// as with clients before Kafka 1.0.
    Authenticating {
        proof: Box<SaslServer>,
        is_bare: bool,
    },
}

/// The authenticator's decision about one request frame.
#[derive(Debug, PartialEq, Eq)]
pub enum Turn {
    /// The frame is an ordinary request, which the caller handles.
    Passes,
    /// The frame was part of authentication. The caller sends this response frame.
    Answered(Vec<u8>),
    /// Authentication failed. The caller sends this frame and closes the connection for this
    /// reason.
    Refused(Vec<u8>, String),
}

impl Login {
    /// Starts a connection. Without `sasl`, the client need not authenticate.
    pub(crate) fn new(
        sasl: Option<Arc<Mechanisms>>,
        tokens: Option<Arc<TokenValidator>>,
        limits: LoginLimits,
        identity: Identity,
    ) -> Self {
        Self {
            sasl,
            tokens,
            limits,
            opened_at: clock::now(),
            may_reauthenticate_at: Nanos(0),
            session_lifetime: Duration::ZERO,
            api_versions: None,
            identity: Arc::new(identity),
            state: State::Idle,
            session: None,
            has_failed: false,
            certificate: None,
            is_by_certificate: false,
            credential: None,
        }
    }

    /// The time by which the client must have authenticated, until it has.
    #[must_use]
    pub fn deadline(&self) -> Option<Nanos> {
        (!self.is_authenticated()).then(|| self.opened_at + AUTHENTICATION_TIMEOUT)
    }

    /// The client's identity. It is anonymous until the client has authenticated.
    #[must_use]
    pub fn identity(&self) -> &Arc<Identity> {
        &self.identity
    }

    /// Whether the client has completed SASL authentication, or does not need to.
    #[must_use]
    pub fn is_authenticated(&self) -> bool {
        self.sasl.is_none() || self.session.is_some()
    }

    /// Whether a SASL exchange is in progress.
    #[must_use]
    pub fn is_authenticating(&self) -> bool {
        matches!(self.state, State::Authenticating { .. })
    }

    /// Why the client's OAUTHBEARER token was rejected. A rejection takes two SASL steps, and many
    /// clients disconnect before the second, so the caller reports the failure after the first.
    #[must_use]
    pub fn rejection(&self) -> Option<&str> {
        match &self.state {
            State::Authenticating { proof, .. } => proof.rejection(),
            State::Idle => None,
        }
    }

    /// The mechanism of the last completed SASL exchange.
    #[must_use]
    pub fn mechanism(&self) -> Option<Mechanism> {
        self.session.map(|(mechanism, _)| mechanism)
    }

    /// The SCRAM credential that the client has proved.
    #[must_use]
    pub fn credential(&self) -> Option<&Credential> {
        self.credential.as_deref()
    }

    /// Whether `on_frame` has ended the connection.
    #[must_use]
    pub fn has_failed(&self) -> bool {
        self.has_failed
    }

    /// The SASL exchange that is in progress or has failed, or else the last successful one.
    #[must_use]
    pub fn attempt(&self) -> Attempt<'_> {
        let (mechanism, user) = match (&self.state, self.session) {
            (State::Authenticating { proof, .. }, _) => {
                (proof.mechanism().name(), proof.claimed_user())
            }
            (State::Idle, Some((mechanism, _))) => {
                (mechanism.name(), self.identity.principal.strip_prefix("User:"))
            }
            (State::Idle, None) => ("none", None),
        };
        Attempt { mechanism, user, certificate: None }
    }

    /// The size of the first frame, as `wire::frame::frame_bytes`, but with a lower limit for an
    /// unauthenticated client.
    ///
    /// # Errors
    /// The frame's length is invalid or exceeds the limit.
    pub fn frame_bytes(&self, bytes: &[u8], max: usize) -> Result<Option<usize>, WireError> {
        if self.is_authenticated() {
            return frame_bytes(bytes, max);
        }
        if let State::Authenticating { is_bare: true, .. } = self.state {
            let Some(prefix) = bytes.first_chunk::<PREFIX_BYTES>() else { return Ok(None) };
            let length = i32::from_be_bytes(*prefix);
            let found =
                usize::try_from(length).ok().filter(|found| *found <= self.limits.frame_bytes_max);
            return found
                .map(|found| Some(found + PREFIX_BYTES))
                .ok_or(WireError::FrameLength(length));
        }
        frame_bytes(bytes, max.min(self.limits.frame_bytes_max))
    }

    /// Returns the wait, if any, that must end before the connection passes this frame to
    /// `on_frame`: the rate limit on re-authentication, or the fetch of the signing key of an
    /// OAUTHBEARER token. An ordinary request never waits.
    #[inline]
    pub fn pause_before<'a>(
        &'a mut self,
        payload: &'a [u8],
    ) -> Option<Pin<Box<dyn Future<Output = ()> + 'a>>> {
        let is_handshake = payload.starts_with(&(ApiKey::SaslHandshake as i16).to_be_bytes());
        if is_handshake && let Some((mechanism, Some(_))) = self.session {
            // Kafka rejects an early re-authentication. Delaying it bounds the rate and fails none.
            let session = self.limits.session(mechanism).unwrap_or(Duration::MAX);
            let starts_at = self.may_reauthenticate_at.max(clock::now());
            self.may_reauthenticate_at = starts_at + REAUTHENTICATION_INTERVAL.min(session / 2);
            return Some(Box::pin(timer::sleep_until(starts_at)));
        }
        let State::Authenticating { proof, is_bare } = &self.state else { return None };
        let awaits_token =
            proof.mechanism() == Mechanism::OauthBearer && proof.rejection().is_none();
        let tokens = self.tokens.as_ref().filter(|_| awaits_token)?;
        let message = if *is_bare { payload.to_vec() } else { auth_bytes_of(payload)? };
        Some(Box::pin(async move {
            if let Some(response) = InitialResponse::parse(&message) {
                tokens.wait_for_key(response.token).await;
            }
        }))
    }

    /// Examines a frame's payload before it is handled as a request. `credential` looks up a user's
    /// SCRAM credential.
    ///
    /// # Errors
    /// The reason to close the connection without a response.
    pub fn on_frame(
        &mut self,
        payload: &[u8],
        credential: impl FnOnce(Hash, &str) -> Option<Credential>,
    ) -> Result<Turn, AdmissionError> {
        let turn = self.decide(payload, credential);
        self.has_failed = matches!(turn, Ok(Turn::Refused(..)) | Err(_));
        turn
    }

    fn decide(
        &mut self,
        payload: &[u8],
        credential: impl FnOnce(Hash, &str) -> Option<Credential>,
    ) -> Result<Turn, AdmissionError> {
        let Some(sasl) = self.sasl.clone() else { return Ok(Turn::Passes) };
        if let State::Authenticating { is_bare: true, .. } = self.state {
            return Ok(self.on_bare(payload, &sasl, credential));
        }
        let code = payload.first_chunk::<2>().map_or(-1, |code| i16::from_be_bytes(*code));
        if self.rejection().is_some() && code != ApiKey::SaslAuthenticate as i16 {
            return Err(AdmissionError::TokenRejected);
        }
        let is_of_login =
            [ApiKey::SaslHandshake as i16, ApiKey::SaslAuthenticate as i16].contains(&code);
        if code == ApiKey::ApiVersions as i16 && self.session.is_none() {
            return self.check_api_versions(payload).map(|()| Turn::Passes);
        }
        if !is_of_login {
            return self.check_other(ApiKey::from_code(code)).map(|()| Turn::Passes);
        }
        let malformed = AdmissionError::Malformed;
        let (key, header, mut body) = RequestHeader::read(payload).map_err(malformed)?;
        let (version, id) = (header.version, header.correlation_id);
        if key == ApiKey::SaslHandshake {
            let request =
                SaslHandshakeRequest::decode_untrusted(&mut body, version).map_err(malformed)?;
            let (error, why) = self.choose(&request.mechanism, &sasl, version == 0);
            let mechanisms = sasl.served.iter().map(|one| one.name().to_owned()).collect();
            let response = SaslHandshakeResponse { error_code: error.code(), mechanisms };
            let frame = framed(&response, version, id);
            return Ok(why.map_or_else(
                || Turn::Answered(frame.clone()),
                |why| Turn::Refused(frame.clone(), why),
            ));
        }
        let request =
            SaslAuthenticateRequest::decode_untrusted(&mut body, version).map_err(malformed)?;
        let (answer, why) = match self.prove(&request.auth_bytes, &sasl, credential) {
            Ok(auth_bytes) => {
                let lifetime = (!self.is_authenticating()).then_some(self.session_lifetime);
                let session_lifetime_ms = lifetime.map_or(0, |lasts| lasts.as_millis() as i64);
                (
                    SaslAuthenticateResponse {
                        auth_bytes,
                        session_lifetime_ms,
                        ..Default::default()
                    },
                    None,
                )
            }
            Err((error, why)) => {
                let (error_code, error_message) = (error.code(), Some(why.clone()));
                (
                    SaslAuthenticateResponse { error_code, error_message, ..Default::default() },
                    Some(why),
                )
            }
        };
        let frame = framed(&answer, version, id);
        Ok(match why {
            None => Turn::Answered(frame),
            Some(why) => Turn::Refused(frame, why),
        })
    }

    /// Before authentication, a client may repeat ApiVersions only to fall back to an older
    /// version.
    fn check_api_versions(&mut self, payload: &[u8]) -> Result<(), AdmissionError> {
        let version = payload.first_chunk().map_or(0, |[_, _, a, b]| i16::from_be_bytes([*a, *b]));
        let newest = ApiKey::ApiVersions.api().version_max;
        match self.api_versions.replace(version) {
            Some(previous) if previous <= newest || version > newest => {
                Err(AdmissionError::RepeatedApiVersions)
            }
            _ => Ok(()),
        }
    }

    /// Checks that a request that is not part of authentication is allowed now.
    fn check_other(&self, key: Option<ApiKey>) -> Result<(), AdmissionError> {
        let ends_at = self.session.map(|(_, ends_at)| ends_at);
        match ends_at {
            _ if key == Some(ApiKey::ApiVersions) => Ok(()),
            None => Err(AdmissionError::NotAuthenticated),
            Some(Some(at)) if clock::now() >= at => Err(AdmissionError::SessionExpired),
            Some(_) => Ok(()),
        }
    }

    /// Handles a SASL message without a request header. The response has no header either, and a
    /// failure gets no response.
    fn on_bare(
        &mut self,
        message: &[u8],
        sasl: &Mechanisms,
        credential: impl FnOnce(Hash, &str) -> Option<Credential>,
    ) -> Turn {
        match self.prove(message, sasl, credential) {
            Ok(response) => {
                let mut frame = (response.len() as u32).to_be_bytes().to_vec();
                frame.extend_from_slice(&response);
                Turn::Answered(frame)
            }
            Err((_, why)) => Turn::Refused(Vec::new(), why),
        }
    }

    /// Handles the mechanism choice of a SaslHandshake. Returns the error code, and the reason if
    /// the connection must be closed.
    fn choose(
        &mut self,
        name: &str,
        sasl: &Mechanisms,
        is_bare: bool,
    ) -> (ErrorCode, Option<String>) {
        let wanted = Mechanism::named(name).filter(|wanted| sasl.served.contains(wanted));
        let Some(wanted) = wanted else {
            return (
                ErrorCode::UnsupportedSaslMechanism,
                Some(format!(
                    "the requested SASL mechanism {:?} is not enabled",
                    format!("{name:.40}")
                )),
            );
        };
        match self.session {
            None if matches!(self.state, State::Authenticating { .. }) => {
                let why = "the client repeated SaslHandshake before it authenticated".to_owned();
                return (ErrorCode::IllegalSaslState, Some(why));
            }
            // The session does not expire, so re-authentication is not allowed.
            Some((_, None)) => return (ErrorCode::IllegalSaslState, None),
            Some((before, _)) if before != wanted => {
                let why = format!(
                    "the client authenticated with {} and cannot re-authenticate with {name}",
                    before.name()
                );
                return (ErrorCode::IllegalSaslState, Some(why));
            }
            _ => {}
        }
        self.state = State::Authenticating { proof: Box::new(SaslServer::new(wanted)), is_bare };
        (ErrorCode::None, None)
    }

    fn prove(
        &mut self,
        message: &[u8],
        sasl: &Mechanisms,
        credential: impl FnOnce(Hash, &str) -> Option<Credential>,
    ) -> Result<Vec<u8>, (ErrorCode, String)> {
        let State::Authenticating { proof, .. } = &mut self.state else {
            let why = "the client must send SaslHandshake before SaslAuthenticate";
            return Err((ErrorCode::IllegalSaslState, why.to_owned()));
        };
        let failed = |why| (ErrorCode::SaslAuthenticationFailed, why);
        let nonce = format!("{:016x}{:016x}", random::seed(), random::seed());
        let tokens = self.tokens.as_ref();
        let validate = |token: &str| {
            tokens.expect("a listener with OAUTHBEARER has a validator").validate(token)
        };
        match proof.step(message, sasl, credential, validate, &nonce).map_err(failed)? {
            Step::Continue(response) => Ok(response),
            Step::Authenticated(response, user) => {
                let principal = format!("User:{user}");
                if self.session.is_some() && self.identity.principal != principal {
                    let why = format!(
                        "the principal changed from {} to {principal} during \
                             re-authentication",
                        self.identity.principal
                    );
                    return Err(failed(why));
                }
                let of_token = proof.credential_remaining_ms().map(|ms| ms.min(SESSION_MS_MAX));
                let limits =
                    [self.limits.session(proof.mechanism()), of_token.map(Duration::from_millis)];
                let session = limits.into_iter().flatten().min();
                self.session_lifetime = session.unwrap_or_default();
                self.session = Some((proof.mechanism(), session.map(|lasts| clock::now() + lasts)));
                self.credential = proof.credential().cloned().map(Box::new);
                self.identity = Arc::new(Identity { principal, host: self.identity.host.clone() });
                self.state = State::Idle;
                Ok(response)
            }
        }
    }
}

/// The SASL message in a SaslAuthenticate request.
fn auth_bytes_of(payload: &[u8]) -> Option<Vec<u8>> {
    let (key, header, mut body) = RequestHeader::read(payload).ok()?;
    let request = (key == ApiKey::SaslAuthenticate)
        .then(|| SaslAuthenticateRequest::decode_untrusted(&mut body, header.version));
    Some(request?.ok()?.auth_bytes)
}

fn framed<M: Message>(response: &M, version: i16, correlation_id: i32) -> Vec<u8> {
    let mut out = Vec::new();
    begin_response(&mut out, M::KEY, version, correlation_id);
    response.encode(&mut out, version);
    finish_frame(&mut out, 0, 0);
    out
}

#[cfg(test)]
mod tests {
    use super::*;
    use runtime::simulated::{Disk, Simulation};
    use runtime::{Io, Runtime};
    use wire::header::{begin_request, read_response_header};
    use wire::messages::{ApiVersionsRequest, MetadataRequest};

    fn login(lasts_ms: u64) -> Login {
        let passwords = [("a", "x"), ("b", "y")].map(|(user, word)| (user.into(), word.into()));
        let served = vec![Mechanism::Plain, Mechanism::Scram(Hash::Sha256)];
        let sasl = Mechanisms { served, passwords: passwords.into(), secret: vec![1] };
        let reauth = [("plain.", lasts_ms), ("", 7)];
        let reauth =
            reauth.map(|(of, ms)| (format!("{of}connections.max.reauth.ms"), ms.to_string()));
        let who = Identity { principal: auth::ANONYMOUS.to_owned(), host: "h".to_owned() };
        Login::new(Some(Arc::new(sasl)), None, LoginLimits::of(&reauth.into()), who)
    }

    fn ask<M: Message>(
        login: &mut Login,
        request: &M,
        version: i16,
    ) -> Result<Turn, AdmissionError> {
        let mut out = Vec::new();
        begin_request(&mut out, M::KEY, version, 7, "c");
        request.encode(&mut out, version);
        login.on_frame(&out[PREFIX_BYTES..], |_, _| None)
    }

    fn decode_response<M: Message>(turn: &Result<Turn, AdmissionError>, version: i16) -> M {
        let (Ok(Turn::Answered(frame)) | Ok(Turn::Refused(frame, _))) = turn else {
            panic!("{turn:?} has no response")
        };
        let (id, mut body) = read_response_header(&frame[4..], M::KEY, version).unwrap();
        assert_eq!(id, 7);
        M::decode(&mut body, version).unwrap()
    }

    fn handshake(login: &mut Login, mechanism: &str, version: i16) -> i16 {
        let request = SaslHandshakeRequest { mechanism: mechanism.to_owned() };
        decode_response::<SaslHandshakeResponse>(&ask(login, &request, version), version).error_code
    }

    fn authenticate(login: &mut Login, message: &[u8]) -> SaslAuthenticateResponse {
        let request = SaslAuthenticateRequest { auth_bytes: message.to_vec() };
        decode_response(&ask(login, &request, 2), 2)
    }

    fn in_simulation(body: impl Future<Output = ()>) {
        let runtime = Runtime::new(Io::Simulated(Simulation::new(Disk::default(), 1))).unwrap();
        runtime.block_on(body).expect("no power cut");
    }

    #[test]
    fn only_api_versions_is_served_before_authentication() {
        in_simulation(async {
            let mut login = login(0);
            for (version, passes) in [(99, true), (3, true), (3, false)] {
                let turn = ask(&mut login, &ApiVersionsRequest::default(), version);
                assert_eq!(turn.is_ok(), passes);
            }
            assert!(login.deadline().is_some());
            assert!(ask(&mut login, &MetadataRequest::default(), 9).is_err());
            assert_eq!(authenticate(&mut login, b"\0a\0x").error_code, 34, "no handshake");
            assert_eq!(handshake(&mut login, "GSSAPI", 1), 33);
            assert_eq!(handshake(&mut login, "PLAIN", 1), 0);
            let large = (UNAUTHENTICATED_BYTES_MAX as u32 + 1).to_be_bytes();
            assert!(login.frame_bytes(&large, 100 << 20).is_err());
            let response = authenticate(&mut login, b"\0a\0x");
            assert_eq!((response.error_code, response.session_lifetime_ms), (0, 0));
            assert_eq!((&*login.identity().principal, login.deadline()), ("User:a", None));
            assert_eq!(ask(&mut login, &MetadataRequest::default(), 9), Ok(Turn::Passes));
            assert!(login.frame_bytes(&large, 100 << 20).is_ok());
            assert_eq!(handshake(&mut login, "PLAIN", 1), 34, "the session does not expire");
        });
    }

    #[test]
    fn unauthenticated_client_gets_only_one_handshake() {
        in_simulation(async {
            let mut login = login(0);
            assert_eq!(handshake(&mut login, "PLAIN", 1), 0);
            for mechanism in ["PLAIN".to_owned(), "x".repeat(30_000)] {
                let turn = ask(&mut login, &SaslHandshakeRequest { mechanism }, 1);
                assert!(matches!(&turn, Ok(Turn::Refused(_, why)) if why.len() < 100), "{turn:?}");
            }
        });
    }

    #[test]
    fn a_wrong_password_ends_the_connection() {
        in_simulation(async {
            let mut login = login(0);
            handshake(&mut login, "PLAIN", 1);
            let request = SaslAuthenticateRequest { auth_bytes: b"\0a\0y".to_vec() };
            let turn = ask(&mut login, &request, 2);
            assert!(matches!(&turn, Ok(Turn::Refused(..))), "{turn:?}");
            assert_eq!(decode_response::<SaslAuthenticateResponse>(&turn, 2).error_code, 58);
            assert_eq!(
                login.attempt(),
                Attempt { mechanism: "PLAIN", user: Some("a"), certificate: None }
            );
            assert!(ask(&mut login, &MetadataRequest::default(), 9).is_err());
        });
    }

    #[test]
    fn handshake_v0_uses_sasl_messages_without_headers() {
        in_simulation(async {
            let mut login = login(0);
            assert_eq!(handshake(&mut login, "PLAIN", 0), 0);
            assert_eq!(login.frame_bytes(&[0, 0, 0, 4], 100), Ok(Some(8)));
            let turn = login.on_frame(b"\0a\0x", |_, _| None);
            assert_eq!(turn, Ok(Turn::Answered(vec![0; 4])));
            assert_eq!(ask(&mut login, &MetadataRequest::default(), 9), Ok(Turn::Passes));
        });
    }

    #[test]
    fn a_connection_reauthenticates_at_most_once_a_second() {
        in_simulation(async {
            let mut login = login(60_000);
            let (started_at, key) = (clock::now(), (ApiKey::SaslHandshake as i16).to_be_bytes());
            for _ in 0..5 {
                if let Some(pause) = login.pause_before(&key) {
                    pause.await;
                }
                assert_eq!(handshake(&mut login, "PLAIN", 1), 0);
                assert_eq!(authenticate(&mut login, b"\0a\0x").error_code, 0);
            }
            assert_eq!(clock::now().since(started_at) / 1_000_000_000, 3);
            assert!(login.pause_before(&(ApiKey::Produce as i16).to_be_bytes()).is_none());
        });
    }

    #[test]
    fn session_expires_unless_same_principal_reauthenticates() {
        in_simulation(async {
            let mut login = login(1000);
            handshake(&mut login, "PLAIN", 1);
            assert_eq!(authenticate(&mut login, b"\0a\0x").session_lifetime_ms, 1000);
            timer::sleep(Duration::from_millis(900)).await;
            assert_eq!(handshake(&mut login, "SCRAM-SHA-256", 1), 34);
            assert_eq!(handshake(&mut login, "PLAIN", 1), 0);
            assert_eq!(authenticate(&mut login, b"\0b\0y").error_code, 58, "another principal");
            handshake(&mut login, "PLAIN", 1);
            assert_eq!(authenticate(&mut login, b"\0a\0x").error_code, 0);
            timer::sleep(Duration::from_millis(900)).await;
            assert_eq!(ask(&mut login, &MetadataRequest::default(), 9), Ok(Turn::Passes));
            timer::sleep(Duration::from_millis(200)).await;
            assert!(ask(&mut login, &MetadataRequest::default(), 9).is_err());
            assert_eq!(ask(&mut login, &ApiVersionsRequest::default(), 3), Ok(Turn::Passes));
        });
    }
}
