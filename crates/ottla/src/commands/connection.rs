//! The connection of the client commands, from their options, a profile and a `client.properties` file.

pub mod properties;
mod settings;

use std::pin::pin;
use std::time::Duration;

use anyhow::{anyhow, bail, ensure};
use ottla_client::{
    AuthenticationError, BootstrapList, Client, ClientOptions, CloseReason, ConnectError, ConnectFailure,
    ConnectionOptions, Error, RequestError, Sasl, ScramMechanism,
};
use ottla_security::kerberos::EnvironmentError;
use ottla_server::is_joining;
use tokio::time::timeout;

use self::properties::Properties;
use super::explain::{print_notice, print_slow_call};
use super::password;
use super::profile::store::NONE;
use crate::cli::{ClusterOptions, ConnectionSettings};

/// Maximum time to wait at the end of a command for the responses to requests that it has abandoned.
pub const CLOSE_TIMEOUT: Duration = Duration::from_millis(200);
/// Maximum time to spend on checking whether a node that closes connections is waiting for its seeds.
const JOIN_PROBE_TIMEOUT: Duration = Duration::from_secs(3);
/// The config that selects whether `ottla consume` prints the records of aborted transactions.
const ISOLATION_LEVEL: &str = "isolation.level";

/// Returns the `isolation.level` of `--command-config`, `-X` or the profile.
pub fn isolation_level(options: &ClusterOptions) -> anyhow::Result<Option<String>> {
    let (settings, _) = settings::resolve(options)?;
    let level = Properties::of(&settings)?.choose(None, ISOLATION_LEVEL).map(|level| level.to_lowercase());

    ensure!(
        matches!(level.as_deref(), None | Some("read_committed" | "read_uncommitted")),
        "{ISOLATION_LEVEL} must be read_committed or read_uncommitted"
    );
    Ok(level)
}

/// Connects to the cluster of `options`. The client waits up to `unknown_topic_wait` for an unknown topic to
/// appear.
pub async fn connect(options: &ClusterOptions, unknown_topic_wait: Duration) -> anyhow::Result<Client> {
    let hint = "Is a broker running there? `ottla serve` starts one; --bootstrap-server (-b) or \
                OTTLA_BOOTSTRAP selects another.";
    connect_with_hint(options, unknown_topic_wait, hint).await
}

/// Connects as [`connect`] does, and adds `no_broker_hint` to the error if no socket can be opened.
pub async fn connect_with_hint(
    options: &ClusterOptions,
    unknown_topic_wait: Duration,
    no_broker_hint: &str,
) -> anyhow::Result<Client> {
    let (settings, profile) = settings::resolve(options)?;
    let api_timeout = options.timeout.0;
    ensure!(!api_timeout.is_zero(), "--timeout must be greater than 0");

    let client = ClientOptions {
        api_timeout,
        unknown_topic_wait: unknown_topic_wait.min(api_timeout / 2),
        on_slow_call: Some(print_slow_call),
        ..ClientOptions::default()
    };

    connect_with(settings, client, no_broker_hint).await.map_err(|error| match profile {
        Some(name) => {
            anyhow!("{error:#}\n  The profile `{name}` is in use; see `ottla profile show {name}`.")
        }
        None => error,
    })
}

/// Returns `true` if `options` select brokers or a profile. The current profile does not count.
pub fn names_brokers(options: &ClusterOptions) -> anyhow::Result<bool> {
    let has_profile = options.profile.as_deref().is_some_and(|name| !["", NONE].contains(&name));
    Ok(has_profile || settings::bootstrap(&options.settings, &Properties::of(&options.settings)?).is_some())
}

/// Returns the client configs that result from `options` and their profile, without the login's credentials.
pub fn effective_properties(options: &ClusterOptions) -> anyhow::Result<Properties> {
    let (settings, _) = settings::resolve(options)?;
    let mut properties = Properties::of(&settings)?;

    let mechanism = properties.choose(settings.sasl_mechanism.as_deref(), "sasl.mechanism");
    properties.apply_flags(&settings, true)?;
    if let Some(mechanism) = mechanism {
        properties.set("sasl.mechanism", &mechanism.to_uppercase());
    }
    Ok(properties)
}

