//! The leader's view of its followers: how far each has come, who is in sync, and up to where records are committed.
//!
//! A record is committed when it is on every replica that may be in sync; below `min.insync.replicas` none is (KIP-966).
//! Source: Kafka `Partition`, `Replica`.

use std::time::Duration;

use ottla_protocol::error::ErrorCode;
use ottla_protocol::planted::{Bug, has_bug};
use ottla_protocol::time::Monotonic;
use ottla_protocol::types::{BrokerEpoch, BrokerId, LeaderEpoch, Offset};

use super::isr::InSyncReplicas;
use super::{Assignment, IsrChange};

/// How long a follower whose connection has closed may be silent before the leader goes on without it.
pub const RECONNECT_PATIENCE: Duration = Duration::from_millis(300);

/// What a reign begins with.
#[derive(Clone, Debug)]
pub struct LeaderSetup {
    /// This broker.
    pub local: BrokerId,
    /// What the controller has decided.
    pub assignment: Assignment,
    /// `min.insync.replicas`.
    pub isr_size_min: usize,
    /// `replica.lag.time.max.ms`.
    pub lag_max: Duration,
    /// Where the log ends: the first offset of this reign.
    pub log_end: Offset,
    /// The last high watermark that this replica knew.
    pub high_watermark: Offset,
    /// See [`Leader::set_synced_end`].
    pub synced_end: Option<Offset>,
}

/// What a follower's fetch tells of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FollowerFetch {
    /// The follower.
    pub broker: BrokerId,
    /// The registration in which it fetches; unknown from older brokers.
    pub broker_epoch: BrokerEpoch,
    /// Its log ends here, and is a prefix of the leader's: whoever hosts the leader has compared their epochs.
    pub offset: Offset,
    /// Where its log begins.
    pub log_start: Offset,
}

/// One of the other replicas.
#[derive(Clone, Debug)]
struct Follower {
    id: BrokerId,
    /// Its log end; unknown until it has fetched in this reign.
    log_end: Offset,
    log_start: Offset,
    /// When it fetched last, and where the leader's log ended then.
    last_fetch: (Monotonic, Offset),
    /// When it last had everything; `None` if that was before this reign and it is not in sync.
    caught_up_at: Option<Monotonic>,
    /// The registration in which it fetched last.
    fetched_in: Option<BrokerEpoch>,
    /// Its registration, if it may be in sync: neither fenced nor shutting down.
    active_epoch: Option<BrokerEpoch>,
    /// Its connection has closed, and it has not fetched since.
    gone_at: Option<Monotonic>,
}

impl Follower {
    fn new(id: BrokerId, caught_up_at: Option<Monotonic>) -> Self {
        Self {
            id,
            log_end: Offset::UNKNOWN,
            log_start: Offset::UNKNOWN,
            last_fetch: (Monotonic(0), Offset::UNKNOWN),
            caught_up_at,
            fetched_in: None,
            active_epoch: None,
            gone_at: None,
        }
    }

    /// Whether it has everything, or had a short while ago.
    fn is_caught_up(&self, log_end: Offset, lag_max: Duration, now: Monotonic) -> bool {
        self.log_end == log_end || self.caught_up_at.is_some_and(|at| now.since(at) <= lag_max)
    }

    fn is_gone(&self, now: Monotonic) -> bool {
        self.gone_at.is_some_and(|at| now.since(at) >= RECONNECT_PATIENCE)
    }

    /// Whether the controller would take it into the in-sync replicas: it fetches in its present registration (KIP-903).
    fn is_eligible(&self) -> bool {
        if has_bug(Bug::ForgetFence) {
            return self.fetched_in.is_some();
        }
        let (Some(fetched_in), Some(active)) = (self.fetched_in, self.active_epoch) else { return false };
        fetched_in == BrokerEpoch::UNKNOWN || fetched_in == active
    }
}

/// One reign over a partition with several replicas.
#[derive(Clone, Debug)]
pub struct Leader {
    local: BrokerId,
    leader_epoch: LeaderEpoch,
    partition_epoch: i32,
    isr_size_min: usize,
    lag_max: Duration,
    /// First offset of this reign.
    epoch_start: Offset,
    log_start: Offset,
    log_end: Offset,
    /// Upper bound of the high watermark, if records must be on this broker's disk to be committed.
    synced_end: Option<Offset>,
    /// Offset below which every record is on every in-sync replica. Invariant: `high_watermark <= log_end`; never goes back.
    high_watermark: Offset,
    followers: Vec<Follower>,
    isr: InSyncReplicas,
}

