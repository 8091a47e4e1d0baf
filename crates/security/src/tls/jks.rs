//! Java's JKS format. It is parsed here because the only crate for it panics on truncated keys and allocates
//! from unchecked lengths. Source: the JDK's `JavaKeyStore` and `KeyProtector`.

use aws_lc_rs::constant_time::verify_slices_are_equal;
use aws_lc_rs::digest::{Context, Digest, SHA1_FOR_LEGACY_USE_ONLY, SHA1_OUTPUT_LEN};
use rustls::pki_types::CertificateDer;
use zeroize::Zeroizing;

use super::der::Element;
use super::store_format::{KeyEntry, Passwords, Purpose, StoreContents, StoreError};

const PRIVATE_KEY_ENTRY: u32 = 1;
const TRUSTED_CERTIFICATE_ENTRY: u32 = 2;
/// The constant that the format hashes between the password and the content.
const INTEGRITY_SALT: &[u8] = b"Mighty Aphrodite";

/// Parses a JKS store. Its private keys are decrypted only for [`Purpose::Keys`].
pub(super) fn parse(
    bytes: &[u8],
    passwords: Passwords<'_>,
    purpose: Purpose,
) -> Result<StoreContents, StoreError> {
    let mut reader = Reader { rest: bytes, version: 0 };
    let entries = reader.entries().ok_or_else(corrupt)?;
    let content = &bytes[..bytes.len() - reader.rest.len()];

    // The store ends with a digest of the password and of all bytes before it. Without the password, the
    // store's integrity is not checked, as in Java.
    if let Some(password) = passwords.store {
        let stored = reader.take(SHA1_OUTPUT_LEN).ok_or_else(corrupt)?;
        let computed = sha1(&[&utf16(password), INTEGRITY_SALT, content]);
        verify_slices_are_equal(stored, computed.as_ref()).map_err(|_| StoreError::StorePassword)?;
    }

    let mut contents = StoreContents::default();
    for Entry { protected_key, chain } in entries {
        // Java also trusts the leaf certificate of a key entry.
        contents.trusted.extend(chain.first().cloned());
        if let (Some(protected_key), Purpose::Keys) = (protected_key, purpose) {
            let password = passwords.key.or(passwords.store).ok_or(StoreError::KeyPassword)?;
            contents.keys.push(KeyEntry { key: decrypt_key(protected_key, &utf16(password))?, chain });
        }
    }
    Ok(contents)
}

struct Entry<'a> {
    protected_key: Option<&'a [u8]>,
    chain: Vec<CertificateDer<'static>>,
}

struct Reader<'a> {
    rest: &'a [u8],
    version: u32,
}

impl<'a> Reader<'a> {
    fn entries(&mut self) -> Option<Vec<Entry<'a>>> {
        let _magic = self.u32()?;
        self.version = self.u32().filter(|version| matches!(version, 1 | 2))?;
        (0..self.u32()?).map(|_| self.entry()).collect()
    }

    fn entry(&mut self) -> Option<Entry<'a>> {
        let kind = self.u32()?;
        let _alias = self.string()?;
        let _creation_time = self.take(8)?;

        let (protected_key, certificate_count) = match kind {
            PRIVATE_KEY_ENTRY => (Some(self.bytes()?), self.u32()?),
            TRUSTED_CERTIFICATE_ENTRY => (None, 1),
            _ => return None,
        };
        let chain = (0..certificate_count).map(|_| self.certificate()).collect::<Option<_>>()?;
        Some(Entry { protected_key, chain })
    }

    fn certificate(&mut self) -> Option<CertificateDer<'static>> {
        if self.version == 2 {
            let _type = self.string()?;
        }
        Some(self.bytes()?.to_vec().into())
    }

    fn string(&mut self) -> Option<&'a [u8]> {
        let size = u16::from_be_bytes(self.take(2)?.try_into().ok()?);
        self.take(size.into())
    }

    fn bytes(&mut self) -> Option<&'a [u8]> {
        let size = self.u32()?;
        self.take(size as usize)
    }

    fn u32(&mut self) -> Option<u32> {
        Some(u32::from_be_bytes(self.take(4)?.try_into().ok()?))
    }

    fn take(&mut self, size: usize) -> Option<&'a [u8]> {
        self.rest.split_off(..size)
    }
}

/// Decrypts an `EncryptedPrivateKeyInfo` whose data is a salt, the key XORed with a chain of SHA-1 digests,
/// and a checksum.
fn decrypt_key(protected: &[u8], password: &[u8]) -> Result<Zeroizing<Vec<u8>>, StoreError> {
    let data = Element::parse(protected).and_then(|info| info.child(1)).ok_or_else(corrupt)?.content;
    let (salt, rest) = data.split_first_chunk::<SHA1_OUTPUT_LEN>().ok_or_else(corrupt)?;
    let (encrypted, checksum) = rest.split_last_chunk::<SHA1_OUTPUT_LEN>().ok_or_else(corrupt)?;

    let mut key = Zeroizing::new(encrypted.to_vec());
    let mut mask = sha1(&[password, salt]);
    for block in key.chunks_mut(SHA1_OUTPUT_LEN) {
        block.iter_mut().zip(mask.as_ref()).for_each(|(byte, mask)| *byte ^= mask);
        mask = sha1(&[password, mask.as_ref()]);
    }

    verify_slices_are_equal(sha1(&[password, &key]).as_ref(), checksum)
        .map_err(|_| StoreError::KeyPassword)?;
    Ok(key)
}

fn sha1(parts: &[&[u8]]) -> Digest {
    let mut context = Context::new(&SHA1_FOR_LEGACY_USE_ONLY);
    parts.iter().for_each(|part| context.update(part));
    context.finish()
}

fn utf16(password: &str) -> Zeroizing<Vec<u8>> {
    Zeroizing::new(password.encode_utf16().flat_map(u16::to_be_bytes).collect())
}

fn corrupt() -> StoreError {
    StoreError::invalid("the JKS store is truncated or corrupt")
}
