//! The operator of a mirror: starts it, pauses and resumes it, applies the guide's remedies, and promotes it.

use std::rc::Rc;

use ottla_metadata::config::mirrors::{self, MirrorState};
use ottla_metadata::image::ConfigResource;
use ottla_metadata::inventory::{StateKind, Verdict};
use ottla_mirror::promotion::{self, CopyState, LaterStart, PartitionEvidence, SourceRange, Surplus};
use ottla_mirror::state::FailureKind;
use ottla_protocol::messages::delete_topics_request::{DeleteTopicState, DeleteTopicsRequest};
use ottla_protocol::types::Offset;

use super::super::admin;
use super::super::queues::scheduler::TARGET;
use super::super::replay::{EARLIEST, list_offset};
use super::checks::{self, Promise};
use super::synchronizer::synchronize_everything;
use super::tasks::CALL_TASK;
use super::{ARCHIVE, Mirror, NAME, alter_request, await_setup, inventory, ledger, queue, set_configs};
use crate::client::Client;
use crate::history::TopicPartition;
use crate::kernel::{MS, SECOND, Sim};
use crate::parts::Clients;
use crate::tiering::Retention;

/// Duration of a pause in which the source's cleaner can remove a tombstone.
const LONG_PAUSE: u64 = 25 * SECOND;

struct Operator {
    mirror: Rc<Mirror>,
    sim: Sim,
    client: Client,
    /// The last value of `ottla.mirror.attempt`.
    attempt: i64,
    /// Whether the copies began with a retention that is shorter than their sources'.
    had_short_retention: bool,
}

/// Runs the mirror until it is promoted, and then starts the checks. The source's faults last for
/// `source_duration`.
pub async fn run(mirror: Rc<Mirror>, source_duration: u64) {
    let sim = mirror.target.sim.clone();
    let source = &mirror.source.sim;
    // With one node, the source may have lost records that the mirror has not noticed yet.
    let is_failover = source.nodes() > 1 && sim.chance(300);

    // The tiering checker and the queue's checks know only the source's retention.
    let had_short_retention = !is_failover && sim.tiering.is_none() && !mirror.has_queue() && sim.chance(300);

    let client = mirror.client(&mirror.target);
    let mut operator =
        Operator { mirror: Rc::clone(&mirror), sim: sim.clone(), client, attempt: 0, had_short_retention };

    // By then the source has often deleted or compacted its first records.
    sim.sleep(sim.range(0, 25 * SECOND)).await;
    await_setup(&sim).await;
    operator.start().await;

    let failover_at = if is_failover { sim.now() + sim.range(0, source_duration) } else { u64::MAX };
    let has_clients = || source.is_working() || source.unfinished().iter().any(|name| name != CALL_TASK);
    while sim.now() < failover_at && has_clients() {
        operator.intervene().await;
    }

    if is_failover {
        operator.prepare_failover().await;
    } else {
        // Requests that have timed out may still reach the source, so wait for the last of them.
        let last_request_at = source.network.borrow().all_arrived_at;
        sim.sleep(last_request_at.saturating_sub(sim.now()) + SECOND).await;
        while !operator.is_ready().await {
            operator.repair().await;
        }
    }

    let diverged = mirror.failed(FailureKind::Diverged);
    operator.promote().await;
    operator.client.disconnect_all();
    start_checks(&mirror, if is_failover { Promise::Prefix } else { Promise::Everything }, &diverged);
}

