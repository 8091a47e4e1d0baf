//! What only an onlooker sees who knows all nodes at once: rules of the cluster that no client could check.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_broker::image::MetadataImage;
use ottla_broker::shard::ReplicaStanding;
use ottla_protocol::record::batches;
use ottla_protocol::types::{BrokerId, LeaderEpoch, Offset, PartitionId};
use ottla_storage::io::Disk;

use crate::history::History;
use crate::kernel::{MS, Sim};
use crate::machine::Machine;
use crate::process::Process;
use crate::world::World;

/// Partitions are looked at so often, in nanoseconds.
const INTERVAL: u64 = 20 * MS;
/// Images that are remembered, for nodes that are behind.
const IMAGES_MAX: usize = 500;

/// What has been seen of the nodes.
#[derive(Default)]
pub struct Inspector {
    /// Who led each epoch of the metadata quorum.
    controllers: BTreeMap<LeaderEpoch, usize>,
    /// The cluster's state at an offset of the metadata log, as the first node had it that got there.
    images: BTreeMap<Offset, Arc<MetadataImage>>,
    /// Who led each epoch of a partition, in which life of its process, and the highest high watermark there.
    reigns: BTreeMap<(PartitionId, LeaderEpoch), Reign>,
    /// The highest high watermark of any leader, and its epoch.
    committed: BTreeMap<PartitionId, (LeaderEpoch, Offset)>,
    /// When each node's partitions were looked at.
    looked_at: BTreeMap<usize, u64>,
    /// The offset of the image that each node had then.
    had: BTreeMap<usize, Offset>,
}

#[derive(Clone, Copy)]
struct Reign {
    leader: usize,
    life: u64,
    high_watermark: Offset,
}

impl Inspector {
    /// The newest state of the cluster that any node has had.
    #[must_use]
    pub fn committed_image(&self) -> Option<Arc<MetadataImage>> {
        self.images.values().next_back().cloned()
    }

