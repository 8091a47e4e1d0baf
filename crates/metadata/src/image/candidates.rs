//! The replicas whose logs are compared if a partition has no eligible leader, and the rule that chooses one
//! (docs/design/durability.md#election-by-comparison).

use std::fmt;

use bytes::Bytes;
use ottla_protocol::messages::Message;
use ottla_protocol::messages::ottla_candidates::{OttlaCandidate, OttlaCandidates};
use ottla_protocol::types::{BrokerId, LeaderEpoch, Offset};

/// The state in which a broker has found a replica's files. A later variant is worse.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum LogCondition {
    /// Nothing suggests that a synced record is missing.
    #[default]
    Intact,
    /// The broker has restarted before it has reported. An earlier process may have erased the signs of a
    /// loss.
    Unverified,
    /// Synced records may be missing. For example, the log is missing, or its directory is a copy.
    Unknown,
    /// Synced records are missing.
    Lost,
}

impl LogCondition {
    /// Returns the number that stands for the condition in messages.
    #[must_use]
    pub const fn value(self) -> i8 {
        match self {
            Self::Intact => 0,
            Self::Unknown => 1,
            Self::Lost => 2,
            Self::Unverified => 3,
        }
    }

    /// Returns the condition for a number of [`Self::value`]. Any other number is [`Self::Unknown`].
    #[must_use]
    pub const fn from_value(value: i8) -> Self {
        match value {
            0 => Self::Intact,
            2 => Self::Lost,
            3 => Self::Unverified,
            _ => Self::Unknown,
        }
    }
}

/// The extent of a log, as its broker reports it while the partition has no leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogReport {
    /// The leader epoch of the last batch.
    pub last_epoch: LeaderEpoch,
    /// The log end offset, or the start of a corrupt range that may have no intact copy.
    pub end_offset: Offset,
    /// The offset below which the replica knows that all records are committed.
    pub high_watermark: Offset,
    /// `true` if the log has a hole or a corrupt range.
    pub has_holes: bool,
}

impl LogReport {
    /// Returns `true` if this log has committed records beyond the end of `other`.
    ///
    /// A log from before an unclean election can have a higher high watermark too, but has an older epoch.
    #[must_use]
    pub fn has_more_committed_than(&self, other: &Self) -> bool {
        self.high_watermark.min(self.end_offset) > other.end_offset && self.last_epoch >= other.last_epoch
    }
}

/// A replica that has left the ISR or the ELR only because it may have lost records, or one of
/// [`Candidates::others`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Candidate {
    /// Its broker.
    pub id: BrokerId,
    /// The worst condition that was reported. A second start no longer finds the signs of a loss.
    pub condition: LogCondition,
    /// The report of the broker's current process.
    pub report: Option<LogReport>,
}

impl fmt::Display for Candidate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let id = self.id;
        let Some(report) = self.report else { return write!(f, "broker {id} has not reported") };

        let LogReport { end_offset, last_epoch, .. } = report;
        let holes = if report.has_holes { ", with a hole" } else { "" };
        let loss = if self.condition == LogCondition::Lost { ", and has lost synced records" } else { "" };
        write!(f, "broker {id} ends at offset {end_offset} in leader epoch {last_epoch}{holes}{loss}")
    }
}

/// The candidates of a partition. They exist only while its ISR is too small to commit a record, so each had
/// every committed record before its own loss, if any.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Candidates {
    /// The candidates, in the order of the partition's replicas.
    pub members: Vec<Candidate>,
    /// The replicas that had left the ISR earlier, and have reported. They may lack committed records, but
    /// can prove that a candidate does. One without a report had proved that before its broker restarted.
    pub others: Vec<Candidate>,
    /// `true` if every in-sync replica synced a record before it was committed.
    pub was_synced: bool,
    /// `true` if the partition's record has the field, even without a replica in it. That shows the brokers
    /// that the controller takes their reports while the ISR is empty.
    pub takes_reports: bool,
}

/// The position of a log in the comparison. A higher one has every committed record of a lower one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    /// `false` if another replica knows of committed records beyond the end of this log.
    reaches_high_watermark: bool,
    last_epoch: LeaderEpoch,
    end_offset: Offset,
}

