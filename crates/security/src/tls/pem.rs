//! PEM text. Any white space may separate the lines, because a properties file joins continuation lines with
//! blanks. Source: Kafka `DefaultSslEngineFactory.PemParser`.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ottla_protocol::text::{Encoding, decode_lossy};
use rustls::pki_types::CertificateDer;
use zeroize::Zeroizing;

use super::der::Element;
use super::pkcs12;
use super::store_format::StoreError;

const BEGIN: &str = "-----BEGIN";
const DASHES: &str = "-----";

/// Returns the text of a PEM file. The lines between its blocks, such as the names that OpenSSL prints, may
/// have any encoding.
pub(super) fn text(bytes: &[u8]) -> Zeroizing<String> {
    Zeroizing::new(decode_lossy(bytes, Encoding::Utf8))
}

/// Returns `true` if `text` contains the start of a PEM block.
pub(super) fn is_pem(text: &str) -> bool {
    text.contains(BEGIN)
}

/// Returns the certificates of `text`, of which there is at least one.
pub(super) fn certificates(text: &str) -> Result<Vec<CertificateDer<'static>>, StoreError> {
    let certificates = blocks(text)?
        .into_iter()
        .filter(|(label, _)| ["CERTIFICATE", "X509 CERTIFICATE", "TRUSTED CERTIFICATE"].contains(&&**label))
        .map(|(_, body)| {
            // OpenSSL appends its trust settings to a trusted certificate. Java ignores them.
            let bytes = decode(body)?;
            Ok(CertificateDer::from(
                Element::parse(&bytes).map_or(&bytes[..], |element| element.encoded).to_vec(),
            ))
        })
        .collect::<Result<Vec<_>, StoreError>>()?;

    if certificates.is_empty() {
        return Err(StoreError::invalid("the PEM text contains no CERTIFICATE block"));
    }
    Ok(certificates)
}

/// Returns the only private key of `text`, in PKCS#8, PKCS#1 or SEC1 form.
pub(super) fn private_key(text: &str, password: Option<&str>) -> Result<Zeroizing<Vec<u8>>, StoreError> {
    let mut keys = blocks(text)?;
    keys.retain(|(label, _)| label.ends_with("PRIVATE KEY"));
    let [(label, body)] = &keys[..] else {
        let count = keys.len();
        return Err(StoreError::invalid(format!("the PEM text must contain one private key, not {count}")));
    };

    match (label.as_str(), password) {
        // OpenSSL's legacy encryption is declared in a header, and not in the label.
        _ if body.contains("Proc-Type:") => Err(unsupported("the legacy encryption of the private key")),
        ("PRIVATE KEY" | "RSA PRIVATE KEY" | "EC PRIVATE KEY", None) => decode(body),
        ("ENCRYPTED PRIVATE KEY", Some(password)) => pkcs12::decrypt_key(&decode(body)?, password),
        ("PRIVATE KEY" | "RSA PRIVATE KEY" | "EC PRIVATE KEY", Some(_)) => {
            Err(StoreError::invalid("the private key is not encrypted; remove ssl.key.password"))
        }
        ("ENCRYPTED PRIVATE KEY", None) => {
            Err(StoreError::invalid("the private key is encrypted; set ssl.key.password"))
        }
        _ => Err(unsupported("the form of the private key")),
    }
}

fn unsupported(subject: &str) -> StoreError {
    StoreError::invalid(format!("{subject} is not supported; convert it with `openssl pkcs8 -topk8`"))
}

/// Returns the label and the Base64 body of each block.
fn blocks(text: &str) -> Result<Vec<(String, &str)>, StoreError> {
    let block = |text| {
        let (label, rest) = str::split_once(text, DASHES)?;
        let (body, _) = rest.split_once("-----END")?;
        Some((label.split_whitespace().collect::<Vec<_>>().join(" "), body))
    };
    let blocks: Option<_> = text.split(BEGIN).skip(1).map(block).collect();
    blocks.ok_or_else(|| StoreError::invalid("a PEM block has no END line"))
}

fn decode(body: &str) -> Result<Zeroizing<Vec<u8>>, StoreError> {
    let digits = Zeroizing::new(body.split_whitespace().collect::<String>());
    let decoded = STANDARD.decode(digits.as_bytes());
    decoded.map(Zeroizing::new).map_err(|_| StoreError::invalid("a PEM block is not valid Base64"))
}
