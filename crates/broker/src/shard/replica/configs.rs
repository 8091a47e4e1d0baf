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
        // The ELR feature decides which topics need syncs.
        if has_new_defaults || changes.features {
            for topic in image.topics.iter() {
                self.configure_topic(cx, topic, now);
            }
        } else {
            for topic in changed(ConfigResourceType::Topic).filter_map(|it| image.topics.by_name(&it.name)) {
                self.configure_topic(cx, topic, now);
            }
        }
    }

    /// Resolves the broker's configs again. Returns `true` if the settings that topics inherit have changed.
    fn reload_broker_config(&mut self, cx: &mut ShardContext, now: Now) -> bool {
        let config = match cx.source.broker(&cx.image) {
            Ok(config) => Arc::new(config),
            Err(error) => {
                tracing::error!(%error, "the changed configs contradict each other: the old ones stay");
                return false;
            }
        };
        self.logs.dirs_mut().cordon(&config.node.cordoned_log_dirs);
        self.logs.cleaner().reconfigure(now.mono, &config.log_manager);
        let old = std::mem::replace(&mut cx.config, config);
        self.reset_raised_throttles(cx, &old);
        EffectiveTopicConfig::defaults(&old) != EffectiveTopicConfig::defaults(&cx.config)
    }

    /// A low rate can leave a debt of an hour, which must not outlast the rate.
    fn reset_raised_throttles(&self, cx: &ShardContext, old: &BrokerConfig) {
        let rates = |config: &BrokerConfig| {
            [
                config.replication.throttled_bytes_in_max,
                config.replication.throttled_bytes_out_max,
                config.log_manager.cleaner_bytes_per_second_max as i64,
                config.log_manager.move_bytes_per_second_max,
            ]
        };
        let budgets = &cx.budgets;
        let quotas = [
            &budgets.replication.follower,
            &budgets.replication.leader,
            &budgets.cleaner_io,
            &budgets.move_io,
        ];
        for ((quota, old), new) in quotas.into_iter().zip(rates(old)).zip(rates(&cx.config)) {
            if new > old {
                quota.reset();
            }
        }
    }

    fn configure_topic(&mut self, cx: &mut ShardContext, topic: &TopicImage, now: Now) {
        let mut settings = None;
        for index in topic.partitions.keys() {
            let id = PartitionId { topic_id: topic.id, partition: *index };
            let Some(partition) = self.partitions.get_mut(&id) else { continue };
            let settings = settings.get_or_insert_with(|| {
                Arc::new(EffectiveTopicConfig::of_topic(&topic.name, &cx.image, &cx.config))
            });
            if *partition.settings == **settings {
                continue;
            }
            let was_tiered = partition.is_tiered();
            partition.settings = Arc::clone(settings);
            if let Some(log) = partition.open_log() {
                log.set_config(Arc::clone(&settings.log));
            }
            if let Some(replicas) = &mut partition.replicas {
                replicas.configured(settings, &cx.config, now.mono);
            }
            partition.sync_if_exposed();
            if partition.is_tiered() != was_tiered {
                self.tiering_changed(cx, id, now);
            }
            // The new flush settings may require a sync, and a lower minimum ISR may release waiting requests.
            self.touch(id);
        }
    }
}
