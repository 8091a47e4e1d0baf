//! Cluster-wide invariants that need the internal state of all nodes, and that no client could check.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use ottla_broker::shard::ReplicaStatus;
use ottla_metadata::image::MetadataImage;
use ottla_protocol::collect::CollectTree;
use ottla_protocol::record::batches;
use ottla_protocol::types::{BrokerId, LeaderEpoch, Offset, PartitionId};

use crate::history::History;
use crate::kernel::{MS, Sim};
use crate::machine::Machine;
use crate::process::Process;
use crate::workload::ARCHIVE;
use crate::world::World;

/// Minimum time between two checks of a node's partitions, in nanoseconds.
const INTERVAL: u64 = 20 * MS;
/// Maximum number of metadata images kept for comparison with lagging nodes.
const IMAGES_MAX: usize = 500;

/// Checker of cluster-wide invariants, with the node states that it has observed.
#[derive(Default)]
pub struct InvariantChecker {
    /// The leader of each epoch of the metadata quorum.
    controllers: BTreeMap<LeaderEpoch, usize>,
    /// The metadata image at each offset, from the first node that reached the offset.
    images: BTreeMap<Offset, Arc<MetadataImage>>,
    /// The leader of each partition epoch, its incarnation, and its highest high watermark.
    leaderships: BTreeMap<(PartitionId, LeaderEpoch), Leadership>,
    /// The highest high watermark of any leader, and its epoch.
    committed: BTreeMap<PartitionId, (LeaderEpoch, Offset)>,
    /// Time of the last check of each node's partitions.
    checked_at: BTreeMap<usize, u64>,
    /// Offset of the last checked image of each node.
    checked_offsets: BTreeMap<usize, Offset>,
    /// The node, the partition and the base offset of each batch that a fault has corrupted or removed.
    damaged_batches: BTreeSet<(usize, PartitionId, Offset)>,
}

#[derive(Clone, Copy)]
struct Leadership {
    leader: usize,
    incarnation: u64,
    high_watermark: Offset,
}

impl InvariantChecker {
    /// Returns the newest metadata image that any node has published.
    #[must_use]
    pub fn committed_image(&self) -> Option<Arc<MetadataImage>> {
        self.images.values().next_back().cloned()
    }

    /// Checks a node's control plane. Returns the committed metadata offset if this node is the first to
    /// reach it.
    pub fn check_node(
        &mut self,
        index: usize,
        process: &Process,
        sim: &Sim,
        history: &mut History,
    ) -> Option<Offset> {
        if let Some(epoch) = process.quorum_leader_epoch() {
            let leader = *self.controllers.entry(epoch).or_insert(index);
            if leader != index {
                let detail =
                    format!("nodes {} and {} lead the quorum in epoch {epoch}", leader + 1, index + 1);
                history.fail("one leader per epoch", detail);
            }
        }

        let image = process.image();
        let offset = image.provenance.last_contained_offset;

        // Before the first record a node has only its formatted state, and only the initial voters have a
        // snapshot.
        if offset < Offset::ZERO || self.checked_offsets.insert(index, offset) == Some(offset) {
            return None;
        }
        record_leaderships(index, image, sim.now(), history);

        let is_newest = self.images.last_key_value().is_none_or(|(newest, _)| offset > *newest);
        if is_newest {
            check_fences(image, history);
            // Two requests that have timed out may disable and enable it between two checks of tiering.
            if process.is_tiering_disabled(ARCHIVE) {
                history.observe_tiering_disabled();
            }
            sim.image.replace(Arc::clone(image));
        }

        if !self.images.contains_key(&offset) {
            let before = self.images.range(..offset).next_back();
            log_partition_changes(sim, before.map(|(_, before)| &**before), image);
        }

        // The first node that reaches an offset provides the image with which all others are compared.
        let known = self.images.entry(offset).or_insert_with(|| Arc::clone(image));
        if !Arc::ptr_eq(known, image) && known != image {
            let detail = format!("node {} differs at {offset}: {}", index + 1, difference(known, image));
            history.fail("images are equal at equal offsets", detail);
        }

        while self.images.len() > IMAGES_MAX {
            self.images.pop_first();
        }

        is_newest.then_some(offset)
    }

