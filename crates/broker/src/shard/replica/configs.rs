//! Applies changed dynamic configs to a shard.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_metadata::config::BrokerConfig;
use ottla_metadata::delta::MetadataChanges;
use ottla_metadata::image::{ConfigResourceType, TopicImage};
use ottla_metadata::topic_name::INTERNAL_TOPICS;
use ottla_protocol::time::Now;
use ottla_protocol::types::PartitionId;

use super::ReplicaManager;
use super::sweeps::Task;
use crate::config::source::EffectiveTopicConfig;
use crate::shard::context::ShardContext;

impl ReplicaManager {
    /// Applies the config changes of the current image.
    pub(super) fn apply_configs(&mut self, cx: &mut ShardContext, changes: &MetadataChanges, now: Now) {
        let image = Arc::clone(&cx.image);
        if changes.has_broker_configs() {
            self.reload_broker_config(cx, now);
        }

        let changed = changes.configs.iter().filter(|resource| resource.kind == ConfigResourceType::Topic);
        for topic in changed.filter_map(|resource| image.topics.by_name(&resource.name)) {
            self.configure(cx, partition_ids(topic), now);
        }

        // A broker config may be the default of any topic, and the ELR feature decides which topics need
        // flushes. So after a change of either, every partition is configured again.
        if changes.has_broker_configs() || changes.features {
            // The internal topics cannot wait for the sweep: a coordinator looks at its replicas only in the
            // step that applies the image.
            for topic in INTERNAL_TOPICS.iter().filter_map(|name| image.topics.by_name(name)) {
                self.configure(cx, partition_ids(topic), now);
                self.release_lost_replicas(cx, partition_ids(topic), now);
            }

            self.start_sweep(cx, Task::Configs, now);
        }
    }

    /// Resolves the broker's configs from the current image, and applies them. Keeps the previous ones if the
    /// new ones are inconsistent.
    fn reload_broker_config(&mut self, cx: &mut ShardContext, now: Now) {
        let config = match cx.source.broker(&cx.image) {
            Ok(config) => Arc::new(config),
            Err(error) => {
                tracing::error!(%error, "inconsistent broker configs; keeping the previous values");
                return;
            }
        };

        self.apply_cordons(cx);
        self.logs.cleaner().reconfigure(now.mono, &config.log_manager);

        let old = std::mem::replace(&mut cx.config, config);
        Self::reset_raised_throttles(cx, &old);
    }

    /// Marks the log directories that `cordoned.log.dirs` names.
    pub(super) fn apply_cordons(&mut self, cx: &ShardContext) {
        let layers = cx.source.layers(&cx.image);
        self.logs.dirs_mut().cordon(|path| layers.is_cordoned(path));
    }

    /// Resets each quota whose rate is higher than in the `old` config. At a low rate, one large transfer can
    /// exhaust a quota for an hour. That wait must not continue after the operator has raised the rate.
    fn reset_raised_throttles(cx: &ShardContext, old: &BrokerConfig) {
        let rates = |config: &BrokerConfig| {
            [
                config.replication.throttled_bytes_in_max,
                config.replication.throttled_bytes_out_max,
                config.balancer.bytes_per_second_max,
                config.log_manager.cleaner_bytes_per_second_max as i64,
                config.log_manager.move_bytes_per_second_max,
                config.remote_storage.copy_bytes_per_second_max,
                config.remote_storage.read_bytes_per_second_max,
            ]
        };

        // The quotas are in the same order as their rates above.
        let budgets = &cx.budgets;
        let quotas = [
            &budgets.replication.follower,
            &budgets.replication.leader,
            &budgets.replication.balancer,
            &budgets.cleaner_io,
            &budgets.move_io,
            &budgets.remote_copy_io,
            &budgets.remote_read_io,
        ];

        for ((quota, old_rate), new_rate) in quotas.into_iter().zip(rates(old)).zip(rates(&cx.config)) {
            if new_rate > old_rate {
                quota.reset();
            }
        }
    }

    /// Applies the current configs to these partitions.
    pub(super) fn configure(
        &mut self,
        cx: &mut ShardContext,
        ids: impl Iterator<Item = PartitionId>,
        now: Now,
    ) {
        // The config of a topic is resolved once, and its partitions share it.
        let mut topic_configs = BTreeMap::new();
        for id in ids {
            let Some(partition) = self.partitions.get_mut(&id) else { continue };
            let topic_config = topic_configs.entry(id.topic_id).or_insert_with(|| {
                Arc::new(EffectiveTopicConfig::of_topic(partition.topic(), &cx.image, &cx.config))
            });

            if cx.remote_storage.is_some() {
                self.reconfigured.push(id);
            }
            if **partition.topic_config() == **topic_config {
                continue;
            }

            // A follower may be out of sync because its disk is full. It deletes records only after its
            // leader has, so the leader applies a lower retention at once, instead of at the next periodic
            // check.
            let lacks_follower =
                cx.image.topics.partition(id).is_some_and(|state| state.isr.len() < state.replicas.len());
            if partition.is_leader() && lacks_follower && retains_less(topic_config, partition.topic_config())
            {
                self.logs.schedule_retention(&[id]);
            }

            let was_offline = partition.lacks_remote_storage();
            partition.set_topic_config(topic_config, &cx.config, now.mono);
            if partition.lacks_remote_storage() != was_offline {
                self.on_remote_storage_need_changed(cx, id, now);
            }

            // The new config may require a flush, and a lower minimum ISR may complete delayed requests.
            self.mark_changed(id);
        }
    }
}

/// Returns `true` if `new` has a lower `retention.ms` or `retention.bytes` than `old`.
fn retains_less(new: &EffectiveTopicConfig, old: &EffectiveTopicConfig) -> bool {
    let age_max = |config: &EffectiveTopicConfig| config.log.retention_ms.unwrap_or(i64::MAX);
    let size_max = |config: &EffectiveTopicConfig| config.log.retention_bytes.unwrap_or(u64::MAX);
    age_max(new) < age_max(old) || size_max(new) < size_max(old)
}

fn partition_ids(topic: &TopicImage) -> impl Iterator<Item = PartitionId> {
    topic.partitions.keys().map(|index| PartitionId { topic_id: topic.id, partition: *index })
}
