//! A client's connection to one broker: version negotiation, authentication, and request and
//! response framing.

use crate::connect::{connect, connect_at};
use crate::error::{ClientError, ErrorKind};
use crate::sasl::{Credentials, Exchange};
use crate::sasl_config::CredentialSource;
use crate::settings::Settings;
use model::ErrorCode;
use runtime::buffer::SharedBytes;
use runtime::clock::{self, Nanos};
use runtime::receive_buffer::{ReceiveBuffer, ReceivePool};
use runtime::timer::within;
use runtime::{random, timer};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;
use transport::Stream;
use wire::ApiKey;
use wire::frame::response_frame_bytes;
use wire::header::{begin_request, finish_frame, read_response_header};
use wire::messages::{
    ApiVersionsRequest, ApiVersionsResponse, Message, SaslAuthenticateRequest,
    SaslAuthenticateResponse, SaslHandshakeRequest, SaslHandshakeResponse,
};
use wire::primitives::Reader;

/// The last version of OffsetCommit and OffsetFetch that identifies topics by name.
const OFFSETS_BY_NAME: i16 = 9;
/// The last version of TxnOffsetCommit that identifies topics by name.
const TXN_OFFSETS_BY_NAME: i16 = 5;
const RECEIVE_CHUNK_BYTES: usize = 4 * 1024 * 1024;
/// A SASL session is renewed after this fraction of its lifetime, as in Kafka's clients.
const RENEWED_AFTER: f64 = 0.85;
/// The first bytes of a TLS alert, which a TLS listener sends to a plaintext client.
const TLS_ALERT: [u8; 2] = [0x15, 0x03];
/// The text with which Amazon MSK fails an authentication because of the connection rate. The error
/// code is that of wrong credentials.
const TOO_MANY_CONNECTS: &str = "Too many connects";
const CONNECTION_RATE_REMEDY: &str = "; the broker limits the rate of new connections, so stop \
    other clients that keep connecting, or use larger brokers";

/// An authenticated connection to a broker, with its negotiated API versions.
pub struct Connection {
    /// The underlying stream, for callers that frame their own requests.
    pub socket: Rc<Stream>,
    /// The HOST:PORT of the broker, whose host an IAM signature covers.
    address: Box<str>,
    versions: BTreeMap<i16, (i16, i16)>,
    settings: Settings,
    correlation_id: i32,
    responses_received: u64,
    /// Set during a receive. It stays set if that timed out, which leaves the connection unusable.
    is_receiving: bool,
    pool: ReceivePool,
    buffer: Option<ReceiveBuffer>,
    /// The time at which the connection is due for renewal, because its SASL session will expire
    /// (KIP-368) or `Settings::renew_after` has passed.
    renew_at: Option<Nanos>,
    /// From this time on, the next control request first renews the SASL session.
    reauthenticate_at: Option<Nanos>,
    /// The broker does not read the connection before this time (KIP-219).
    throttled_until: Option<Nanos>,
}

impl Connection {
    /// Connects to HOST:PORT, negotiates API versions and authenticates. If the broker limits the
    /// rate of new connections, this one waits for its turn, until the broker has admitted none of
    /// the client's connections for `Settings::timeout`.
    ///
    /// # Errors
    /// The broker is unreachable or does not speak the protocol, or TLS or SASL authentication
    /// fails.
    pub async fn open(address: &str, settings: &Settings) -> Result<Self, ClientError> {
        // The future is large and rarely needed. Boxing keeps it out of the future of every caller
        // that may have to connect.
        Box::pin(Self::open_paced(address, None, settings)).await
    }

    /// Connects to `at`, one of the addresses to which the HOST:PORT in `address` resolves.
    ///
    /// # Errors
    /// As `open`.
    pub async fn open_at(
        address: &str,
        at: SocketAddr,
        settings: &Settings,
    ) -> Result<Self, ClientError> {
        Box::pin(Self::open_paced(address, Some(at), settings)).await
    }

