//! The encryption of the passwords in dynamic broker configs, with a key that PBKDF2 derives from
//! `password.encoder.secret`.
//!
//! An encoded password is a comma-separated list of `name:value` fields, which include the algorithms.
//! Source: KIP-226; Kafka `PasswordEncoder`.

mod cipher;

use std::collections::BTreeMap;
use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use cipher::{Algorithms, GCM_TAG_BITS};
use ottla_metadata::config::StaticConfig;
use ottla_protocol::collect::CollectTree;

const SALT_SIZE: usize = 256;

/// The dynamic broker configs that Kafka encrypts, with any prefix.
const PASSWORD_KEYS: [&str; 7] = [
    "sasl.jaas.config",
    "ssl.key.password",
    "ssl.keystore.certificate.chain",
    "ssl.keystore.key",
    "ssl.keystore.password",
    "ssl.truststore.certificates",
    "ssl.truststore.password",
];

/// Returns `true` if ZooKeeper holds the values of a dynamic broker config encrypted.
/// Source: Kafka `DynamicBrokerConfig.isPasswordConfig`.
#[must_use]
pub fn is_password_key(key: &str) -> bool {
    PASSWORD_KEYS.iter().any(|name| key.ends_with(name))
}

/// A failure to encrypt or decrypt a password.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PasswordError {
    /// The configuration has no secret.
    #[error("password.encoder.secret is not set: set it to the secret that this broker had with Kafka")]
    MissingSecret,
    /// The password was encrypted with another secret, or is corrupt.
    #[error("password.encoder.secret is not the secret that the value was encrypted with")]
    WrongSecret,
    /// A field of the encoded password is missing or invalid.
    #[error("the value is not an encrypted password: it has no valid field {0}")]
    Malformed(&'static str),
    /// An algorithm or one of its parameters is not supported.
    #[error("password.encoder.{key}={value} is not supported: use {supported}")]
    Unsupported {
        /// The config key, without its prefix.
        key: &'static str,
        /// Its value.
        value: String,
        /// The supported values.
        supported: &'static str,
    },
    /// The operating system provided no random bytes.
    #[error("failed to generate random bytes")]
    Random,
}

/// The `password.encoder.*` settings of one broker. The default has no secret. `Debug` hides the secrets.
#[derive(Clone, PartialEq, Eq)]
pub struct PasswordEncoder {
    secret: Option<String>,
    old_secret: Option<String>,
    /// The settings for encryption. They are checked on use, because most clusters have no passwords.
    algorithms: Result<Algorithms, PasswordError>,
}

impl PasswordEncoder {
    /// Reads the `password.encoder.*` keys of a broker's configuration.
    #[must_use]
    pub fn from_config(config: &StaticConfig) -> Self {
        let get = |key: &str| config.get(&format!("password.encoder.{key}")).map(str::trim);
        Self {
            secret: get("secret").map(str::to_owned),
            old_secret: get("old.secret").map(str::to_owned),
            algorithms: Algorithms::parse(
                get("keyfactory.algorithm").unwrap_or("PBKDF2WithHmacSHA512"),
                get("cipher.algorithm").unwrap_or("AES/CBC/PKCS5Padding"),
                get("key.length").unwrap_or("128"),
                get("iterations").unwrap_or("4096"),
            ),
        }
    }

    /// Decrypts a password with the secret or else the old secret, and the algorithms that `encoded` names.
    ///
    /// Errors: there is no secret, neither secret fits, or `encoded` is malformed or unsupported.
    pub fn decrypt(&self, encoded: &str) -> Result<String, PasswordError> {
        let fields: BTreeMap<&str, &str> =
            encoded.split(',').filter_map(|field| field.split_once(':')).collect_map();
        let text = |name: &'static str| fields.get(name).copied().ok_or(PasswordError::Malformed(name));
        let bytes =
            |name: &'static str| STANDARD.decode(text(name)?).map_err(|_| PasswordError::Malformed(name));

        let algorithms = Algorithms::parse(
            text("keyFactoryAlgorithm")?,
            text("cipherAlgorithm")?,
            text("keyLength")?,
            text("iterations")?,
        )?;
        if algorithms.is_gcm && text("authenticationTagLength")? != GCM_TAG_BITS {
            return Err(PasswordError::Malformed("authenticationTagLength"));
        }

        let salt = bytes("salt")?;
        let iv = bytes("initializationVector")?;
        let encrypted = bytes("encryptedPassword")?;
        let length: usize =
            text("passwordLength")?.parse().map_err(|_| PasswordError::Malformed("passwordLength"))?;

        if self.secret.is_none() && self.old_secret.is_none() {
            return Err(PasswordError::MissingSecret);
        }

        // CBC has no authentication. A wrong key shows in the padding, the encoding or the length.
        let decrypt = |secret: &String| {
            let password = String::from_utf8(algorithms.decrypt(secret, &salt, &iv, &encrypted)?).ok()?;
            (password.encode_utf16().count() == length).then_some(password)
        };
        self.secret.iter().chain(&self.old_secret).find_map(decrypt).ok_or(PasswordError::WrongSecret)
    }

    /// Encrypts a password with the secret, a random salt and the configured algorithms.
    ///
    /// Errors: there is no secret, or the algorithms are unsupported.
    pub fn encrypt(&self, password: &str) -> Result<String, PasswordError> {
        let secret = self.secret.as_ref().ok_or(PasswordError::MissingSecret)?;
        let algorithms = self.algorithms.clone()?;

        let mut salt = [0; SALT_SIZE];
        let mut iv = vec![0; algorithms.iv_size()];
        getrandom::fill(&mut salt).and(getrandom::fill(&mut iv)).map_err(|_| PasswordError::Random)?;
        Ok(encode(algorithms, secret, &salt, &iv, password))
    }
}

