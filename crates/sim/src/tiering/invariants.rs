//! The invariants of tiered storage, which hold at every moment.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use bytes::Bytes;
use ottla_protocol::record::BatchHeader;
use ottla_protocol::record::control::may_reset_producers;
use ottla_protocol::types::{Offset, PartitionId, ProducerId};
use ottla_storage::producer_state::snapshot;
use ottla_storage::remote::RemotePartition;

use super::Retention;
use super::view::{Batch, Replica, View, parse};
use crate::clocks::COMMON_ERROR_MAX;
use crate::history::History;
use crate::invariants::local_start;
use crate::kernel::{Kernel, MS};
use crate::machine::EPOCH;
use crate::process::Process;
use crate::trash::has_topic;
use crate::workload::{ARCHIVE, mirror};

/// Checker of the invariants of tiered storage, with the states that it has observed.
#[derive(Default)]
pub(crate) struct TieringChecker {
    /// The offsets of every `.log` object that the store has had, by its key without the suffix.
    pub(super) offsets: BTreeMap<String, Range<Offset>>,
    /// Every batch that a complete remote segment has had, by the partition's directory and the base offset.
    pub(super) copied: BTreeMap<String, BTreeMap<Offset, Batch>>,
    /// The highest log start offset of any replica.
    log_starts: BTreeMap<PartitionId, Offset>,
    /// The log start offsets that have been found to be allowed.
    allowed_starts: BTreeMap<PartitionId, Offset>,
    /// The end of the records that a replica had only remotely when it learned that tiered storage is
    /// disabled.
    discarded_ends: BTreeMap<PartitionId, Offset>,
    /// The offset of the newest metadata in which tiered storage may be disabled.
    disabled_at: Option<Offset>,
    /// The nodes that may have yet to apply that metadata.
    unaware: BTreeSet<usize>,
    /// Every batch that a replica of the topic `archive` has had, committed or not, by offset and checksum.
    written: BTreeMap<PartitionId, BTreeMap<(Offset, u32), Batch>>,
    /// The node, partition and offset of each producer snapshot that has been checked.
    checked_snapshots: BTreeSet<(usize, PartitionId, Offset)>,
    /// The most by which any wall clock has been ahead, in milliseconds.
    wall_error_max: i64,
    /// Whether the last check of the cleanup found nothing but orphaned objects.
    pub(super) has_only_orphans: bool,
}

impl TieringChecker {
    /// Records the log start offsets of a process, which may crash before the next check.
    pub fn observe(&mut self, process: &Process, wall_error: i64) {
        // A larger error is that of one node only, and excuses no deletion.
        if wall_error <= COMMON_ERROR_MAX {
            self.wall_error_max = self.wall_error_max.max(wall_error);
        }

        for status in process.replica_statuses().filter(|status| status.log_start_offset > Offset::ZERO) {
            let highest = self.log_starts.entry(status.partition).or_insert(Offset::ZERO);
            *highest = status.log_start_offset.max(*highest);
        }
    }

    /// Records the batches of those replicas that belong to the topic `archive`.
    pub(super) fn observe_batches(&mut self, replicas: &[Replica]) {
        for replica in replicas.iter().filter(|replica| &*replica.partition.topic == ARCHIVE) {
            let written = self.written.entry(replica.partition.id).or_default();
            written
                .extend(replica.batches().map(|batch| ((batch.header.base_offset, batch.checksum), batch)));
        }
    }

    /// Checks all replicas but the `corrupt` one, which is given by its node.
    pub(super) fn check(
        &mut self,
        view: &View<'_>,
        corrupt: Option<(usize, PartitionId)>,
        history: &mut History,
    ) {
        for machine in view.machines {
            if let Some(process) = &machine.process {
                self.observe(process, machine.wall_error);
            }
        }

        let objects = view.tiering.store.objects();
        // A segment may be copied and deleted between two checks.
        let mut recent = view.tiering.store.take_deleted();
        recent.extend(objects.clone());
        self.read_new_segments(view.sim, &recent, history);

        let mut replicas = view.replicas(|topic| !topic.starts_with("__"));
        replicas.retain(|replica| corrupt != Some((replica.machine, replica.partition.id)));
        self.record_archive(view, &replicas, &objects, history);
        self.check_log_starts(view, history);

        for replica in &replicas {
            // The only nodes that know that the topic is erased may be down.
            if has_topic(&view.sim.image.borrow(), replica.partition.id.topic_id) {
                self.check_coverage(replica, &objects, history);
            }
            self.check_copies(replica, history);
            self.check_producers(replica, history);
        }
    }