    /// Checks that a node is not fenced while it relies on the image `leased`, in which it is unfenced.
    pub fn check_lease(&self, index: usize, leased: Option<&Arc<MetadataImage>>, history: &mut History) {
        let Some(leased) = leased else { return };
        let id = crate::machine::broker_id(index);
        let Some(own) = leased.cluster.broker(id).filter(|own| !own.fenced) else { return };

        // A later registration has another epoch, and is not covered by this lease.
        let is_fenced = |image: &MetadataImage| {
            image.cluster.broker(id).is_some_and(|broker| broker.fenced && broker.epoch == own.epoch)
        };
        let mut later = self.images.range(leased.provenance.last_contained_offset..);
        if let Some((offset, _)) = later.find(|(_, image)| is_fenced(image)) {
            history
                .fail("a broker is not fenced during its lease", format!("broker {id}, at offset {offset}"));
        }
    }

    /// Checks the replicas of a node, at most once per [`INTERVAL`].
    pub fn check_partitions(&mut self, index: usize, process: &Process, now: u64, history: &mut History) {
        if !self.begin_check(index, now) {
            return;
        }

        for status in process.replica_statuses().filter(|status| status.is_leader) {
            self.check_leader(index, process.incarnation(), &status, history);
        }

        self.check_corrupt_ranges(index, process, history);
    }

    /// Checks the logs of the only node of a cluster, at most once per [`INTERVAL`].
    pub fn check_sole_replicas(&mut self, process: &Process, now: u64, history: &mut History) {
        if self.begin_check(0, now) {
            self.check_corrupt_ranges(0, process, history);
        }
    }

    /// Returns `true` if the replicas of a node are due for a check, and then starts the next interval.
    fn begin_check(&mut self, index: usize, now: u64) -> bool {
        let checked_at = self.checked_at.entry(index).or_default();
        let is_due = now >= *checked_at + INTERVAL;
        if is_due {
            *checked_at = now;
        }
        is_due
    }

    /// Records that a fault has damaged the batch at `offset` on the node `index`.
    pub fn record_damage(&mut self, index: usize, partition: PartitionId, offset: Offset) {
        self.damaged_batches.insert((index, partition, offset));
    }

    /// Checks that each range that a node reports as corrupt contains a damaged batch. No client would notice
    /// a false report that another replica repairs, or one in a log that is not read again.
    fn check_corrupt_ranges(&self, index: usize, process: &Process, history: &mut History) {
        for (partition, offsets) in process.corrupt_offsets() {
            let batches = (index, partition, offsets.start)..(index, partition, offsets.end);
            if self.damaged_batches.range(batches).next().is_none() {
                let topic =
                    process.image().topics.by_id(partition.topic_id).map_or("deleted", |topic| &*topic.name);
                let detail = format!(
                    "{}..{} of {partition} ({topic}) on node {}",
                    offsets.start,
                    offsets.end,
                    index + 1
                );
                history.fail("only damaged batches are reported as corrupt", detail);
            }
        }
    }

