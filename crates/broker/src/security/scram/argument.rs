//! Parser of a SCRAM credential on the command line, such as
//! `SCRAM-SHA-256=[name=alice,password=alice-secret]`.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::{GeneralPurpose, general_purpose};
use ottla_protocol::messages::user_scram_credential_record::UserScramCredentialRecord;
use ottla_protocol::random::SecretRandom;

use super::ScramMechanism;

/// Default number of iterations.
const ITERATIONS_DEFAULT: i64 = 4096;
/// Size of a generated salt in bytes.
const SALT_SIZE: usize = 32;
/// Padded base64 that ignores the unused bits of the last character, as Java's decoder does.
const BASE64: GeneralPurpose = GeneralPurpose::new(
    &base64::alphabet::STANDARD,
    general_purpose::PAD.with_decode_allow_trailing_bits(true),
);

/// Error from parsing an `--add-scram` argument. The messages are Kafka's, without the parts of the argument
/// that may belong to a password.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ScramArgumentError {
    /// The argument has no equals sign after the mechanism.
    #[error("Failed to find equals sign in SCRAM argument")]
    NoMechanism,
    /// The mechanism is unknown.
    #[error("The add-scram mechanism {0} is not supported.")]
    UnknownMechanism(String),
    /// The opening bracket is missing.
    #[error("Expected configuration string to start with [")]
    NoOpeningBracket,
    /// The closing bracket is missing.
    #[error("Expected configuration string to end with ]")]
    NoClosingBracket,
    /// A component is not of the form `key=value`.
    #[error("No equals sign found in SCRAM component; a password with a comma must be given at the prompt")]
    NoValue,
    /// `name` is missing.
    #[error("You must supply 'name' to add-scram")]
    NoName,
    /// Both `password` and `saltedpassword` are missing.
    #[error("You must supply one of 'password' or 'saltedpassword' to add-scram")]
    NoPassword {
        /// The user's name.
        user: String,
    },
    /// `saltedpassword` is given without `salt`.
    #[error("You must supply 'salt' with 'saltedpassword' to add-scram")]
    NoSalt,
    /// `salt` is not valid base64.
    #[error("Failed to decode given salt: {0}")]
    Salt(String),
    /// `saltedpassword` is not valid base64.
    #[error("Failed to decode given saltedPassword")]
    SaltedPassword,
    /// `iterations` is not an integer.
    #[error("Failed to parse iterations count: {0}")]
    Iterations(String),
    /// `iterations` is out of range.
    #[error("The 'iterations' value must be {bound} for add-scram using {mechanism}")]
    IterationsOutOfRange {
        /// The violated bound, such as `>= 4096`.
        bound: String,
        /// The mechanism, as Kafka's messages name it.
        mechanism: String,
    },
    /// The argument has unknown keys.
    #[error("Unknown SCRAM configurations; the keys are name, password, saltedpassword, salt and iterations")]
    Unknown,
}

/// Parses an `--add-scram` argument into a credential. If the argument has no salt, one is drawn from
/// `random`, which the caller must seed from the operating system. `password` applies if the argument has
/// none.
///
/// Errors: the argument is malformed or incomplete.
pub fn credential_of_argument(
    argument: &str,
    password: Option<&str>,
    random: &mut SecretRandom,
) -> Result<UserScramCredentialRecord, ScramArgumentError> {
    use ScramArgumentError as Error;

    let (mechanism, mut parts) = mechanism_and_parts(argument.trim())?;
    let name = parts.remove("name").ok_or(Error::NoName)?;
    let salt = match parts.remove("salt") {
        Some(text) => Some(BASE64.decode(text).map_err(|_| Error::Salt(text.to_owned()))?),
        None => None,
    };
    let iterations = match parts.remove("iterations") {
        Some(text) => text.parse::<i32>().map_err(|_| Error::Iterations(text.to_owned()))?.into(),
        None => ITERATIONS_DEFAULT,
    };

    // A password takes precedence over a salted one, which is useless without its salt.
    let password = parts.remove("password").or(password);
    let salted_password = parts.remove("saltedpassword");
    let salted_password = match (password, salted_password, &salt) {
        (Some(_), _, _) => None,
        (None, None, _) => return Err(Error::NoPassword { user: name.to_owned() }),
        (None, Some(_), None) => return Err(Error::NoSalt),
        (None, Some(text), Some(_)) => Some(BASE64.decode(text).map_err(|_| Error::SaltedPassword)?),
    };

    // Each known key was removed above, so the remaining ones are unknown.
    if !parts.is_empty() {
        return Err(Error::Unknown);
    }
    let iterations = checked(mechanism, iterations)?;

    let salt = salt.unwrap_or_else(|| random.bytes::<SALT_SIZE>().to_vec());
    let salted_password = salted_password
        .unwrap_or_else(|| mechanism.salted_password(password.unwrap_or_default(), &salt, iterations));
    Ok(mechanism.credential(name, &salt, &salted_password, iterations))
}

