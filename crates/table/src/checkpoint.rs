//! The checkpoint: the records that a table has. It is committed together with their snapshot.

use anyhow::Context;
use ottla_protocol::planted::{Bug, has_bug};
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::{LeaderEpoch, Offset};
use serde::{Deserialize, Serialize};

use crate::metadata::{Metadata, Snapshot};

/// The table property with the [`Checkpoint`], and its key in the header of a manifest list.
pub(crate) const CHECKPOINT_PROPERTY: &str = "ottla.checkpoint";

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct Checkpoint {
    pub cluster_id: String,
    pub topic: String,
    pub topic_id: String,
    /// The id of the snapshot that was committed with it. A new table has a random number instead.
    pub commit_id: i64,
    /// The sequence number of that snapshot, or 0 for a new table.
    pub sequence_number: i64,
    /// The Unix time of the commit in milliseconds, or `None` for a new table.
    pub committed_at: Option<i64>,
    /// Number of rows with an error that were ever written.
    pub error_row_count: u64,
    /// By partition. One that was added later is at [`Position::START`].
    pub positions: Vec<Position>,
}

/// The place in a partition up to which the records were read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "StoredPosition", into = "StoredPosition")]
pub(crate) struct Position {
    /// The first offset that was not read.
    pub offset: Offset,
    /// The epoch of the batch with the offset before it, if that is known.
    pub leader_epoch: LeaderEpoch,
    /// The maximum timestamp of that batch, if it is known, and compaction had removed none of its records.
    pub max_timestamp: Option<Timestamp>,
}

/// A [`Position`] as a JSON array, because a topic can have thousands.
#[derive(Serialize, Deserialize)]
struct StoredPosition(i64, i32, Option<i64>);

impl Position {
    pub const START: Self = Self::at(Offset::ZERO);

    /// Returns a position whose preceding batch is unknown.
    pub const fn at(offset: Offset) -> Self {
        Self { offset, leader_epoch: LeaderEpoch::UNKNOWN, max_timestamp: None }
    }

    /// Returns `true` if something is known of the preceding batch, with which the log can be compared.
    pub fn has_evidence(self) -> bool {
        self != Self::at(self.offset) && self.offset > Offset::ZERO
    }
}

impl From<StoredPosition> for Position {
    fn from(StoredPosition(offset, leader_epoch, max_timestamp): StoredPosition) -> Self {
        Self {
            offset: Offset(offset),
            leader_epoch: LeaderEpoch(leader_epoch),
            max_timestamp: max_timestamp.map(Timestamp),
        }
    }
}

impl From<Position> for StoredPosition {
    fn from(Position { offset, leader_epoch, max_timestamp }: Position) -> Self {
        Self(offset.0, leader_epoch.0, max_timestamp.map(|timestamp| timestamp.0))
    }
}

impl Checkpoint {
    /// Errors: the table has none, and so was not created by Ottla, or the checkpoint is malformed.
    pub fn of(metadata: &Metadata) -> anyhow::Result<Self> {
        let text = metadata.properties.get(CHECKPOINT_PROPERTY).with_context(|| {
            format!(
                "the table {} has no property {CHECKPOINT_PROPERTY}, so it is not Ottla's: rename it, or set \
                 another ottla.iceberg.namespace",
                metadata.location
            )
        })?;
        Self::parse(text)
    }

    pub fn parse(text: &str) -> anyhow::Result<Self> {
        serde_json::from_str::<Self>(text)
            .with_context(|| format!("the table's {CHECKPOINT_PROPERTY} is malformed"))
    }

    pub fn to_text(&self) -> String {
        crate::columns::raw(self).get().to_owned()
    }

    /// Returns `true` if the table's current snapshot does not descend from that of this checkpoint.
    ///
    /// The checkpoint's snapshot may have expired. Sequence numbers fall from a snapshot to its parent, so
    /// the first ancestor that is not newer than the checkpoint must be its snapshot. If all such ancestors
    /// have expired too, there may be no evidence of a rollback.
    pub fn is_rolled_back(&self, metadata: &Metadata) -> bool {
        if self.sequence_number == 0 || has_bug(Bug::IgnoreTableRollback) {
            return false;
        }

        let ancestors = metadata.ancestors();
        match ancestors.iter().find(|snapshot| snapshot.sequence_number <= self.sequence_number) {
            Some(snapshot) => snapshot.snapshot_id != self.commit_id,
            None => ancestors.last().is_none_or(|oldest| self.is_bypassed_by(oldest, metadata)),
        }
    }

    /// Returns `true` if `oldest`, a newer snapshot without its parent, is known not to descend from this
    /// one.
    fn is_bypassed_by(&self, oldest: &Snapshot, metadata: &Metadata) -> bool {
        match oldest.parent_snapshot_id {
            // No snapshot lies between two consecutive sequence numbers.
            Some(parent) => parent != self.commit_id && oldest.sequence_number - 1 == self.sequence_number,
            // It has replaced the table. Or pyiceberg has expired its parent, and then this snapshot before
            // it.
            None => metadata.snapshot(self.commit_id).is_some(),
        }
    }
}
