//! The choice of the replica and of the bytes to corrupt.

use std::ops::Range;

use ottla_protocol::record::header::RECORD_BATCH_OVERHEAD;
use ottla_protocol::record::{BatchHeader, batches};
use ottla_protocol::types::{LeaderEpoch, Offset};

use super::{BASE_OFFSET, Corruption, Kind, LEADER_EPOCH, SECTOR_SIZE};
use crate::faults::ClusterFault;
use crate::kernel::Kernel;
use crate::workload::{ARCHIVE, DRAFTS, EVENTS, PARCELS, PROFILES, ZEROS_SIZE, may_have_gaps};
use crate::world::World;

/// Number of leader epochs that may begin between the choice of a batch and the start of its broker.
const ELECTIONS_MAX: i32 = 8;

/// A batch in a replica's log.
struct Stored {
    /// Index of its segment.
    segment: usize,
    /// Its position in the segment.
    bytes: Range<usize>,
    header: BatchHeader,
}

/// The part of a log that a fault hits.
struct Target {
    kind: Kind,
    /// Indexes of consecutive batches of one segment.
    batches: Range<usize>,
}

impl World {
    /// Draws a corruption of any replica of a node. Returns `None` if the draw has no intact copy on the
    /// other replicas or in a backup, or is one that no broker can detect.
    pub(super) fn choose_corruption(&self, index: usize, fault: ClusterFault) -> Option<Corruption> {
        let sim = &self.sim;
        let machine = &self.machines[index];
        let is_alone = sim.nodes() == 1;
        let image = if is_alone { sim.image.borrow().clone() } else { self.checker.committed_image()? };

        // Draw a replica. One with a higher weight is listed more often.
        let mut replicas = Vec::new();
        for status in machine.process.as_ref()?.replica_statuses() {
            let Some(topic) = image.topics.by_id(status.partition.topic_id) else { continue };
            let weight = match &*topic.name {
                // The other clients of a single node would stop at the range until the backup is restored.
                name if is_alone => usize::from(name == EVENTS),
                PARCELS | PROFILES => 4,
                // The check of the repair finds a replica by its name, which other topics take in between.
                DRAFTS => 0,
                _ => 1,
            };
            replicas.extend(std::iter::repeat_n((&*topic.name, status), weight));
        }
        let (topic, status) = *replicas.get(sim.index(replicas.len()))?;

        // Disabling tiered storage discards records that only some of the replicas still have.
        let may_discard =
            topic == ARCHIVE && sim.tiering.as_ref().is_some_and(|tiering| tiering.config.disables);
        let has_copy = is_alone || image.topics.partition(status.partition)?.isr.len() >= 2;
        if may_discard || !has_copy {
            return None;
        }

        // Read the replica's log from the disk.
        let may_have_gaps = may_have_gaps(sim, topic);
        let dir = machine.replica_dir(topic, status.partition.partition);
        let names = machine.segment_names(&dir);
        let segments: Vec<_> =
            names.iter().map(|name| machine.disk.contents(&dir.join(name)).unwrap_or_default()).collect();
        let log = parse(&segments);
        if log.is_empty() {
            return None;
        }

        // Draw the batches, and reject them unless their corruption can be detected.
        let target = match fault {
            ClusterFault::BitFlip => choose_bit(sim, &log),
            ClusterFault::BadSector => choose_sector(sim, &log),
            _ if is_alone => return None,
            _ => choose_segment(sim, &log),
        };
        let first = &log[target.batches.start];
        let last = &log[target.batches.end - 1];
        let offsets = first.header.base_offset..last.header.next_offset();
        let is_committed = offsets.end <= status.high_watermark;

        // Both are known gaps of docs/design/recovery.md#verified-reads.
        let is_undetectable = (may_have_gaps && target.stays_in_gap(&log))
            || target.keeps_epochs_in_order(&log, status.leader_epoch);
        if offsets.end <= status.log_start_offset || is_undetectable {
            return None;
        }

        // A sole replica truncates an invalid end of its log as a torn tail, and no backup can undo that.
        let is_closed = first.segment + 1 < names.len();
        if is_alone && !is_closed {
            return None;
        }

        let contents = &segments[first.segment];
        let intact = contents[first.bytes.start..last.bytes.end].to_vec();
        let damaged = target.kind.damage(contents, first.bytes.start..last.bytes.end);
        if damaged.as_ref() == Some(&intact) {
            return None;
        }

        // An append and the cleaner bring pages into the cache, and sampling the cache cannot detect that
        // (docs/design/recovery.md#verified-reads).
        let is_detectable_online = damaged.is_some() && is_closed && !may_have_gaps;
        Some(Corruption {
            kind: target.kind,
            machine: index,
            partition: status.partition,
            topic: topic.to_owned(),
            segment: names[first.segment].clone(),
            position: first.bytes.start,
            offsets,
            intact,
            damaged,
            is_committed,
            is_detectable_online,
            is_applied: false,
            is_backup_ready: false,
        })
    }
}

