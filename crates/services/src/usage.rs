//! The service that keeps a broker's usage in `__ottla.usage` (docs/design/operations.md#usage-history).
//!
//! Each broker loads its own records once, and then writes totals, so a repeated write is harmless. The
//! lowest unfenced broker also reads the records of fenced and removed brokers, and responds for them.

mod records;
mod saved;
mod topic;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{bail, ensure};
use ottla_metadata::image::{BrokerRegistration, MetadataImage};
use ottla_metadata::inventory::StateKind;
use ottla_metadata::topic_name::USAGE;
use ottla_monitor::Monitor;
use ottla_monitor::usage_history::{expiry_ms, is_stored, restart_if_invalid};
use ottla_protocol::types::{BrokerId, TopicId, Uuid};

use self::saved::{Occasion, Saved};
use crate::Definition;

pub(super) const SERVICE: Definition = Definition {
    name: "usage",
    state: &[StateKind::UsageHistory],
    has_role: is_stored,
    run: |context| Box::pin(run(context.monitor)),
};

/// Time between two steps.
const STEP_INTERVAL: Duration = Duration::from_secs(1);
/// Time between two checks for rows to save. A new row is saved within a minute.
const SAVE_INTERVAL: Duration = Duration::from_secs(50);
/// Time after which the lowest broker reads the topic again, to expire the records of removed brokers.
const READ_INTERVAL: Duration = Duration::from_secs(24 * 3600);
/// Maximum time from a failed step to the next one.
const BACKOFF_MAX: Duration = Duration::from_secs(60);
/// Time for which steps fail before that is reported.
const FAILURE_TIME_MIN: Duration = Duration::from_secs(600);

struct Service {
    monitor: Arc<Monitor>,
    /// This broker's records in the topic, or `None` until they are loaded.
    saved: Option<Saved>,
    /// The id of the topic that `saved` describes.
    topic_id: Option<TopicId>,
    saved_at: Instant,
    /// The incarnation ids of the unfenced brokers at `saved_at`, including that of this broker.
    saved_incarnations: Vec<Uuid>,
    /// The brokers when the absent ones were last read. It is empty unless this broker is the lowest.
    brokers: Vec<Arc<BrokerRegistration>>,
    read_at: Instant,
}

async fn run(monitor: Arc<Monitor>) {
    let history = &monitor.usage_history;
    let mut service = Service {
        monitor: Arc::clone(&monitor),
        saved: None,
        topic_id: None,
        saved_at: Instant::now(),
        saved_incarnations: Vec::new(),
        brokers: Vec::new(),
        read_at: Instant::now(),
    };

    tokio::select! {
        () = service.repeat_steps() => {}
        () = history.until_stop() => {}
    }

    if let Err(error) = service.save(Occasion::Stop).await {
        tracing::info!(error = format!("{error:#}"), "usage was not saved; its history will have a gap");
    }
    history.end_last_save();

    // A controlled shutdown can take long, and clients are served meanwhile.
    loop {
        tokio::time::sleep(STEP_INTERVAL).await;
        let _ = service.save(Occasion::Stop).await;
    }
}

impl Service {
    async fn repeat_steps(&mut self) {
        let mut succeeded_at = Instant::now();
        loop {
            match self.step().await {
                Ok(()) => {
                    succeeded_at = Instant::now();
                    self.monitor.usage_history.set_failure(None);
                }
                Err(error) if succeeded_at.elapsed() >= FAILURE_TIME_MIN => {
                    self.monitor.usage_history.set_failure(Some(format!("{error:#}")));
                }
                Err(error) => tracing::debug!(%error, "failed to load or save the usage; retrying"),
            }

            let backoff = succeeded_at.elapsed() / 4;
            tokio::time::sleep(backoff.clamp(STEP_INTERVAL, BACKOFF_MAX)).await;
        }
    }

    async fn step(&mut self) -> anyhow::Result<()> {
        self.maybe_load().await?;

        // A failed read must not prevent the save, so its error is returned afterwards.
        let read = self.maybe_read_absent().await;
        self.maybe_save().await?;
        read
    }

