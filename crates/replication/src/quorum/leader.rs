//! The Leader role: replica progress, the high watermark and check-quorum.
//!
//! The commit rule: a record is committed once a majority of the voters (which may include the leader) has
//! synced both it and a record of the leader's own epoch. Without the second condition, a record of an
//! earlier epoch could count as committed and still be overwritten by a later leader that never had it
//! (Ongaro, figure 3.7). The leader commits nothing before its own leadership is durable, because for a sole
//! voter no other replica would remember the epoch.
//!
//! Check-quorum: a leader resigns if no majority has fetched from it for 1.5 times the fetch timeout, because
//! the other voters may have elected a successor that it cannot reach. Source: KIP-595; Kafka `LeaderState`.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::time::Duration;

use ottla_protocol::collect::CollectTree;
use ottla_protocol::messages::begin_quorum_epoch_request::{
    BeginQuorumEpochRequest, LeaderEndpoint, PartitionData, TopicData,
};
use ottla_protocol::time::{Monotonic, Now, Timestamp};
use ottla_protocol::types::{BrokerId, LeaderEpoch, Offset};

use super::config::{QuorumLimits, QuorumReplicaConfig};
use super::control::ControlRecord;
use super::fetch::DelayedFetches;
use super::liveness::{Confirmation, token_of};
use super::role::State;
use super::rpc::{METADATA_PARTITION, METADATA_TOPIC};
use super::voter_change::VoterChanges;
use super::voters::{ReplicaKey, VoterEndpoint, VoterSet};
use super::{Effect, Fault, Quorum};

/// Time without a fetch after which the leader forgets an observer. Source: Kafka
/// `LeaderState.OBSERVER_SESSION_TIMEOUT_MS`.
const OBSERVER_SESSION_TIMEOUT: Duration = Duration::from_secs(300);
/// Maximum number of tracked observers. Observers are brokers and future controllers, so there are thousands
/// at most.
const OBSERVERS_MAX: usize = 10_000;

/// The replication progress of one replica, as tracked by the leader.
#[derive(Clone, Debug)]
pub(super) struct Progress {
    pub(super) key: ReplicaKey,
    /// The replica's synced log end offset, validated as a prefix of the leader's log. `None` before its
    /// first fetch.
    pub(super) end_offset: Option<Offset>,
    pub(super) last_fetch: Option<Now>,
    /// The last time at which the replica had all of the leader's records, for DescribeQuorum and for
    /// admitting a new voter.
    pub(super) last_caught_up: Option<Timestamp>,
    confirmation: Confirmation,
    /// The leader's log end offset at the replica's last fetch.
    end_offset_at_last_fetch: Offset,
}

impl Progress {
    fn new(key: ReplicaKey) -> Self {
        Self {
            key,
            end_offset: None,
            last_fetch: None,
            last_caught_up: None,
            confirmation: Confirmation::default(),
            end_offset_at_last_fetch: Offset::ZERO,
        }
    }

    fn is_alive(&self, now: Now) -> bool {
        self.last_fetch.is_some_and(|at| now.mono.since(at.mono) < OBSERVER_SESSION_TIMEOUT)
    }

    /// Records a fetch at offset `from`. Source: Kafka `ReplicaState.updateFollowerState`.
    fn on_fetch(&mut self, from: Offset, leader_end: Offset, now: Now) {
        // Under constant appends, a replica may never fetch at the current log end. So it also counts as
        // caught up, as of its previous fetch, if it now has all that the leader had then.
        if from >= leader_end {
            self.last_caught_up = self.last_caught_up.max(Some(now.wall));
        } else if self.end_offset_at_last_fetch > Offset::ZERO && from >= self.end_offset_at_last_fetch {
            self.last_caught_up = self.last_caught_up.max(self.last_fetch.map(|at| at.wall));
        }

        self.end_offset_at_last_fetch = leader_end;
        self.last_fetch = Some(now);
        self.end_offset = Some(from);
    }
}

/// The state of a leader.
#[derive(Debug)]
pub(super) struct Leader {
    local: ReplicaKey,
    /// Offset of the epoch's first record.
    pub(super) epoch_start_offset: Offset,
    /// The start of the election that this leader has won.
    candidate_since: Monotonic,
    /// Sequence number of the election state that records this leadership.
    pub(super) election_sequence: u64,
    /// The voters of the latest voter set in the log. They include this leader, unless it is being removed.
    voters: BTreeMap<BrokerId, Progress>,
    pub(super) observers: BTreeMap<ReplicaKey, Progress>,
    /// The high watermark that this leader reports. `None` until it has committed a record of its own epoch.
    high_watermark: Option<Offset>,
    /// Voters that have fetched since `check_quorum_deadline` was last set.
    fetched: BTreeSet<BrokerId>,
    /// The time at which the leader resigns, unless a majority has fetched by then.
    check_quorum_deadline: Monotonic,
    /// The time of the next check for voters that need BeginQuorumEpoch.
    begin_quorum_epoch_at: Monotonic,
    pub(super) delayed_fetches: DelayedFetches,
    pub(super) voter_changes: VoterChanges,
    /// Under `kraft.version` 0: the voters, with the directories, endpoints and versions that they have
    /// reported. An upgrade to version 1 writes this set to the log.
    pub(super) in_memory_voters: Option<VoterSet>,
}

