//! The operator of a mirror: starts it, pauses and resumes it, promotes it, and then checks the copy.
//!
//! The copies have the prefix `copy.`, because the target also has the topics of the usual workload.

mod checks;
mod host;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use ottla_metadata::config::mirrors::{self, MIRROR_CLIENT_ID, MirrorState, SourceId};
use ottla_metadata::image::{ConfigResource, MetadataImage};
use ottla_metadata::inventory::{StateKind, Verdicts};
use ottla_mirror::PartitionStatus;
use ottla_mirror::promotion::{self, CopyState, LaterStart, PartitionEvidence, SourceRange};
use ottla_mirror::state::{self, FailureKind};
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use ottla_protocol::messages::metadata_request::{MetadataRequest, MetadataRequestTopic};
use ottla_protocol::types::{Offset, TopicId};

use self::host::on_source;
use super::queues::{Outgoing, Writer, wall_ms};
use super::{ARCHIVE, EVENTS, TRANSFERS, admin, audited_topics, create_topic};
use crate::client::{Client, CoordinatorType};
use crate::history::{ClientContext, TopicPartition};
use crate::kernel::{Kernel, MS, SECOND};
use crate::machine::CLUSTER_ID;
use crate::network::ADMIN_USER;
use crate::tiering::Retention;

const NAME: &str = "standby";
const PREFIX: &str = "copy.";
/// The copy whose log start offset follows its source's, and which may skip gaps.
pub const ARCHIVE_COPY: &str = "copy.archive";
/// The copies of the source's audited topics.
pub const COPIES: [&str; 3] = ["copy.events", "copy.transfers", ARCHIVE_COPY];
/// A compacted topic of the source.
const LEDGER: &str = "ledger";
/// The name of the tasks that the target runs in the source's kernel.
const REMOTE_TASK: &str = "mirror";

/// The state that the operator shares with the hosts of the fetchers.
struct Mirror {
    source: ClientContext,
    target: ClientContext,
    /// The last status of each partition, by its name at the source.
    statuses: RefCell<BTreeMap<TopicPartition, PartitionStatus>>,
    is_promoted: Cell<bool>,
}

/// Returns the name and partition count of the source's topics that are mirrored.
fn topics(source: &Kernel) -> Vec<(&'static str, i32)> {
    let written =
        audited_topics(source).into_iter().filter(|(name, _)| [EVENTS, TRANSFERS, ARCHIVE].contains(name));
    written.chain([(LEDGER, 1)]).collect()
}

/// Returns the copies whose replicas must have the same batches.
pub fn uncompacted_copies(source: &Kernel) -> Vec<(&'static str, i32)> {
    COPIES
        .into_iter()
        .zip(topics(source))
        .filter(|(_, (name, _))| *name != LEDGER)
        .map(|(copy, it)| (copy, it.1))
        .collect()
}

/// Starts the operator. The source's faults last for `source_duration`.
pub fn begin(source: &ClientContext, target: &ClientContext, source_duration: u64) {
    let source = source.clone();
    let target = target.clone();
    source.sim.spawn("ledger writer", write_ledger(source.clone()));
    let mirror =
        Rc::new(Mirror { source, target, statuses: RefCell::default(), is_promoted: Cell::new(false) });
    // One more node can join as a replacement.
    for node in 0..=mirror.target.sim.nodes() {
        mirror.target.sim.spawn(format!("fetcher {}", node + 1), host::run(Rc::clone(&mirror), node));
    }
    let sim = mirror.target.sim.clone();
    sim.spawn("mirror operator", async move {
        let mut operator = Operator { client: mirror.client(&mirror.target), mirror, attempt: 0 };
        operator.run(source_duration).await;
        operator.client.disconnect_all();
    });
}

