//! The variables with which the images of Confluent and Apache name the files in `/etc/kafka/secrets`.
//!
//! Source: the `configure` scripts of `confluentinc/cp-kafka` and `apache/kafka`.

use std::path::Path;

use anyhow::Context;
use ottla_security::text_file;

use super::review::Warning;
use super::settings::{Settings, Source};
use super::variables::NO_EFFECT;
use super::{Environment, listeners};

const SECRETS_DIR: &str = "/etc/kafka/secrets";
const KEY_STORE: &str = "KAFKA_SSL_KEYSTORE_FILENAME";

/// Each variable with its key. A location is the path of the named file, and a password is its contents.
const VARIABLES: [(&str, &str); 5] = [
    (KEY_STORE, "ssl.keystore.location"),
    ("KAFKA_SSL_KEYSTORE_CREDENTIALS", "ssl.keystore.password"),
    ("KAFKA_SSL_KEY_CREDENTIALS", "ssl.key.password"),
    ("KAFKA_SSL_TRUSTSTORE_FILENAME", "ssl.truststore.location"),
    ("KAFKA_SSL_TRUSTSTORE_CREDENTIALS", "ssl.truststore.password"),
];

/// Returns `true` if this module reads the variable.
pub(super) fn is_variable(name: &str) -> bool {
    VARIABLES.iter().any(|(known, _)| *known == name)
}

/// Sets the locations and passwords of the stores. The listeners must be complete.
///
/// Errors: a password file is unreadable.
pub(super) fn apply(
    environment: &Environment,
    settings: &mut Settings,
    warnings: &mut Vec<Warning>,
) -> anyhow::Result<()> {
    if !listeners::protocols(settings).iter().any(|(_, protocol)| protocol.ends_with("SSL")) {
        // Controllers often share the brokers' variables, without their volume.
        if environment.get(KEY_STORE).is_some() && settings.has_role("broker") {
            let reason =
                "no listener uses TLS; map one to SSL or SASL_SSL in KAFKA_LISTENER_SECURITY_PROTOCOL_MAP";
            warnings.push(Warning::new(NO_EFFECT, "", &Source::Variable(KEY_STORE.to_owned()), reason));
        }
        return Ok(());
    }

    for (name, key) in VARIABLES {
        let Some(file) = environment.get(name) else { continue };
        let path = Path::new(SECRETS_DIR).join(file);
        let is_location = key.ends_with(".location");
        // The images ignore these variables unless a listener's name ends in `SSL`. So some Compose files
        // name a file that does not exist, and also set the key itself. The key then stays.
        if settings.is_explicit(key) && !path.exists() {
            continue;
        }

        let value = if is_location {
            path.display().to_string()
        } else {
            let text = text_file::read(&path);
            text.with_context(|| format!("cannot read {} ({name})", path.display()))?.trim().to_owned()
        };
        settings.set(key, value, &Source::Variable(name.to_owned()));
    }
    Ok(())
}
