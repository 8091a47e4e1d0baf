//! Offset checkpoint files of the log directories: merges the reports of all shards and writes the files
//! periodically.
//!
//! A file is written only if its content has changed, and at most once per interval.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ottla_metadata::config::LogManagerConfig;
use ottla_protocol::collect::CollectTree;
use ottla_protocol::time::Monotonic;
use ottla_protocol::types::{Offset, TopicPartition};
use ottla_storage::log_dir::{CheckpointKind, Checkpoints as StoredCheckpoints, LogDir};

use super::job::{CheckpointFile, Work};
use crate::message::{CheckpointChange, PartitionCheckpoint};
use crate::request::ShardId;

type Entries = BTreeMap<TopicPartition, Offset>;

/// One checkpoint file of one log directory.
#[derive(Debug)]
struct File {
    kind: CheckpointKind,
    /// The content last written, or read at startup; `None` if it is unknown.
    written: Option<Entries>,
    /// Earliest time of the next write.
    due: Monotonic,
    /// `true` if a shard has reported since the last write.
    is_dirty: bool,
}

/// One log directory.
#[derive(Debug)]
struct Directory {
    index: usize,
    dir: Arc<LogDir>,
    files: [File; 4],
    /// `true` while a write job is in progress. Each directory has at most one.
    is_writing: bool,
    /// `true` if the directory, or a log in it, has failed. Nothing more is written to it.
    has_failed: bool,
}

/// Writer of the checkpoint files of all log directories.
#[derive(Debug)]
pub(super) struct CheckpointWriter {
    directories: Vec<Directory>,
    /// The latest report of each shard, with one entry for each of its logs.
    by_shard: BTreeMap<ShardId, Vec<PartitionCheckpoint>>,
    /// Number of shards that must report before any file is written; an earlier write would drop entries.
    shard_count: usize,
    intervals: Intervals,
}

/// Write intervals of the checkpoint files.
#[derive(Clone, Copy, Debug)]
struct Intervals {
    recovery_point: Duration,
    log_start_offset: Duration,
    high_watermark: Duration,
}

impl Intervals {
    fn of(&self, kind: CheckpointKind) -> Duration {
        match kind {
            CheckpointKind::RecoveryPoint => self.recovery_point,
            CheckpointKind::LogStartOffset => self.log_start_offset,
            // Kafka has no interval for the cleaner checkpoint: it writes that file after every round.
            CheckpointKind::HighWatermark | CheckpointKind::Cleaner => self.high_watermark,
        }
    }
}

impl CheckpointWriter {
    /// Creates a writer from the files' content at startup.
    pub(super) fn new(
        directories: Vec<(usize, Arc<LogDir>, StoredCheckpoints)>,
        config: &LogManagerConfig,
        shard_count: usize,
        now: Monotonic,
    ) -> Self {
        let millis = |value: i64| Duration::from_millis(u64::try_from(value).unwrap_or(0));
        let intervals = Intervals {
            recovery_point: millis(config.recovery_point_checkpoint_interval_ms.into()),
            log_start_offset: millis(config.log_start_checkpoint_interval_ms.into()),
            high_watermark: millis(config.high_watermark_checkpoint_interval_ms),
        };

        let file = |kind, written| File {
            kind,
            written: Some(written),
            due: now + intervals.of(kind),
            is_dirty: false,
        };
        let directory = |(index, dir, stored): (usize, Arc<LogDir>, StoredCheckpoints)| Directory {
            index,
            dir,
            files: [
                file(CheckpointKind::RecoveryPoint, stored.recovery_points),
                file(CheckpointKind::LogStartOffset, stored.log_start_offsets),
                file(CheckpointKind::HighWatermark, stored.high_watermarks),
                file(CheckpointKind::Cleaner, stored.cleaned),
            ],
            is_writing: false,
            has_failed: false,
        };

        Self {
            directories: directories.into_iter().map(directory).collect(),
            by_shard: BTreeMap::new(),
            shard_count,
            intervals,
        }
    }

