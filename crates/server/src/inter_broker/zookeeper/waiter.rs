//! The waits of a first start: their limits, and their reports to the log, the health probes and the service
//! manager.

use std::time::{Duration, Instant};

use anyhow::ensure;
use ottla_broker::log_throttle::LogThrottle;
use ottla_metadata::config::BrokerConfig;
use ottla_protocol::time::Monotonic;
use tokio::sync::watch;

use crate::service_manager;

/// Maximum wait for Kafka to stop. It covers a controlled shutdown, and the session of a killed broker.
const KAFKA_WAIT_MAX: Duration = Duration::from_secs(60);
/// Bounds of the pause between two attempts, which grows with the time spent waiting.
const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(2);
/// Duration of a wait for other nodes that is normal when all start at once, and is not logged.
const SILENT_WAIT_MAX: Duration = Duration::from_millis(500);

/// The state of all waits of one start.
pub(super) struct Waiter {
    started_at: Instant,
    /// Start of the wait for Kafka.
    kafka_since: Option<Instant>,
    /// `initial.broker.registration.timeout.ms`, whose default is practically unlimited with ZooKeeper.
    timeout: Duration,
    last_logged: String,
    log: LogThrottle,
    wait_reason: watch::Sender<Option<String>>,
}

impl Waiter {
    pub(super) fn new(config: &BrokerConfig) -> Self {
        Self {
            started_at: Instant::now(),
            kafka_since: None,
            timeout: Duration::from_millis(u64::try_from(config.node.registration_timeout_ms).unwrap_or(0)),
            last_logged: String::new(),
            log: LogThrottle::default(),
            wait_reason: watch::Sender::default(),
        }
    }

    /// Sends the reasons of later waits to the health probes.
    pub(super) fn report_to(&mut self, wait_reason: watch::Sender<Option<String>>) {
        self.wait_reason = wait_reason;
    }

    /// Reports that Kafka is running, and pauses.
    ///
    /// Errors: Kafka has been running for too long.
    pub(super) fn wait_for_kafka(&mut self, reason: &str) -> anyhow::Result<()> {
        let limit = KAFKA_WAIT_MAX.min(self.timeout);
        let remaining = limit.saturating_sub(self.kafka_since.get_or_insert_with(Instant::now).elapsed());
        ensure!(
            !remaining.is_zero(),
            "{reason} after {} s: stop every Kafka broker of the cluster, and start Ottla again. Nothing was \
             changed",
            limit.as_secs()
        );

        if self.is_log_due(reason) {
            tracing::info!(reason, remaining_s = remaining.as_secs(), "waiting for Kafka to stop");
        }

        // The pause does not grow, because the cluster is down from the moment at which Kafka has stopped.
        self.pause(format!("waiting for Kafka to stop: {reason}"), PAUSE_MIN * 4);
        Ok(())
    }

    /// Reports that the node waits for another node or for ZooKeeper, and pauses.
    ///
    /// Errors: `initial.broker.registration.timeout.ms` has expired.
    pub(super) fn wait(&mut self, reason: &str) -> anyhow::Result<()> {
        let waited = self.started_at.elapsed();
        ensure!(
            waited < self.timeout,
            "no cluster to join within {} ms (initial.broker.registration.timeout.ms): {reason}",
            self.timeout.as_millis()
        );

        if waited >= SILENT_WAIT_MAX && self.is_log_due(reason) {
            tracing::info!(reason, "waiting for the cluster");
        }

        self.pause(format!("waiting for the cluster: {reason}"), (waited / 20).clamp(PAUSE_MIN, PAUSE_MAX));
        Ok(())
    }

    /// Returns `true` if `reason` differs from the last one, or if it is time to repeat it.
    fn is_log_due(&mut self, reason: &str) -> bool {
        let is_repeat_due = self.log.allow(Monotonic(0) + self.started_at.elapsed()).is_some();
        let previous = std::mem::replace(&mut self.last_logged, reason.to_owned());
        previous != reason || is_repeat_due
    }

    fn pause(&self, status: String, duration: Duration) {
        service_manager::report_status(&status);
        self.wait_reason.send_replace(Some(status));
        std::thread::sleep(duration);
    }
}
