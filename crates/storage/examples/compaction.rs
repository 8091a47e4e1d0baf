//! Generates logs for the cleaners of Ottla and Apache Kafka, and runs Ottla's side of the comparison
//! (`cargo xtask compat compaction`).
//!
//! ```text
//! compaction fill DIR COUNT ROUND NOW
//!     Appends the round's random batches to DIR/log<seed>-0 for the seeds 0..COUNT. The batches do not
//!     depend on which cleaner has run before. Writes each log's parameters to log<seed>.settings.
//! compaction clean DIR COUNT NOW
//!     Compacts the dirty sections, updates cleaner-offset-checkpoint, and prints a summary.
//! compaction foreign DIR NOW
//!     Compacts every replica directory in DIR, also those written by Apache Kafka.
//! compaction crashes DIR SEED NOW
//!     Writes the state of the disk at every operation of a round: before-0, after-0, crash<n>-0.
//! ```
//! NOW is a wall-clock time in milliseconds.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io::IoSlice;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;

use ottla_protocol::random::Random;
use ottla_protocol::record::control::{EndTransactionMarker, TransactionResult};
use ottla_protocol::record::{BatchBuilder, BatchOptions, Compression, RecordHeader};
use ottla_protocol::time::{Now, Timestamp};
use ottla_protocol::types::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, TopicPartition};
use ottla_storage::append::{AppendContext, AppendOrigin, FollowerContext, LeaderBatch};
use ottla_storage::checkpoint::{read_offsets, write_offsets};
use ottla_storage::compaction::{
    CleanableStats, Cleaned, CleanerOptions, CleaningStats, CleaningStep, HashSecret,
};
use ottla_storage::config::{CleanupPolicy, CompactionConfig, LogConfig};
use ottla_storage::io::posix::PosixDisk;
use ottla_storage::io::simulated::{CrashMode, SimulatedDisk};
use ottla_storage::io::{Disk, OpenMode};
use ottla_storage::layout::{CLEANER_CHECKPOINT, ReplicaDirKind, ReplicaDirName};
use ottla_storage::log::{Log, OpenContext};
use ottla_storage::recovery::OnCorruption;

type Outcome<T> = Result<T, Box<dyn std::error::Error>>;

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let words: Vec<&str> = arguments.iter().map(String::as_str).collect();
    match run(&words) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{error}");
            ExitCode::FAILURE
        }
    }
}

fn run(words: &[&str]) -> Outcome<()> {
    match *words {
        ["fill", dir, count, round, now] => {
            let count = count.parse()?;
            let round = round.parse()?;
            let now = now.parse()?;
            (0..count).try_for_each(|seed| fill(Path::new(dir), seed, round, now))
        }
        ["clean", dir, count, now] => {
            let dir = Path::new(dir);
            let count: u64 = count.parse()?;
            let now = now.parse()?;
            let logs: Vec<_> = (0..count).map(|seed| (topic(seed), LogParameters::of(seed))).collect();
            clean_all(dir, &logs, now)
        }
        ["foreign", dir, now] => {
            let names = PosixDisk.list(Path::new(dir))?.into_iter();
            let replicas = names.filter_map(|entry| ReplicaDirName::parse(&entry.name));
            let replicas = replicas.filter(|name| name.kind == ReplicaDirKind::Current);
            let logs: Vec<_> = replicas.map(|name| (name.topic_partition, LogParameters::FOREIGN)).collect();
            clean_all(Path::new(dir), &logs, now.parse()?)
        }
        ["crashes", dir, seed, now] => crashes(Path::new(dir), seed.parse()?, now.parse()?),
        _ => Err("usage: compaction fill DIR COUNT ROUND NOW | clean DIR COUNT NOW | foreign DIR NOW | crashes DIR SEED NOW".into()),
    }
}

fn topic(seed: u64) -> TopicPartition {
    TopicPartition::new(format!("log{seed}"), 0)
}

