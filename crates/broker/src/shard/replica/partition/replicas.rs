//! A partition's other replicas, as the broker sees them that leads it or follows.

use std::sync::Arc;
use std::time::Duration;

use ottla_metadata::config::BrokerConfig;
use ottla_metadata::image::{MetadataImage, PartitionRegistration};
use ottla_protocol::error::ErrorCode;
use ottla_protocol::time::Monotonic;
use ottla_protocol::types::{BrokerEpoch, BrokerId, Offset};
use ottla_replication::partition::leader::{FollowerFetch, Leader, LeaderSetup};
use ottla_replication::partition::{Assignment, IsrChange};

use crate::config::source::EffectiveTopicConfig;
use crate::request::ConnectionId;
use crate::shard::purgatory::ParkedId;

/// The offsets of the leader's own log.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LeaderLog {
    pub start: Offset,
    pub end: Offset,
    /// The recovery point, if only synced records may be committed.
    pub synced_end: Option<Offset>,
}

/// What a partition with several replicas has beside its log. One that is alone needs none of it.
#[derive(Debug)]
pub(crate) struct Replicas {
    local: BrokerId,
    assignment: Assignment,
    isr_size_min: usize,
    lag_max: Duration,
    /// Registrations of the brokers that may be in sync.
    active: Vec<(BrokerId, BrokerEpoch)>,
    /// This broker's reign, from when the log is open.
    reign: Option<Leader>,
    /// The connection on which each follower fetched last.
    fetched_on: Vec<(BrokerId, ConnectionId)>,
    /// Followers' fetches that wait for records.
    pub waiters: Vec<ParkedId>,
    /// Where the log ended when they were last looked at.
    pub waiters_seen: Offset,
    /// Whether a reassignment is in progress that leaves a single replica.
    pub is_shrinking_to_one: bool,
}

impl Replicas {
    /// The replicas of a partition, or `None` if this broker's is the only one.
    pub fn of(
        registration: &PartitionRegistration,
        image: &MetadataImage,
        settings: &EffectiveTopicConfig,
        config: &BrokerConfig,
    ) -> Option<Box<Self>> {
        if registration.replicas.len() < 2 {
            return None;
        }
        let mut replicas = Self {
            local: config.node.id,
            assignment: Assignment {
                leader_epoch: registration.leader_epoch,
                partition_epoch: registration.partition_epoch,
                replicas: registration.replicas.clone(),
                isr: registration.isr.clone(),
            },
            isr_size_min: isr_size_min(settings),
            lag_max: lag_max(config),
            active: Vec::new(),
            reign: None,
            fetched_on: Vec::new(),
            waiters: Vec::new(),
            waiters_seen: Offset::ZERO,
            is_shrinking_to_one: registration.replicas.len() < registration.removing_replicas.len() + 2,
        };
        replicas.active = replicas.find_active(image);
        Some(Box::new(replicas))
    }

    fn find_active(&self, image: &MetadataImage) -> Vec<(BrokerId, BrokerEpoch)> {
        let others = self.assignment.replicas.iter().filter(|id| **id != self.local);
        let registered = others.filter_map(|id| image.cluster.broker(*id));
        registered.filter(|broker| broker.is_active()).map(|broker| (broker.id, broker.epoch)).collect()
    }

    /// This broker.
    pub fn local(&self) -> BrokerId {
        self.local
    }

    /// Takes over from what was known before; a reign goes on unless another has begun.
    pub fn succeed(&mut self, before: Option<Box<Self>>, now: Monotonic) {
        let Some(before) = before else { return };
        (self.waiters, self.waiters_seen) = (before.waiters, before.waiters_seen);
        if before.assignment.leader_epoch == self.assignment.leader_epoch {
            (self.reign, self.fetched_on) = (before.reign, before.fetched_on);
            if let Some(reign) = &mut self.reign {
                reign.on_assignment(self.assignment.clone(), now);
            }
            self.tell_active();
        }
    }

    fn tell_active(&mut self) {
        let Some(reign) = &mut self.reign else { return };
        for id in &self.assignment.replicas {
            let active = self.active.iter().find(|(active, _)| active == id);
            reign.set_active_epoch(*id, active.map(|(_, epoch)| *epoch));
        }
    }

