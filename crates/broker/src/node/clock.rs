//! The host of the node's [`ClockTrust`]: heartbeats carry its comparisons, and a file keeps its suspension
//! across a restart (docs/design/recovery.md#clocks).

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use ottla_metadata::config::{ConfigValue, broker_def};
use ottla_metadata::image::ACCEPTED_CLOCK;
use ottla_protocol::clock::{Cause, ClockTrust, Comparison, PeerClocks, SharedClock, Suspension};
use ottla_protocol::messages::broker_heartbeat_request::BrokerHeartbeatRequest;
use ottla_protocol::messages::broker_heartbeat_response::BrokerHeartbeatResponse;
use ottla_protocol::time::{Monotonic, Now, Timestamp};
use ottla_protocol::types::BrokerId;
use ottla_storage::StorageError;
use ottla_storage::io::{Disk, read_file, replace_file};
use ottla_storage::layout::SUSPECT_CLOCK;

use super::job::Work;
use super::{Node, NodeFailure};

/// Time after a failed write of the file until the next attempt.
const STORE_BACKOFF: Duration = Duration::from_secs(5);
/// Maximum size in bytes of the file of the suspension.
const FILE_SIZE_MAX: u64 = 1024;
/// The end of the file's line if the cause is [`Cause::Pause`].
const PAUSE_SUFFIX: &str = " pause";

/// The node's trust in its wall clock, and the state of its file.
#[derive(Debug)]
pub(super) struct NodeClock {
    pub(super) trust: ClockTrust,
    /// The clocks of all nodes, while this one is the active controller.
    pub(super) peers: PeerClocks,
    /// The suspension in the file, or `None` if there is no file.
    stored: Option<Suspension>,
    /// The earliest time for the next write of the file; [`Monotonic::NEVER`] while a write is in flight.
    store_at: Monotonic,
    /// The cause in the last log message.
    logged: Option<Cause>,
}

impl NodeClock {
    /// Continues the suspension that is stored in `dir`, if there is one. Blocks on disk I/O.
    pub(super) fn open(mut trust: ClockTrust, id: BrokerId, disk: &dyn Disk, dir: &Path, now: Now) -> Self {
        let stored = load(disk, dir, now.wall);
        if let Some(stored) = stored {
            trust.restore(stored, now);
        }
        Self { trust, peers: PeerClocks::new(id, now), stored, store_at: now.mono, logged: None }
    }

    /// Adds the clock to a heartbeat that is about to be sent.
    pub(super) fn report(&mut self, request: &mut BrokerHeartbeatRequest, now: Now) {
        request.ottla_wall_clock_ms = now.wall.0;
        request.ottla_is_clock_suspect = self.trust.suspension().is_some();
        self.trust.on_reported(now);
    }

    /// Handles the response to that heartbeat.
    pub(super) fn on_response(&mut self, response: &BrokerHeartbeatResponse, now: Now) {
        if response.error_code == 0 {
            let comparison =
                Comparison::from_wire(response.ottla_clock_comparison, response.ottla_clock_lead_ms);
            self.trust.on_compared(comparison, now);
        }
    }

    fn is_store_due(&self, now: Monotonic) -> bool {
        self.stored != self.trust.suspension() && self.store_at <= now
    }
}

impl Node {
    /// Returns the decision whether the wall clock is trusted. The shards and services must use this one.
    #[must_use]
    pub fn shared_clock(&self) -> SharedClock {
        self.clock.trust.shared()
    }

    /// Sets the total time for which the machine has slept since the boot of this node. Call it before each
    /// input. Otherwise a sleep counts as a jump of the wall clock.
    pub fn set_slept(&mut self, slept: Duration) {
        self.clock.trust.set_slept(slept);
    }

    /// Returns `true` if the wall clock requires a [`NodeInput::Tick`](super::NodeInput::Tick). No deadline
    /// can predict a jump, so the host calls this about once a second.
    #[must_use]
    pub fn is_clock_tick_due(&self, now: Now) -> bool {
        self.clock.trust.is_observation_due(now) || self.clock.is_store_due(now.mono)
    }

    /// Compares the clock in an accepted heartbeat with those of the other nodes, as the active controller.
    /// Returns the result for the heartbeat's response.
    pub(super) fn compare_clock(&mut self, request: &BrokerHeartbeatRequest) -> Comparison {
        let now = self.now;
        let broker = BrokerId(request.broker_id);
        let controller = &self.control().controller;
        let registered: Vec<_> = controller.image().cluster.brokers.keys().copied().collect();
        let outcome = controller.report_clock(broker, request.ottla_is_clock_suspect);
        self.append(outcome);

        let NodeClock { trust, peers, .. } = &mut self.clock;
        let wall = Some(Timestamp(request.ottla_wall_clock_ms)).filter(|wall| *wall != Timestamp::NONE);
        peers.record(broker, wall, now);

        // A node that is only a controller sends no heartbeats, so it compares its own clock here.
        if self.controller_channel.as_ref().is_some_and(|channel| channel.broker.is_none()) {
            trust.on_reported(now);
            trust.on_compared(peers.compare(self.identity.node_id, &registered, now.mono), now);
        }

        peers.compare(broker, &registered, now.mono)
    }

