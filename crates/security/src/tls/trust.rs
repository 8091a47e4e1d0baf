//! Validation of a peer's certificate chain against a trust store (docs/design/security.md#tls).
//!
//! Source: RFC 5280 section 6; the JDK's `PKIXValidator` and `EndEntityChecker`.

mod name_constraints;
mod policies;

use std::collections::{BTreeMap, BTreeSet};

use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::{CertificateError, DistinguishedName};
use x509_parser::oid_registry as oids;
use x509_parser::prelude::{FromDer, ParsedExtension, X509Certificate, X509Version};

use super::name::CanonicalName;
use super::signature::PublicKey;
use super::store_format::StoreError;
use super::violation;

/// Maximum number of certificates that a peer may send after its own. Java's limit is 10 in total.
const INTERMEDIATE_COUNT_MAX: usize = 9;
/// Maximum number of signature checks for one chain. Certificates that name each other as issuers form
/// exponentially many paths.
const SIGNATURE_COUNT_MAX: usize = 32;

/// The role of the peer whose certificate is validated.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    Client,
    Server,
}

/// A set of trusted certificates.
#[derive(Debug, Default)]
pub(super) struct TrustStore {
    by_subject: BTreeMap<CanonicalName, BTreeSet<Vec<u8>>>,
    pub subjects: Vec<DistinguishedName>,
    /// `true` if the trust anchor of a client must pass the checks of any other CA in its chain. Java uses
    /// only its name and its key.
    pub is_strict: bool,
}

/// The trusted certificates on which the chain of a connected peer may depend.
#[derive(Debug, Default)]
pub struct TrustAnchors(BTreeSet<(CanonicalName, Vec<u8>)>);

impl TrustStore {
    /// Errors: `certificates` contains no valid certificate.
    pub fn new(certificates: Vec<CertificateDer<'static>>) -> Result<Self, StoreError> {
        let mut store = Self::default();
        for der in certificates {
            // Public bundles contain malformed certificates. Skipping one can only reduce trust.
            let Ok(certificate) = Certificate::parse(&der) else { continue };
            store.subjects.push(certificate.x509.subject().as_raw().to_vec().into());
            store.by_subject.entry(certificate.subject).or_default().insert(der.to_vec());
        }

        if store.subjects.is_empty() {
            return Err(StoreError::invalid(
                "the trust store contains no trusted certificate; add one with `keytool -importcert`, or use \
                 a PEM file (`openssl pkcs12 -nokeys` does not mark certificates as trusted)",
            ));
        }
        Ok(store)
    }

    /// Checks that `leaf` is trusted for `role` at `now`. The host name is not checked.
    pub fn verify(
        &self,
        leaf: &[u8],
        intermediates: &[CertificateDer<'_>],
        role: Role,
        now: UnixTime,
    ) -> Result<(), CertificateError> {
        let der = leaf;
        let leaf = Certificate::parse(leaf)?;
        check_validity(&leaf.x509, now)?;

        // A leaf that is itself in the trust store needs no chain.
        if self.contains(&leaf.subject, der) {
            return Ok(());
        }

        check_usage(&leaf.x509, role)?;
        if intermediates.len() > INTERMEDIATE_COUNT_MAX {
            return Err(violation("the chain has more than 10 certificates"));
        }

        let intermediates: Vec<_> =
            intermediates.iter().filter_map(|der| Certificate::parse(der).ok()).collect();
        let mut search =
            Search { store: self, intermediates: &intermediates, role, now, signature_count: 0, error: None };
        if search.extend(&mut vec![&leaf]) {
            return Ok(());
        }
        Err(search.error.unwrap_or(CertificateError::UnknownIssuer))
    }

    /// Returns the trusted certificates that a validated `chain` names: as its leaf, or as an issuer.
    pub fn anchors_of(&self, chain: &[CertificateDer<'_>]) -> TrustAnchors {
        let mut anchors = BTreeSet::new();
        for der in chain.iter().take(1 + INTERMEDIATE_COUNT_MAX) {
            let Ok(Certificate { subject, issuer, .. }) = Certificate::parse(der) else { continue };
            if self.contains(&subject, der) {
                anchors.insert((subject, der.to_vec()));
            }
            for trusted in self.by_subject.get(&issuer).into_iter().flatten() {
                anchors.insert((issuer.clone(), trusted.clone()));
            }
        }
        TrustAnchors(anchors)
    }

    /// Returns `true` if this store has all of `anchors`.
    pub fn has_all(&self, anchors: &TrustAnchors) -> bool {
        anchors.0.iter().all(|(subject, der)| self.contains(subject, der))
    }

    fn contains(&self, subject: &CanonicalName, der: &[u8]) -> bool {
        self.by_subject.get(subject).is_some_and(|trusted| trusted.contains(der))
    }

    /// Returns the trusted certificates.
    pub fn certificates(&self) -> impl Iterator<Item = Certificate<'_>> {
        self.by_subject.values().flatten().filter_map(|der| Certificate::parse(der).ok())
    }

    /// Returns the trusted certificates with this subject.
    pub fn named(&self, subject: &CanonicalName) -> impl Iterator<Item = Certificate<'_>> + use<'_> {
        self.by_subject.get(subject).into_iter().flatten().filter_map(|der| Certificate::parse(der).ok())
    }
}

/// A certificate, with its names in the form in which they are compared.
pub(super) struct Certificate<'a> {
    pub x509: X509Certificate<'a>,
    pub subject: CanonicalName,
    pub issuer: CanonicalName,
}

