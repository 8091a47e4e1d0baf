//! Mirrors: their progress on a broker, and the queries that a broker answers from their source.

use std::sync::Arc;

use ottla_metadata::inventory::{Fate, Operation, StateKind, Verdict, Verdicts};
use serde::{Deserialize, Serialize};

/// A query for the mirrors of one broker.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct MirrorsQuery {}

/// One mirror, as one broker sees it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct MirrorReport {
    /// Its name.
    pub name: String,
    /// The topics and groups that it selects.
    pub selection: MirrorSelection,
    /// The limit of each broker's copying, in bytes per second, or `None` without a limit.
    pub bytes_per_second: Option<u64>,
    /// The topic configs that replace the source's.
    pub topic_configs: std::collections::BTreeMap<String, String>,
    /// Its topics that the requester may describe, by name.
    pub topics: Vec<MirrorTopic>,
    /// `true` if it also has topics that the requester may not describe.
    #[serde(default)]
    pub has_hidden_topics: bool,
    /// The broker's own part.
    pub progress: MirrorProgress,
}

/// The things that a mirror copies. Patterns match whole names.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct MirrorSelection {
    /// The pattern of topics. It is empty while the whole mirror is being promoted.
    pub topics: String,
    /// The pattern of the topics that are not copied, although they match `topics`.
    pub excluded_topics: String,
    /// The pattern of the topics that were promoted.
    pub promoted_topics: String,
    /// The pattern of groups.
    pub groups: String,
    /// `true` if the source's ACLs are copied too.
    pub has_acls: bool,
}

/// A mirror topic in the metadata.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct MirrorTopic {
    /// Its name.
    pub name: String,
    /// `ottla.mirror.state`.
    pub state: String,
    /// `ottla.mirror.attempt`.
    pub attempt: i64,
    /// Number of its partitions.
    pub partition_count: usize,
}

/// The work of one broker for a mirror.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct MirrorProgress {
    /// The partitions that it leads. Those of a topic are adjacent.
    pub partitions: Arc<[MirrorPartition]>,
    /// The topics whose replicas on it apply neither retention nor compaction, each with the reason.
    #[serde(default)]
    pub cleanup_holds: std::collections::BTreeMap<String, String>,
    /// Bytes that it has fetched since it started.
    pub fetched_bytes: u64,
    /// The reason why it cannot use the mirror's file.
    pub definition_error: Option<String>,
    /// `true` if that file names a registry.
    pub imports_schemas: bool,
    /// The last synchronization, on the broker that runs them.
    pub sync: Option<MirrorSync>,
}

/// One mirrored partition.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct MirrorPartition {
    /// The topic.
    pub topic: Arc<str>,
    /// The partition's index.
    pub partition: i32,
    /// The end of the records that are copied and committed.
    pub committed_end: Option<i64>,
    /// The source's high watermark, when this leader last saw it.
    pub source_end: Option<i64>,
    /// Time since the copy last had all records of the source.
    pub lag_seconds: Option<f64>,
    /// `true` if the source responds, and has no record that is not appended.
    pub is_caught_up: bool,
    /// `true` if the copy has an open transaction.
    pub has_open_transaction: bool,
    /// The reason why it is no longer mirrored.
    pub failure: Option<MirrorFailure>,
    /// An error that has lasted for some seconds. The partition keeps trying.
    pub error: Option<String>,
}

impl MirrorPartition {
    /// Returns the number of offsets that the copy lacked when the source last responded.
    #[must_use]
    pub fn lag(&self) -> Option<u64> {
        Some(self.source_end?.saturating_sub(self.committed_end?).max(0).unsigned_abs())
    }
}

/// The failure of a mirrored partition.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct MirrorFailure {
    /// The evidence, as a lowercase clause.
    pub reason: String,
    /// `true` if `ottla mirror resume --skip-gap` continues after it.
    pub is_skippable: bool,
}