impl Default for PasswordEncoder {
    fn default() -> Self {
        Self::from_config(&StaticConfig::default())
    }
}

impl fmt::Debug for PasswordEncoder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PasswordEncoder").field("algorithms", &self.algorithms).finish_non_exhaustive()
    }
}

fn encode(algorithms: Algorithms, secret: &str, salt: &[u8], iv: &[u8], password: &str) -> String {
    let encrypted = algorithms.encrypt(secret, salt, iv, password.as_bytes());
    let mut fields = algorithms.fields();
    fields.extend([
        ("salt", STANDARD.encode(salt)),
        ("initializationVector", STANDARD.encode(iv)),
        ("encryptedPassword", STANDARD.encode(encrypted)),
        ("passwordLength", password.encode_utf16().count().to_string()),
    ]);
    let fields: Vec<String> = fields.iter().map(|(name, value)| format!("{name}:{value}")).collect();
    fields.join(",")
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// [`PASSWORD`] as `PasswordEncoder.encrypting(…).encode` of Kafka 3.9.1 returns it for [`SECRET`], with
    /// four choices of algorithms.
    const KAFKA_VALUES: &str = include_str!("../tests/fixtures/passwords.txt");
    const SECRET: &str = "sécret";
    const PASSWORD: &str = "päss,word:🔑";

    fn encoder(settings: &[(&str, &str)]) -> PasswordEncoder {
        let settings = settings.iter().map(|(key, value)| (format!("password.encoder.{key}"), *value));
        PasswordEncoder::from_config(&settings.collect())
    }

    #[test]
    fn kafka_values_are_decrypted_only_with_secret_or_old_secret() {
        for value in KAFKA_VALUES.lines() {
            assert_eq!(encoder(&[("secret", SECRET)]).decrypt(value).unwrap(), PASSWORD);
            assert_eq!(
                encoder(&[("secret", "new"), ("old.secret", SECRET)]).decrypt(value).unwrap(),
                PASSWORD
            );
            assert_eq!(encoder(&[]).decrypt(value), Err(PasswordError::MissingSecret));
        }
    }

    /// About one in 256 wrong keys yields a valid CBC padding.
    #[test]
    fn wrong_secrets_are_detected() {
        for cipher in ["AES/CBC/PKCS5Padding", "AES/GCM/NoPadding"] {
            let algorithms = Algorithms::parse("PBKDF2WithHmacSHA1", cipher, "128", "1").unwrap();
            let value = encode(algorithms, SECRET, b"salt", &vec![0; algorithms.iv_size()], PASSWORD);
            for wrong in 0..2000 {
                let encoder = encoder(&[("secret", &wrong.to_string())]);
                assert_eq!(encoder.decrypt(&value), Err(PasswordError::WrongSecret));
            }
        }
    }

    #[test]
    fn encryption_equals_kafka_for_same_salt_and_initialization_vector() {
        for value in KAFKA_VALUES.lines() {
            let field: BTreeMap<_, _> = value.split(',').filter_map(|field| field.split_once(':')).collect();
            let encoder = encoder(&[
                ("keyfactory.algorithm", field["keyFactoryAlgorithm"]),
                ("cipher.algorithm", field["cipherAlgorithm"]),
                ("key.length", field["keyLength"]),
                ("iterations", field["iterations"]),
            ]);
            let [salt, iv] =
                ["salt", "initializationVector"].map(|name| STANDARD.decode(field[name]).unwrap());
            let algorithms = encoder.algorithms.unwrap();
            assert_eq!((salt.len(), iv.len()), (SALT_SIZE, algorithms.iv_size()));
            let own = encode(algorithms, SECRET, &salt, &iv, PASSWORD);
            assert_eq!(own.split(',').collect::<BTreeSet<_>>(), value.split(',').collect());
        }
    }

    #[test]
    fn passwords_round_trip_with_new_salt() {
        let encoder = encoder(&[("secret", SECRET)]);
        for password in ["", "0123456789abcdef", PASSWORD] {
            let value = encoder.encrypt(password).unwrap();
            assert_eq!(encoder.decrypt(&value).unwrap(), password);
            assert_ne!(encoder.encrypt(password).unwrap(), value);
        }
        assert!(!format!("{encoder:?}").contains(SECRET));
    }

    #[test]
    fn unsupported_algorithms_are_named() {
        for (key, value) in [
            ("cipher.algorithm", "DES/CBC/PKCS5Padding"),
            ("keyfactory.algorithm", "PBEWithMD5AndDES"),
            ("key.length", "64"),
            ("iterations", "2147483647"),
        ] {
            let error = encoder(&[("secret", SECRET), (key, value)]).encrypt("a").unwrap_err().to_string();
            assert!(
                error.starts_with(&format!("password.encoder.{key}={value} is not supported")),
                "{error}"
            );
        }
    }

    #[test]
    fn missing_and_corrupt_fields_are_errors() {
        let encoder = encoder(&[("secret", SECRET)]);
        for value in KAFKA_VALUES.lines() {
            for field in value.split(',') {
                let (name, _) = field.split_once(':').unwrap();
                for other in [String::new(), format!("{name}:"), format!("{name}:AAAA"), format!("{name}:-1")]
                {
                    assert!(encoder.decrypt(&value.replace(field, &other)).is_err(), "{other}");
                }
            }
        }
    }
}