    /// Looks at a node's control plane. Answers how far the metadata log is committed, if this node is the first to say so.
    pub fn look_at_node(
        &mut self,
        index: usize,
        process: &Process,
        sim: &Sim,
        history: &mut History,
    ) -> Option<Offset> {
        if let Some(epoch) = process.led_epoch() {
            let leader = *self.controllers.entry(epoch).or_insert(index);
            if leader != index {
                let detail =
                    format!("nodes {} and {} lead the quorum in epoch {epoch}", leader + 1, index + 1);
                history.fail("one leader per epoch", detail);
            }
        }
        let image = process.image();
        let offset = image.provenance.last_contained_offset;
        // Before the first record a node has what it was formatted with, and only the first voters have a snapshot.
        if offset < Offset::ZERO || self.had.insert(index, offset) == Some(offset) {
            return None;
        }
        note_leaderships(index, image, sim.now(), history);
        let is_newest = self.images.last_key_value().is_none_or(|(newest, _)| offset > *newest);
        if is_newest {
            check_fences(image, history);
        }
        if !self.images.contains_key(&offset) {
            let before = self.images.range(..offset).next_back();
            tell_partitions(sim, before.map(|(_, before)| &**before), image);
        }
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

    /// Looks at a node's partitions, if it is time.
    pub fn look_at_partitions(&mut self, index: usize, process: &Process, now: u64, history: &mut History) {
        let looked_at = self.looked_at.entry(index).or_default();
        if now < *looked_at + INTERVAL {
            return;
        }
        *looked_at = now;
        for standing in process.standings().filter(|standing| standing.is_leader) {
            self.look_at_leader(index, process.life(), &standing, history);
        }
    }

    fn look_at_leader(&mut self, index: usize, life: u64, standing: &ReplicaStanding, history: &mut History) {
        let ReplicaStanding { partition, leader_epoch, high_watermark, log_end_offset, .. } = *standing;
        let here = Reign { leader: index, life, high_watermark };
        let reign = self.reigns.entry((partition, leader_epoch)).or_insert(here);
        if reign.leader != index {
            let detail = format!(
                "nodes {} and {} lead {partition} in epoch {leader_epoch}",
                reign.leader + 1,
                index + 1
            );
            return history.fail("one leader per epoch", detail);
        }
        if reign.life == life && high_watermark < reign.high_watermark {
            let detail =
                format!("{partition} on node {}: {} -> {high_watermark}", index + 1, reign.high_watermark);
            return history.fail("the high watermark never goes back", detail);
        }
        *reign = here;
        let (epoch, committed) = self.committed.entry(partition).or_insert((leader_epoch, high_watermark));
        if leader_epoch >= *epoch && log_end_offset < *committed {
            let detail = format!(
                "node {} leads {partition} in epoch {leader_epoch} with {log_end_offset} records, {committed} were \
                 committed in epoch {epoch}",
                index + 1
            );
            return history.fail("leaders have everything that is committed", detail);
        }
        if high_watermark > *committed {
            (*epoch, *committed) = (leader_epoch, high_watermark);
        }
    }
}

/// Writes down which partitions a node believes that it leads.
fn note_leaderships(node: usize, image: &MetadataImage, now: u64, history: &mut History) {
    for topic in image.topics.iter() {
        for (index, partition) in &topic.partitions {
            if partition.leader == BrokerId(node as i32 + 1) {
                history.lead(&(topic.name.to_string(), *index), partition.leader_epoch.0, node, now);
            }
        }
    }
}

/// Who is fenced is in sync with nobody (KIP-841).
fn check_fences(image: &MetadataImage, history: &mut History) {
    let is_fenced = |id: &&BrokerId| image.cluster.broker(**id).is_none_or(|broker| broker.fenced);
    for topic in image.topics.iter() {
        for (index, partition) in &topic.partitions {
            // Without eligible leader replicas, the last member stays in the ISR of an offline partition.
            let is_last_member = partition.isr.len() == 1 && !partition.has_leader();
            if let Some(id) = partition.isr.iter().find(is_fenced).filter(|_| !is_last_member) {
                let detail = format!("broker {id} is fenced and in sync with {}-{index}", topic.name);
                history.fail("replicas in sync are not fenced", detail);
            }
        }
    }
}

/// Writes into the trace which partitions have another leader, or others in sync.
fn tell_partitions(sim: &Sim, before: Option<&MetadataImage>, image: &MetadataImage) {
    for topic in image.topics.iter() {
        for (index, partition) in &topic.partitions {
            let id = PartitionId { topic_id: topic.id, partition: *index };
            if before.and_then(|before| before.topics.partition(id)) != Some(partition) {
                let (leader, epoch, isr, elr) =
                    (partition.leader, partition.leader_epoch, &partition.isr, &partition.elr);
                let ids =
                    |ids: &[BrokerId]| ids.iter().map(BrokerId::to_string).collect::<Vec<_>>().join(",");
                sim.say(|| {
                    format!(
                        "at {} {}-{index} has leader {leader} in epoch {epoch}, in sync {}, eligible {}, of {}",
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

/// The first part of the cluster's state that differs.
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
    "in features, ids, quotas or access control".to_owned()
}

impl World {
    /// The cluster's state as the node has it that is furthest.
    fn newest_image(&self) -> Option<&Arc<MetadataImage>> {
        let images = self.machines.iter().filter_map(|machine| Some(machine.process.as_ref()?.image()));
        images.max_by_key(|image| image.provenance.last_contained_offset)
    }

    /// Why the cluster is not yet as it should be when nothing is wrong: `None` if every node serves, and every replica is sound and in sync.
    pub(crate) fn is_wanting(&self) -> Option<String> {
        let down = |machine: &Machine| machine.process.as_ref().is_none_or(|process| !process.is_ready);
        if let Some((index, _)) = self.present().find(|(_, machine)| down(machine)) {
            return Some(format!("node {} does not serve", index + 1));
        }
        let image = self.newest_image()?;
        for topic in image.topics.iter() {
            for (index, partition) in &topic.partitions {
                if partition.isr.len() < partition.replicas.len() || !partition.has_leader() {
                    let (isr, leader) = (&partition.isr, partition.leader);
                    return Some(format!("{}-{index} has leader {leader} and in sync {isr:?}", topic.name));
                }
            }
        }
        self.rot.as_ref().map(ToString::to_string)
    }

    /// Writes into the trace who holds which part of every partition, for whoever looks for the reason of a violation.
    pub(crate) fn tell_replicas(&self) {
        let Some(image) = self.newest_image() else { return };
        for (index, machine) in self.machines.iter().enumerate() {
            for standing in machine.process.iter().flat_map(Process::standings) {
                let ReplicaStanding { partition, leader_epoch, is_leader, .. } = standing;
                self.sim.say(|| {
                    let topic = image.topics.by_id(partition.topic_id);
                    let name = topic.map_or_else(|| partition.topic_id.to_string(), |it| it.name.to_string());
                    let isr = image.topics.partition(partition).map(|registration| &registration.isr);
                    let role = if is_leader { "leads" } else { "follows" };
                    format!(
                        "node {} {role} {name}-{} in epoch {leader_epoch} from {} to {}, committed {}, in sync {isr:?}",
                        index + 1,
                        partition.partition,
                        standing.log_start_offset,
                        standing.log_end_offset,
                        standing.high_watermark
                    )
                });
            }
        }
    }

    /// What is committed in the metadata log has been synced by a majority of the voters: no power cut takes it away.
    pub(crate) fn check_synced(&self, committed: Offset, history: &mut History) {
        let sets = self.voter_sets();
        let end = |voter: &usize| synced_metadata_end(&self.machines[*voter]);
        let has_majority = |voters: &Vec<usize>| {
            voters.iter().filter(|voter| end(voter) > committed).nth(voters.len() / 2).is_some()
        };
        if !sets.iter().any(has_majority) {
            let ends: Vec<Vec<Offset>> = sets.iter().map(|voters| voters.iter().map(end).collect()).collect();
            let detail = format!("offset {committed} is committed, the voters have synced up to {ends:?}");
            history.fail("committed metadata outlives power cuts", detail);
        }
    }

    /// Compares the logs of these topics on all disks, up to what is committed everywhere.
    pub(crate) fn compare_logs(&self, topics: &[(&str, i32)], history: &mut History) {
        let Some(image) = self.newest_image() else { return };
        let standings: Vec<BTreeMap<PartitionId, ReplicaStanding>> = self
            .machines
            .iter()
            .filter_map(|machine| machine.process.as_ref())
            .map(|process| process.standings().map(|standing| (standing.partition, standing)).collect())
            .collect();
        let is_asked = |name: &str| topics.iter().any(|(asked, _)| *asked == name);
        for topic in image.topics.iter().filter(|topic| is_asked(&topic.name)) {
            for (index, partition) in &topic.partitions {
                let id = PartitionId { topic_id: topic.id, partition: *index };
                let of_all: Vec<_> = standings.iter().filter_map(|standings| standings.get(&id)).collect();
                let start = of_all.iter().map(|standing| standing.log_start_offset).max();
                let end = of_all.iter().map(|standing| standing.high_watermark).min();
                let (Some(start), Some(end)) = (start, end) else { continue };
                let folder = PathBuf::from(format!("/data/{}-{index}", topic.name));
                let holders = partition.replicas.iter().filter_map(|id| self.machines.get(id.0 as usize - 1));
                let logs: Vec<_> = holders.map(|machine| batches_of(machine, &folder, start, end)).collect();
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

/// Up to where a node's metadata log is on its disk, whatever happens.
fn synced_metadata_end(machine: &Machine) -> Offset {
    let folder = Path::new("/data/__cluster_metadata-0");
    let mut end = Offset::ZERO;
    for (name, bytes) in machine.disk.synced_files(folder) {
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

/// Base offset, leader epoch and checksum of every batch of a log between two offsets.
fn batches_of(
    machine: &Machine,
    folder: &Path,
    start: Offset,
    end: Offset,
) -> BTreeSet<(Offset, LeaderEpoch, u32)> {
    let mut found = BTreeSet::new();
    for entry in machine.disk.list(folder).unwrap_or_default() {
        let bytes = if entry.name.ends_with(".log") {
            machine.disk.contents(&folder.join(&entry.name))
        } else {
            None
        };
        for batch in batches(&bytes.unwrap_or_default()) {
            // Zeros may lie ahead of what is written.
            let Ok(batch) = batch else { break };
            let header = batch.header();
            if header.base_offset >= start && header.base_offset < end {
                found.insert((header.base_offset, header.leader_epoch, crc32c::crc32c(batch.bytes())));
            }
        }
    }
    found
}