fn start_checks(mirror: &Rc<Mirror>, promise: Promise, diverged: &[TopicPartition]) {
    let sim = &mirror.target.sim;
    let is_planned = promise == Promise::Everything && diverged.is_empty();
    mirror.target.history().count(if is_planned { "planned promotions" } else { "forced promotions" }, 1);
    mirror.target.history().count("diverged partitions", diverged.len() as u64);

    if is_planned {
        sim.spawn("check of the inventory", inventory::check(Rc::clone(mirror)));
    }
    if mirror.has_queue() {
        sim.spawn("check of the queue", queue::check(Rc::clone(mirror), promise));
    }
    for partition in mirror.partitions().into_iter().filter(|(topic, _)| !queue::has_topic(topic)) {
        let promise = if diverged.contains(&partition) { Promise::None } else { promise };
        sim.spawn(format!("check of {partition:?}"), checks::run(Rc::clone(mirror), partition, promise));
    }
}

impl Operator {
    /// Starts the mirror, and waits until it has created its topics.
    async fn start(&mut self) {
        self.configure(if self.had_short_retention { "8000" } else { "-1" }).await;
        self.await_copies().await;
    }

    /// Runs `ottla mirror start`, with a `retention.ms` for all copies.
    async fn configure(&mut self, retention_ms: &str) {
        let mut overrides = vec![format!("retention.ms={retention_ms}"), "retention.bytes=-1".to_owned()];
        overrides.push(format!("min.insync.replicas={}", self.mirror.isr_size_min));
        if let Some(tiering) = &self.sim.tiering {
            let configs = tiering.config.topic_configs(Retention::Unlimited);
            overrides.extend(configs.iter().map(|(key, value)| format!("{key}={value}")));
        }

        let names: Vec<_> = self.mirror.topics().into_iter().map(|(name, _)| name).collect();
        let configs = [
            (mirrors::TOPICS, &*names.join("|")),
            (mirrors::TOPIC_CONFIGS, &*overrides.join(";")),
            (mirrors::ACLS, &*self.sim.has_authorizer.to_string()),
        ];
        set_configs(&mut self.client, &ConfigResource::group(&mirrors::group_id(NAME)), &configs).await;
    }

    async fn await_copies(&self) {
        while self.mirror.image().configs.mirror_topics().len() < self.mirror.topics().len() {
            self.sim.sleep(500 * MS).await;
        }
    }

    /// Waits, and then may pause a topic for a while, or move a partition.
    async fn intervene(&mut self) {
        let mirror = Rc::clone(&self.mirror);
        let sim = self.sim.clone();
        sim.sleep(sim.range(100 * MS, 4 * SECOND)).await;

        let partitions = mirror.partitions();
        let (name, index) = &partitions[sim.index(partitions.len())];

        // Once per run, pause the compacted topic for so long that the source can remove tombstones that the
        // copy has not got.
        if mirror.has(Clients::Compacted) && !mirror.may_miss_tombstones.get() && sim.chance(100) {
            mirror.may_miss_tombstones.set(true);
            self.set_state(ledger::TOPIC, MirrorState::Paused).await;
            self.set_delete_retention("1000").await;
            sim.sleep(LONG_PAUSE).await;
            // The source's configs then show no trace of the short retention.
            if sim.chance(500) {
                self.set_delete_retention(ledger::DELETE_RETENTION_MS).await;
            }
        } else if sim.chance(150) {
            self.set_state(name, MirrorState::Paused).await;
            sim.sleep(sim.range(0, 12 * SECOND)).await;
        } else if sim.nodes() > 1 && sim.is_working() && sim.chance(150) {
            let node = self.client.any_node();
            admin::reassign(&mirror.target, &mut self.client, node, (name, *index), 3).await;
        }
        self.repair().await;
    }

    /// Waits until the queue's configs have followed, because a failover promises nothing before. Then it
    /// usually lets the copy of the queue's topic fall behind that of its delay topic.
    async fn prepare_failover(&mut self) {
        if !self.mirror.has_queue() {
            return;
        }
        while !queue::is_configured(&self.mirror.image()) {
            self.repair().await;
            self.sim.sleep(SECOND).await;
        }

        if self.sim.chance(800) {
            self.sim.log(|| format!("the copy of {TARGET} falls behind"));
            let id = self.mirror.source.sim.image.borrow().topics.by_name(TARGET).map(|topic| topic.id);
            self.mirror.starved_topic.set(id);

            let until = self.sim.now() + self.sim.range(0, 15 * SECOND);
            while self.sim.now() < until {
                queue::witness_copied_jobs(&self.mirror, &mut self.client).await;
                self.sim.sleep(SECOND).await;
            }
        }
    }

