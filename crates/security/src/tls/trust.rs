//! Validation of a peer's certificate chain against a trust store.
//!
//! webpki validates ordinary chains. Java also accepts three kinds of leaf that webpki rejects: X.509 version
//! 1, a CA certificate, and one whose only extended key usage is "any". Their paths are validated here, and
//! fail on any constraint that this module does not evaluate. Source: RFC 5280 section 6; the JDK's
//! `PKIXValidator` and `EndEntityChecker`.

use std::collections::BTreeSet;
use std::sync::{Arc, LazyLock};

use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::crypto::CryptoProvider;
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::{CertificateDer, SignatureVerificationAlgorithm, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{CertificateError, DistinguishedName, Error, RootCertStore};
use x509_parser::prelude::{FromDer, GeneralName, ParsedExtension, X509Certificate, X509Version};

use super::der::Element;
use super::store_format::StoreError;

/// The cryptography of all TLS connections.
pub(super) static PROVIDER: LazyLock<Arc<CryptoProvider>> = LazyLock::new(|| Arc::new(default_provider()));

/// Maximum number of certificates that a peer may send after its own. Java's limit is 10 in total.
const INTERMEDIATE_COUNT_MAX: usize = 9;

/// The role of the peer whose certificate is validated.
#[derive(Clone, Copy)]
pub(super) enum Role {
    Client,
    Server,
}

/// A set of trusted certificates.
#[derive(Debug)]
pub(super) struct TrustStore {
    certificates: BTreeSet<Vec<u8>>,
    /// The certificates that may issue others.
    roots: Arc<RootCertStore>,
    /// `None` if `roots` is empty.
    client_verifier: Option<Arc<dyn ClientCertVerifier>>,
    pub subjects: Vec<DistinguishedName>,
}

impl Default for TrustStore {
    fn default() -> Self {
        let roots = Arc::new(RootCertStore::empty());
        Self { certificates: BTreeSet::new(), roots, client_verifier: None, subjects: Vec::new() }
    }
}

impl TrustStore {
    /// Errors: `certificates` contains no valid certificate.
    pub fn new(certificates: Vec<CertificateDer<'static>>) -> Result<Self, StoreError> {
        let (mut store, mut roots) = (Self::default(), RootCertStore::empty());
        for der in certificates {
            // Public bundles contain malformed certificates. Skipping one can only reduce trust.
            let Ok(certificate) = parse_certificate(&der) else { continue };
            if is_trust_anchor(&certificate) {
                roots.add_parsable_certificates([der.clone()]);
            }
            store.subjects.push(certificate.subject().as_raw().to_vec().into());
            store.certificates.insert(der.to_vec());
        }
        if store.certificates.is_empty() {
            return Err(StoreError::invalid(
                "the trust store contains no trusted certificate; add one with `keytool -importcert`, or use \
                 a PEM file (`openssl pkcs12 -nokeys` does not mark certificates as trusted)",
            ));
        }
        store.roots = Arc::new(roots);
        let builder = WebPkiClientVerifier::builder_with_provider(Arc::clone(&store.roots), PROVIDER.clone());
        store.client_verifier = builder.build().ok();
        Ok(store)
    }

    /// Checks that `leaf` is trusted for `role` at `now`. The host name is not checked.
    pub fn verify(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        role: Role,
        now: UnixTime,
    ) -> Result<(), Error> {
        let certificate = parse_certificate(leaf)?;
        check_validity(&certificate, now)?;
        check_usage(&certificate, role)?;
        if self.certificates.contains(leaf.as_ref()) {
            return Ok(());
        }
        if intermediates.len() > INTERMEDIATE_COUNT_MAX {
            return Err(CertificateError::UnknownIssuer.into());
        }
        // webpki applies name constraints only to alternative names, but a host name falls back to the CN.
        if !has_dns_name(&certificate) && self.has_name_constraints(&certificate, intermediates) {
            return Err(CertificateError::UnhandledCriticalExtension.into());
        }
        let has_any_usage = matches!(certificate.extended_key_usage(), Ok(Some(usage)) if usage.value.any);
        if certificate.version() == X509Version::V1 || certificate.is_ca() || has_any_usage {
            return Ok(self.verify_path(certificate, intermediates, now)?);
        }
        match (role, &self.client_verifier) {
            (_, None) => Err(CertificateError::UnknownIssuer.into()),
            (Role::Client, Some(verifier)) => verifier.verify_client_cert(leaf, intermediates, now).map(drop),
            (Role::Server, Some(_)) => {
                let (leaf, algorithms) = (ParsedCertificate::try_from(leaf)?, all_algorithms());
                verify_server_cert_signed_by_trust_anchor(&leaf, &self.roots, intermediates, now, algorithms)
            }
        }
    }

    /// Returns `true` if one of the intermediates, or a root that the chain names as an issuer, has name
    /// constraints.
    fn has_name_constraints(&self, leaf: &X509Certificate<'_>, intermediates: &[CertificateDer<'_>]) -> bool {
        let is_constrained = |certificate: &X509Certificate<'_>| {
            let issuer = Element::parse(certificate.issuer().as_raw()).map(|name| name.content);
            let mut roots = self.roots.roots.iter().filter(|root| issuer == Some(root.subject.as_ref()));
            !matches!(certificate.name_constraints(), Ok(None))
                || roots.any(|root| root.name_constraints.is_some())
        };
        is_constrained(leaf)
            || intermediates.iter().any(|der| parse_certificate(der).map_or(true, |it| is_constrained(&it)))
    }

    /// Follows the issuers of `leaf` to a root. Each intermediate is tried as issuer at most once, which
    /// bounds the number of signature checks.
    fn verify_path<'a>(
        &self,
        leaf: X509Certificate<'a>,
        intermediates: &'a [CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), CertificateError> {
        let mut unused: Vec<_> = intermediates.iter().filter_map(|der| parse_certificate(der).ok()).collect();
        let (mut current, mut intermediate_count) = (leaf, 0);
        loop {
            check_extensions(&current)?;
            let issuer_name = Element::parse(current.issuer().as_raw()).map(|name| name.content);
            let mut roots = self.roots.roots.iter();
            if roots.any(|root| {
                issuer_name == Some(root.subject.as_ref())
                    && root.name_constraints.is_none()
                    && is_signed_by(&current, &root.subject_public_key_info)
            }) {
                return Ok(());
            }
            let index = unused.iter().position(|other| other.subject().as_raw() == current.issuer().as_raw());
            let issuer = unused.remove(index.ok_or(CertificateError::UnknownIssuer)?);
            if !may_issue(&issuer, intermediate_count) {
                return Err(CertificateError::UnknownIssuer);
            }
            if !Element::parse(issuer.public_key().raw).is_some_and(|key| is_signed_by(&current, key.content))
            {
                return Err(CertificateError::BadSignature);
            }
            check_validity(&issuer, now)?;
            (current, intermediate_count) = (issuer, intermediate_count + 1);
        }
    }
}