/// The config and workload parameters that vary between the logs.
#[derive(Clone, Copy, Debug)]
struct LogParameters {
    segment_bytes: u32,
    index_interval_bytes: u32,
    delete_retention_ms: i64,
    min_compaction_lag_ms: i64,
    dedupe_buffer_size: u64,
    /// The offset map may fill up, so that a round ends in the middle of a segment. If a producer aborted a
    /// transaction earlier in that segment, Kafka's next round treats the producer's keys as aborted too and
    /// defers them to a later round. Ottla does not, so such logs contain no transactions.
    is_map_small: bool,
    /// Batches are compressed. Sizes then differ between compressors, so a full map would end the round at
    /// different offsets.
    compresses: bool,
    keys: u64,
}

impl LogParameters {
    /// Parameters for logs that another program has written.
    const FOREIGN: Self = Self {
        segment_bytes: 1 << 20,
        index_interval_bytes: 4096,
        delete_retention_ms: 1000,
        min_compaction_lag_ms: 0,
        dedupe_buffer_size: 1 << 20,
        is_map_small: false,
        compresses: true,
        keys: 0,
    };

    fn of(seed: u64) -> Self {
        let mut random = Dice(Random::new(seed ^ 0x5eed));
        let compresses = !seed.is_multiple_of(3);
        let is_map_small = !compresses && seed.is_multiple_of(2);
        Self {
            segment_bytes: [1500, 4000, 20_000, 1 << 20][random.below(4) as usize],
            index_interval_bytes: [0, 300, 4096][random.below(3) as usize],
            delete_retention_ms: [0, 700, 1500][random.below(3) as usize],
            min_compaction_lag_ms: if seed % 7 == 6 { 400 } else { 0 },
            dedupe_buffer_size: if is_map_small { 24 * (12 + random.below(30)) } else { 1 << 20 },
            is_map_small,
            compresses,
            keys: 3 + random.below(40),
        }
    }

    fn config(&self) -> Arc<LogConfig> {
        Arc::new(LogConfig {
            segment_bytes: self.segment_bytes,
            index_interval_bytes: self.index_interval_bytes,
            cleanup_policy: CleanupPolicy { delete: false, compact: true },
            compaction: CompactionConfig {
                min_compaction_lag_ms: self.min_compaction_lag_ms,
                delete_retention_ms: self.delete_retention_ms,
                ..CompactionConfig::default()
            },
            ..LogConfig::default()
        })
    }

    /// Formats the parameters as the properties that Kafka's classes accept.
    fn properties(&self) -> String {
        format!(
            "internal.segment.bytes={}\nindex.interval.bytes={}\ndelete.retention.ms={}\nmin.compaction.lag.ms={}\n\
             dedupe.buffer.size={}\n",
            self.segment_bytes,
            self.index_interval_bytes,
            self.delete_retention_ms,
            self.min_compaction_lag_ms,
            self.dedupe_buffer_size
        )
    }
}

/// Seeded generator with helpers for the workload.
struct Dice(Random);

impl Dice {
    fn below(&mut self, bound: u64) -> u64 {
        self.0.next_u64() % bound
    }

    fn one_in(&mut self, count: u64) -> bool {
        self.below(count) == 0
    }
}

/// One append of a random log.
enum Append {
    Client(Vec<u8>),
    Marker(Vec<u8>),
    /// Messages of magic 0 or 1, as replicated from an old leader.
    Old(Vec<u8>),
}

/// A random workload. The same seed gives the same rounds.
struct History {
    random: Dice,
    parameters: LogParameters,
    /// Next sequence number of each producer.
    sequences: BTreeMap<i64, i32>,
    epochs: BTreeMap<i64, i16>,
    /// Producers with an open transaction.
    open: BTreeMap<i64, ()>,
    count: u64,
    /// The log begins with messages of the legacy formats.
    has_old: bool,
}

impl History {
    fn new(seed: u64) -> Self {
        Self {
            has_old: seed % 5 == 4,
            random: Dice(Random::new(seed)),
            parameters: LogParameters::of(seed),
            sequences: BTreeMap::new(),
            epochs: BTreeMap::new(),
            open: BTreeMap::new(),
            count: 0,
        }
    }