    /// Resumes the paused topics, and applies the remedies of the failed partitions.
    async fn repair(&mut self) {
        // A request to pause that has timed out may also arrive after the one to resume.
        for (name, _) in self.mirror.topics() {
            if self.state_of(name) == Some(MirrorState::Paused) {
                self.set_state(name, MirrorState::Mirroring).await;
            }
        }

        if !self.mirror.failed(FailureKind::Gap).is_empty() {
            self.attempt += 1;
            let configs = [(mirrors::ATTEMPT, &*self.attempt.to_string()), (mirrors::SKIP_GAP, "true")];
            set_configs(&mut self.client, &ConfigResource::topic(ARCHIVE), &configs).await;
            self.mirror.target.history().count("gaps skipped", 1);
        }

        if !self.mirror.failed(FailureKind::Tombstones).is_empty() {
            self.set_delete_retention(ledger::DELETE_RETENTION_MS).await;
            self.copy_again(ledger::TOPIC).await;
            self.mirror.target.history().count("copies replaced for missed tombstones", 1);
        }
    }

    /// Deletes a copy, and waits until the mirror has made a new one.
    async fn copy_again(&mut self, name: &str) {
        let Some(id) = self.mirror.image().topics.by_name(name).map(|topic| topic.id) else { return };
        self.sim.log(|| format!("the operator deletes the copy of {name}"));
        let topics = vec![DeleteTopicState { name: None, topic_id: id.0 }];
        let request = DeleteTopicsRequest { topics, timeout_ms: 5_000, ..Default::default() };
        while self.mirror.image().topics.by_id(id).is_some() {
            let _ = self.client.call(self.client.any_node(), &request).await;
            self.sim.sleep(200 * MS).await;
        }
        self.client.refresh();
        self.await_copies().await;
    }

    /// Gathers the evidence as `ottla mirror promote` does, and returns `true` if that finds no obstacle.
    /// If a partition has diverged, the operator must force the promotion, and waits only for the others'
    /// records.
    async fn is_ready(&mut self) -> bool {
        let mirror = Rc::clone(&self.mirror);
        if self.had_short_retention {
            self.configure("-1").await;
        }

        // The source is read before and after the copies, so that the verdict shows whether it still changes.
        // The pause is the default of the command's `--quiet-time`, for which the source must get no record.
        let earlier = self.read_source().await;
        self.sim.sleep(2 * SECOND).await;
        let mut copies = Vec::new();
        for partition in mirror.partitions() {
            copies.push(self.read_copy(&partition).await);
        }
        let round = synchronize_everything(&mirror).await;
        let later = self.read_source().await;

        let diverged = mirror.failed(FailureKind::Diverged);
        let mut evidence = Vec::new();
        let mut expired = Vec::new();
        for (index, (partition, copy)) in mirror.partitions().into_iter().zip(copies).enumerate() {
            if diverged.contains(&partition) {
                continue;
            }
            let name = format!("{}-{}", partition.0, partition.1);
            if matches!(copy, CopyState::Copying { start, .. } if start > later[index].start) {
                expired.push(partition.0);
            }
            evidence.push(PartitionEvidence {
                name,
                earlier: Some(earlier[index]),
                source: Some(later[index]),
                copy,
                // The checks expect all records of the source, so this operator gives up none.
                expiry: None,
                // The copies have an unlimited retention of their own.
                surplus: Surplus::Kept,
            });
        }
        let mut verdicts = promotion::judge(&evidence, round.verdicts, LaterStart::Refused);

        // The source's scheduler has ended with the workload, so the source releases nothing without a pause.
        verdicts.accept(StateKind::DelayCheckpoints);
        self.sim.log(|| format!("the promotion has the obstacles {:?}", verdicts.obstacles()));

        // A copy whose own retention has deleted records that its source still has must be made again.
        if self.had_short_retention && verdicts.verdict(StateKind::LogStartOffsets) == Verdict::Differs {
            expired.dedup();
            for name in expired {
                self.copy_again(&name).await;
                mirror.target.history().count("copies replaced for expired records", 1);
            }
        }

        if diverged.is_empty() {
            return verdicts.obstacles().is_empty();
        }
        ![StateKind::Records, StateKind::LogStartOffsets]
            .iter()
            .any(|kind| verdicts.verdict(*kind).is_obstacle())
    }

