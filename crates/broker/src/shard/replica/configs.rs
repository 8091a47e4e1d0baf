//! Applies changed dynamic configs to a shard. Only the partitions that a change affects are visited.

use std::sync::Arc;

use ottla_metadata::config::BrokerConfig;
use ottla_metadata::delta::MetadataChanges;
use ottla_metadata::image::{ConfigResourceType, TopicImage};
use ottla_protocol::time::Now;
use ottla_protocol::types::PartitionId;

use super::ReplicaManager;
use crate::config::source::EffectiveTopicConfig;
use crate::shard::context::ShardContext;

impl ReplicaManager {
    /// Applies the config changes of the current image.
    pub(super) fn apply_configs(&mut self, cx: &mut ShardContext, changes: &MetadataChanges, now: Now) {
        let image = Arc::clone(&cx.image);
        let changed = |kind| changes.configs.iter().filter(move |resource| resource.kind == kind);
        let has_new_defaults = changes.has_broker_configs() && self.reload_broker_config(cx, now);
        // The ELR feature decides which topics need flushes.
        if has_new_defaults || changes.features {
            for topic in image.topics.iter() {
                self.configure_topic(cx, topic, now);
            }
        } else {
            for topic in
                changed(ConfigResourceType::Topic).filter_map(|resource| image.topics.by_name(&resource.name))
            {
                self.configure_topic(cx, topic, now);
            }
        }
    }

    /// Resolves the broker's configs again. Returns `true` if the defaults that topics inherit have changed.
    fn reload_broker_config(&mut self, cx: &mut ShardContext, now: Now) -> bool {
        let config = match cx.source.broker(&cx.image) {
            Ok(config) => Arc::new(config),
            Err(error) => {
                tracing::error!(%error, "inconsistent broker configs; keeping the previous values");
                return false;
            }
        };
        self.logs.dirs_mut().cordon(&config.node.cordoned_log_dirs);
        self.logs.cleaner().reconfigure(now.mono, &config.log_manager);
        let old = std::mem::replace(&mut cx.config, config);
        Self::reset_raised_throttles(cx, &old);
        EffectiveTopicConfig::defaults(&old) != EffectiveTopicConfig::defaults(&cx.config)
    }

    /// Resets the quotas whose rate was raised: a low rate can leave a debt of an hour, which must not
    /// outlast it.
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
        for ((quota, old), new) in quotas.into_iter().zip(rates(old)).zip(rates(&cx.config)) {
            if new > old {
                quota.reset();
            }
        }
    }

    fn configure_topic(&mut self, cx: &mut ShardContext, topic: &TopicImage, now: Now) {
        let mut topic_config = None;
        for index in topic.partitions.keys() {
            let id = PartitionId { topic_id: topic.id, partition: *index };
            let Some(partition) = self.partitions.get_mut(&id) else { continue };
            let topic_config = topic_config.get_or_insert_with(|| {
                Arc::new(EffectiveTopicConfig::of_topic(&topic.name, &cx.image, &cx.config))
            });
            if **partition.topic_config() == **topic_config {
                continue;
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
