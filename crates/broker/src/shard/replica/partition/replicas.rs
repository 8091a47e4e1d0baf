//! The replication state of a partition with several replicas.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use ottla_metadata::config::{BrokerConfig, NumberSet};
use ottla_metadata::features::{OTTLA_VERSION, OTTLA_VERSION_UNCOUNTED_ADDING};
use ottla_metadata::image::{MetadataImage, PartitionRegistration};
use ottla_protocol::error::ErrorCode;
use ottla_protocol::time::Monotonic;
use ottla_protocol::types::{BrokerEpoch, BrokerId, Offset};
use ottla_replication::partition::leader::{FollowerFetch, Leader, LeaderSetup};
use ottla_replication::partition::{Assignment, IsrChange};

use crate::config::source::EffectiveTopicConfig;
use crate::request::ConnectionId;
use crate::shard::context::Followers;
use crate::shard::purgatory::DelayedOperationId;

/// The offsets of the leader's own log.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LeaderLog {
    /// The offset below which the partition's records are deleted.
    pub start: Offset,
    /// The log end offset.
    pub end: Offset,
    /// The recovery point, if only synced records may be committed.
    pub synced_end: Option<Offset>,
}

impl LeaderLog {
    /// Returns the high watermark of a partition without other replicas.
    pub fn committed_alone(self) -> Offset {
        self.synced_end.map_or(self.end, |synced| synced.clamp(self.start, self.end))
    }
}

/// The last fetch of a follower.
#[derive(Clone, Copy, Debug)]
struct LastFetch {
    follower: BrokerId,
    connection: ConnectionId,
    /// The time at which the leader handled the fetch. It may have waited in the socket for any time before.
    handled_at: Monotonic,
    /// A time after which the follower is known to have sent this fetch or an earlier one.
    sent_after: Option<Monotonic>,
}

/// The assignment and the leader state of a replicated partition. A partition with one replica has none.
#[derive(Debug)]
pub(crate) struct Replicas {
    /// The id of this broker.
    local: BrokerId,
    assignment: Assignment,
    /// The partition's `min.insync.replicas`.
    isr_size_min: usize,
    /// `replica.lag.time.max.ms`.
    lag_max: Duration,
    /// The other replicas whose brokers are active, and so may be in sync, each with its broker epoch.
    active: Vec<(BrokerId, BrokerEpoch)>,
    /// The target of the reassignment in progress, or empty.
    target: Vec<BrokerId>,
    /// The replicas that the reassignment adds.
    adding: Vec<BrokerId>,
    /// The followers that stay out of the ISR unless it needs them.
    slow: Vec<BrokerId>,
    /// The leader state, if this broker leads and the log is open.
    leader: Option<Leader>,
    /// The last fetch of each follower.
    last_fetches: Vec<LastFetch>,
    /// Followers' fetches that wait for records.
    pub waiters: Vec<DelayedOperationId>,
    /// The log end offset at the last check of `waiters`.
    pub waiters_seen: Offset,
    /// Whether a reassignment is in progress that begins or ends with a single replica.
    pub has_sole_replica: bool,
}

impl Followers for Replicas {
    fn has_any_in_sync(&self) -> bool {
        self.in_sync_followers().next().is_some()
    }

    fn has_fetch_sent_after(&self, time: Monotonic) -> bool {
        let mut recent = self.last_fetches.iter().filter(|last| last.sent_after >= Some(time));
        recent.any(|last| self.in_sync_followers().any(|id| id == last.follower))
    }

    fn are_silent_for(&self, duration: Duration, now: Monotonic) -> bool {
        self.leading().is_some_and(|leader| leader.is_isolated_for(duration, now))
    }
}

impl Replicas {
    /// Creates the replication state of a partition, or returns `None` if this broker has the only replica.
    pub fn of(
        registration: &PartitionRegistration,
        image: &MetadataImage,
        topic_config: &EffectiveTopicConfig,
        config: &BrokerConfig,
    ) -> Option<Box<Self>> {
        if registration.replicas.len() < 2 {
            return None;
        }

        let is_target =
            |id: &BrokerId| registration.is_reassigning() && !registration.removing_replicas.contains(id);

        // The reassignment begins with the replicas that it does not add, and ends with those that it does
        // not remove. `has_sole_replica` is set if fewer than two are left in either case.
        let changing_count = registration.adding_replicas.len().max(registration.removing_replicas.len());
        let mut replicas = Self {
            local: config.node.id,
            assignment: Assignment {
                leader_epoch: registration.leader_epoch,
                partition_epoch: registration.partition_epoch,
                replicas: registration.replicas.clone(),
                adding: uncounted_replicas(registration, image),
                isr: registration.isr.clone(),
            },
            isr_size_min: topic_config.min_isr.of_partition(registration),
            lag_max: lag_max(config),
            active: Vec::new(),
            target: registration.replicas.iter().copied().filter(is_target).collect(),
            adding: registration.adding_replicas.clone(),
            slow: Vec::new(),
            leader: None,
            last_fetches: Vec::new(),
            waiters: Vec::new(),
            waiters_seen: Offset::ZERO,
            has_sole_replica: registration.replicas.len() < changing_count + 2,
        };

        replicas.active = replicas.find_active(image);
        replicas.slow = replicas.find_slow(config);
        Some(Box::new(replicas))
    }