    /// Checks a replica that claims to lead, against all earlier observations of the partition's leaders.
    fn check_leader(
        &mut self,
        index: usize,
        incarnation: u64,
        status: &ReplicaStatus,
        history: &mut History,
    ) {
        let ReplicaStatus { partition, leader_epoch, high_watermark, log_end_offset, .. } = *status;

        // An epoch has one leader.
        let observed = Leadership { leader: index, incarnation, high_watermark };
        let leadership = self.leaderships.entry((partition, leader_epoch)).or_insert(observed);
        if leadership.leader != index {
            let detail = format!(
                "nodes {} and {} lead {partition} in epoch {leader_epoch}",
                leadership.leader + 1,
                index + 1
            );
            return history.fail("one leader per epoch", detail);
        }

        // The high watermark may be lower after a restart, but never within one process.
        if leadership.incarnation == incarnation && high_watermark < leadership.high_watermark {
            let detail = format!(
                "{partition} on node {}: {} -> {high_watermark}",
                index + 1,
                leadership.high_watermark
            );
            return history.fail("the high watermark is monotonic", detail);
        }
        *leadership = observed;

        // A leader has every record that was committed in its own or an earlier epoch. A deposed leader,
        // whose epoch is older, need not.
        let (epoch, committed) = self.committed.entry(partition).or_insert((leader_epoch, high_watermark));
        // The faults may have destroyed every copy of a record of a topic in the trash. The inspection of the
        // restored topic checks that such a loss is reported.
        let may_have_lost = history.trash.is_beyond_budget(partition.topic_id);
        if leader_epoch >= *epoch && log_end_offset < *committed && !may_have_lost {
            let detail = format!(
                "node {} leads {partition} in epoch {leader_epoch} with {log_end_offset} records, {committed} were \
                 committed in epoch {epoch}",
                index + 1
            );
            return history.fail("leaders have all committed records", detail);
        }

        if high_watermark > *committed {
            *epoch = leader_epoch;
            *committed = high_watermark;
        }
    }
}

/// Records the partitions that a node leads according to its own image.
fn record_leaderships(node: usize, image: &MetadataImage, now: u64, history: &mut History) {
    for topic in image.topics.iter() {
        for (index, partition) in &topic.partitions {
            if partition.leader == BrokerId(node as i32 + 1) {
                history.lead(&(topic.name.to_string(), *index), partition.leader_epoch.0, node, now);
            }
        }
    }
}

/// Checks that no fenced broker is in an ISR (KIP-841).
fn check_fences(image: &MetadataImage, history: &mut History) {
    let is_fenced = |id: &&BrokerId| image.cluster.broker(**id).is_none_or(|broker| broker.fenced);
    for topic in image.topics.iter() {
        for (index, partition) in &topic.partitions {
            // Without eligible leader replicas, the last member stays in the ISR of an offline partition.
            let is_last_member = partition.isr.len() == 1 && !partition.has_leader();
            if !is_last_member && let Some(id) = partition.isr.iter().find(is_fenced) {
                let detail = format!("broker {id} is fenced and in sync with {}-{index}", topic.name);
                history.fail("replicas in sync are not fenced", detail);
            }
        }
    }
}

/// Logs the partitions whose registration has changed.
fn log_partition_changes(sim: &Sim, before: Option<&MetadataImage>, image: &MetadataImage) {
    for topic in image.topics.iter() {
        for (index, partition) in &topic.partitions {
            let id = PartitionId { topic_id: topic.id, partition: *index };
            if before.and_then(|before| before.topics.partition(id)) != Some(partition) {
                let leader = partition.leader;
                let epoch = partition.leader_epoch;
                let isr = &partition.isr;
                let elr = &partition.elr;
                let ids =
                    |ids: &[BrokerId]| ids.iter().map(BrokerId::to_string).collect::<Vec<_>>().join(",");
                sim.log(|| {
                    let members = &partition.candidates.members;
                    let candidates =
                        if members.is_empty() { String::new() } else { format!(", {:?}", partition.candidates) };
                    format!(
                        "at {} {}-{index} has leader {leader} in epoch {epoch}, in sync {}, eligible {}, of {}{candidates}",
                        image.provenance.last_contained_offset,
                        topic.name,
                        ids(isr),
                        ids(elr), ids(&partition.replicas)
                    )
                });
            }
        }
    }
}

/// Describes the first part in which two images differ.
fn difference(one: &MetadataImage, other: &MetadataImage) -> String {
    if one.provenance != other.provenance {
        return format!("{:?} and {:?}", one.provenance, other.provenance);
    }
    if one.cluster != other.cluster {
        return format!("{:?} and {:?}", one.cluster, other.cluster);
    }
    if one.topics != other.topics {
        return format!("{:?} and {:?}", one.topics, other.topics);
    }
    if one.configs != other.configs {
        return format!("{:?} and {:?}", one.configs, other.configs);
    }
    if one.trash != other.trash {
        return format!("{:?} and {:?}", one.trash, other.trash);
    }
    "in features, ids, quotas or access control".to_owned()
}