    /// Records the segments that have become complete, and checks that all copies of a batch are equal.
    fn read_new_segments(&mut self, sim: &Kernel, objects: &BTreeMap<String, Bytes>, history: &mut History) {
        for (key, bytes) in objects {
            let Some(stem) = key.strip_suffix(".log") else { continue };
            if self.offsets.contains_key(stem) || !is_complete(objects, stem) {
                continue;
            }

            history.count("segments copied", 1);
            let dir = &stem[..stem.rfind('/').map_or(0, |slash| slash + 1)];
            let copied = self.copied.entry(dir.to_owned()).or_default();

            // A mirror skips the records that its source has deleted, and a segment can begin in that gap.
            let has_gaps = sim.has_mirror && mirror::EXPIRING.iter().any(|topic| dir.starts_with(topic));
            let start: Option<i64> = if has_gaps {
                stem[dir.len()..].split('-').next().and_then(|start| start.parse().ok())
            } else {
                None
            };

            // Each batch must follow the previous one, and equal every earlier copy of it.
            let mut offsets: Option<Range<Offset>> = start.map(|start| Offset(start)..Offset(start));
            for batch in parse(bytes) {
                let base_offset = batch.header.base_offset;
                let follows = offsets
                    .as_ref()
                    .is_none_or(|range| range.end == base_offset || (has_gaps && range.end < base_offset));
                if !follows || copied.entry(base_offset).or_insert(batch).checksum != batch.checksum {
                    history.fail("remote segments hold the committed log", format!("{key} at {base_offset}"));
                }
                offsets.get_or_insert(base_offset..base_offset).end = batch.header.next_offset();
            }

            self.offsets.insert(stem.to_owned(), offsets.unwrap_or(Offset::ZERO..Offset::ZERO));
        }
    }

    /// Records the batches of the topic `archive`, its log start offsets in the store, and the records that
    /// disabling its tiered storage discards.
    fn record_archive(
        &mut self,
        view: &View<'_>,
        replicas: &[Replica],
        objects: &BTreeMap<String, Bytes>,
        history: &mut History,
    ) {
        self.observe_batches(replicas);

        // A request that has timed out may take effect much later.
        let mut processes = view.machines.iter().flat_map(|machine| &machine.process);
        let is_disabled =
            history.take_tiering_disabled() || processes.any(|process| process.is_tiering_disabled(ARCHIVE));

        for (id, written) in &mut self.written {
            let dir = RemotePartition { topic: ARCHIVE.into(), id: *id }.dir("");
            // A leader may fail right after it has raised its log start offset.
            let keys = objects.range(dir.clone()..).map_while(|(key, _)| key.strip_prefix(&dir));
            for offset in keys.filter_map(|key| key.strip_suffix(".log-start")?.parse().ok()) {
                let highest = self.log_starts.entry(*id).or_default();
                *highest = Offset(offset).max(*highest);
            }

            let Some(copied) = self.copied.get(&dir) else { continue };
            written.extend(copied.iter().map(|(offset, batch)| ((*offset, batch.checksum), *batch)));
        }

        // A node discards the records below its local start when it learns that tiered storage is disabled.
        // So follow the local start of each node until it has applied the metadata that says so.
        if is_disabled {
            self.disabled_at = self.disabled_at.max(Some(view.image.provenance.last_contained_offset));
            self.unaware.extend(0..view.machines.len());
        }
        for index in self.unaware.clone() {
            let machine = &view.machines[index];
            for id in self.written.keys() {
                let end = self.discarded_ends.entry(*id).or_default();
                *end = local_start(machine, &machine.replica_dir(ARCHIVE, id.partition))
                    .unwrap_or_default()
                    .max(*end);
            }
            let applied =
                machine.process.as_ref().map(|process| process.image().provenance.last_contained_offset);
            if !is_disabled && applied >= self.disabled_at {
                self.unaware.remove(&index);
            }
        }
    }

