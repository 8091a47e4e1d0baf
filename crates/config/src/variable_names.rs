//! The mapping from the names of `KAFKA_*` variables to config keys.
//!
//! The images of Apache and Confluent write `.` as `_`, `_` as `__` and `-` as `___`. Bitnami's writes all
//! three as `_`. Ottla knows its keys and its listeners, so it accepts every spelling.

use ottla_metadata::config::broker_def;

const MECHANISMS: [&str; 5] = ["plain", "scram-sha-256", "scram-sha-512", "oauthbearer", "gssapi"];

/// Variables of the JVM, of Kafka's scripts, and of the images' own layout and tools.
const IRRELEVANT: [&str; 24] = [
    "BASE_DIR",
    "CERTS_DIR",
    "CLIENT_LISTENER",
    "CLIENT_LISTENER_NAME",
    "CLIENT_SASL_MECHANISM",
    "CONF_DIR",
    "CONF_FILE",
    "DAEMON_GROUP",
    "DAEMON_USER",
    "DATA_DIR",
    "DEBUG",
    "ENABLE_KRAFT",
    "HOME",
    "INITSCRIPTS_DIR",
    "JMX",
    "LOG4J",
    "OPTS",
    "OPTS_FILE",
    "SCALA_VERSION",
    "SECRETS_DIR",
    "SKIP_KRAFT_STORAGE_INIT",
    "TOOLS_LOG4J",
    "VERSION",
    "VOLUME_DIR",
];

/// Returns the key for `name`, which is the name of a variable without `KAFKA_` or `KAFKA_CFG_`. `listeners`
/// holds the names of the known listeners in lower case. The key may be unknown.
pub(super) fn key_of(name: &str, listeners: &[String]) -> String {
    let name = name.to_lowercase();
    let words = words(&name);
    if let ["listener", "name", rest @ ..] = &words[..]
        && let Some(key) = listener_key(rest, listeners)
    {
        return key;
    }

    let dotted = words.join(".");
    if broker_def(&dotted).is_some() {
        return dotted;
    }

    // An unknown key is read in the spelling of Apache's image. The NUL character keeps the underscore of
    // `__` from becoming a dot.
    name.replace("___", "-").replace("__", "\0").replace('_', ".").replace('\0', "_")
}

/// Returns `true` if a variable, named without `KAFKA_`, configures only the JVM, its logging or an image.
pub(super) fn is_irrelevant(name: &str) -> bool {
    IRRELEVANT.contains(&name)
        || name.ends_with("_OPTS")
        || name.ends_with("_OPTS_FILE")
        || ["JMX_", "JVM_", "LOG4J_", "LOG4J2_", "TOOLS_LOG4J_"].iter().any(|prefix| name.starts_with(prefix))
}

/// Returns `true` for a variable that Kubernetes defines for a service, whatever the service's name is.
///
/// Source: Kubernetes, "Service", section "Environment variables".
pub(super) fn is_service_variable(name: &str, value: &str) -> bool {
    let is_port = |word: &str| word.parse::<u16>().is_ok();
    let is_protocol =
        |word: &str| ["TCP", "UDP", "SCTP"].iter().any(|protocol| protocol.eq_ignore_ascii_case(word));
    let words: Vec<_> = name.split('_').collect();
    match words[..] {
        [.., "SERVICE", "HOST"] => true,
        [.., "PORT"] if value.split_once("://").is_some_and(|(scheme, _)| is_protocol(scheme)) => true,
        [.., "PORT", port, protocol] | [.., "PORT", port, protocol, "ADDR" | "PORT" | "PROTO"]
            if is_port(port) && is_protocol(protocol) =>
        {
            true
        }
        _ => is_port(value) && words.windows(2).any(|pair| pair == ["SERVICE", "PORT"]),
    }
}

/// Returns the variable that sets `key`, in the spelling of Apache's image.
pub(super) fn variable_of(prefix: &str, key: &str) -> String {
    format!("{prefix}{}", key.replace('_', "__").replace('-', "___").replace('.', "_").to_uppercase())
}

/// Returns `listener.name.<listener>.[<mechanism>.]<key>` for the words after `listener.name`.
fn listener_key(rest: &[&str], listeners: &[String]) -> Option<String> {
    let known = |scope: &[&str]| listeners.iter().find(|name| words(name) == scope).cloned();

    // The variable does not show where the listener's name ends. Every split that leaves a known key is a
    // candidate, and the first one with a known listener is preferred. For example,
    // `sasl_ssl_ssl_client_auth` splits into the listener `sasl_ssl` and the key `ssl.client.auth`.
    let candidates = (1..rest.len()).filter_map(|index| {
        let (scope, key) = rest.split_at(index);
        let key = broker_def(&key.join("."))?.name;
        let of_mechanism = MECHANISMS.into_iter().find_map(|mechanism| {
            let listener =
                scope.strip_suffix(&words(mechanism)[..]).filter(|listener| !listener.is_empty())?;
            Some((listener, format!("{mechanism}.{key}")))
        });

        let (listener, key) = match of_mechanism {
            // A listener may be named `SASL_PLAIN`. Its last word then counts as a mechanism only if a
            // listener `SASL` exists too, and the key needs a mechanism.
            Some(split) if known(scope).is_none() || known(split.0).is_some() && is_of_mechanism(key) => {
                split
            }
            _ => (scope, key.to_owned()),
        };

        let name = known(listener);
        Some((name.is_none(), format!("listener.name.{}.{key}", name.unwrap_or_else(|| listener.join("_")))))
    });
    candidates.min_by_key(|(is_unknown, _)| *is_unknown).map(|(_, key)| key)
}

/// Returns `true` if `key` needs the prefix of a mechanism.
fn is_of_mechanism(key: &str) -> bool {
    key == "sasl.jaas.config" || key.ends_with(".callback.handler.class")
}

fn words(name: &str) -> Vec<&str> {
    name.split(['_', '.', '-']).filter(|word| !word.is_empty()).collect()
}