pub(super) fn parse_certificate(der: &[u8]) -> Result<X509Certificate<'_>, CertificateError> {
    match X509Certificate::from_der(der) {
        Ok(([], certificate)) => Ok(certificate),
        _ => Err(CertificateError::BadEncoding),
    }
}

/// Returns `true` if one of `algorithms` verifies `signature`. `key_info` is the content of a
/// `SubjectPublicKeyInfo`.
pub(super) fn is_valid_signature(
    algorithms: impl IntoIterator<Item = &'static dyn SignatureVerificationAlgorithm>,
    key_info: &[u8],
    message: &[u8],
    signature: &[u8],
) -> bool {
    let Some(key_type) = Element::parse(key_info) else { return false };
    let bit_string = Element::parse(&key_info[key_type.encoded.len()..]);
    let Some([0, key @ ..]) = bit_string.map(|bits| bits.content) else { return false };
    algorithms.into_iter().any(|algorithm| {
        algorithm.public_key_alg_id().as_ref() == key_type.content
            && algorithm.verify_signature(key, message, signature).is_ok()
    })
}

fn is_signed_by(certificate: &X509Certificate<'_>, key_info: &[u8]) -> bool {
    let signed: &[u8] = certificate.tbs_certificate.as_ref();
    // The signed part names the algorithm after the optional version and the serial number.
    let fields = Element::parse(signed).and_then(|signed| signed.children()).unwrap_or_default();
    let Some(id) = fields.iter().find(|field| field.tag == super::der::SEQUENCE) else { return false };
    let algorithms = all_algorithms().iter().copied().filter(|a| a.signature_alg_id().as_ref() == id.content);
    is_valid_signature(algorithms, key_info, signed, &certificate.signature_value.data)
}

