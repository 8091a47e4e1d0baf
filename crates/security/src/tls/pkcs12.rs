//! PKCS12 stores and encrypted PKCS#8 keys. Source: RFC 7292; the JDK's `PKCS12KeyStore`.
//!
//! `p12-keystore` implements the ciphers and bounds their cost, but only reads whole archives with a single
//! password. A part that needs another password, and a lone key, is wrapped in an archive of its own.

use p12_keystore::error::Error;
use p12_keystore::{CertificateBag, Pkcs12Archive};
use rustls::pki_types::CertificateDer;
use zeroize::Zeroizing;

use super::der::{CONTEXT_0, Element, INTEGER, OCTET_STRING, OID, SEQUENCE, encode};
use super::store_format::{KeyEntry, Passwords, Purpose, StoreContents, StoreError};

/// 1.2.840.113549.1.7.1, the content type of an unencrypted part.
const DATA: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 7, 1];
/// 1.2.840.113549.1.12.10.1.2, the type of a bag with an encrypted key.
const SHROUDED_KEY_BAG: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 12, 10, 1, 2];

/// Parses a PKCS12 store. It is read as a whole if the store's password also decrypts the keys, and otherwise
/// part by part.
pub(super) fn parse(
    bytes: &[u8],
    passwords: Passwords<'_>,
    purpose: Purpose,
) -> Result<StoreContents, StoreError> {
    let archive = match passwords.store.map(|password| Pkcs12Archive::from_pkcs12(bytes, password)) {
        Some(Err(Error::MacError(_))) => return Err(StoreError::StorePassword),
        Some(Ok(archive)) if passwords.key.is_none_or(|key| Some(key) == passwords.store) => archive,
        // The integrity check comes first, so it has passed if decryption was reached.
        None | Some(Ok(_) | Err(Error::Pkcs5Error(_) | Error::UnpadError | Error::InvalidPrivateKey)) => {
            parse_parts(bytes, passwords, purpose)?
        }
        Some(Err(error)) => return Err(unreadable(&error)),
    };

    // Java trusts a certificate that has its trust attribute or belongs to a key.
    let trusted = archive.certs.iter().filter(|bag| bag.trusted || bag.local_key_id.is_some());
    let mut contents = StoreContents { keys: Vec::new(), trusted: trusted.map(certificate).collect() };

    // A key's certificate has the same local key id. If the store has only one key, its first certificate is
    // the fallback.
    for key in &archive.keys {
        let id = key.local_key_id.as_ref().map(AsRef::<[u8]>::as_ref);
        let leaf = archive.certs.iter().find(|bag| id.is_some() && bag.local_key_id.as_deref() == id);
        let leaf = if leaf.is_none() && archive.keys.len() == 1 { archive.certs.first() } else { leaf };
        let chain = leaf.map(|leaf| chain(leaf, &archive.certs)).unwrap_or_default();
        contents.keys.push(KeyEntry { key: Zeroizing::new(key.key.as_der().to_vec()), chain });
    }
    Ok(contents)
}

/// Decrypts an `EncryptedPrivateKeyInfo` that uses PBES2 or PBE-SHA1-3DES.
pub(super) fn decrypt_key(encrypted: &[u8], password: &str) -> Result<Zeroizing<Vec<u8>>, StoreError> {
    let bag = encode(SEQUENCE, &[&encode(OID, &[SHROUDED_KEY_BAG]), &encode(CONTEXT_0, &[encrypted])]);
    let archive = parse_part(&data_part(&[&bag]), password).map_err(|error| key_error(&error))?;
    let key = archive.keys.first().ok_or(StoreError::KeyPassword)?;
    Ok(Zeroizing::new(key.key.as_der().to_vec()))
}

