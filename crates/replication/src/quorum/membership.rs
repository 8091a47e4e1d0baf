//! The history of voter sets by log offset. A voter set takes effect as soon as its record is in the log,
//! committed or not, and is reverted if that record is truncated.
//!
//! Using uncommitted sets is what makes single-voter changes safe: see `voter_change`. Source: KIP-853; Kafka
//! `VoterSetHistory`, `KRaftControlRecordStateMachine`.

use std::collections::BTreeMap;
use std::ops::Bound;

use ottla_protocol::types::Offset;

use super::control::ControlRecord;
use super::voters::{KRaftVersion, ReplicaKey, VoterSet};

/// Pseudo-offset of the voter set in the bootstrap snapshot, which formatting creates. The first leader
/// writes that set to the log.
pub const BOOTSTRAP_VOTERS_OFFSET: Offset = Offset(-1);

/// The voter sets and `kraft.version` levels in the log and its latest snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Membership {
    /// The voters from `controller.quorum.voters`, which apply until the log has a Voters record.
    static_voters: VoterSet,
    voters: BTreeMap<Offset, VoterSet>,
    versions: BTreeMap<Offset, KRaftVersion>,
}

impl Membership {
    /// Creates the state before any control record is loaded.
    #[must_use]
    pub fn new(static_voters: VoterSet) -> Self {
        Self { static_voters, voters: BTreeMap::new(), versions: BTreeMap::new() }
    }

    /// Returns the current voter set.
    #[must_use]
    pub fn voters(&self) -> &VoterSet {
        self.voters.last_key_value().map_or(&self.static_voters, |(_, voters)| voters)
    }

    /// Returns the offset of the current voter set's record, or `None` for the static voters.
    #[must_use]
    pub fn voters_offset(&self) -> Option<Offset> {
        self.voters.last_key_value().map(|(offset, _)| *offset)
    }

    /// Returns the current `kraft.version`.
    #[must_use]
    pub fn kraft_version(&self) -> KRaftVersion {
        self.versions.last_key_value().map(|(_, version)| *version).unwrap_or_default()
    }

    /// Returns the `kraft.version` and the logged voter set in effect after the record at `offset`. A
    /// snapshot that ends with that record must contain them.
    #[must_use]
    pub fn at(&self, offset: Offset) -> (KRaftVersion, Option<&VoterSet>) {
        let version = self.versions.range(..=offset).next_back().map(|(_, version)| *version);
        let voters = self.voters.range(..=offset).next_back().map(|(_, voters)| voters);
        (version.unwrap_or_default(), voters)
    }

    /// Returns `true` if `replica` is in any voter set that may be in effect: the last committed one, or any
    /// uncommitted one.
    ///
    /// A replica whose removal is in its own log, but perhaps not in the others', must stay electable until
    /// the removal is committed, because its log may be the only one that is long enough. Source: Ongaro,
    /// section 4.2.2.
    #[must_use]
    pub fn may_be_voter(&self, replica: ReplicaKey, high_watermark: Option<Offset>) -> bool {
        // Without a high watermark, every voter set in the log may be uncommitted.
        let committed = high_watermark.map_or(BOOTSTRAP_VOTERS_OFFSET, |offset| offset.plus(-1));
        let uncommitted = self.voters.range((Bound::Excluded(committed), Bound::Unbounded));
        let last =
            self.voters.range(..=committed).next_back().map_or(&self.static_voters, |(_, voters)| voters);

        uncommitted.map(|(_, voters)| voters).chain([last]).any(|voters| voters.is_voter(replica))
    }

    /// Applies a control record from the log or a snapshot.
    pub fn add(&mut self, offset: Offset, record: &ControlRecord) {
        match record {
            ControlRecord::Voters(record) => {
                self.voters.insert(offset, VoterSet::from_record(record));
            }
            ControlRecord::KRaftVersion(record) => {
                // An unknown level is treated as the highest known one.
                let version = KRaftVersion::from_level(record.kraft_version);
                self.versions.insert(offset, version.unwrap_or(KRaftVersion::Reconfigurable));
            }
            ControlRecord::LeaderChange(_) | ControlRecord::Other => {}
        }
    }

