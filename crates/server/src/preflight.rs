//! The checks of `ottla migrate check` on the local node: every reason for which `ottla serve` would not
//! start in place of its Kafka, and every setting that would lose its effect.
//!
//! The checks are those of a start, but continue after an error. They lock, write and listen on nothing, so
//! the node may be running.

mod reported;
mod takeover;

use std::collections::BTreeSet;
use std::sync::Arc;

use anyhow::ensure;
use ottla_broker::node::format;
use ottla_client::{Address, ConnectionOptions};
use ottla_config::problem::Problem;
use ottla_metadata::config::{BrokerConfig, ConfigLayers, Listener, StaticConfig, validate};
use ottla_migration::configuration::load_without_rejected;
use ottla_protocol::collect::CollectTree;
use ottla_protocol::types::BrokerId;
use ottla_security::kerberos::EnvironmentError;
use ottla_storage::io::posix::PosixDisk;

use crate::doctor::check_storage;

pub use self::reported::{ReportedValues, missing_at_start, review_dynamic, review_file};
pub use self::takeover::{Progress, ZooKeeperState};
use ottla_config::hosts::advertised_host;
use ottla_config::review::Rejected;
use ottla_config::{Configuration, Options, Warning, check_addresses, directories, is_writable};

use crate::doctor::permissions;
use crate::security::{NodeSecurity, uses_sasl, uses_tls};

/// The result of [`inspect`].
pub struct Inspection {
    /// The problems, in no order.
    pub problems: Vec<Problem>,
    /// The node, or `None` if its configuration is unusable. Then `problems` has a blocker.
    pub node: Option<LocalNode>,
}

/// The node that a configuration describes.
pub struct LocalNode {
    /// `node.id`.
    pub id: BrokerId,
    /// The cluster id in the directories, if they are formatted.
    pub cluster_id: Option<String>,
    /// The accepted settings. They include secrets.
    pub static_config: StaticConfig,
    /// The addresses that Ottla would advertise to clients and to other brokers.
    pub advertised: Vec<Address>,
    /// The advertised inter-broker listener, if the node is a broker.
    pub inter_broker: Option<Address>,
    /// The TLS settings and the login for the inter-broker listener, if they can be loaded.
    pub broker_connection: Option<ConnectionOptions>,
    /// The same for the controller listener.
    pub controller_connection: Option<ConnectionOptions>,
    /// The state of the takeover, if this is a ZooKeeper configuration.
    pub zookeeper: Option<ZooKeeperState>,
}

/// Checks the node that `options` describe. Returns `None` if they describe none: no layer names a file, a
/// directory, the roles or ZooKeeper. It blocks, and must not be called in a Tokio runtime. With GSSAPI, the
/// process may execute itself again, as in [`run`](crate::run).
#[must_use]
pub fn inspect(options: &Options) -> Option<Inspection> {
    let mut rejected = Vec::new();
    let loaded = load_without_rejected(options, &mut rejected);
    if loaded.as_ref().is_ok_and(|configuration| options.config.is_none() && !configuration.describes_node())
    {
        return None;
    }

    let as_problem = |Rejected { key, error }| Problem::blocker(key, format!("{error:#}"));
    let mut problems: Vec<_> = rejected.into_iter().map(as_problem).collect();

    let node = loaded.and_then(|configuration| inspect_node(configuration, &mut problems));
    let node = match node {
        Ok(node) => Some(node),
        Err(error) => {
            problems.push(blocker("configuration", &error));
            None
        }
    };
    Some(Inspection { problems, node })
}

