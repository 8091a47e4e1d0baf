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
    /// The user with whose rights it was committed, or `None` for those of the nodes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// The id of the snapshot that was committed with it. A new table has a random number instead.
    pub commit_id: i64,
    /// The sequence number of that snapshot, or 0 for a new table.
    pub sequence_number: i64,
    /// The Unix time of the commit in milliseconds, or `None` for a new table.
    pub committed_at: Option<i64>,
    /// Number of rows of that snapshot, if it is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub row_count: Option<u64>,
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

/// Returns the number of leader epochs that the partitions have had up to `positions`, as far as those tell.
pub(crate) fn epoch_count(positions: impl Iterator<Item = Position>) -> u64 {
    positions.filter_map(|position| u64::try_from(position.leader_epoch.0).ok()).map(|epoch| epoch + 1).sum()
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
    /// have expired too, and the remaining ones do not tell, only an unchanged number of rows rules it out.
    pub fn is_rolled_back(&self, metadata: &Metadata) -> bool {
        if self.sequence_number == 0 || has_bug(Bug::IgnoreTableRollback) {
            return false;
        }

        let ancestors = metadata.ancestors();
        match ancestors.iter().find(|snapshot| snapshot.sequence_number <= self.sequence_number) {
            Some(snapshot) => snapshot.snapshot_id != self.commit_id,
            None => {
                let Some(oldest) = ancestors.last() else { return true };

                // A compaction keeps the number of rows. Later deletions by an engine are no rollback, so
                // the number may be that of any remaining ancestor.
                let has_rows = |snapshot: &&Snapshot| snapshot.row_count() == self.row_count;
                let lacks_rows = self.row_count.is_some() && !ancestors.iter().any(has_rows);
                self.is_bypassed_by(oldest, metadata).unwrap_or(lacks_rows)
            }
        }
    }

    /// Returns `true` if `oldest`, a newer snapshot without its parent, does not descend from this one, or
    /// `None` if the metadata does not tell.
    fn is_bypassed_by(&self, oldest: &Snapshot, metadata: &Metadata) -> Option<bool> {
        match oldest.parent_snapshot_id {
            Some(parent) if parent == self.commit_id => Some(false),
            // No snapshot lies between two consecutive sequence numbers.
            Some(_) if oldest.sequence_number - 1 == self.sequence_number => Some(true),
            // It has replaced the table. Or pyiceberg has expired its parent, and then this snapshot before
            // it.
            None if metadata.snapshot(self.commit_id).is_some() => Some(true),
            Some(_) | None => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Returns `true` if a table counts as rolled back behind its commit 50, which had the sequence number 5
    /// and 100 rows. Its only snapshot is another engine's, and has the sequence number 7.
    fn is_rolled_back(parent: Option<i64>, row_count: u64) -> bool {
        let snapshot = json!({
            "snapshot-id": 70, "parent-snapshot-id": parent, "sequence-number": 7, "timestamp-ms": 0,
            "manifest-list": "", "summary": { "total-records": row_count.to_string() },
        });
        let metadata = json!({
            "format-version": 2, "table-uuid": "", "location": "", "last-updated-ms": 0, "last-column-id": 0,
            "current-schema-id": 0, "schemas": [], "partition-specs": [], "default-spec-id": 0,
            "last-partition-id": 0, "current-snapshot-id": 70, "snapshots": [snapshot],
        });
        let checkpoint = json!({
            "cluster-id": "", "topic": "", "topic-id": "", "commit-id": 50, "sequence-number": 5,
            "row-count": 100, "error-row-count": 0, "positions": [],
        });

        let metadata = Metadata::parse(metadata.to_string().as_bytes()).unwrap();
        Checkpoint::parse(&checkpoint.to_string()).unwrap().is_rolled_back(&metadata)
    }

    #[test]
    fn expired_history_is_a_rollback_unless_the_rows_are_unchanged() {
        assert!(!is_rolled_back(Some(50), 90));

        for parent in [Some(60), None] {
            assert!(is_rolled_back(parent, 90));
            assert!(!is_rolled_back(parent, 100));
        }
    }
}