/// Returns `true` if `options` have any setting of TLS or SASL.
pub fn has_credentials(ClusterOptions { settings, .. }: &ClusterOptions) -> bool {
    let files = [&settings.command_config, &settings.tls_ca, &settings.tls_cert, &settings.sasl_token_file];
    let has_file = files.into_iter().any(Option::is_some);
    has_file || settings.tls || settings.sasl_user.is_some() || !settings.properties.is_empty()
}

/// Closes the connections of `client`, without waiting for a broker that does not respond.
pub async fn close(client: &Client) {
    let _ = timeout(CLOSE_TIMEOUT, client.close()).await;
}

async fn connect_with(
    mut settings: ConnectionSettings,
    mut client: ClientOptions,
    no_broker_hint: &str,
) -> anyhow::Result<Client> {
    let properties = Properties::of(&settings)?;
    let list = settings::bootstrap(&settings, &properties);
    let list = list.as_deref().unwrap_or(settings::DEFAULT_BOOTSTRAP);
    let list = BootstrapList::parse(list, BootstrapList::DEFAULT_PORT)?;
    settings.tls |= list.requires_tls;

    let connection = &mut client.connection;
    let api_timeout = client.api_timeout;
    connection.connect_timeout = api_timeout;
    connection.request_timeout = api_timeout;
    configure(connection, &settings, properties)?;
    let probe_options = connection.clone();

    // Connect, and print a notice if that takes long.
    let mut connecting = pin!(Client::builder(list.to_string()).options(client).connect());
    let result = match timeout(ClientOptions::SLOW_CALL, &mut connecting).await {
        Ok(result) => result,
        Err(_) => {
            print_notice(&format!("no response yet from {list}"));
            connecting.await
        }
    };
    let error = match result {
        Ok(client) => return Ok(client),
        Err(error) => error,
    };

    // A node that waits for its seeds closes the connections of clients, which looks like a failed handshake.
    // A probe tells the two apart.
    if let Error::Connect(ConnectError { address, failure: ConnectFailure::Handshake(_) }) =
        last_cause(&error)
        && timeout(api_timeout.min(JOIN_PROBE_TIMEOUT), is_joining(address, probe_options)).await == Ok(true)
    {
        bail!(
            "the node at {address} is waiting for its seeds (--join), and does not serve clients yet\n  \
             A new cluster needs all of its seeds. `ottla health` and the node's log show what is missing."
        );
    }

    Err(explain_failure(&error, no_broker_hint))
}

/// Returns the failure at the last bootstrap address.
pub fn last_cause(error: &Error) -> &Error {
    match error {
        Error::NoBroker { last, .. } => last,
        error => error,
    }
}

fn configure(
    connection: &mut ConnectionOptions,
    settings: &ConnectionSettings,
    mut properties: Properties,
) -> anyhow::Result<()> {
    let file = settings.command_config.as_deref();
    let client_id = properties.choose(settings.client_id.as_deref(), "client.id");
    connection.client_id = client_id.unwrap_or_else(|| "ottla-cli".to_owned());

    let sasl = sasl_of_flags(settings, &properties)?;
    properties.apply_flags(settings, sasl.is_some())?;
    connection.configure_security(&properties).map_err(|error| match file {
        Some(path) => anyhow!("{error} (--command-config {})", path.display()),
        None => error.into(),
    })?;
    connection.sasl = sasl.or(connection.sasl.take());

    // The Kerberos library reads its settings from the environment. If some are missing there, the process
    // restarts with them.
    match connection.sasl.as_ref().map_or(Ok(()), Sasl::check_environment) {
        Err(EnvironmentError::Missing(missing)) => return Err(missing.restart_process().into()),
        checked => checked?,
    }

    for key in properties.unused_keys().into_iter().filter(|key| *key != ISOLATION_LEVEL) {
        // A file is often shared with other programs, so its other keys are no error.
        let is_from_option = settings.properties.iter().any(|property| property.key == key);
        match file {
            Some(path) if !is_from_option => eprintln!("warning: {key} in {} has no effect", path.display()),
            _ => bail!(
                "-X cannot set {key}: it takes bootstrap.servers, client.id, security.protocol, and the \
                 ssl.* and sasl.* keys of that protocol\n  --help lists the options for other settings."
            ),
        }
    }
    Ok(())
}