async fn write_ledger(source: ClientContext) {
    let sim = source.sim.clone();
    let partition = (LEDGER.to_owned(), 0);
    let mut writer = Writer::start(&source, "ledger-writer".to_owned()).await;
    let configs = [("cleanup.policy", "compact"), ("segment.ms", "3000")];
    create_topic(&mut writer.client, LEDGER, 1, &configs).await;
    while sim.is_working() {
        let count = 1 + sim.index(3);
        let records: Vec<_> =
            (0..count).map(|_| Outgoing::new(sim.index(6) as u32, writer.new_value(), None)).collect();
        let _ = writer.send(&partition, wall_ms(&sim), &records).await;
        sim.sleep(sim.range(MS, SECOND)).await;
    }
    writer.client.disconnect_all();
}

/// Returns the id of a topic once it exists. The client's own lookup would create it.
async fn await_topic(client: &mut Client, name: &str) -> TopicId {
    let topics = Some(vec![MetadataRequestTopic { name: Some(name.to_owned()), ..Default::default() }]);
    let request = MetadataRequest { topics, allow_auto_topic_creation: false, ..Default::default() };
    loop {
        let response = client.call(client.any_node(), &request).await.ok();
        if let Some(topic) = response.and_then(|it| it.topics.into_iter().find(|topic| topic.error_code == 0))
        {
            return TopicId(topic.topic_id);
        }
        client.sim.sleep(200 * MS).await;
    }
}

impl Mirror {
    fn client(&self, cluster: &ClientContext) -> Client {
        Client::with_user(cluster, MIRROR_CLIENT_ID, ADMIN_USER)
    }

    fn partitions(&self) -> Vec<TopicPartition> {
        let topics = topics(&self.source.sim).into_iter();
        topics.flat_map(|(name, count)| (0..count).map(move |index| (name.to_owned(), index))).collect()
    }

    fn image(&self) -> std::sync::Arc<MetadataImage> {
        self.target.sim.image.borrow().clone()
    }

    /// Records a status. Only the source's retention and its loss of unsynced records may fail a partition.
    fn observe(&self, status: PartitionStatus) {
        let is_expected = |kind| match kind {
            FailureKind::Gap => *status.topic == *ARCHIVE,
            FailureKind::Diverged => self.source.sim.nodes() == 1,
            _ => false,
        };
        if let Some(failure) = status.failure.as_ref().filter(|it| !is_expected(it.kind)) {
            let detail = format!("{}-{}: {failure:?}", status.topic, status.id.partition);
            self.target.history().fail("an intact source fails no partition", detail);
        }
        self.statuses.borrow_mut().insert((status.topic.to_string(), status.id.partition), status);
    }

    fn failure(&self, partition: &TopicPartition) -> Option<FailureKind> {
        Some(self.statuses.borrow().get(partition)?.failure.as_ref()?.kind)
    }
}

struct Operator {
    mirror: Rc<Mirror>,
    client: Client,
    attempt: i64,
}

impl Operator {
    async fn run(&mut self, source_duration: u64) {
        let mirror = Rc::clone(&self.mirror);
        let sim = self.client.sim.clone();
        // By then the source has often deleted or compacted its first records.
        sim.sleep(sim.range(0, 25 * SECOND)).await;
        self.start().await;
        // With one node, the source may have lost records that the mirror has not noticed yet.
        let is_forced = mirror.source.sim.nodes() > 1 && sim.chance(300);
        let forced_at = if is_forced { sim.now() + sim.range(0, source_duration) } else { u64::MAX };
        let source = &mirror.source.sim;
        let has_clients =
            || source.is_working() || source.unfinished().iter().any(|name| name != REMOTE_TASK);
        while sim.now() < forced_at && has_clients() {
            self.intervene().await;
        }
        if !is_forced {
            let last_request_at = source.network.borrow().all_arrived_at;
            sim.sleep(last_request_at.saturating_sub(sim.now()) + SECOND).await;
            self.await_readiness().await;
        }
        let diverged =
            mirror.partitions().into_iter().filter(|it| mirror.failure(it) == Some(FailureKind::Diverged));
        let diverged: Vec<_> = diverged.collect();
        self.promote().await;
        mirror.is_promoted.set(true);
        let kind = if is_forced { "forced promotions" } else { "planned promotions" };
        mirror.target.history().count(kind, 1);
        mirror.target.history().count("diverged partitions", diverged.len() as u64);
        for partition in mirror.partitions() {
            let promise = match (diverged.contains(&partition), is_forced) {
                (true, _) => checks::Promise::None,
                (_, true) => checks::Promise::Prefix,
                (_, false) => checks::Promise::Everything,
            };
            sim.spawn(format!("check of {partition:?}"), checks::run(Rc::clone(&mirror), partition, promise));
        }
    }