    /// Brokers have come, gone or been fenced.
    pub fn brokers_changed(&mut self, image: &MetadataImage) {
        self.active = self.find_active(image);
        self.tell_active();
    }

    /// Configs have changed.
    pub fn configured(
        &mut self,
        settings: &Arc<EffectiveTopicConfig>,
        config: &BrokerConfig,
        now: Monotonic,
    ) {
        (self.isr_size_min, self.lag_max) = (isr_size_min(settings), lag_max(config));
        if let Some(reign) = &mut self.reign {
            reign.set_config(self.isr_size_min, self.lag_max, now);
        }
    }

    /// Leads with this log, unless it does already. Returns the high watermark.
    pub fn reign(&mut self, log: LeaderLog, high_watermark: Offset, now: Monotonic) -> Offset {
        if self.reign.is_none() {
            let setup = LeaderSetup {
                local: self.local,
                assignment: self.assignment.clone(),
                isr_size_min: self.isr_size_min,
                lag_max: self.lag_max,
                log_end: log.end,
                high_watermark,
                synced_end: log.synced_end,
            };
            self.reign.insert(Leader::new(setup, now)).set_log_start(log.start);
            self.tell_active();
        }
        self.reign.as_ref().map_or(high_watermark, Leader::high_watermark)
    }

    /// Leads no longer.
    pub fn abdicate(&mut self) {
        self.reign = None;
    }

    /// This broker's reign, if it leads and the log is open.
    pub fn leading(&self) -> Option<&Leader> {
        self.reign.as_ref()
    }

    /// The same, to be told something.
    pub fn leading_mut(&mut self) -> Option<&mut Leader> {
        self.reign.as_mut()
    }

    /// Passes the log's current offsets to the leader. Returns the high watermark.
    pub fn appended(&mut self, log: LeaderLog, now: Monotonic) -> Option<Offset> {
        let reign = self.reign.as_mut()?;
        reign.set_log_start(log.start);
        reign.set_synced_end(log.synced_end);
        reign.on_append(log.end, now);
        Some(reign.high_watermark())
    }

    /// A follower fetches on this connection. Errors: `NOT_LEADER_OR_FOLLOWER`.
    pub fn fetched(
        &mut self,
        fetch: &FollowerFetch,
        connection: ConnectionId,
        now: Monotonic,
    ) -> Result<(), ErrorCode> {
        self.reign.as_mut().ok_or(ErrorCode::NOT_LEADER_OR_FOLLOWER)?.on_follower_fetch(fetch, now)?;
        match self.fetched_on.iter_mut().find(|(id, _)| *id == fetch.broker) {
            Some((_, last)) => *last = connection,
            None => self.fetched_on.push((fetch.broker, connection)),
        }
        Ok(())
    }

    /// A connection has closed. Whether a follower fetched on it last.
    pub fn disconnected(&mut self, connection: ConnectionId, now: Monotonic) -> bool {
        let Some(reign) = &mut self.reign else { return false };
        let mut is_any = false;
        for (id, _) in self.fetched_on.iter().filter(|(_, last)| *last == connection) {
            reign.on_follower_disconnected(*id, now);
            is_any = true;
        }
        is_any
    }

    /// Whether writes with acks=all may be taken.
    pub fn are_enough(&self) -> bool {
        match &self.reign {
            Some(reign) => reign.has_enough_replicas(),
            None => self.assignment.isr.len() >= self.isr_size_min.min(self.assignment.replicas.len()),
        }
    }

    /// The next change of the in-sync replicas to ask the controller for.
    pub fn poll_change(&mut self) -> Option<IsrChange> {
        self.reign.as_mut()?.poll_isr_change()
    }

    /// Whether there is one.
    pub fn wants_change(&self) -> bool {
        self.reign.as_ref().is_some_and(Leader::has_unsent_isr_change)
    }
}

fn isr_size_min(settings: &EffectiveTopicConfig) -> usize {
    usize::try_from(settings.topic.min_insync_replicas).unwrap_or(1)
}

fn lag_max(config: &BrokerConfig) -> Duration {
    Duration::from_millis(u64::try_from(config.replication.lag_ms_max).unwrap_or(0))
}