    /// Notifies the trust whether the published image has another node.
    pub(super) fn apply_node_count(&mut self) {
        let cluster = &self.published.cluster;
        let own = self.identity.node_id;
        let has_other_node = cluster.brokers.keys().chain(cluster.controllers.keys()).any(|id| *id != own);

        // A quorum of Kafka's controllers may not be registered.
        let is_only_voter = self.control.as_ref().is_some_and(|control| control.metadata_log.is_only_voter());
        self.clock.trust.set_single_node(is_only_voter && !has_other_node);
    }

    /// Applies `ottla.clock.accepted.ms`.
    pub(super) fn apply_accepted_clock(&mut self) {
        let image = Arc::clone(&self.published);
        let layers = self.control().layers(&image);
        if let Some(ConfigValue::Long(accepted_ms @ 0..)) =
            broker_def(ACCEPTED_CLOCK).and_then(|def| layers.value(def))
        {
            self.clock.trust.on_accepted(Timestamp(accepted_ms), self.now);
        }
    }

    /// Logs and stores the suspension, if it has changed.
    pub(super) fn maybe_store_suspension(&mut self) {
        let suspension = self.clock.trust.suspension();
        let cause = suspension.map(|suspension| suspension.cause);
        if self.clock.logged != cause {
            self.clock.logged = cause;
            log_suspension(suspension);
        }

        let is_open = self.control.is_some();
        if is_open && self.clock.is_store_due(self.now.mono) {
            self.clock.store_at = Monotonic::NEVER;
            let disk = Arc::clone(&self.disk);
            self.run(Work::StoreSuspension { disk, dir: self.metadata_dir.clone(), suspension });
        }
    }

    /// Handles the result of [`store`]. Errors: the metadata directory has failed.
    pub(super) fn on_suspension_stored(
        &mut self,
        result: Result<Option<Suspension>, StorageError>,
    ) -> Result<(), NodeFailure> {
        debug_assert!(self.clock.store_at == Monotonic::NEVER, "a write ended that had not begun");

        match result {
            Ok(stored) => {
                self.clock.stored = stored;
                self.clock.store_at = self.now.mono;
            }
            Err(error) if error.is_transient() => {
                tracing::warn!(%error, "failed to store the state of the wall clock; retrying");
                self.clock.store_at = self.now.mono + STORE_BACKOFF;
            }
            Err(error) => return Err(error.into()),
        }
        Ok(())
    }
}

/// Writes the start and the lead of a suspension to the file in `dir`, or removes it. Blocks on disk I/O.
pub(super) fn store(disk: &dyn Disk, dir: &Path, suspension: Option<Suspension>) -> Result<(), StorageError> {
    let path = dir.join(SUSPECT_CLOCK);
    let Some(Suspension { since, lead_ms, cause }) = suspension else {
        disk.remove_file(&path)?;
        return disk.sync_dir(dir);
    };
    let suffix = if cause == Cause::Pause { PAUSE_SUFFIX } else { "" };
    replace_file(disk, &path, format!("{since} {lead_ms}{suffix}\n").as_bytes())
}

/// Reads the file. Its suspension counts as a pause or a jump, until a comparison finds another cause.
fn load(disk: &dyn Disk, dir: &Path, now: Timestamp) -> Option<Suspension> {
    let parse = |bytes: Vec<u8>| {
        let line = str::from_utf8(&bytes).ok()?.trim();
        let cause = if line.ends_with(PAUSE_SUFFIX) { Cause::Pause } else { Cause::Jump };
        let (since, lead_ms) = line.trim_end_matches(PAUSE_SUFFIX).split_once(' ')?;
        let since = Timestamp(since.parse().ok()?);
        Some(Suspension { cause, lead_ms: lead_ms.parse().ok()?, since })
    };
    let content = read_file(disk, &dir.join(SUSPECT_CLOCK), FILE_SIZE_MAX).transpose()?;

    // A file that cannot be read still shows that there was a suspension.
    let unknown = Suspension { cause: Cause::Jump, lead_ms: 0, since: now };
    Some(content.ok().and_then(parse).unwrap_or(unknown))
}

fn log_suspension(suspension: Option<Suspension>) {
    if let Some(Suspension { cause, lead_ms, .. }) = suspension {
        tracing::warn!(?cause, lead_ms, "wall clock is not trusted; suspending deletions by time");
    } else {
        tracing::info!("wall clock is trusted again; resuming deletions by time");
    }
}
