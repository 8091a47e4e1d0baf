//! The selection of unhealthy partitions for `ottla topic describe`.

use std::collections::BTreeSet;

use ottla_client::{ConfigEntry, Topic};

use crate::cli::PartitionFilter;

impl PartitionFilter {
    /// Returns `true` if only unhealthy partitions are shown.
    pub(super) fn is_active(self) -> bool {
        self.under_replicated_partitions || self.under_min_isr_partitions || self.unavailable_partitions
    }

    /// Returns the indexes of the partitions to show. `configs` are all configs of `topic`.
    pub(super) fn select(self, topic: &Topic, configs: &[ConfigEntry]) -> BTreeSet<i32> {
        let min_isr = configs.iter().find(|config| config.name == "min.insync.replicas");
        let min_isr = min_isr.and_then(|config| config.value.as_deref()?.parse().ok()).unwrap_or(1);

        let selected = topic.partitions.iter().filter(|partition| {
            let in_sync = partition.isr.len();
            let is_offline = partition.leader.is_none();

            // A partition with fewer replicas than the minimum accepts writes once all are in sync.
            let min_isr = partition.replicas.len().min(min_isr);
            !self.is_active()
                || (self.under_replicated_partitions && in_sync < partition.replicas.len())
                || (self.under_min_isr_partitions && (is_offline || in_sync < min_isr))
                || (self.unavailable_partitions && is_offline)
        });

        selected.map(|partition| partition.index).collect()
    }
}
