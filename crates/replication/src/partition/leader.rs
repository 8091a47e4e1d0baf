//! The partition leader's state: follower progress, ISR changes and the high watermark.
//!
//! A record is committed when every replica in the maximal ISR has it. While the ISR is smaller than
//! `min.insync.replicas`, nothing is committed (KIP-966).
//! Source: Kafka `Partition`, `Replica`.

mod planted;

use std::time::Duration;

use ottla_protocol::error::ErrorCode;
use ottla_protocol::time::Monotonic;
use ottla_protocol::types::{BrokerEpoch, BrokerId, LeaderEpoch, Offset};

use super::delay::ReplicationDelay;
use super::isr::InSyncReplicas;
use super::{Assignment, IsrChange};

/// Time after a follower's connection closes within which it must fetch again, or the leader continues
/// without it.
pub const RECONNECT_TIMEOUT: Duration = Duration::from_millis(300);

/// The initial state for a leader epoch.
#[derive(Clone, Debug)]
pub struct LeaderSetup {
    /// The id of this broker, which is the leader.
    pub local: BrokerId,
    /// The partition's registration.
    pub assignment: Assignment,
    /// `min.insync.replicas`.
    pub isr_size_min: usize,
    /// `replica.lag.time.max.ms`.
    pub lag_max: Duration,
    /// The log end offset, which becomes the first offset of this leader epoch.
    pub log_end: Offset,
    /// The last high watermark that this replica knew.
    pub high_watermark: Offset,
    /// See [`Leader::set_synced_end`].
    pub synced_end: Option<Offset>,
}

/// The follower state that a fetch request reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FollowerFetch {
    /// The broker id of the follower.
    pub broker: BrokerId,
    /// The follower's broker epoch. Older brokers send `UNKNOWN`.
    pub broker_epoch: BrokerEpoch,
    /// The follower's log end offset. The host has already checked that its log is a prefix of the leader's.
    pub offset: Offset,
    /// The follower's log start offset.
    pub log_start: Offset,
}

/// The leader's record of one follower.
#[derive(Clone, Debug)]
struct Follower {
    id: BrokerId,
    /// The follower's log end offset. `UNKNOWN` until its first fetch in this leader epoch.
    log_end: Offset,
    /// The follower's log start offset. `UNKNOWN` until its first fetch in this leader epoch.
    log_start: Offset,
    /// Time of the last fetch.
    last_fetch_at: Monotonic,
    /// The leader's log end offset at `last_fetch_at`. `UNKNOWN` until the first fetch in this leader epoch.
    leader_end_at_last_fetch: Offset,
    /// The last time the follower was caught up. `None` if it is out of sync and has not caught up in this
    /// leader epoch.
    caught_up_at: Option<Monotonic>,
    /// The broker epoch of the last fetch.
    fetch_broker_epoch: Option<BrokerEpoch>,
    /// The registered broker epoch, or `None` if the broker is unregistered, fenced or shutting down.
    active_epoch: Option<BrokerEpoch>,
    /// Time at which the follower's connection closed, if it has not fetched since.
    disconnected_at: Option<Monotonic>,
    delay: ReplicationDelay,
}

impl Follower {
    fn new(id: BrokerId, caught_up_at: Option<Monotonic>) -> Self {
        Self {
            id,
            log_end: Offset::UNKNOWN,
            log_start: Offset::UNKNOWN,
            last_fetch_at: Monotonic(0),
            leader_end_at_last_fetch: Offset::UNKNOWN,
            caught_up_at,
            fetch_broker_epoch: None,
            active_epoch: None,
            disconnected_at: None,
            delay: ReplicationDelay::default(),
        }
    }

    /// Returns `true` if the follower is at the log end, or was caught up within `lag_max`.
    fn is_caught_up(&self, log_end: Offset, lag_max: Duration, now: Monotonic) -> bool {
        self.log_end == log_end || self.caught_up_at.is_some_and(|at| now.since(at) <= lag_max)
    }

    /// Returns `true` if the follower's connection closed at least [`RECONNECT_TIMEOUT`] ago, and it has not
    /// fetched since.
    fn is_disconnected(&self, now: Monotonic) -> bool {
        self.disconnected_at.is_some_and(|at| now.since(at) >= RECONNECT_TIMEOUT)
    }