    /// Checks that no log start offset has passed a record that must be kept (KAFKA-20732, KAFKA-17062).
    fn check_log_starts(&mut self, view: &View<'_>, history: &mut History) {
        for (id, start) in &self.log_starts {
            let Some(partition) = view.partition(*id).filter(|partition| !partition.topic.starts_with("__"))
            else {
                continue;
            };

            // Check only the records that have gone since the last check, and that no client has asked to
            // delete.
            let allowed = self.allowed_starts.insert(*id, *start).unwrap_or(Offset::ZERO);
            let deleted = history.deletion_end(&(partition.topic.to_string(), id.partition));
            let allowed = allowed.max(Offset(deleted)).max(self.discarded_end(*id));
            if *start <= allowed {
                continue;
            }

            history.count("expirations checked", 1);

            // They must have exceeded the retention. `kept` is the reason why they should have been kept.
            let batches = self.written.get(id).into_iter().flat_map(BTreeMap::values);
            let is_archive = &*partition.topic == ARCHIVE && !view.sim.has_mirror;
            let kept = match view.tiering.config.retention {
                Retention::Bytes(limit) if is_archive => {
                    let kept = batches.filter(|batch| batch.header.next_offset() > *start);
                    let size: u64 = kept.map(|batch| batch.size).sum();
                    // The broker estimates the size of a segment that overlaps another from its offsets.
                    (size < limit * 3 / 4).then(|| format!("{size} of {limit} bytes remain"))
                }
                Retention::Ms(limit) if is_archive => {
                    let now = EPOCH + (view.sim.now() / MS) as i64 + self.wall_error_max;
                    let headers = batches.map(|batch| batch.header);
                    let offsets = headers.clone().map(|header| header.base_offset);
                    let young = offsets
                        .filter(|offset| (allowed..*start).contains(offset))
                        .map(|offset| (offset, highest_age_ms(headers.clone(), offset, now)))
                        .find(|(_, age)| *age < limit as i64);
                    young.map(|(offset, age)| format!("the batch at {offset} is {age} of {limit} ms old"))
                }
                _ => Some(format!("only the records below {allowed} may be deleted")),
            };

            if let Some(kept) = kept {
                let detail = format!("{}-{} starts at {start}: {kept}", partition.topic, id.partition);
                history.fail("the log start offset respects retention", detail);
            }
        }
    }

    /// Checks that complete remote segments have every record that a replica no longer has locally.
    fn check_coverage(&self, replica: &Replica, objects: &BTreeMap<String, Bytes>, history: &mut History) {
        let Some(local_start) = replica.local_start() else { return };

        // Advance `next` through the segments that contain it, until it reaches the local log.
        let mut next = self.kept_start(replica.partition.id);
        let dir = replica.partition.dir("");
        // The keys are in the order of the start offsets.
        for (stem, offsets) in self.offsets.range(dir.clone()..).take_while(|(key, _)| key.starts_with(&dir))
        {
            if next < local_start && offsets.contains(&next) && is_complete(objects, stem) {
                next = offsets.end;
            }
        }

        if next < local_start {
            let detail = format!("{replica} is local from {local_start}, and no remote segment has {next}");
            history.fail("every record is local or remote", detail);
        }
    }

    /// Checks that a replica's committed batches equal their remote copies.
    fn check_copies(&self, replica: &Replica, history: &mut History) {
        let Some(copied) = self.copied.get(&replica.partition.dir("")) else { return };
        // A follower does not truncate diverging records below the leader's log start offset.
        let committed = replica.status.log_start_offset..replica.status.high_watermark;
        for batch in replica.batches().filter(|batch| committed.contains(&batch.header.last_offset())) {
            let offset = batch.header.base_offset;
            if copied.get(&offset).is_some_and(|copy| copy.checksum != batch.checksum) {
                history
                    .fail("remote segments hold the committed log", format!("{replica} differs at {offset}"));
            }
        }
    }