    /// Replaces the entries of one shard.
    pub(super) fn update(&mut self, shard: ShardId, entries: Vec<PartitionCheckpoint>) {
        let before = self.by_shard.get(&shard);
        if before == Some(&entries) {
            return;
        }

        let has_removed_name = before.is_some_and(|before| has_removed_name(before, &entries));
        let was_complete = self.is_complete();
        self.by_shard.insert(shard, entries);

        // The entry of a deleted replica or a canceled move must not be applied to a later replica of the
        // same name, so it is removed from the files at once.
        let has_removed_entry =
            has_removed_name || (!was_complete && self.is_complete() && self.has_stale_entries());
        for file in self.directories.iter_mut().flat_map(|directory| &mut directory.files) {
            file.is_dirty = true;
            if has_removed_entry {
                file.due = Monotonic(0);
            }
        }
    }

    /// Replaces some entries of a shard that has reported.
    pub(super) fn change(&mut self, shard: ShardId, change: &CheckpointChange) {
        if let Some(entries) = self.by_shard.get(&shard) {
            self.update(shard, change.apply(entries));
        }
    }

    /// Returns `true` if a file has an entry that no shard reports: its replica was deleted before the first
    /// report.
    fn has_stale_entries(&self) -> bool {
        let entries = self.by_shard.values().flatten();
        let reported = entries.map(|entry| (entry.log_dir, &*entry.topic, entry.partition)).collect_set();
        self.directories.iter().any(|directory| {
            let mut stored = directory.files.iter().flat_map(|file| &file.written).flat_map(Entries::keys);
            stored.any(|key| !reported.contains(&(directory.index, &*key.topic, key.partition)))
        })
    }

    /// Stops writing to a failed directory.
    pub(super) fn fail(&mut self, log_dir: usize) {
        for directory in self.directories.iter_mut().filter(|directory| directory.index == log_dir) {
            directory.has_failed = true;
        }
    }

    /// Records that a directory's write job has finished.
    pub(super) fn written(&mut self, log_dir: usize) {
        for directory in self.directories.iter_mut().filter(|directory| directory.index == log_dir) {
            directory.is_writing = false;
        }
    }

    /// Marks all files of a directory for rewriting, because a failed job leaves their content unknown.
    pub(super) fn write_again(&mut self, log_dir: usize) {
        let directories = self.directories.iter_mut().filter(|directory| directory.index == log_dir);
        for file in directories.flat_map(|directory| &mut directory.files) {
            file.written = None;
            file.is_dirty = true;
        }
    }

    /// Returns `true` once every shard has reported.
    fn is_complete(&self) -> bool {
        self.by_shard.len() >= self.shard_count
    }

    /// Returns the next time at which [`Self::poll`] may have a job.
    pub(super) fn deadline(&self) -> Monotonic {
        if !self.is_complete() {
            return Monotonic::NEVER;
        }
        let idle = self.directories.iter().filter(|directory| !directory.is_writing && !directory.has_failed);
        let dirty = idle.flat_map(|directory| &directory.files).filter(|file| file.is_dirty);
        dirty.map(|file| file.due).min().unwrap_or(Monotonic::NEVER)
    }

    /// Returns the write jobs that are due.
    pub(super) fn poll(&mut self, now: Monotonic) -> Vec<Work> {
        let mut jobs = Vec::new();
        if !self.is_complete() {
            return jobs;
        }

        for position in 0..self.directories.len() {
            let directory = &self.directories[position];
            if directory.is_writing || directory.has_failed {
                continue;
            }

            let files = self.take_changed(position, now, |file| file.is_dirty && file.due <= now);
            if !files.is_empty() {
                let directory = &mut self.directories[position];
                directory.is_writing = true;
                let dir = Arc::clone(&directory.dir);
                jobs.push(Work::Checkpoints { log_dir: directory.index, dir, files });
            }
        }
        jobs
    }

