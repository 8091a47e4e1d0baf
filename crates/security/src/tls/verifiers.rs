//! The adapters through which rustls uses a [`TrustStore`] and a key store. Its own implementations parse
//! certificates with webpki, which rejects X.509 version 1.

use std::sync::Arc;

use rustls::client::ResolvesClientCert;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::verify_tls13_signature_with_raw_key;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};

use super::der::Element;
use super::host_name;
use super::trust::{PROVIDER, Role, TrustStore, is_valid_signature, parse_certificate};

/// Maximum size in bytes of the issuer names that a server sends. Java rejects messages over 32 KiB.
const ISSUER_HINTS_SIZE_MAX: usize = 24 << 10;

/// A client's check of the server's certificate.
#[derive(Debug)]
pub(super) struct ServerVerifier {
    pub trust_store: Arc<TrustStore>,
    pub checks_host_name: bool,
}

/// A client's check that accepts any certificate.
#[derive(Debug)]
pub(super) struct AnyServer;

/// A server's check of the client's certificate.
#[derive(Debug)]
pub(super) struct ClientVerifier {
    pub trust_store: Arc<TrustStore>,
    pub is_required: bool,
}

/// The choice among the entries of a key store.
#[derive(Debug)]
pub(super) struct KeySelector(pub Vec<Arc<CertifiedKey>>);

/// Defines the methods that both verifier traits have.
macro_rules! handshake_signature_methods {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            verify_tls12_signature(message, certificate, signature)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            let certificate = parse_certificate(certificate)?;
            let key = certificate.public_key().raw.into();
            let algorithms = &PROVIDER.signature_verification_algorithms;
            verify_tls13_signature_with_raw_key(message, &key, signature, algorithms)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            PROVIDER.signature_verification_algorithms.supported_schemes()
        }
    };
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.trust_store.verify(leaf, intermediates, Role::Server, now)?;
        if self.checks_host_name && !host_name::matches(&parse_certificate(leaf)?, server) {
            return Err(CertificateError::NotValidForName.into());
        }
        Ok(ServerCertVerified::assertion())
    }

    handshake_signature_methods!();
}

impl ServerCertVerifier for AnyServer {
    fn verify_server_cert(
        &self,
        _leaf: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _server: &ServerName<'_>,
        _ocsp_response: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    handshake_signature_methods!();
}

impl ClientCertVerifier for ClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.is_required
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        let subjects = &self.trust_store.subjects;
        let size: usize = subjects.iter().map(|subject| subject.as_ref().len() + 2).sum();
        // An empty list lets the client choose any certificate.
        if size <= ISSUER_HINTS_SIZE_MAX { subjects } else { &[] }
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.trust_store.verify(leaf, intermediates, Role::Client, now)?;
        Ok(ClientCertVerified::assertion())
    }

    handshake_signature_methods!();
}

impl ResolvesServerCert for KeySelector {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        self.0.iter().find(|entry| entry.key.choose_scheme(hello.signature_schemes()).is_some()).cloned()
    }
}

impl ResolvesClientCert for KeySelector {
    /// Sends no certificate if the server lists none of its issuers, as Java does. A server that only
    /// requests a certificate then accepts the client as anonymous.
    fn resolve(&self, issuers: &[&[u8]], schemes: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        let is_listed = |der: &CertificateDer<'_>| {
            parse_certificate(der).is_ok_and(|certificate| {
                issuers.contains(&certificate.issuer().as_raw())
                    || issuers.contains(&certificate.subject().as_raw())
            })
        };
        let mut usable = self.0.iter().filter(|entry| entry.key.choose_scheme(schemes).is_some());
        usable.find(|entry| issuers.is_empty() || entry.cert.iter().any(is_listed)).cloned()
    }

    fn has_certs(&self) -> bool {
        !self.0.is_empty()
    }
}

fn verify_tls12_signature(
    message: &[u8],
    certificate: &CertificateDer<'_>,
    signature: &DigitallySignedStruct,
) -> Result<HandshakeSignatureValid, Error> {
    let certificate = parse_certificate(certificate)?;
    let key_info = Element::parse(certificate.public_key().raw).ok_or(CertificateError::BadEncoding)?;
    let algorithms = PROVIDER.signature_verification_algorithms.mapping.iter();
    let algorithms = algorithms.filter(|(scheme, _)| *scheme == signature.scheme).flat_map(|(_, all)| *all);
    if is_valid_signature(algorithms.copied(), key_info.content, message, signature.signature()) {
        Ok(HandshakeSignatureValid::assertion())
    } else {
        Err(CertificateError::BadSignature.into())
    }
}