type Parts<'a> = BTreeMap<&'a str, &'a str>;

/// Splits `MECHANISM=[key=value,...]`, and removes the quotes around values.
fn mechanism_and_parts(argument: &str) -> Result<(ScramMechanism, Parts<'_>), ScramArgumentError> {
    use ScramArgumentError as Error;
    let (name, config) = argument.split_once('=').ok_or(Error::NoMechanism)?;
    let mechanism =
        ScramMechanism::from_name(name).ok_or_else(|| Error::UnknownMechanism(name.to_owned()))?;
    let config = config.strip_prefix('[').ok_or(Error::NoOpeningBracket)?;
    let config = config.strip_suffix(']').ok_or(Error::NoClosingBracket)?;

    let mut parts = BTreeMap::new();
    for part in config.split(',') {
        let (key, value) = part.split_once('=').ok_or(Error::NoValue)?;
        let unquoted = value.strip_prefix('"').and_then(|value| value.strip_suffix('"'));
        parts.insert(key, unquoted.unwrap_or(value));
    }
    Ok((mechanism, parts))
}

/// Returns `iterations` if it is within the bounds of SCRAM.
fn checked(mechanism: ScramMechanism, iterations: i64) -> Result<u32, ScramArgumentError> {
    let min = ScramMechanism::ITERATIONS_MIN;
    let max = ScramMechanism::ITERATIONS_MAX;
    let out_of_range = |bound| {
        let mechanism = mechanism.name().replace('-', "_");
        ScramArgumentError::IterationsOutOfRange { bound, mechanism }
    };
    match u32::try_from(iterations) {
        Ok(iterations) if iterations > max => Err(out_of_range(format!("<= {max}"))),
        Ok(iterations) if iterations >= min => Ok(iterations),
        _ => Err(out_of_range(format!(">= {min}"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SEED: [u8; 32] = [7; 32];

    fn parse(argument: &str) -> Result<UserScramCredentialRecord, String> {
        credential_of_argument(argument, None, &mut SecretRandom::new(SEED))
            .map_err(|error| error.to_string())
    }

    #[test]
    fn password_or_salted_password_yields_credential() {
        let record = parse("SCRAM-SHA-256=[name=alice,password=alice-secret]").unwrap();
        let salt = SecretRandom::new(SEED).bytes::<SALT_SIZE>();
        let salted = ScramMechanism::Sha256.salted_password("alice-secret", &salt, 4096);
        assert_eq!(record, ScramMechanism::Sha256.credential("alice", &salt, &salted, 4096));
        let record = parse(r#"SCRAM-SHA-512=[name=alice,iterations=8192,salt="N3E=",saltedpassword="YCE="]"#);
        assert_eq!(record.unwrap(), ScramMechanism::Sha512.credential("alice", b"7q", b"`!", 8192));
    }

    #[test]
    fn invalid_arguments_are_rejected_with_kafka_messages() {
        for (argument, reason) in [
            ("SCRAM", "Failed to find equals sign in SCRAM argument"),
            ("SCRAM-SHA-1=[name=a]", "The add-scram mechanism SCRAM-SHA-1 is not supported."),
            ("SCRAM-SHA-256=name=a]", "Expected configuration string to start with ["),
            ("SCRAM-SHA-256=[name=a", "Expected configuration string to end with ]"),
            ("SCRAM-SHA-256=[name=a,password=top,secret]", "No equals sign found in SCRAM component"),
            ("SCRAM-SHA-256=[password=x]", "You must supply 'name' to add-scram"),
            ("SCRAM-SHA-256=[name=a]", "You must supply one of 'password' or 'saltedpassword' to add-scram"),
            (
                "SCRAM-SHA-256=[name=a,saltedpassword=x]",
                "You must supply 'salt' with 'saltedpassword' to add-scram",
            ),
            ("SCRAM-SHA-256=[name=a,password=x,salt=bad]", "Failed to decode given salt: bad"),
            (
                "SCRAM-SHA-256=[name=a,salt=eA==,saltedpassword=secret]",
                "Failed to decode given saltedPassword",
            ),
            ("SCRAM-SHA-256=[name=a,password=x,iterations=y]", "Failed to parse iterations count: y"),
            (
                "SCRAM-SHA-256=[name=a,password=x,iterations=4095]",
                "The 'iterations' value must be >= 4096 for add-scram using SCRAM_SHA_256",
            ),
            (
                "SCRAM-SHA-512=[name=a,password=x,iterations=16385]",
                "The 'iterations' value must be <= 16384 for add-scram using SCRAM_SHA_512",
            ),
            ("SCRAM-SHA-256=[name=a,password=top,secret=1]", "Unknown SCRAM configurations"),
        ] {
            let error = parse(argument).unwrap_err();
            assert!(error.starts_with(reason) && !error.contains("secret"), "{argument}: {error}");
        }
    }
}