    /// Returns the range of each mirrored partition at the source.
    async fn read_source(&self) -> Vec<SourceRange> {
        let partitions = self.mirror.partitions();
        let read = async move |client: &mut Client| {
            let mut ranges = Vec::new();
            for partition in partitions {
                let (start, data) = checks::fetch_first(client, &partition).await;
                let end = Offset(data.high_watermark);
                ranges.push(SourceRange { start, end, stable_end: Offset(data.last_stable_offset) });
            }
            ranges
        };
        self.mirror.on_source(read).await
    }

    async fn read_copy(&mut self, partition: &TopicPartition) -> CopyState {
        let Some(status) = self.mirror.status(partition) else { return CopyState::Unknown };
        if status.failure.is_some() {
            return CopyState::Failed;
        }
        if status.state == MirrorState::Paused {
            return CopyState::Paused;
        }

        let start = list_offset(&mut self.client, partition, EARLIEST).await.map(Offset);
        let (Some(start), Some(committed_end)) = (start, status.committed_end) else {
            return CopyState::Unknown;
        };
        let is_confirmed = status.is_caught_up && !status.has_open_transaction;
        CopyState::Copying { start, committed_end, is_confirmed }
    }

    /// Begins the promotion of all topics, and waits until the synchronizers have ended it.
    async fn promote(&mut self) {
        let stopping = [(mirrors::STATE, Some(MirrorState::Stopping.name()))];
        let mut request =
            alter_request(&ConfigResource::group(&mirrors::group_id(NAME)), &[(mirrors::TOPICS, None)]);
        for (name, _) in self.mirror.topics() {
            request.resources.extend(alter_request(&ConfigResource::topic(name), &stopping).resources);
        }

        self.sim.log(|| "the operator promotes the mirror".to_owned());
        while !self.mirror.image().configs.mirror_topics().is_empty() {
            let mut states = self.mirror.topics().into_iter().filter_map(|(name, _)| self.state_of(name));
            if states.any(|state| state != MirrorState::Stopping) {
                let _ = self.client.call(self.client.any_node(), &request).await;
            }
            self.sim.sleep(200 * MS).await;
        }
        self.mirror.is_promoted.set(true);
    }

    fn state_of(&self, topic: &str) -> Option<MirrorState> {
        MirrorState::of(&self.mirror.image().configs.get_or_empty(&ConfigResource::topic(topic)))
    }

    async fn set_state(&mut self, topic: &str, state: MirrorState) {
        set_configs(&mut self.client, &ConfigResource::topic(topic), &[(mirrors::STATE, state.name())]).await;
    }

    /// Sets the `delete.retention.ms` of the ledger at the source.
    async fn set_delete_retention(&self, value: &'static str) {
        let set = async move |client: &mut Client| {
            // With the mirror's client id, only a copy can be changed.
            "source-admin".clone_into(&mut client.name);
            set_configs(client, &ConfigResource::topic(ledger::TOPIC), &[("delete.retention.ms", value)])
                .await;
        };
        self.mirror.on_source(set).await;
    }
}