    async fn start(&mut self) {
        let mirror = Rc::clone(&self.mirror);
        let sim = self.client.sim.clone();
        self.alter(&ConfigResource::group(&mirrors::group_id(NAME)), &[(mirrors::TOPICS, ".*")]).await;
        for (name, count) in topics(&mirror.source.sim) {
            let topic_id = on_source(&mirror, async move |client| await_topic(client, name).await).await;
            let source = SourceId { cluster_id: CLUSTER_ID.to_owned(), topic_id };
            let mut configs = match &sim.tiering {
                _ if name == LEDGER => {
                    vec![("cleanup.policy", "compact".to_owned()), ("segment.ms", "5000".to_owned())]
                }
                Some(tiering) => tiering.config.topic_configs(Retention::Unlimited),
                None => vec![("segment.ms", sim.range(4_000, 40_000).to_string())],
            };
            configs.extend([(mirrors::NAME, NAME.to_owned()), (mirrors::SOURCE, source.to_string())]);
            let configs: Vec<_> = configs.iter().map(|(key, value)| (*key, value.as_str())).collect();
            create_topic(&mut self.client, &format!("{PREFIX}{name}"), count, &configs).await;
        }
    }

    /// Waits, and then may pause a topic for a while, move a partition, or skip a gap.
    async fn intervene(&mut self) {
        let mirror = Rc::clone(&self.mirror);
        let sim = self.client.sim.clone();
        sim.sleep(sim.range(100 * MS, 4 * SECOND)).await;
        let partitions = mirror.partitions();
        let (name, index) = &partitions[sim.index(partitions.len())];
        let copy = format!("{PREFIX}{name}");
        if sim.chance(150) {
            self.alter(&ConfigResource::topic(&copy), &[(mirrors::STATE, MirrorState::Paused.name())]).await;
            sim.sleep(sim.range(0, 12 * SECOND)).await;
            self.alter(&ConfigResource::topic(&copy), &[(mirrors::STATE, MirrorState::Mirroring.name())])
                .await;
        } else if sim.nodes() > 1 && sim.is_working() && sim.chance(150) {
            let node = self.client.any_node();
            admin::reassign(&mirror.target, &mut self.client, node, (&copy, *index), 3).await;
        }
        self.skip_gaps().await;
    }

    async fn skip_gaps(&mut self) {
        if self.mirror.partitions().iter().any(|it| self.mirror.failure(it) == Some(FailureKind::Gap)) {
            self.attempt += 1;
            let configs = [(mirrors::ATTEMPT, &*self.attempt.to_string()), (mirrors::SKIP_GAP, "true")];
            self.alter(&ConfigResource::topic(&format!("{PREFIX}{ARCHIVE}")), &configs).await;
            self.mirror.target.history().count("gaps skipped", 1);
        }
    }

