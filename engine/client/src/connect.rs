//! Opens TCP connections, optionally with TLS, and probes whether a process listens at an address.

use crate::error::{ClientError, ErrorKind};
use runtime::names;
use runtime::receive_buffer::ReceivePool;
use runtime::socket::Socket;
use runtime::timer::within;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection};
use std::cell::RefCell;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use transport::Stream;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The size of the large chunks in which encrypted bytes are received.
const RECEIVE_CHUNK_BYTES: usize = 256 * 1024;

/// Resolves HOST:PORT and connects to the first address that responds, with TLS if `tls` is given.
///
/// # Errors
/// The lookup fails, or no address responds; the message has the last failure.
pub(crate) async fn connect(
    address: &str,
    tls: Option<&Arc<ClientConfig>>,
) -> Result<Stream, ClientError> {
    let resolved = names::resolve(address).await?;
    connect_at(address, resolved, tls).await
}

/// Connects to the first of `resolved` that responds. TLS verifies the host in `address`.
///
/// # Errors
/// Why the last of them did not respond.
pub(crate) async fn connect_at(
    address: &str,
    resolved: Vec<SocketAddr>,
    tls: Option<&Arc<ClientConfig>>,
) -> Result<Stream, ClientError> {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let host = host.trim_start_matches('[').trim_end_matches(']').to_owned();
    let mut last = ErrorKind::Network.with("the host name resolves to no address");
    for socket_address in resolved {
        let connecting = async {
            let socket = Socket::connect(socket_address).await?;
            let socket = Rc::new(socket);
            let Some(config) = tls else { return Ok(Stream::plain(socket)) };
            let name = ServerName::try_from(host.clone())
                .map_err(|error| ErrorKind::InvalidInput.with(error.to_string()))?;
            let session = ClientConnection::new(Arc::clone(config), name);
            let session = session.map_err(|error| ErrorKind::Tls.with(error.to_string()))?;
            let pool = Rc::new(RefCell::new(ReceivePool::new(RECEIVE_CHUNK_BYTES, 1)));
            let handshake = Stream::with_tls(socket, session.into(), pool).await;
            handshake.map_err(ClientError::from)
        };
        match within(CONNECT_TIMEOUT, connecting).await {
            Some(Ok(stream)) => return Ok(stream),
            Some(Err(why)) => last = why,
            None => {
                last = ErrorKind::TimedOut
                    .with(format!("no response within {} s", CONNECT_TIMEOUT.as_secs()))
            }
        }
    }
    Err(last)
}

/// Whether a process accepts connections at HOST:PORT.
pub async fn listens(address: &str) -> bool {
    connect(address, None).await.is_ok()
}

