//! Dynamic configs by resource, as unparsed strings from the metadata log.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use imbl::OrdMap;
use ottla_protocol::collect::CollectTree;
use ottla_protocol::types::BrokerId;

use crate::config::NumberSet;
use crate::config::followed::{FOLLOWED, LINK_SCOPE, mirror_in};
use crate::config::mirrors::{self, MIRROR_ID_PREFIX};
use crate::config::queues::DELAY_TARGET;
use crate::config::tables::{self, TableMode};

/// The topic config that lists the partitions that the balancer leaves alone.
pub const PINNED_PARTITIONS: &str = "ottla.balancer.pinned.partitions";
/// The cluster config that lists the brokers that are cordoned without `cordoned.log.dirs`.
pub const CORDONED_BROKERS: &str = "ottla.cordoned.brokers";
/// The cluster config that lists the brokers that stay out of the ISRs that do not need them.
pub const SLOW_BROKERS: &str = "ottla.maintenance.slow.brokers";
/// The cluster config in which the controller lists the brokers that do not trust their wall clocks.
pub const SUSPECT_CLOCK_BROKERS: &str = "ottla.clock.suspect.brokers";
/// The cluster config with the Unix time in milliseconds at which an operator has accepted the clocks.
pub const ACCEPTED_CLOCK: &str = "ottla.clock.accepted.ms";
/// The cluster config that lists the brokers in maintenance.
pub const MAINTENANCE_BROKERS: &str = "ottla.maintenance.brokers";

/// The type of a config resource (Kafka `ConfigResource.Type`). The discriminant is the id in records and on
/// the wire.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(i8)]
pub enum ConfigResourceType {
    /// A topic.
    Topic = 2,
    /// A broker or, if the name is empty, the cluster-wide broker defaults.
    Broker = 4,
    /// The log levels of a broker. Never stored.
    BrokerLogger = 8,
    /// A client metrics subscription.
    ClientMetrics = 16,
    /// A group.
    Group = 32,
}

impl ConfigResourceType {
    /// Returns the type with this id.
    #[must_use]
    pub const fn from_id(id: i8) -> Option<Self> {
        match id {
            2 => Some(Self::Topic),
            4 => Some(Self::Broker),
            8 => Some(Self::BrokerLogger),
            16 => Some(Self::ClientMetrics),
            32 => Some(Self::Group),
            _ => None,
        }
    }

    /// Returns the id used in records and on the wire.
    #[must_use]
    pub const fn id(self) -> i8 {
        self as i8
    }

    /// Returns Kafka's name for the type, as used in error messages.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Topic => "TOPIC",
            Self::Broker => "BROKER",
            Self::BrokerLogger => "BROKER_LOGGER",
            Self::ClientMetrics => "CLIENT_METRICS",
            Self::Group => "GROUP",
        }
    }
}

/// A resource that can have configs.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConfigResource {
    /// The resource type.
    pub kind: ConfigResourceType,
    /// The resource name. For [`ConfigResourceType::Broker`], an empty name means the cluster-wide defaults.
    pub name: Arc<str>,
}

impl ConfigResource {
    /// Returns the resource for the cluster-wide broker defaults.
    #[must_use]
    pub fn cluster_default() -> Self {
        Self { kind: ConfigResourceType::Broker, name: "".into() }
    }

    /// Returns the resource for one broker.
    #[must_use]
    pub fn broker(id: BrokerId) -> Self {
        Self { kind: ConfigResourceType::Broker, name: id.to_string().into() }
    }

    /// Returns the resource for one topic.
    #[must_use]
    pub fn topic(name: &str) -> Self {
        Self { kind: ConfigResourceType::Topic, name: name.into() }
    }

    /// Returns the resource for one group.
    #[must_use]
    pub fn group(name: &str) -> Self {
        Self { kind: ConfigResourceType::Group, name: name.into() }
    }

    /// Returns the resource for one client metrics subscription.
    #[must_use]
    pub fn client_metrics(name: &str) -> Self {
        Self { kind: ConfigResourceType::ClientMetrics, name: name.into() }
    }
}

