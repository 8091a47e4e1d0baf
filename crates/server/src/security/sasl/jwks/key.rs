//! One public key of a key set. Its numbers are read as leniently as Kafka's library reads them, because
//! identity providers differ in padding, alphabet and leading zeros. Source: RFC 7518; RFC 8037.

use aws_lc_rs::signature::{self, RsaPublicKeyComponents, UnparsedPublicKey, VerificationAlgorithm};
use base64::Engine;
use base64::alphabet::URL_SAFE;
use base64::engine::GeneralPurpose;
use base64::engine::general_purpose::{NO_PAD, URL_SAFE_NO_PAD};
use serde_json::Value;

/// The values of `alg` that can be verified.
pub(super) const ALGORITHMS: [&str; 11] =
    ["RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "ES512", "ES256K", "EdDSA"];

pub(super) enum PublicKey {
    Rsa(RsaPublicKeyComponents<Vec<u8>>),
    /// A point, and the only algorithm of its curve.
    Curve(&'static str, UnparsedPublicKey<Vec<u8>>),
}

impl PublicKey {
    /// Returns `None` if the key is malformed, symmetric or of an unsupported type.
    pub(super) fn parse(jwk: &Value) -> Option<Self> {
        // A number is big-endian. Its leading zeros are removed, because providers differ in them.
        let number = |name| {
            let digits = decode(jwk.get(name)?.as_str()?)?;
            Some(digits.into_iter().skip_while(|digit| *digit == 0).collect::<Vec<_>>())
        };

        // An uncompressed point is the byte 4, and then both coordinates, each padded to `size` bytes.
        let point = |algorithm_name, algorithm: &'static dyn VerificationAlgorithm, size: usize| {
            let padded = |name| {
                let digits = number(name)?;
                Some([vec![0; size.checked_sub(digits.len())?], digits].concat())
            };
            let uncompressed = [vec![4], padded("x")?, padded("y")?].concat();
            Some(Self::Curve(algorithm_name, UnparsedPublicKey::new(algorithm, uncompressed)))
        };

        match (jwk["kty"].as_str()?, jwk["crv"].as_str()) {
            ("RSA", _) => Some(Self::Rsa(RsaPublicKeyComponents { n: number("n")?, e: number("e")? })),
            ("EC", Some("P-256")) => point("ES256", &signature::ECDSA_P256_SHA256_FIXED, 32),
            ("EC", Some("P-384")) => point("ES384", &signature::ECDSA_P384_SHA384_FIXED, 48),
            ("EC", Some("P-521")) => point("ES512", &signature::ECDSA_P521_SHA512_FIXED, 66),
            ("EC", Some("secp256k1")) => point("ES256K", &signature::ECDSA_P256K1_SHA256_FIXED, 32),
            ("OKP", Some("Ed25519")) => Some(Self::Curve(
                "EdDSA",
                UnparsedPublicKey::new(&signature::ED25519, decode(jwk["x"].as_str()?)?),
            )),
            _ => None,
        }
    }

    /// Returns `true` if `encoded` is this key's signature of `signed`, in Base64.
    pub(super) fn verifies(&self, algorithm: &str, signed: &str, encoded: &str) -> bool {
        let signed = signed.as_bytes();
        let Ok(decoded) = URL_SAFE_NO_PAD.decode(encoded) else {
            return false;
        };

        let parameters = match algorithm {
            "RS256" => Some(&signature::RSA_PKCS1_2048_8192_SHA256),
            "RS384" => Some(&signature::RSA_PKCS1_2048_8192_SHA384),
            "RS512" => Some(&signature::RSA_PKCS1_2048_8192_SHA512),
            "PS256" => Some(&signature::RSA_PSS_2048_8192_SHA256),
            "PS384" => Some(&signature::RSA_PSS_2048_8192_SHA384),
            "PS512" => Some(&signature::RSA_PSS_2048_8192_SHA512),
            _ => None,
        };

        match self {
            Self::Rsa(key) => {
                parameters.is_some_and(|parameters| key.verify(parameters, signed, &decoded).is_ok())
            }
            Self::Curve(own, key) => *own == algorithm && key.verify(signed, &decoded).is_ok(),
        }
    }
}

/// Decodes Base64 in either alphabet, with or without padding and line breaks.
fn decode(text: &str) -> Option<Vec<u8>> {
    let digits = text.replace('+', "-").replace('/', "_").replace(['=', ' ', '\r', '\n'], "");
    GeneralPurpose::new(&URL_SAFE, NO_PAD.with_decode_allow_trailing_bits(true)).decode(digits).ok()
}
