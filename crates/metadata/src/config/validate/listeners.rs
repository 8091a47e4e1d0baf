//! Dynamic changes of `listeners` and `listener.security.protocol.map`.
//!
//! Source: Kafka `DynamicListenerConfig`. Kafka accepts a new address for a listener and keeps the old one.
//! Ottla applies the new address, or rejects it if other nodes and clients have been given the old one.

use std::net::IpAddr;
use std::sync::Arc;

use crate::api_error::ApiError;
use crate::config::{BrokerConfig, ConfigLayers, Listener, NodeConfig};
use crate::image::SecurityProtocol;

/// Checks that a running node with the layers `current` can switch to the listeners of `new`.
///
/// Errors: `INVALID_CONFIG` for a new listener with SASL, `INVALID_REQUEST` for everything else.
pub(super) fn check_change(current: &ConfigLayers, new: &NodeConfig) -> Result<(), ApiError> {
    let initial = ConfigLayers::of_static(Arc::clone(current.static_config()));
    let Ok(initial) = BrokerConfig::resolve(&initial).map(|config| config.node) else { return Ok(()) };
    let running = BrokerConfig::resolve(current).map_or_else(|_| initial.clone(), |config| config.node);
    if new.listeners == running.listeners || new.listeners == initial.listeners {
        return Ok(());
    }

    let reject = |reason: String| Err(ApiError::invalid_request(reason));
    for (index, listener) in new.listeners.iter().enumerate() {
        let name = &listener.name;
        if find(&running.listeners, name)
            .is_some_and(|old| old.security_protocol != listener.security_protocol)
        {
            return reject(format!("Security protocol cannot be updated for existing listener {name}"));
        }

        let is_static = find(&initial.listeners, name)
            .is_some_and(|configured| configured.security_protocol == listener.security_protocol);
        if !is_static
            && !matches!(listener.security_protocol, SecurityProtocol::PLAINTEXT | SecurityProtocol::SSL)
        {
            let protocol = listener.security_protocol.name();
            let reason = format!("Listener {name} uses {protocol}, so it must be in the configuration file");
            return Err(ApiError::invalid_config(reason));
        }

        if new.listeners[..index].iter().any(|other| ports_conflict(listener, other)) {
            return reject(format!("Each listener must have a different port: {}", listener.port));
        }
    }

    // The node registers its endpoints once, from its static configuration.
    let advertised = initial.advertised_listeners.iter().map(|listener| &listener.name);
    for name in advertised.chain(&initial.controller_listener_names) {
        if find(&new.listeners, name) != find(&initial.listeners, name) {
            return reject(format!(
                "Listener {name} is advertised or is a controller listener, so it cannot be added, removed \
                 or moved dynamically"
            ));
        }
    }
    Ok(())
}

fn find<'a>(listeners: &'a [Listener], name: &str) -> Option<&'a Listener> {
    listeners.iter().find(|listener| listener.name == name)
}

/// Returns `true` if the listeners cannot both have their port. As in Kafka, only an IPv4 address and an IPv6
/// address may use the same port.
fn ports_conflict(one: &Listener, other: &Listener) -> bool {
    let is_ipv4 = |listener: &Listener| listener.host.parse::<IpAddr>().ok().map(|address| address.is_ipv4());
    let differ_in_family = is_ipv4(one).zip(is_ipv4(other)).is_some_and(|(one, other)| one != other);
    one.port != 0 && one.port == other.port && !differ_in_family
}

#[cfg(test)]
mod tests {
    use ottla_protocol::error::ErrorCode;

    use super::*;
    use crate::config::StaticConfig;
    use crate::config::validate::effective_broker_config;

    const MAP: &str = "PLAINTEXT:PLAINTEXT,C:PLAINTEXT,NEW:PLAINTEXT,TLS:SSL,OLD:";

    fn check(key: &str, value: &str) -> ErrorCode {
        let text = format!(
            "node.id=1\nprocess.roles=broker,controller\ncontroller.listener.names=C\n\
             controller.quorum.voters=1@h:2\nlisteners=PLAINTEXT://h:1,C://h:2,OLD://h:3\n\
             advertised.listeners=PLAINTEXT://h:1\nlistener.security.protocol.map={MAP}PLAINTEXT"
        );
        let current = ConfigLayers::of_static(Arc::new(StaticConfig::from_properties(&text).unwrap()));
        let result = effective_broker_config(&current, &[(key.to_owned(), value.to_owned())].into(), true);
        ErrorCode(crate::api_error::code_and_message(&result).0)
    }

    #[test]
    fn only_unadvertised_listeners_can_change() {
        for (listeners, expected) in [
            ("PLAINTEXT://h:1,C://h:2,OLD://h:3,NEW://h:4", ErrorCode::NONE),
            ("PLAINTEXT://h:1,C://h:2", ErrorCode::NONE),
            ("PLAINTEXT://h:1,C://h:2,OLD://h:4", ErrorCode::NONE),
            ("PLAINTEXT://h:1,C://h:2,OLD://127.0.0.1:4,NEW://[::1]:4", ErrorCode::NONE),
            ("PLAINTEXT://h:1,C://h:2,OLD://h:3,NEW://h:3", ErrorCode::INVALID_REQUEST),
            ("PLAINTEXT://h:1,C://h:2,TLS://h:4", ErrorCode::NONE),
            ("PLAINTEXT://h:1,C://h:2,UNMAPPED://h:4", ErrorCode::INVALID_REQUEST),
            ("PLAINTEXT://h:4,C://h:2", ErrorCode::INVALID_REQUEST),
            ("PLAINTEXT://h:1,C://h:4", ErrorCode::INVALID_REQUEST),
            ("C://h:2,OLD://h:3", ErrorCode::INVALID_REQUEST),
        ] {
            assert_eq!(check("listeners", listeners), expected, "{listeners}");
        }
    }

    #[test]
    fn security_protocol_of_running_listener_cannot_change() {
        let key = "listener.security.protocol.map";
        assert_eq!(check(key, &format!("{MAP}SSL")), ErrorCode::INVALID_REQUEST);
        assert_eq!(check(key, &format!("{MAP}PLAINTEXT,UNUSED:SASL_SSL")), ErrorCode::NONE);
    }
}