    async fn open_paced(
        address: &str,
        at: Option<SocketAddr>,
        settings: &Settings,
    ) -> Result<Self, ClientError> {
        let (pacer, started) = (&settings.security.pacer, clock::now());
        loop {
            pacer.until_turn(address).await;
            let why = match Self::open_now(address, at, settings).await {
                Ok(connection) if settings.security.sasl().is_some() => {
                    pacer.on_admitted(address);
                    return Ok(connection);
                }
                Err(why) if why.kind() == ErrorKind::ConnectionRate => why,
                other => return other,
            };
            if pacer.on_rejected(address) {
                transport::warn(&format!(
                    "broker {address} limits the rate of new connections, so they wait for their turn"
                ));
            }
            let waiting_since = pacer.admitted_at(address).map_or(started, |at| at.max(started));
            if clock::now() >= waiting_since + settings.timeout() {
                return Err(why.followed_by(CONNECTION_RATE_REMEDY));
            }
        }
    }

    async fn open_now(
        address: &str,
        at: Option<SocketAddr>,
        settings: &Settings,
    ) -> Result<Self, ClientError> {
        let cannot = |why: ClientError| match at {
            Some(at) => why.context(format_args!("cannot reach {at}")),
            None => why.context(format_args!("cannot reach broker {address}")),
        };
        settings.security.reload_credentials().await;
        let tls = settings.security.tls();
        let stream = match at {
            Some(at) => connect_at(address, vec![at], tls.as_ref()).await,
            None => connect(address, tls.as_ref()).await,
        };
        let mut stream = stream.map_err(cannot)?;
        if let Some(tls) = &settings.security.tls {
            stream
                .watch_revocation(tls)
                .map_err(|why| cannot(ErrorKind::Tls.with(why.to_string())))?;
        }
        let mut pool = ReceivePool::new(RECEIVE_CHUNK_BYTES, 4);
        let mut connection = Self {
            socket: Rc::new(stream),
            address: address.into(),
            versions: BTreeMap::new(),
            settings: settings.clone(),
            correlation_id: 0,
            responses_received: 0,
            is_receiving: false,
            buffer: Some(ReceiveBuffer::new(&mut pool)),
            pool,
            renew_at: None,
            reauthenticate_at: None,
            throttled_until: None,
        };
        connection.negotiate().await.map_err(cannot)?;
        connection
            .start_session()
            .await
            .map_err(|why| why.context(format_args!("broker {address}")))?;
        if let Some(after) = settings.renew_after {
            // The time is spread between 0.5 and 1.5 times the setting, so that connections do not
            // all renew at once.
            let at =
                clock::now() + after.mul_f64(0.5 + (random::seed() >> 11) as f64 / 2f64.powi(53));
            connection.renew_at =
                Some(connection.renew_at.map_or(at, |login_ends| login_ends.min(at)));
        }
        Ok(connection)
    }

    /// Authenticates, or re-authenticates on the same connection (KIP-368).
    async fn start_session(&mut self) -> Result<(), ClientError> {
        let Some(sasl) = self.settings.security.sasl() else { return Ok(()) };
        let (mechanism, known) = (sasl.mechanism, &sasl.source);
        let unusable = |why| ErrorKind::Credentials.with(why);
        let (credentials, secrets) = match known {
            CredentialSource::Fixed(credentials) => (credentials.clone(), Vec::new()),
            CredentialSource::Bearer(tokens) => {
                let token = tokens.token().await.map_err(unusable)?;
                (Credentials::Bearer { token, extensions: tokens.extensions.clone() }, Vec::new())
            }
            CredentialSource::MskIam(iam) => {
                iam.credentials(mechanism, &self.address).await.map_err(unusable)?
            }
        };
        let authenticated = self.authenticate(mechanism, credentials).await;
        self.reauthenticate_at = self.renew_at;
        let Err(why) = authenticated else { return Ok(()) };
        let is_rejected = why.code() == Some(ErrorCode::SaslAuthenticationFailed);
        let remedy = match known {
            CredentialSource::Bearer(tokens) if is_rejected => {
                tokens.cache.on_rejected();
                "; the broker's log has the reason"
            }
            CredentialSource::MskIam(iam) if is_rejected => {
                iam.cache.on_rejected();
                "; check the AWS credentials, and that their policy allows kafka-cluster:Connect"
            }
            _ => "",
        };
        let message = properties::hide(&why.to_string(), &secrets);
        Err(why.kind().with(format!("{mechanism}: {message}{remedy}")))
    }