    /// Generates the appends of the next round.
    fn round(&mut self, now: i64) -> Vec<Append> {
        let mut appends = Vec::new();
        if self.has_old && self.count == 0 {
            appends.push(Append::Old(self.old_messages(now)));
        }
        for _ in 0..20 + self.random.below(60) {
            let append = match self.random.below(10) {
                0..4 => Append::Client(self.batch(self.plain(), now)),
                4..6 => {
                    let id = 1000 + self.random.below(3) as i64;
                    let options = self.producer(id, false);
                    Append::Client(self.batch(options, now))
                }
                6..8 if !self.parameters.is_map_small => {
                    let id = 2000 + self.random.below(3) as i64;
                    self.open.insert(id, ());
                    let options = self.producer(id, true);
                    Append::Client(self.batch(options, now))
                }
                _ => match self.end_one(now) {
                    Some(marker) => Append::Marker(marker),
                    None => continue,
                },
            };
            appends.push(append);
        }
        // End most open transactions with the round, so that none stays open forever.
        while !self.open.is_empty() && !self.random.one_in(8) {
            appends.extend(self.end_one(now).map(Append::Marker));
        }
        appends
    }

    /// Generates the log's first messages, of magic 0 and 1. None is a tombstone, because the removal of
    /// legacy tombstones depends on the file's modification time.
    fn old_messages(&mut self, now: i64) -> Vec<u8> {
        let mut bytes = Vec::new();
        for offset in 0..30_i64 {
            self.count += 1;
            let key = format!("key {}", self.random.below(9));
            let value = format!("old value {offset}");
            let magic = u8::from(offset >= 15);
            let mut body = vec![magic, 0];
            if magic == 1 {
                body.extend((now - 300 + offset).to_be_bytes());
            }
            for field in [key.as_bytes(), value.as_bytes()] {
                body.extend((field.len() as i32).to_be_bytes());
                body.extend(field);
            }
            bytes.extend(offset.to_be_bytes());
            bytes.extend((body.len() as i32 + 4).to_be_bytes());
            bytes.extend(crc32(&body).to_be_bytes());
            bytes.extend(body);
        }
        bytes
    }

    fn plain(&self) -> BatchOptions {
        BatchOptions::default()
    }

    fn producer(&mut self, id: i64, is_transactional: bool) -> BatchOptions {
        BatchOptions {
            producer_id: ProducerId(id),
            producer_epoch: ProducerEpoch(*self.epochs.entry(id).or_default()),
            base_sequence: *self.sequences.entry(id).or_default(),
            is_transactional,
            ..BatchOptions::default()
        }
    }

    fn end_one(&mut self, now: i64) -> Option<Vec<u8>> {
        let ids: Vec<i64> = self.open.keys().copied().collect();
        let id = *ids.get(self.random.below(ids.len().max(1) as u64) as usize)?;
        self.open.remove(&id);
        let result = if self.random.one_in(2) { TransactionResult::Abort } else { TransactionResult::Commit };
        let epoch = self.epochs.entry(id).or_default();
        if self.random.one_in(4) {
            // Fence the producer: the marker bumps the epoch, and sequences restart at 0.
            *epoch += 1;
            self.sequences.insert(id, 0);
        }
        let marker = EndTransactionMarker { result, coordinator_epoch: 0 };
        Some(marker.batch(ProducerId(id), ProducerEpoch(self.epochs[&id]), Timestamp(now)))
    }

    fn batch(&mut self, mut options: BatchOptions, now: i64) -> Vec<u8> {
        if self.parameters.compresses {
            options.compression = Compression::ALL[self.random.below(5) as usize];
        }
        if self.random.one_in(9) {
            options.log_append_time = Some(Timestamp(now + 7));
        }
        let id = options.producer_id;
        let mut builder = BatchBuilder::new(options);
        let count = 1 + self.random.below(6);
        for _ in 0..count {
            self.count += 1;
            let key = format!("key {}", self.random.below(self.parameters.keys));
            let value = format!("value {} ", self.count).repeat(1 + self.random.below(12) as usize);
            let key = (!self.random.one_in(40)).then_some(key.as_bytes());
            let value = (!self.random.one_in(6)).then_some(value.as_bytes());
            let headers = [
                RecordHeader { key: b"number", value: Some(b"1") },
                RecordHeader { key: b"none", value: None },
            ];
            let headers = &headers[..self.random.below(3) as usize];
            let timestamp = Timestamp(now - 300 + self.random.below(300) as i64);
            builder.append(timestamp, key, value, headers).expect("a small batch");
        }
        if id != ProducerId::NONE {
            *self.sequences.entry(id.0).or_default() += count as i32;
        }
        builder.build()
    }
}

