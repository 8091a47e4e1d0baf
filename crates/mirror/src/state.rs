//! The durable state of a mirrored partition, and the requests that load and save it.
//!
//! It is the metadata of an offset in the mirror's group. The coordinator accepts a commit only if its leader
//! epoch and offset are above the stored ones, so these two fields serve as a fencing token: the state's
//! [`Version`]. The offset is not a position in the log.

use std::collections::BTreeMap;

use ottla_protocol::collect::CollectTree;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::offset_commit_request::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use ottla_protocol::messages::offset_fetch_request::{
    OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchRequestTopics,
};
use ottla_protocol::messages::offset_fetch_response::OffsetFetchResponse;
use ottla_protocol::time::Monotonic;
use ottla_protocol::types::{LeaderEpoch, Offset, PartitionId, TopicId};
use serde::{Deserialize, Serialize};

/// Maximum number of source epochs that are kept. A replica that lacks more is checked by its last batch.
const EPOCHS_MAX: usize = 16;
/// Maximum size in bytes of the description of a failure, which may quote the source.
const DETAIL_SIZE_MAX: usize = 400;
/// The [`Failure::attempt`] of a state that does not parse.
pub(crate) const EVERY_ATTEMPT: i64 = i64::MAX;

/// The state of one partition. Times are Unix times in milliseconds.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PartitionState {
    /// The source's last leader epochs, each with its first mirrored offset. An entry is saved before that
    /// offset is appended, so the list covers the log of every replica.
    pub epochs: Vec<(i32, i64)>,
    /// The source's log start offset when the copying began. The log starts there once that offset is
    /// committed.
    pub first_offset: i64,
    /// A time at which the source had no record that the log lacks now.
    pub complete_at: Option<i64>,
    /// Set while the source's log is known to continue the copy. Only then do the offsets of groups follow.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub confirmation: Option<Confirmation>,
    /// Set before an append across a compaction gap, until an audit has compared the result.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_unaudited_gap: bool,
    /// The digest of the records that the source has deleted, and that the operator has chosen to keep.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub accepted_digest: Option<u64>,
    /// The last failure.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failure: Option<Failure>,
    /// The kinds of the failures that an operator has skipped, each with the offset of its last one.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub skipped: Vec<(FailureKind, i64)>,
    /// The log end offset, once the reset batch is committed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stop_offset: Option<i64>,
}

/// The fencing token of a saved state. The coordinator compares the leader epochs, and then the counters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Version {
    /// The copy's leader epoch at the time of the save, or -1 without a state.
    pub(crate) leader_epoch: LeaderEpoch,
    /// A number that grows with each save in that epoch, or -1 without a state.
    pub(crate) counter: i64,
}

impl Version {
    /// Returns the version of a save that the leader of `leader_epoch` begins at `now`, after this one.
    pub(crate) fn next(self, leader_epoch: LeaderEpoch, now: Monotonic) -> Self {
        // One leader can load the state several times, for example after a pause, while an earlier save is
        // still in flight. Counting up from the loaded version would leave that save with the higher one,
        // and it would overwrite the later saves. So the counter is at least the clock, in microseconds.
        let clock = i64::try_from(now.0 / 1000).unwrap_or(i64::MAX);

        // The counter of an earlier epoch comes from another node's clock, which may be far ahead.
        let minimum = if self.leader_epoch == leader_epoch { self.counter.saturating_add(1) } else { 0 };
        Self { leader_epoch, counter: clock.max(minimum) }
    }
}

/// The circumstances in which a leader has compared its log with the source's. The confirmation is valid only
/// while all three values are current.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Confirmation {
    /// The leader epoch at the source.
    pub source_epoch: i32,
    /// The leader epoch of the copy.
    pub leader_epoch: i32,
    /// The topic's `ottla.mirror.attempt`.
    pub attempt: i64,
}

/// The reason why a partition is no longer mirrored. Its records are kept.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failure {
    /// The cause, which decides whether an operator can skip the failure.
    pub kind: FailureKind,
    /// The evidence, as a lowercase clause.
    pub detail: String,
    /// The log end offset at that time.
    pub offset: i64,
    /// The topic's `ottla.mirror.attempt` at that time. A higher one tries again.
    pub attempt: i64,
}

/// A kind of [`Failure`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FailureKind {
    /// The address belongs to another cluster, or the topic was deleted or recreated.
    Replaced,
    /// The source lacks records of the copy, or has others at their offsets.
    Diverged,
    /// The source has deleted records before they were copied.
    Gap,
    /// The source's cleaner may have removed tombstones or markers before they were copied.
    Tombstones,
    /// A transaction has ended at the source, and its marker was not copied; or that cannot be excluded.
    MissedMarker,
    /// The state does not parse; or it is lost, and the last batch cannot be compared.
    Unverifiable,
    /// The source has sent an invalid batch, or one of a format before 2.
    InvalidBatch,
}