impl<'a> Certificate<'a> {
    pub fn parse(der: &'a [u8]) -> Result<Self, CertificateError> {
        let x509 = parse_certificate(der)?;
        let names =
            CanonicalName::parse(x509.subject().as_raw()).zip(CanonicalName::parse(x509.issuer().as_raw()));
        let (subject, issuer) = names.ok_or(CertificateError::BadEncoding)?;
        Ok(Self { x509, subject, issuer })
    }

    pub fn is_self_issued(&self) -> bool {
        self.subject == self.issuer
    }

    /// Returns `true` if the certificate may issue others once it is trusted. A trusted leaf may not.
    pub fn is_trust_anchor(&self) -> bool {
        self.may_issue(0) || (self.x509.version() == X509Version::V1 && self.is_self_issued())
    }

    /// Returns `true` if this is a CA that allows `intermediate_count` other CAs below itself.
    fn may_issue(&self, intermediate_count: usize) -> bool {
        let (Ok(Some(constraints)), Ok(usage)) = (self.x509.basic_constraints(), self.x509.key_usage())
        else {
            return false;
        };
        constraints.value.ca
            && constraints.value.path_len_constraint.is_none_or(|max| intermediate_count <= max as usize)
            && usage.is_none_or(|usage| usage.value.key_cert_sign())
    }

    fn extensions(&self) -> impl Iterator<Item = &ParsedExtension<'a>> {
        self.x509.extensions().iter().map(|extension| extension.parsed_extension())
    }
}

/// The depth-first search for a valid path from a leaf to a trust anchor.
struct Search<'a> {
    store: &'a TrustStore,
    intermediates: &'a [Certificate<'a>],
    role: Role,
    now: UnixTime,
    signature_count: usize,
    /// The reason that the last complete path was invalid, or else that the first issuer was rejected.
    error: Option<CertificateError>,
}

impl<'a> Search<'a> {
    /// Returns `true` if `path`, which starts with the leaf, can be extended to a valid path.
    fn extend(&mut self, path: &mut Vec<&'a Certificate<'a>>) -> bool {
        let last = path[path.len() - 1];

        // Self-issued certificates do not count against the path length that a CA allows.
        let intermediate_count = path[1..].iter().filter(|link| !link.is_self_issued()).count();

        // The path is complete if a trust anchor has signed its last certificate.
        for anchor in self.store.named(&last.issuer).filter(Certificate::is_trust_anchor) {
            if self.is_signed_by(last, &anchor) {
                let checked = check_path(path, &anchor, self.role, self.now);
                match checked.and_then(|()| self.check_anchor(&anchor, intermediate_count)) {
                    Ok(()) => return true,
                    Err(error) => self.error = Some(error),
                }
            }
        }

        // Otherwise each sent certificate that could have issued the last one is tried in turn.
        for issuer in self.intermediates {
            if issuer.subject == last.issuer
                && !path.iter().any(|link| std::ptr::eq(*link, issuer))
                && issuer.may_issue(intermediate_count)
                && self.is_signed_by(last, issuer)
            {
                path.push(issuer);
                if self.extend(path) {
                    return true;
                }
                path.pop();
            }
        }

        false
    }

    /// Checks the dates, the extensions and the path length of a client's trust anchor, if the store is
    /// strict. Version 1 has no path length.
    fn check_anchor(
        &self,
        anchor: &Certificate<'_>,
        intermediate_count: usize,
    ) -> Result<(), CertificateError> {
        if !self.store.is_strict || self.role != Role::Client {
            return Ok(());
        }

        check_validity(&anchor.x509, self.now)?;
        check_extensions(&anchor.x509)?;
        if anchor.x509.version() != X509Version::V1 && !anchor.may_issue(intermediate_count) {
            return Err(violation("the chain is longer than its trusted CA allows"));
        }
        Ok(())
    }

