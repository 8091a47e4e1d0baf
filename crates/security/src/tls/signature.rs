//! Signatures of certificates and of handshakes.
//!
//! rustls knows each algorithm by one fixed encoding. That excludes RSASSA-PSS with other parameters, and
//! keys that are restricted to it, so RSA is handled here. Source: RFC 4055; RFC 8446 section 4.2.3.

use std::sync::{Arc, LazyLock};

use aws_lc_rs::digest::{self, SHA3_256, SHA3_384, SHA3_512, SHA224, SHA256, SHA384, SHA512, SHA512_256};
use aws_lc_rs::rsa::KeySize;
use aws_lc_rs::signature::{RsaParameters, RsaPssSaltLength, RsaSignaturePadding, VerificationAlgorithm};
use rustls::crypto::CryptoProvider;
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::crypto::aws_lc_rs::sign::any_supported_type;
use rustls::pki_types::{PrivateKeyDer, PrivatePkcs1KeyDer, SignatureVerificationAlgorithm};
use rustls::sign::{Signer, SigningKey};
use rustls::{CertificateError, Error, ProtocolVersion, SignatureAlgorithm, SignatureScheme};
use x509_parser::prelude::X509Certificate;

use super::der::{CONTEXT_0, Element, SEQUENCE};
use super::violation;

/// The cryptography of all TLS connections.
pub(super) static PROVIDER: LazyLock<Arc<CryptoProvider>> = LazyLock::new(|| Arc::new(default_provider()));

const RSA: &str = "1.2.840.113549.1.1.1";
const MGF1: &str = "1.2.840.113549.1.1.8";
const RSASSA_PSS: &str = "1.2.840.113549.1.1.10";
const RSA_KEY_BITS_MIN: u32 = 2048;

/// The digests for RSA: the OID of each, and the OID of its signature with PKCS#1 padding.
static DIGESTS: [(&digest::Algorithm, &str, &str); 8] = [
    (&SHA256, "2.16.840.1.101.3.4.2.1", "1.2.840.113549.1.1.11"),
    (&SHA384, "2.16.840.1.101.3.4.2.2", "1.2.840.113549.1.1.12"),
    (&SHA512, "2.16.840.1.101.3.4.2.3", "1.2.840.113549.1.1.13"),
    (&SHA224, "2.16.840.1.101.3.4.2.4", "1.2.840.113549.1.1.14"),
    (&SHA512_256, "2.16.840.1.101.3.4.2.6", "1.2.840.113549.1.1.16"),
    (&SHA3_256, "2.16.840.1.101.3.4.2.8", "2.16.840.1.101.3.4.3.14"),
    (&SHA3_384, "2.16.840.1.101.3.4.2.9", "2.16.840.1.101.3.4.3.15"),
    (&SHA3_512, "2.16.840.1.101.3.4.2.10", "2.16.840.1.101.3.4.3.16"),
];

/// The schemes `rsa_pss_pss_*`, each with the scheme for ordinary RSA keys that computes the same signature.
static PSS_KEY_SCHEMES: [(SignatureScheme, SignatureScheme, &digest::Algorithm); 3] = [
    (SignatureScheme::Unknown(0x0809), SignatureScheme::RSA_PSS_SHA256, &SHA256),
    (SignatureScheme::Unknown(0x080a), SignatureScheme::RSA_PSS_SHA384, &SHA384),
    (SignatureScheme::Unknown(0x080b), SignatureScheme::RSA_PSS_SHA512, &SHA512),
];

/// The public key of a certificate.
pub(super) struct PublicKey<'a> {
    /// The `AlgorithmIdentifier`.
    algorithm: Element<'a>,
    bytes: &'a [u8],
}

impl<'a> PublicKey<'a> {
    /// Parses a `SubjectPublicKeyInfo`.
    pub fn parse(key_info: &'a [u8]) -> Result<Self, CertificateError> {
        match Element::parse(key_info).and_then(|info| info.children()).as_deref() {
            Some(&[algorithm, Element { content: [0, bytes @ ..], .. }]) => Ok(Self { algorithm, bytes }),
            _ => Err(CertificateError::BadEncoding),
        }
    }

    /// Returns `true` if the key may only be used for RSASSA-PSS.
    pub fn is_pss(&self) -> bool {
        oid(&self.algorithm) == RSASSA_PSS
    }

    fn is_rsa(&self) -> bool {
        self.is_pss() || oid(&self.algorithm) == RSA
    }

    /// Returns `true` if signatures of this key can be verified.
    pub fn is_supported(&self) -> bool {
        if self.is_rsa() {
            return RsaParameters::public_modulus_len(self.bytes).is_ok_and(|bits| bits >= RSA_KEY_BITS_MIN);
        }
        all_algorithms().any(|algorithm| algorithm.public_key_alg_id().as_ref() == self.algorithm.content)
    }

