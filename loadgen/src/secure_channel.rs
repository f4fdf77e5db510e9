//! The encrypted connection between the coordinating loadgen and an agent, authenticated by a
//! shared secret (Noise NNpsk0).
//!
//! Data travels in length-prefixed encrypted frames of at most 64 KiB. A message starts with its
//! own length and may span frames.

use runtime::buffer::SharedBytes;
use runtime::receive_buffer::{ReceiveBuffer, ReceivePool};
use runtime::socket::Socket;
use snow::{Builder, HandshakeState, TransportState};
use std::cell::RefCell;
use std::path::PathBuf;

const PATTERN: &str = "Noise_NNpsk0_25519_ChaChaPoly_SHA256";
const TAG_BYTES: usize = 16;
const PIECE_BYTES: usize = 65_535;
const CHUNK_BYTES: usize = 1024 * 1024;
/// The minimum length of a secret. A shorter secret could be guessed.
const SECRET_BYTES_MIN: usize = 16;

/// The pre-shared key of a coordinator and its agents.
#[derive(Clone)]
pub(crate) struct Secret {
    pub(crate) path: Option<PathBuf>,
    key: [u8; 32],
}

impl Secret {
    fn of(text: &[u8], path: Option<PathBuf>) -> Self {
        let digest = aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, text);
        Self { path, key: digest.as_ref().try_into().expect("SHA-256 has 32 bytes") }
    }

    /// A random secret, and the text that its file would have.
    pub(crate) fn generate() -> (Self, String) {
        let mut bytes = [0_u8; 32];
        aws_lc_rs::rand::fill(&mut bytes).expect("the system has a secure random source");
        let text: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        (Self::of(text.as_bytes(), None), text)
    }
}

impl std::fmt::Debug for Secret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:?}", self.path)
    }
}

impl std::str::FromStr for Secret {
    type Err = String;

    fn from_str(path: &str) -> Result<Self, String> {
        let text =
            properties::text_file::read_bytes(path).map_err(|why| format!("{path}: {why}"))?;
        let secret = text.trim_ascii();
        if secret.len() < SECRET_BYTES_MIN {
            return Err(format!(
                "{path}: the secret must have at least {SECRET_BYTES_MIN} bytes; generate one with \
                 `openssl rand -hex 32`"
            ));
        }
        Ok(Self::of(secret, Some(path.into())))
    }
}

/// An encrypted connection. Only one task may receive, and sent messages never interleave.
pub(crate) struct Channel {
    socket: Socket,
    state: RefCell<TransportState>,
    /// The receive buffer and its pool. `None` while a receive is in progress.
    received: RefCell<Option<(ReceiveBuffer, ReceivePool)>>,
}

fn noise_error(_: snow::Error) -> String {
    "the peer is not loadgen or has a different secret; compare --agents-secret with the agent's --secret"
        .to_owned()
}

impl Channel {
    /// Performs the coordinator's side of the handshake with an agent.
    pub(crate) async fn open(socket: Socket, secret: &Secret) -> Result<Self, String> {
        let builder = Builder::new(PATTERN.parse().map_err(noise_error)?);
        let mut handshake =
            builder.psk(0, &secret.key).and_then(Builder::build_initiator).map_err(noise_error)?;
        let mut received = buffer();
        send_handshake(&socket, &mut handshake).await?;
        receive_handshake(&socket, &mut handshake, &mut received).await?;
        Self::of(socket, handshake, received)
    }

    /// Performs the agent's side of the handshake with a coordinator.
    pub(crate) async fn accept(socket: Socket, secret: &Secret) -> Result<Self, String> {
        let builder = Builder::new(PATTERN.parse().map_err(noise_error)?);
        let mut handshake =
            builder.psk(0, &secret.key).and_then(Builder::build_responder).map_err(noise_error)?;
        let mut received = buffer();
        receive_handshake(&socket, &mut handshake, &mut received).await?;
        send_handshake(&socket, &mut handshake).await?;
        Self::of(socket, handshake, received)
    }

    fn of(
        socket: Socket,
        handshake: HandshakeState,
        received: (ReceiveBuffer, ReceivePool),
    ) -> Result<Self, String> {
        let state = RefCell::new(handshake.into_transport_mode().map_err(noise_error)?);
        Ok(Self { socket, state, received: RefCell::new(Some(received)) })
    }

    pub(crate) async fn send(&self, message: &[u8]) -> Result<(), String> {
        let length = u32::try_from(message.len()).map_err(|_| "a message is too long")?;
        let whole = [&length.to_be_bytes()[..], message].concat();
        let mut out = Vec::with_capacity(whole.len() + whole.len() / 1000 + 64);
        let mut sealed = vec![0; PIECE_BYTES];
        for piece in whole.chunks(PIECE_BYTES - TAG_BYTES) {
            let bytes =
                self.state.borrow_mut().write_message(piece, &mut sealed).map_err(noise_error)?;
            put_piece(&mut out, &sealed[..bytes]);
        }
        send(&self.socket, &out).await
    }

