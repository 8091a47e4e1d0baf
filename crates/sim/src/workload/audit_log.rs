//! The audit log: two hosts of the real copier, which race and stall, and an administrator who changes
//! configs and turns auditing off and on. [`check`] compares the events with the committed metadata.

pub mod check;

use std::sync::{Arc, OnceLock};

use ottla_broker::node::MetadataRead;
use ottla_metadata::audit::copier::{Append, CommittedMetadata, Copier, Entry, PartitionEnd, Position, Step};
use ottla_metadata::audit::{ENABLE, Event as AuditEvent, METADATA_PARTITION, Receipt};
use ottla_metadata::config::{AuditConfig, AuditedEvents};
use ottla_metadata::image::ConfigResource;
use ottla_metadata::node_topics::AUDIT_TOPIC;
use ottla_metadata::record::MetadataRecord;
use ottla_metadata::topic_name::AUDIT;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use ottla_protocol::messages::no_op_record::NoOpRecord;
use ottla_protocol::record::{batches, records};
use ottla_protocol::time::{Monotonic, Now, Timestamp};
use ottla_protocol::types::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, TopicId};

use super::create_topic;
use super::fetch::{Isolation, Source, fetch_batches};
use super::producer::{new_producer_id, produce, produced};
use super::queues::wall_ms;
use super::replay::list_offset;
use crate::client::Client;
use crate::event::Event;
use crate::history::{ClientContext, TopicPartition};
use crate::kernel::{Kernel, MS, SECOND};
use crate::network::ADMIN_USER;

/// The timestamps with which ListOffsets requests the ends of a log.
const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
/// The speed of a copier's monotonic clock, at which it writes checkpoints within a run.
const CLOCK_FACTOR: u64 = 300;

/// Creates the topic, and starts the copiers and the administrator.
pub async fn run(context: ClientContext) {
    let mut host = Host::new(&context);
    create_topic(&mut host.client, AUDIT, AUDIT_TOPIC.partition_count, AUDIT_TOPIC.configs).await;
    host.client.disconnect_all();

    // Both copiers stall in the same period, which can outlast the retention of the metadata log.
    let sim = &context.sim;
    let stall_start = sim.now() + sim.range(0, 40 * SECOND);
    let stall = stall_start..stall_start + sim.range(0, 40 * SECOND);
    for index in 0..2 {
        sim.spawn(format!("audit copier {index}"), copy(context.clone(), stall.clone()));
    }
    sim.spawn("audit admin", change_configs(context.clone()));
}

/// Copies the remaining events, reads the partition, and checks it.
pub async fn audit(context: ClientContext) {
    let sim = &context.sim;
    let image = sim.image.borrow().clone();
    if image.topics.by_name(AUDIT).is_none() {
        return;
    }

    let end = image.provenance.last_contained_offset.next();
    let mut host = Host::new(&context);
    loop {
        host.copy_all(true).await;
        if host.is_idle && host.copier.copied_offset() >= Some(end) {
            break;
        }
        host.client.backoff().await;
    }

    let entries = read_entries(&mut host.client).await;
    check::check(sim, &entries, end, &mut context.history());
}

/// Runs a copier until the workload ends. It does nothing during `stall`, a range of virtual time.
async fn copy(context: ClientContext, stall: std::ops::Range<u64>) {
    let sim = &context.sim;
    let mut host = Host::new(&context);
    while sim.is_working() {
        // Sometimes the copier's process restarts, and loses its state.
        if sim.chance(50) {
            host.copier = Copier::default();
        }
        if !stall.contains(&sim.now()) {
            let is_enabled = check::is_auditing(&sim.image.borrow());
            host.copy_all(is_enabled).await;
        }
        sim.think(100 * MS, 2 * SECOND).await;
    }
    host.client.disconnect_all();
}

