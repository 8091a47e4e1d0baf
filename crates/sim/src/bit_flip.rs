//! Fault that flips a bit in the log of one replica. The corrupt batch must never be served, and no record
//! may be lost (docs/decisions/0013).
//!
//! A consumer reads the batch from that replica, and the broker must then repair it without an operator
//! (docs/decisions/0060).

use std::ops::Range;
use std::path::PathBuf;

use ottla_protocol::record::batches;
use ottla_protocol::record::header::RECORD_BATCH_OVERHEAD;
use ottla_protocol::types::{Offset, PartitionId};
use ottla_storage::io::simulated::{CrashMode, SimulatedDisk};

use crate::event::Event;
use crate::kernel::{MS, SECOND};
use crate::machine::broker_id;
use crate::process::Process;
use crate::workload::{self, TOPICS};
use crate::world::World;

/// Position of the base offset in a batch.
const BASE_OFFSET: Range<usize> = 0..8;
/// Position of the leader epoch in a batch. The CRC does not cover it, and a wrong epoch that lies between
/// those of the neighboring batches cannot be detected.
const LEADER_EPOCH: Range<usize> = 12..16;

/// A batch that is corrupt on one replica, or will be when its node next starts.
pub struct BitFlip {
    machine: usize,
    partition: PartitionId,
    topic: &'static str,
    segment: PathBuf,
    is_segment_closed: bool,
    position: usize,
    offset: Offset,
    intact: Vec<u8>,
    /// The batch's bytes after the flip.
    corrupt: Option<Vec<u8>>,
}

impl World {
    /// Starts a bit flip on a node, if it has a suitable batch. All replicas must be in sync.
    pub(crate) fn begin_bit_flip(&mut self, index: usize) {
        let Some(bit_flip) = (0..10).find_map(|_| self.choose_batch(index)) else { return };
        // An append brings its page into the cache without a check, and sampling the cache cannot detect
        // that. The active segment is therefore corrupted only while its broker is down.
        let is_immediate = bit_flip.is_segment_closed && self.sim.chance(700);
        self.bit_flip = Some(bit_flip);
        let machine = &mut self.machines[index];
        machine.has_lost_data = true;
        if is_immediate {
            // A region that leaves the page cache between its check and its sending is not checked again
            // (docs/decisions/0013), so no response may be pending when the bit flips.
            if let Some(process) = &mut machine.process {
                process.close_busy_connections(&self.sim);
            }
            self.maybe_flip(index);
        } else if self.sim.chance(500) {
            machine.stop(&self.sim);
        } else {
            self.crash(index, CrashMode::ProcessKill, self.sim.range(10 * MS, 3 * SECOND));
        }
        self.sim.after(self.sim.range(5 * SECOND, 30 * SECOND), Event::Repair);
    }

    /// Chooses a committed batch that is followed by another one. Corruption at the very end of a log is
    /// treated as a torn write.
    fn choose_batch(&self, index: usize) -> Option<BitFlip> {
        let sim = &self.sim;
        let machine = &self.machines[index];
        let (topic, partitions) = TOPICS[sim.index(TOPICS.len())];
        let topic_id = self.checker.committed_image()?.topics.by_name(topic)?.id;
        let partition = PartitionId { topic_id, partition: sim.index(partitions as usize) as i32 };
        let status = machine
            .process
            .iter()
            .flat_map(Process::replica_statuses)
            .find(|it| it.partition == partition)?;
        let dir = PathBuf::from(format!("/data/{topic}-{}", partition.partition));
        let mut names: Vec<String> = machine.disk.synced_files(&dir).into_keys().collect();
        names.retain(|name| name.ends_with(".log"));
        let chosen = sim.index(names.len().max(1));
        let segment = dir.join(names.get(chosen).map_or("00000000000000000000.log", String::as_str));
        let bytes = machine.disk.contents(&segment)?;
        let mut committed: Vec<_> = batches(&bytes).map_while(Result::ok).collect();
        committed.retain(|batch| batch.header().next_offset() < status.high_watermark);
        let (batch, before) = committed.get(..=sim.index(committed.len().max(1)))?.split_last()?;
        Some(BitFlip {
            machine: index,
            partition,
            topic,
            segment,
            is_segment_closed: chosen + 1 < names.len(),
            position: before.iter().map(|batch| batch.bytes().len()).sum(),
            offset: batch.header().base_offset,
            intact: batch.bytes().to_vec(),
            corrupt: None,
        })
    }