impl Kind {
    /// Returns the bytes that the `batches` of a segment have after the fault, or `None` if it removes them.
    fn damage(self, segment: &[u8], batches: Range<usize>) -> Option<Vec<u8>> {
        let mut damaged = segment.to_vec();
        match self {
            Self::BitFlip { byte, bit } => damaged[batches.start + byte] ^= 1 << bit,
            Self::BadSector { start, source } => {
                let end = segment.len().min(start + SECTOR_SIZE);
                let other = source.map_or(&[][..], |source| &segment[source..]);
                for (index, byte) in damaged[start..end].iter_mut().enumerate() {
                    *byte = other.get(index).copied().unwrap_or(0);
                }
            }
            Self::EmptiedSegment | Self::RemovedSegment | Self::RemovedSegmentFiles => return None,
        }
        Some(damaged[batches].to_vec())
    }
}

impl Target {
    /// Returns `true` if the fault gives a batch another leader epoch that it could have had.
    fn keeps_epochs_in_order(&self, log: &[Stored], current: LeaderEpoch) -> bool {
        let Kind::BitFlip { byte, bit } = self.kind else { return false };
        if !LEADER_EPOCH.contains(&byte) {
            return false;
        }

        let mut bytes = log[self.batches.start].header.leader_epoch.0.to_be_bytes();
        bytes[byte - LEADER_EPOCH.start] ^= 1 << bit;

        let lowest = log[..self.batches.start].last().map_or(0, |batch| batch.header.leader_epoch.0);
        let highest =
            log.get(self.batches.end).map_or(current.0 + ELECTIONS_MAX, |batch| batch.header.leader_epoch.0);
        (lowest..=highest).contains(&i32::from_be_bytes(bytes))
    }

    /// Returns `true` if the fault moves a batch within the gaps around it.
    fn stays_in_gap(&self, log: &[Stored]) -> bool {
        let Kind::BitFlip { byte, bit } = self.kind else { return false };
        if !BASE_OFFSET.contains(&byte) {
            return false;
        }

        let header = &log[self.batches.start].header;
        let mut bytes = header.base_offset.0.to_be_bytes();
        bytes[byte] ^= 1 << bit;
        let start = Offset(i64::from_be_bytes(bytes));
        let end = Offset(start.0 + (header.next_offset().0 - header.base_offset.0));

        let previous_end =
            log[..self.batches.start].last().map_or(Offset::ZERO, |batch| batch.header.next_offset());
        let next_start =
            log.get(self.batches.end).map_or(header.next_offset(), |batch| batch.header.base_offset);
        previous_end <= start && end <= next_start
    }
}

fn parse(segments: &[Vec<u8>]) -> Vec<Stored> {
    let mut log = Vec::new();
    for (segment, contents) in segments.iter().enumerate() {
        let mut position = 0;
        for batch in batches(contents).map_while(Result::ok) {
            let end = position + batch.bytes().len();
            log.push(Stored { segment, bytes: position..end, header: *batch.header() });
            position = end;
        }
    }
    log
}

/// Draws any bit of a log. It prefers those whose flips are the hardest to tell from a torn write or a gap.
fn choose_bit(sim: &Kernel, log: &[Stored]) -> Target {
    let any = sim.index(log.len());
    let index = match sim.index(6) {
        0 => log.len() - 1,
        1 => segment_of(log, any).end - 1,
        // Only a value full of zeros makes a batch so large.
        2 => log.iter().rposition(|batch| batch.bytes.len() > ZEROS_SIZE).unwrap_or(any),
        _ => any,
    };

    let byte = match sim.index(6) {
        // A change of the lowest byte gives a plausible value.
        0 => [BASE_OFFSET.end - 1, LEADER_EPOCH.end - 1][sim.index(2)],
        // The checksum does not cover the fields up to the leader epoch.
        1 => sim.index(LEADER_EPOCH.end),
        2 | 3 => sim.index(RECORD_BATCH_OVERHEAD),
        _ => sim.index(log[index].bytes.len()),
    };
    Target { kind: Kind::BitFlip { byte, bit: sim.index(8) }, batches: index..index + 1 }
}

/// Draws any sector of a log, which is lost or gets the bytes of another sector of its segment.
fn choose_sector(sim: &Kernel, log: &[Stored]) -> Target {
    let segment = segment_of(log, sim.index(log.len()));
    let sector_count = log[segment.end - 1].bytes.end.div_ceil(SECTOR_SIZE);
    let start = sim.index(sector_count) * SECTOR_SIZE;
    let source = if sim.chance(500) { Some(sim.index(sector_count) * SECTOR_SIZE) } else { None };

    let stored = &log[segment.clone()];
    let first = stored.partition_point(|batch| batch.bytes.end <= start);
    let end = stored.partition_point(|batch| batch.bytes.start < start + SECTOR_SIZE);
    Target { kind: Kind::BadSector { start, source }, batches: segment.start + first..segment.start + end }
}

/// Draws any segment of a log. It prefers those in the middle, whose loss leaves a hole.
fn choose_segment(sim: &Kernel, log: &[Stored]) -> Target {
    let middle = segment_of(log, 0).end..segment_of(log, log.len() - 1).start;
    let choices = if !middle.is_empty() && sim.chance(700) { middle } else { 0..log.len() };
    let kind = [Kind::EmptiedSegment, Kind::RemovedSegment, Kind::RemovedSegmentFiles][sim.index(3)];
    Target { kind, batches: segment_of(log, choices.start + sim.index(choices.len())) }
}

/// Returns the indexes of all batches in the segment of the batch at `index`.
fn segment_of(log: &[Stored], index: usize) -> Range<usize> {
    let segment = log[index].segment;
    let start = log.partition_point(|batch| batch.segment < segment);
    let end = log.partition_point(|batch| batch.segment <= segment);
    start..end
}