/// Reads each part with its own password, without an integrity check. Keys are in the unencrypted parts.
fn parse_parts(
    bytes: &[u8],
    passwords: Passwords<'_>,
    purpose: Purpose,
) -> Result<Pkcs12Archive, StoreError> {
    let corrupt = || StoreError::invalid("the PKCS12 store is truncated or corrupt");
    let parts = Element::parse(bytes).and_then(|pfx| data_items(&pfx.child(1)?)).ok_or_else(corrupt)?;

    let mut archive = Pkcs12Archive::default();
    for part in parts {
        // An unencrypted part has the keys, each encrypted in its own bag. A trust store skips those bags,
        // because their password may be unknown.
        let parsed = if has_type(&part, DATA) {
            let mut bags = data_items(&part).ok_or_else(corrupt)?;
            bags.retain(|bag| purpose == Purpose::Keys || !has_type(bag, SHROUDED_KEY_BAG));
            let bags: Vec<_> = bags.iter().map(|bag| bag.encoded).collect();
            let password = passwords.key.or(passwords.store).unwrap_or_default();
            parse_part(&data_part(&bags), password).map_err(|error| key_error(&error))?
        } else {
            let password = passwords.store.unwrap_or_default();
            parse_part(part.encoded, password).map_err(|error| {
                if matches!(error, Error::UnsupportedEncryptionScheme) {
                    unreadable(&error)
                } else if passwords.store.is_some() {
                    StoreError::StorePassword
                } else {
                    StoreError::invalid("the PKCS12 store is encrypted; set its password")
                }
            })?
        };

        archive.keys.extend(parsed.keys);
        archive.certs.extend(parsed.certs);
    }
    Ok(archive)
}

/// Wraps `part` in an archive of its own, without an integrity check, and parses that.
fn parse_part(part: &[u8], password: &str) -> Result<Pkcs12Archive, Error> {
    let version = encode(INTEGER, &[&[3]]);
    Pkcs12Archive::from_pkcs12(&encode(SEQUENCE, &[&version, &data_part(&[part])]), password)
}

/// Encodes an unencrypted `ContentInfo` that holds a sequence of `items`.
fn data_part(items: &[&[u8]]) -> Vec<u8> {
    let content = encode(CONTEXT_0, &[&encode(OCTET_STRING, &[&encode(SEQUENCE, items)])]);
    encode(SEQUENCE, &[&encode(OID, &[DATA]), &content])
}

/// Decodes the result of [`data_part`].
fn data_items<'a>(part: &Element<'a>) -> Option<Vec<Element<'a>>> {
    Element::parse(part.child(1)?.child(0)?.content)?.children()
}

fn has_type(element: &Element<'_>, oid: &[u8]) -> bool {
    element.child(0).is_some_and(|first| first.content == oid)
}

/// Returns `leaf` and its issuers. The archive stores certificates in no particular order.
fn chain(leaf: &CertificateBag, bags: &[CertificateBag]) -> Vec<CertificateDer<'static>> {
    let mut chain = vec![leaf];

    // No subject is taken twice, so the chain ends at a root, which is its own issuer, or at a cycle.
    while let Some(issuer) = bags.iter().find(|bag| {
        bag.cert.subject() == chain[chain.len() - 1].cert.issuer()
            && chain.iter().all(|link| link.cert.subject() != bag.cert.subject())
    }) {
        chain.push(issuer);
    }
    chain.into_iter().map(certificate).collect()
}

fn certificate(bag: &CertificateBag) -> CertificateDer<'static> {
    bag.cert.as_der().to_vec().into()
}

fn key_error(error: &Error) -> StoreError {
    match error {
        Error::UnsupportedEncryptionScheme | Error::InvalidParameters => StoreError::invalid(
            "the private key uses an obsolete cipher or over 1,000,000 iterations; convert a PKCS12 store with \
             `keytool -importkeystore -srckeystore OLD -destkeystore NEW`, and a PEM key with `openssl pkcs8 \
             -topk8 -v1 PBE-SHA1-3DES -provider legacy -provider default -in OLD -out NEW`",
        ),
        _ => StoreError::KeyPassword,
    }
}

fn unreadable(error: &Error) -> StoreError {
    StoreError::invalid(format!(
        "the file is not a supported PKCS12 store ({error}); convert it with `keytool -importkeystore \
         -srckeystore OLD -destkeystore NEW`"
    ))
}
