//! The proofs that allow the destruction of a local log's records (docs/design/recovery.md#evidence).
//!
//! A proof has private fields, and each of its constructors is the check of one kind of evidence. The
//! functions that destroy records at an arbitrary offset are private to this crate. So the constructors here
//! and in [`crate::remote::proof`] list the reasons for which other crates can have records destroyed.

use ottla_protocol::role::{Leadership, Role};
use ottla_protocol::types::{BrokerId, LeaderEpoch, Offset};

use crate::StorageError;
use crate::layout::SnapshotName;
use crate::log::{KeptRange, LocalStart, Log, Patch};
use crate::remote::RemoteLog;

/// Proof that the records below an offset are deleted from the partition, and not merely absent from a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DeletedPrefix {
    end: Offset,
}

impl DeletedPrefix {
    /// Checks an order to delete the records below `end`. Such an order comes from DeleteRecords, the
    /// retention of remote segments, a mirror's source or a coordinator. Only the leader accepts one, and
    /// only for committed records.
    #[must_use]
    pub fn by_order(role: Role, end: Offset, high_watermark: Offset) -> Option<Self> {
        let is_committed = (Offset::ZERO..=high_watermark).contains(&end);
        (role.leadership == Leadership::Local && is_committed).then_some(Self { end })
    }

    /// Checks the log start offset that the leader has sent to a follower.
    #[must_use]
    pub fn by_leader(role: Role, end: Offset) -> Option<Self> {
        (role.leadership == Leadership::Other).then_some(Self { end })
    }

    /// Returns the deletion that `other` has applied. It is the other log of a move between directories.
    #[must_use]
    pub const fn applied_by(other: &Log) -> Self {
        Self { end: other.log_start_offset() }
    }

    /// Returns the part of the metadata log that a synced snapshot replaces.
    #[must_use]
    pub const fn by_snapshot(snapshot: SnapshotName) -> Self {
        Self { end: snapshot.offset }
    }

    /// Returns the first offset that is not deleted.
    #[must_use]
    pub const fn end(self) -> Offset {
        self.end
    }
}

/// Records that may exist nowhere else, and are copied to a stray directory before the log drops them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AtRisk {
    /// The first of them. They extend to the log end offset.
    pub from: Offset,
    /// `true` if the log must wait for a complete copy. Otherwise the copy has as many of them as fit.
    pub is_copy_required: bool,
}

/// The facts about a follower that decide whether a truncation can destroy committed records.
#[derive(Clone, Copy, Debug)]
pub struct Follower {
    /// Its role.
    pub role: Role,
    /// Its high watermark, which may be seconds older than the leader's.
    pub high_watermark: Offset,
    /// The leader epoch of the partition's last election from an empty ISR, or a later one.
    pub unbroken_since: LeaderEpoch,
}

/// Proof that the records from an offset on are not part of the partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Divergence {
    offset: Offset,
    at_risk: Option<AtRisk>,
}

impl Divergence {
    /// Checks the truncation of a follower's `log`, which its leader does not share from `offset` on.
    #[must_use]
    pub fn from_leader(log: &Log, offset: Offset, follower: Follower) -> Option<Self> {
        if follower.role.leadership != Leadership::Other {
            return None;
        }

        let from = offset.max(log.local_log_start_offset());
        if from >= log.log_end_offset() {
            return Some(Self { offset, at_risk: None });
        }

        // A leader from the ISR has every committed record. Any other may lack some, also above the high
        // watermark that this follower knows.
        let at_risk = if log.epoch_at(from).is_none_or(|epoch| epoch < follower.unbroken_since) {
            Some(AtRisk { from, is_copy_required: false })
        } else if from < follower.high_watermark {
            // No election has given these committed records up: the cluster has gone back in time.
            Some(AtRisk { from, is_copy_required: true })
        } else {
            None
        };
        Some(Self { offset, at_risk })
    }

    /// Checks a truncation of the metadata log, which must keep all committed records.
    #[must_use]
    pub fn uncommitted(offset: Offset, high_watermark: Offset) -> Option<Self> {
        (offset >= high_watermark).then_some(Self { offset, at_risk: None })
    }