    /// Returns each directory with the files to write at shutdown; `None` for a failed directory.
    pub(super) fn close(&mut self, now: Monotonic) -> Vec<(usize, Arc<LogDir>, Option<Vec<CheckpointFile>>)> {
        let mut closing = Vec::new();
        for position in 0..self.directories.len() {
            // Without the reports of all shards, the files keep their old content, because a write would drop
            // entries.
            let is_complete = self.is_complete();
            let files = self.take_changed(position, now, |_| is_complete);
            let directory = &self.directories[position];
            closing.push((
                directory.index,
                Arc::clone(&directory.dir),
                (!directory.has_failed).then_some(files),
            ));
        }
        closing
    }

    /// Returns the new content of each file that `select` accepts and that has changed, and marks it as
    /// written. `position` is the directory's position in `self.directories`, which lacks the offline ones.
    fn take_changed(
        &mut self,
        position: usize,
        now: Monotonic,
        select: impl Fn(&File) -> bool,
    ) -> Vec<CheckpointFile> {
        let index = self.directories[position].index;
        let mut changed = Vec::new();
        for file in self.directories[position].files.iter_mut().filter(|file| select(file)) {
            let entries = self.by_shard.values().flatten().filter(|entry| entry.log_dir == index);
            let current: Entries = entries.filter_map(|entry| file_entry(file.kind, entry)).collect_map();

            file.is_dirty = false;
            file.due = now + self.intervals.of(file.kind);

            if file.written.as_ref() != Some(&current) {
                let entries =
                    current.iter().map(|(partition, offset)| (partition.clone(), *offset)).collect();
                changed.push(CheckpointFile { kind: file.kind, entries });
                file.written = Some(current);
            }
        }
        changed
    }
}

/// Returns `true` if a log of the report `before` is missing from the report `after`.
fn has_removed_name(before: &[PartitionCheckpoint], after: &[PartitionCheckpoint]) -> bool {
    fn name(entry: &PartitionCheckpoint) -> (usize, i32, &str) {
        (entry.log_dir, entry.partition, &entry.topic)
    }
    // A shard reports its logs in the same order until one is added or removed.
    if before.iter().map(name).eq(after.iter().map(name)) {
        return false;
    }
    let names = after.iter().map(name).collect_set();
    before.iter().any(|entry| !names.contains(&name(entry)))
}