impl FailureKind {
    /// Returns `true` if `ottla mirror resume --skip-gap` continues after it.
    #[must_use]
    pub const fn is_skippable(self) -> bool {
        matches!(self, Self::Gap | Self::Tombstones | Self::Unverifiable)
    }
}

impl PartitionState {
    /// Returns the source's epoch of the record at `offset`, if it is known.
    #[must_use]
    pub fn epoch_at(&self, offset: Offset) -> Option<LeaderEpoch> {
        self.epochs.iter().rfind(|(_, start)| *start <= offset.0).map(|(epoch, _)| LeaderEpoch(*epoch))
    }

    /// Records the source's epoch of the batch at `offset`. Returns `true` if that changes the state.
    ///
    /// Later entries stay unless they conflict: another replica may have a longer log.
    pub(crate) fn note_epoch(&mut self, epoch: LeaderEpoch, offset: Offset) -> bool {
        if self.epoch_at(offset) == Some(epoch) {
            return false;
        }

        self.epochs.retain(|(_, start)| *start < offset.0);
        self.epochs.drain(..self.epochs.len().saturating_sub(EPOCHS_MAX - 1));
        self.epochs.push((epoch.0, offset.0));
        true
    }
}

/// Returns at most [`DETAIL_SIZE_MAX`] bytes of `text`, with `?` in place of each control character.
pub(crate) fn bounded(text: &str) -> String {
    text[..text.floor_char_boundary(DETAIL_SIZE_MAX)].replace(char::is_control, "?")
}

/// Builds the request for the states of `partitions`, which are sorted.
#[must_use]
pub fn load_request(group_id: &str, partitions: &[PartitionId]) -> OffsetFetchRequest {
    let topics = partitions.chunk_by(|a, b| a.topic_id == b.topic_id).map(|ids| OffsetFetchRequestTopics {
        topic_id: ids[0].topic_id.0,
        partition_indexes: ids.iter().map(|id| id.partition).collect(),
        ..Default::default()
    });
    let group = OffsetFetchRequestGroup {
        group_id: group_id.to_owned(),
        topics: Some(topics.collect()),
        ..Default::default()
    };
    OffsetFetchRequest { groups: vec![group], require_stable: true, ..Default::default() }
}

/// Returns the states of a response, each with its version. A partition without one has the default state,
/// and one whose state does not parse has failed.
///
/// Errors: the error of the whole group.
pub fn loaded(
    response: &OffsetFetchResponse,
) -> Result<BTreeMap<PartitionId, (PartitionState, Version)>, ErrorCode> {
    let group = response.groups.first().ok_or(ErrorCode::UNKNOWN_SERVER_ERROR)?;
    if group.error_code != 0 {
        return Err(ErrorCode(group.error_code));
    }

    let states = group.topics.iter().flat_map(|topic| {
        topic.partitions.iter().filter(|entry| entry.error_code == 0).map(|entry| {
            let id = PartitionId { topic_id: TopicId(topic.topic_id), partition: entry.partition_index };
            let text = entry.metadata.as_deref().unwrap_or_default();
            let state = if entry.committed_offset < 0 { PartitionState::default() } else { parse(text) };
            let leader_epoch = LeaderEpoch(entry.committed_leader_epoch);
            (id, (state, Version { leader_epoch, counter: entry.committed_offset }))
        })
    });
    Ok(states.collect_map())
}

fn parse(text: &str) -> PartitionState {
    serde_json::from_str(text).unwrap_or_else(|error| {
        let detail = bounded(&format!("the mirror's stored state does not parse: {error}"));
        let failure = Failure { kind: FailureKind::Unverifiable, detail, offset: 0, attempt: EVERY_ATTEMPT };
        PartitionState { failure: Some(failure), ..PartitionState::default() }
    })
}

/// Builds the entry of a [`save_request`].
pub(crate) fn entry(
    partition: i32,
    state: &PartitionState,
    version: Version,
) -> OffsetCommitRequestPartition {
    OffsetCommitRequestPartition {
        partition_index: partition,
        committed_offset: version.counter,
        committed_leader_epoch: version.leader_epoch.0,
        committed_metadata: serde_json::to_string(state).ok(),
    }
}

/// Builds the request that saves `entries`, which are sorted by topic.
pub(crate) fn save_request(
    group_id: &str,
    entries: &[(TopicId, OffsetCommitRequestPartition)],
) -> OffsetCommitRequest {
    let topics = entries.chunk_by(|a, b| a.0 == b.0).map(|entries| OffsetCommitRequestTopic {
        topic_id: entries[0].0.0,
        partitions: entries.iter().map(|(_, entry)| entry.clone()).collect(),
        ..Default::default()
    });
    OffsetCommitRequest { group_id: group_id.to_owned(), topics: topics.collect(), ..Default::default() }
}