/// The result of a synchronization of topics, offsets, ACLs and schemas.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct MirrorSync {
    /// The time at which the offsets were last synchronized.
    pub synced_at: Option<i64>,
    /// `true` if it has read the offsets, and has found no new topic or partition.
    pub is_complete: bool,
    /// Number of groups whose offsets are copied from the source.
    pub group_count: usize,
    /// Some of the groups whose offsets are not copied, because they consume from this cluster.
    pub local_groups: Vec<String>,
    /// Some groups that have members at the source. Only a promotion looks for them.
    pub active_groups: Vec<String>,
    /// Number of ACLs that are copied.
    pub acl_count: Option<usize>,
    /// Number of the versions in the registry that the mirror's file names.
    pub schema_count: Option<usize>,
    /// The things that are not copied, each with its reason.
    pub problems: Vec<String>,
    /// Number of the `problems` because of which a promotion could lose something. They come first in that
    /// list.
    pub obstacle_count: usize,
    /// The verdict on each kind of state. Only a promotion compares records and log start offsets.
    #[serde(default)]
    pub verdicts: Vec<StateVerdict>,
    /// The expired records that the source still has, and a copy does not. Only a promotion looks for them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub expiries: Vec<PartitionExpiry>,
    /// The topic, the partition and the end offset of the records that a promotion may delete without a
    /// question, if the source has deleted them. Only a promotion looks for them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub disposable_ends: Vec<(String, i32, i64)>,
}

/// Records that a copy has deleted, and that are beyond the retention of its source too.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct PartitionExpiry {
    /// The topic.
    pub topic: String,
    /// The partition's index.
    pub partition: i32,
    /// The end of the records.
    pub end: i64,
    /// A group of the source that has not read them all.
    pub unread_by: Option<String>,
}

/// The verdict on one row of the inventory.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct StateVerdict {
    /// The row's name.
    pub state: String,
    /// `agrees`, `stays behind`, `harmful`, `unknown` or `differs`.
    pub verdict: String,
    /// The reasons why the row does not agree.
    pub remarks: Vec<StateRemark>,
}

/// One reason for a [`StateVerdict`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct StateRemark {
    /// The verdict that this reason alone would give.
    pub verdict: String,
    /// A lowercase clause, which may name topics and groups.
    pub text: String,
}

impl StateVerdict {
    /// Returns the rows of `verdicts`. A kind that is rebuilt has a row only if it has a remark.
    #[must_use]
    pub fn encode(verdicts: &Verdicts) -> Vec<Self> {
        let mut rows = Vec::new();
        for &kind in StateKind::ALL {
            let remarks = verdicts.remarks_on(kind).map(|remark| StateRemark {
                verdict: remark.verdict.name().to_owned(),
                text: remark.text.clone(),
            });
            let remarks: Vec<_> = remarks.collect();
            if remarks.is_empty() && matches!(kind.fate(Operation::Promotion), Fate::Rebuilt(_)) {
                continue;
            }

            let verdict = verdicts.verdict(kind).name().to_owned();
            rows.push(Self { state: kind.name().to_owned(), verdict, remarks });
        }
        rows
    }

    /// Returns the verdicts of `rows`. A row that an older broker does not report is unknown, and a row that
    /// only a newer broker knows makes the topics unknown unless it agrees.
    #[must_use]
    pub fn decode(rows: &[Self]) -> Verdicts {
        let mut verdicts = Verdicts::default();
        for row in rows {
            let verdict = Verdict::from_name(&row.verdict);
            let Some(kind) = StateKind::from_name(&row.state) else {
                if verdict != Verdict::Agrees {
                    let text = format!("the verdict on {} needs a newer version of this command", row.state);
                    verdicts.unknown(StateKind::Topics, text);
                }
                continue;
            };

            if !verdict.is_obstacle() {
                verdicts.compared(kind);
            }
            for remark in &row.remarks {
                verdicts.add(kind, Verdict::from_name(&remark.verdict), &remark.text);
            }
        }
        verdicts
    }
}

/// A query for which a broker contacts the source of a mirror. It needs ALTER on the cluster.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct SourceQuery {
    /// The mirror's name. It needs a file, but need not be started.
    pub name: String,
    /// The request that the broker carries out at the source.
    pub task: SourceTask,
}