impl Leader {
    pub(super) fn new(
        local: ReplicaKey,
        voters: &VoterSet,
        in_memory_voters: Option<VoterSet>,
        epoch_start_offset: Offset,
        candidate_since: Monotonic,
        limits: &QuorumLimits,
        now: Now,
    ) -> Self {
        let voters = voters.voters().map(|voter| (voter.key.id, Progress::new(voter.key)));
        Self {
            local,
            epoch_start_offset,
            candidate_since,
            election_sequence: 0,
            voters: voters.collect_map(),
            observers: BTreeMap::new(),
            high_watermark: None,
            fetched: BTreeSet::new(),
            check_quorum_deadline: now.mono + limits.check_quorum_timeout(),
            begin_quorum_epoch_at: now.mono,
            delayed_fetches: DelayedFetches::default(),
            voter_changes: VoterChanges::default(),
            in_memory_voters,
        }
    }

    pub(super) fn high_watermark(&self) -> Option<Offset> {
        self.high_watermark
    }

    pub(super) fn voters(&self) -> impl Iterator<Item = &Progress> {
        self.voters.values()
    }

    /// Returns the observers whose session has not expired.
    pub(super) fn observers(&self, now: Now) -> impl Iterator<Item = &Progress> {
        self.observers.values().filter(move |observer| observer.is_alive(now))
    }

    pub(super) fn observer(&self, key: ReplicaKey) -> Option<&Progress> {
        self.observers.get(&key)
    }

    /// Returns the other voters by descending log end offset. Source: Kafka
    /// `nonLeaderVotersByDescendingFetchOffset`.
    pub(super) fn voters_by_end_offset(&self) -> Vec<ReplicaKey> {
        let mut others: Vec<_> =
            self.voters.values().filter(|voter| !voter.key.matches(self.local)).collect();
        others.sort_by_key(|voter| (Reverse(voter.end_offset), voter.key));
        others.into_iter().map(|voter| voter.key).collect()
    }

    /// Returns a time before which no other leader was elected.
    pub(super) fn confirmed_at(&self, now: Monotonic) -> Monotonic {
        let time_of =
            |voter: &Progress| if voter.key.matches(self.local) { now } else { voter.confirmation.at() };
        let mut times: Vec<_> = self.voters().map(time_of).collect();

        // In descending order, a majority was still in this epoch at the time in the middle. Before any token
        // has returned, the votes prove as much for the start of the election.
        times.sort_unstable_by(|one, other| other.cmp(one));
        times.get(times.len() / 2).map_or(self.candidate_since, |at| self.candidate_since.max(*at))
    }

    /// Handles the session id of a fetch in this leader's epoch. Returns `true` if the sender is a voter.
    pub(super) fn on_token(&mut self, replica: ReplicaKey, token: i32, now: Now) -> bool {
        let Some(voter) = self.voter_mut(replica) else { return false };
        voter.confirmation.on_token(token, now.mono);
        true
    }

    /// Returns the token for a fetch response to `replica`.
    pub(super) fn issue_token(&mut self, replica: ReplicaKey, now: Now) -> i32 {
        if let Some(voter) = self.voter_mut(replica) {
            voter.confirmation.on_response(now.mono);
        }
        token_of(now.mono)
    }

    fn voter_mut(&mut self, key: ReplicaKey) -> Option<&mut Progress> {
        self.voters.get_mut(&key.id).filter(|voter| voter.key.matches(key))
    }

    /// Returns the progress of a voter or an observer, and starts to track an unknown observer. Returns
    /// `None` if there are too many observers for that.
    fn progress_mut(&mut self, key: ReplicaKey) -> Option<&mut Progress> {
        if self.voters.get(&key.id).is_some_and(|voter| voter.key.matches(key)) {
            return self.voters.get_mut(&key.id);
        }

        if !self.observers.contains_key(&key) && self.observers.len() >= OBSERVERS_MAX {
            return None;
        }
        Some(self.observers.entry(key).or_insert_with(|| Progress::new(key)))
    }

    fn expire_observers(&mut self, now: Now) {
        self.observers.retain(|_, observer| observer.is_alive(now));
    }

