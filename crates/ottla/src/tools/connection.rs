//! The connection of a tool. Ottla's profiles and variables do not apply, as they would not in Kafka.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context;
use clap::Args;
use ottla_client::{BootstrapList, Client, ClientOptions, Sasl};
use ottla_security::kerberos::EnvironmentError;
use ottla_security::text_file;
use ottla_security::{jaas, jvm};
use tokio::time::{Instant, sleep};

use crate::cli::KeyValue;
use crate::commands::connection::properties::Properties;
use crate::commands::connection::{explain_failure, last_cause};

/// The default of `default.api.timeout.ms`.
const API_TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// The options that every tool has.
#[derive(Args)]
pub struct Brokers {
    /// Comma-separated list of brokers
    #[arg(
        long,
        short = 'b',
        global = true,
        value_name = "HOST:PORT",
        visible_alias = "broker-list",
        alias = "bootstrap_broker_list"
    )]
    bootstrap_server: Option<String>,
    /// A file with the configs of the client
    #[arg(long, short = 'c', global = true, value_name = "FILE", visible_aliases = ["producer.config", "consumer.config"])]
    pub command_config: Option<PathBuf>,
    /// A config of the client, which overrides the file; repeatable
    #[arg(long, global = true, value_name = "KEY=VALUE", visible_aliases = ["producer-property", "consumer-property"])]
    command_property: Vec<KeyValue>,
}

impl Brokers {
    /// Returns the configs of the client. Errors: a file is unreadable.
    pub fn properties(&self) -> anyhow::Result<Properties> {
        let mut properties = Properties::new(self.command_config.as_deref(), &self.command_property)?;
        let list = properties.choose(self.bootstrap_server.as_deref(), "bootstrap.servers");
        let list = list.context("--bootstrap-server must be specified")?;

        // In Java an empty host is the loopback address, as in `:9092` or `PLAINTEXT://:9092`.
        let with_host = |address: &str| {
            let address = address.trim().replace("//:", "//localhost:");
            if address.starts_with(':') { format!("localhost{address}") } else { address }
        };
        let list = super::join(list.split(',').map(with_host), ",");
        let list = BootstrapList::parse(&list, BootstrapList::DEFAULT_PORT)?;
        properties.set("bootstrap.servers", &list.to_string());

        // As in Java, a SASL login without `sasl.jaas.config` comes from the JAAS file that the JVM options
        // name.
        let protocol = properties.choose(None, "security.protocol").unwrap_or_default();
        if protocol.to_uppercase().starts_with("SASL_")
            && !properties.has("sasl.jaas.config")
            && let Some(path) = jvm::jaas_file(jvm::of_process())
        {
            let entry = client_entry(&path).with_context(|| format!("cannot use the JAAS file {path}"))?;
            properties.set("sasl.jaas.config", &entry);
        }
        Ok(properties)
    }

    /// Connects, and waits for a broker as long as Kafka's admin client does.
    pub async fn connect(&self) -> anyhow::Result<Client> {
        connect(&self.properties()?, None).await
    }
}

/// Returns the section `KafkaClient` of a JAAS file as a value of `sasl.jaas.config`.
fn client_entry(path: &str) -> anyhow::Result<String> {
    let sections = jaas::parse_file(&text_file::read_jaas(path)?, jvm::of_process())?;
    let module = sections
        .get("KafkaClient")
        .and_then(|modules| modules.first())
        .context("it has no section KafkaClient")?;
    let quoted =
        |text: &str| format!("\"{}\"", text.replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n"));
    let options = module.options.iter().map(|(key, value)| format!("{}={}", quoted(key), quoted(value)));
    Ok(format!("{} required {};", module.class, super::join(options, " ")))
}

/// Connects with `properties`, and warns about those that have not been looked up. It retries for `wait_max`,
/// by default `default.api.timeout.ms`: setup containers rely on the tools to wait for a starting broker.
pub async fn connect(properties: &Properties, wait_max: Option<Duration>) -> anyhow::Result<Client> {
    let list = properties.choose(None, "bootstrap.servers").unwrap_or_default();
    let api_timeout = properties.millis("default.api.timeout.ms")?.unwrap_or(API_TIMEOUT);
    let mut options = ClientOptions { api_timeout, ..ClientOptions::default() };

    let connection = &mut options.connection;
    connection.client_id = properties.choose(None, "client.id").unwrap_or_else(|| "ottla-cli".to_owned());
    connection.request_timeout =
        properties.millis("request.timeout.ms")?.unwrap_or(connection.request_timeout);
    connection.configure_security(properties)?;

    // Kerberos may need environment variables that are not set. The process then restarts itself with them.
    match connection.sasl.as_ref().map_or(Ok(()), Sasl::check_environment) {
        Err(EnvironmentError::Missing(missing)) => return Err(missing.restart_process().into()),
        checked => checked?,
    }

    for key in properties.unused_keys() {
        eprintln!("warning: {key} has no effect");
    }

    let start = Instant::now();
    let mut is_first = true;
    loop {
        let error = match Client::builder(&list).options(options.clone()).connect().await {
            Ok(client) => return Ok(client),
            Err(error) => error,
        };

        if !last_cause(&error).is_retriable() || start.elapsed() >= wait_max.unwrap_or(api_timeout) {
            // The explanation may suggest options of `ottla`, which the tools do not have.
            let error = explain_failure(&error, "Is a broker running there?");
            let names_options = ["--sasl", "--tls"].iter().any(|option| error.to_string().contains(option));
            anyhow::ensure!(
                !names_options,
                "{error}\n  Kafka's tools take these settings only from --command-config."
            );
            return Err(error);
        }

        if is_first {
            eprintln!("warning: {error}; retrying");
            is_first = false;
        }
        sleep(RETRY_INTERVAL).await;
    }
}