impl fmt::Display for ConfigResource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ConfigResource(type={}, name='{}')", self.kind.name(), self.name)
    }
}

/// Config values by key.
pub type ConfigMap = OrdMap<Arc<str>, Arc<str>>;

/// All dynamic configs. Resources without configs have no entry.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ConfigsImage {
    resources: OrdMap<ConfigResource, ConfigMap>,
    /// The target of each delay topic. This index is derived from `resources`, for the path of a Produce.
    delay_targets: OrdMap<Arc<str>, Arc<str>>,
    /// The mode of each topic whose table is written. This index is derived from `resources`, for the service
    /// that writes the tables.
    tables: OrdMap<Arc<str>, TableMode>,
    /// The mirror of each mirror topic. This index is derived from `resources`.
    mirror_topics: OrdMap<Arc<str>, Arc<str>>,
}

impl ConfigsImage {
    /// Returns the configs set on exactly this resource, or `None` if there are none.
    #[must_use]
    pub fn get(&self, resource: &ConfigResource) -> Option<&ConfigMap> {
        self.resources.get(resource)
    }

    /// Returns a cheap copy of the configs set on exactly this resource, which may be empty.
    #[must_use]
    pub fn get_or_empty(&self, resource: &ConfigResource) -> ConfigMap {
        self.get(resource).cloned().unwrap_or_default()
    }

    /// Returns the broker ids in the dynamic cluster config `key`, such as [`MAINTENANCE_BROKERS`].
    #[must_use]
    pub fn listed_brokers(&self, key: &str) -> NumberSet {
        let list = self.get(&ConfigResource::cluster_default()).and_then(|configs| configs.get(key));
        NumberSet::parse(list.into_iter().flat_map(|list| list.split(',')))
    }

    /// Returns the partitions of `topic` that the balancer leaves alone.
    #[must_use]
    pub fn pinned_partitions(&self, topic: &str) -> NumberSet {
        let list = self.get(&ConfigResource::topic(topic)).and_then(|configs| configs.get(PINNED_PARTITIONS));
        NumberSet::parse(list.into_iter().flat_map(|list| list.split(',')))
    }

    /// Returns the name in a share group's `errors.deadletterqueue.topic.name`.
    #[must_use]
    pub fn dead_letter_topic(&self, group: &str) -> Option<&str> {
        let name = self.get(&ConfigResource::group(group))?.get(crate::config::DEAD_LETTER_TOPIC)?;
        Some(name.trim()).filter(|name| !name.is_empty())
    }

    /// Returns the `ottla.delay.target` of each delay topic. The target may not exist, or not accept it.
    #[must_use]
    pub const fn delay_targets(&self) -> &OrdMap<Arc<str>, Arc<str>> {
        &self.delay_targets
    }

    /// Returns the `ottla.iceberg.mode` of each topic for which that is not `off`.
    #[must_use]
    pub const fn tables(&self) -> &OrdMap<Arc<str>, TableMode> {
        &self.tables
    }

    /// Like [`Self::delay_targets`], without the mirror topics, whose source releases their records.
    pub fn active_delay_targets(&self) -> impl Iterator<Item = (&Arc<str>, &Arc<str>)> {
        self.delay_targets.iter().filter(|(name, _)| !self.mirror_topics.contains_key(*name))
    }

    /// Returns `true` if `topic` is a mirror topic of `mirror`.
    #[must_use]
    pub fn is_copy_of(&self, mirror: &str, topic: &str) -> bool {
        self.mirror_topics.get(topic).is_some_and(|name| **name == *mirror)
    }

    /// Returns the [`LINK_SCOPE`] of a group or a topic.
    #[must_use]
    pub fn link_scope(&self, resource: &ConfigResource) -> Option<&str> {
        let mirror = self.get(resource)?.get(LINK_SCOPE)?;
        Some(mirror.trim()).filter(|mirror| !mirror.is_empty())
    }

    /// Returns `true` if the dead-letter links that `mirror` has written apply to the records of `topic`.
    #[must_use]
    pub fn is_in_link_scope(&self, mirror: &str, topic: &str) -> bool {
        self.is_copy_of(mirror, topic) || self.link_scope(&ConfigResource::topic(topic)) == Some(mirror)
    }

