//! The controller's part of balancing: pinned partitions, brokers in maintenance, and brokers with full disks
//! (docs/decisions/0059).

use std::ops::RangeInclusive;

use ottla_protocol::collect::CollectTree;
use ottla_protocol::messages::config_record::ConfigRecord;
use ottla_protocol::messages::metadata_record::MetadataRecord;

use super::Controller;
use super::placement::UsableBroker;
use crate::config::{ConfigValue, NumberSet, broker_def};
use crate::image::{ConfigResource, MAINTENANCE_BROKERS, PINNED_PARTITIONS};

/// Maximum size in bytes of the list of a topic's pinned partitions. Beyond it, all of them are pinned.
const PINNED_SIZE_MAX: usize = 30_000;

impl Controller {
    /// Returns the record that pins these partitions of `topic`, if the balancer is enabled and they are not
    /// pinned yet. `pinned` are those that are.
    pub(super) fn pin(
        &self,
        topic: &str,
        pinned: &NumberSet,
        partitions: impl IntoIterator<Item = RangeInclusive<i32>>,
    ) -> Option<MetadataRecord> {
        let all = Some(pinned.clone().with(partitions))
            .filter(|all| all != pinned && self.is_balancer_enabled())?;
        let text = Some(all.to_string()).filter(|text| text.len() <= PINNED_SIZE_MAX);
        let record = ConfigRecord {
            resource_type: ConfigResource::topic(topic).kind.id(),
            resource_name: topic.to_owned(),
            name: PINNED_PARTITIONS.to_owned(),
            value: Some(text.unwrap_or_else(|| format!("0-{}", i32::MAX))),
        };
        Some(record.into())
    }

    /// Removes the brokers whose disks are nearly full, if the others suffice for `factor` replicas in as
    /// many racks.
    pub(super) fn avoid_full_brokers(&self, brokers: Vec<UsableBroker>, factor: i16) -> Vec<UsableBroker> {
        let full = self.broker_set("ottla.balancer.full.brokers");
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

    /// Reads `ottla.maintenance.brokers`, and schedules the elections that it needs.
    pub(super) fn update_maintenance(&mut self) {
        self.maintenance = self.broker_set(MAINTENANCE_BROKERS);
        self.tasks.check_maintenance(!self.maintenance.is_empty());
    }

    fn is_balancer_enabled(&self) -> bool {
        broker_def("ottla.balancer.enable").and_then(|def| self.layers().value(def))
            == Some(ConfigValue::Boolean(true))
    }

    pub(super) fn broker_set(&self, key: &str) -> NumberSet {
        match broker_def(key).and_then(|def| self.layers().value(def)) {
            Some(ConfigValue::List(items)) => NumberSet::parse(items),
            _ => NumberSet::default(),
        }
    }
}
