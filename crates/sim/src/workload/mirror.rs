//! A mirror between two clusters, with the server's decisions.
//!
//! ```text
//! source: producers, ledger, queue, changes ◄── fetcher and synchronizer of each node ──► target
//!                      operator: start ─► pause, move, repair ─► promote ─► checks, inventory, queue
//! ```

mod changes;
mod checks;
mod fetcher;
mod inventory;
mod ledger;
mod operator;
mod queue;
mod synchronizer;
mod tasks;
mod worker;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use ottla_metadata::config::mirrors::MIRROR_CLIENT_ID;
use ottla_metadata::image::{ConfigResource, MetadataImage};
use ottla_mirror::PartitionStatus;
use ottla_mirror::state::{Failure, FailureKind};
use ottla_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use ottla_protocol::time::{Monotonic, Now, Timestamp};
use ottla_protocol::types::{PartitionId, TopicId};

use self::queue::Queue;
use super::queues::{scheduler, wall_ms};
use super::{ARCHIVE, EVENTS, SETUP_TASK, TRANSFERS, audited_topics};
use crate::client::Client;
use crate::history::{ClientContext, TopicPartition};
use crate::kernel::{MS, Sim};
use crate::network::ADMIN_USER;
use crate::parts::{Clients, Part, Parts};

const NAME: &str = "standby";
/// The topics whose old records the source deletes. Their copies may skip gaps.
pub const EXPIRING: [&str; 2] = [ARCHIVE, scheduler::SOURCE];

/// The values of Kafka's `AlterConfigOp.OpType`.
const SET: i8 = 0;
const DELETE: i8 = 1;

/// The state that the operator shares with the hosts and the source's clients.
pub struct Mirror {
    source: ClientContext,
    target: ClientContext,
    parts: Parts,
    /// The target's `min.insync.replicas`, which its checkers assume for every topic.
    isr_size_min: usize,
    queue: Queue,
    /// The last status of each partition of a copy.
    statuses: RefCell<BTreeMap<PartitionId, PartitionStatus>>,
    /// Whether the source has ever had a short `delete.retention.ms`.
    may_miss_tombstones: Cell<bool>,
    /// The id of a topic of the source whose records no longer reach the fetchers.
    starved_topic: Cell<Option<TopicId>>,
    /// Whether the round of a promotion is running. As under the server's lock, no other round begins then.
    is_comparing: Cell<bool>,
    is_promoted: Cell<bool>,
}

/// Starts the operator, the hosts, and those of the source's clients that `parts` enables. The source's
/// faults last for `source_duration`.
pub fn begin(
    source: &ClientContext,
    target: &ClientContext,
    parts: Parts,
    isr_size_min: usize,
    source_duration: u64,
) -> Rc<Mirror> {
    let mirror = Rc::new(Mirror {
        source: source.clone(),
        target: target.clone(),
        parts,
        isr_size_min,
        queue: Queue::default(),
        statuses: RefCell::default(),
        may_miss_tombstones: Cell::new(false),
        starved_topic: Cell::new(None),
        is_comparing: Cell::new(false),
        is_promoted: Cell::new(false),
    });
    source.sim.spawn("source clients", start_source_clients(Rc::clone(&mirror)));

    // One more node can join as a replacement.
    let sim = &target.sim;
    for node in 0..=sim.nodes() {
        let id = node + 1;
        sim.spawn(format!("fetcher {id}"), fetcher::run(Rc::clone(&mirror), node));
        sim.spawn(format!("synchronizer {id}"), synchronizer::run(Rc::clone(&mirror), node));
        sim.spawn(format!("promoter {id}"), synchronizer::end_promotions(Rc::clone(&mirror), node));
    }
    sim.spawn("mirror operator", operator::run(Rc::clone(&mirror), source_duration));
    mirror
}

async fn start_source_clients(mirror: Rc<Mirror>) {
    let source = &mirror.source;
    await_setup(&source.sim).await;
    for part in [Clients::Compacted, Clients::Delays, Clients::Ordered].map(Part::Clients) {
        if mirror.parts.has(part) {
            source.sim.record_part(part, &format!("clients begin: {part}"));
        }
    }

    source.sim.spawn("source changes", changes::run(source.clone()));
    if mirror.has(Clients::Compacted) {
        source.sim.spawn("ledger writer", ledger::write(source.clone()));
    }
    if mirror.has_queue() {
        queue::start(Rc::clone(&mirror)).await;
    }
}

/// Waits until the workload of a cluster has its rights and its topics.
async fn await_setup(sim: &Sim) {
    while sim.unfinished().iter().any(|name| name == SETUP_TASK) {
        sim.sleep(200 * MS).await;
    }
}

