//! An identity provider on loopback for the OAuth tests, and a client that presents its tokens.

use crate::common::{Client, WEIR};
use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair as _};
use base64::Engine as _;
use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD};
use serde_json::{Value, json};
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::sync::{Arc, MutexGuard};
use testkit::Command;
use wire::messages::*;

#[expect(clippy::disallowed_types, reason = "the threads of this test share its state")]
type Mutex<T> = std::sync::Mutex<T>;

pub(crate) const CLIENT_SECRET: &str = "client-s3cret";
pub(crate) const PACKAGE: &str = "org.apache.kafka.common.security.oauthbearer";

pub(crate) fn encode(bytes: impl AsRef<[u8]>) -> String {
    BASE64_URL_SAFE_NO_PAD.encode(bytes)
}

pub(crate) fn now_s() -> f64 {
    runtime::clock::unix_ms() as f64 / 1000.0
}

#[derive(Clone)]
pub(crate) struct Key {
    id: String,
    pair: Arc<EcdsaKeyPair>,
}

impl Key {
    pub(crate) fn new(id: &str) -> Self {
        let pair = EcdsaKeyPair::generate(&ECDSA_P256_SHA256_FIXED_SIGNING).unwrap();
        Self { id: id.to_owned(), pair: Arc::new(pair) }
    }

    /// Returns a signed JWT for the user alice that is valid for an hour. The claims in `changes`
    /// override these defaults.
    pub(crate) fn sign(&self, changes: Value) -> String {
        let (issued, expires) = (now_s() - 1000.0, now_s() + 3600.0);
        let mut claims =
            json!({"sub": "alice", "iss": "idp", "aud": "weir", "iat": issued, "exp": expires});
        claims.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
        let header = json!({"alg": "ES256", "kid": self.id});
        let signed = format!("{}.{}", encode(header.to_string()), encode(claims.to_string()));
        let signature = self.pair.sign(&SystemRandom::new(), signed.as_bytes()).unwrap();
        format!("{signed}.{}", encode(signature))
    }
}

pub(crate) fn key_set(keys: &[Key]) -> String {
    let jwk = |key: &Key| {
        let (x, y) = key.pair.public_key().as_ref()[1..].split_at(32);
        json!({"kty": "EC", "crv": "P-256", "kid": key.id, "x": encode(x), "y": encode(y)})
    };
    json!({"keys": keys.iter().map(jwk).collect::<Vec<_>>()}).to_string()
}

pub(crate) struct State {
    /// The keys in the provider's published key set (JWKS). The last key signs new tokens.
    pub(crate) keys: Vec<Key>,
    /// A status and a body that replace every response.
    pub(crate) fault: Option<(u16, &'static str)>,
    pub(crate) lifetime_s: f64,
    pub(crate) key_requests: usize,
    pub(crate) tokens_issued: usize,
}

/// Serves `/keys`, and `/token` for any client ID with `CLIENT_SECRET`.
pub(crate) struct Provider {
    pub(crate) url: String,
    state: Arc<Mutex<State>>,
}

impl Provider {
    pub(crate) fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let keys = vec![Key::new("first")];
        let state =
            State { keys, fault: None, lifetime_s: 3600.0, key_requests: 0, tokens_issued: 0 };
        let state = Arc::new(Mutex::new(state));
        let shared = Arc::clone(&state);
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let state = Arc::clone(&shared);
                std::thread::spawn(move || respond(&stream, &state));
            }
        });
        Self { url, state }
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    pub(crate) fn key(&self) -> Key {
        self.state().keys.last().unwrap().clone()
    }

    /// Writes a client properties file that gets tokens from this provider with the OAuth client ID
    /// `id`, and returns its path.
    pub(crate) fn client_file(&self, dir: &Path, id: &str) -> PathBuf {
        let text = format!(
            "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=OAUTHBEARER\n\
             sasl.oauthbearer.token.endpoint.url={}/token\n\
             sasl.jaas.config={PACKAGE}.OAuthBearerLoginModule required clientId=\"{id}\" \
             clientSecret=\"{CLIENT_SECRET}\";\n",
            self.url
        );
        let path = dir.join(format!("{id}.client"));
        std::fs::write(&path, text).unwrap();
        path
    }
}

