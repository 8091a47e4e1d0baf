//! The ledger of a group: the durable record of the progress that the mirror has written for it.
//!
//! It is a further, unlisted group, with one offset for each partition. The metadata lists digests of
//! progress, the newest first. The offset is a version, which the coordinator accepts only if it has grown.
//! An entry is deleted with its topic, and expires once the topic is promoted.

use std::collections::BTreeMap;

use anyhow::{Context, ensure};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ottla_metadata::config::mirrors::group_id;
use ottla_protocol::types::{LeaderEpoch, Offset, TopicPartition};
use sha2::{Digest, Sha256};

use super::progress::{ByPartition, Deliveries, Progress};
use crate::sync::cluster::{Committed, Group};
use crate::sync::round::Round;

/// Size in bytes of a digest before its encoding.
const DIGEST_SIZE: usize = 9;

#[derive(Debug, Default)]
pub(super) struct Ledger {
    /// The id of the group that stores it.
    pub id: String,
    /// The entries of the confirmed copies.
    pub entries: BTreeMap<TopicPartition, Committed>,
}

impl Ledger {
    pub async fn load(round: &Round<'_>, group: &Group) -> anyhow::Result<Self> {
        // The name of a mirror has no dot, so the parts of the id are unambiguous.
        let kind = if group.is_share_group { "share" } else { "offsets" };
        let id = format!("{}.{kind}.{}", group_id(&round.options.name), group.id);
        let mut entries =
            round.local.offsets(&id).await.with_context(|| format!("cannot read the group {id}"))?;
        entries.retain(|partition, _| round.ends.contains_key(partition));

        let is_digest =
            |text: &str| URL_SAFE_NO_PAD.decode(text).is_ok_and(|bytes| bytes.len() == DIGEST_SIZE);
        let is_valid = entries.values().all(|entry| entry.metadata.split(' ').all(is_digest));
        ensure!(is_valid, "the record of the mirror's writes is invalid: delete the group {id}");
        Ok(Self { id, entries })
    }

    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Returns `true` if the mirror has written `progress`.
    pub fn has(&self, partition: &TopicPartition, progress: &Progress) -> bool {
        let digest = digest(progress);
        self.digests(partition).any(|listed| listed == digest)
    }

    /// Returns the entries that must be stored before `writes` replace the progress in `local`.
    pub fn entries_for(
        &self,
        writes: &ByPartition,
        local: &ByPartition,
    ) -> BTreeMap<TopicPartition, Committed> {
        let mut entries = BTreeMap::new();
        for (partition, progress) in writes {
            let own = local.get(partition).filter(|current| self.has(partition, current));
            if own == Some(progress) {
                continue;
            }

            // A share partition may be reset before it gets its batches.
            let mut digests = vec![digest(progress)];
            if let Progress::Share(deliveries) = progress {
                digests.push(digest(&Progress::Share(Deliveries::at(deliveries.start))));
            }

            // The current progress stays listed, because this write may fail. So does the newest listed
            // digest, because its write may still arrive.
            digests.extend(own.map(digest));
            digests.extend(self.digests(partition).next().map(str::to_owned));
            digests.dedup();

            let version = self.entries.get(partition).map_or(0, |entry| entry.offset.0.saturating_add(1));
            let entry = Committed {
                offset: Offset(version),
                leader_epoch: LeaderEpoch::UNKNOWN,
                metadata: digests.join(" "),
            };
            entries.insert(partition.clone(), entry);
        }
        entries
    }

    fn digests(&self, partition: &TopicPartition) -> impl Iterator<Item = &str> {
        self.entries.get(partition).into_iter().flat_map(|entry| entry.metadata.split(' '))
    }
}

fn digest(progress: &Progress) -> String {
    let mut hash = Sha256::new().chain_update(progress.offset().0.to_be_bytes());
    match progress {
        Progress::Committed(committed) => {
            hash.update(committed.leader_epoch.0.to_be_bytes());
            hash.update(&committed.metadata);
        }
        Progress::Share(deliveries) => {
            for batch in &deliveries.batches {
                hash.update(batch.first_offset.0.to_be_bytes());
                hash.update(batch.last_offset.0.to_be_bytes());
                hash.update(batch.delivery_state.to_be_bytes());
                hash.update(batch.delivery_count.to_be_bytes());
            }
        }
    }
    URL_SAFE_NO_PAD.encode(&hash.finalize()[..DIGEST_SIZE])
}