    /// Returns `true` if `issuer` has signed `certificate`. After [`SIGNATURE_COUNT_MAX`] checks it returns
    /// `false`, which ends the search.
    fn is_signed_by(&mut self, certificate: &Certificate<'_>, issuer: &Certificate<'_>) -> bool {
        self.signature_count += 1;
        if self.signature_count > SIGNATURE_COUNT_MAX {
            return false;
        }

        let key = PublicKey::parse(issuer.x509.public_key().raw);
        let result = key.and_then(|key| key.verify_certificate(&certificate.x509));
        match result {
            Ok(()) => true,
            Err(error) => {
                self.error.get_or_insert(error);
                false
            }
        }
    }
}

/// Checks a path whose signatures are valid. It starts with the leaf, and does not contain `anchor`.
fn check_path(
    path: &[&Certificate<'_>],
    anchor: &Certificate<'_>,
    role: Role,
    now: UnixTime,
) -> Result<(), CertificateError> {
    for certificate in path {
        check_validity(&certificate.x509, now)?;
        check_extensions(&certificate.x509)?;
    }

    // The name constraints of each CA apply to all certificates below it. Java ignores those of the anchor,
    // which would then allow more names than it states.
    for (index, issuer) in path.iter().copied().chain([anchor]).enumerate().skip(1) {
        name_constraints::check(issuer, &path[..index], role)?;
    }
    policies::check(path)
}

pub(super) fn parse_certificate(der: &[u8]) -> Result<X509Certificate<'_>, CertificateError> {
    match X509Certificate::from_der(der) {
        Ok(([], certificate)) => Ok(certificate),
        _ => Err(CertificateError::BadEncoding),
    }
}

pub(super) fn check_validity(
    certificate: &X509Certificate<'_>,
    now: UnixTime,
) -> Result<(), CertificateError> {
    match i64::try_from(now.as_secs()).unwrap_or(i64::MAX) {
        now if now < certificate.validity().not_before.timestamp() => Err(CertificateError::NotValidYet),
        now if now > certificate.validity().not_after.timestamp() => Err(CertificateError::Expired),
        _ => Ok(()),
    }
}

/// Checks the purposes of a leaf. The extended key usage of a CA has no meaning in RFC 5280 or in Java.
fn check_usage(leaf: &X509Certificate<'_>, role: Role) -> Result<(), CertificateError> {
    let is_client = role == Role::Client;
    let is_allowed = leaf.extensions().iter().all(|extension| match extension.parsed_extension() {
        ParsedExtension::KeyUsage(usage) => usage.digital_signature(),
        ParsedExtension::ExtendedKeyUsage(usage) => {
            usage.any || if is_client { usage.client_auth } else { usage.server_auth }
        }
        ParsedExtension::NSCertType(kind) if is_client => kind.ssl_client(),
        ParsedExtension::NSCertType(kind) => kind.ssl_server(),
        _ => true,
    });

    if is_allowed { Ok(()) } else { Err(CertificateError::InvalidPurpose) }
}

/// Checks the extensions of a certificate. The other checks read only parsed extensions, so they would take a
/// malformed restriction for a missing one.
///
/// Errors: any extension is repeated, one in `evaluated` is malformed, or one outside it is critical. The
/// Netscape certificate type is outside it, so it is accepted only if it is not critical.
fn check_extensions(certificate: &X509Certificate<'_>) -> Result<(), CertificateError> {
    let evaluated = [
        oids::OID_X509_EXT_BASIC_CONSTRAINTS,
        oids::OID_X509_EXT_CERTIFICATE_POLICIES,
        oids::OID_X509_EXT_EXTENDED_KEY_USAGE,
        oids::OID_X509_EXT_INHIBIT_ANY_POLICY,
        oids::OID_X509_EXT_KEY_USAGE,
        oids::OID_X509_EXT_NAME_CONSTRAINTS,
        oids::OID_X509_EXT_POLICY_CONSTRAINTS,
        oids::OID_X509_EXT_POLICY_MAPPINGS,
        oids::OID_X509_EXT_SUBJECT_ALT_NAME,
    ];

    for extension in certificate.extensions_map().map_err(|_| CertificateError::BadEncoding)?.values() {
        match (evaluated.contains(&extension.oid), extension.parsed_extension()) {
            // Malformed policies that are not critical count as missing, which never makes a path more valid.
            (true, _) if extension.oid == oids::OID_X509_EXT_CERTIFICATE_POLICIES && !extension.critical => {}
            (true, ParsedExtension::ParseError { .. } | ParsedExtension::UnsupportedExtension { .. }) => {
                return Err(CertificateError::BadEncoding);
            }
            (false, _) if extension.critical => return Err(CertificateError::UnhandledCriticalExtension),
            _ => {}
        }
    }
    Ok(())
}