    /// Applies a new voter set. A promoted observer keeps its progress. Source: Kafka
    /// `updateVoterAndObserverStates`.
    fn set_voters(&mut self, voters: &VoterSet) {
        let mut former = std::mem::take(&mut self.voters);
        for voter in voters.voters() {
            let was_voter = former.get(&voter.key.id).is_some_and(|former| former.key.matches(voter.key));
            let known =
                if was_voter { former.remove(&voter.key.id) } else { self.observers.remove(&voter.key) };
            let mut progress = known.unwrap_or_else(|| Progress::new(voter.key));
            progress.key = voter.key;
            self.voters.insert(voter.key.id, progress);
        }

        // A removed voter continues as an observer, and no longer counts for check-quorum.
        for (_, removed) in former {
            self.fetched.remove(&removed.key.id);
            self.observers.entry(removed.key).or_insert(removed);
        }
    }

    fn leads_as_voter(&self) -> bool {
        self.voters.get(&self.local.id).is_some_and(|voter| voter.key.matches(self.local))
    }

    fn is_sole_voter(&self) -> bool {
        self.voters.len() == 1 && self.leads_as_voter()
    }

    /// Records that a voter follows this leader, and resets the check-quorum timer once a majority does.
    /// Source: Kafka `updateCheckQuorumForFollowingVoter`.
    pub(super) fn update_check_quorum(&mut self, key: ReplicaKey, limits: &QuorumLimits, now: Now) {
        if self.voters.get(&key.id).is_some_and(|voter| voter.key.matches(key)) {
            self.fetched.insert(key.id);
        }

        // A leader that is a voter counts toward the majority without fetching.
        let majority = self.voters.len() / 2 + 1;
        let needed = if self.leads_as_voter() { majority - 1 } else { majority };
        if self.fetched.len() >= needed {
            self.fetched.clear();
            self.check_quorum_deadline = now.mono + limits.check_quorum_timeout();
        }
    }

    /// Records the leader's own synced offset. It counts toward the majority only while the leader is a
    /// voter.
    fn set_local_end_offset(&mut self, synced: Offset) {
        if self.leads_as_voter()
            && let Some(own) = self.voters.get_mut(&self.local.id)
        {
            own.end_offset = own.end_offset.max(Some(synced));
        }
    }

    /// Returns the highest offset that a majority of the voters has synced.
    fn majority_offset(&self) -> Option<Offset> {
        // In descending order, a majority has at least the offset in the middle. For example, with the ends
        // 9, 7, 4 and 2, three of the four voters have offset 4.
        let mut ends: Vec<_> = self.voters.values().map(|voter| voter.end_offset).collect();
        ends.sort_by_key(|end| Reverse(*end));
        ends.get(ends.len() / 2).copied().flatten()
    }
}

impl Quorum {
    /// Handles records that the host has appended for this leader.
    pub(super) fn on_appended(
        &mut self,
        epoch: LeaderEpoch,
        offsets: RangeInclusive<Offset>,
        control: &[ControlRecord],
        now: Now,
    ) {
        assert_eq!(epoch, self.election.epoch, "append in an epoch other than the current one");

        let (base_offset, last_offset) = offsets.into_inner();
        self.log.append(base_offset, last_offset, epoch);
        for (record, index) in control.iter().zip(0..) {
            self.membership.add(base_offset.plus(index), record);
        }

        // A new voter set takes effect at once, so its own record is committed by a majority of the new
        // voters.
        if let State::Leader(leader) = &mut self.state {
            if control.iter().any(|record| matches!(record, ControlRecord::Voters(_))) {
                leader.voter_changes.on_record_appended(last_offset);
                leader.in_memory_voters = None;
                leader.set_voters(self.membership.voters());
            }
            self.maybe_advance_high_watermark(now);
        }
    }

    /// Handles a valid fetch at offset `from`, which means that the replica has synced everything before it.
    pub(super) fn on_replica_progress(&mut self, replica: ReplicaKey, from: Offset, now: Now) {
        planted_bug_hook!(self.faulty_on_replica_progress(replica, from, now));

        let leader_end = self.log.end_offset();
        let State::Leader(leader) = &mut self.state else { return };

        leader.expire_observers(now);
        if let Some(progress) = leader.progress_mut(replica) {
            progress.on_fetch(from, leader_end, now);
        }

        leader.update_check_quorum(replica, &self.config.limits, now);
        self.maybe_advance_high_watermark(now);
    }

    /// The commit rule: returns the offset that a majority has synced, if it includes a record of the
    /// leader's epoch.
    fn commit_offset(&self) -> Option<Offset> {
        let State::Leader(leader) = &self.state else { return None };
        planted_bug_hook!(self.faulty_commit_offset(leader));
        leader.majority_offset().filter(|offset| *offset > leader.epoch_start_offset)
    }

