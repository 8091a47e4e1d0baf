//! The controller's part of balancing: pinned partitions, brokers in maintenance, and brokers with full disks
//! (docs/design/operations.md#balancer).

use std::ops::RangeInclusive;

use ottla_protocol::collect::CollectTree;
use ottla_protocol::messages::config_record::ConfigRecord;
use ottla_protocol::messages::metadata_record::MetadataRecord;
use ottla_protocol::types::BrokerId;

use super::placement::UsableBroker;
use super::{Controller, Outcome};
use crate::config::{ConfigValue, NumberSet, broker_def};
use crate::image::{
    BrokerRegistration, CORDONED_BROKERS, ConfigResource, MAINTENANCE_BROKERS, PINNED_PARTITIONS,
    SLOW_BROKERS, SUSPECT_CLOCK_BROKERS,
};

/// Maximum size in bytes of the list of a topic's pinned partitions. Beyond it, all of them are pinned.
const PINNED_SIZE_MAX: usize = 30_000;

const FULL_BROKERS: &str = "ottla.balancer.full.brokers";

/// The cluster configs that list broker ids.
const BROKER_LISTS: &[&str] =
    &[CORDONED_BROKERS, FULL_BROKERS, MAINTENANCE_BROKERS, SLOW_BROKERS, SUSPECT_CLOCK_BROKERS];

impl Controller {
    /// Returns the record that pins these partitions of `topic`, if the balancer is enabled and they are not
    /// pinned yet. `pinned` are the topic's partitions that are already pinned.
    pub(super) fn pin(
        &self,
        topic: &str,
        pinned: &NumberSet,
        partitions: impl IntoIterator<Item = RangeInclusive<i32>>,
    ) -> Option<MetadataRecord> {
        let all = pinned.clone().with(partitions);
        if all == *pinned || !self.is_balancer_enabled() {
            return None;
        }

        let mut text = all.to_string();
        if text.len() > PINNED_SIZE_MAX {
            text = format!("0-{}", i32::MAX);
        }

        let record = ConfigRecord {
            resource_type: ConfigResource::topic(topic).kind.id(),
            resource_name: topic.to_owned(),
            name: PINNED_PARTITIONS.to_owned(),
            value: Some(text),
        };
        Some(record.into())
    }

    /// Removes the brokers whose disks are nearly full, unless a partition with `factor` replicas would then
    /// get fewer replicas, fewer unfenced replicas or fewer racks.
    pub(super) fn avoid_full_brokers(&self, brokers: Vec<UsableBroker>, factor: i16) -> Vec<UsableBroker> {
        let full = self.broker_set(FULL_BROKERS);
        if full.is_empty() || !self.is_balancer_enabled() {
            return brokers;
        }

        let factor = usize::try_from(factor).unwrap_or(0);
        let spread = |brokers: &[UsableBroker]| {
            let running = || brokers.iter().filter(|broker| !broker.is_fenced);
            let racks = running().map(|broker| &broker.rack).collect_set().len();
            (brokers.len().min(factor), running().count().min(factor), racks.min(factor))
        };

        let others: Vec<_> = brokers.iter().filter(|broker| !full.contains(broker.id.0)).cloned().collect();
        if spread(&others) == spread(&brokers) { others } else { brokers }
    }

    /// Returns the records that delete what the configs say about a broker that is being unregistered. The
    /// next node to join may get its id.
    pub(super) fn forget_broker(&self, broker: &BrokerRegistration) -> Vec<MetadataRecord> {
        /// The configs of a broker that a drain or a move sets.
        const MARKS: [&str; 3] =
            ["cordoned.log.dirs", "leader.replication.throttled.rate", "follower.replication.throttled.rate"];

        let record = |resource: &ConfigResource, name: &str, value: Option<String>| {
            MetadataRecord::from(ConfigRecord {
                resource_type: resource.kind.id(),
                resource_name: resource.name.to_string(),
                name: name.to_owned(),
                value,
            })
        };

        let mut records = Vec::new();
        for key in BROKER_LISTS {
            let listed = self.latest.configs.listed_brokers(key);
            if listed.contains(broker.id.0) {
                let others = listed.without(broker.id.0);
                let value = list_value(&others);
                records.push(record(&ConfigResource::cluster_default(), key, value));
            }
        }

        // Kafka keeps the broker's own configs, and so does a cluster that is operated by hand like Kafka. A
        // running broker registers again, and still needs them.
        let own = ConfigResource::broker(broker.id);
        if broker.fenced
            && self.is_balancer_enabled()
            && let Some(configs) = self.latest.configs.get(&own)
        {
            // A fenced broker may only be restarting, so it keeps its listeners and key stores.
            let marks = configs.keys().filter(|name| MARKS.contains(&&name[..]));
            records.extend(marks.map(|name| record(&own, name, None)));
        }
        records
    }

    /// Lists a broker in `ottla.clock.suspect.brokers`, or removes it, as its heartbeat has reported.
    #[must_use]
    pub fn report_clock(&self, broker: BrokerId, is_suspect: bool) -> Outcome<()> {
        let before = self.latest.configs.listed_brokers(SUSPECT_CLOCK_BROKERS);
        if before.contains(broker.0) == is_suspect {
            return Outcome::unchanged(());
        }

        let after = if is_suspect { before.with([broker.0..=broker.0]) } else { before.without(broker.0) };
        let resource = ConfigResource::cluster_default();
        let record = ConfigRecord {
            resource_type: resource.kind.id(),
            resource_name: resource.name.to_string(),
            name: SUSPECT_CLOCK_BROKERS.to_owned(),
            value: list_value(&after),
        };
        Outcome::in_order(vec![record.into()], ())
    }

    /// Reads the brokers that are in maintenance or have suspect clocks, and schedules the elections that
    /// move their leaderships away.
    pub(super) fn update_maintenance(&mut self) {
        let suspects = self.broker_set(SUSPECT_CLOCK_BROKERS);
        let suspect_ids = self.latest.cluster.brokers.keys().filter(|id| suspects.contains(id.0));
        self.maintenance = self.broker_set(MAINTENANCE_BROKERS).with(suspect_ids.map(|id| id.0..=id.0));
        self.tasks.check_maintenance(!self.maintenance.is_empty());
    }

    fn is_balancer_enabled(&self) -> bool {
        broker_def("ottla.balancer.enable").and_then(|def| self.layers().value(def))
            == Some(ConfigValue::Boolean(true))
    }

    /// Returns the broker ids in the effective value of the config `key`.
    pub(super) fn broker_set(&self, key: &str) -> NumberSet {
        match broker_def(key).and_then(|def| self.layers().value(def)) {
            Some(ConfigValue::List(items)) => NumberSet::parse(items),
            _ => NumberSet::default(),
        }
    }
}

/// Returns the value of a config that lists `brokers`, or `None`, which deletes the config, if there are
/// none.
fn list_value(brokers: &NumberSet) -> Option<String> {
    if brokers.is_empty() { None } else { Some(brokers.to_string()) }
}