    /// Renews the SASL session if that is due. A caller that frames its own requests calls this
    /// while no response is outstanding. The box breaks the recursion through `request_in_version`.
    pub fn renew_session(
        &mut self,
    ) -> Option<Pin<Box<dyn Future<Output = Result<(), ClientError>> + '_>>> {
        self.reauthenticate_at.take_if(|at| clock::now() >= *at)?;
        Some(Box::pin(async {
            self.settings.security.reload_credentials().await;
            self.start_session().await
        }))
    }

    /// Performs the SASL handshake and exchange (KIP-43, KIP-152).
    async fn authenticate(
        &mut self,
        mechanism: &str,
        credentials: Credentials,
    ) -> Result<(), ClientError> {
        let request = SaslHandshakeRequest { mechanism: mechanism.to_owned() };
        let response: SaslHandshakeResponse = self.request(&request).await?;
        if response.error_code != 0 {
            return Err(ErrorKind::Broker(ErrorCode::from_code(response.error_code)).with(
                format!(
                    "the broker enables only these SASL mechanisms: {}",
                    response.mechanisms.join(", ")
                ),
            ));
        }
        let nonce = format!("{:016x}{:016x}", random::seed(), random::seed());
        let mut exchange = Exchange::new(credentials, nonce);
        let mut next = Some(exchange.first());
        while let Some(auth_bytes) = next {
            let request = SaslAuthenticateRequest { auth_bytes };
            let response: SaslAuthenticateResponse = self.request(&request).await?;
            if response.error_code != 0 {
                let error = ErrorCode::from_code(response.error_code);
                let why = response.error_message.unwrap_or_default();
                let kind = match why.contains(TOO_MANY_CONNECTS) {
                    true => ErrorKind::ConnectionRate,
                    false => ErrorKind::Broker(error),
                };
                return Err(kind.with(format!("{} {why}", error.name()).trim_end()));
            }
            let lifetime_ms = response.session_lifetime_ms as f64 * RENEWED_AFTER;
            self.renew_at = (lifetime_ms > 0.0)
                .then(|| clock::now() + Duration::from_secs_f64(lifetime_ms / 1000.0));
            next = exchange
                .respond(&response.auth_bytes)
                .map_err(|why| ErrorKind::Credentials.with(why))?;
        }
        Ok(())
    }

    /// Describes an error code for the user, naming the principal if authorization failed.
    /// `operation` is the name of Kafka's ACL operation.
    #[must_use]
    pub fn refusal(&self, operation: &str, resource: &str, error: ErrorCode) -> ClientError {
        let name = error.name();
        if error.is_authorization_failure() {
            let who = self.settings.security.principal();
            return ErrorKind::Broker(error)
                .with(format!("{who} may not {operation} {resource} ({name})"));
        }
        ErrorKind::Broker(error)
            .with(format!("{operation} {resource}: {name}: {}", error.meaning()))
    }

    /// Whether a new connection should replace this one, because the SASL session will soon expire
    /// or `renew_after` has passed.
    #[must_use]
    pub fn is_due_for_renewal(&self) -> bool {
        self.renew_at.is_some_and(|at| clock::now() >= at)
    }

    /// Records the throttle time of a response that has just arrived.
    pub(crate) fn throttle(&mut self, throttle_time_ms: i32) {
        let ms = u64::try_from(throttle_time_ms).ok().filter(|ms| *ms > 0);
        self.throttled_until = ms.map(|ms| clock::now() + Duration::from_millis(ms));
    }

    /// Whether the last response had a throttle time.
    pub(crate) fn is_throttled(&self) -> bool {
        self.throttled_until.is_some()
    }

    /// Waits until the broker reads again, so that no timeout includes the throttle time.
    pub(crate) async fn await_throttle_end(&mut self) {
        if let Some(until) = self.throttled_until {
            timer::sleep_until(until).await;
            self.throttled_until = None;
        }
    }

    async fn negotiate(&mut self) -> Result<(), ClientError> {
        let request = ApiVersionsRequest::default();
        let response: ApiVersionsResponse =
            self.request_in_version(&request, 0, self.settings.timeout()).await?;
        for api in response.api_keys {
            self.versions.insert(api.api_key, (api.min_version, api.max_version));
        }
        Ok(())
    }

    /// The lowest and highest version that the broker supports, by API key.
    #[must_use]
    pub fn versions(&self) -> &BTreeMap<i16, (i16, i16)> {
        &self.versions
    }

    /// The highest version of an API, at most `max`, that both sides support.
    ///
    /// # Errors
    /// There is no such version.
    pub fn version(&self, key: ApiKey, max: i16) -> Result<i16, ClientError> {
        let api = key.api();
        let (min, theirs) = self.versions.get(&(key as i16)).copied().unwrap_or((1, 0));
        let version = theirs.min(max);
        if version < min.max(api.version_min) {
            return Err(ErrorKind::UnsupportedVersion.with(format!(
                "the broker supports {} {}, and the client needs a version from {} to {max}",
                api.name,
                if min > theirs {
                    "in no version".to_owned()
                } else {
                    format!("versions {min} to {theirs}")
                },
                api.version_min
            )));
        }
        Ok(version)
    }

    /// Sends a request in the highest usable version, and waits up to `Settings::timeout` (default
    /// 30 s) for the response.
    ///
    /// # Errors
    /// There is no common version, the request times out, the connection fails, or the response is
    /// malformed.
    pub async fn request<Q: Message, A: Message>(&mut self, request: &Q) -> Result<A, ClientError> {
        self.request_within(request, self.settings.timeout()).await
    }

    /// As `request`, with another time limit.
    pub(crate) async fn request_within<Q: Message, A: Message>(
        &mut self,
        request: &Q,
        limit: Duration,
    ) -> Result<A, ClientError> {
        let newest = match Q::KEY {
            ApiKey::OffsetCommit | ApiKey::OffsetFetch => OFFSETS_BY_NAME,
            ApiKey::TxnOffsetCommit => TXN_OFFSETS_BY_NAME,
            key => key.api().version_max,
        };
        let version = self.version(Q::KEY, newest)?;
        self.request_in_version(request, version, limit).await
    }

    /// As `request`, with an explicit version and time limit.
    ///
    /// # Errors
    /// As `request`.
    pub async fn request_in_version<Q: Message, A: Message>(
        &mut self,
        request: &Q,
        version: i16,
        limit: Duration,
    ) -> Result<A, ClientError> {
        self.send(Q::KEY, version, |out| request.encode(out, version)).await?;
        let body = self.response(Q::KEY, version, limit).await?;
        A::decode(&mut Reader::new(&body), version).map_err(|error| {
            ErrorKind::Malformed.with(format!("malformed {} response: {error}", Q::KEY.api().name))
        })
    }

    /// Sends one request, whose body `encode` appends.
    pub(crate) async fn send(
        &mut self,
        key: ApiKey,
        version: i16,
        encode: impl FnOnce(&mut Vec<u8>),
    ) -> Result<(), ClientError> {
        self.await_throttle_end().await;
        if let Some(renewal) = self.renew_session() {
            renewal.await?;
        }
        let mut out = Vec::new();
        self.begin(&mut out, key, version);
        encode(&mut out);
        finish_frame(&mut out, 0, 0);
        let sent = self.socket.send(&mut vec![SharedBytes::copy_of(&out)]).await;
        sent.map_err(|error| {
            ErrorKind::Network.with(format!("sending {} failed: {error}", key.api().name))
        })
    }

    /// Receives the body of the response to the last request.
    pub(crate) async fn response(
        &mut self,
        key: ApiKey,
        version: i16,
        limit: Duration,
    ) -> Result<SharedBytes, ClientError> {
        let (name, seconds) = (key.api().name, limit.as_secs_f64());
        let frame = within(limit, self.receive())
            .await
            .ok_or_else(|| {
                ErrorKind::TimedOut.with(format!("no response to {name} within {seconds} s"))
            })?
            .map_err(|why| why.context(name).followed_by(self.advice()))?;
        self.responses_received += 1;
        let (_, body) = read_response_header(&frame, key, version).map_err(|error| {
            ErrorKind::Malformed.with(format!("malformed {name} response: {error}"))
        })?;
        Ok(frame.slice(frame.len() - body.rest().len()..frame.len()))
    }

    /// A hint for the user after the broker has closed the connection.
    fn advice(&self) -> &'static str {
        // A SASL listener responds to ApiVersions, and closes the connection at any other
        // unauthenticated request.
        let may_need_sasl = self.responses_received == 1 && self.settings.security.sasl().is_none();
        if may_need_sasl {
            " (the listener may require SASL; check security.protocol, sasl.mechanism)"
        } else {
            ""
        }
    }

    /// Starts a request frame with the next correlation ID.
    pub fn begin(&mut self, out: &mut Vec<u8>, key: ApiKey, version: i16) {
        self.correlation_id = self.correlation_id.wrapping_add(1);
        begin_request(out, key, version, self.correlation_id, &self.settings.client_id);
    }

    /// Receives the payload of the next response frame.
    ///
    /// # Errors
    /// The connection fails, or the frame is invalid.
    pub async fn receive(&mut self) -> Result<SharedBytes, ClientError> {
        let buffer = self.buffer.as_mut().expect("the receiver has not been taken");
        if std::mem::replace(&mut self.is_receiving, true) {
            return Err(ErrorKind::Closed.with("an earlier request on the connection timed out"));
        }
        let frame = receive_frame(&self.socket, buffer, &mut self.pool).await;
        self.is_receiving = false;
        frame
    }

    /// Keeps the memory of large responses for the next ones, as a consumer with a backlog needs.
    pub fn reuse_large_buffers(&mut self) {
        self.pool.reuse_oversized();
    }

    /// Takes the receiving half, for use by a separate task. The connection cannot receive
    /// responses afterwards.
    ///
    /// # Panics
    /// If called twice.
    pub fn take_receiver(&mut self) -> (Rc<Stream>, ReceiveBuffer, ReceivePool) {
        let pool = std::mem::replace(&mut self.pool, ReceivePool::new(RECEIVE_CHUNK_BYTES, 0));
        (Rc::clone(&self.socket), self.buffer.take().expect("taken once"), pool)
    }
}

/// Receives the payload of the next response frame from a stream.
///
/// # Errors
/// The connection fails, or the frame is invalid.
pub async fn receive_frame(
    socket: &Stream,
    buffer: &mut ReceiveBuffer,
    pool: &mut ReceivePool,
) -> Result<SharedBytes, ClientError> {
    loop {
        if buffer.bytes().starts_with(&TLS_ALERT) && !socket.is_encrypted() {
            return Err(
                ErrorKind::Tls.with("the listener uses TLS; set security.protocol=SSL or SASL_SSL")
            );
        }
        let wanted = response_frame_bytes(buffer.bytes())
            .map_err(|error| ErrorKind::Malformed.with(error.to_string()))?;
        if let Some(total) = wanted
            && buffer.bytes().len() >= total
        {
            return Ok(buffer.take(total).slice(4..total));
        }
        buffer.make_room_for_all(wanted.unwrap_or(0), pool);
        match socket.receive(buffer, wanted.unwrap_or(0)).await {
            Ok(0) => return Err(ErrorKind::Closed.with("the broker closed the connection")),
            Ok(_) => {}
            Err(error) => return Err(error.into()),
        }
    }
}
