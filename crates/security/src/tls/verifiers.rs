//! The adapters through which rustls uses a [`TrustStore`] and a key store. Its own implementations parse
//! certificates with webpki, which rejects X.509 version 1.

use std::sync::Arc;

use rustls::client::ResolvesClientCert;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, ProtocolVersion, SignatureScheme,
};

use super::name::CanonicalName;
use super::signature::{PublicKey, supported_schemes};
use super::trust::{Certificate, Role, TrustStore, check_validity, parse_certificate};
use super::{host_name, rejection, server_name};

/// Maximum size in bytes of the issuer names that a server sends. Java rejects messages over 32 KiB.
const ISSUER_HINTS_SIZE_MAX: usize = 24 << 10;

/// A client's check of the server's certificate.
#[derive(Clone, Debug)]
pub(super) struct ServerVerifier {
    pub trust_store: Arc<TrustStore>,
    pub checks_host_name: bool,
    /// The server's host name, if rustls cannot represent it.
    pub host: Option<String>,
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
pub(super) struct KeySelector {
    pub keys: Vec<Arc<CertifiedKey>>,
    /// The name that the client has sent, if rustls cannot represent it.
    pub server_name: Option<String>,
}

impl KeySelector {
    pub fn new(keys: &[Arc<CertifiedKey>]) -> Arc<Self> {
        Arc::new(Self { keys: keys.to_vec(), server_name: None })
    }
}

/// Returns the first of the best `keys`: one for `server_name` before others, and then a valid one before an
/// expired one. Source: the JDK's `X509KeyManagerImpl`.
fn best_key(keys: &[&Arc<CertifiedKey>], server_name: Option<&str>) -> Option<Arc<CertifiedKey>> {
    let defects = |key: &&&Arc<CertifiedKey>| {
        let leaf = parse_certificate(&key.cert[0]).ok()?;
        let is_for_other_name = server_name.is_some_and(|name| !host_name::matches(&leaf, name));
        Some((is_for_other_name, check_validity(&leaf, UnixTime::now()).is_err()))
    };
    let best = if keys.len() > 1 { keys.iter().min_by_key(defects) } else { keys.first() };
    best.map(|key| Arc::clone(key))
}

/// Defines the methods that both verifier traits have.
macro_rules! handshake_signature_methods {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            // A client signs the whole handshake.
            verify_signature(ProtocolVersion::TLSv1_2, &server_name::restore(message), certificate, signature)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            verify_signature(ProtocolVersion::TLSv1_3, message, certificate, signature)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            supported_schemes()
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
        let host = self.host.as_deref().map_or_else(|| server.to_str(), Into::into);
        if self.checks_host_name && !host_name::matches(&parse_certificate(leaf)?, &host) {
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
        let result = self.trust_store.verify(leaf, intermediates, Role::Client, now);
        if result == Err(CertificateError::Expired) {
            let chain = [std::slice::from_ref(leaf), intermediates].concat();
            rejection::note_expired(&chain, &self.trust_store, now);
        }

        result?;
        Ok(ClientCertVerified::assertion())
    }

    handshake_signature_methods!();
}

impl ResolvesServerCert for KeySelector {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let usable =
            self.keys.iter().filter(|entry| entry.key.choose_scheme(hello.signature_schemes()).is_some());
        best_key(&usable.collect::<Vec<_>>(), self.server_name.as_deref().or(hello.server_name()))
    }
}

impl ResolvesClientCert for KeySelector {
    /// Sends no certificate if the server lists none of its issuers, as Java does. A server that only
    /// requests a certificate then accepts the client as anonymous.
    fn resolve(&self, issuers: &[&[u8]], schemes: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        let issuers: Vec<_> = issuers.iter().filter_map(|name| CanonicalName::parse(name)).collect();
        let is_listed = |der: &CertificateDer<'_>| {
            Certificate::parse(der).is_ok_and(|certificate| {
                issuers.contains(&certificate.issuer) || issuers.contains(&certificate.subject)
            })
        };

        let usable = self.keys.iter().filter(|entry| entry.key.choose_scheme(schemes).is_some());
        let listed = usable.filter(|entry| issuers.is_empty() || entry.cert.iter().any(is_listed));
        best_key(&listed.collect::<Vec<_>>(), None)
    }

    fn has_certs(&self) -> bool {
        !self.keys.is_empty()
    }
}

fn verify_signature(
    version: ProtocolVersion,
    message: &[u8],
    certificate: &CertificateDer<'_>,
    signature: &DigitallySignedStruct,
) -> Result<HandshakeSignatureValid, Error> {
    let certificate = parse_certificate(certificate)?;
    let key = PublicKey::parse(certificate.public_key().raw)?;
    key.verify_handshake(version, signature.scheme, message, signature.signature())?;
    Ok(HandshakeSignatureValid::assertion())
}