/// Whether every address of HOST:PORT refuses connections, which shows that the machine is up but
/// the process has exited.
pub async fn is_refused(address: &str) -> bool {
    let Ok(resolved) = names::resolve(address).await else { return false };
    for socket_address in resolved {
        let connected = within(CONNECT_TIMEOUT, Socket::connect(socket_address)).await;
        let refused = |error: &io::Error| error.kind() == io::ErrorKind::ConnectionRefused;
        if !connected.is_some_and(|connected| connected.err().as_ref().is_some_and(refused)) {
            return false;
        }
    }
    true
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings::Security;
    use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};
    use runtime::buffer::SharedBytes;
    use runtime::receive_buffer::ReceiveBuffer;
    use runtime::socket::Listener;
    use runtime::{Io, Runtime, spawn};
    use rustls::pki_types::pem::PemObject as _;
    use rustls::pki_types::{CertificateDer, PrivateKeyDer};
    use rustls::server::WebPkiClientVerifier;
    use rustls::{RootCertStore, ServerConfig, ServerConnection};
    use std::collections::BTreeMap;

    /// A test certificate authority, with its certificate as PEM.
    struct Authority {
        pem: String,
        issuer: Issuer<'static, KeyPair>,
    }

    impl Authority {
        fn new() -> Self {
            let mut params = CertificateParams::default();
            params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
            let key = KeyPair::generate().unwrap();
            let pem = params.self_signed(&key).unwrap().pem();
            Self { pem, issuer: Issuer::new(params, key) }
        }

        fn sign(&self, host: &str) -> (String, String) {
            let key = KeyPair::generate().unwrap();
            let params = CertificateParams::new(vec![host.to_owned()]).unwrap();
            (params.signed_by(&key, &self.issuer).unwrap().pem(), key.serialize_pem())
        }
    }

    fn server(authority: &Authority, host: &str) -> (Arc<ServerConfig>, String) {
        let (certificate, key) = authority.sign(host);
        let der = |pem: &str| CertificateDer::from_pem_slice(pem.as_bytes()).unwrap();
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let mut roots = RootCertStore::empty();
        roots.add(der(&authority.pem)).unwrap();
        let clients =
            WebPkiClientVerifier::builder_with_provider(Arc::new(roots), Arc::clone(&provider));
        let config = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_client_cert_verifier(clients.build().unwrap())
            .with_single_cert(
                vec![der(&certificate)],
                PrivateKeyDer::from_pem_slice(key.as_bytes()).unwrap(),
            );
        (Arc::new(config.unwrap()), certificate)
    }

    /// Sends a megabyte to a TLS echo server. Returns the number of bytes echoed, or the error.
    fn echo(config: Arc<ServerConfig>, properties: &[(&str, &str)]) -> Result<usize, String> {
        let properties: BTreeMap<String, String> = properties
            .iter()
            .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
            .collect();
        let security = Security::of(&properties)?;
        let runtime = Runtime::new(Io::Host).unwrap();
        let listener = Listener::bind("127.0.0.1:0".parse().unwrap(), false).unwrap();
        let address = format!("localhost:{}", listener.local_address().unwrap().port());
        let done = runtime.block_on(async move {
            spawn(async move {
                let socket = listener.accept().await.unwrap();
                let session = ServerConnection::new(config).unwrap();
                let mut pool = ReceivePool::new(RECEIVE_CHUNK_BYTES, 2);
                let own = Rc::new(RefCell::new(ReceivePool::new(RECEIVE_CHUNK_BYTES, 2)));
                let handshake = Stream::with_tls(Rc::new(socket), session.into(), own).await;
                let Ok(stream) = handshake else { return };
                let mut buffer = ReceiveBuffer::new(&mut pool);
                loop {
                    buffer.make_room(0, &mut pool);
                    match stream.receive(&mut buffer, 0).await {
                        Ok(0) | Err(_) => return,
                        Ok(_) => {}
                    }
                    let came = buffer.take(buffer.bytes().len());
                    if stream.send(&mut vec![came]).await.is_err() {
                        return;
                    }
                }
            });
            let stream = connect(&address, security.tls().as_ref()).await?;
            let sent: Vec<u8> = (0..1_000_000u32).map(|at| (at % 251) as u8).collect();
            let mut pieces = sent.chunks(70_000).map(SharedBytes::copy_of).collect();
            stream.send(&mut pieces).await.map_err(|error| error.to_string())?;
            let mut pool = ReceivePool::new(RECEIVE_CHUNK_BYTES, 2);
            let mut buffer = ReceiveBuffer::new(&mut pool);
            while buffer.bytes().len() < sent.len() {
                buffer.make_room(sent.len(), &mut pool);
                match stream.receive(&mut buffer, sent.len()).await {
                    Ok(0) => return Err("the server hung up".to_owned()),
                    Ok(_) => {}
                    Err(error) => return Err(error.to_string()),
                }
            }
            assert!(buffer.bytes() == sent, "what came back is what was sent");
            Ok(sent.len())
        });
        done.expect("only a simulated runtime stops")
    }

    #[test]
    fn mutual_tls_requires_trusted_certificates_on_both_sides() {
        let (authority, other) = (Authority::new(), Authority::new());
        let (config, certificate) = server(&authority, "localhost");
        let (chain, key) = authority.sign("client");
        let with = |trusted: &str, more: &[(&str, &str)]| {
            let mut properties =
                vec![("security.protocol", "SSL"), ("ssl.truststore.certificates", trusted)];
            properties.extend(more);
            echo(Arc::clone(&config), &properties)
        };
        let own = [("ssl.keystore.certificate.chain", &chain[..]), ("ssl.keystore.key", &key[..])];
        assert_eq!(with(&authority.pem, &own), Ok(1_000_000));
        // As in Java, a server certificate that is itself in the truststore is trusted.
        assert_eq!(with(&certificate, &own), Ok(1_000_000));
        let unknown = with(&other.pem, &own).unwrap_err();
        assert!(unknown.contains("ssl.truststore.location"), "{unknown}");
        assert!(with(&authority.pem, &[]).is_err(), "a client without a certificate");
        let (chain, key) = other.sign("client");
        let strange =
            [("ssl.keystore.certificate.chain", &chain[..]), ("ssl.keystore.key", &key[..])];
        assert!(with(&authority.pem, &strange).is_err(), "a client of another authority");
    }

    #[test]
    fn host_name_is_verified_unless_endpoint_identification_is_disabled() {
        let authority = Authority::new();
        let (config, _) = server(&authority, "broker.example");
        let (chain, key) = authority.sign("client");
        let mut properties = vec![
            ("security.protocol", "SSL"),
            ("ssl.truststore.certificates", &authority.pem[..]),
            ("ssl.keystore.certificate.chain", &chain[..]),
            ("ssl.keystore.key", &key[..]),
        ];
        let why = echo(Arc::clone(&config), &properties).unwrap_err();
        assert!(why.contains("broker.example"), "{why}");
        properties.push(("ssl.endpoint.identification.algorithm", ""));
        assert_eq!(echo(config, &properties), Ok(1_000_000));
    }
}
