//! The log lines for changes of the cluster, which every node derives from its published images.
//!
//! Only changes after the node has caught up with the metadata log are logged, so a start does not repeat
//! history. The cost of an image is proportional to its changes.

mod burst;
mod change;
mod nodes;
mod settings;
#[cfg(test)]
mod tests;
mod topics;

use std::time::Duration;

use ottla_metadata::delta::MetadataChanges;
use ottla_metadata::image::MetadataImage;
use ottla_protocol::time::Monotonic;
use ottla_protocol::types::{BrokerId, LeaderEpoch};

use self::burst::Burst;
use super::{Node, Phase};
use crate::log_event::LogEvent;

/// The `tracing` target of changes of the cluster. Every node logs them, but the nodes may summarize a burst
/// of changes differently.
pub const CLUSTER_EVENT_TARGET: &str = "ottla_broker::cluster";

/// Time without an active controller after which the node warns. An election takes less.
const LEADERLESS_WARNING_DELAY: Duration = Duration::from_secs(5);

/// The changes that wait to be logged, and the last logged state of the quorum and of this broker's session.
#[derive(Debug, Default)]
pub(super) struct EventLog {
    /// `true` once the published image is current.
    is_started: bool,
    burst: Burst,
    controller: Option<(BrokerId, LeaderEpoch)>,
    voters: Vec<BrokerId>,
    is_leaderless: bool,
    is_session_expired: bool,
}

impl EventLog {
    /// Returns the time at which pending changes are to be logged.
    pub fn deadline(&self) -> Monotonic {
        self.burst.deadline()
    }

    /// Logs the pending changes at once.
    pub fn flush(&mut self) {
        self.burst.take_lines().iter().for_each(burst::Line::log);
    }
}

impl Node {
    /// Logs the changes from the published image to `image`, or adds them to the current burst.
    pub(super) fn log_changes(&mut self, image: &MetadataImage, changes: &MetadataChanges) {
        // The only node takes every partition offline when it stops, which is not worth a warning.
        let is_stopping_alone = self.controller_channel.is_none() && self.phase != Phase::Running;
        let log = &mut self.event_log;
        if !log.is_started || is_stopping_alone {
            return;
        }

        if !changes.brokers.is_empty() {
            // A change of a broker causes changes of partitions, so the order of the lines matters.
            log.flush();
        }

        nodes::log(&self.published, image, changes);
        collect(&mut log.burst, &self.published, image, changes);
        if log.burst.end_image(self.now.mono) {
            log.flush();
        }
    }

    /// Logs the changes that are due, and those of the quorum. Runs after every input.
    pub(super) fn log_due_events(&mut self) {
        let is_leaderless = self.is_leaderless_for(LEADERLESS_WARNING_DELAY);
        let log = &mut self.event_log;

        if log.deadline() <= self.now.mono || self.control.is_none() {
            log.flush();
        }

        let Some(control) = &self.control else { return };
        let quorum = control.metadata_log.quorum();
        let voters = quorum.membership().voters();
        if !voters.ids().eq(log.voters.iter().copied()) {
            let before = std::mem::replace(&mut log.voters, voters.ids().collect());
            if log.is_started {
                let from = change::list(&before);
                let to = change::list(&log.voters);
                tracing::info!(target: CLUSTER_EVENT_TARGET, %from, %to, "quorum voters changed");
            }
        }

        // The log starts once the node is current: in single-node mode when its broker is unfenced, and in
        // cluster mode when it has caught up with the quorum.
        let Some(channel) = &self.controller_channel else {
            let own = self.published.cluster.broker(self.identity.node_id);
            log.is_started |= own.is_some_and(|broker| !broker.fenced);
            log.controller = Some((self.identity.node_id, quorum.epoch()));
            return;
        };
        log.is_started |= quorum.is_caught_up();

        if let Some((controller, _)) = channel.active
            && log.controller != Some((controller, channel.active_epoch))
        {
            log.controller = Some((controller, channel.active_epoch));
            let epoch = channel.active_epoch;
            tracing::info!(target: CLUSTER_EVENT_TARGET, %controller, %epoch, "active controller changed");
        }

        let was_leaderless = std::mem::replace(&mut log.is_leaderless, is_leaderless);
        match (was_leaderless, is_leaderless) {
            (false, true) => tracing::warn!(
                event = LogEvent::NodeStatus.as_field(),
                voters = %change::list(&log.voters),
                "no active controller is reachable: leaders and topics cannot change until a majority of the \
                 voters is connected"
            ),
            (true, false) => tracing::info!("an active controller is reachable again"),
            _ => {}
        }
    }

    /// Logs the expiry and the renewal of this broker's session. Runs before every input, which may renew it.
    pub(super) fn log_session(&mut self) {
        if self.phase != Phase::Running {
            return;
        }
        let broker = self.controller_channel.as_ref().and_then(|channel| channel.broker.as_ref());
        let Some(broker) = broker else { return };

        let is_expired = broker.session().expires_at <= self.now.mono;
        let was_expired = std::mem::replace(&mut self.event_log.is_session_expired, is_expired);
        match (was_expired, is_expired) {
            (false, true) => tracing::warn!(
                event = LogEvent::NodeStatus.as_field(),
                "broker session expired: no heartbeat was acknowledged within broker.session.timeout.ms, so \
                 the controller may have moved this broker's leaders"
            ),
            (true, false) => {
                tracing::info!(event = LogEvent::NodeStatus.as_field(), "broker session renewed")
            }
            _ => {}
        }
    }
}

fn collect(burst: &mut Burst, before: &MetadataImage, after: &MetadataImage, changes: &MetadataChanges) {
    topics::collect(burst, before, after, changes);
    settings::collect(burst, before, after, changes);
}
