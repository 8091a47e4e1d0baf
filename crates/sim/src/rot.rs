//! A bit flips in the log of one replica: nobody is given the damaged batch, and nothing is lost (docs/decisions/0013).
//!
//! A broker mends by itself only what it finds when it recovers a log. For the rest there is an operator, who stops the node, waits
//! until the partition does without it, removes the replica's folder, and starts the node again.

use std::ops::Range;
use std::path::PathBuf;

use ottla_protocol::record::batches;
use ottla_protocol::record::header::RECORD_BATCH_OVERHEAD;
use ottla_protocol::types::{Offset, PartitionId};
use ottla_storage::io::Disk;
use ottla_storage::io::simulated::{SimulatedDisk, Survival};

use crate::event::Event;
use crate::kernel::{MS, SECOND};
use crate::machine::broker_id;
use crate::process::Process;
use crate::workload::{self, TOPICS};
use crate::world::World;

/// Where a batch has its base offset.
const BASE_OFFSET: Range<usize> = 0..8;
/// Where it has its leader epoch. No CRC covers that, and one that fits between its neighbours' cannot be told from the true one.
const LEADER_EPOCH: Range<usize> = 12..16;

/// A batch of which one replica has a damaged copy, or will have when its node starts next.
pub struct Rot {
    machine: usize,
    partition: PartitionId,
    topic: &'static str,
    folder: PathBuf,
    segment: PathBuf,
    is_segment_closed: bool,
    position: usize,
    offset: Offset,
    sound: Vec<u8>,
    /// The batch as it is, once the bit has flipped.
    damaged: Option<Vec<u8>>,
}

impl World {
    /// Lets a bit flip on a node, if it has a batch for that. All replicas must be in sync.
    pub(crate) fn begin_rot(&mut self, index: usize) {
        let Some(rot) = (0..10).find_map(|_| self.choose_batch(index)) else { return };
        // An append brings its page into the cache unchecked, which no sample of the cache tells: the active segment rots only while
        // its broker is down.
        let is_at_once = rot.is_segment_closed && self.sim.chance(700);
        self.rot = Some(rot);
        let machine = &mut self.machines[index];
        machine.has_forgotten = true;
        if is_at_once {
            // A region that leaves the page cache between its check and its sending is not checked again
            // (docs/decisions/0013), so no response may be pending when the bit flips.
            if let Some(process) = &mut machine.process {
                process.close_busy_connections(&self.sim);
            }
            self.maybe_flip(index);
        } else if self.sim.chance(500) {
            machine.stop(&self.sim);
        } else {
            self.crash(index, Survival::Everything, self.sim.range(10 * MS, 3 * SECOND));
        }
        self.sim.after(self.sim.range(5 * SECOND, 30 * SECOND), Event::Mend);
    }

    /// A committed batch with another one behind it: damage at the very end of a log passes for a torn write.
    fn choose_batch(&self, index: usize) -> Option<Rot> {
        let (sim, machine) = (&self.sim, &self.machines[index]);
        let (topic, partitions) = TOPICS[sim.index(TOPICS.len())];
        let topic_id = self.inspector.committed_image()?.topics.by_name(topic)?.id;
        let partition = PartitionId { topic_id, partition: sim.index(partitions as usize) as i32 };
        let standing =
            machine.process.iter().flat_map(Process::standings).find(|it| it.partition == partition)?;
        let folder = PathBuf::from(format!("/data/{topic}-{}", partition.partition));
        let mut names: Vec<String> = machine.disk.synced_files(&folder).into_keys().collect();
        names.retain(|name| name.ends_with(".log"));
        let chosen = sim.index(names.len().max(1));
        let segment = folder.join(names.get(chosen).map_or("00000000000000000000.log", String::as_str));
        let bytes = machine.disk.contents(&segment)?;
        let mut committed: Vec<_> = batches(&bytes).map_while(Result::ok).collect();
        committed.retain(|batch| batch.header().next_offset() < standing.high_watermark);
        let (batch, before) = committed.get(..=sim.index(committed.len().max(1)))?.split_last()?;
        Some(Rot {
            machine: index,
            partition,
            topic,
            folder,
            segment,
            is_segment_closed: chosen + 1 < names.len(),
            position: before.iter().map(|batch| batch.bytes().len()).sum(),
            offset: batch.header().base_offset,
            sound: batch.bytes().to_vec(),
            damaged: None,
        })
    }