impl Leader {
    /// Begins a reign.
    #[must_use]
    pub fn new(setup: LeaderSetup, now: Monotonic) -> Self {
        let LeaderSetup { local, assignment, isr_size_min, lag_max, log_end, high_watermark, synced_end } =
            setup;
        assert!(high_watermark <= log_end, "high watermark {high_watermark} above log end {log_end}");
        let others = assignment.replicas.iter().filter(|id| **id != local);
        let followers =
            others.map(|id| Follower::new(*id, assignment.isr.contains(id).then_some(now))).collect();
        let mut leader = Self {
            local,
            leader_epoch: assignment.leader_epoch,
            partition_epoch: assignment.partition_epoch,
            isr_size_min,
            lag_max,
            epoch_start: log_end,
            log_start: Offset::ZERO,
            log_end,
            synced_end,
            high_watermark,
            followers,
            isr: InSyncReplicas::new(assignment.isr),
        };
        leader.advance(now);
        leader
    }

    /// Offset below which every record is committed.
    #[must_use]
    pub const fn high_watermark(&self) -> Offset {
        self.high_watermark
    }

    /// Whether this reign has committed something, or everything of the former ones: until then the end of what is committed
    /// is not known, only that it is not below the high watermark.
    #[must_use]
    pub fn knows_committed_end(&self) -> bool {
        self.high_watermark >= self.epoch_start
    }

    /// Whether a write with acks=all may be taken. Source: Kafka `Partition.appendRecordsToLeader`.
    #[must_use]
    pub fn has_enough_replicas(&self) -> bool {
        self.isr.committed().len() >= self.needed()
    }

    /// `min.insync.replicas`, or all replicas if there are not so many.
    fn needed(&self) -> usize {
        self.isr_size_min.min(self.followers.len() + 1)
    }

    /// The in-sync replicas as the controller knows them.
    #[must_use]
    pub fn isr(&self) -> &[BrokerId] {
        self.isr.committed()
    }

