//! Limits on the rate of new connections: `max.connection.creation.rate` for the broker and for each
//! listener, and the `connection_creation_rate` quota for each IP address.
//!
//! Source: KIP-612; Kafka `ConnectionQuotas`.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use ottla_metadata::config::{BrokerConfig, ConfigLayers, ConfigValue, QuotaWindows, broker_def};
use ottla_metadata::image::ClientQuotasImage;
use ottla_protocol::time::Monotonic;

use super::buckets::{BucketKey, Buckets};
use super::connection::listener_limit;
use super::rate::SampledRate;

const MAX_RATE: &str = "max.connection.creation.rate";
const IP_ENTITY: &str = "ip";
const IP_RATE: &str = "connection_creation_rate";

/// The decision on a new connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConnectionThrottle {
    /// The connection is served after this delay, during which its listener accepts no other.
    Delay(Duration),
    /// The IP address is over its rate. The connection is held unread for this time, and then closed.
    Reject(Duration),
}

/// The limits and the measured rates of a node's new connections. All limits are per second.
#[derive(Debug)]
pub struct ConnectionRates {
    windows: QuotaWindows,
    broker: LimitedRate,
    /// By upper-case name.
    listeners: BTreeMap<String, ListenerRate>,
    /// Limits by IP address. The key of the default is `None`.
    ip_limits: BTreeMap<Option<IpAddr>, f64>,
    ips: Buckets<SampledRate>,
}

#[derive(Debug, Default)]
struct ListenerRate {
    own: LimitedRate,
    is_controller: bool,
    /// Set if the listener is only for other nodes. A flood of clients must not delay them, so the limit of
    /// the whole broker does not apply.
    is_protected: bool,
}

#[derive(Debug, Default)]
struct LimitedRate {
    limit: Option<f64>,
    rate: SampledRate,
}

impl ConnectionRates {
    /// Creates the limits of the config, without limits for IP addresses.
    #[must_use]
    pub fn new(config: &BrokerConfig, layers: &ConfigLayers) -> Self {
        let mut rates = Self {
            windows: config.quotas.client_windows,
            broker: LimitedRate::default(),
            listeners: BTreeMap::new(),
            ip_limits: BTreeMap::new(),
            ips: Buckets::default(),
        };
        rates.configure(config, layers);
        rates
    }

    /// Applies a changed config. The measured rates are kept.
    pub fn configure(&mut self, config: &BrokerConfig, layers: &ConfigLayers) {
        // The default of these configs is `i32::MAX`, which stands for no limit.
        let unless_default = |limit: f64| (limit < f64::from(i32::MAX)).then_some(limit);
        self.broker.limit = match broker_def(MAX_RATE).and_then(|def| layers.value(def)) {
            Some(ConfigValue::Int(limit)) => unless_default(limit.into()),
            _ => None,
        };

        // With only one broker listener, the clients share the inter-broker listener, which is then not
        // protected.
        let node = &config.node;
        let is_controller = |name: &String| node.controller_listener_names.contains(name);
        let has_client_listener =
            node.listeners.iter().filter(|listener| !is_controller(&listener.name)).count() > 1;

        let mut previous = std::mem::take(&mut self.listeners);
        for name in node.listeners.iter().map(|listener| &listener.name) {
            let mut listener = previous.remove(name).unwrap_or_default();
            listener.own.limit = unless_default(listener_limit(layers, name, MAX_RATE).into());
            listener.is_controller = is_controller(name);
            listener.is_protected =
                listener.is_controller || (has_client_listener && *name == node.inter_broker_listener);
            self.listeners.insert(name.clone(), listener);
        }
    }

    /// Applies the quotas of IP addresses.
    pub fn set_ip_quotas(&mut self, quotas: &ClientQuotasImage) {
        self.ip_limits.clear();
        for (entity, values) in quotas.iter() {
            let Some((name, limit)) = entity.entries.get(IP_ENTITY).zip(values.get(IP_RATE)) else {
                continue;
            };

            match name.as_deref().map(str::parse::<IpAddr>).transpose() {
                Ok(ip) => _ = self.ip_limits.insert(ip.map(|ip| ip.to_canonical()), *limit),
                // Only a Kafka controller stores a host name.
                Err(_) => tracing::warn!(
                    host = name.as_deref(),
                    "connection quota has no effect: set it for an IP address instead of a host name"
                ),
            }
        }
    }

