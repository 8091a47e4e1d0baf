//! Connection counting and admission for `max.connections`, `max.connections.per.ip` with its overrides, and
//! `listener.name.NAME.max.connections`.
//!
//! Source: Kafka `ConnectionQuotas` (KIP-402).

use std::collections::BTreeMap;
use std::net::IpAddr;

use ottla_metadata::config::{BrokerConfig, ConfigLayers, ConfigValue, broker_def};
use ottla_protocol::collect::CollectTree;

const MAX_CONNECTIONS: &str = "max.connections";
const PER_IP_OVERRIDES: &str = "max.connections.per.ip.overrides";

/// Maximum numbers of connections.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConnectionLimits {
    /// Limit of the whole broker (`max.connections`). The inter-broker listener is exempt.
    pub broker: u32,
    /// Default limit per IP address (`max.connections.per.ip`).
    pub per_ip: u32,
    /// Limits of specific IP addresses (`max.connections.per.ip.overrides`).
    pub per_ip_overrides: BTreeMap<IpAddr, u32>,
    /// Limit of each listener (`listener.name.NAME.max.connections`), keyed by its upper-case name.
    /// Controller listeners are not included.
    pub listeners: BTreeMap<String, u32>,
    /// Name of the inter-broker listener.
    pub inter_broker_listener: String,
}

impl ConnectionLimits {
    /// Reads the limits from the config. `resolve` looks up host names in the overrides; an unresolvable host
    /// is skipped.
    #[must_use]
    pub fn new(
        config: &BrokerConfig,
        layers: &ConfigLayers,
        resolve: impl Fn(&str) -> Option<IpAddr>,
    ) -> Self {
        let controllers = &config.node.controller_listener_names;
        let listeners = config.node.listeners.iter().filter(|listener| !controllers.contains(&listener.name));
        let limit = |name: &String| (name.clone(), listener_limit(layers, name, MAX_CONNECTIONS));

        Self {
            broker: count(config.network.connections_max),
            per_ip: count(config.network.connections_per_ip_max),
            per_ip_overrides: overrides(layers, resolve),
            listeners: listeners.map(|listener| limit(&listener.name)).collect_map(),
            inter_broker_listener: config.node.inter_broker_listener.clone(),
        }
    }
}

/// The reason why a connection is not admitted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConnectionRejection {
    /// The broker or the listener is at its limit. The connection should wait until another is
    /// [released](ConnectionQuota::release).
    #[error("connection limit reached")]
    NoSlot,
    /// The IP address is at its limit. The connection should be closed at once.
    #[error("too many connections from {ip} (maximum = {max})")]
    TooManyFromIp {
        /// The address.
        ip: IpAddr,
        /// Its limit.
        max: u32,
    },
}

/// Counts of open connections, by listener and by IP address.
#[derive(Clone, Debug)]
pub struct ConnectionQuota {
    limits: ConnectionLimits,
    /// Invariant: it equals the sum of `by_listener`, and that of `by_ip`. Neither map has a count of 0.
    total: u32,
    by_listener: BTreeMap<String, u32>,
    by_ip: BTreeMap<IpAddr, u32>,
}

impl ConnectionQuota {
    /// Creates a quota without connections.
    #[must_use]
    pub fn new(limits: ConnectionLimits) -> Self {
        Self { limits, total: 0, by_listener: BTreeMap::new(), by_ip: BTreeMap::new() }
    }

    /// Replaces the limits. Existing connections stay open, even if they exceed the new limits.
    pub fn set_limits(&mut self, limits: ConnectionLimits) {
        self.limits = limits;
    }

    /// Counts a new connection if the limits allow it. `listener` is the upper-case name.
    ///
    /// Errors: the listener has no free slot, or `ip` has reached its connection limit.
    pub fn admit(&mut self, listener: &str, ip: IpAddr) -> Result<(), ConnectionRejection> {
        if !self.has_slot(listener) {
            return Err(ConnectionRejection::NoSlot);
        }

        let ip = ip.to_canonical();
        let max = self.limits.per_ip_overrides.get(&ip).copied().unwrap_or(self.limits.per_ip);
        if self.by_ip.get(&ip).copied().unwrap_or(0) >= max {
            return Err(ConnectionRejection::TooManyFromIp { ip, max });
        }

        self.total += 1;
        *self.by_ip.entry(ip).or_default() += 1;
        match self.by_listener.get_mut(listener) {
            Some(count) => *count += 1,
            None => {
                self.by_listener.insert(listener.to_owned(), 1);
            }
        }

        Ok(())
    }