/// Sets configs that have no effect on the workload. In some seeds it also turns auditing off and on.
async fn change_configs(context: ClientContext) {
    let sim = &context.sim;
    let mut client = Client::with_user(&context, "audit-admin", ADMIN_USER);
    let toggle_permille = if sim.chance(300) { 200 } else { 0 };

    while sim.is_working() {
        let mut resources = Vec::new();
        for index in 0..=sim.index(3) {
            let subscription = ConfigResource::client_metrics(&format!("audited-{index}"));
            resources.push(set(&subscription, "interval.ms", sim.range(100, 105).to_string()));
        }
        if sim.chance(toggle_permille) {
            resources.push(set(&ConfigResource::cluster_default(), ENABLE, sim.chance(600).to_string()));
        }

        let request = IncrementalAlterConfigsRequest { resources, ..Default::default() };
        let _ = client.call(client.any_node(), &request).await;
        sim.think(200 * MS, 3 * SECOND).await;
    }
    client.disconnect_all();
}

fn set(resource: &ConfigResource, key: &str, value: String) -> AlterConfigsResource {
    let config = AlterableConfig { name: key.to_owned(), value: Some(value), ..Default::default() };
    AlterConfigsResource {
        resource_type: resource.kind.id(),
        resource_name: resource.name.to_string(),
        configs: vec![config],
    }
}

/// The host of a copier. It acts for the node that its client believes to be the leader.
struct Host {
    client: Client,
    copier: Copier,
    /// Whether the last call of [`Self::copy_all`] has reached the end of the metadata log.
    is_idle: bool,
}

impl Host {
    fn new(context: &ClientContext) -> Self {
        let client = Client::with_user(context, AUDIT_TOPIC.client_id, ADMIN_USER);
        Self { client, copier: Copier::default(), is_idle: false }
    }

    /// Performs steps until the copier pauses or one fails.
    async fn copy_all(&mut self, is_enabled: bool) {
        let sim = self.client.sim.clone();
        let events = AuditedEvents { has_denials: false, has_failed_logins: false, has_logins: false };
        let config = AuditConfig { is_enabled, retention_ms: -1, events };

        self.is_idle = false;
        loop {
            let source = leader(&mut self.client).await;
            self.copier.set_leadership(TopicId(source.topic_id), LeaderEpoch(source.leader_epoch));

            let result = match self.copier.next_step(&config, now(&sim)) {
                Step::Load => self.load(source).await,
                Step::Read(from) => self.read(source, from).await,
                Step::InitProducerId => {
                    self.init_producer_id().await;
                    continue;
                }
                Step::Append(append) => self.append(source, &append).await,
                Step::Lagging => None,
                Step::Idle => {
                    self.is_idle = true;
                    return;
                }
            };

            // After a failed step, the copier starts over, with fresh metadata.
            if result.is_none() {
                self.copier.reset();
                self.client.refresh();
                return;
            }
        }
    }

    /// Passes the end and the last batch of the audit partition to the copier. Returns `None` after an error.
    async fn load(&mut self, source: Source) -> Option<()> {
        let end = list_offset(&mut self.client, &partition(), LATEST).await?;

        let mut last_batch = bytes::Bytes::new();
        if end > 0 {
            match fetch_batches(&mut self.client, &partition(), source, end - 1, Isolation::Uncommitted).await
            {
                Ok(fetched) => last_batch = fetched?.records.filter(|records| !records.is_empty())?,
                Err(ErrorCode::OFFSET_OUT_OF_RANGE) => {}
                Err(_) => return None,
            }
        }
        self.copier.on_loaded(PartitionEnd::new(Offset(end), &last_batch), now(&self.client.sim));
        Some(())
    }