    /// Returns `true` if this is the public half of `key`.
    pub fn belongs_to(&self, key: &dyn SigningKey) -> bool {
        key.public_key().is_none_or(|own| PublicKey::parse(&own).is_ok_and(|own| own.bytes == self.bytes))
    }

    /// Checks that this key has signed `certificate`.
    pub fn verify_certificate(&self, certificate: &X509Certificate<'_>) -> Result<(), CertificateError> {
        let signed = certificate.tbs_certificate.as_ref();
        let signature = &*certificate.signature_value.data;
        if !has_supported_signature(certificate) {
            return Err(violation("a signature algorithm, such as SHA-1 or DSA, is not supported"));
        }
        if !self.is_supported() {
            return Err(violation("an issuer's key, such as RSA below 2048 bits, is not supported"));
        }

        let algorithm = signature_algorithm(certificate).ok_or(CertificateError::BadEncoding)?;
        let is_valid = match rsa_parameters(&algorithm) {
            Some(parameters) => self.is_rsa() && self.verifies_rsa(&parameters, signed, signature),
            None => {
                let named =
                    all_algorithms().filter(|known| is_same(&known.signature_alg_id(), algorithm.content));
                self.verifies(named, signed, signature)
            }
        };

        if is_valid { Ok(()) } else { Err(CertificateError::BadSignature) }
    }

    /// Checks the `signature` of a handshake. rustls has compared `scheme` with the cipher suite of TLS 1.2.
    pub fn verify_handshake(
        &self,
        version: ProtocolVersion,
        scheme: SignatureScheme,
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), CertificateError> {
        use SignatureScheme::{RSA_PKCS1_SHA256, RSA_PKCS1_SHA384, RSA_PKCS1_SHA512};
        let is_tls12 = version == ProtocolVersion::TLSv1_2;
        let is_valid = match PSS_KEY_SCHEMES.iter().find(|(own, ..)| *own == scheme) {
            // The schemes `rsa_pss_pss_*` are valid only for a key that is restricted to RSASSA-PSS.
            Some((.., digest)) => RsaParameters::get(RsaSignaturePadding::PSS, digest, KeySize::Rsa2048)
                .is_some_and(|parameters| self.is_pss() && self.verifies_rsa(parameters, message, signature)),

            // TLS 1.3 does not allow PKCS#1 padding in a handshake.
            None if !is_tls12 && matches!(scheme, RSA_PKCS1_SHA256 | RSA_PKCS1_SHA384 | RSA_PKCS1_SHA512) => {
                false
            }
            None => {
                let schemes = PROVIDER.signature_verification_algorithms.mapping.iter();
                let algorithms = schemes.filter(|(own, _)| *own == scheme).flat_map(|(_, all)| *all);
                // In TLS 1.3 a scheme also names the curve, which is that of its first algorithm.
                self.verifies(
                    algorithms.copied().take(if is_tls12 { usize::MAX } else { 1 }),
                    message,
                    signature,
                )
            }
        };

        if is_valid { Ok(()) } else { Err(CertificateError::BadSignature) }
    }

    fn verifies(
        &self,
        mut algorithms: impl Iterator<Item = &'static dyn SignatureVerificationAlgorithm>,
        message: &[u8],
        signature: &[u8],
    ) -> bool {
        algorithms.any(|algorithm| {
            is_same(&algorithm.public_key_alg_id(), self.algorithm.content)
                && algorithm.verify_signature(self.bytes, message, signature).is_ok()
        })
    }

    fn verifies_rsa(&self, parameters: &RsaParameters, message: &[u8], signature: &[u8]) -> bool {
        parameters.verify_sig(self.bytes, message, signature).is_ok()
    }
}

/// Returns the schemes that [`PublicKey::verify_handshake`] accepts.
pub(super) fn supported_schemes() -> Vec<SignatureScheme> {
    let mut schemes = PROVIDER.signature_verification_algorithms.supported_schemes();
    schemes.extend(PSS_KEY_SCHEMES.iter().map(|(scheme, ..)| *scheme));
    schemes
}

/// Returns `true` if the algorithm with which `certificate` is signed can be verified.
pub(super) fn has_supported_signature(certificate: &X509Certificate<'_>) -> bool {
    signature_algorithm(certificate).is_some_and(|algorithm| {
        rsa_parameters(&algorithm).is_some()
            || all_algorithms().any(|known| is_same(&known.signature_alg_id(), algorithm.content))
    })
}