/// Computes the CRC-32 of a legacy message.
fn crc32(bytes: &[u8]) -> u32 {
    !bytes.iter().fold(!0, |crc, byte| {
        (0..8).fold(crc ^ u32::from(*byte), |crc, _| (crc >> 1) ^ if crc & 1 == 1 { 0xedb8_8320 } else { 0 })
    })
}

fn open(disk: Arc<dyn Disk>, dir: &Path, parameters: &LogParameters, now: i64) -> Outcome<Log> {
    let context = OpenContext {
        topic_id: None,
        recovery_point: Offset::ZERO,
        former_end: None,
        log_start_offset: Offset::ZERO,
        was_compacted: false,
        had_clean_shutdown: true,
        may_have_lost_writes: true,
        leader_epoch_max: None,
        on_corruption: OnCorruption::Fail,
        journaled: None,
        now: now_at(now),
        seed: 1,
    };
    Ok(Log::open(disk, dir, parameters.config(), &context)?.0)
}

fn now_at(wall_ms: i64) -> Now {
    Now { wall: Timestamp(wall_ms), ..Now::default() }
}

fn append(log: &mut Log, append: &Append, epoch: i32, now: i64) -> Outcome<()> {
    let (origin, bytes) = match append {
        Append::Client(bytes) => (AppendOrigin::Client, bytes),
        Append::Marker(bytes) => (AppendOrigin::Coordinator, bytes),
        Append::Old(bytes) => {
            let context = FollowerContext { leader_epoch: LeaderEpoch(epoch), now: now_at(now) };
            log.append_as_follower(bytes, &context)?;
            return Ok(());
        }
    };
    let leader_epoch = LeaderEpoch(epoch);
    let context = AppendContext { origin, leader_epoch, transaction_version: 1, now: now_at(now) };
    let mut batches = [LeaderBatch::new(bytes)?];
    log.append_as_leader(&mut batches, &context)?;
    let [batch] = batches;
    batch.into_outcome()?;
    Ok(())
}

fn fill(dir: &Path, seed: u64, round: i32, now: i64) -> Outcome<()> {
    let parameters = LogParameters::of(seed);
    let disk = PosixDisk::shared();
    disk.create_dir_all(dir)?;
    let file = disk.open(&dir.join(format!("log{seed}.settings")), OpenMode::Truncate)?;
    file.write_at(&[IoSlice::new(parameters.properties().as_bytes())], 0)?;
    let mut history = History::new(seed);
    // Replay the earlier rounds to advance the random generator.
    (0..round).for_each(|_| drop(history.round(now)));
    let mut log = open(disk, &dir.join(topic(seed).to_string()), &parameters, now)?;
    for step in history.round(now) {
        append(&mut log, &step, round, now)?;
    }
    if seed.is_multiple_of(2) {
        log.roll(Timestamp(now))?;
    }
    log.close()?.run()?;
    Ok(())
}

fn clean_all(dir: &Path, logs: &[(TopicPartition, LogParameters)], now: i64) -> Outcome<()> {
    let disk = PosixDisk::shared();
    let path = dir.join(CLEANER_CHECKPOINT);
    let mut checkpoint = read_offsets(&*disk, &path)?;
    for (partition, parameters) in logs {
        let mut log = open(Arc::clone(&disk), &dir.join(partition.to_string()), parameters, now)?;
        if let Some(offset) = checkpoint.get(partition) {
            // Restore the exact end of the previous round, as if the log had stayed open. After a restart the
            // checkpoint is accepted only at a segment's base offset, but Kafka's rounds can end anywhere
            // when the map fills up.
            let first_dirty = *offset;
            let end_offset = *offset;
            let generation = log.generation();
            log.mark_cleaned(&Cleaned {
                first_dirty,
                end_offset,
                stats: CleaningStats::default(),
                generation,
            });
        }
        println!("{partition}: {}", clean(&mut log, &*disk, parameters, now)?);
        if let Some(offset) = log.cleaned_up_to() {
            checkpoint.insert(partition.clone(), offset);
        }
        log.close()?.run()?;
    }
    write_offsets(&*disk, &path, checkpoint.iter().map(|(partition, offset)| (partition, *offset)))?;
    Ok(())
}