    /// Removes the entries at and after `end_offset`.
    pub(super) fn truncate_to(&mut self, end_offset: Offset) {
        self.voters.split_off(&end_offset);
        self.versions.split_off(&end_offset);
    }

    /// Removes the entries that were superseded before the new log start offset. Keeps those that a snapshot
    /// ending there contains.
    pub(super) fn advance_start(&mut self, start_offset: Offset) {
        keep_last_at(&mut self.voters, start_offset.plus(-1));
        keep_last_at(&mut self.versions, start_offset.plus(-1));
    }

    /// Replaces the history with the records of a snapshot, which take effect at its last offset.
    pub(super) fn start_at_snapshot(&mut self, end_offset: Offset, records: &[ControlRecord]) {
        self.voters.clear();
        self.versions.clear();
        for record in records {
            self.add(end_offset.plus(-1), record);
        }
    }
}

/// Removes the entries before the one that is in effect at `offset`.
fn keep_last_at<T>(history: &mut BTreeMap<Offset, T>, offset: Offset) {
    if let Some((&last, _)) = history.range(..=offset).next_back() {
        *history = history.split_off(&last);
    }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::types::BrokerId;

    use super::*;
    use crate::quorum::voters::Voter;

    fn voters(ids: &[i32]) -> VoterSet {
        let voter = |id: &i32| Voter {
            key: ReplicaKey { id: BrokerId(*id), directory_id: None },
            endpoints: Vec::new(),
            kraft_versions: (0, 1),
        };
        ids.iter().map(voter).collect()
    }

    fn record(ids: &[i32]) -> ControlRecord {
        ControlRecord::Voters(voters(ids).to_record())
    }

    #[test]
    fn uncommitted_voter_set_applies_until_truncated() {
        let mut membership = Membership::new(voters(&[9]));
        assert_eq!((membership.voters(), membership.voters_offset()), (&voters(&[9]), None));
        membership.add(BOOTSTRAP_VOTERS_OFFSET, &record(&[1, 2]));
        membership.add(Offset(10), &record(&[1, 2, 3]));
        assert_eq!(
            (membership.voters(), membership.voters_offset()),
            (&voters(&[1, 2, 3]), Some(Offset(10)))
        );
        membership.truncate_to(Offset(10));
        assert_eq!(membership.voters(), &voters(&[1, 2]));
    }

    #[test]
    fn replica_may_be_voter_until_removal_is_committed() {
        let mut membership = Membership::new(voters(&[9]));
        membership.add(Offset(10), &record(&[1, 2]));
        membership.add(Offset(20), &record(&[2]));
        let replica = |id| ReplicaKey { id: BrokerId(id), directory_id: None };
        let may = |id, committed| membership.may_be_voter(replica(id), committed);
        assert_eq!([9, 1, 2].map(|id| may(id, None)), [true, true, true]);
        assert_eq!([9, 1, 2].map(|id| may(id, Some(Offset(11)))), [false, true, true]);
        assert_eq!([9, 1, 2].map(|id| may(id, Some(Offset(20)))), [false, true, true]);
        assert_eq!([9, 1, 2].map(|id| may(id, Some(Offset(21)))), [false, false, true]);
    }

    #[test]
    fn snapshot_holds_voter_set_at_its_end_offset() {
        let mut membership = Membership::new(VoterSet::default());
        membership.add(Offset(3), &ControlRecord::KRaftVersion(KRaftVersion::Reconfigurable.to_record()));
        membership.add(Offset(4), &record(&[1]));
        membership.add(Offset(10), &record(&[1, 2]));
        assert_eq!(membership.at(Offset(2)), (KRaftVersion::Static, None));
        assert_eq!(membership.at(Offset(9)), (KRaftVersion::Reconfigurable, Some(&voters(&[1]))));
        membership.advance_start(Offset(10));
        assert_eq!(membership.at(Offset(9)), (KRaftVersion::Reconfigurable, Some(&voters(&[1]))));
        membership.start_at_snapshot(Offset(20), &[record(&[7])]);
        assert_eq!((membership.voters(), membership.voters_offset()), (&voters(&[7]), Some(Offset(19))));
        assert_eq!(membership.kraft_version(), KRaftVersion::Static);
    }
}