    /// Releases a connection that was admitted.
    pub fn release(&mut self, listener: &str, ip: IpAddr) {
        let ip = ip.to_canonical();
        let of_listener = self.by_listener.get_mut(listener);
        let of_ip = self.by_ip.get_mut(&ip);
        let (Some(of_listener), Some(of_ip)) = (of_listener, of_ip) else {
            debug_assert!(false, "a connection of {ip} on {listener} was not admitted");
            return;
        };

        *of_listener -= 1;
        *of_ip -= 1;

        if *of_listener == 0 {
            self.by_listener.remove(listener);
        }
        if *of_ip == 0 {
            self.by_ip.remove(&ip);
        }

        self.total -= 1;
    }

    /// Returns `true` if the listener has a free slot. Without one it should stop accepting.
    #[must_use]
    pub fn has_slot(&self, listener: &str) -> bool {
        let max = self.limits.listeners.get(listener).copied().unwrap_or(u32::MAX);
        self.by_listener.get(listener).copied().unwrap_or(0) < max
            && (self.is_protected(listener) || self.total < self.limits.broker)
    }

    /// Returns `true` if the broker-wide limit is exceeded, for example by inter-broker connections, and this
    /// listener is not exempt. The caller closes the listener's longest-idle connections, one at a time,
    /// until this returns `false`.
    #[must_use]
    pub fn is_exceeded(&self, listener: &str) -> bool {
        self.total > self.limits.broker && !self.is_protected(listener)
    }

    /// Returns the number of open connections.
    #[must_use]
    pub fn total(&self) -> u32 {
        self.total
    }

    /// Returns `true` for the inter-broker listener, which is subject only to its own limit, unless clients
    /// share it.
    fn is_protected(&self, listener: &str) -> bool {
        listener == self.limits.inter_broker_listener && self.limits.listeners.len() > 1
    }
}

/// Returns a listener's value of the integer config `name`.
pub(super) fn listener_limit(layers: &ConfigLayers, listener: &str, name: &str) -> u32 {
    let key = format!("listener.name.{}.{name}", listener.to_lowercase());
    let def = broker_def(name).expect("the limit is a broker config");
    let own = layers.set_in(&key).find_map(|(_, text)| def.parse(text).ok());

    // A listener without its own limit uses the broker-wide value, which also limits the sum of all
    // listeners.
    match own.or_else(|| layers.value(def)) {
        Some(ConfigValue::Int(max)) => count(max),
        _ => u32::MAX,
    }
}

/// Parses the overrides, which have the form `host:count`. The last colon is the separator.
fn overrides(layers: &ConfigLayers, resolve: impl Fn(&str) -> Option<IpAddr>) -> BTreeMap<IpAddr, u32> {
    let value = broker_def(PER_IP_OVERRIDES).and_then(|def| layers.value(def));
    let Some(ConfigValue::Text(text)) = value else { return BTreeMap::new() };

    let item = |item: &str| {
        let (host, max) = item.trim().rsplit_once(':')?;
        let host = host.trim().trim_start_matches('[').trim_end_matches(']');
        let ip = host.parse().ok().or_else(|| resolve(host))?;
        Some((ip.to_canonical(), max.trim().parse().ok()?))
    };

    text.split(',').filter_map(item).collect_map()
}