    /// Returns `true` if the controller would admit the follower to the ISR: it fetches with its current
    /// broker epoch (KIP-903).
    fn is_eligible(&self) -> bool {
        planted_bug_hook!(self.faulty_is_eligible());
        let (Some(fetch_broker_epoch), Some(active)) = (self.fetch_broker_epoch, self.active_epoch) else {
            return false;
        };
        fetch_broker_epoch == BrokerEpoch::UNKNOWN || fetch_broker_epoch == active
    }
}

/// The leader of a replicated partition, for one leader epoch.
#[derive(Clone, Debug)]
pub struct Leader {
    local: BrokerId,
    leader_epoch: LeaderEpoch,
    partition_epoch: i32,
    isr_size_min: usize,
    lag_max: Duration,
    /// First offset of this leader epoch.
    epoch_start: Offset,
    log_start: Offset,
    log_end: Offset,
    /// Upper bound of the high watermark, if records must be on this broker's disk to be committed.
    synced_end: Option<Offset>,
    /// Offset below which every record is on every in-sync replica. Never decreases. Invariant:
    /// `high_watermark <= log_end`.
    high_watermark: Offset,
    followers: Vec<Follower>,
    /// See [`Self::set_slow_followers`].
    slow_followers: Vec<BrokerId>,
    /// The replicas that a reassignment is adding. The list is cleared as soon as the reassignment may have
    /// completed, so that [`Self::effective_min_isr`] is never too low.
    adding: Vec<BrokerId>,
    isr: InSyncReplicas,
}

impl Leader {
    /// Starts a leader epoch.
    #[must_use]
    pub fn new(setup: LeaderSetup, now: Monotonic) -> Self {
        let LeaderSetup { local, assignment, isr_size_min, lag_max, log_end, high_watermark, synced_end } =
            setup;
        assert!(high_watermark <= log_end, "high watermark {high_watermark} above log end {log_end}");

        // The members of the ISR count as caught up now, so each has `lag_max` to send its first fetch.
        let others = assignment.replicas.iter().filter(|id| **id != local);
        let followers = others
            .map(|id| {
                let caught_up_at = if assignment.isr.contains(id) { Some(now) } else { None };
                Follower::new(*id, caught_up_at)
            })
            .collect();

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
            slow_followers: Vec::new(),
            adding: assignment.adding,
            isr: InSyncReplicas::new(assignment.isr),
        };