    /// Applies the commit rule after one of its inputs has changed. Source: Kafka
    /// `LeaderState.maybeUpdateHighWatermark`.
    pub(super) fn maybe_advance_high_watermark(&mut self, now: Now) {
        let State::Leader(leader) = &mut self.state else { return };

        // If a sole voter forgot its epoch in a crash, no other replica would remember it.
        let is_leadership_durable = leader.election_sequence <= self.outbox.persisted_sequence();
        if !is_leadership_durable {
            return;
        }

        leader.set_local_end_offset(self.log.synced_offset());
        let Some(offset) = self.commit_offset() else { return };
        let State::Leader(leader) = &mut self.state else { return };
        if leader.high_watermark >= Some(offset) {
            return;
        }

        // An elected leader has all committed records, and its own epoch starts after them. A lower offset
        // therefore means that committed records were lost.
        if let Some(high_watermark) = self.high_watermark
            && high_watermark > offset
        {
            let fault =
                Fault::LeaderBehindHighWatermark { epoch: self.election.epoch, offset, high_watermark };
            return self.outbox.push(Effect::Halt(fault));
        }

        leader.high_watermark = Some(offset);
        self.lost_records.on_caught_up();
        self.advance_high_watermark(offset);
        self.on_committed(offset, now);
    }

    /// Returns the time at which the leader resigns unless a majority has fetched. Only a sole voter is
    /// exempt.
    fn check_quorum_deadline(&self, leader: &Leader) -> Monotonic {
        planted_bug_hook!(self.faulty_check_quorum_deadline());
        if leader.is_sole_voter() { Monotonic::NEVER } else { leader.check_quorum_deadline }
    }

    /// Resigns if the node stops or has lost its majority, and otherwise runs the leader's timers. Returns
    /// the time of the next poll.
    pub(super) fn poll_leader(&mut self, now: Now) -> Monotonic {
        let State::Leader(leader) = &self.state else { return Monotonic::NEVER };
        let check_quorum = self.check_quorum_deadline(leader);
        if self.is_shutting_down || check_quorum <= now.mono {
            self.resign(now);
            return now.mono;
        }

        let voter_change = self.poll_voter_change(now);
        let begin = self.poll_begin_quorum_epoch(now);
        let delayed_fetches = self.poll_delayed_fetches(now);
        check_quorum.min(voter_change).min(begin).min(delayed_fetches)
    }

    /// Sends BeginQuorumEpoch to the voters that have not fetched recently. Source: Kafka
    /// `maybeSendBeginQuorumEpochRequests`.
    fn poll_begin_quorum_epoch(&mut self, now: Now) -> Monotonic {
        let period = self.config.limits.begin_quorum_epoch_period();
        let State::Leader(leader) = &self.state else { return Monotonic::NEVER };
        if leader.is_sole_voter() {
            return Monotonic::NEVER;
        }
        if now.mono < leader.begin_quorum_epoch_at {
            return leader.begin_quorum_epoch_at;
        }

        let is_silent =
            |progress: &&Progress| progress.last_fetch.is_none_or(|at| now.mono.since(at.mono) >= period);
        let local = self.config.local.key.id;
        let others = leader.voters.values().filter(|voter| voter.key.id != local);
        let silent: Vec<_> = others.filter(is_silent).map(|voter| voter.key).collect();

        // A voter that is busy or backing off is skipped until the next period.
        for voter in silent {
            let Some(to) = self.voter_destination(voter.id) else { continue };
            if let Ok(correlation_id) = self.connections.begin(voter.id, now.mono) {
                let request = begin_quorum_epoch_request(&self.config, self.election.epoch, voter);
                self.send(to, correlation_id, request.into());
            }
        }

        let State::Leader(leader) = &mut self.state else { return Monotonic::NEVER };
        leader.begin_quorum_epoch_at = now.mono + period;
        leader.begin_quorum_epoch_at
    }
}

fn begin_quorum_epoch_request(
    config: &QuorumReplicaConfig,
    epoch: LeaderEpoch,
    voter: ReplicaKey,
) -> BeginQuorumEpochRequest {
    let partition = PartitionData {
        partition_index: METADATA_PARTITION,
        voter_directory_id: voter.directory_to_wire(),
        leader_id: config.local.key.id.0,
        leader_epoch: epoch.0,
    };
    let endpoint = |at: &VoterEndpoint| LeaderEndpoint {
        name: at.listener.clone(),
        host: at.host.clone(),
        port: at.port,
    };

    BeginQuorumEpochRequest {
        cluster_id: Some(config.cluster_id.clone()),
        voter_id: voter.id.0,
        topics: vec![TopicData { topic_name: METADATA_TOPIC.into(), partitions: vec![partition] }],
        leader_endpoints: config.local.endpoints.iter().map(endpoint).collect(),
    }
}
