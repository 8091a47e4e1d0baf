//! Fault that flips a bit in the metadata log or the newest snapshot of one node. The node must repair it
//! without an operator (docs/design/recovery.md#metadata-repair). The invariants of the quorum apply
//! meanwhile.

use std::ops::Range;
use std::path::{Path, PathBuf};

use ottla_protocol::record::batches;
use ottla_protocol::record::header::{
    BASE_TIMESTAMP_OFFSET, LEADER_EPOCH_OFFSET, MAGIC_OFFSET, RECORD_BATCH_OVERHEAD,
};
use ottla_storage::io::simulated::{CrashMode, SimulatedDisk};
use ottla_storage::layout::{FORMER_METADATA_LOG, SnapshotName};

use crate::event::Event;
use crate::kernel::{MS, SECOND};
use crate::world::World;

const DIR: &str = "/data/__cluster_metadata-0";
/// Time between two checks of the repair, in nanoseconds. It is longer than the scrubber's interval.
const CHECK_INTERVAL: u64 = 12 * SECOND;

/// A flipped bit in the metadata of one node.
pub struct MetadataFlip {
    machine: usize,
    /// `None` until the node's next start.
    batch: Option<CorruptBatch>,
}

struct CorruptBatch {
    path: PathBuf,
    positions: Range<usize>,
    bytes: Vec<u8>,
    /// The number of starts of the node before the flip.
    incarnations: u64,
}

impl World {
    /// Returns `true` if the other nodes have all metadata, and no operator copies disks or changes voters.
    pub(crate) fn may_flip_metadata(&self) -> bool {
        !self.sim.has_operator && self.replacing_fault.is_none() && self.unhealthy_reason().is_none()
    }

    /// Flips a bit on a running node, or takes the node down for that.
    pub(crate) fn begin_metadata_flip(&mut self, index: usize) {
        self.metadata_flip = Some(MetadataFlip { machine: index, batch: None });
        self.machines[index].has_lost_data = true;
        match self.sim.index(3) {
            0 => self.maybe_flip_metadata(index),
            1 => self.machines[index].stop(&self.sim),
            _ => self.crash(index, CrashMode::ProcessKill, self.sim.range(10 * MS, 3 * SECOND)),
        }
        self.sim.after(CHECK_INTERVAL, Event::RepairMetadata);
    }

    /// Flips the bit that is planned for this node, if there is one.
    pub(crate) fn maybe_flip_metadata(&mut self, index: usize) {
        let is_planned =
            self.metadata_flip.as_ref().is_some_and(|flip| flip.machine == index && flip.batch.is_none());
        if is_planned {
            self.metadata_flip = Some(MetadataFlip { machine: index, batch: self.flip_metadata(index) });
        }
    }

    /// Flips a random bit of a random batch. Returns `None` if the drawn file has no batch.
    fn flip_metadata(&self, index: usize) -> Option<CorruptBatch> {
        let sim = &self.sim;
        let machine = &self.machines[index];
        let files = files_in_use(&machine.disk);
        let path = files.get(sim.index(files.len().max(1)))?.clone();
        let content = machine.disk.contents(&path)?;

        // Prefer the last batch, which no later one contradicts.
        let sizes: Vec<_> =
            batches(&content).map_while(Result::ok).map(|batch| batch.bytes().len()).collect();
        let last = sizes.len().checked_sub(1)?;
        let chosen = if sim.chance(300) { last } else { sim.index(sizes.len()) };
        let start: usize = sizes[..chosen].iter().sum();
        let size = sizes[chosen];

        // Draw a byte, either in a part of the header or in the batch as a whole.
        let choices = if path.extension().is_some_and(|extension| extension == "checkpoint") {
            // No reader uses the base offsets and the epochs in a snapshot.
            [MAGIC_OFFSET..RECORD_BATCH_OVERHEAD, MAGIC_OFFSET..size]
        } else if machine.process.is_some() {
            // The check of the synced metadata needs the offsets and the lengths in a running node's log.
            [LEADER_EPOCH_OFFSET..MAGIC_OFFSET, BASE_TIMESTAMP_OFFSET..size]
        } else {
            [0..BASE_TIMESTAMP_OFFSET, 0..size]
        };
        let range = &choices[sim.index(choices.len())];
        let byte = range.start + sim.index(range.len());
        let bit = sim.index(8);

        machine.disk.flip_bit(&path, ((start + byte) * 8 + bit) as u64);
        sim.log(|| {
            format!("bit {bit} of byte {byte} of the batch at position {start} flips in {}", path.display())
        });
        self.context.history().count("metadata batches corrupted", 1);

        let positions = start..start + size;
        let mut bytes = content[positions.clone()].to_vec();
        bytes[byte] ^= 1 << bit;
        Some(CorruptBatch { path, positions, bytes, incarnations: machine.incarnations })
    }

    /// Ends the fault once the node serves without the corrupt batch, and has all its records again. The run
    /// cannot finish before that.
    pub(crate) fn check_metadata_repair(&mut self) {
        let Some(flip) = self.metadata_flip.take() else { return };
        let Some(batch) = &flip.batch else { return };
        let machine = &mut self.machines[flip.machine];
        let is_ready = machine.process.as_ref().is_some_and(|process| process.is_ready);
        let is_corrupt = batch.is_in_use(&machine.disk);
        let lacks_records = machine.disk.contents(&Path::new(DIR).join(FORMER_METADATA_LOG)).is_some();

        if is_ready && !is_corrupt && !lacks_records {
            self.context.history().count("metadata logs repaired", 1);
            return;
        }

        if is_ready && is_corrupt {
            // If the node has started since the flip and serves with the batch, its start has missed the
            // corruption.
            if machine.incarnations > batch.incarnations {
                let describe =
                    |name: &String| format!("{name}:{}", machine.disk.size_of(&Path::new(DIR).join(name)));
                let files: Vec<_> = machine.disk.names(Path::new(DIR)).iter().map(describe).collect();
                let detail = format!("{flip}; it has [{}]", files.join(" "));
                self.context.history().fail("a start finds a corrupt metadata log", detail);
            }

            // Without the scrubber, only a fetch or a start reads the batch.
            machine.stop(&self.sim);
        }

        self.metadata_flip = Some(flip);
        self.sim.after(CHECK_INTERVAL, Event::RepairMetadata);
    }
}

impl CorruptBatch {
    fn is_in_use(&self, disk: &SimulatedDisk) -> bool {
        let content = disk.contents(&self.path).unwrap_or_default();
        files_in_use(disk).contains(&self.path) && content.get(self.positions.clone()) == Some(&self.bytes)
    }
}

impl std::fmt::Display for MetadataFlip {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "the metadata log of node {} is not repaired", self.machine + 1)
    }
}

/// Returns the segments and the newest snapshot.
fn files_in_use(disk: &SimulatedDisk) -> Vec<PathBuf> {
    let mut names = disk.names(Path::new(DIR));
    let newest = names.iter().filter_map(|name| SnapshotName::parse(name)).max();
    names.retain(|name| name.ends_with(".log"));
    names.extend(newest.map(|name| name.to_string()));
    names.iter().map(|name| Path::new(DIR).join(name)).collect()
}