    /// Records a connection from `ip` on `listener`, an upper-case name. A rejected connection is not
    /// recorded. No delay is longer than one window.
    pub fn record(&mut self, listener: &str, ip: IpAddr, now: Monotonic) -> ConnectionThrottle {
        let windows = self.windows;
        let ip = ip.to_canonical();
        let listener = self.listeners.get_mut(listener);

        // The limit of the address comes first, so that its rejected connections do not count against the
        // rates of the broker and the listener.
        if let Some(limit) = self.ip_limits.get(&Some(ip)).or_else(|| self.ip_limits.get(&None)) {
            // As in Kafka, the controller counts separately: clients must not lock out a voter on their host.
            let is_controller = listener.as_ref().is_some_and(|listener| listener.is_controller);
            let key = BucketKey::new(Some(is_controller), Some(ip), self.ip_limits.contains_key(&Some(ip)));
            let throttle = self.ips.update(key, now, |rate| {
                let throttle = rate.throttle_time(1.0, *limit, windows, now);
                if throttle.is_zero() {
                    rate.record(1.0, windows, now);
                }
                throttle
            });

            if !throttle.is_zero() {
                return ConnectionThrottle::Reject(throttle.min(windows.size));
            }
        }

        let is_protected = listener.as_ref().is_some_and(|listener| listener.is_protected);
        let of_broker = if is_protected { Duration::ZERO } else { self.broker.record(windows, now) };
        let of_listener = listener.map_or(Duration::ZERO, |listener| listener.own.record(windows, now));
        ConnectionThrottle::Delay(of_broker.max(of_listener).min(windows.size))
    }
}

impl LimitedRate {
    /// Records a connection, and returns its throttle time.
    fn record(&mut self, windows: QuotaWindows, now: Monotonic) -> Duration {
        let Some(limit) = self.limit else { return Duration::ZERO };
        self.rate.record(1.0, windows, now);
        self.rate.throttle_time(0.0, limit, windows, now)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use ottla_metadata::config::StaticConfig;

    use super::ConnectionThrottle::{Delay, Reject};
    use super::*;
    use crate::testkit::metadata::{quota, replay};

    const NOW: Monotonic = Monotonic(0);
    const AT_ONCE: ConnectionThrottle = Delay(Duration::ZERO);

    fn config(extra: &str) -> (BrokerConfig, ConfigLayers) {
        let fixed = format!(
            "process.roles=broker,controller\nnode.id=1\ncontroller.listener.names=C\n\
             listeners=A://:1,B://:2,INTERNAL://:3,C://:4\ninter.broker.listener.name=INTERNAL\n\
             listener.security.protocol.map=A:PLAINTEXT,B:PLAINTEXT,INTERNAL:PLAINTEXT,C:PLAINTEXT\n{extra}"
        );
        let layers = ConfigLayers::of_static(Arc::new(StaticConfig::from_properties(&fixed).unwrap()));
        (BrokerConfig::resolve(&layers).unwrap(), layers)
    }

    fn rates(extra: &str) -> ConnectionRates {
        let (config, layers) = config(extra);
        ConnectionRates::new(&config, &layers)
    }

    /// Connects until a connection is throttled. Returns the number of earlier ones, and its throttle.
    fn exhaust(rates: &mut ConnectionRates, listener: &str, ip: &str) -> Option<(usize, ConnectionThrottle)> {
        let throttles = (0..1000).map(|_| rates.record(listener, ip.parse().unwrap(), NOW));
        throttles.enumerate().find(|(_, throttle)| *throttle != AT_ONCE)
    }

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn broker_rate_delays_client_listeners_together_and_other_nodes_separately() {
        let mut rates = rates("max.connection.creation.rate=4");
        assert_eq!(exhaust(&mut rates, "A", "::1"), Some((40, Delay(ms(250)))));
        assert_eq!(exhaust(&mut rates, "B", "::1"), Some((0, Delay(ms(500)))));
        assert_eq!(exhaust(&mut rates, "INTERNAL", "::1"), Some((40, Delay(ms(250)))));
        assert_eq!(exhaust(&mut rates, "C", "::1"), Some((40, Delay(ms(250)))));
    }

    #[test]
    fn listener_rate_delays_only_its_listener_and_can_be_changed() {
        let mut rates = rates("listener.name.a.max.connection.creation.rate=2");
        assert_eq!(exhaust(&mut rates, "A", "::1"), Some((20, Delay(ms(500)))));
        assert_eq!(exhaust(&mut rates, "B", "::1"), None);
        let (config, layers) = config("listener.name.a.max.connection.creation.rate=0");
        rates.configure(&config, &layers);
        assert_eq!(exhaust(&mut rates, "A", "::1"), Some((0, Delay(ms(1000)))), "at most one window");
    }

    #[test]
    fn ip_over_its_rate_is_rejected_and_not_counted() {
        let mut rates = rates("max.connection.creation.rate=10");
        let records =
            [quota(&[("ip", None)], IP_RATE, 2.0), quota(&[("ip", Some("10.0.0.1"))], IP_RATE, 4.0)];
        rates.set_ip_quotas(&replay(&Default::default(), &records).0.client_quotas);
        assert_eq!(exhaust(&mut rates, "A", "10.0.0.1"), Some((40, Reject(ms(250)))));
        for _ in 0..100 {
            assert_eq!(exhaust(&mut rates, "B", "::ffff:10.0.0.1"), Some((0, Reject(ms(250)))));
        }
        assert_eq!(exhaust(&mut rates, "A", "10.0.0.2"), Some((20, Reject(ms(500)))));
        assert_eq!(exhaust(&mut rates, "C", "10.0.0.2"), Some((20, Reject(ms(500)))));
        rates.set_ip_quotas(&ClientQuotasImage::default());
        assert_eq!(exhaust(&mut rates, "A", "10.0.0.2"), Some((40, Delay(ms(100)))));
    }
}
