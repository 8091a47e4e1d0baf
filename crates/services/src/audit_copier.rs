//! The service that creates `__ottla.audit`, and hosts the [`Copier`] on the leader of its first partition
//! (docs/design/security.md#audit-receipts).
//!
//! While that partition has no leader, or does not exist, the lowest unfenced broker has the role.

mod topic;

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, anyhow, bail, ensure};
use ottla_client::Client;
use ottla_metadata::audit::copier::{Append, Copier, Step};
use ottla_metadata::audit::{Action, METADATA_PARTITION};
use ottla_metadata::config::AuditConfig;
use ottla_metadata::image::MetadataImage;
use ottla_metadata::inventory::StateKind;
use ottla_metadata::topic_name::AUDIT;
use ottla_monitor::{Monitor, Sources};
use tokio::time::{sleep, timeout};

use self::topic::Leadership;
use crate::Definition;

pub(super) const SERVICE: Definition = Definition {
    name: "audit-copier",
    state: &[StateKind::AuditLog],
    has_role,
    run: |context| Box::pin(run(context.monitor)),
};

/// Minimum time between two reads of the end of the metadata log.
const IDLE_TIME_MIN: Duration = Duration::from_millis(20);
/// Maximum time between them. Not every record publishes an image.
const IDLE_TIME_MAX: Duration = Duration::from_secs(2);
/// Time from a failed step to the next one.
const BACKOFF: Duration = Duration::from_millis(500);

fn has_role(sources: &Sources) -> bool {
    let image = sources.image();
    let node = sources.config.node.id;

    // The leader also runs while auditing is off, since the event of that change has yet to be copied.
    if let Some(leadership) = leadership(&image) {
        return leadership.leader == node;
    }

    let candidates = image.cluster.unfenced_brokers().filter(|broker| broker.is_ottla());
    candidates.map(|broker| broker.id).min() == Some(node) && config(sources, &image).is_enabled
}

struct Service {
    monitor: Arc<Monitor>,
    copier: Copier,
    /// `None` after a failure, since the addresses or the credentials may have changed.
    client: Option<Client>,
}

async fn run(monitor: Arc<Monitor>) {
    let mut service = Service { monitor: Arc::clone(&monitor), copier: Copier::default(), client: None };
    let status = &monitor.audit_copier;
    status.on_caught_up(monitor.sources.host.now().mono);

    let mut images = monitor.sources.images.clone();
    loop {
        images.mark_unchanged();
        match service.copy_all().await {
            Ok(()) => {
                status.on_caught_up(monitor.sources.host.now().mono);
                sleep(IDLE_TIME_MIN).await;
                let _ = timeout(IDLE_TIME_MAX, images.changed()).await;
            }
            Err(error) => {
                let error = format!("{error:#}");
                tracing::debug!(error, "failed to copy audit events; retrying");
                status.on_failure(error);

                service.copier.reset();
                service.client = None;
                sleep(BACKOFF).await;
            }
        }
    }
}

impl Service {
    /// Performs the copier's steps until all committed events are in the topic.
    async fn copy_all(&mut self) -> anyhow::Result<()> {
        let monitor = Arc::clone(&self.monitor);
        let sources = &monitor.sources;
        let client = match &self.client {
            Some(client) => client.clone(),
            None => self.client.insert(topic::connect(sources).await?).clone(),
        };

        loop {
            let image = sources.image();
            let config = config(sources, &image);
            if image.topics.by_name(AUDIT).is_none() {
                return if config.is_enabled { create_topic(sources, &image, &client).await } else { Ok(()) };
            }

            // Only this node is known to check the condition of an append.
            let leadership = leadership(&image).with_context(|| format!("{AUDIT} has no leader"))?;
            ensure!(leadership.leader == sources.config.node.id, "another broker leads {AUDIT}");
            self.copier.set_leadership(leadership.topic_id, leadership.epoch);

            match self.copier.next_step(&config, sources.host.now()) {
                Step::Load => {
                    let end = topic::read_end(&client, leadership).await?;
                    self.copier.on_loaded(end, sources.host.now());
                }
                Step::Read(from) => {
                    let read =
                        sources.read_metadata(from).await.context("the metadata log is not readable")?;
                    self.copier.on_read(&read, sources.host.now()).map_err(|reason| anyhow!(reason))?;
                }
                Step::InitProducerId => {
                    let (id, epoch) = topic::init_producer_id(&client).await?;
                    self.copier.on_producer_id(id, epoch);
                }
                Step::Append(append) => {
                    topic::append(sources, &client, leadership, &append).await?;
                    self.copier.on_appended(&append, sources.host.now());
                    self.report(&append);
                }
                Step::Lagging => bail!("the metadata log of this node ends before the last copied event"),
                Step::Idle => return Ok(()),
            }
        }
    }

    /// Counts the appended events, and logs their gaps.
    fn report(&self, append: &Append) {
        let events = || append.entries.iter().filter_map(|entry| entry.event.as_ref());
        let gaps = || events().filter(|event| event.action == Action::Gap);

        for gap in gaps() {
            tracing::info!(cause = gap.detail.as_deref(), "recorded a gap in the audit log");
        }
        self.monitor.audit_copier.on_appended(events().count(), gaps().count());
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        self.monitor.audit_copier.on_stopped();
    }
}

async fn create_topic(sources: &Sources, image: &MetadataImage, client: &Client) -> anyhow::Result<()> {
    sources.budgets.service_hold.check_creation()?;

    // Apache Kafka would let a tenant with a wildcard ACL read and write the topic.
    let is_protected = image.cluster.brokers.values().all(|broker| broker.is_ottla());
    ensure!(is_protected, "{AUDIT} is not created while a broker runs Apache Kafka");
    topic::create(client).await
}

fn config(sources: &Sources, image: &MetadataImage) -> AuditConfig {
    AuditConfig::resolve(&sources.config_resolver.layers(image))
}

/// Returns the leadership of the first partition, or `None` if it has no leader or does not exist.
fn leadership(image: &MetadataImage) -> Option<Leadership> {
    let topic = image.topics.by_name(AUDIT)?;
    let partition = topic.partition(METADATA_PARTITION).filter(|partition| partition.has_leader())?;
    Some(Leadership { topic_id: topic.id, leader: partition.leader, epoch: partition.leader_epoch })
}