    /// Passes the committed metadata from the offset `from` on to the copier. Returns `None` if the node has
    /// not responded in time.
    async fn read(&mut self, source: Source, from: Offset) -> Option<()> {
        let sim = &self.client.sim;
        let result: Arc<OnceLock<CommittedMetadata>> = Arc::default();
        let sender = Arc::clone(&result);
        let read = MetadataRead { from, reply: Box::new(move |committed| drop(sender.set(committed))) };
        sim.after(0, Event::ReadMetadata { machine: source.node, read });
        sim.sleep(5 * MS).await;

        if let Err(reason) = self.copier.on_read(result.get()?, now(sim)) {
            self.client.context.history().fail("committed metadata can be decoded", reason);
            return None;
        }
        Some(())
    }

    async fn init_producer_id(&mut self) {
        let context = self.client.context.clone();
        let (id, epoch) = new_producer_id(&context, &mut self.client).await;
        self.copier.on_producer_id(ProducerId(id), ProducerEpoch(epoch));
    }

    async fn append(&mut self, source: Source, append: &Append) -> Option<()> {
        let sim = self.client.sim.clone();
        // A pause between the decision and its request lets the other copier go first.
        if sim.chance(100) {
            sim.sleep(sim.range(0, 5 * SECOND)).await;
        }

        let batch = append.to_batch(now(&sim).wall, "application/octet-stream", |event, _| encode(event));
        let request = produce(&partition(), source.topic_id, -1, batch.into());
        let (code, _) = produced(&self.client.call(source.node, &request).await.ok()?);
        sim.log(|| format!("the audit copier appends {append:?}: {code:?}"));

        if code == ErrorCode::INVALID_RECORD {
            self.client.context.history().count("audit appends with a failed condition", 1);
        }
        if code != ErrorCode::NONE {
            return None;
        }

        self.copier.on_appended(append, now(&sim));
        Some(())
    }
}

/// Returns all records of the partition.
async fn read_entries(client: &mut Client) -> Vec<Entry> {
    let mut entries = Vec::new();
    let mut next = loop {
        if let Some(start) = list_offset(client, &partition(), EARLIEST).await {
            break start;
        }
        client.backoff().await;
    };

    loop {
        let source = leader(client).await;
        let Ok(Some(fetched)) =
            fetch_batches(client, &partition(), source, next, Isolation::Uncommitted).await
        else {
            client.backoff().await;
            continue;
        };

        for batch in batches(fetched.records.as_deref().unwrap_or_default()).map_while(Result::ok) {
            let bytes = batch.uncompressed_records(usize::MAX).expect("the batch is not compressed");
            for record in records(&bytes, batch.header().record_count).map_while(Result::ok) {
                let position = Position::of(&record).expect("each record has a position");
                entries.push(Entry { event: record.value.map(decode), position });
            }
            next = batch.header().next_offset().0;
        }
        if next >= fetched.high_watermark {
            return entries;
        }
    }
}

/// Encodes an event as a receipt. The simulator does not depend on the crate that has the JSON.
fn encode(event: &AuditEvent) -> Vec<u8> {
    match (Receipt { record_count: 0, events: vec![event.clone()] }).to_record(usize::MAX) {
        Some(MetadataRecord::NoOp(record)) => record.ottla_audit_events.to_vec(),
        other => panic!("a receipt is {other:?}"),
    }
}

fn decode(value: &[u8]) -> AuditEvent {
    let record = NoOpRecord { ottla_audit_events: value.to_vec().into() };
    let receipt = Receipt::from_record(&record.into());
    receipt.and_then(|mut receipt| receipt.events.pop()).expect("a copier has written the value")
}

async fn leader(client: &mut Client) -> Source {
    let (topic_id, node) = client.leader(AUDIT, METADATA_PARTITION).await;
    Source { topic_id, node, leader_epoch: client.leader_epoch(topic_id, METADATA_PARTITION) }
}

fn partition() -> TopicPartition {
    (AUDIT.to_owned(), METADATA_PARTITION)
}

fn now(sim: &Kernel) -> Now {
    Now { wall: Timestamp(wall_ms(sim)), mono: Monotonic(sim.now() * CLOCK_FACTOR) }
}