fn all_algorithms() -> &'static [&'static dyn SignatureVerificationAlgorithm] {
    PROVIDER.signature_verification_algorithms.all
}

/// Returns `true` if a trusted certificate may issue others. A trusted leaf may not.
fn is_trust_anchor(certificate: &X509Certificate<'_>) -> bool {
    let is_self_issued = certificate.subject().as_raw() == certificate.issuer().as_raw();
    may_issue(certificate, 0) || (certificate.version() == X509Version::V1 && is_self_issued)
}

/// Returns `true` if `certificate` is a CA that allows `intermediate_count` other CAs below itself.
fn may_issue(certificate: &X509Certificate<'_>, intermediate_count: u32) -> bool {
    let (Ok(Some(constraints)), Ok(usage)) = (certificate.basic_constraints(), certificate.key_usage())
    else {
        return false;
    };
    constraints.value.ca
        && constraints.value.path_len_constraint.is_none_or(|count_max| intermediate_count <= count_max)
        && usage.is_none_or(|usage| usage.value.key_cert_sign())
}

fn check_validity(certificate: &X509Certificate<'_>, now: UnixTime) -> Result<(), CertificateError> {
    match i64::try_from(now.as_secs()).unwrap_or(i64::MAX) {
        now if now < certificate.validity().not_before.timestamp() => Err(CertificateError::NotValidYet),
        now if now > certificate.validity().not_after.timestamp() => Err(CertificateError::Expired),
        _ => Ok(()),
    }
}

fn check_usage(leaf: &X509Certificate<'_>, role: Role) -> Result<(), CertificateError> {
    let (Ok(usage), Ok(extended)) = (leaf.key_usage(), leaf.extended_key_usage()) else {
        return Err(CertificateError::BadEncoding);
    };
    let allows_role = extended.is_none_or(|extended| match role {
        Role::Client => extended.value.any || extended.value.client_auth,
        Role::Server => extended.value.any || extended.value.server_auth,
    });
    let may_sign = usage.is_none_or(|usage| usage.value.digital_signature());
    if allows_role && may_sign { Ok(()) } else { Err(CertificateError::InvalidPurpose) }
}

/// Rejects the constraints that `verify_path` does not evaluate.
fn check_extensions(certificate: &X509Certificate<'_>) -> Result<(), CertificateError> {
    let is_handled = certificate.extensions().iter().all(|extension| match extension.parsed_extension() {
        ParsedExtension::BasicConstraints(_)
        | ParsedExtension::KeyUsage(_)
        | ParsedExtension::ExtendedKeyUsage(_)
        | ParsedExtension::SubjectAlternativeName(_) => true,
        ParsedExtension::NameConstraints(_) | ParsedExtension::ParseError { .. } => false,
        _ => !extension.critical,
    });
    if is_handled { Ok(()) } else { Err(CertificateError::UnhandledCriticalExtension) }
}

fn has_dns_name(certificate: &X509Certificate<'_>) -> bool {
    let names = certificate.subject_alternative_name().ok().flatten();
    names.is_some_and(|it| it.value.general_names.iter().any(|name| matches!(name, GeneralName::DNSName(_))))
}