/// A log that takes part in the comparison.
#[derive(Clone, Copy)]
struct Ranked {
    id: BrokerId,
    condition: LogCondition,
    rank: Rank,
    has_holes: bool,
}

impl Ranked {
    fn is_undamaged(&self) -> bool {
        self.condition == LogCondition::Intact && !self.has_holes && self.rank.reaches_high_watermark
    }
}

impl Candidates {
    /// Returns the candidate on the broker `id`.
    #[must_use]
    pub fn get(&self, id: BrokerId) -> Option<&Candidate> {
        self.members.iter().find(|candidate| candidate.id == id)
    }

    /// Returns the candidates, and then [`Self::others`].
    pub fn with_others(&self) -> impl Iterator<Item = &Candidate> {
        self.members.iter().chain(&self.others)
    }

    /// Returns `true` if the replica on the broker `id` is a candidate, or has reported.
    #[must_use]
    pub fn lists(&self, id: BrokerId) -> bool {
        self.with_others().any(|replica| replica.id == id)
    }

    /// Returns the report of the replica on the broker `id`, which need not be a candidate.
    #[must_use]
    pub fn report_of(&self, id: BrokerId) -> Option<LogReport> {
        self.with_others().find(|replica| replica.id == id)?.report
    }

    /// Returns the other replicas that have more committed records than a candidate, or had before their
    /// restart.
    pub fn refuters(&self) -> impl Iterator<Item = &Candidate> {
        let reports = || self.members.iter().filter_map(|candidate| candidate.report);
        let refutes = move |own: LogReport| reports().any(|report| own.has_more_committed_than(&report));
        self.others.iter().filter(move |other| other.report.is_none_or(refutes))
    }

    /// Returns the best candidate if all have reported, or `None` if the election must wait. Requires an
    /// empty ELR.
    pub fn best_of_all(&self, can_lead: &dyn Fn(BrokerId) -> bool) -> Option<BrokerId> {
        if self.with_others().any(|replica| replica.report.is_none()) {
            return None;
        }

        // If one log has lost synced records and all others are in doubt, a replica that is no candidate may
        // have the most.
        let mut conditions = self.members.iter().map(|candidate| candidate.condition);
        let are_all_damaged = conditions.clone().all(|condition| condition >= LogCondition::Unknown);
        if are_all_damaged && conditions.any(|condition| condition == LogCondition::Lost) {
            return None;
        }

        let rank_max = self.ranked().map(|log| log.rank).max()?;
        best(self.ranked().filter(|log| log.rank == rank_max && can_lead(log.id)))
    }

    /// Returns the best candidate that is known to have every committed record, whatever those that are
    /// offline have.
    ///
    /// No crash undoes a synced commit. So an undamaged log is complete, and so is any log of a higher rank.
    pub fn best_complete(&self, can_lead: &dyn Fn(BrokerId) -> bool) -> Option<BrokerId> {
        // A disk that was rolled back looks undamaged, so a report that is on its way is worth the wait.
        let is_reporting = |candidate: &Candidate| candidate.report.is_none() && can_lead(candidate.id);
        let was_refuted = self.others.iter().any(|other| other.report.is_none());
        if !self.was_synced || was_refuted || self.members.iter().any(is_reporting) {
            return None;
        }

        let rank_min = self.ranked().filter(Ranked::is_undamaged).map(|log| log.rank).max()?;
        best(self.ranked().filter(|log| log.rank >= rank_min && can_lead(log.id)))
    }

    /// Returns `true` if the reports prove that the log of `id` has every committed record.
    ///
    /// That needs two undamaged logs, because a single one may be on a disk that was rolled back.
    #[must_use]
    pub fn is_proven_complete(&self, id: BrokerId) -> bool {
        let Some(own) = self.ranked().find(|log| log.id == id) else { return false };
        let witnesses = self.ranked().filter(|log| log.is_undamaged() && log.rank <= own.rank);
        self.was_synced && witnesses.count() >= 2
    }