fn count(max: i32) -> u32 {
    u32::try_from(max).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use ottla_metadata::config::StaticConfig;

    use super::*;

    fn quota(extra: &str) -> ConnectionQuota {
        let fixed = format!(
            "process.roles=broker,controller\nnode.id=1\ncontroller.listener.names=CONTROLLER\n\
             listeners=CLIENT://:1,INTERNAL://:2,CONTROLLER://:3\ninter.broker.listener.name=INTERNAL\n\
             listener.security.protocol.map=CLIENT:PLAINTEXT,INTERNAL:PLAINTEXT,CONTROLLER:PLAINTEXT\n{extra}"
        );
        let layers = ConfigLayers::of_static(Arc::new(StaticConfig::from_properties(&fixed).unwrap()));
        let config = BrokerConfig::resolve(&layers).unwrap();
        let resolve = |host: &str| (host == "known").then(|| ip(7));
        ConnectionQuota::new(ConnectionLimits::new(&config, &layers, resolve))
    }

    fn ip(last: u8) -> IpAddr {
        [10, 0, 0, last].into()
    }

    const NO_SLOT: Result<(), ConnectionRejection> = Err(ConnectionRejection::NoSlot);

    #[test]
    fn default_limits_admit_every_connection() {
        let mut quota = quota("");
        for _ in 0..10_000 {
            assert_eq!(quota.admit("CLIENT", ip(1)), Ok(()));
        }
        assert_eq!(quota.total(), 10_000);
    }

    #[test]
    fn full_broker_admits_only_brokers_and_evicts_clients() {
        let mut quota = quota("max.connections=2\n");
        assert_eq!([quota.admit("CLIENT", ip(1)), quota.admit("CLIENT", ip(2))], [Ok(()); 2]);
        assert_eq!(quota.admit("CLIENT", ip(3)), NO_SLOT);
        assert!(!quota.is_exceeded("CLIENT"));
        assert_eq!(quota.admit("INTERNAL", ip(3)), Ok(()));
        assert_eq!((quota.is_exceeded("CLIENT"), quota.is_exceeded("INTERNAL")), (true, false));
        quota.release("CLIENT", ip(1));
        assert_eq!((quota.is_exceeded("CLIENT"), quota.admit("CLIENT", ip(1))), (false, NO_SLOT));
        quota.release("INTERNAL", ip(3));
        assert_eq!(quota.admit("CLIENT", ip(1)), Ok(()));
        assert_eq!(quota.total(), 2);
    }

    #[test]
    fn listener_shared_by_clients_and_brokers_is_not_protected() {
        let mut quota = quota("max.connections=1\nlisteners=INTERNAL://:2,CONTROLLER://:3\n");
        assert_eq!(quota.admit("INTERNAL", ip(1)), Ok(()));
        assert_eq!(quota.admit("INTERNAL", ip(1)), NO_SLOT);
    }

    #[test]
    fn listener_limit_is_enforced() {
        let mut quota = quota("listener.name.client.max.connections=1\nmax.connections=3\n");
        assert_eq!(quota.admit("CLIENT", ip(1)), Ok(()));
        assert_eq!(quota.admit("CLIENT", ip(1)), NO_SLOT);
        for _ in 0..3 {
            assert_eq!(quota.admit("INTERNAL", ip(1)), Ok(()));
        }
        assert_eq!(
            quota.admit("INTERNAL", ip(1)),
            NO_SLOT,
            "the inter-broker listener is subject to its own limit"
        );
    }

    #[test]
    fn per_ip_limit_uses_override_or_default() {
        let mut quota = quota(
            "max.connections.per.ip=1\nmax.connections.per.ip.overrides=10.0.0.2:2, known:0,::ffff:10.0.0.4:3,gone:5\n",
        );
        let rejected = |last, max| Err(ConnectionRejection::TooManyFromIp { ip: ip(last), max });
        for (last, max) in [(1, 1), (2, 2), (7, 0), (4, 3)] {
            for _ in 0..max {
                assert_eq!(quota.admit("CLIENT", ip(last)), Ok(()));
            }
            assert_eq!(
                quota.admit("INTERNAL", ip(last)),
                rejected(last, max),
                "the limit applies across listeners"
            );
        }
        // An IPv4-mapped IPv6 address counts as the IPv4 address.
        assert_eq!(quota.admit("CLIENT", "::ffff:10.0.0.1".parse().unwrap()), rejected(1, 1));
        quota.release("CLIENT", "::ffff:10.0.0.1".parse().unwrap());
        assert_eq!(quota.admit("INTERNAL", ip(1)), Ok(()));
    }

    #[test]
    fn lowering_limits_keeps_existing_connections() {
        let mut quota = quota("");
        for _ in 0..3 {
            assert_eq!(quota.admit("CLIENT", ip(1)), Ok(()));
        }
        let limits = ConnectionLimits { broker: 2, ..quota.limits.clone() };
        quota.set_limits(limits);
        assert_eq!((quota.total(), quota.is_exceeded("CLIENT")), (3, true));
        quota.release("CLIENT", ip(1));
        assert_eq!((quota.is_exceeded("CLIENT"), quota.admit("CLIENT", ip(1))), (false, NO_SLOT));
    }
}
