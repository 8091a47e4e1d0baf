//! Registered brokers and controllers.

use std::collections::BTreeMap;
use std::sync::Arc;

use imbl::OrdMap;
pub use ottla_protocol::types::BrokerEpoch;
use ottla_protocol::types::{BrokerId, DirectoryId, Uuid};

use crate::features::VersionRange;

/// The id of a security protocol in records and on the wire (Kafka `SecurityProtocol.id`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SecurityProtocol(pub i16);

impl SecurityProtocol {
    /// No encryption, no authentication.
    pub const PLAINTEXT: Self = Self(0);
    /// TLS.
    pub const SSL: Self = Self(1);
    /// SASL without encryption.
    pub const SASL_PLAINTEXT: Self = Self(2);
    /// SASL over TLS.
    pub const SASL_SSL: Self = Self(3);

    /// Returns the protocol with this case-insensitive name, such as `SASL_SSL`.
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        [Self::PLAINTEXT, Self::SSL, Self::SASL_PLAINTEXT, Self::SASL_SSL]
            .into_iter()
            .find(|protocol| protocol.name().eq_ignore_ascii_case(name))
    }

    /// Returns Kafka's name for the protocol.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::PLAINTEXT => "PLAINTEXT",
            Self::SSL => "SSL",
            Self::SASL_PLAINTEXT => "SASL_PLAINTEXT",
            Self::SASL_SSL => "SASL_SSL",
            _ => "UNKNOWN",
        }
    }
}

/// An advertised listener of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    /// Name of the listener, such as `PLAINTEXT`.
    pub listener: String,
    /// Host name or address as advertised.
    pub host: String,
    /// TCP port.
    pub port: u16,
    /// Protocol of the listener.
    pub security_protocol: SecurityProtocol,
}

/// A broker's registration, with all later changes applied.
///
/// Source: Kafka `BrokerRegistration`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BrokerRegistration {
    /// The broker's `node.id`.
    pub id: BrokerId,
    /// The broker epoch, which identifies this registration.
    pub epoch: BrokerEpoch,
    /// Id of this incarnation of the broker process.
    pub incarnation_id: Uuid,
    /// Advertised listeners, in the order of the record.
    pub endpoints: Vec<Endpoint>,
    /// Feature levels that the broker supports.
    pub features: BTreeMap<String, VersionRange>,
    /// Name of the rack, if one is configured.
    pub rack: Option<Arc<str>>,
    /// Whether the broker is fenced, which excludes it from ISRs and leadership.
    pub fenced: bool,
    /// Whether the broker is in controlled shutdown.
    pub in_controlled_shutdown: bool,
    /// Whether the broker was migrating from ZooKeeper. Only set in the logs of migrated clusters.
    pub is_migrating_zk_broker: bool,
    /// Ids of the online log directories. Empty if the metadata version does not support directory
    /// assignment.
    pub log_dirs: Vec<DirectoryId>,
    /// Log directories that get no new replicas. `None` if the metadata version does not support cordoning.
    pub cordoned_log_dirs: Option<Vec<DirectoryId>>,
}

impl BrokerRegistration {
    /// Returns `true` if the broker may join ISRs: it is neither fenced nor in controlled shutdown.
    #[must_use]
    pub fn is_active(&self) -> bool {
        !self.fenced && !self.in_controlled_shutdown
    }

    /// Returns `true` if the broker runs Ottla, and `false` for Apache Kafka.
    #[must_use]
    pub fn is_ottla(&self) -> bool {
        self.features.contains_key(crate::features::OTTLA_VERSION)
    }

    /// Returns the shortest silence after which the broker may be fenced, or `None` if it needs its whole
    /// session.
    #[must_use]
    pub fn failure_detection(&self) -> Option<std::time::Duration> {
        let range = self.features.get(crate::features::FAILURE_DETECTION)?;
        Some(std::time::Duration::from_millis(range.max.unsigned_abs().into()))
    }

    /// Returns the endpoint with this listener name.
    #[must_use]
    pub fn endpoint(&self, listener: &str) -> Option<&Endpoint> {
        self.endpoints.iter().find(|endpoint| endpoint.listener == listener)
    }

    /// Returns `true` if a replica in `directory` counts as online: the directory is online, or not yet
    /// assigned.
    /// Source: Kafka `BrokerRegistration.hasOnlineDir`, `DirectoryId.isOnline`.
    #[must_use]
    pub fn has_online_dir(&self, directory: DirectoryId) -> bool {
        match directory {
            DirectoryId::UNASSIGNED | DirectoryId::MIGRATING => true,
            DirectoryId::LOST => false,
            // Registrations that predate directory ids list none, so every directory counts as online.
            _ => self.log_dirs.is_empty() || self.log_dirs.contains(&directory),
        }
    }

    /// Returns `true` if the broker has a log directory that accepts new replicas.
    #[must_use]
    pub fn has_uncordoned_dir(&self) -> bool {
        match &self.cordoned_log_dirs {
            Some(cordoned) if !self.log_dirs.is_empty() => {
                self.log_dirs.iter().any(|dir| !cordoned.contains(dir))
            }
            _ => true,
        }
    }
}

/// A controller's registration (KIP-919).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ControllerRegistration {
    /// The controller's `node.id`.
    pub id: BrokerId,
    /// Id of this incarnation of the controller process.
    pub incarnation_id: Uuid,
    /// Whether the controller was ready for a ZooKeeper migration. Only set in the logs of migrated clusters.
    pub zk_migration_ready: bool,
    /// Listeners, in the order of the record.
    pub endpoints: Vec<Endpoint>,
    /// Feature levels that the controller supports.
    pub features: BTreeMap<String, VersionRange>,
}

/// Registered nodes.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ClusterImage {
    /// Registered brokers, including fenced ones. Each change of a registration replaces its `Arc`.
    pub brokers: OrdMap<BrokerId, Arc<BrokerRegistration>>,
    /// Registered controllers.
    pub controllers: OrdMap<BrokerId, Arc<ControllerRegistration>>,
}

impl ClusterImage {
    /// Returns the registration of a broker.
    #[must_use]
    pub fn broker(&self, id: BrokerId) -> Option<&Arc<BrokerRegistration>> {
        self.brokers.get(&id)
    }

    /// Returns `true` if the broker is registered, unfenced and not in controlled shutdown.
    #[must_use]
    pub fn is_active(&self, id: BrokerId) -> bool {
        self.broker(id).is_some_and(|broker| broker.is_active())
    }

    /// Returns the unfenced brokers, sorted by id.
    pub fn unfenced_brokers(&self) -> impl Iterator<Item = &Arc<BrokerRegistration>> {
        self.brokers.values().filter(|broker| !broker.fenced)
    }
}