/// Runs all checks of a loaded configuration, and adds their results to `problems`.
///
/// Errors: a required key is missing, the listeners contradict each other, or the node would be new.
fn inspect_node(mut configuration: Configuration, problems: &mut Vec<Problem>) -> anyhow::Result<LocalNode> {
    problems.extend(configuration.warnings().iter().map(warning));
    problems.extend(reported::unsupported_elsewhere(configuration.static_config().iter()));
    let conflicts = validate::broker_errors(&configuration.layers());
    problems.extend(conflicts.into_iter().map(reported::conflict));

    // The znodes come first, because they may add the listeners' dynamic configs to the configuration.
    let tree = takeover::read_znodes(&mut configuration, problems)?;
    let config = configuration.resolve()?;

    let stored = directories(&config).find_map(|dir| format::stored_identity(&PosixDisk, dir).ok()?);
    // Only a node that Ottla has created has neither key.
    ensure!(
        configuration.zookeeper().is_some() || configuration.is_explicit("process.roles") || stored.is_some(),
        "it sets neither zookeeper.connect nor process.roles, so Ottla would start a new, empty node: \
         pass the server.properties of a Kafka node, and its overrides with --set"
    );

    let security = inspect_security(&configuration, &config, problems)?;
    problems.extend(check_addresses(&config).err().map(|error| blocker("listeners", &error)));
    let store = crate::remote_storage::check_config(&configuration);
    problems.extend(store.err().map(|error| blocker("remote storage", &error)));
    inspect_directories(&configuration, &config, problems);

    let node = &config.node;
    let inter_broker =
        node.advertised_listeners.iter().find(|listener| listener.name == node.inter_broker_listener);
    let inter_broker = if node.roles.broker { inter_broker.map(advertised_address) } else { None };

    Ok(LocalNode {
        id: node.id,
        cluster_id: stored.map(|stored| stored.cluster_id),
        static_config: configuration.static_config(),
        advertised: node.advertised_listeners.iter().map(advertised_address).collect(),
        broker_connection: connection(&security, &node.inter_broker_listener),
        controller_connection: node
            .controller_listener_names
            .first()
            .and_then(|name| connection(&security, name)),
        zookeeper: takeover::inspect(&configuration, &config, tree, inter_broker.as_ref(), problems),
        inter_broker,
    })
}

/// Adds a problem for each part of the security that cannot be loaded, and returns the other parts.
fn inspect_security(
    configuration: &Configuration,
    config: &BrokerConfig,
    problems: &mut Vec<Problem>,
) -> anyhow::Result<NodeSecurity> {
    let mut layers = configuration.layers_at_start()?;
    loop {
        let mut errors = Vec::new();
        let security =
            NodeSecurity::load_usable(config, &layers, &configuration.jvm_properties, &mut errors)?;

        // Collect the `*.class` keys that the errors name.
        let mut classes = BTreeSet::new();
        for mut error in errors {
            if let Some(EnvironmentError::Missing(missing)) = error.downcast_ref() {
                error = missing.restart_process().into();
            }
            let problem = blocker("security", &configuration.explain_security_error(error));
            let keys = layers.static_config().iter().map(|(key, _)| key);
            classes.extend(keys.filter(|key| key.ends_with(".class") && problem.reason.contains(key)));
            problems.push(problem);
        }

        if classes.is_empty() {
            problems.extend(
                security.differences().into_iter().map(|(key, reason)| Problem::warning(key, reason)),
            );
            return Ok(security);
        }

        // A rejected class hides the later errors of its mechanism. So the load is repeated without those
        // keys. Each round removes at least one key, so the loop ends.
        let rest = layers.static_config().iter().filter(|(key, _)| !classes.contains(key));
        layers = ConfigLayers::of_static(Arc::new(rest.collect()));
    }
}

/// Adds a blocker for each directory that cannot be written. A start would only take such a data directory
/// offline, but in a migration that is a mistake.
fn inspect_directories(configuration: &Configuration, config: &BrokerConfig, problems: &mut Vec<Problem>) {
    let count_before = problems.len();
    for dir in directories(config).collect_set() {
        let denial = if dir.is_dir() { permissions::check(dir, false) } else { None };
        let reason = match denial {
            Some(found) => {
                let remedy = found.remedy.unwrap_or_default();
                format!("{}: {}; {remedy}", found.path.display(), found.description)
            }
            None if !is_writable(dir) => "the path is not a writable directory".to_owned(),
            None => continue,
        };
        problems.push(Problem::blocker(dir.display(), reason));
    }

    // The other checks of the directories run only if all are writable.
    if problems.len() == count_before {
        problems
            .extend(check_storage(configuration, config).err().map(|error| blocker("directories", &error)));
    }
}

fn advertised_address(listener: &Listener) -> Address {
    Address::new(advertised_host(listener), listener.port)
}

/// Returns the options for a connection to `listener`, or `None` if they would lack its TLS or its login.
fn connection(security: &NodeSecurity, listener: &str) -> Option<ConnectionOptions> {
    let protocol = security.protocol(listener)?;
    let options = security.connection_options(listener);

    let has_required_security =
        uses_tls(protocol) == options.tls.is_some() && uses_sasl(protocol) == options.sasl.is_some();
    if has_required_security { Some(options) } else { None }
}

fn warning(Warning { event, key, source, reason }: &Warning) -> Problem {
    match source {
        Some(source) if key.is_empty() => Problem::warning(source, format!("{event}: {reason}")),
        Some(source) => Problem::warning(key, format!("{source}: {event}: {reason}")),
        None => Problem::warning("configuration", format!("{event}: {reason}")),
    }
}

fn blocker(subject: &str, error: &anyhow::Error) -> Problem {
    Problem::blocker(subject, format!("{error:#}"))
}