    /// Returns `true` if the broker has a replica that is not being added.
    pub fn is_established(&self, id: BrokerId) -> bool {
        self.assignment.replicas.contains(&id) && !self.adding.contains(&id)
    }

    /// Returns the number of replicas, including those that are being added or removed.
    pub fn count(&self) -> usize {
        self.assignment.replicas.len()
    }

    /// Returns the followers that `ottla.maintenance.slow.brokers` lists.
    fn find_slow(&self, config: &BrokerConfig) -> Vec<BrokerId> {
        let listed = NumberSet::parse(&config.balancer.slow_brokers);
        let others = self.assignment.replicas.iter().copied().filter(|id| *id != self.local);
        // A reassignment may need all of its target in the ISR to complete.
        others.filter(|id| listed.contains(id.0) && !self.target.contains(id)).collect()
    }

    /// Applies `ottla.maintenance.slow.brokers`. Returns `true` if the slow followers have changed.
    pub fn update_slow_followers(&mut self, config: &BrokerConfig) -> bool {
        let slow = self.find_slow(config);
        let has_changed = slow != self.slow;
        self.slow = slow;
        self.update_followers();
        has_changed
    }

    /// Returns the other replicas whose brokers are active in `image`, each with its broker epoch.
    fn find_active(&self, image: &MetadataImage) -> Vec<(BrokerId, BrokerEpoch)> {
        let others = self.assignment.replicas.iter().filter(|id| **id != self.local);
        let registered = others.filter_map(|id| image.cluster.broker(*id));
        registered.filter(|broker| broker.is_active()).map(|broker| (broker.id, broker.epoch)).collect()
    }

    /// Returns the id of this broker.
    pub fn local(&self) -> BrokerId {
        self.local
    }

    /// Carries over the previous state. The leader state is kept unless the leader epoch has changed.
    pub fn succeed(&mut self, before: Option<Box<Self>>, now: Monotonic) {
        let Some(before) = before else { return };
        self.waiters = before.waiters;
        self.waiters_seen = before.waiters_seen;

        if before.assignment.leader_epoch == self.assignment.leader_epoch {
            self.leader = before.leader;
            self.last_fetches = before.last_fetches;
            if let Some(leader) = &mut self.leader {
                leader.on_assignment(self.assignment.clone(), now);
            }
            self.update_followers();
        }
    }

    /// Passes the slow followers, and the broker epochs of the active ones, to the leader state.
    fn update_followers(&mut self) {
        let Some(leader) = &mut self.leader else { return };
        leader.set_slow_followers(self.slow.clone());
        for id in &self.assignment.replicas {
            let active = self.active.iter().find(|(active, _)| active == id);
            leader.set_active_epoch(*id, active.map(|(_, epoch)| *epoch));
        }
    }

    /// Applies registrations, unregistrations and fencing of brokers.
    pub fn brokers_changed(&mut self, image: &MetadataImage) {
        self.active = self.find_active(image);
        self.update_followers();
    }

    /// Applies changed configs.
    pub fn configured(
        &mut self,
        topic_config: &Arc<EffectiveTopicConfig>,
        config: &BrokerConfig,
        now: Monotonic,
    ) {
        let established_count = self.assignment.replicas.len().saturating_sub(self.adding.len());
        self.isr_size_min = topic_config.min_isr.with_replicas(established_count);
        self.lag_max = lag_max(config);
        if let Some(leader) = &mut self.leader {
            leader.set_config(self.isr_size_min, self.lag_max, now);
        }
    }

    /// Creates the leader state for this log, unless it exists. Returns the high watermark.
    pub fn become_leader(&mut self, log: LeaderLog, high_watermark: Offset, now: Monotonic) -> Offset {
        if self.leader.is_none() {
            let setup = LeaderSetup {
                local: self.local,
                assignment: self.assignment.clone(),
                isr_size_min: self.isr_size_min,
                lag_max: self.lag_max,
                log_end: log.end,
                high_watermark,
                synced_end: log.synced_end,
            };
            self.leader.insert(Leader::new(setup, now)).set_log_start(log.start);
            self.update_followers();
        }

        self.leader.as_ref().map_or(high_watermark, Leader::high_watermark)
    }