    /// Flips the bit that is to flip on this node, if there is one and its batch is still there.
    pub(crate) fn maybe_flip(&mut self, index: usize) {
        let Some(rot) = self.rot.as_mut().filter(|rot| rot.machine == index && rot.damaged.is_none()) else {
            return;
        };
        let (sim, disk) = (&self.sim, &self.machines[index].disk);
        if !rot.is_on(disk, &rot.sound) {
            return;
        }
        // Often in the header, which is believed by more than readers.
        let size = if sim.chance(500) { RECORD_BATCH_OVERHEAD } else { rot.sound.len() };
        let byte = sim.index(size - LEADER_EPOCH.len());
        let byte = if byte < LEADER_EPOCH.start { byte } else { byte + LEADER_EPOCH.len() };
        let bit = sim.index(8);
        rot.damaged.insert(rot.sound.clone())[byte] ^= 1 << bit;
        disk.flip_bit(&rot.segment, ((rot.position + byte) * 8 + bit) as u64);
        disk.evict();
        sim.say(|| {
            format!(
                "bit {bit} of byte {byte} of the batch at {} flips in {}",
                rot.offset,
                rot.segment.display()
            )
        });
        self.scene.history().count("batches damaged", 1);
        workload::probe(&self.scene, (rot.topic.to_owned(), rot.partition.partition), index, rot.offset.0);
    }

    /// No response holds the damaged batch, be it for a client or for a follower.
    pub(crate) fn check_undamaged(&self, response: &[u8]) {
        let Some(rot @ Rot { damaged: Some(damaged), .. }) = &self.rot else { return };
        // With another base offset it may look like a batch that was sent twice: that is for those who compare offsets and values.
        if damaged[BASE_OFFSET] == rot.sound[BASE_OFFSET]
            && response.windows(damaged.len()).any(|bytes| bytes == damaged)
        {
            self.scene.history().fail("no damaged batch is served", rot.to_string());
        }
    }

    /// The operator takes a look.
    pub(crate) fn mend(&mut self) {
        let Some(rot) = self.rot.take() else { return };
        let machine = &mut self.machines[rot.machine];
        let Some(damaged) = &rot.damaged else { return };
        if !rot.is_on(&machine.disk, damaged) {
            self.scene.history().count("damaged batches dropped by brokers", 1);
            return machine.release(&self.sim);
        }
        let (id, image) = (broker_id(rot.machine), self.inspector.committed_image());
        let partition = image.as_ref().and_then(|image| image.topics.partition(rot.partition));
        // If nobody else may lead, the others must catch up with it first.
        let is_needed = partition.is_some_and(|it| it.isr.iter().chain(&it.elr).all(|other| *other == id));
        if is_needed {
            machine.release(&self.sim);
        } else {
            machine.hold(&self.sim);
        }
        let is_spare =
            partition.is_some_and(|it| it.has_leader() && !it.isr.contains(&id) && !it.elr.contains(&id));
        if machine.process.is_none() && is_spare {
            // Faults that were meant for the broker shall not hit the operator.
            machine.cut = None;
            machine.disk.crash(Survival::Everything);
            let removed = machine
                .disk
                .remove_dir_all(&rot.folder)
                .and_then(|_| machine.disk.sync_dir("/data".as_ref()));
            removed.expect("nothing of the disk fails");
            self.sim.say(|| format!("the operator removes {} on node {id}", rot.folder.display()));
            self.scene.history().count("damaged replicas removed by the operator", 1);
            return machine.release(&self.sim);
        }
        self.rot = Some(rot);
        self.sim.after(SECOND, Event::Mend);
    }
}

impl Rot {
    /// Whether these bytes are in the batch's place.
    fn is_on(&self, disk: &SimulatedDisk, batch: &[u8]) -> bool {
        let bytes = disk.contents(&self.segment).unwrap_or_default();
        bytes.get(self.position..).is_some_and(|bytes| bytes.starts_with(batch))
    }
}

impl std::fmt::Display for Rot {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            formatter,
            "{} on node {} is damaged at {}",
            self.segment.display(),
            self.machine + 1,
            self.offset
        )
    }
}
