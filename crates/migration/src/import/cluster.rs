//! The import of the cluster id, the feature levels and the producer id block, and the checks for operations
//! in progress.

use ottla_metadata::features::{METADATA_VERSION, MetadataVersion};
use ottla_metadata::image::{ConfigResource, ZOOKEEPER_ROLLBACK_ENABLE};
use ottla_protocol::messages::feature_level_record::FeatureLevelRecord;
use ottla_protocol::messages::producer_ids_record::ProducerIdsRecord;

use super::{Importer, abbreviated};
use crate::znodes::{
    ClusterIdZnode, FeatureZnode, MigrationZnode, PartitionRequestsZnode, ProducerIdBlockZnode, paths,
};

/// The end of the message about a reassignment.
pub(super) const FINISH_REASSIGNMENT: &str =
    "let Kafka finish it, or cancel it with kafka-reassign-partitions.sh, before you stop the brokers";

impl Importer<'_> {
    pub(super) fn import_cluster(&mut self) {
        let feature_level = MetadataVersion::IBP_3_9_IV0.level();
        self.push(FeatureLevelRecord { name: METADATA_VERSION.into(), feature_level });

        // This config keeps the cluster in a state that Kafka can load, until `ottla migrate finalize`
        // deletes it.
        let path = paths::broker_config(None);
        let resource = ConfigResource::cluster_default();
        self.push_config(&path, &resource, ZOOKEEPER_ROLLBACK_ENABLE.into(), "true".into());

        self.import_cluster_id();
        self.import_producer_ids();

        self.check_features();
        self.check_kraft_migration();
        self.check_requested_reassignment();
        self.check_old_consumers();
    }

    fn import_cluster_id(&mut self) {
        if self.tree.get(paths::CLUSTER_ID).is_none_or(|znode| znode.data.is_empty()) {
            let reason = "ZooKeeper has no Kafka cluster here: check zookeeper.connect, including its chroot";
            return self.block(paths::CLUSTER_ID, reason);
        }

        let Some(ClusterIdZnode { id }) = self.read(paths::CLUSTER_ID) else { return };
        if !(1..=255).contains(&id.len()) || !id.bytes().all(|byte| byte.is_ascii_graphic()) {
            return self.block(paths::CLUSTER_ID, "the cluster id is not 1 to 255 visible ASCII characters");
        }
        self.result.cluster_id = id;
    }

    /// The znode has no content until the first block is allocated.
    fn import_producer_ids(&mut self) {
        let Some(block) = self.read::<ProducerIdBlockZnode>(paths::PRODUCER_ID_BLOCK) else { return };
        let is_valid = (0..=block.block_end).contains(&block.block_start);

        // The whole block may be in use (KAFKA-15552), so allocation continues after its end.
        match block.block_end.checked_add(1) {
            Some(next_producer_id) if is_valid => {
                self.push(ProducerIdsRecord { broker_id: block.broker, broker_epoch: -1, next_producer_id });
            }
            _ => self.block(
                paths::PRODUCER_ID_BLOCK,
                format!(
                    "{} to {} is not a valid block: repair the znode",
                    block.block_start, block.block_end
                ),
            ),
        }
    }

    fn check_features(&mut self) {
        let Some(FeatureZnode { features, .. }) = self.read(paths::FEATURE) else { return };
        if !features.is_empty() {
            let names = abbreviated(&features.keys().collect::<Vec<_>>());
            self.warn(paths::FEATURE, format!("these finalized features are not imported: {names}"));
        }
    }

    /// A znode without content is harmless: brokers create it even without a migration (KAFKA-19480).
    fn check_kraft_migration(&mut self) {
        if self.read::<MigrationZnode>(paths::MIGRATION).is_some() {
            self.block(
                paths::MIGRATION,
                "Kafka's own migration to KRaft (KIP-866) is in progress or complete, so ZooKeeper may be \
                 out of date. Finish it and use `ottla migrate roll`, or revert it and delete this znode",
            );
        }
    }

    fn check_requested_reassignment(&mut self) {
        let Some(PartitionRequestsZnode { partitions }) = self.read(paths::REASSIGN_PARTITIONS) else {
            return;
        };
        if !partitions.is_empty() {
            let names: Vec<_> =
                partitions.iter().map(|request| format!("{}-{}", request.topic, request.partition)).collect();
            let reason = format!("a reassignment of {} is in progress", abbreviated(&names));
            self.block(paths::REASSIGN_PARTITIONS, format!("{reason}: {FINISH_REASSIGNMENT}"));
        }
    }

    fn check_old_consumers(&mut self) {
        let groups: Vec<&str> = self.tree.children(paths::CONSUMERS).map(|(name, _)| name).collect();
        if !groups.is_empty() {
            let reason = format!(
                "the offsets that consumers from before Kafka 0.9 keep in ZooKeeper are not imported, and \
                 such consumers stop working: {}",
                abbreviated(&groups)
            );
            self.warn(paths::CONSUMERS, reason);
        }
    }
}
