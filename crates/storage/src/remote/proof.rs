//! The proofs that allow the deletion of remote segments, and the functions that take them. See
//! [`crate::proof`].

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_protocol::planted::{Bug, has_bug};
use ottla_protocol::types::TopicId;

use super::backup::Owner;
use super::record::SegmentState;
use super::{
    ListedPartition, ListedSegment, RemoteError, RemoteLog, RemotePartition, RemoteSegment, RemoteStorage,
};

/// Proof that the deletion of a segment is committed in `__remote_log_metadata`, so that no replica begins to
/// rely on it.
#[derive(Clone, Debug)]
pub struct AnnouncedDeletion(Arc<RemoteSegment>);

impl AnnouncedDeletion {
    /// Checks the `committed` state of a segment, which the caller has read back from the topic.
    #[must_use]
    pub fn check(segment: &Arc<RemoteSegment>, committed: Option<SegmentState>) -> Option<Self> {
        (committed == Some(SegmentState::DeleteStarted)).then(|| Self(Arc::clone(segment)))
    }

    /// Returns the segment.
    #[must_use]
    pub const fn segment(&self) -> &Arc<RemoteSegment> {
        &self.0
    }
}

/// Proof that objects without a record are an incomplete segment, or an exact duplicate.
#[derive(Debug)]
pub struct Orphan(ListedSegment);

impl Orphan {
    /// Checks that `listed` is incomplete, or that `log` has all of its batches. Errors: the store fails.
    pub fn check(
        storage: &RemoteStorage,
        partition: &RemotePartition,
        listed: &ListedSegment,
        log: Option<&RemoteLog>,
    ) -> Result<Option<Self>, RemoteError> {
        if listed.is_leftover() || has_bug(Bug::SweepUnknownSegments) {
            return Ok(Some(Self(listed.clone())));
        }

        // A complete segment is an orphan only if the log has all its batches. If a missing or corrupt object
        // prevents that comparison, the segment is kept.
        let Some(log) = log.filter(|log| log.index_of(listed.start_offset).is_some()) else {
            return Ok(None);
        };
        match storage.describe(partition, listed).and_then(|segment| storage.is_redundant(&segment, log)) {
            Err(error) if error.is_data_loss() => Ok(None),
            is_redundant => Ok(is_redundant?.then(|| Self(listed.clone()))),
        }
    }
}

/// Proof that this node has read the committed record that deletes the topic of a partition.
#[derive(Debug)]
pub struct DeletedTopic(RemotePartition);

impl DeletedTopic {
    /// Checks that the topic is among those that records have `deleted`.
    #[must_use]
    pub fn check(partition: &RemotePartition, deleted: &BTreeSet<TopicId>) -> Option<Self> {
        deleted.contains(&partition.id.topic_id).then(|| Self(partition.clone()))
    }
}

/// Proof that an operator's command is connected to the cluster that writes to the store, and not to a copy.
#[derive(Clone, Copy, Debug)]
pub struct OperatorCommand(());

impl OperatorCommand {
    /// Checks that a broker of `owner` has written the `probe` that the command has passed to its cluster.
    /// Errors: the store fails.
    pub fn check(storage: &RemoteStorage, owner: &Owner, probe: &str) -> Result<Option<Self>, RemoteError> {
        Ok(storage.has_token_with(owner, probe)?.then_some(Self(())))
    }
}

impl RemoteStorage {
    /// Deletes the objects of segments.
    pub fn delete_announced(&self, deletions: &[AnnouncedDeletion]) -> Result<(), RemoteError> {
        let segments: Vec<_> = deletions.iter().map(|deletion| Arc::clone(&deletion.0)).collect();
        self.delete_segments(&segments)
    }

    /// Deletes the objects of `orphans`, and returns them.
    pub fn delete_orphans(&self, orphans: Vec<Orphan>) -> Result<Vec<ListedSegment>, RemoteError> {
        self.delete_stems(&orphans.iter().map(|orphan| orphan.0.key_stem.clone()).collect::<Vec<_>>())?;
        Ok(orphans.into_iter().map(|orphan| orphan.0).collect())
    }

    /// Deletes all objects of a partition.
    pub fn purge(&self, DeletedTopic(partition): &DeletedTopic) -> Result<(), RemoteError> {
        self.delete_listed(partition, &self.list(partition)?)
    }

    /// Deletes listed objects of a partition, which may be the only copy of their records.
    pub fn delete_unknown(
        &self,
        partition: &RemotePartition,
        listed: &ListedPartition,
        _: OperatorCommand,
    ) -> Result<(), RemoteError> {
        self.delete_listed(partition, listed)
    }
}
