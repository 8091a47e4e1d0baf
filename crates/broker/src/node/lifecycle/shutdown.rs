//! Shutdown of the control plane: stops the shards, commits the last records, then closes the log
//! directories.

use std::sync::Arc;
use std::time::Duration;

use ottla_storage::log::FlushTicket;

use crate::message::StopOutcome;
use crate::node::job::{CloseLogDir, Work};
use crate::node::lifecycle::controller_channel::UnscannedDirectories;
use crate::node::{DesiredBrokerState, Node, NodeEffect, NodeFailure, Phase};

/// Timeout of controlled shutdown. Kafka waits for five minutes, which is longer than most supervisors do.
const CONTROLLED_SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(25);
/// Maximum wait for a controlled shutdown without an active controller, as when the whole cluster stops.
const LEADERLESS_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum wait for the quorum to elect another leader.
const RESIGN_TIMEOUT: Duration = Duration::from_secs(3);

impl Node {
    /// Begins the shutdown: a controlled shutdown first if the node is in cluster mode, then the shards are
    /// stopped.
    pub(in crate::node) fn stop(&mut self) {
        match self.phase {
            Phase::Starting | Phase::Running => {
                if self.begin_controlled_shutdown() {
                    self.phase = Phase::ControlledShutdown(self.now.mono + CONTROLLED_SHUTDOWN_TIMEOUT);
                } else {
                    self.stop_shards();
                }
            }
            // There are no shards yet. The broker's lifecycle ends first, or a heartbeat response that finds
            // it caught up would start them.
            Phase::Joining => {
                let must_wait = self.begin_controlled_shutdown();
                debug_assert!(!must_wait, "a broker without shards leads nothing");
                self.leave_quorum();
            }
            _ => {}
        }
    }

    pub(in crate::node) fn stop_shards(&mut self) {
        if matches!(self.phase, Phase::Starting | Phase::Running | Phase::ControlledShutdown(_)) {
            if self.shard_count == 0 {
                self.leave_quorum();
                return;
            }
            self.phase = Phase::StoppingShards;
            self.effects.push_back(NodeEffect::StopShards);
        }
    }

    /// Advances the shutdown, and closes the log directories once the shards have stopped and no work is in
    /// progress.
    pub(in crate::node) fn maybe_close(&mut self) -> Result<(), NodeFailure> {
        let now = self.now.mono;

        // One call can pass through several phases, so each step sees the result of the previous one.
        if let Phase::ControlledShutdown(until) = self.phase
            && (until <= now || self.is_leaderless_for(LEADERLESS_TIMEOUT))
        {
            tracing::warn!("controlled shutdown timed out or no controller is known; shutting down anyway");
            self.stop_shards();
        }

        // The last records are appended only after the shards have stopped, and all earlier work is complete.
        if self.phase == Phase::StoppingShards
            && self.shards_stopped.len() >= self.shard_count
            && self.is_idle()
        {
            if self.controller_channel.is_none() {
                self.fence_local_broker();
            }
            self.leave_quorum();
            // The node may have resigned; the controller must not decide anything after that.
            self.drain_quorum_events()?;
        }

        // A node in cluster mode waits, until the deadline, for another node to lead the quorum.
        if let Phase::Resigning(until) = self.phase
            && (self.controller_channel.is_none()
                || until <= now
                || self.control().metadata_log.quorum().is_shutdown_complete())
            && self.is_idle()
        {
            self.close()?;
        }
        Ok(())
    }

    /// Resigns the quorum leadership, if this node has it, so that another node can lead.
    fn leave_quorum(&mut self) {
        self.phase = Phase::Resigning(self.now.mono + RESIGN_TIMEOUT);
        let now = self.now;
        if self.controller_channel.is_some()
            && let Err(error) = self.control().metadata_log.shut_down(now)
        {
            self.fail(error.into());
        }
    }

    /// Returns `true` if there are no jobs, delayed responses or unsynced records.
    fn is_idle(&mut self) -> bool {
        self.jobs == 0 && self.delayed.is_empty() && !self.control().metadata_log.has_unsynced()
    }

    /// Closes the metadata log, and starts the last job of each log directory. The job of the metadata
    /// directory also syncs the metadata log.
    fn close(&mut self) -> Result<(), NodeFailure> {
        debug_assert_eq!(self.jobs, 0, "the result of a job may need the metadata log");
        debug_assert!(self.delayed.is_empty(), "a response waits for a commit");

        let control = self.control.take().expect("the metadata log is open");
        let mut metadata_log = Some(control.metadata_log.close()?);

        // A broker that stops before it has caught up has not opened its logs.
        if let Some(unscanned) = self
            .controller_channel
            .as_mut()
            .and_then(|controller_channel| controller_channel.unscanned.take())
        {
            return self.close_unscanned(unscanned, metadata_log);
        }

        // Only a failure may have lost data. If logs were merely not recovered yet, the files stay, as they
        // do after a kill.
        if self.stop_outcome == StopOutcome::Failed {
            self.remove_incarnation_files();
        }

        let closing = self.checkpoints.close(self.now.mono);
        self.phase = Phase::Closing(closing.len());
        for (log_dir, dir, files) in closing {
            let is_metadata = dir.path() == self.metadata_dir;

            // The checkpoints of a shard that then failed to close its logs may claim more than is on disk.
            let files = if self.stop_outcome == StopOutcome::Clean { files } else { None };
            let clean_shutdown = files.is_some().then_some(self.broker_epoch);

            let metadata_log = if is_metadata { metadata_log.take() } else { None };
            let files = files.unwrap_or_default();
            self.run(Work::Close(CloseLogDir { log_dir, dir, metadata_log, files, clean_shutdown }));
        }
        Ok(())
    }

    /// Closes directories whose logs were never opened, and restores their clean shutdown markers.
    fn close_unscanned(
        &mut self,
        unscanned: UnscannedDirectories,
        mut metadata_log: Option<FlushTicket>,
    ) -> Result<(), NodeFailure> {
        let UnscannedDirectories { directories, clean_shutdowns, .. } = unscanned;
        self.phase = Phase::Closing(directories.online.len());
        for (directory, marker) in directories.online.into_iter().zip(clean_shutdowns) {
            let is_metadata = directory.dir.path() == self.metadata_dir;

            // If the broker has registered, the former epoch would look like that of a rolled back disk.
            let former_epoch = marker.ok().flatten().and_then(|marker| marker.broker_epoch);
            let clean_shutdown =
                former_epoch.map(|epoch| if self.broker_epoch >= 0 { self.broker_epoch } else { epoch });

            self.run(Work::Close(CloseLogDir {
                log_dir: directory.index,
                dir: Arc::new(directory.dir),
                metadata_log: if is_metadata { metadata_log.take() } else { None },
                files: Vec::new(),
                clean_shutdown,
            }));
        }
        Ok(())
    }

    /// Appends the last records in single-node mode: the broker gives up its leaderships and is fenced, so
    /// that its next incarnation (Ottla or Apache Kafka) need not wait for the session to expire.
    fn fence_local_broker(&mut self) {
        // The first heartbeat gives up the leaderships, and the second fences the broker.
        for _ in 0..2 {
            match self.heartbeat(DesiredBrokerState::ShutDown) {
                Some((response, _)) if !response.should_shut_down => {}
                _ => break,
            }
        }
    }
}