    /// Returns the records of a move's `copy` that its `original` may not have, if there are any. Those from
    /// `unverified_from` on were copied during a truncation of the original.
    #[must_use]
    pub fn from_original(copy: &Log, original: &Log, unverified_from: Option<Offset>) -> Option<Self> {
        let end = copy.log_end_offset();
        let offset = copy.common_end(original).min(unverified_from.unwrap_or(end));
        (offset < end).then_some(Self { offset, at_risk: None })
    }

    /// Returns the first offset to remove.
    #[must_use]
    pub const fn offset(self) -> Offset {
        self.offset
    }

    /// Returns the records to copy first.
    #[must_use]
    pub const fn at_risk(self) -> Option<AtRisk> {
        self.at_risk
    }
}

/// Proof that a log needs none of its local records, and continues at a later offset.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Superseded {
    offset: Offset,
    /// The state at `offset`, if earlier records are in remote storage.
    remote: Option<Box<LocalStart>>,
    at_risk: Option<AtRisk>,
}

impl Superseded {
    /// Checks that `log` ends within the `deleted` records.
    #[must_use]
    pub fn by_deletion(log: &Log, deleted: DeletedPrefix) -> Option<Self> {
        (log.log_end_offset() < deleted.end).then_some(Self {
            offset: deleted.end,
            remote: None,
            at_risk: None,
        })
    }

    /// Returns the restart of the metadata log after a synced snapshot that is ahead of it.
    #[must_use]
    pub const fn by_snapshot(snapshot: SnapshotName) -> Self {
        Self { offset: snapshot.offset, remote: None, at_risk: None }
    }

    /// Returns the restart of a follower's corrupt metadata log at `offset`, where its committed image ends.
    /// The log's former end must be on the disk (docs/design/recovery.md#metadata-repair).
    #[must_use]
    pub const fn by_metadata_image(offset: Offset) -> Self {
        Self { offset, remote: None, at_risk: None }
    }

    /// Checks that a tiered `log` ends before `start`, which follows the segments of `remote`. The remote
    /// segments below `expired_end` were deleted.
    #[must_use]
    pub fn by_remote(log: &Log, start: LocalStart, remote: &RemoteLog, expired_end: Offset) -> Option<Self> {
        if !log.is_tiered() || log.log_end_offset() >= start.offset {
            return None;
        }

        // The leader may have lost segments before it copied them.
        let needed_from = log.local_log_start_offset().max(start.log_start_offset).max(expired_end);
        let gap = remote.first_gap(needed_from..log.log_end_offset());
        let at_risk = gap.map(|from| AtRisk { from, is_copy_required: false });
        Some(Self { offset: start.offset, remote: Some(Box::new(start)), at_risk })
    }

    /// Checks that a move's `copy` ends before the local segments of its tiered `original`.
    ///
    /// Errors: the original's producer snapshot cannot be read.
    pub fn by_original(copy: &Log, original: &Log) -> Result<Option<Self>, StorageError> {
        if copy.log_end_offset() >= original.local_log_start_offset() {
            return Ok(None);
        }

        let Some(start) = original.local_start()? else { return Ok(None) };
        Ok(Some(Self { offset: start.offset, remote: Some(Box::new(start)), at_risk: None }))
    }

    /// Returns the offset at which the log continues.
    #[must_use]
    pub const fn offset(&self) -> Offset {
        self.offset
    }

    /// Returns the records to copy first.
    #[must_use]
    pub const fn at_risk(&self) -> Option<AtRisk> {
        self.at_risk
    }

    pub(crate) fn remote(&self) -> Option<&LocalStart> {
        self.remote.as_deref()
    }
}

/// The way in which a broker has learned of a metadata change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MetadataSource {
    /// It has replayed the committed records.
    Records,
    /// It has only a whole image, which may be from a backup.
    Image,
}

/// Proof that a partition directory is no longer the replica, because of a committed record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CommittedDeletion(());

impl CommittedDeletion {
    /// Checks that a record has removed `local` from a partition's `replicas`. A deleted topic has none.
    #[must_use]
    pub fn by_record(source: MetadataSource, replicas: &[BrokerId], local: BrokerId) -> Option<Self> {
        (source == MetadataSource::Records && !replicas.contains(&local)).then_some(Self(()))
    }