fn file_entry(kind: CheckpointKind, entry: &PartitionCheckpoint) -> Option<(TopicPartition, Offset)> {
    let offset = match kind {
        CheckpointKind::RecoveryPoint => entry.recovery_point,
        // An offset of 0 is omitted: the name of the first segment already implies it.
        CheckpointKind::LogStartOffset if entry.log_start_offset == Offset::ZERO => return None,
        CheckpointKind::LogStartOffset => entry.log_start_offset,
        CheckpointKind::HighWatermark => entry.high_watermark,
        CheckpointKind::Cleaner => entry.cleaned_up_to?,
    };
    Some((TopicPartition { topic: Arc::clone(&entry.topic), partition: entry.partition }, offset))
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use ottla_storage::io::simulated::SimulatedDisk;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn writer(disk: &SimulatedDisk) -> CheckpointWriter {
        let dir = |index, path| {
            let dir = LogDir::open(disk.shared(), Path::new(path)).unwrap();
            (index, Arc::new(dir), StoredCheckpoints::default())
        };
        let config = LogManagerConfig {
            recovery_point_checkpoint_interval_ms: 60_000,
            log_start_checkpoint_interval_ms: 60_000,
            high_watermark_checkpoint_interval_ms: 5_000,
            ..config()
        };
        CheckpointWriter::new(vec![dir(0, "/a"), dir(1, "/b")], &config, 1, Monotonic(0))
    }

    fn config() -> LogManagerConfig {
        let layers = ottla_metadata::config::ConfigLayers::of_static(Arc::new(
            ottla_metadata::config::StaticConfig::from_properties(
                "node.id=1\nprocess.roles=broker,controller\ncontroller.listener.names=C\nlisteners=PLAINTEXT://:1,C://:2",
            )
            .unwrap(),
        ));
        ottla_metadata::config::BrokerConfig::resolve(&layers).unwrap().log_manager
    }

    fn entry(log_dir: usize, topic: &str, offsets: [i64; 3]) -> PartitionCheckpoint {
        let [recovery_point, log_start_offset, high_watermark] = offsets.map(Offset);
        PartitionCheckpoint {
            log_dir,
            topic: topic.into(),
            partition: 0,
            recovery_point,
            log_start_offset,
            high_watermark,
            cleaned_up_to: (topic == "x").then_some(Offset(5)),
        }
    }

    fn run(writer: &mut CheckpointWriter, now: Monotonic) -> usize {
        let jobs = writer.poll(now);
        let count = jobs.len();
        for job in jobs {
            let crate::node::job::WorkDone::Checkpoints { log_dir, result } =
                crate::node::job::NodeJob(job).run().0
            else {
                panic!("not a checkpoint job")
            };
            result.unwrap();
            writer.written(log_dir);
        }
        count
    }

    fn read(writer: &CheckpointWriter, at: usize) -> StoredCheckpoints {
        writer.directories[at].dir.checkpoints().unwrap()
    }

    #[test]
    fn files_merge_reports_of_all_shards() {
        let disk = SimulatedDisk::new(0);
        let mut writer = writer(&disk);
        assert_eq!(writer.deadline(), Monotonic::NEVER);
        writer.update(ShardId(0), vec![entry(0, "x", [7, 0, 9]), entry(1, "y", [1, 1, 1])]);
        writer.update(ShardId(1), vec![entry(0, "z", [3, 2, 4])]);
        assert_eq!(writer.deadline(), Monotonic(0) + SECOND * 5);
        assert_eq!(run(&mut writer, Monotonic(0) + SECOND * 4), 0, "no file is due yet");
        assert_eq!(run(&mut writer, Monotonic(0) + SECOND * 60), 2);
        let key = |topic| TopicPartition::new(topic, 0);
        let stored = read(&writer, 0);
        assert_eq!(stored.recovery_points, [(key("x"), Offset(7)), (key("z"), Offset(3))].into());
        assert_eq!(stored.log_start_offsets, [(key("z"), Offset(2))].into());
        assert_eq!(stored.high_watermarks, [(key("x"), Offset(9)), (key("z"), Offset(4))].into());
        assert_eq!(stored.cleaned, [(key("x"), Offset(5))].into(), "only x was compacted");
        assert_eq!(read(&writer, 1).high_watermarks, [(key("y"), Offset(1))].into());
        assert_eq!(writer.deadline(), Monotonic::NEVER);
    }

    #[test]
    fn unchanged_report_schedules_no_work() {
        let mut writer = writer(&SimulatedDisk::new(0));
        writer.update(ShardId(0), vec![entry(0, "x", [7, 0, 9])]);
        assert_eq!(run(&mut writer, Monotonic(0) + SECOND * 60), 1);
        writer.update(ShardId(0), vec![entry(0, "x", [7, 0, 9])]);
        assert_eq!(writer.deadline(), Monotonic::NEVER);
    }

    #[test]
    fn files_are_not_written_until_every_shard_has_reported() {
        let disk = SimulatedDisk::new(0);
        let mut writer = CheckpointWriter { shard_count: 2, ..writer(&disk) };
        writer.update(ShardId(0), vec![entry(0, "x", [7, 0, 9])]);
        assert_eq!((run(&mut writer, Monotonic(0) + SECOND * 60), writer.deadline()), (0, Monotonic::NEVER));
        writer.update(ShardId(1), Vec::new());
        assert_eq!(run(&mut writer, Monotonic(0) + SECOND * 60), 1);
    }

    #[test]
    fn unchanged_files_are_not_written_again() {
        let disk = SimulatedDisk::new(0);
        let mut writer = writer(&disk);
        let entries = vec![entry(0, "x", [7, 0, 9])];
        writer.update(ShardId(0), entries.clone());
        assert_eq!(run(&mut writer, Monotonic(0) + SECOND * 60), 1);
        let operations = disk.operations();
        writer.update(ShardId(0), entries);
        assert_eq!(run(&mut writer, Monotonic(0) + SECOND * 200), 0);
        assert_eq!(disk.operations(), operations);
    }

    #[test]
    fn entry_of_deleted_partition_is_removed_at_once() {
        let disk = SimulatedDisk::new(0);
        let mut writer = writer(&disk);
        writer.update(ShardId(0), vec![entry(0, "x", [7, 5, 9]), entry(0, "z", [3, 2, 4])]);
        run(&mut writer, Monotonic(0) + SECOND * 60);
        writer.update(ShardId(0), vec![entry(0, "z", [4, 2, 4])]);
        assert_eq!(run(&mut writer, Monotonic(0) + SECOND * 61), 1, "long before the file would be due");
        let key = TopicPartition::new("z", 0);
        assert_eq!(read(&writer, 0).log_start_offsets, [(key.clone(), Offset(2))].into());
        assert_eq!(read(&writer, 0).recovery_points, [(key, Offset(4))].into());
    }

    #[test]
    fn entry_of_partition_deleted_before_first_report_is_removed_at_once() {
        let disk = SimulatedDisk::new(0);
        let mut writer = writer(&disk);
        writer.directories[0].files[0].written = Some([(TopicPartition::new("x", 0), Offset(7))].into());
        writer.update(ShardId(0), Vec::new());
        assert_eq!(run(&mut writer, Monotonic(0) + SECOND), 1);
    }

    #[test]
    fn entry_of_canceled_move_is_removed_at_once() {
        let disk = SimulatedDisk::new(0);
        let mut writer = writer(&disk);
        writer.update(ShardId(0), vec![entry(0, "z", [7, 0, 9]), entry(1, "z", [3, 0, 3])]);
        run(&mut writer, Monotonic(0) + SECOND * 60);
        writer.update(ShardId(0), vec![entry(0, "z", [7, 0, 9])]);
        run(&mut writer, Monotonic(0) + SECOND * 61);
        assert_eq!(read(&writer, 1).recovery_points, BTreeMap::new());
    }

    #[test]
    fn directory_has_at_most_one_job_in_progress() {
        let disk = SimulatedDisk::new(0);
        let mut writer = writer(&disk);
        writer.update(ShardId(0), vec![entry(0, "x", [7, 0, 9])]);
        assert_eq!(writer.poll(Monotonic(0) + SECOND * 60).len(), 1);
        writer.update(ShardId(0), vec![entry(0, "x", [8, 0, 9])]);
        assert_eq!(
            (writer.poll(Monotonic(0) + SECOND * 200).len(), writer.deadline()),
            (0, Monotonic::NEVER)
        );
        writer.written(0);
        assert_eq!(writer.poll(Monotonic(0) + SECOND * 200).len(), 1);
    }

    #[test]
    fn failed_directory_is_not_written() {
        let disk = SimulatedDisk::new(0);
        let mut writer = writer(&disk);
        writer.update(ShardId(0), vec![entry(0, "x", [7, 0, 9]), entry(1, "y", [1, 1, 1])]);
        writer.fail(0);
        assert_eq!(writer.poll(Monotonic(0) + SECOND * 60).len(), 1);
        let closing: Vec<_> =
            writer.close(Monotonic(0)).into_iter().map(|(at, _, files)| (at, files.is_some())).collect();
        assert_eq!(closing, [(0, false), (1, true)]);
    }
}