/// Runs one round and returns a summary in the format of the Kafka side.
fn clean(log: &mut Log, disk: &dyn Disk, parameters: &LogParameters, now: i64) -> Outcome<String> {
    let high_watermark = log.log_end_offset();
    log.on_high_watermark(high_watermark);
    let cleanable = log.cleanable_stats(high_watermark, Timestamp(now))?;
    let Some(cleanable) = cleanable.filter(|cleanable| cleanable.dirty_bytes > 0) else {
        return Ok("nothing is dirty".into());
    };
    let options = CleanerOptions {
        dedupe_buffer_size: parameters.dedupe_buffer_size,
        load_factor: 0.9,
        io_buffer_size: 64 << 10,
        hash_secret: HashSecret([now as u64, 42]),
        keeps_deletions: false,
        segment_size_max: ottla_storage::compaction::SEGMENT_SIZE_MAX,
    };
    let mut cleaning = log.plan_cleaning(&cleanable, options, Timestamp(now))?;
    let cleaned = loop {
        match cleaning.run(10_000).1? {
            CleaningStep::More(more) => cleaning = more,
            CleaningStep::Ready(ready) => {
                cleaning = ready;
                log.swap_in(&mut cleaning)?.run(disk)?;
            }
            CleaningStep::Done(cleaned) => break cleaned,
        }
    };
    log.mark_cleaned(&cleaned);
    let CleanableStats { first_dirty, first_uncleanable, .. } = cleanable;
    let mut text =
        format!("dirty from {first_dirty} to {first_uncleanable}, clean to {}", cleaned.end_offset);
    write!(text, ", {} records", cleaned.stats.records_written)?;
    Ok(text)
}

/// Fills and compacts a log, fills it again, and then compacts it with a power loss at every operation.
fn crashes(dir: &Path, seed: u64, now: i64) -> Outcome<()> {
    let parameters =
        LogParameters { dedupe_buffer_size: 1 << 20, segment_bytes: 3000, ..LogParameters::of(seed) };
    let simulated = SimulatedDisk::new(seed);
    let disk = simulated.shared();
    let home = PathBuf::from("/data/log-0");
    disk.create_dir_all(&home)?;
    let mut history = History::new(seed);
    let mut log = open(Arc::clone(&disk), &home, &parameters, now)?;
    for round in 0..2 {
        for step in history.round(now) {
            append(&mut log, &step, round, now)?;
        }
        log.roll(Timestamp(now))?;
        if let Some(ticket) = log.flush_ticket()? {
            let flushed = ticket.run()?;
            log.mark_flushed(&flushed);
        }
        if round == 0 {
            clean(&mut log, &*disk, &parameters, now)?;
        }
    }
    disk.sync_all(&home)?;
    let recovery_point = log.recovery_point();
    export(&simulated, &home, &dir.join("before-0"))?;
    simulated.record_forks();
    clean(&mut log, &*disk, &parameters, now)?;
    let forks = simulated.take_forks();
    disk.sync_all(&home)?;
    export(&simulated, &home, &dir.join("after-0"))?;
    let mut count = 0;
    for fork in &forks {
        let ways = [
            CrashMode::ProcessKill,
            CrashMode::LoseUnsynced,
            CrashMode::KeepPrefix,
            CrashMode::KeepSectors { size: 512 },
        ];
        for (at, crash_mode) in ways.into_iter().enumerate() {
            let crashed = fork.crash(usize::MAX, crash_mode, fork.operation * 4 + at as u64);
            export(&crashed, &home, &dir.join(format!("crash{count}-0")))?;
            count += 1;
        }
    }
    println!("{count} crashes at {} operations, recovery point {recovery_point}", forks.len());
    Ok(())
}

/// Copies a directory of the simulated disk to the real file system.
fn export(disk: &SimulatedDisk, from: &Path, to: &Path) -> Outcome<()> {
    PosixDisk.create_dir_all(to)?;
    for entry in disk.list(from)? {
        let bytes = disk.contents(&from.join(&entry.name)).unwrap_or_default();
        let file = PosixDisk.open(&to.join(&entry.name), OpenMode::Truncate)?;
        file.write_at(&[IoSlice::new(&bytes)], 0)?;
    }
    Ok(())
}