    /// Returns the best of the replicas that have reported, for an election that accepts a loss. Returns
    /// `None` unless one of them has intact records, because any other replica may then have more.
    pub fn best_reported(&self, can_lead: &dyn Fn(BrokerId) -> bool) -> Option<BrokerId> {
        let has_records =
            |log: Ranked| log.condition <= LogCondition::Unverified && log.rank.end_offset > Offset::ZERO;
        let best_against = |is_rival: &dyn Fn(BrokerId) -> bool| {
            let available = || self.ranked_against(is_rival).filter(|log| can_lead(log.id));
            if available().any(has_records) { best(available()) } else { None }
        };

        // A candidate without intact records has no advantage, so all replicas then compete.
        best_against(can_lead).or_else(|| best_against(&|_| false))
    }

    fn ranked(&self) -> impl DoubleEndedIterator<Item = Ranked> {
        self.ranked_against(|_| true)
    }

    /// Returns the candidates that have reported, and any other replica that has more committed records than
    /// each of them that `is_rival`.
    fn ranked_against(&self, is_rival: impl Fn(BrokerId) -> bool) -> impl DoubleEndedIterator<Item = Ranked> {
        let reports = self.members.iter().filter_map(|candidate| candidate.report);
        let high_watermark = reports.map(|report| report.high_watermark).max().unwrap_or(Offset::ZERO);

        // Such a replica has missed the last commits, so it never counts as complete.
        let others = self.others.iter().filter_map(move |other| {
            let own = other.report?;
            let mut rivals = self.members.iter().filter(|it| is_rival(it.id)).filter_map(|it| it.report);
            let has_most = rivals.all(|report| own.has_more_committed_than(&report));
            has_most.then(|| Candidate { condition: other.condition.max(LogCondition::Unverified), ..*other })
        });

        self.members.iter().copied().chain(others).filter_map(move |Candidate { id, condition, report }| {
            let own @ LogReport { last_epoch, end_offset, has_holes, .. } = report?;
            let mut others = self.others.iter().filter_map(|other| other.report);
            let reaches_high_watermark =
                end_offset >= high_watermark && !others.any(|other| other.has_more_committed_than(&own));
            let rank = Rank { reaches_high_watermark, last_epoch, end_offset };
            Some(Ranked { id, condition, rank, has_holes })
        })
    }

    /// Returns the field `OttlaCandidates` of a record. It is empty for the default, and is then not written.
    #[must_use]
    pub fn to_field(&self) -> Bytes {
        if *self == Self::default() {
            return Bytes::new();
        }

        let member = |&Candidate { id, condition, report }: &Candidate| {
            let silent =
                OttlaCandidate { broker_id: id.0, condition: condition.value(), ..Default::default() };
            let Some(report) = report else { return silent };
            OttlaCandidate {
                last_epoch: report.last_epoch.0,
                end_offset: report.end_offset.0,
                high_watermark: report.high_watermark.0,
                has_holes: report.has_holes,
                ..silent
            }
        };
        let members = self.members.iter().map(member).collect();
        let others = self.others.iter().map(member).collect();
        OttlaCandidates { members, others, was_synced: self.was_synced }.to_vec(0).into()
    }

    /// Reads the result of [`Self::to_field`]. Anything else means no candidates, as in a record of Kafka.
    #[must_use]
    pub fn from_field(field: &[u8]) -> Self {
        let Ok(OttlaCandidates { members, others, was_synced }) = OttlaCandidates::from_bytes(field, 0)
        else {
            return Self::default();
        };

        let member = |member: &OttlaCandidate| Candidate {
            id: BrokerId(member.broker_id),
            condition: LogCondition::from_value(member.condition),
            report: (member.end_offset >= 0).then_some(LogReport {
                last_epoch: LeaderEpoch(member.last_epoch),
                end_offset: Offset(member.end_offset),
                high_watermark: Offset(member.high_watermark),
                has_holes: member.has_holes,
            }),
        };
        let [members, others] = [members, others].map(|list| list.iter().map(member).collect());
        Self { members, others, was_synced, takes_reports: true }
    }
}

/// Returns the highest rank. Among equals, a log without holes wins, and then the first replica.
fn best(ranked: impl DoubleEndedIterator<Item = Ranked>) -> Option<BrokerId> {
    // `max_by_key` returns the last of equal elements.
    ranked.rev().max_by_key(|it| (it.rank, !it.has_holes)).map(|it| it.id)
}