        leader.maybe_advance_high_watermark(now);
        leader
    }

    /// Returns the offset below which every record is committed.
    #[must_use]
    pub const fn high_watermark(&self) -> Offset {
        self.high_watermark
    }

    /// Returns `true` if the high watermark has reached the start of this leader epoch. Until then it is only
    /// a lower bound of what earlier leaders committed.
    #[must_use]
    pub fn is_high_watermark_current(&self) -> bool {
        self.high_watermark >= self.epoch_start
    }

    /// Returns `true` if the ISR is large enough to accept a write with `acks=all`. Source: Kafka
    /// `Partition.appendRecordsToLeader`.
    #[must_use]
    pub fn has_enough_replicas(&self) -> bool {
        self.isr.committed().len() >= self.effective_min_isr()
    }

    /// Returns `min.insync.replicas`, capped at the number of replicas that are not being added.
    ///
    /// The controller keeps an ELR while the ISR is smaller than its own value, and relies on nothing being
    /// committed meanwhile. So this value must never be below the controller's.
    fn effective_min_isr(&self) -> usize {
        let replication_factor = (self.followers.len() + 1).saturating_sub(self.adding.len());
        self.isr_size_min.min(replication_factor.max(1))
    }

    /// Returns the ISR that the controller has committed.
    #[must_use]
    pub fn isr(&self) -> &[BrokerId] {
        self.isr.committed()
    }

    /// Returns the followers that the controller could have elected instead of this leader: those in the
    /// maximal ISR.
    pub fn electable_replicas(&self) -> impl Iterator<Item = BrokerId> + '_ {
        self.followers.iter().map(|follower| follower.id).filter(|id| self.isr.may_contain(*id))
    }

    /// Returns the delay of each in-sync follower that has had records to copy in this leader epoch.
    #[must_use]
    pub fn follower_delays(&self) -> Box<[(BrokerId, ReplicationDelay)]> {
        let in_sync = self.followers.iter().filter(|follower| self.isr.committed().contains(&follower.id));
        let measured = in_sync.filter(|follower| follower.delay != ReplicationDelay::default());
        measured.map(|follower| (follower.id, follower.delay)).collect()
    }

    /// Returns `true` if the ISR has followers, and none of them has fetched for `time`.
    #[must_use]
    pub fn is_isolated_for(&self, time: Duration, now: Monotonic) -> bool {
        let in_sync = self.followers.iter().filter(|follower| self.isr.committed().contains(&follower.id));
        let last_contact = in_sync
            .map(|follower| follower.last_fetch_at.max(follower.caught_up_at.unwrap_or(Monotonic(0))))
            .max();
        last_contact.is_some_and(|at| now.since(at) >= time)
    }

    /// Returns the lowest log start offset of the live replicas. All of them have deleted the records below
    /// it.
    /// Source: Kafka `Partition.lowWatermarkIfLeader`.
    #[must_use]
    pub fn low_watermark(&self, log_start: Offset) -> Offset {
        let is_live =
            |follower: &&Follower| follower.active_epoch.is_some() || self.isr.may_contain(follower.id);
        let alive = self.followers.iter().filter(is_live);
        alive.map(|follower| follower.log_start).min().map_or(log_start, |lowest| lowest.min(log_start))
    }

    /// Returns the in-sync followers whose log contains `offset`, with their log end offsets.
    /// Source: Kafka `ReplicaManager.findPreferredReadReplica` (KIP-392).
    pub fn readable_at(&self, offset: Offset) -> impl Iterator<Item = (BrokerId, Offset)> + '_ {
        let in_sync = self.followers.iter().filter(|follower| self.isr.committed().contains(&follower.id));
        let holds =
            in_sync.filter(move |follower| follower.log_start <= offset && offset <= follower.log_end);
        holds.map(|follower| (follower.id, follower.log_end))
    }

    /// Returns `true` if the follower `id` is active, and has fetched the records before `offset` in this
    /// leader epoch.
    #[must_use]
    pub fn has_fetched_up_to(&self, id: BrokerId, offset: Offset) -> bool {
        let follower = self.followers.iter().find(|follower| follower.id == id);
        follower.is_some_and(|follower| follower.active_epoch.is_some() && follower.log_end >= offset)
    }

    /// Sets the offset up to which the leader's log is synced, or `None` if the topic commits unsynced
    /// records. Takes effect with the next call of [`Self::on_append`].
    pub fn set_synced_end(&mut self, synced_end: Option<Offset>) {
        self.synced_end = synced_end;
    }

    /// Sets the leader's log start offset. A follower joins the ISR only once it has deleted as much.
    pub fn set_log_start(&mut self, log_start: Offset) {
        self.log_start = log_start;
    }

    /// Handles an append that moved the log end offset to `log_end`.
    pub fn on_append(&mut self, log_end: Offset, now: Monotonic) {
        assert!(log_end >= self.log_end, "log end offset decreased: {} -> {log_end}", self.log_end);
        if log_end > self.log_end {
            for follower in &mut self.followers {
                follower.delay.maybe_start(log_end, now);
            }
        }

        self.log_end = log_end;
        self.maybe_advance_high_watermark(now);
    }

    /// Handles a follower fetch that arrived at `at`. The same fetch may be reported again later.
    ///
    /// Errors: `NOT_LEADER_OR_FOLLOWER` if the broker is not a replica, or has already fetched with a higher
    /// broker epoch. The state is then unchanged.
    /// Source: Kafka `Partition.updateFollowerFetchState`, `Replica.updateFetchStateOrThrow`.
    pub fn on_follower_fetch(&mut self, fetch: &FollowerFetch, at: Monotonic) -> Result<(), ErrorCode> {
        let leader_end = self.log_end;
        let follower = self.followers.iter_mut().find(|follower| follower.id == fetch.broker);
        let follower = follower.ok_or(ErrorCode::NOT_LEADER_OR_FOLLOWER)?;

        if fetch.broker_epoch != BrokerEpoch::UNKNOWN
            && follower.fetch_broker_epoch.is_some_and(|epoch| epoch > fetch.broker_epoch)
        {
            return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
        }

        // Under constant appends, a follower may never fetch at the current log end. So it also counts as
        // caught up, as of its previous fetch, if it now has all that the leader had then. For example, if
        // the log ended at 10 during the previous fetch and ends at 15 now, a fetch at 10 is enough.
        let previous_end = follower.leader_end_at_last_fetch;
        if fetch.offset >= leader_end {
            follower.caught_up_at = follower.caught_up_at.max(Some(at));
        } else if previous_end != Offset::UNKNOWN && fetch.offset >= previous_end {
            follower.caught_up_at = follower.caught_up_at.max(Some(follower.last_fetch_at));
        }

        follower.last_fetch_at = at;
        follower.leader_end_at_last_fetch = leader_end;
        follower.delay.on_fetch(fetch.offset, leader_end, at);

        // If the follower's broker epoch is newer than the one in this leader's metadata, the follower has
        // restarted, and this leader's ISR is outdated. The follower has left the ISR, and perhaps the ELR
        // too, so records that it copies now would not survive an election. They must not advance the high
        // watermark.
        let has_left_isr = self.isr.may_contain(fetch.broker)
            && follower.active_epoch.is_some_and(|epoch| epoch < fetch.broker_epoch);
        let log_end_max = if has_left_isr { follower.log_end } else { leader_end };
        follower.log_end = fetch.offset.min(log_end_max);
        follower.log_start = fetch.log_start;
        follower.fetch_broker_epoch = Some(fetch.broker_epoch);
        follower.disconnected_at = None;

        self.maybe_expand_isr(fetch.broker);
        if self.isr.committed().iter().any(|id| self.is_excluded(*id, self.isr.committed())) {
            self.maybe_shrink_isr(at);
        }
        self.maybe_advance_high_watermark(at);

        Ok(())
    }

    /// Proposes adding a follower to the ISR once it has reached the high watermark and the start of this
    /// leader epoch.
    /// Source: Kafka `Partition.maybeExpandIsr`.
    fn maybe_expand_isr(&mut self, id: BrokerId) {
        if self.isr.is_changing() || self.isr.committed().contains(&id) {
            return;
        }

        let required_offset = self.high_watermark.max(self.epoch_start);

        // As the next leader, a follower that has missed a DeleteRecords would serve the deleted records
        // again.
        let has_deleted = |follower: &Follower| {
            follower.log_start >= self.log_start || follower.log_start == Offset::UNKNOWN
        };
        let joins = |follower: &Follower| {
            follower.id == id
                && follower.log_end >= required_offset
                && has_deleted(follower)
                && follower.is_eligible()
        };

        if self.followers.iter().any(joins) && !self.is_excluded(id, self.isr.committed()) {
            let mut members = self.isr.committed().to_vec();
            members.push(id);
            self.propose(members);
        }
    }

    /// Proposes a new ISR. Each member carries the broker epoch of its last fetch, so a follower that has
    /// restarted must catch up again.
    fn propose(&mut self, members: Vec<BrokerId>) {
        let epoch_of = |id: BrokerId| {
            let follower = self.followers.iter().find(|follower| follower.id == id);
            follower.and_then(|follower| follower.fetch_broker_epoch).unwrap_or(BrokerEpoch::UNKNOWN)
        };
        self.isr.propose(members.into_iter().map(|id| (id, epoch_of(id))).collect());
    }

    /// Proposes removing lagging, disconnected and slow followers from the ISR. Call it every half
    /// `replica.lag.time.max.ms`, and [`RECONNECT_TIMEOUT`] after [`Self::on_follower_disconnected`].
    /// Source: Kafka `Partition.maybeShrinkIsr`.
    pub fn maybe_shrink_isr(&mut self, now: Monotonic) {
        if !self.isr.is_changing() {
            let members = self.shrunk_isr(now);
            self.propose(members);
        }

        self.maybe_advance_high_watermark(now);
    }

    /// Returns the committed ISR without the followers that should leave it.
    fn shrunk_isr(&self, now: Monotonic) -> Vec<BrokerId> {
        let is_lagging = |id: BrokerId| {
            self.follower(id).is_some_and(|follower| !follower.is_caught_up(self.log_end, self.lag_max, now))
        };
        let without_lagging: Vec<BrokerId> =
            self.isr.committed().iter().copied().filter(|id| !is_lagging(*id)).collect();

        let is_disconnected =
            |id: BrokerId| self.follower(id).is_some_and(|follower| follower.is_disconnected(now));
        let mut connected: Vec<BrokerId> =
            without_lagging.iter().copied().filter(|id| !is_disconnected(*id)).collect();

        // Slow followers leave one at a time, because each removal may make the ISR need the next one.
        while let Some(index) = connected.iter().position(|id| self.is_excluded(*id, &connected)) {
            connected.remove(index);
        }

        // A disconnected follower may return soon, so keep it if removing it would make `acks=all` writes
        // fail.
        if connected.len() >= self.effective_min_isr() { connected } else { without_lagging }
    }

    /// Handles the closing of a follower's connection. Unless it fetches again within [`RECONNECT_TIMEOUT`],
    /// it can be removed from the ISR sooner than a slow follower.
    pub fn on_follower_disconnected(&mut self, id: BrokerId, now: Monotonic) {
        if let Some(follower) = self.followers.iter_mut().find(|follower| follower.id == id) {
            follower.disconnected_at = Some(now);
        }
    }

    /// Sets a follower's registered broker epoch: `None` if the broker is unregistered, fenced or shutting
    /// down.
    pub fn set_active_epoch(&mut self, id: BrokerId, active_epoch: Option<BrokerEpoch>) {
        if let Some(follower) = self.followers.iter_mut().find(|follower| follower.id == id) {
            follower.active_epoch = active_epoch;
        }
    }

    /// Sets the followers that an operator has declared slow. They keep fetching, but are in the ISR only
    /// while it needs them. Takes effect with the next fetch or [`Self::maybe_shrink_isr`].
    pub fn set_slow_followers(&mut self, ids: Vec<BrokerId>) {
        assert!(!ids.contains(&self.local), "the leader stays in the ISR");
        self.slow_followers = ids;
    }

    /// Returns `true` if `id` is a slow follower, and `isr` is large enough without it.
    fn is_excluded(&self, id: BrokerId, isr: &[BrokerId]) -> bool {
        // At least two other members must remain, so that the partition survives the loss of its leader even
        // if `min.insync.replicas` is 1. A replica that is being added does not count, because its
        // reassignment may be canceled.
        let others = isr.iter().filter(|member| **member != id && !self.adding.contains(member));
        self.slow_followers.contains(&id) && others.count() >= self.effective_min_isr().max(2)
    }

    /// Applies new values of `min.insync.replicas` and `replica.lag.time.max.ms`.
    pub fn set_config(&mut self, isr_size_min: usize, lag_max: Duration, now: Monotonic) {
        self.isr_size_min = isr_size_min;
        self.lag_max = lag_max;
        self.maybe_advance_high_watermark(now);
    }

    /// Applies a partition change from the metadata log, which may result from this leader's own proposal. A
    /// change with a stale partition epoch is ignored.
    pub fn on_assignment(&mut self, assignment: Assignment, now: Monotonic) {
        assert_eq!(assignment.leader_epoch, self.leader_epoch, "a new leader epoch needs a new Leader");
        if assignment.partition_epoch < self.partition_epoch {
            return;
        }

        // An AlterPartition response may have delivered this change, but without the adding replicas.
        self.adding = assignment.adding;
        if assignment.partition_epoch == self.partition_epoch {
            return;
        }

        self.partition_epoch = assignment.partition_epoch;
        self.followers.retain(|follower| assignment.replicas.contains(&follower.id));
        for id in assignment.replicas.iter().filter(|id| **id != self.local) {
            if self.follower(*id).is_none() {
                self.followers.push(Follower::new(*id, None));
            }
        }

        // A member of the ISR that has not caught up in this leader epoch gets `lag_max` from now.
        for follower in self.followers.iter_mut().filter(|follower| assignment.isr.contains(&follower.id)) {
            follower.caught_up_at.get_or_insert(now);
        }

        self.isr.commit(assignment.isr);
        self.maybe_advance_high_watermark(now);
    }

    /// Handles a successful AlterPartition response: the controller has applied the change, now or earlier.
    /// Source: Kafka `Partition.handleAlterPartitionUpdate`.
    pub fn on_alter_partition_success(&mut self, partition_epoch: i32, isr: Vec<BrokerId>, now: Monotonic) {
        // The change may have completed the reassignment, which only the metadata log will show.
        if partition_epoch > self.partition_epoch && self.adding.iter().all(|id| isr.contains(id)) {
            self.adding.clear();
        }

        // The metadata log may already have delivered this change and later ones.
        if partition_epoch >= self.partition_epoch {
            self.partition_epoch = partition_epoch;
            self.isr.commit(isr);
            self.maybe_advance_high_watermark(now);
        }
    }

    /// Returns the next ISR change to send to the controller, once. Report the response with
    /// [`Self::on_alter_partition_success`] or [`Self::on_alter_partition_error`].
    pub fn poll_isr_change(&mut self) -> Option<IsrChange> {
        let isr = self.isr.take_unsent()?.to_vec();
        Some(IsrChange { leader_epoch: self.leader_epoch, partition_epoch: self.partition_epoch, isr })
    }

    /// Returns `true` if [`Self::poll_isr_change`] has a change to return.
    #[must_use]
    pub fn has_unsent_isr_change(&self) -> bool {
        self.isr.has_unsent()
    }

    /// Handles a failed AlterPartition request. While its outcome is unknown, both the old and the proposed
    /// ISR count.
    /// Source: Kafka `Partition.handleAlterPartitionError`.
    pub fn on_alter_partition_error(&mut self, error: ErrorCode, now: Monotonic) {
        match error {
            // The controller definitely did not apply the change.
            ErrorCode::INELIGIBLE_REPLICA
            | ErrorCode::OPERATION_NOT_ATTEMPTED
            | ErrorCode::INVALID_REQUEST => {
                self.isr.withdraw();
            }
            // The controller has a newer state, which will arrive through the metadata log.
            ErrorCode::INVALID_UPDATE_VERSION
            | ErrorCode::FENCED_LEADER_EPOCH
            | ErrorCode::NEW_LEADER_ELECTED
            | ErrorCode::UNKNOWN_TOPIC_ID
            | ErrorCode::UNKNOWN_TOPIC_OR_PARTITION => self.isr.mark_outdated(),
            _ => self.isr.retry(),
        }

        self.maybe_advance_high_watermark(now);
    }

    fn follower(&self, id: BrokerId) -> Option<&Follower> {
        self.followers.iter().find(|follower| follower.id == id)
    }

    /// Advances the high watermark to the lowest log end offset among the replicas that are in sync or about
    /// to join.
    /// Source: Kafka `Partition.maybeIncrementLeaderHW`.
    fn maybe_advance_high_watermark(&mut self, now: Monotonic) {
        if !self.has_enough_replicas() {
            return;
        }

        let mut committed = self.synced_end.map_or(self.log_end, |synced| synced.min(self.log_end));
        for follower in &self.followers {
            debug_assert_ne!(follower.id, self.local, "the leader is not its own follower");
            debug_assert!(follower.log_end <= self.log_end, "a follower's log is a prefix of the leader's");

            // Also wait for a caught-up follower outside the ISR. Otherwise it could never reach the high
            // watermark of a busy leader.
            let is_awaited = || {
                self.isr.may_contain(follower.id)
                    || (follower.is_eligible()
                        && !self.is_excluded(follower.id, self.isr.committed())
                        && !follower.is_disconnected(now)
                        && follower.is_caught_up(self.log_end, self.lag_max, now))
            };
            if follower.log_end < committed && is_awaited() {
                committed = follower.log_end;
            }
        }

        planted_bug_hook!(self.faulty_commit(committed));
        self.high_watermark = self.high_watermark.max(committed);
        debug_assert!(self.high_watermark <= self.log_end, "the leader has every committed record");
    }
}