    /// Checks the producer snapshot at a replica's first local offset against the remote batches below it. A
    /// replica that starts from the remote tier has downloaded that snapshot.
    fn check_producers(&mut self, replica: &Replica, history: &mut History) {
        let id = replica.partition.id;
        let Some(offset) = replica.local_start() else { return };
        let Some(copied) = self.copied.get(&replica.partition.dir("")) else { return };

        // A log forgets the producers whose records have expired.
        if offset == Offset::ZERO || self.kept_start(id) > Offset::ZERO {
            return;
        }
        let Some(Ok(entries)) = replica.snapshots.get(&offset).map(|bytes| snapshot::decode(bytes)) else {
            return;
        };

        if !self.checked_snapshots.insert((replica.machine, id, offset)) {
            return;
        }
        history.count("producer snapshots checked", 1);

        // Replay the remote batches. For each producer, that gives its epoch, its last offset unless a marker
        // follows it, and the start of its open transaction.
        let mut expected = BTreeMap::<ProducerId, (_, Option<Offset>, Option<Offset>)>::new();
        let headers = copied.range(..offset).map(|(_, batch)| batch.header);

        // The promotion of a mirror topic has reset the producers.
        let reset = headers.clone().rfind(may_reset_producers).map(|header| header.base_offset);
        for header in headers.filter(|header| header.producer_id.0 >= 0 && Some(header.base_offset) > reset) {
            let is_data = !header.attributes.is_control();
            let open = expected.get(&header.producer_id).and_then(|(.., open)| *open);
            let is_in_transaction = is_data && header.attributes.is_transactional();
            let open = if is_in_transaction { open.or(Some(header.base_offset)) } else { None };
            expected.insert(
                header.producer_id,
                (header.producer_epoch, is_data.then(|| header.last_offset()), open),
            );
        }

        // The snapshot may lack a producer only if its last batch is a marker: a log may evict a producer of
        // which it knows no data batch. The snapshot of a tiered log has an entry for each recent batch of a
        // producer, and the last entry has its state.
        for (producer_id, (epoch, last_offset, open)) in expected {
            let entry = entries.iter().rfind(|entry| entry.producer_id == producer_id);
            let is_same = entry.map_or(last_offset.is_none(), |entry| {
                (entry.epoch, entry.transaction_first_offset) == (epoch, open)
                    && last_offset.is_none_or(|last_offset| entry.last_offset == last_offset)
            });
            if !is_same {
                let detail = format!("{replica} at {offset}: producer {} is {entry:?}", producer_id.0);
                return history.fail("producer state covers the remote records", detail);
            }
        }
    }

    /// Returns the first offset of a partition whose record must still exist.
    pub(super) fn kept_start(&self, id: PartitionId) -> Offset {
        self.log_starts.get(&id).copied().unwrap_or(Offset::ZERO).max(self.discarded_end(id))
    }

    fn discarded_end(&self, id: PartitionId) -> Offset {
        self.discarded_ends.get(&id).copied().unwrap_or(Offset::ZERO)
    }
}

/// Returns `true` if the store has all three objects of a segment.
pub(crate) fn is_complete(objects: &BTreeMap<String, Bytes>, stem: &str) -> bool {
    [".log", ".indexes", ".rsm-manifest"]
        .iter()
        .all(|suffix| objects.contains_key(&format!("{stem}{suffix}")))
}

/// Returns the age at the time `now` of the oldest batch that has had a record at `offset`.
///
/// Any of those batches may be the committed one. They need not begin at the same offset: a deposed leader
/// may have a batch at 9, where its successor has one from 8 to 10. A marker counts as old, because it has a
/// broker's timestamp and no record to retain.
fn highest_age_ms(headers: impl Iterator<Item = BatchHeader>, offset: Offset, now: i64) -> i64 {
    let age = |header: BatchHeader| {
        if header.attributes.is_control() { i64::MAX } else { now - header.max_timestamp.0 }
    };
    let containing = headers.filter(|header| (header.base_offset..header.next_offset()).contains(&offset));
    containing.map(age).max().unwrap_or(0)
}