/// Adds the likely cause to the failure of the first connection.
pub fn explain_failure(error: &Error, no_broker_hint: &str) -> anyhow::Error {
    const TLS_MISSING: &str = "The node may still be starting. If the port requires TLS, use --tls-ca, or \
         --command-config client.properties.";
    let hint = match last_cause(error) {
        Error::Request(RequestError::UnsupportedVersion { api: "Metadata", .. }) => {
            return anyhow!(
                "the bootstrap address is a controller listener, which does not serve clients\n  \
                 Use the client port of a broker (9092 by default)."
            );
        }
        Error::Connect(ConnectError { address, failure }) => match failure {
            ConnectFailure::Handshake(error) if is_http_response(error) => {
                return anyhow!(
                    "{address} is an HTTP port, such as that of the console\n  \
                     Use the client port of a broker (9092 by default)."
                );
            }
            ConnectFailure::Handshake(_) => TLS_MISSING,
            ConnectFailure::Authentication(AuthenticationError::Required(_)) => {
                "Log in with --sasl-user, or with --command-config client.properties."
            }
            ConnectFailure::Authentication(AuthenticationError::NotEnabled) => {
                "Omit the --sasl options, or use the port of a SASL listener."
            }
            ConnectFailure::Socket(_) | ConnectFailure::Tls(_)
                if failure.to_string().ends_with("uses TLS") =>
            {
                "For a plaintext port, omit the --tls options and the prefix SSL://."
            }
            ConnectFailure::TimedOut(_) => {
                "The machine is down or overloaded, or a firewall drops the packets."
            }
            ConnectFailure::Silent(_) => super::explain::FROZEN,
            ConnectFailure::Socket(_) => no_broker_hint,
            _ => return anyhow!("{error}"),
        },
        _ => return anyhow!("{error}"),
    };
    anyhow!("{error}\n  {hint}")
}

/// Returns `true` if the first bytes of a response, which the client reads as its length, were `HTTP`.
fn is_http_response(error: &RequestError) -> bool {
    let length = i32::from_be_bytes(*b"HTTP") as usize;
    matches!(error, RequestError::Closed(CloseReason::TooLarge { size, .. }) if *size == length)
}

/// Returns the credentials that the `--sasl` options select, which replace those of the file.
fn sasl_of_flags(options: &ConnectionSettings, properties: &Properties) -> anyhow::Result<Option<Sasl>> {
    if let Some(path) = &options.sasl_token_file {
        return Ok(Some(Sasl::bearer_token_file(path)));
    }

    let Some(user) = &options.sasl_user else {
        ensure!(options.sasl_password_file.is_none(), "--sasl-password-file needs --sasl-user");
        return Ok(None);
    };

    let mechanism = properties.choose(options.sasl_mechanism.as_deref(), "sasl.mechanism");
    let mechanism = mechanism.as_deref().unwrap_or("SCRAM-SHA-512").to_uppercase();
    let password = || match &options.sasl_password {
        Some(saved) => Ok(saved.clone()),
        None => password::for_login(user, options.sasl_password_file.as_deref()),
    };

    match ScramMechanism::from_name(&mechanism) {
        Some(scram) => Ok(Some(Sasl::scram(scram, user, password()?))),
        None if mechanism == "PLAIN" => Ok(Some(Sasl::plain(user, password()?))),
        None => bail!("--sasl-user cannot log in with {mechanism}: use --sasl-mechanism"),
    }
}