    /// The replicas that the controller could have made the leader instead: all that may be in sync.
    pub fn rivals(&self) -> impl Iterator<Item = BrokerId> + '_ {
        self.followers.iter().map(|follower| follower.id).filter(|id| self.isr.may_contain(*id))
    }

    /// The lowest log start of the replicas that are alive: what all of them have deleted.
    /// Source: Kafka `Partition.lowWatermarkIfLeader`.
    #[must_use]
    pub fn low_watermark(&self, log_start: Offset) -> Offset {
        let counts = |it: &&Follower| it.active_epoch.is_some() || self.isr.may_contain(it.id);
        let alive = self.followers.iter().filter(counts);
        alive.map(|follower| follower.log_start).min().map_or(log_start, |lowest| lowest.min(log_start))
    }

    /// In-sync replicas other than the leader that have everything from their log start up to `offset`, with their log ends.
    /// Source: Kafka `ReplicaManager.findPreferredReadReplica` (KIP-392).
    pub fn readable_at(&self, offset: Offset) -> impl Iterator<Item = (BrokerId, Offset)> + '_ {
        let in_sync = self.followers.iter().filter(|follower| self.isr.committed().contains(&follower.id));
        let holds =
            in_sync.filter(move |follower| follower.log_start <= offset && offset <= follower.log_end);
        holds.map(|follower| (follower.id, follower.log_end))
    }

    /// Sets the offset up to which the leader's log is synced, or `None` if the topic commits unsynced records.
    /// Takes effect with the next call of [`Self::appended`].
    pub fn set_synced_end(&mut self, synced_end: Option<Offset>) {
        self.synced_end = synced_end;
    }

    /// Sets the leader's log start offset. A follower joins the ISR only once it has deleted as much.
    pub fn set_log_start(&mut self, log_start: Offset) {
        self.log_start = log_start;
    }

    /// Records were appended.
    pub fn appended(&mut self, log_end: Offset, now: Monotonic) {
        assert!(log_end >= self.log_end, "a leader's log went back: {} -> {log_end}", self.log_end);
        self.log_end = log_end;
        self.advance(now);
    }

    /// A follower fetches at `at`. The same fetch may be told again later.
    ///
    /// Errors: it is no replica, or a later life of it has fetched (`NOT_LEADER_OR_FOLLOWER`): nothing changes.
    /// Source: Kafka `Partition.updateFollowerFetchState`, `Replica.updateFetchStateOrThrow`.
    pub fn fetched(&mut self, fetch: &FollowerFetch, at: Monotonic) -> Result<(), ErrorCode> {
        let leader_end = self.log_end;
        let follower = self.followers.iter_mut().find(|follower| follower.id == fetch.broker);
        let follower = follower.ok_or(ErrorCode::NOT_LEADER_OR_FOLLOWER)?;
        if fetch.broker_epoch != BrokerEpoch::UNKNOWN
            && follower.fetched_in.is_some_and(|epoch| epoch > fetch.broker_epoch)
        {
            return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
        }
        let (last_at, last_end) = follower.last_fetch;
        if fetch.offset >= leader_end {
            follower.caught_up_at = follower.caught_up_at.max(Some(at));
        } else if last_end != Offset::UNKNOWN && fetch.offset >= last_end {
            follower.caught_up_at = follower.caught_up_at.max(Some(last_at));
        }
        follower.last_fetch = (at, leader_end);
        follower.log_end = fetch.offset.min(leader_end);
        follower.log_start = fetch.log_start;
        follower.fetched_in = Some(fetch.broker_epoch);
        follower.gone_at = None;
        self.maybe_expand(fetch.broker);
        self.advance(at);
        Ok(())
    }

    /// Takes a follower into the in-sync replicas that has everything committed, and this reign's first offset.
    /// Source: Kafka `Partition.maybeExpandIsr`.
    fn maybe_expand(&mut self, id: BrokerId) {
        if self.isr.is_changing() || self.isr.committed().contains(&id) {
            return;
        }
        let least = self.high_watermark.max(self.epoch_start);
        // As the next leader, a follower that has missed a DeleteRecords would serve the deleted records again.
        let has_deleted = |it: &Follower| it.log_start >= self.log_start || it.log_start == Offset::UNKNOWN;
        let joins = |it: &Follower| it.id == id && it.log_end >= least && has_deleted(it) && it.is_eligible();
        if self.followers.iter().any(joins) {
            let mut members = self.isr.committed().to_vec();
            members.push(id);
            self.propose(members);
        }
    }

    /// Proposes other in-sync replicas, each in the life in which it has fetched: one that restarts has to prove anew what it has.
    fn propose(&mut self, members: Vec<BrokerId>) {
        let epoch_of = |id: BrokerId| {
            let follower = self.followers.iter().find(|follower| follower.id == id);
            follower.and_then(|follower| follower.fetched_in).unwrap_or(BrokerEpoch::UNKNOWN)
        };
        self.isr.propose(members.into_iter().map(|id| (id, epoch_of(id))).collect());
    }

    /// Looks for followers that are in sync no longer. Call every half of `replica.lag.time.max.ms`, and when
    /// [`RECONNECT_PATIENCE`] has passed since [`Self::disconnected`].
    /// Source: Kafka `Partition.maybeShrinkIsr`.
    pub fn check_lag(&mut self, now: Monotonic) {
        if !self.isr.is_changing() {
            let lags = |id: &BrokerId| {
                self.follower(*id).is_some_and(|it| !it.is_caught_up(self.log_end, self.lag_max, now))
            };
            let members = |out: &dyn Fn(&BrokerId) -> bool| -> Vec<BrokerId> {
                self.isr.committed().iter().filter(|id| !out(id)).copied().collect()
            };
            let in_time = members(&lags);
            let is_gone = |id: &BrokerId| self.follower(*id).is_some_and(|it| it.is_gone(now));
            let here = members(&|id| lags(id) || is_gone(id));
            // Whoever has gone may be back soon: that is worth no refused write.
            self.propose(if here.len() >= self.needed() { here } else { in_time });
        }
        self.advance(now);
    }

    /// A follower's connection has closed. If it does not fetch soon, it is not waited for as long as one that is slow.
    pub fn disconnected(&mut self, id: BrokerId, now: Monotonic) {
        if let Some(follower) = self.followers.iter_mut().find(|follower| follower.id == id) {
            follower.gone_at = Some(now);
        }
    }

    /// Notes how a broker is registered: `None` if it is not, or is fenced, or shuts down.
    pub fn registered(&mut self, id: BrokerId, active_epoch: Option<BrokerEpoch>) {
        if let Some(follower) = self.followers.iter_mut().find(|follower| follower.id == id) {
            follower.active_epoch = active_epoch;
        }
    }

    /// `min.insync.replicas` or `replica.lag.time.max.ms` is another.
    pub fn configured(&mut self, isr_size_min: usize, lag_max: Duration, now: Monotonic) {
        (self.isr_size_min, self.lag_max) = (isr_size_min, lag_max);
        self.advance(now);
    }

    /// The controller has decided, be it on this leader's wish. What is older than what is known changes nothing.
    pub fn assigned(&mut self, assignment: Assignment, now: Monotonic) {
        assert_eq!(assignment.leader_epoch, self.leader_epoch, "another epoch is another reign");
        if assignment.partition_epoch <= self.partition_epoch {
            return;
        }
        self.partition_epoch = assignment.partition_epoch;
        self.followers.retain(|follower| assignment.replicas.contains(&follower.id));
        for id in assignment.replicas.iter().filter(|id| **id != self.local) {
            if self.follower(*id).is_none() {
                self.followers.push(Follower::new(*id, None));
            }
        }
        for follower in self.followers.iter_mut().filter(|follower| assignment.isr.contains(&follower.id)) {
            follower.caught_up_at = follower.caught_up_at.or(Some(now));
        }
        self.isr.commit(assignment.isr);
        self.advance(now);
    }

    /// The controller has taken the change that was asked for, or found it done already.
    /// Source: Kafka `Partition.handleAlterPartitionUpdate`.
    pub fn accepted(&mut self, partition_epoch: i32, isr: Vec<BrokerId>, now: Monotonic) {
        // The cluster's state may have told of it, and of later changes, before.
        if partition_epoch >= self.partition_epoch {
            self.partition_epoch = partition_epoch;
            self.isr.commit(isr);
            self.advance(now);
        }
    }

    /// The next change to ask the controller for, each once. Its answer comes by [`Self::accepted`] or [`Self::refused`].
    pub fn poll_change(&mut self) -> Option<IsrChange> {
        let isr = self.isr.take_wanted()?.to_vec();
        Some(IsrChange { leader_epoch: self.leader_epoch, partition_epoch: self.partition_epoch, isr })
    }

    /// Whether [`Self::poll_change`] has something.
    #[must_use]
    pub fn wants_change(&self) -> bool {
        self.isr.has_wanted()
    }

    /// The controller has not taken the change, or nobody knows: until it is certain, both states count.
    /// Source: Kafka `Partition.handleAlterPartitionError`.
    pub fn refused(&mut self, error: ErrorCode, now: Monotonic) {
        match error {
            // It was decided, and not taken.
            ErrorCode::INELIGIBLE_REPLICA
            | ErrorCode::OPERATION_NOT_ATTEMPTED
            | ErrorCode::INVALID_REQUEST => {
                self.isr.withdraw();
            }
            // The controller knows more than this leader, which will hear of it.
            ErrorCode::INVALID_UPDATE_VERSION
            | ErrorCode::FENCED_LEADER_EPOCH
            | ErrorCode::NEW_LEADER_ELECTED
            | ErrorCode::UNKNOWN_TOPIC_ID
            | ErrorCode::UNKNOWN_TOPIC_OR_PARTITION => self.isr.outdated(),
            _ => self.isr.ask_again(),
        }
        self.advance(now);
    }

    fn follower(&self, id: BrokerId) -> Option<&Follower> {
        self.followers.iter().find(|follower| follower.id == id)
    }

    /// Raises the high watermark to what every replica has that may be in sync, or is about to be.
    /// Source: Kafka `Partition.maybeIncrementLeaderHW`.
    fn advance(&mut self, now: Monotonic) {
        if !self.has_enough_replicas() {
            return;
        }
        let mut committed = self.synced_end.map_or(self.log_end, |synced| synced.min(self.log_end));
        for follower in &self.followers {
            // Waiting for a follower that has caught up lets it join; without that it would never reach a busy leader.
            let counts = || {
                self.isr.may_contain(follower.id)
                    || (follower.is_eligible()
                        && !follower.is_gone(now)
                        && follower.is_caught_up(self.log_end, self.lag_max, now))
            };
            if follower.log_end < committed && counts() {
                committed = follower.log_end;
            }
        }
        if has_bug(Bug::HighWatermarkTooFar) {
            committed = Offset(committed.0 + 1).min(self.log_end);
        }
        self.high_watermark = self.high_watermark.max(committed);
    }
}