    /// Returns `true` if a group has a dead-letter link with the scope `mirror`. O(groups with configs).
    #[must_use]
    pub fn has_links_of(&self, mirror: &str) -> bool {
        self.groups().any(|(_, configs)| configs.get(LINK_SCOPE).is_some_and(|scope| scope.trim() == mirror))
    }

    /// Returns the id and the configs of each group that has configs.
    pub fn groups(&self) -> impl Iterator<Item = (&Arc<str>, &ConfigMap)> {
        self.resources
            .range(ConfigResource::group("")..)
            .take_while(|(resource, _)| resource.kind == ConfigResourceType::Group)
            .map(|(resource, configs)| (&resource.name, configs))
    }

    /// Returns the groups that have configs which `mirror` has written. O(resources with configs).
    #[must_use]
    pub fn groups_following(&self, mirror: &str) -> Vec<&ConfigResource> {
        let following = self.resources.iter().filter(|(resource, configs)| {
            resource.kind == ConfigResourceType::Group
                && configs.get(FOLLOWED).is_some_and(|list| mirror_in(list) == mirror)
        });
        following.map(|(resource, _)| resource).collect()
    }

    /// Returns the `ottla.mirror.name` of each mirror topic.
    #[must_use]
    pub const fn mirror_topics(&self) -> &OrdMap<Arc<str>, Arc<str>> {
        &self.mirror_topics
    }

    /// Returns the names of the mirrors that have a topic, or a pattern of topics.
    #[must_use]
    pub fn mirrors(&self) -> BTreeSet<&str> {
        // The settings of a mirror are the configs of a group whose name has the prefix. Those groups are
        // adjacent.
        let groups = self.resources.range(ConfigResource::group(MIRROR_ID_PREFIX)..);
        let settings =
            groups.map_while(|(group, configs)| Some((group.name.strip_prefix(MIRROR_ID_PREFIX)?, configs)));
        let started =
            settings.filter(|(_, configs)| configs.contains_key(mirrors::TOPICS)).map(|(name, _)| name);

        started.chain(self.mirror_topics.values().map(|name| &**name)).collect_set()
    }

    /// Returns every resource that has configs, sorted by type and name.
    pub fn iter(&self) -> impl Iterator<Item = (&ConfigResource, &ConfigMap)> {
        self.resources.iter()
    }

    /// Sets one value, or deletes it if `value` is `None`.
    pub(crate) fn set(&mut self, resource: ConfigResource, key: &str, value: Option<&str>) {
        let index = match (resource.kind, key) {
            (ConfigResourceType::Topic, DELAY_TARGET) => Some(&mut self.delay_targets),
            (ConfigResourceType::Topic, mirrors::NAME) => Some(&mut self.mirror_topics),
            _ => None,
        };
        if let Some(index) = index {
            match value.map(str::trim).filter(|name| !name.is_empty()) {
                Some(name) => index.insert(Arc::clone(&resource.name), name.into()),
                None => index.remove(&resource.name),
            };
        }

        if resource.kind == ConfigResourceType::Topic && key == tables::MODE {
            match value.map_or(TableMode::Off, TableMode::from_name) {
                TableMode::Off => self.tables.remove(&resource.name),
                mode => self.tables.insert(Arc::clone(&resource.name), mode),
            };
        }

        let mut configs = self.get_or_empty(&resource);
        match value {
            Some(value) => configs.insert(key.into(), value.into()),
            None => configs.remove(key),
        };
        if configs.is_empty() {
            self.resources.remove(&resource);
        } else {
            self.resources.insert(resource, configs);
        }
    }

    /// Deletes all configs of a resource. Returns `true` if it had any.
    pub(crate) fn remove_resource(&mut self, resource: &ConfigResource) -> bool {
        if resource.kind == ConfigResourceType::Topic {
            self.delay_targets.remove(&resource.name);
            self.tables.remove(&resource.name);
            self.mirror_topics.remove(&resource.name);
        }
        self.resources.remove(resource).is_some()
    }
}
