//! The command-line options with which the client commands reach and log in to a cluster.

use std::collections::BTreeMap;
use std::path::PathBuf;

use clap::{Args, ValueHint};
use ottla_protocol::collect::CollectTree;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{KeyValue, Seconds};

/// Options for connecting to a cluster.
#[derive(Clone, Debug, Args)]
pub struct ClusterOptions {
    /// The options that a profile can store.
    #[command(flatten)]
    pub settings: ConnectionSettings,
    /// Saved connection options to use, or `none` [default: the current profile; see `ottla profile`]
    #[arg(long, global = true, env = "OTTLA_PROFILE", value_name = "NAME", help_heading = "Cluster")]
    pub profile: Option<String>,
    /// Maximum time to wait for the cluster, such as 500ms, 5s or 2m. Waiting for new records does not count
    #[arg(long, global = true, default_value = "30s", value_name = "DURATION", help_heading = "Cluster")]
    pub timeout: Seconds,
}

/// The brokers of a cluster and the credentials for them, as options or as a profile.
#[derive(Clone, Default, Args, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub struct ConnectionSettings {
    /// Comma-separated list of bootstrap brokers [default: bootstrap.servers of --command-config, or
    /// localhost:9092]
    #[arg(long, short = 'b', global = true, env = "OTTLA_BOOTSTRAP", value_name = "HOST[:PORT],..")]
    #[arg(aliases = ["bootstrap-servers", "bootstrap", "brokers", "broker-list"], help_heading = "Cluster")]
    pub bootstrap_server: Option<String>,
    /// Client ID sent to the brokers [default: client.id of --command-config, or ottla-cli]
    #[arg(long, global = true, value_name = "NAME", help_heading = "Cluster")]
    pub client_id: Option<String>,
    /// A client.properties file with Kafka's security keys; the other options override it
    #[arg(long, global = true, env = "OTTLA_COMMAND_CONFIG", value_name = "FILE")]
    #[arg(aliases = ["producer.config", "consumer.config"])]
    #[arg(value_hint = ValueHint::FilePath, help_heading = "Security")]
    pub command_config: Option<PathBuf>,
    /// A key of a client.properties file, which overrides --command-config; repeatable
    #[arg(long = "command-property", short = 'X', global = true, value_name = "KEY=VALUE")]
    #[arg(aliases = ["producer-property", "consumer-property"], help_heading = "Security")]
    #[serde(serialize_with = "serialize_table", deserialize_with = "deserialize_table")]
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub properties: Vec<KeyValue>,
    /// Connect with TLS; the other --tls options imply it
    #[arg(long, global = true, help_heading = "Security")]
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub tls: bool,
    /// PEM file with the trusted CA certificates [default: those of the system]
    #[arg(long, global = true, value_name = "FILE", value_hint = ValueHint::FilePath)]
    #[arg(help_heading = "Security")]
    pub tls_ca: Option<PathBuf>,
    /// PEM file with the client's certificate chain, and its key unless --tls-key is given
    #[arg(long, global = true, value_name = "FILE", value_hint = ValueHint::FilePath)]
    #[arg(help_heading = "Security")]
    pub tls_cert: Option<PathBuf>,
    /// PEM file with the key of --tls-cert
    #[arg(long, global = true, value_name = "FILE", value_hint = ValueHint::FilePath)]
    #[arg(help_heading = "Security")]
    pub tls_key: Option<PathBuf>,
    /// Log in as this user. The password is taken from --sasl-password-file, OTTLA_SASL_PASSWORD or a prompt
    #[arg(long, global = true, env = "OTTLA_SASL_USER", value_name = "NAME", help_heading = "Security")]
    pub sasl_user: Option<String>,
    /// The password that a profile stores.
    #[arg(skip)]
    pub sasl_password: Option<String>,
    /// File whose first line is the password of --sasl-user
    #[arg(long, global = true, value_name = "FILE", value_hint = ValueHint::FilePath)]
    #[arg(help_heading = "Security")]
    pub sasl_password_file: Option<PathBuf>,
    /// Mechanism of the login [default: sasl.mechanism of --command-config, or SCRAM-SHA-512]
    #[arg(long, global = true, value_name = "NAME", help_heading = "Security", ignore_case = true)]
    #[arg(value_parser = ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"])]
    pub sasl_mechanism: Option<String>,
    /// Log in with OAUTHBEARER and the token in this file
    #[arg(long, global = true, value_name = "FILE", value_hint = ValueHint::FilePath)]
    #[arg(conflicts_with_all = ["sasl_user", "sasl_mechanism"], help_heading = "Security")]
    pub sasl_token_file: Option<PathBuf>,
}

impl std::fmt::Debug for ConnectionSettings {
    /// Omits the fields, some of which hold secrets.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ConnectionSettings").finish_non_exhaustive()
    }
}

/// Writes the properties as a table of keys and values. Of two values of one key, the later one is kept.
fn serialize_table<S: Serializer>(properties: &[KeyValue], serializer: S) -> Result<S::Ok, S::Error> {
    properties.iter().map(|property| (&property.key, &property.value)).collect_map().serialize(serializer)
}

fn deserialize_table<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<KeyValue>, D::Error> {
    let table = BTreeMap::<String, String>::deserialize(deserializer)?;
    Ok(table.into_iter().map(|(key, value)| KeyValue { key, value }).collect())
}
