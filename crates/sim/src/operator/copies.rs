//! The invariant that Ottla never deletes the last intact copy of an acknowledged record.
//!
//! It covers the topics without a retention, for which no deletion has any evidence. The checker reads the
//! disks and the store itself.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use bytes::Bytes;
use ottla_protocol::collect::CollectTree;
use ottla_protocol::record::batches;
use ottla_protocol::types::Offset;
use ottla_storage::checkpoint::read_offsets;
use ottla_storage::journal::JournalContents;
use ottla_storage::layout::{HIGH_WATERMARK_CHECKPOINT, ReplicaDirKind, ReplicaDirName};

use super::mistakes::HIDDEN_DIR;
use crate::history::Value;
use crate::machine::{LOG_DIRS, Machine};
use crate::tiering::is_complete;
use crate::workload::{PARCELS, TOPICS, permanent_topics, values};
use crate::world::World;

/// Records with their offsets. A value identifies its partition.
pub(super) type Records = BTreeSet<(i64, Value)>;

/// The state of the checker.
#[derive(Default)]
pub(super) struct Copies {
    /// The records of each batch that has been decoded, by its base offset and its checksum.
    decoded: BTreeMap<(i64, u32), Vec<(i64, Value)>>,
    /// The acknowledged records whose every copy the operator has removed.
    removed: Records,
}

/// The copies to count, besides those in stray directories and in the store.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Replicas {
    All,
    /// Those below the checkpointed high watermark. A replica cannot know that the rest was acknowledged.
    Committed,
    None,
}

impl Copies {
    /// Adds the records of a segment's intact batches below `end` to `found`.
    fn read_segment(&mut self, bytes: &[u8], end: i64, found: &mut Records) {
        for batch in batches(bytes).map_while(Result::ok).filter(|batch| batch.header().base_offset.0 < end) {
            if batch.verify_crc().is_err() {
                continue;
            }

            let key = (batch.header().base_offset.0, batch.header().crc);
            let decode = || values(Bytes::copy_from_slice(batch.bytes())).into_iter().collect();
            found.extend(self.decoded.entry(key).or_insert_with(decode).iter());
        }
    }

    /// Adds the records in a machine's stray directories, and in those of its `replicas`, to `found`.
    fn read_disk(&mut self, machine: &Machine, replicas: Replicas, found: &mut Records) {
        for log_dir in LOG_DIRS.into_iter().chain([HIDDEN_DIR]).map(Path::new) {
            let path = log_dir.join(HIGH_WATERMARK_CHECKPOINT);
            let committed = (replicas == Replicas::Committed)
                .then(|| read_offsets(&machine.disk, &path).unwrap_or_default());

            for name in machine.disk.names(log_dir) {
                if !is_covered(&name) {
                    continue;
                }
                let Some(parsed) = ReplicaDirName::parse(&name) else { continue };

                // The offset below which the records of this directory count as copies.
                let end = match (parsed.kind, &committed) {
                    (ReplicaDirKind::Stray, _) => i64::MAX,
                    (ReplicaDirKind::Current, Some(committed)) => {
                        committed.get(&parsed.topic_partition).map_or(0, |high_watermark| high_watermark.0)
                    }
                    (ReplicaDirKind::Current | ReplicaDirKind::Future, None) if replicas == Replicas::All => {
                        i64::MAX
                    }
                    _ => continue,
                };

                let dir = log_dir.join(&name);
                for file in machine.disk.names(&dir).iter().filter(|file| file.ends_with(".log")) {
                    self.read_segment(
                        &machine.disk.contents(&dir.join(file)).unwrap_or_default(),
                        end,
                        found,
                    );
                }
            }
        }
    }

    /// Adds the records in a machine's journals to `found`.
    fn read_journals(&mut self, machine: &Machine, found: &mut Records) {
        // A read of the disk itself would count as an operation, and could meet a planned fault.
        let disk = machine.disk.copy(None);
        for log_dir in LOG_DIRS.map(Path::new) {
            let Ok(journal) = JournalContents::read(&disk, log_dir) else { continue };
            for (_, journaled) in journal.logs.iter().filter(|(name, _)| is_covered(name)) {
                for batch in journaled.batches_in(&(Offset::ZERO..Offset(i64::MAX)), &[]) {
                    self.read_segment(&batch, i64::MAX, found);
                }
            }
        }
    }
}

/// Returns `true` for the directories and the keys of the topics without a retention.
fn is_covered(name: &str) -> bool {
    name.starts_with(PARCELS) || TOPICS.iter().any(|(topic, _)| name.starts_with(topic))
}

impl World {
    /// Returns the acknowledged records that have no copy, apart from those that the operator has removed.
    pub(super) fn records_without_copy(&mut self, replicas: Replicas) -> Records {
        let copies = &mut self.operator.copies;
        let mut found = Records::new();
        for machine in &self.machines {
            copies.read_disk(machine, replicas, &mut found);
        }

        let objects = self.sim.tiering.as_ref().map(|tiering| tiering.store.objects()).unwrap_or_default();
        for (key, bytes) in objects.iter().filter(|(key, _)| is_covered(key)) {
            if key.strip_suffix(".log").is_some_and(|stem| is_complete(&objects, stem)) {
                copies.read_segment(bytes, i64::MAX, &mut found);
            }
        }

        let history = self.context.history();
        let topics = permanent_topics(&self.sim);
        let partitions =
            topics.iter().flat_map(|(topic, count)| (0..*count).map(|index| ((*topic).to_owned(), index)));
        let acknowledged =
            partitions.flat_map(|partition| history.acknowledged(&partition).collect::<Vec<_>>());
        acknowledged
            .filter(|record| !found.contains(record) && !copies.removed.contains(record))
            .collect_set()
    }

    /// Excuses the records that the operator has just removed from all disks.
    pub(super) fn excuse_removed_records(&mut self) {
        let removed = self.records_without_copy(Replicas::Committed);
        self.context.history().count("records removed by the operator", removed.len() as u64);
        self.operator.copies.removed.extend(removed);
    }

    /// Checks that every acknowledged record has a copy, unless the operator has removed all of them.
    pub(crate) fn check_copies(&mut self) {
        let mut lost = self.records_without_copy(Replicas::All);

        // After a power loss, a record may be only in the journal until the next start has replayed it.
        if !lost.is_empty() {
            let mut journaled = Records::new();
            let is_ready = |machine: &Machine| machine.process.as_ref().is_some_and(|it| it.is_ready);
            for machine in self.machines.iter().filter(|machine| !is_ready(machine)) {
                self.operator.copies.read_journals(machine, &mut journaled);
            }
            lost.retain(|record| !journaled.contains(record));
        }

        if let Some((offset, value)) = lost.first() {
            let detail = format!("{value} at {offset}, and {} others", lost.len() - 1);
            self.context.history().fail("the last copy of a record is never deleted", detail);
        }
    }
}
