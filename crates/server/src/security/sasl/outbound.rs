//! The credentials with which a node logs in to other nodes.

use std::collections::BTreeMap;

use anyhow::{Context, ensure};
use ottla_client::Sasl;
use ottla_metadata::config::{BrokerConfig, StaticConfig};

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
    let outbound = [
        (node.roles.broker.then_some(&node.inter_broker_listener), "sasl.mechanism.inter.broker.protocol"),
        (node.controller_listener_names.first(), "sasl.mechanism.controller.protocol"),
    ];

    let mut logins = BTreeMap::new();
    for (listener, key) in outbound {
        let Some(listener) = listener.filter(|name| uses_sasl(name)) else { continue };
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