/// The work of a [`SourceQuery`]. None changes anything at the source.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SourceTask {
    /// Log in to every broker of the source.
    Reach,
    /// Report what a mirror would copy.
    Check(MirrorSelection),
    /// Read the ends of these topics.
    Ends(Vec<String>),
    /// Run a synchronization now.
    Synchronize,
    /// Run one for the topics that match this pattern.
    SynchronizeTopics(String),
    /// Run one in which the topics that match this pattern get a lower retention of their source at once.
    AcceptRetention(String),
    /// Delete the first records of a copy.
    RaiseStarts {
        /// The copy.
        topic: String,
        /// The indexes of partitions, each with its new log start offset.
        starts: Vec<(i32, i64)>,
    },
    /// List the groups whose progress in promoted partitions is not the source's.
    CompareGroups {
        /// The pattern of the groups.
        pattern: String,
        /// The source's end of each partition, by topic.
        ends: std::collections::BTreeMap<String, Vec<i64>>,
    },
    /// Compare a part of a partition.
    Verify(VerifyRange),
    /// Check that a part of a partition has only releases of delayed records.
    CheckReleases(VerifyRange),
}

/// The result of a [`SourceTask`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[expect(missing_docs, reason = "the tasks describe them")]
pub enum SourceReply {
    Reached,
    Checked(SourceCheck),
    Ends(Vec<PartitionEnd>),
    Synchronized(MirrorSync),
    StartsRaised,
    ChangedGroups(Vec<String>),
    Verified(Verified),
    HasOnlyReleases(bool),
}

/// The findings of `ottla mirror check`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct SourceCheck {
    /// The source's cluster id.
    pub cluster_id: String,
    /// Number of its brokers.
    pub broker_count: usize,
    /// The topics that match.
    pub topics: Vec<CheckedTopic>,
    /// Number of the groups that match.
    pub group_count: usize,
    /// The reasons why the mirror would not do what was asked.
    pub problems: Vec<String>,
    /// The things that will not carry over.
    pub notes: Vec<String>,
    /// `true` if the source restricts access with ACLs, and this cluster has no authorizer.
    #[serde(default)]
    pub exposes_records: bool,
}

/// A topic of the source. A value is `None` if the source does not reveal it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct CheckedTopic {
    /// Its name.
    pub name: String,
    /// Number of its partitions.
    pub partition_count: usize,
    /// Number of its offsets, which includes markers and compacted records.
    pub record_count: Option<u64>,
    /// The size of one replica on the brokers' disks.
    pub size_bytes: Option<u64>,
    /// `cleanup.policy`.
    pub cleanup_policy: Option<String>,
}

/// Both ends of a partition at the source.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct PartitionEnd {
    /// The topic.
    pub topic: String,
    /// The partition's index.
    pub partition: i32,
    /// The log start offset. An older broker does not report it.
    pub start: Option<i64>,
    /// The high watermark.
    pub end: i64,
    /// The last stable offset.
    pub stable_end: i64,
}

/// The offsets of a partition that are still to be compared.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct VerifyRange {
    /// The topic.
    pub topic: String,
    /// The partition's index.
    pub partition: i32,
    /// The first offset.
    pub offset: i64,
    /// The end, or `None` for the copy's high watermark.
    pub end: Option<i64>,
}

/// The result of comparing a [`VerifyRange`] for a few seconds.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Verified {
    /// The first offset that both sides have in the range.
    pub start: i64,
    /// The offset up to which they were compared.
    pub offset: i64,
    /// The end of the range.
    pub end: i64,
    /// Number of batches that are equal, apart from their leader epochs.
    pub equal_count: u64,
    /// The total size of those batches, in bytes.
    pub equal_bytes: u64,
    /// Number of batches that compaction has changed or removed on either side.
    pub compacted_count: u64,
    /// The first difference.
    pub difference: Option<String>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn verdicts_survive_a_report_and_missing_rows_are_unknown() {
        let mut verdicts = Verdicts::default();
        verdicts.compared(StateKind::Topics);
        verdicts.stays_behind(StateKind::GroupOffsets, "one group");
        verdicts.differs(StateKind::Acls, "one ACL");

        let decoded = StateVerdict::decode(&StateVerdict::encode(&verdicts));
        for kind in [
            StateKind::Topics,
            StateKind::GroupOffsets,
            StateKind::Acls,
            StateKind::ShareState,
            StateKind::Users,
        ] {
            assert_eq!(decoded.verdict(kind), verdicts.verdict(kind), "{kind:?}");
        }
        assert_eq!(StateVerdict::decode(&[]).verdict(StateKind::Topics), Verdict::Unknown);
    }
}