/// Prepares a private key in PKCS#8, PKCS#1 or SEC1 form for signing. Returns `None` if it is not supported.
pub(super) fn signing_key(der: &[u8]) -> Option<Arc<dyn SigningKey>> {
    match Element::parse(der)?.children()?[..] {
        // rustls rejects a PKCS#8 key that is restricted to RSASSA-PSS, so it gets the PKCS#1 key inside.
        [_version, algorithm, key, ..] if algorithm.tag == SEQUENCE && oid(&algorithm) == RSASSA_PSS => {
            let key = any_supported_type(&PrivatePkcs1KeyDer::from(key.content).into()).ok()?;
            let digest = match algorithm.child(1) {
                Some(parameters) => Some(pss_parameters(&parameters)?.0),
                None => None,
            };
            Some(Arc::new(PssKey { key, digest }))
        }
        _ => any_supported_type(&PrivateKeyDer::try_from(der).ok()?).ok(),
    }
}

/// An RSA key that may only be used for RSASSA-PSS. rustls can negotiate its schemes in TLS 1.3 only.
#[derive(Debug)]
struct PssKey {
    key: Arc<dyn SigningKey>,
    /// The only digest that the key allows, if it names one.
    digest: Option<&'static digest::Algorithm>,
}

#[derive(Debug)]
struct PssSigner(Box<dyn Signer>, SignatureScheme);

impl SigningKey for PssKey {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        let mut allowed =
            PSS_KEY_SCHEMES.iter().filter(|(.., digest)| self.digest.is_none_or(|own| own == *digest));
        let &(scheme, equivalent, _) = allowed.find(|(scheme, ..)| offered.contains(scheme))?;
        Some(Box::new(PssSigner(self.key.choose_scheme(&[equivalent])?, scheme)))
    }

    fn public_key(&self) -> Option<rustls::pki_types::SubjectPublicKeyInfoDer<'_>> {
        self.key.public_key()
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        SignatureAlgorithm::RSA
    }
}

impl Signer for PssSigner {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, Error> {
        self.0.sign(message)
    }

    fn scheme(&self) -> SignatureScheme {
        self.1
    }
}

fn all_algorithms() -> impl Iterator<Item = &'static dyn SignatureVerificationAlgorithm> {
    PROVIDER.signature_verification_algorithms.all.iter().copied()
}

/// Compares the contents of two `AlgorithmIdentifier`s. Issuers differ in whether they write NULL parameters.
fn is_same(left: &[u8], right: &[u8]) -> bool {
    let [left, right] = [left, right].map(|content| content.strip_suffix(&[5, 0]).unwrap_or(content));
    left == right
}

/// Returns the OID of an `AlgorithmIdentifier`, or an empty string if it is malformed.
fn oid(algorithm: &Element<'_>) -> String {
    algorithm.child(0).map(|first| first.oid()).unwrap_or_default()
}

/// Returns the `AlgorithmIdentifier` in the signed part, which follows the version and the serial number.
fn signature_algorithm<'a>(certificate: &'a X509Certificate<'_>) -> Option<Element<'a>> {
    let fields = Element::parse(certificate.tbs_certificate.as_ref())?.children()?;
    fields.into_iter().find(|field| field.tag == SEQUENCE)
}

/// Returns the padding and the digest of an RSA signature algorithm, or `None` for any other or unsupported
/// algorithm.
fn rsa_parameters(algorithm: &Element<'_>) -> Option<RsaParameters> {
    let id = oid(algorithm);
    let (padding, (digest, salt)) = match DIGESTS.iter().find(|(.., signature)| *signature == id) {
        Some((digest, ..)) => (RsaSignaturePadding::PKCS1, (*digest, RsaPssSaltLength::Digest)),
        None if id == RSASSA_PSS => (RsaSignaturePadding::PSS, pss_parameters(&algorithm.child(1)?)?),
        None => return None,
    };
    Some(RsaParameters::get(padding, digest, KeySize::Rsa2048)?.copy_with_pss_salt_length(salt))
}

/// Parses `RSASSA-PSS-params` into the digest and the size of the salt. The mask must use the digest of the
/// message. A missing digest or mask stands for SHA-1, which is not supported.
fn pss_parameters(parameters: &Element<'_>) -> Option<(&'static digest::Algorithm, RsaPssSaltLength)> {
    const SALT_SIZE_DEFAULT: u16 = 20;
    let fields = parameters.children()?;
    let field = |number: u8| fields.iter().find(|field| field.tag == CONTEXT_0 + number)?.child(0);

    let digest = oid(&field(0)?);
    let mask = field(1)?;
    let salt_size = match field(2).map(|salt| salt.content) {
        None => SALT_SIZE_DEFAULT,
        Some(&[size]) => size.into(),
        Some(&[high, low]) => u16::from_be_bytes([high, low]),
        Some(_) => return None,
    };

    if oid(&mask) != MGF1 || oid(&mask.child(1)?) != digest {
        return None;
    }
    let (digest, ..) = DIGESTS.iter().find(|(_, id, _)| *id == digest)?;
    Some((digest, RsaPssSaltLength::Custom(salt_size)))
}
