//! The credentials with which a node logs in to other nodes.

use std::collections::BTreeMap;

use anyhow::{Context, ensure};
use ottla_client::Sasl;
use ottla_metadata::config::{BrokerConfig, StaticConfig};
use ottla_protocol::scram::ScramMechanism;

use super::{SaslConfigs, jaas, list};

/// Returns the credentials for the inter-broker listener and for the first controller listener, by listener
/// name. A listener for which `uses_sasl` returns `false` is omitted.
///
/// Adds to `errors` if the node cannot log in with a mechanism, or its own listener does not enable that one.
pub(crate) fn resolve(
    static_config: &StaticConfig,
    config: &BrokerConfig,
    jvm: &BTreeMap<String, String>,
    uses_sasl: impl Fn(&str) -> bool,
    errors: &mut Vec<anyhow::Error>,
) -> BTreeMap<String, Sasl> {
    let node = &config.node;

    let mut logins = BTreeMap::new();
    for (listener, key) in mechanism_keys(config).filter(|(listener, _)| uses_sasl(listener)) {
        let configs = SaslConfigs { config: static_config, jvm, listener, mechanism: None };
        let mechanism = configs.get_or_default(key).value;
        let is_bound = node.listeners.iter().any(|bound| bound.name == *listener);

        let sasl = credentials(configs, &mechanism, is_bound).with_context(|| {
            format!("this node cannot log in to listener {listener} of other nodes with {key}={mechanism}")
        });
        match sasl {
            Ok(sasl) => drop(logins.insert(listener.clone(), sasl)),
            Err(error) => errors.push(error),
        }
    }
    logins
}

/// Returns the SCRAM user as which this node logs in to `listener` of other nodes, if it does.
pub(super) fn scram_user(
    static_config: &StaticConfig,
    config: &BrokerConfig,
    jvm: &BTreeMap<String, String>,
    listener: &str,
) -> Option<String> {
    let (_, key) = mechanism_keys(config).find(|(name, _)| *name == listener)?;
    let configs = SaslConfigs { config: static_config, jvm, listener, mechanism: None };
    let mechanism = ScramMechanism::from_name(&configs.get_or_default(key).value)?;

    // `resolve` reports a missing entry.
    let entry = jaas::entry(&configs, mechanism.name()).ok()?;
    entry.module.option("username").map(str::to_owned)
}

/// Returns each listener through which this node connects to others, with the key that names its mechanism.
fn mechanism_keys(config: &BrokerConfig) -> impl Iterator<Item = (&String, &'static str)> {
    let node = &config.node;
    let keys = [
        (node.roles.broker.then_some(&node.inter_broker_listener), "sasl.mechanism.inter.broker.protocol"),
        (node.controller_listener_names.first(), "sasl.mechanism.controller.protocol"),
    ];
    keys.into_iter().filter_map(|(listener, key)| Some((listener?, key)))
}

/// Returns the login with `mechanism`. `is_bound` is `true` if this node has the listener itself, which must
/// then enable the mechanism.
fn credentials(configs: SaslConfigs<'_>, mechanism: &str, is_bound: bool) -> anyhow::Result<Sasl> {
    // This only rejects a mechanism with which the node cannot log in.
    Sasl::login_module_class(mechanism)?;

    let enabled = configs.get_or_default("sasl.enabled.mechanisms");
    ensure!(
        !is_bound || list(&enabled.value).any(|name| name == mechanism),
        "{} must include it",
        enabled.key
    );

    let entry = jaas::entry(&configs, mechanism)?;
    let configs = SaslConfigs { mechanism: Some(mechanism), ..configs };
    let sasl = Sasl::from_login_module(mechanism, &entry.module, &entry.source, &configs)?;
    sasl.check_environment().context(entry.source)?;
    Ok(sasl)
}