impl World {
    /// Returns the newest image among the running nodes.
    pub(crate) fn newest_image(&self) -> Option<&Arc<MetadataImage>> {
        let images = self.machines.iter().filter_map(|machine| Some(machine.process.as_ref()?.image()));
        images.max_by_key(|image| image.provenance.last_contained_offset)
    }

    /// Returns the reason why the cluster is not healthy, or `None` if every node is ready and every replica
    /// is intact and in sync.
    pub(crate) fn unhealthy_reason(&self) -> Option<String> {
        if let Some(flip) = &self.metadata_flip {
            return Some(flip.to_string());
        }

        let down = |machine: &Machine| machine.process.as_ref().is_none_or(|process| !process.is_ready);
        if let Some((index, _)) = self.present().find(|(_, machine)| down(machine)) {
            return Some(format!("node {} is not ready", index + 1));
        }

        let image = self.newest_image()?;
        for topic in image.topics.iter() {
            for (index, partition) in &topic.partitions {
                if partition.isr.len() < partition.replicas.len() || !partition.has_leader() {
                    let isr = &partition.isr;
                    let leader = partition.leader;
                    return Some(format!("{}-{index} has leader {leader} and in sync {isr:?}", topic.name));
                }
            }
        }

        self.corruption.as_ref().map(ToString::to_string).or_else(|| self.operator.unfinished_mistake())
    }

    /// Logs the state of every replica, to help diagnose a violation.
    pub(crate) fn log_replicas(&self) {
        let Some(image) = self.newest_image() else { return };
        for (index, machine) in self.machines.iter().enumerate() {
            for status in machine.process.iter().flat_map(Process::replica_statuses) {
                let ReplicaStatus { partition, leader_epoch, is_leader, .. } = status;
                self.sim.log(|| {
                    let topic = image.topics.by_id(partition.topic_id);
                    let name = topic.map_or_else(|| partition.topic_id.to_string(), |topic| topic.name.to_string());
                    let isr = image.topics.partition(partition).map(|registration| &registration.isr);
                    let role = if is_leader { "leads" } else { "follows" };
                    format!(
                        "node {} {role} {name}-{} in epoch {leader_epoch} from {} to {}, committed {}, in sync {isr:?}",
                        index + 1,
                        partition.partition,
                        status.log_start_offset,
                        status.log_end_offset,
                        status.high_watermark
                    )
                });
            }
        }
    }

    /// Checks that a majority of the voters has synced the committed metadata, so that it survives a power
    /// loss.
    pub(crate) fn check_synced(&self, committed: Offset, history: &mut History) {
        let sets = self.voter_sets();

        // A machine that the operator has just replaced may have acknowledged the offset before.
        let replaced = self.operator.twin.as_ref().filter(|twin| !twin.is_clone).map(|twin| &twin.machine);
        let end = |voter: &usize| {
            let former = replaced.filter(|machine| machine.index() == *voter);
            synced_metadata_end(&self.machines[*voter]).max(former.map_or(Offset::ZERO, synced_metadata_end))
        };

        // The element at index `len / 2` exists only if more than half of the voters have synced the offset.
        let has_majority = |voters: &Vec<usize>| {
            voters.iter().filter(|voter| end(voter) > committed).nth(voters.len() / 2).is_some()
        };

        if !sets.iter().any(has_majority) {
            let ends: Vec<Vec<Offset>> = sets.iter().map(|voters| voters.iter().map(end).collect()).collect();
            let detail = format!("offset {committed} is committed, the voters have synced up to {ends:?}");
            history.fail("committed metadata survives power loss", detail);
        }
    }