    /// Waits until no partition has an obstacle, unless it has diverged.
    async fn await_readiness(&mut self) {
        let mirror = Rc::clone(&self.mirror);
        let mut earlier = None::<Vec<SourceRange>>;
        loop {
            let partitions = mirror.partitions();
            let read = async move |client: &mut Client| {
                let mut ends = Vec::new();
                for partition in partitions {
                    let data = checks::fetch_first(client, &partition).await.1;
                    ends.push(SourceRange {
                        start: Offset(data.log_start_offset),
                        end: Offset(data.high_watermark),
                        stable_end: Offset(data.last_stable_offset),
                    });
                }
                ends
            };
            let ends = on_source(&mirror, read).await;
            let is_ready = |index: usize, partition: &TopicPartition| {
                let status = mirror.statuses.borrow().get(partition).cloned();
                let (status, earlier) = status.zip(earlier.as_ref())?;
                let copy = CopyState::Copying {
                    start: ends[index].start,
                    committed_end: status.committed_end?,
                    is_confirmed: status.is_caught_up,
                };
                let evidence = PartitionEvidence {
                    name: partition.to_string(),
                    earlier: Some(earlier[index]),
                    source: Some(ends[index]),
                    copy,
                };
                let verdict = promotion::judge(&[evidence], Verdicts::default(), LaterStart::Refused)
                    .verdict(StateKind::Records);
                mirror.target.sim.log(|| format!("{partition:?} has the verdict {verdict:?}: {status:?}"));
                let has_diverged = mirror.failure(partition) == Some(FailureKind::Diverged);
                (has_diverged || !verdict.is_obstacle()).then_some(())
            };
            if mirror.partitions().iter().enumerate().all(|(index, it)| is_ready(index, it).is_some()) {
                return;
            }
            earlier = Some(ends);
            // A request to pause that has timed out may have arrived after the one to resume.
            let image = mirror.image();
            for topic in image.configs.mirror_topics().keys().map(|name| ConfigResource::topic(name)) {
                if MirrorState::of(&image.configs.get_or_empty(&topic)) == Some(MirrorState::Paused) {
                    self.alter(&topic, &[(mirrors::STATE, MirrorState::Mirroring.name())]).await;
                }
            }
            self.skip_gaps().await;
            self.client.sim.sleep(2 * SECOND).await;
        }
    }

    /// Sets all topics to `stopping`, and then ends their promotions as the server's synchronization does.
    async fn promote(&mut self) {
        for (name, _) in topics(&self.mirror.source.sim) {
            let topic = ConfigResource::topic(&format!("{PREFIX}{name}"));
            self.alter(&topic, &[(mirrors::STATE, MirrorState::Stopping.name())]).await;
        }
        let group = mirrors::group_id(NAME);
        loop {
            self.client.sim.sleep(200 * MS).await;
            let image = self.mirror.image();
            if image.configs.mirror_topics().is_empty() {
                return;
            }
            let stopping = promotion::stopping_topics(&image, NAME);
            let request = state::load_request(&group, &promotion::partitions(&stopping));
            let code = |response: &_| state::loaded(response).err().map_or(0, |code| code.0);
            let response = self.client.call_coordinator(CoordinatorType::Group, &group, &request, code).await;
            let states = response.ok().and_then(|(response, _)| state::loaded(&response).ok());
            if let Some(request) = states.and_then(|states| promotion::end_request(&stopping, &states)) {
                let node = self.client.any_node();
                let _ = self.client.call(node, &request).await;
            }
        }
    }

    /// Sets configs, and retries until that succeeds.
    async fn alter(&mut self, resource: &ConfigResource, configs: &[(&str, &str)]) {
        let config = |(key, value): &(&str, &str)| AlterableConfig {
            name: (*key).to_owned(),
            config_operation: 0,
            value: Some((*value).to_owned()),
        };
        let resources = vec![AlterConfigsResource {
            resource_type: resource.kind.id(),
            resource_name: resource.name.to_string(),
            configs: configs.iter().map(config).collect(),
        }];
        let request = IncrementalAlterConfigsRequest { resources, validate_only: false };
        self.client.sim.log(|| format!("the operator sets {configs:?} on {}", resource.name));
        loop {
            let node = self.client.any_node();
            let response = self.client.call(node, &request).await.ok();
            if response
                .is_some_and(|it| it.responses.iter().all(|it| ErrorCode(it.error_code) == ErrorCode::NONE))
            {
                return;
            }
            self.client.sim.sleep(200 * MS).await;
        }
    }
}