    /// Flips the bit that is planned for this node, if there is one and its batch still exists.
    pub(crate) fn maybe_flip(&mut self, index: usize) {
        let Some(bit_flip) =
            self.bit_flip.as_mut().filter(|bit_flip| bit_flip.machine == index && bit_flip.corrupt.is_none())
        else {
            return;
        };
        let sim = &self.sim;
        let disk = &self.machines[index].disk;
        if !bit_flip.is_on(disk, &bit_flip.intact) {
            return;
        }
        // Prefer the header, because more code than the readers relies on it.
        let size = if sim.chance(500) { RECORD_BATCH_OVERHEAD } else { bit_flip.intact.len() };
        let byte = sim.index(size - LEADER_EPOCH.len());
        let byte = if byte < LEADER_EPOCH.start { byte } else { byte + LEADER_EPOCH.len() };
        let bit = sim.index(8);
        bit_flip.corrupt.insert(bit_flip.intact.clone())[byte] ^= 1 << bit;
        disk.flip_bit(&bit_flip.segment, ((bit_flip.position + byte) * 8 + bit) as u64);
        disk.evict();
        self.checker.record_damage(index, bit_flip.partition, bit_flip.offset);
        sim.log(|| {
            format!(
                "bit {bit} of byte {byte} of the batch at {} flips in {}",
                bit_flip.offset,
                bit_flip.segment.display()
            )
        });
        self.context.history().count("batches corrupted", 1);
        workload::probe(
            &self.context,
            (bit_flip.topic.to_owned(), bit_flip.partition.partition),
            index,
            bit_flip.offset.0,
        );
    }

    /// Checks that a response, to a client or a follower, does not contain the corrupt batch.
    pub(crate) fn check_not_corrupt(&self, response: &[u8]) {
        let Some(bit_flip @ BitFlip { corrupt: Some(corrupt), .. }) = &self.bit_flip else { return };
        // With a changed base offset it can look like a batch that was sent twice. The checks of offsets and
        // values cover that case.
        if corrupt[BASE_OFFSET] == bit_flip.intact[BASE_OFFSET]
            && response.windows(corrupt.len()).any(|bytes| bytes == corrupt)
        {
            self.context.history().fail("no corrupt batch is served", bit_flip.to_string());
        }
    }

    /// Ends the fault once the broker has repaired the batch, and reads it again otherwise.
    pub(crate) fn check_repair(&mut self) {
        let Some(bit_flip) = self.bit_flip.take() else { return };
        let machine = &mut self.machines[bit_flip.machine];
        let Some(corrupt) = &bit_flip.corrupt else { return };
        let image = self.checker.committed_image();
        let partition = image.as_ref().and_then(|image| image.topics.partition(bit_flip.partition));
        let is_replica = partition.is_some_and(|it| it.replicas.contains(&broker_id(bit_flip.machine)));
        if !is_replica || !bit_flip.is_on(&machine.disk, corrupt) {
            let is_repaired = bit_flip.is_on(&machine.disk, &bit_flip.intact);
            self.context.history().count("corrupt batches repaired", is_repaired.into());
            return machine.release(&self.sim);
        }
        let partition = (bit_flip.topic.to_owned(), bit_flip.partition.partition);
        workload::probe(&self.context, partition, bit_flip.machine, bit_flip.offset.0);
        self.bit_flip = Some(bit_flip);
        self.sim.after(5 * SECOND, Event::Repair);
    }
}

impl BitFlip {
    /// Returns the node and the partition of the corrupt replica.
    pub(crate) const fn replica(&self) -> (usize, PartitionId) {
        (self.machine, self.partition)
    }

    /// Returns `true` if the disk has these bytes at the batch's position.
    fn is_on(&self, disk: &SimulatedDisk, batch: &[u8]) -> bool {
        let bytes = disk.contents(&self.segment).unwrap_or_default();
        bytes.get(self.position..).is_some_and(|bytes| bytes.starts_with(batch))
    }
}

impl std::fmt::Display for BitFlip {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            formatter,
            "{} on node {} is corrupt at {}",
            self.segment.display(),
            self.machine + 1,
            self.offset
        )
    }
}