    /// Checks that `copy`, which has replaced the source of a move at the offset `until`, is durable.
    #[must_use]
    pub fn by_move(copy: &Log, until: Offset) -> Option<Self> {
        // If the copy was truncated since, there is nothing to wait for after its end.
        let has_records = copy.recovery_point() >= until.min(copy.log_end_offset());
        (has_records && !copy.has_unsynced_deletion()).then_some(Self(()))
    }
}

/// Proof that the controller relies on no record of a replica, so that recovery may give up synced ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Redundant(());

impl Redundant {
    /// Checks that another replica leads, and that this one is not electable.
    #[must_use]
    pub fn check(role: Role) -> Option<Self> {
        role.is_redundant().then_some(Self(()))
    }
}

/// A patch, with the proof that it gives up no record without an operator's command.
#[derive(Debug)]
pub struct ApprovedPatch(Patch);

impl ApprovedPatch {
    /// Checks that `patch` is complete, or that its range in `partition`, such as `orders-0`, is among the
    /// `skipped` ones of `ottla.skip.corrupt.ranges`.
    #[must_use]
    pub fn check(patch: Patch, partition: &str, skipped: &[String]) -> Option<Self> {
        (!patch.is_skip() || is_skip_ordered(patch.range(), partition, skipped)).then_some(Self(patch))
    }

    /// Returns the patch.
    #[must_use]
    pub const fn patch(&self) -> &Patch {
        &self.0
    }

    pub(crate) fn into_patch(self) -> Patch {
        self.0
    }
}

/// Returns `true` if `skipped`, the value of `ottla.skip.corrupt.ranges`, names `range` of `partition`.
#[must_use]
pub fn is_skip_ordered(range: &KeptRange, partition: &str, skipped: &[String]) -> bool {
    skipped.contains(&format!("{partition}@{}", range.offsets.start))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{LogConfig, TieringConfig};
    use crate::testing::{Fixture, batch};

    fn role(leadership: Leadership) -> Role {
        Role { leadership, ..Role::default() }
    }

    fn four_records(config: LogConfig) -> Fixture {
        let mut log = Fixture::new(config);
        log.append(&batch(0, &["a", "b", "c", "d"]));
        log
    }

    #[test]
    fn only_leader_takes_an_order_and_only_for_committed_records() {
        let is_taken =
            |leadership, end| DeletedPrefix::by_order(role(leadership), Offset(end), Offset(5)).is_some();
        assert_eq!([-1, 0, 5, 6].map(|end| is_taken(Leadership::Local, end)), [false, true, true, false]);
        assert!(!is_taken(Leadership::Other, 5));
    }

    #[test]
    fn truncated_records_are_at_risk_if_committed_or_older_than_election_from_empty_isr() {
        let mut log = four_records(LogConfig::default());
        let epoch = log.log().latest_epoch().unwrap();
        let mut is_copy_required = |offset, unbroken_since| {
            let follower =
                Follower { role: role(Leadership::Other), high_watermark: Offset(2), unbroken_since };
            let divergence = Divergence::from_leader(log.log(), Offset(offset), follower).unwrap();
            divergence.at_risk().map(|at_risk| at_risk.is_copy_required)
        };

        assert_eq!([1, 2, 4].map(|offset| is_copy_required(offset, epoch)), [Some(true), None, None]);
        let later = LeaderEpoch(epoch.0 + 1);
        assert_eq!([1, 2, 4].map(|offset| is_copy_required(offset, later)), [Some(false), Some(false), None]);
    }

    #[test]
    fn restarted_records_are_at_risk_unless_copied_or_deleted() {
        let mut log =
            four_records(LogConfig { tiering: Some(TieringConfig::default()), ..LogConfig::default() });
        let remote = RemoteLog::new(&[], &[], Offset(9));
        let mut at_risk_from = |log_start, expired_end| {
            let start = LocalStart { log_start_offset: Offset(log_start), ..LocalStart::empty_at(Offset(9)) };
            let restart = Superseded::by_remote(log.log(), start, &remote, Offset(expired_end)).unwrap();
            restart.at_risk().map(|at_risk| at_risk.from.0)
        };

        assert_eq!([at_risk_from(1, 0), at_risk_from(4, 0), at_risk_from(0, 4)], [Some(1), None, None]);
    }
}