impl Mirror {
    /// Returns the name and partition count of the copies whose replicas must have the same batches.
    pub fn uncompacted_topics(&self) -> Vec<(&'static str, i32)> {
        self.topics().into_iter().filter(|(name, _)| *name != ledger::TOPIC).collect()
    }

    /// Returns the name and partition count of the topics that are mirrored.
    fn topics(&self) -> Vec<(&'static str, i32)> {
        let mut topics = audited_topics(&self.source.sim);
        topics.retain(|(name, _)| [EVENTS, TRANSFERS, ARCHIVE].contains(name));
        if self.has(Clients::Compacted) {
            topics.push((ledger::TOPIC, 1));
        }
        if self.has_queue() {
            topics.extend(queue::TOPICS);
        }
        topics
    }

    fn partitions(&self) -> Vec<TopicPartition> {
        let topics = self.topics().into_iter();
        topics.flat_map(|(name, count)| (0..count).map(move |index| (name.to_owned(), index))).collect()
    }

    fn has(&self, clients: Clients) -> bool {
        self.parts.has(Part::Clients(clients))
    }

    fn has_queue(&self) -> bool {
        // With one node, workers get records before they are synced
        // (docs/design/durability.md#acknowledgements).
        self.has(Clients::Delays) && self.source.sim.nodes() > 1
    }

    fn client(&self, cluster: &ClientContext) -> Client {
        Client::with_user(cluster, MIRROR_CLIENT_ID, ADMIN_USER)
    }

    fn image(&self) -> Arc<MetadataImage> {
        self.target.sim.image.borrow().clone()
    }

    fn now(&self) -> Now {
        Now { wall: Timestamp(wall_ms(&self.target.sim)), mono: Monotonic(self.target.sim.now()) }
    }

    /// Records a status. A partition may fail only if its source has deleted or lost records.
    fn observe(&self, status: PartitionStatus) {
        let is_expected = |failure: &Failure| match failure.kind {
            FailureKind::Gap => *status.topic == *ARCHIVE,
            // Compaction can remove a leader epoch, which a mirror must take for a loss
            // (docs/design/copies.md#fetching).
            FailureKind::Diverged if failure.detail.contains("lost the leader epoch") => {
                self.source.sim.nodes() == 1 || *status.topic == *ledger::TOPIC
            }
            FailureKind::Diverged => self.source.sim.nodes() == 1,
            FailureKind::Tombstones => self.may_miss_tombstones.get(),
            _ => false,
        };

        if let Some(failure) = status.failure.as_ref().filter(|failure| !is_expected(failure)) {
            let detail = format!("{}-{}: {failure:?}", status.topic, status.id.partition);
            self.target.history().fail("an intact source fails no partition", detail);
        }

        self.statuses.borrow_mut().insert(status.id, status);
    }

    /// Returns the last status of the current copy of a partition.
    fn status(&self, (topic, index): &TopicPartition) -> Option<PartitionStatus> {
        let id = PartitionId { topic_id: self.image().topics.by_name(topic)?.id, partition: *index };
        self.statuses.borrow().get(&id).cloned()
    }

    /// Returns the partitions that have a failure of this kind.
    fn failed(&self, kind: FailureKind) -> Vec<TopicPartition> {
        let failure = |partition: &TopicPartition| Some(self.status(partition)?.failure?.kind);
        self.partitions().into_iter().filter(|partition| failure(partition) == Some(kind)).collect()
    }
}

/// Builds the request that sets configs, and deletes those without a value.
fn alter_request(
    resource: &ConfigResource,
    configs: &[(&str, Option<&str>)],
) -> IncrementalAlterConfigsRequest {
    let configs = configs.iter().map(|(key, value)| AlterableConfig {
        name: (*key).to_owned(),
        config_operation: if value.is_some() { SET } else { DELETE },
        value: Some(value.unwrap_or(ottla_protocol::types::CONFIRMED_DELETION).to_owned()),
    });
    let resources = vec![AlterConfigsResource {
        resource_type: resource.kind.id(),
        resource_name: resource.name.to_string(),
        configs: configs.collect(),
    }];
    IncrementalAlterConfigsRequest { resources, validate_only: false }
}

/// Sets configs, and retries until that succeeds.
async fn set_configs(client: &mut Client, resource: &ConfigResource, configs: &[(&str, &str)]) {
    let changes: Vec<_> = configs.iter().map(|(key, value)| (*key, Some(*value))).collect();
    let request = alter_request(resource, &changes);
    loop {
        let response = client.call(client.any_node(), &request).await;
        client.sim.log(|| format!("the operator sets {configs:?} on {}: {response:?}", resource.name));
        if response.is_ok_and(|response| response.responses.iter().all(|result| result.error_code == 0)) {
            return;
        }
        client.sim.sleep(200 * MS).await;
    }
}