    /// Drops the leader state.
    pub fn resign(&mut self) {
        self.leader = None;
    }

    /// Returns the leader state, if this broker leads and the log is open.
    pub fn leading(&self) -> Option<&Leader> {
        self.leader.as_ref()
    }

    /// Like [`Self::leading`], but mutable.
    pub fn leading_mut(&mut self) -> Option<&mut Leader> {
        self.leader.as_mut()
    }

    /// Passes the log's current offsets to the leader. Returns the high watermark.
    pub fn appended(&mut self, log: LeaderLog, now: Monotonic) -> Option<Offset> {
        let leader = self.leader.as_mut()?;
        leader.set_log_start(log.start);
        leader.set_synced_end(log.synced_end);
        leader.on_append(log.end, now);
        Some(leader.high_watermark())
    }

    /// Handles a follower's fetch on this connection. Errors: `NOT_LEADER_OR_FOLLOWER`.
    pub fn fetched(
        &mut self,
        fetch: &FollowerFetch,
        connection: ConnectionId,
        now: Monotonic,
    ) -> Result<(), ErrorCode> {
        self.leader.as_mut().ok_or(ErrorCode::NOT_LEADER_OR_FOLLOWER)?.on_follower_fetch(fetch, now)?;

        let follower = fetch.broker;
        let Some(last) = self.last_fetches.iter_mut().find(|last| last.follower == follower) else {
            self.last_fetches.push(LastFetch { follower, connection, handled_at: now, sent_after: None });
            return Ok(());
        };

        // On one connection, a follower sends a fetch only after the response to the previous one. So this
        // fetch was sent after the leader had handled that one. A fetch on a new connection proves nothing: a
        // follower reconnects after each timeout, so several of its fetches may have waited for a paused
        // leader.
        if last.connection == connection {
            last.sent_after = Some(last.handled_at);
        }
        last.connection = connection;
        last.handled_at = now;
        Ok(())
    }

    /// Returns the ISR without this broker.
    pub fn in_sync_followers(&self) -> impl Iterator<Item = BrokerId> + '_ {
        let isr = self.leader.as_ref().map_or(self.assignment.isr.as_slice(), Leader::isr);
        isr.iter().copied().filter(|id| *id != self.local)
    }

    /// Handles connections that are `closed`. Returns `true` if a follower's last fetch used one.
    pub fn disconnected(&mut self, closed: &BTreeSet<ConnectionId>, now: Monotonic) -> bool {
        let Some(leader) = &mut self.leader else { return false };

        let mut is_any = false;
        for last in self.last_fetches.iter().filter(|last| closed.contains(&last.connection)) {
            leader.on_follower_disconnected(last.follower, now);
            is_any = true;
        }

        is_any
    }

    /// Returns `true` if the ISR is large enough for writes with acks=all.
    pub fn are_enough(&self) -> bool {
        let Assignment { replicas, adding, isr, .. } = &self.assignment;
        let replication_factor = replicas.len().saturating_sub(adding.len()).max(1);
        match &self.leader {
            Some(leader) => leader.has_enough_replicas(),
            None => isr.len() >= self.isr_size_min.min(replication_factor),
        }
    }

    /// Returns the next ISR change to send to the controller.
    pub fn poll_change(&mut self) -> Option<IsrChange> {
        self.leader.as_mut()?.poll_isr_change()
    }

    /// Returns `true` if there is an unsent ISR change.
    pub fn wants_change(&self) -> bool {
        self.leader.as_ref().is_some_and(Leader::has_unsent_isr_change)
    }
}

fn lag_max(config: &BrokerConfig) -> Duration {
    Duration::from_millis(u64::try_from(config.replication.lag_ms_max).unwrap_or(0))
}

/// Returns the adding replicas that do not count toward the required ISR.
///
/// A controller that runs Kafka may count them, and so may one that a rolling upgrade has not reached yet. It
/// would then keep a replica in the ELR, and could elect it, while this leader commits records without it. So
/// they count as long as such a controller is registered.
fn uncounted_replicas(registration: &PartitionRegistration, image: &MetadataImage) -> Vec<BrokerId> {
    let mut controllers = image.cluster.controllers.values();
    let are_all_current = controllers.all(|controller| {
        controller
            .features
            .get(OTTLA_VERSION)
            .is_some_and(|levels| levels.max >= OTTLA_VERSION_UNCOUNTED_ADDING)
    });

    if are_all_current { registration.adding_replicas.clone() } else { Vec::new() }
}