fn respond(mut stream: &TcpStream, state: &Mutex<State>) -> Option<()> {
    let mut reader = BufReader::new(stream);
    let lines = reader.by_ref().lines().map_while(Result::ok);
    let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
    let header = |name: &str| {
        let mut fields = head.iter().filter_map(|line| line.split_once(": "));
        fields.find(|field| field.0.eq_ignore_ascii_case(name)).map(|field| field.1)
    };
    let length = header("content-length").map_or(0, |text| text.parse().unwrap());
    reader.read_exact(&mut vec![0; length]).ok()?;
    let basic = header("authorization").and_then(|text| text.strip_prefix("Basic "));
    let basic = String::from_utf8(BASE64_STANDARD.decode(basic.unwrap_or_default()).ok()?).ok()?;
    let (is_for_keys, mut state) = (head.first()?.starts_with("GET /keys "), state.lock().unwrap());
    state.key_requests += usize::from(is_for_keys);
    let (status, body) = match (state.fault, basic.split_once(':')) {
        (Some((status, body)), _) => (status, body.to_owned()),
        _ if is_for_keys => (200, key_set(&state.keys)),
        (None, Some((id, CLIENT_SECRET))) => {
            state.tokens_issued += 1;
            let token =
                state.keys.last()?.sign(json!({"sub": id, "exp": now_s() + state.lifetime_s}));
            (200, json!({"access_token": token, "expires_in": state.lifetime_s}).to_string())
        }
        _ => (401, json!({"error": "invalid_client"}).to_string()),
    };
    drop(state);
    let head =
        format!("HTTP/1.1 {status} -\r\nContent-Length: {}\r\nConnection: close", body.len());
    stream.write_all(format!("{head}\r\n\r\n{body}").as_bytes()).ok()
}

pub(crate) fn bearer(token: &str) -> Vec<u8> {
    format!("n,,\x01auth=Bearer {token}\x01\x01").into_bytes()
}

pub(crate) fn handshake(client: &mut Client, version: i16) {
    let request = SaslHandshakeRequest { mechanism: "OAUTHBEARER".to_owned() };
    let response: SaslHandshakeResponse = client.call(&request, version);
    assert_eq!(response.error_code, 0);
}

/// Authenticates with OAUTHBEARER. Returns the session's lifetime in milliseconds, or the error
/// code that ends the exchange.
pub(crate) fn authenticate(client: &mut Client, token: &str) -> Result<i64, i16> {
    const STATUS: &str = "{\"status\":\"invalid_token\"}";
    handshake(client, 1);
    let mut send = |auth_bytes| -> SaslAuthenticateResponse {
        client.call(&SaslAuthenticateRequest { auth_bytes }, 2)
    };
    let first = send(bearer(token));
    match (first.error_code, &first.auth_bytes[..]) {
        (0, []) => return Ok(first.session_lifetime_ms),
        (0, challenge) => assert_eq!(challenge, STATUS.as_bytes()),
        (error, _) => return Err(error),
    }
    let second = send(vec![1]);
    assert_eq!(second.error_message.as_deref(), Some(STATUS));
    assert!(client.receive().is_none(), "the broker closes the connection");
    Err(second.error_code)
}

/// Runs a command of `weir`, and returns whether it succeeded and all of its output.
pub(crate) fn run(args: &[&str]) -> (bool, String) {
    let output = Command::new(WEIR).args(args).output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
    assert_has_no_secret(&text);
    (output.status.success(), text.into_owned())
}

/// Asserts that `output` contains neither the client secret nor a test JWT. The header and the
/// payload of a test JWT start with `{"al` and `{"au`, which are both `eyJh` in base64.
#[track_caller]
pub(crate) fn assert_has_no_secret(output: &str) {
    assert!(!output.contains("eyJh") && !output.contains(CLIENT_SECRET), "{output}");
}
