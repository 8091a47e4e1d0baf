//! The key derivation and the ciphers of encrypted passwords, by their Java names.

use std::num::NonZeroU32;

use aws_lc_rs::aead::{self, Aad, LessSafeKey, Nonce, UnboundKey};
use aws_lc_rs::cipher::{
    self, DecryptionContext, EncryptionContext, PaddedBlockDecryptingKey, PaddedBlockEncryptingKey,
    UnboundCipherKey,
};
use aws_lc_rs::pbkdf2;

use super::PasswordError;

/// Length of the authentication tag that Java uses with GCM.
pub(super) const GCM_TAG_BITS: &str = "128";
/// Maximum number of PBKDF2 iterations. It bounds the time for one password to seconds.
const ITERATIONS_MAX: u32 = 10_000_000;

const KEY_FACTORIES: [(&str, pbkdf2::Algorithm); 4] = [
    ("PBKDF2WithHmacSHA1", pbkdf2::PBKDF2_HMAC_SHA1),
    ("PBKDF2WithHmacSHA256", pbkdf2::PBKDF2_HMAC_SHA256),
    ("PBKDF2WithHmacSHA384", pbkdf2::PBKDF2_HMAC_SHA384),
    ("PBKDF2WithHmacSHA512", pbkdf2::PBKDF2_HMAC_SHA512),
];
const CBC: &str = "AES/CBC/PKCS5Padding";
const GCM: &str = "AES/GCM/NoPadding";
/// Another name for [`GCM`] in old Java versions.
const GCM_PADDED: &str = "AES/GCM/PKCS5Padding";

/// A supported choice of algorithms.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Algorithms {
    /// Index into [`KEY_FACTORIES`].
    key_factory: usize,
    /// `true` for AES in GCM mode, `false` for CBC mode.
    pub(super) is_gcm: bool,
    /// 128, 192 or 256.
    key_bits: usize,
    iterations: NonZeroU32,
}

impl Algorithms {
    /// Parses the values of the four settings.
    ///
    /// Errors: a value is not supported.
    pub(super) fn parse(
        key_factory: &str,
        cipher: &str,
        key_bits: &str,
        iterations: &str,
    ) -> Result<Self, PasswordError> {
        let unsupported = |key, value: &str, supported| PasswordError::Unsupported {
            key,
            value: value.chars().take(64).collect(),
            supported,
        };

        let is_gcm = [GCM, GCM_PADDED].iter().any(|name| name.eq_ignore_ascii_case(cipher));
        if !is_gcm && !CBC.eq_ignore_ascii_case(cipher) {
            return Err(unsupported("cipher.algorithm", cipher, "AES/CBC/PKCS5Padding or AES/GCM/NoPadding"));
        }

        let index = KEY_FACTORIES.iter().position(|(name, _)| name.eq_ignore_ascii_case(key_factory));
        let bits = key_bits.parse::<usize>().ok().filter(|bits| [128, 192, 256].contains(bits));
        let count = iterations.parse::<NonZeroU32>().ok().filter(|count| count.get() <= ITERATIONS_MAX);
        let factories = "PBKDF2WithHmacSHA512, or the same with SHA384, SHA256 or SHA1";
        Ok(Self {
            key_factory: index.ok_or_else(|| unsupported("keyfactory.algorithm", key_factory, factories))?,
            is_gcm,
            key_bits: bits.ok_or_else(|| unsupported("key.length", key_bits, "128, 192 or 256"))?,
            iterations: count.ok_or_else(|| unsupported("iterations", iterations, "1 to 10000000"))?,
        })
    }

    /// Returns the fields that name these algorithms in an encoded password.
    pub(super) fn fields(&self) -> Vec<(&'static str, String)> {
        let mut fields = vec![
            ("keyFactoryAlgorithm", KEY_FACTORIES[self.key_factory].0.to_owned()),
            ("cipherAlgorithm", if self.is_gcm { GCM } else { CBC }.to_owned()),
            ("keyLength", self.key_bits.to_string()),
            ("iterations", self.iterations.to_string()),
        ];
        if self.is_gcm {
            fields.push(("authenticationTagLength", GCM_TAG_BITS.to_owned()));
        }
        fields
    }

    /// Returns the size of an initialization vector in bytes.
    pub(super) fn iv_size(&self) -> usize {
        if self.is_gcm { aead::NONCE_LEN } else { cipher::AES_CBC_IV_LEN }
    }

    /// Encrypts `plain`. `iv` must have [`Self::iv_size`] bytes.
    pub(super) fn encrypt(&self, secret: &str, salt: &[u8], iv: &[u8], plain: &[u8]) -> Vec<u8> {
        const IV_SIZE: &str = "the initialization vector has the cipher's size";
        let mut buffer = plain.to_vec();
        let encrypted = if self.is_gcm {
            let nonce = Nonce::try_assume_unique_for_key(iv).expect(IV_SIZE);
            self.gcm_key(secret, salt).seal_in_place_append_tag(nonce, Aad::empty(), &mut buffer)
        } else {
            let context = EncryptionContext::Iv128(iv.try_into().expect(IV_SIZE));
            let key = PaddedBlockEncryptingKey::cbc_pkcs7(self.cbc_key(secret, salt));
            key.and_then(|key| key.less_safe_encrypt(&mut buffer, context)).map(|_| ())
        };
        encrypted.expect("AES accepts any input of a config's size");
        buffer
    }

    /// Decrypts `encrypted`. Returns `None` if its size, padding or authentication tag is wrong.
    pub(super) fn decrypt(&self, secret: &str, salt: &[u8], iv: &[u8], encrypted: &[u8]) -> Option<Vec<u8>> {
        // Both modes produce at least one block.
        if encrypted.len() < 16 {
            return None;
        }

        let mut buffer = encrypted.to_vec();
        let plain = if self.is_gcm {
            let nonce = Nonce::try_assume_unique_for_key(iv).ok()?;
            self.gcm_key(secret, salt).open_in_place(nonce, Aad::empty(), &mut buffer)
        } else {
            let context = DecryptionContext::Iv128(iv.try_into().ok()?);
            PaddedBlockDecryptingKey::cbc_pkcs7(self.cbc_key(secret, salt))
                .ok()?
                .decrypt(&mut buffer, context)
        };
        plain.ok().map(|plain| plain.to_vec())
    }

    fn gcm_key(&self, secret: &str, salt: &[u8]) -> LessSafeKey {
        let algorithm = match self.key_bits {
            128 => &aead::AES_128_GCM,
            192 => &aead::AES_192_GCM,
            _ => &aead::AES_256_GCM,
        };
        LessSafeKey::new(UnboundKey::new(algorithm, &self.derive(secret, salt)).expect("the key size fits"))
    }

    fn cbc_key(&self, secret: &str, salt: &[u8]) -> UnboundCipherKey {
        let algorithm = match self.key_bits {
            128 => &cipher::AES_128,
            192 => &cipher::AES_192,
            _ => &cipher::AES_256,
        };
        UnboundCipherKey::new(algorithm, &self.derive(secret, salt)).expect("the key size fits")
    }

    fn derive(&self, secret: &str, salt: &[u8]) -> Vec<u8> {
        let mut key = vec![0; self.key_bits / 8];
        pbkdf2::derive(KEY_FACTORIES[self.key_factory].1, self.iterations, salt, secret.as_bytes(), &mut key);
        key
    }
}
