//! The effective `min.insync.replicas` of a partition (docs/design/durability.md#two-synced-copies).
//!
//! With `ottla.two.copies.enable`, the default is 2 for a partition with three or more replicas, and 1 for
//! any other. Kafka's key cannot express that, and the ELR feature stores its value in every cluster. So a
//! stored 1 is a choice only together with `ottla.min.insync.replicas.automatic=false`.

use super::{ConfigLayers, ConfigSource, ConfigValue, broker_def, topic_def};
use crate::image::{ConfigMap, PartitionRegistration, TopicImage};
use crate::topic_name::{REMOTE_LOG_METADATA, SHARE_GROUP_STATE, TRANSACTION_STATE};

/// The key of the minimum, for brokers and for topics.
pub const MIN_INSYNC_REPLICAS: &str = "min.insync.replicas";
/// The cluster config that is false once an operator has set the cluster's minimum.
pub const MIN_ISR_AUTOMATIC: &str = "ottla.min.insync.replicas.automatic";
/// The broker config with which `acks=all` means two synced copies.
pub const TWO_COPIES_ENABLE: &str = "ottla.two.copies.enable";
/// Minimum number of replicas with which a partition can keep two copies while one broker is down.
pub const TWO_COPIES_REPLICA_COUNT_MIN: usize = 3;

/// The topics that the nodes create with a minimum of their own, although no user has chosen it.
const CREATED_WITH_MINIMUM: [&str; 3] = [REMOTE_LOG_METADATA, SHARE_GROUP_STATE, TRANSACTION_STATE];

/// The minimum ISR size of a topic, or the default of all topics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MinIsr {
    /// The value of `min.insync.replicas`.
    configured: usize,
    /// `true` if a partition with three or more replicas needs two of them, even if `configured` is 1.
    needs_two_copies: bool,
}

impl MinIsr {
    /// Returns the default of the topics without a value of their own.
    #[must_use]
    pub fn default_in(layers: &ConfigLayers) -> Self {
        let is_true =
            |key: &str| broker_def(key).and_then(|def| layers.value(def)) == Some(ConfigValue::Boolean(true));
        let configured = match broker_def(MIN_INSYNC_REPLICAS).and_then(|def| layers.value(def)) {
            Some(ConfigValue::Int(count)) => usize::try_from(count).unwrap_or(1),
            _ => 1,
        };

        // The controller writes only the cluster-wide layer by itself. A 1 in another layer is an operator's.
        let has_own_one = layers
            .set_in(MIN_INSYNC_REPLICAS)
            .any(|(source, text)| source != ConfigSource::DynamicDefaultBroker && parse(text) == Some(1));
        let is_one_chosen = configured == 1 && (has_own_one || !is_true(MIN_ISR_AUTOMATIC));

        Self { configured, needs_two_copies: is_true(TWO_COPIES_ENABLE) && !is_one_chosen }
    }

    /// Applies the `overrides` of the topic `name` to this default. An invalid value is ignored.
    #[must_use]
    pub fn of_topic(self, name: &str, overrides: &ConfigMap) -> Self {
        let Some(configured) = overrides.get(MIN_INSYNC_REPLICAS).and_then(|text| parse(text)) else {
            return self;
        };
        Self { configured, needs_two_copies: self.needs_two_copies && CREATED_WITH_MINIMUM.contains(&name) }
    }

    /// Returns the value of `min.insync.replicas`, which is all that Apache Kafka knows.
    #[must_use]
    pub const fn configured(self) -> usize {
        self.configured
    }

    /// Returns `true` if a partition with three or more replicas needs at least two of them.
    #[must_use]
    pub const fn needs_two_copies(self) -> bool {
        self.needs_two_copies
    }

    /// Returns the minimum of a partition with `replica_count` replicas. It may exceed that count.
    #[must_use]
    pub fn with_replicas(self, replica_count: usize) -> usize {
        if self.needs_two_copies && replica_count >= TWO_COPIES_REPLICA_COUNT_MIN {
            return self.configured.max(2);
        }
        self.configured
    }

    /// Returns the minimum of `partition`. Replicas that are being added do not count.
    #[must_use]
    pub fn of_partition(self, partition: &PartitionRegistration) -> usize {
        self.with_replicas(partition.established_replica_count())
    }

    /// Returns the minimum that holds for every partition of `topic`. O(partitions).
    #[must_use]
    pub fn of_all_partitions(self, topic: &TopicImage) -> usize {
        let minimums = topic.partitions.values().map(|partition| self.of_partition(partition));
        minimums.min().unwrap_or(self.configured)
    }
}

fn parse(text: &str) -> Option<usize> {
    match topic_def(MIN_INSYNC_REPLICAS)?.parse(text) {
        Ok(ConfigValue::Int(count)) => usize::try_from(count).ok(),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    const ENABLED: (&str, &str) = (TWO_COPIES_ENABLE, "true");
    const ONE: (&str, &str) = (MIN_INSYNC_REPLICAS, "1");
    const TWO: (&str, &str) = (MIN_INSYNC_REPLICAS, "2");
    const CHOSEN: (&str, &str) = (MIN_ISR_AUTOMATIC, "false");

    type Pairs<'a> = &'a [(&'a str, &'a str)];

    /// Returns the minimums of partitions with one to four replicas.
    fn minimums(file: Pairs<'_>, cluster: Pairs<'_>, topic: &str, overrides: Pairs<'_>) -> [usize; 4] {
        let map = |pairs: Pairs<'_>| -> ConfigMap {
            pairs.iter().map(|(key, value)| (Arc::from(*key), Arc::from(*value))).collect()
        };
        let layers = ConfigLayers::of_static(Arc::new(file.iter().copied().collect()));
        let default = MinIsr::default_in(&layers.with_dynamic(map(cluster), false));
        [1, 2, 3, 4].map(|count| default.of_topic(topic, &map(overrides)).with_replicas(count))
    }

    #[test]
    fn three_replicas_need_two_copies_unless_an_operator_has_chosen_one() {
        assert_eq!(minimums(&[ENABLED], &[ONE], "orders", &[]), [1, 1, 2, 2]);
        assert_eq!(minimums(&[ENABLED], &[TWO, CHOSEN], "orders", &[]), [2; 4]);

        assert_eq!(minimums(&[], &[ONE], "orders", &[]), [1; 4]);
        assert_eq!(minimums(&[ENABLED, ONE], &[ONE], "orders", &[]), [1; 4]);
        assert_eq!(minimums(&[ENABLED], &[ONE, CHOSEN], "orders", &[]), [1; 4]);
        assert_eq!(minimums(&[ENABLED], &[ONE], "orders", &[ONE]), [1; 4]);
    }

    #[test]
    fn minimum_with_which_a_node_has_created_its_topic_is_no_choice() {
        assert_eq!(minimums(&[ENABLED], &[ONE], TRANSACTION_STATE, &[ONE]), [1, 1, 2, 2]);
        assert_eq!(minimums(&[ENABLED], &[TWO, CHOSEN], SHARE_GROUP_STATE, &[ONE]), [1, 1, 2, 2]);
        assert_eq!(minimums(&[ENABLED], &[ONE, CHOSEN], TRANSACTION_STATE, &[ONE]), [1; 4]);
    }
}