    async fn maybe_save(&mut self) -> anyhow::Result<()> {
        let image = self.monitor.sources.image();
        let unfenced = image.cluster.brokers.values().filter(|broker| !broker.fenced);
        let incarnations: Vec<Uuid> = unfenced.map(|broker| broker.incarnation_id).collect();

        // A broker's new run is saved at once, so that the history shows a gap if that broker crashes.
        // Without the topic, there is no history in which the run could be missing.
        let has_new_run = incarnations.iter().any(|id| !self.saved_incarnations.contains(id));
        let is_urgent = has_new_run && topic_id(&image).is_some();
        if !is_urgent && self.saved_at.elapsed() < SAVE_INTERVAL {
            return Ok(());
        }

        self.save(Occasion::Periodic).await?;
        self.saved_at = Instant::now();
        self.saved_incarnations = incarnations;
        Ok(())
    }

    async fn maybe_load(&mut self) -> anyhow::Result<()> {
        if self.saved.is_some() {
            return Ok(());
        }

        // A broker that has started knows all topics to which its earlier runs have written.
        let sources = &self.monitor.sources;
        self.topic_id = topic_id(&sources.image());

        let node = sources.config.node.id.0;
        let mut nodes = topic::read(sources, &|id| id == node).await?;
        let stored = nodes.remove(&node).unwrap_or_default();

        self.saved = Some(Saved::new(&stored));
        self.monitor.usage_history.load(&self.monitor, stored);
        Ok(())
    }

    async fn save(&mut self, occasion: Occasion) -> anyhow::Result<()> {
        // The records hold totals. Written before the earlier runs are loaded, they would overwrite those.
        self.maybe_load().await?;

        let sources = &self.monitor.sources;
        let image = sources.image();
        if image.topics.is_empty() {
            return Ok(());
        }
        if let Some(reason) = sources.budgets.service_hold.reason() {
            bail!("{reason}");
        }

        if topic_id(&image).is_none() {
            let is_protected = image.cluster.brokers.values().all(|broker| broker.is_ottla());
            ensure!(is_protected, "{USAGE} is not created while a broker runs Apache Kafka");
            topic::create(sources).await?;
        }

        let saved = self.saved.get_or_insert_default();
        let current_id = topic_id(&sources.image());
        if self.topic_id != current_id {
            *saved = Saved::default();
            self.topic_id = current_id;
        }

        let current = self.monitor.usage_history.current(&self.monitor, &|_| true);
        let Some(changes) = saved.changes(current, occasion, sources.host.now().mono) else { return Ok(()) };
        topic::write(sources, sources.config.node.id.0, &changes).await?;
        saved.apply(changes);
        Ok(())
    }

    async fn maybe_read_absent(&mut self) -> anyhow::Result<()> {
        let sources = &self.monitor.sources;
        let image = sources.image();
        let registrations = || image.cluster.brokers.values();

        let candidates = registrations().filter(|broker| !broker.fenced && broker.is_ottla());
        if candidates.map(|broker| broker.id).min() != Some(sources.config.node.id) {
            self.brokers.clear();
            self.monitor.usage_history.set_absent(BTreeMap::new());
            return Ok(());
        }

        // Between two steps, a fenced broker can be unfenced, save its run, and be fenced again. Its
        // registration then has the same values as before. But each change has put a new `Arc` into the
        // image, so the pointers are compared.
        let is_unchanged = registrations().map(Arc::as_ptr).eq(self.brokers.iter().map(Arc::as_ptr));
        if is_unchanged && self.read_at.elapsed() < READ_INTERVAL {
            return Ok(());
        }

        let is_absent = |id| image.cluster.broker(BrokerId(id)).is_none_or(|broker| broker.fenced);
        let mut absent = topic::read(sources, &is_absent).await?;

        for (node, stored) in &mut absent {
            let is_restarted = restart_if_invalid(sources, &mut stored.timeline);

            // A registered broker may return at any time, and then expires its own records.
            let is_removed = sources.image().cluster.broker(BrokerId(*node)).is_none();
            if !is_removed || sources.budgets.service_hold.reason().is_some() {
                continue;
            }

            if is_restarted {
                topic::write(sources, *node, &saved::replacement(stored.timeline.clone())).await?;
            } else if let Some(expiry_ms) = expiry_ms(sources)
                && let Some(changes) = saved::removal(stored, expiry_ms)
            {
                topic::write(sources, *node, &changes).await?;
            }
        }

        self.monitor.usage_history.set_absent(absent);
        self.brokers = registrations().cloned().collect();
        self.read_at = Instant::now();
        Ok(())
    }
}

fn topic_id(image: &MetadataImage) -> Option<TopicId> {
    image.topics.by_name(USAGE).map(|topic| topic.id)
}
