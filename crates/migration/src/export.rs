//! The export: a pure function from a metadata image to the changes that make Kafka's znodes equal to it.
//!
//! No Kafka controller runs meanwhile, so znodes are overwritten in place and nothing is notified. The result
//! depends only on the image, so an export also repairs one that was interrupted or came from another log.

mod acls;
mod configs;
mod draft;
mod kafka_version;
mod operations;
#[cfg(test)]
pub(crate) mod tests;
mod topic_ids;
mod topics;
mod users;

use ottla_metadata::config::StaticConfig;
use ottla_metadata::image::MetadataImage;

pub use self::configs::export_passwords;
pub use self::draft::Draft;
pub use self::kafka_version::KafkaVersion;
pub use self::operations::{Operation, batches, operations};
pub use self::topic_ids::{TOPIC_IDS_PATH, Topic, Topics, has_topic_ids};
pub use self::topics::remove_from_isrs;
use crate::znodes::{ProducerIdBlockZnode, paths};

/// Number of producer ids in a block. Source: Kafka `ProducerIdsBlock`.
const PRODUCER_ID_BLOCK_SIZE: i64 = 1000;
/// Maximum number of generated broker ids that are skipped. Each costs one write.
const SKIPPED_BROKER_IDS_MAX: i32 = 10_000;

/// The Kafka that will read the znodes.
#[derive(Clone, Copy)]
pub struct Target<'a> {
    /// Its release.
    pub version: KafkaVersion,
    /// `true` if its topics have ids (KIP-516).
    pub has_topic_ids: bool,
    /// The static configuration of one of its brokers.
    pub config: &'a StaticConfig,
}

/// Changes `draft` to hold `image`, and adds a problem for everything that it cannot hold. Passwords are left
/// to [`export_passwords`], because each broker has its own secret. O(znodes × log znodes).
pub fn export(draft: &mut Draft, image: &MetadataImage, target: Target<'_>) {
    topics::export(draft, image, target);
    configs::export(draft, image, target);
    users::export_quotas_and_credentials(draft, image, target);
    users::export_tokens(draft, image, target);
    acls::export(draft, image, target);

    if let Some(next) = image.producer_ids.next_producer_id {
        reserve_producer_ids(draft, next.0);
    }
    reserve_broker_ids(draft, image, target);
}

/// Makes Kafka allocate no producer id below `next`.
pub fn reserve_producer_ids(draft: &mut Draft, next: i64) {
    let last = draft.read::<ProducerIdBlockZnode>(paths::PRODUCER_ID_BLOCK);
    if next > last.map_or(0, |block| block.block_end.saturating_add(1)) {
        let block = ProducerIdBlockZnode {
            broker: last.map_or(0, |block| block.broker),
            block_start: (next - PRODUCER_ID_BLOCK_SIZE).max(0),
            block_end: next - 1,
        };
        draft.put(paths::PRODUCER_ID_BLOCK, &block);
    }
}

/// Keeps Kafka from generating the id of a node that was added after the takeover. Kafka writes
/// `/brokers/seqid`, and adds the znode's new version to `reserved.broker.max.id`. So the version is raised
/// until the next generated id is above every broker's.
fn reserve_broker_ids(draft: &mut Draft, image: &MetadataImage, target: Target<'_>) {
    let reserved = target.config.get("reserved.broker.max.id").and_then(|id| id.trim().parse().ok());
    let version = draft.tree.get(paths::BROKER_SEQUENCE_ID).map_or(0, |znode| znode.version);

    for id in image.cluster.brokers.keys() {
        let needed = id.0.saturating_sub(reserved.unwrap_or(1000));
        if needed.saturating_sub(version) > SKIPPED_BROKER_IDS_MAX {
            let reason = format!("Kafka may generate the broker id {id} again: raise reserved.broker.max.id");
            draft.warn(paths::BROKER_SEQUENCE_ID, reason);
        } else if needed > version {
            draft.znode(paths::BROKER_SEQUENCE_ID).version = needed;
        }
    }
}
