//! `ottla user config`: prints the configuration with which a client logs in as a user.
//!
//! The addresses and the trust store are those of this command's own connection. Its secrets are never
//! printed.

use std::io::Write;

use anyhow::ensure;
use ottla_client::ScramMechanism;
use ottla_protocol::properties::escape_value;
use serde_json::Value;

use super::Users;
use crate::cli::{ClientConfigOptions, ClientLibrary};
use crate::commands::connection::effective_properties;
use crate::commands::connection::properties::Properties;
use crate::commands::output::print_json;
use crate::commands::{password, terminal};

/// Maximum number of bootstrap addresses. A client learns the other brokers from them.
const BOOTSTRAP_COUNT_MAX: usize = 3;
const CA_PLACEHOLDER: &str = "<ca-file>";
const PASSWORD_PLACEHOLDER: &str = "<password>";

/// The keys and values of a client, in the order of the output.
type Configs = Vec<(&'static str, String)>;

impl Users {
    /// Prints the configuration for a user that has credentials for `mechanisms`, which is not empty.
    pub(super) fn print_client_config(
        &self,
        options: &ClientConfigOptions,
        mechanisms: &[ScramMechanism],
    ) -> anyhow::Result<()> {
        let own = effective_properties(&self.cluster)?;
        let mechanism = select_mechanism(options, mechanisms, &own)?;
        let password = if let Some(file) = &options.password_file {
            password::for_new_credential(&options.user, Some(file))?
        } else {
            eprintln!(
                "note: replace {PASSWORD_PLACEHOLDER}, or use --password-file; brokers keep only a hash"
            );
            PASSWORD_PLACEHOLDER.to_owned()
        };
        ensure!(
            !options.user.contains(char::is_control) && !password.contains(char::is_control),
            "the name or the password has a control character, which a configuration file cannot hold"
        );

        let has_tls = self.admin.client().options().connection.tls.is_some();
        let own_protocol = if has_tls { "SASL_SSL" } else { "SASL_PLAINTEXT" };
        let protocol = options.client_protocol.as_deref().unwrap_or(own_protocol);

        let mut configs = vec![
            ("bootstrap.servers", options.client_bootstrap.clone().unwrap_or_else(|| self.own_listener())),
            ("security.protocol", protocol.to_owned()),
            ("sasl.mechanism", mechanism.name().to_owned()),
        ];
        configs.extend(login(options.library, &options.user, &password));
        if protocol == "SASL_SSL" {
            configs.extend(trust_store(options.library, &own)?);
        }

        if self.is_json {
            let fields = configs.into_iter().map(|(key, value)| (key.to_owned(), Value::String(value)));
            return Ok(print_json(&Value::Object(fields.collect()))?);
        }
        for (key, value) in configs {
            let text = if options.library == ClientLibrary::Java { escape_value(&value) } else { value };
            writeln!(terminal::stdout(), "{key}={text}")?;
        }
        Ok(())
    }

    /// Returns the advertised addresses of the listener to which this command is connected.
    fn own_listener(&self) -> String {
        let client = self.admin.client();
        if client.options().connection.sasl.is_none() {
            eprintln!("warning: this listener has no SASL logins; name one that has with --client-bootstrap");
        }

        let cluster = client.cluster();
        let brokers = cluster.brokers.values().take(BOOTSTRAP_COUNT_MAX);
        brokers.map(|broker| broker.address.to_string()).collect::<Vec<_>>().join(",")
    }
}

fn select_mechanism(
    options: &ClientConfigOptions,
    mechanisms: &[ScramMechanism],
    own: &Properties,
) -> anyhow::Result<ScramMechanism> {
    if let Some(mechanism) = options.mechanism {
        ensure!(
            mechanisms.contains(&mechanism),
            "user `{}` has no password for {}",
            options.user,
            mechanism.name()
        );
        return Ok(mechanism);
    }

    // The listener is known to enable the mechanism of this command's own login.
    let own_mechanism = own.choose(None, "sasl.mechanism").and_then(|name| ScramMechanism::from_name(&name));
    let preferred = own_mechanism.unwrap_or(ScramMechanism::Sha512);
    Ok(if mechanisms.contains(&preferred) { preferred } else { mechanisms[0] })
}

fn login(library: ClientLibrary, user: &str, password: &str) -> Configs {
    match library {
        ClientLibrary::Java => {
            let quote = |text: &str| format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""));
            let module = "org.apache.kafka.common.security.scram.ScramLoginModule";
            let entry = format!("{module} required username={} password={};", quote(user), quote(password));
            vec![("sasl.jaas.config", entry)]
        }
        ClientLibrary::Librdkafka => {
            vec![("sasl.username", user.to_owned()), ("sasl.password", password.to_owned())]
        }
    }
}

/// Returns the configs with which a client trusts the same CAs as this command, whose properties are `own`.
fn trust_store(library: ClientLibrary, own: &Properties) -> anyhow::Result<Configs> {
    let store_type = own.choose(None, "ssl.truststore.type").unwrap_or_else(|| "JKS".to_owned());
    let certificates = own.choose(None, "ssl.truststore.certificates");
    let path = match own.choose(None, "ssl.truststore.location") {
        Some(location) => Some(std::path::absolute(location)?.display().to_string()),
        None => None,
    };

    Ok(match (library, path, certificates) {
        // The client trusts the system's CAs, as this command does.
        (_, None, None) => Vec::new(),
        (ClientLibrary::Java, Some(path), _) => {
            if own.has("ssl.truststore.password") {
                eprintln!("note: add ssl.truststore.password, which is not printed");
            }
            vec![("ssl.truststore.type", store_type), ("ssl.truststore.location", path)]
        }
        (ClientLibrary::Java, None, Some(certificates)) => {
            vec![("ssl.truststore.type", store_type), ("ssl.truststore.certificates", certificates)]
        }
        (ClientLibrary::Librdkafka, Some(path), _) if store_type.eq_ignore_ascii_case("PEM") => {
            vec![("ssl.ca.location", path)]
        }
        // kcat reads neither Java's stores nor a value of several lines.
        (ClientLibrary::Librdkafka, ..) => {
            eprintln!(
                "note: replace {CA_PLACEHOLDER} with the CA's PEM file, such as ottla-ca.pem, or use --tls-ca"
            );
            vec![("ssl.ca.location", CA_PLACEHOLDER.to_owned())]
        }
    })
}
