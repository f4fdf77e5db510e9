//! The certificate verifiers that rustls calls during a handshake.

use super::certificate::Certificate;
use super::host_name;
use super::rejected_peer::remember;
use super::rejection::{Rejection, WRONG_KEY, rejected};
use super::signature::PSS_KEY_SCHEMES;
use super::truststore::Truststore;
use super::usage::Role;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};
use std::sync::Arc;

fn verify_handshake(
    (message, certificate, signature): (&[u8], &[u8], &DigitallySignedStruct),
    is_tls_13: bool,
    algorithms: &WebPkiSupportedAlgorithms,
) -> Result<HandshakeSignatureValid, Error> {
    let key = Certificate::parse(certificate).ok_or(Rejection::Malformed)?.key;
    let signature = (signature.scheme, signature.signature());
    let proof = key.verify_handshake(signature, message, is_tls_13, algorithms);
    match proof.inspect_err(|_| remember(certificate)) {
        Ok(()) => Ok(HandshakeSignatureValid::assertion()),
        Err(_) => Err(rejected(WRONG_KEY.to_owned())),
    }
}

/// A client's verifier of server certificates.
#[derive(Debug)]
pub(crate) struct ServerVerifier {
    /// `None` means `enable.ssl.certificate.verification=false`: any certificate is accepted.
    pub(crate) truststore: Option<Arc<Truststore>>,
    pub(crate) verifies_host_name: bool,
    pub(crate) algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        _ocsp_response: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if let Some(truststore) = &self.truststore {
            let verified = truststore.verify(end_entity, intermediates, Role::Server);
            let verified = verified.inspect_err(|_| remember(end_entity))?;
            if self.verifies_host_name {
                host_name::verify(&verified, host, truststore.is_public)?;
            }
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_handshake((message, certificate, signature), false, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_handshake((message, certificate, signature), true, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

/// A listener's verifier of client certificates.
#[derive(Debug)]
pub(crate) struct ClientVerifier {
    pub(crate) truststore: Arc<Truststore>,
    pub(crate) is_required: bool,
}

impl ClientCertVerifier for ClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.is_required
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.truststore.subjects
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.truststore
            .verify(end_entity, intermediates, Role::Client)
            .inspect_err(|_| remember(end_entity))?;
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_handshake((message, certificate, signature), false, &self.truststore.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_handshake((message, certificate, signature), true, &self.truststore.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        let of_pss_keys = PSS_KEY_SCHEMES.map(|(scheme, _)| scheme);
        [&self.truststore.algorithms.supported_schemes()[..], &of_pss_keys].concat()
    }
}