    /// Compares the replicas of these topics on disk, up to the lowest high watermark.
    pub(crate) fn compare_logs(&self, topics: &[(&str, i32)], history: &mut History) {
        let Some(image) = self.newest_image() else { return };
        let statuses: Vec<BTreeMap<PartitionId, ReplicaStatus>> = self
            .machines
            .iter()
            .filter_map(|machine| machine.process.as_ref())
            .map(|process| process.replica_statuses().map(|status| (status.partition, status)).collect_map())
            .collect();

        let is_selected = |name: &str| topics.iter().any(|(selected, _)| *selected == name);
        for topic in image.topics.iter().filter(|topic| is_selected(&topic.name)) {
            for (index, partition) in &topic.partitions {
                let id = PartitionId { topic_id: topic.id, partition: *index };

                // Compare only the offsets that every replica has and knows to be committed.
                let replicas: Vec<_> = statuses.iter().filter_map(|statuses| statuses.get(&id)).collect();
                let start = replicas.iter().map(|status| status.log_start_offset).max();
                let end = replicas.iter().map(|status| status.high_watermark).min();
                let (Some(start), Some(end)) = (start, end) else { continue };

                let holders = partition.replicas.iter().filter_map(|id| self.machines.get(id.0 as usize - 1));
                let holders: Vec<_> =
                    holders.map(|machine| (machine, machine.replica_dir(&topic.name, *index))).collect();

                // With tiered storage, each replica deletes local segments at its own pace, so start at the
                // highest local start. The tiering checker compares the local batches with the remote ones.
                let local_starts = holders.iter().filter_map(|(machine, dir)| local_start(machine, dir));
                let start =
                    if self.tiering.is_some() { local_starts.fold(start, Offset::max) } else { start };

                let logs: Vec<_> =
                    holders.iter().map(|(machine, dir)| batches_of(machine, dir, start, end)).collect();

                history.count("batches compared", logs.iter().map(|log| log.len() as u64).sum());
                for log in &logs[1..] {
                    if let Some((offset, epoch, _)) = logs[0].symmetric_difference(log).next() {
                        let detail = format!("{}-{index}: batch at {offset} of epoch {epoch}", topic.name);
                        history.fail("logs agree below the high watermark", detail);
                    }
                }
            }
        }
    }
}

/// Returns the end offset of the synced part of a node's metadata log.
pub(crate) fn synced_metadata_end(machine: &Machine) -> Offset {
    let dir = Path::new("/data/__cluster_metadata-0");
    let mut end = Offset::ZERO;
    for (name, bytes) in machine.disk.synced_files(dir) {
        // The name of a snapshot starts with its end offset, and that of a segment is its base offset.
        let snapshot = name.strip_suffix(".checkpoint").and_then(|name| name.split_once('-')?.0.parse().ok());
        end = end.max(Offset(snapshot.unwrap_or(0)));

        let Some(start) = name.strip_suffix(".log").and_then(|name| name.parse().ok()) else { continue };
        end = end.max(Offset(start));
        for batch in batches(&bytes).map_while(Result::ok) {
            end = end.max(batch.header().next_offset());
        }
    }
    end
}

/// Returns the base offset of a log's first local segment.
pub(crate) fn local_start(machine: &Machine, dir: &Path) -> Option<Offset> {
    machine
        .disk
        .names(dir)
        .iter()
        .filter_map(|name| name.strip_suffix(".log")?.parse().ok())
        .min()
        .map(Offset)
}

/// Returns the base offset, leader epoch and checksum of every batch of a log whose base offset is in
/// `start..end`.
pub(crate) fn batches_of(
    machine: &Machine,
    dir: &Path,
    start: Offset,
    end: Offset,
) -> BTreeSet<(Offset, LeaderEpoch, u32)> {
    let mut found = BTreeSet::new();
    for name in machine.segment_names(dir) {
        let bytes = machine.disk.contents(&dir.join(name));
        for batch in batches(&bytes.unwrap_or_default()) {
            // A crash may have left a torn batch.
            let Ok(batch) = batch else { break };
            let header = batch.header();
            if header.base_offset >= start && header.base_offset < end {
                found.insert((header.base_offset, header.leader_epoch, crc32c::crc32c(batch.bytes())));
            }
        }
    }
    found
}