    /// Receives the next message. A declared length above `max` is an error before memory is
    /// allocated for the message.
    pub(crate) async fn receive(&self, max: usize) -> Result<Vec<u8>, String> {
        let taken = self.received.borrow_mut().take();
        let mut received = taken.expect("only one task receives at a time");
        let message = self.receive_into(&mut received, max).await;
        *self.received.borrow_mut() = Some(received);
        message
    }

    async fn receive_into(
        &self,
        received: &mut (ReceiveBuffer, ReceivePool),
        max: usize,
    ) -> Result<Vec<u8>, String> {
        let (mut message, mut length) = (Vec::new(), None);
        let mut opened = vec![0; PIECE_BYTES];
        loop {
            let sealed = receive_piece(&self.socket, received).await?;
            let bytes =
                self.state.borrow_mut().read_message(&sealed, &mut opened).map_err(noise_error)?;
            message.extend_from_slice(&opened[..bytes]);
            if length.is_none() {
                let first = message.first_chunk::<4>().ok_or("a frame has no length prefix")?;
                length = Some(u32::from_be_bytes(*first) as usize);
                message.drain(..4);
            }
            let length = length.expect("set above");
            if length > max || message.len() > length {
                return Err("a message exceeds the size limit".to_owned());
            }
            if message.len() == length {
                return Ok(message);
            }
        }
    }

    pub(crate) fn shutdown(&self) {
        self.socket.shutdown();
    }
}

fn buffer() -> (ReceiveBuffer, ReceivePool) {
    let mut pool = ReceivePool::new(CHUNK_BYTES, 4);
    (ReceiveBuffer::new(&mut pool), pool)
}

fn put_piece(out: &mut Vec<u8>, sealed: &[u8]) {
    out.extend_from_slice(&(sealed.len() as u16).to_be_bytes());
    out.extend_from_slice(sealed);
}

async fn send(socket: &Socket, bytes: &[u8]) -> Result<(), String> {
    let sent = socket.send(&mut vec![SharedBytes::copy_of(bytes)]).await;
    sent.map_err(|error| error.to_string())
}

async fn send_handshake(socket: &Socket, handshake: &mut HandshakeState) -> Result<(), String> {
    let (mut sealed, mut out) = (vec![0; PIECE_BYTES], Vec::new());
    let bytes = handshake.write_message(&[], &mut sealed).map_err(noise_error)?;
    put_piece(&mut out, &sealed[..bytes]);
    send(socket, &out).await
}

async fn receive_handshake(
    socket: &Socket,
    handshake: &mut HandshakeState,
    received: &mut (ReceiveBuffer, ReceivePool),
) -> Result<(), String> {
    let sealed = receive_piece(socket, received).await?;
    handshake.read_message(&sealed, &mut vec![0; PIECE_BYTES]).map(drop).map_err(noise_error)
}

async fn receive_piece(
    socket: &Socket,
    (buffer, pool): &mut (ReceiveBuffer, ReceivePool),
) -> Result<SharedBytes, String> {
    loop {
        let prefix = buffer.bytes().first_chunk();
        let total = prefix.map_or(0, |prefix| usize::from(u16::from_be_bytes(*prefix)) + 2);
        if total > 0 && buffer.bytes().len() >= total {
            return Ok(buffer.take(total).slice(2..total));
        }
        buffer.make_room(total, pool);
        match socket.receive(buffer, total).await {
            Ok(0) => return Err("the connection was closed".to_owned()),
            Ok(_) => {}
            Err(error) => return Err(error.to_string()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use runtime::socket::Listener;
    use runtime::{Io, Runtime, both};

    /// Echoes a long and an empty message, and returns the results of the coordinator and the
    /// agent.
    fn echo(ours: &Secret, theirs: &Secret) -> (Result<Vec<u8>, String>, Result<(), String>) {
        let runtime = Runtime::new(Io::Host).unwrap();
        let listener = Listener::bind("127.0.0.1:0".parse().unwrap(), false).unwrap();
        let address = listener.local_address().unwrap();
        let long: Vec<u8> = (0..300_000u32).map(|at| (at % 251) as u8).collect();
        let coordinator = async {
            let channel = Channel::open(Socket::connect(address).await.unwrap(), ours).await?;
            channel.send(&long).await?;
            let back = channel.receive(400_000).await?;
            assert!(back == long, "the echo equals the message");
            channel.send(b"").await?;
            channel.receive(400_000).await
        };
        let agent = async {
            let channel = Channel::accept(listener.accept().await.unwrap(), theirs).await?;
            for _ in 0..2 {
                let message = channel.receive(300_000).await?;
                channel.send(&message).await?;
            }
            Ok(())
        };
        runtime
            .block_on(async { both(coordinator, agent).await })
            .expect("only a simulated runtime stops early")
    }

    #[test]
    fn handshake_succeeds_only_with_the_same_secret() {
        let secret = |byte: u8| Secret { path: None, key: [byte; 32] };
        assert_eq!(echo(&secret(1), &secret(1)), (Ok(Vec::new()), Ok(())));
        let (ours, theirs) = echo(&secret(1), &secret(2));
        assert!(theirs.is_err_and(|why| why.contains("secret")) && ours.is_err());
        assert!("/dev/null".parse::<Secret>().unwrap_err().contains("openssl rand"));
    }
}
