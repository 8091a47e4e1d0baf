//! The names of all files and directories on disk.
//!
//! ```text
//! <log dir>/                         .lock  meta.properties  bootstrap.checkpoint  .kafka_cleanshutdown
//!                                    recovery-point-offset-checkpoint  log-start-offset-checkpoint
//!                                    replication-offset-checkpoint  cleaner-offset-checkpoint
//!                                    .ottla_incarnation  .ottla_journal.<generation>.<salt> (Ottla's own)
//!   <topic>-<partition>/             partition.metadata  leader-epoch-checkpoint
//!     <20-digit base offset>.log .index .timeindex .txnindex     <20-digit offset>.snapshot
//!     any of these with .deleted (to unlink), .cleaned (compaction in progress), .swap (finished)
//!     <20-digit offset>.truncated .gapless.deleted (Ottla's own, short-lived)
//!     <20-digit offset>.start (Ottla's own, after DeleteRecords)
//!     .ottla_compacted (Ottla's own, from the first compaction on)
//!     <20-digit offset>.gaps (Ottla's own, from the first fetched gap on)
//!     .ottla_absent.<start offset>.<end offset> (Ottla's own, after tiering was disabled)
//!     .ottla_seal.<base offset>.<end offset>.<size>.<state> (Ottla's own, for each closed segment)
//!     .ottla_trash.<checkpoints> (Ottla's own, while the topic is in the trash)
//!     <20-digit offset>.dirty (Ottla's own, from a repair until the log is compacted up to that offset)
//!     <20-digit base offset>.unreadable .unreplayed (Ottla's own, while the segment has a corrupt range)
//!   <topic>-<partition>.<32 hex>-delete | -stray | -future/      being deleted | unassigned | being copied
//! ```
//!
//! Source: Kafka `LogFileUtils`, `LocalLog`, `UnifiedLog.parseTopicPartitionName`.

use std::fmt;
use std::ops::Range;
use std::path::{Path, PathBuf};

use ottla_protocol::types::{Offset, TopicPartition, Uuid};

/// Identity of a log directory and of its cluster.
pub const META_PROPERTIES: &str = "meta.properties";
/// Lock file, held while a process uses the log directory.
pub const LOCK: &str = ".lock";
/// Marker that is written at a clean shutdown and removed at startup.
pub const CLEAN_SHUTDOWN: &str = ".kafka_cleanshutdown";
/// The broker incarnation that uses the directory; see [`crate::incarnation`]. Apache Kafka ignores the file.
pub const INCARNATION: &str = ".ottla_incarnation";
/// The suspension of deletions by time, in a node's metadata directory. Apache Kafka ignores the file.
pub const SUSPECT_CLOCK: &str = ".ottla_suspect_clock";
/// The time of the node's last start on a copied directory, in its metadata directory. Apache Kafka ignores
/// the file.
pub const START_ON_COPY: &str = ".ottla_start_on_copy";
/// The end of the metadata that the node knows to be committed, in its metadata directory. Apache Kafka
/// ignores this file and the next two.
pub const COMMITTED_METADATA: &str = ".ottla_committed_metadata";
/// The topics whose deletion the node has seen; see [`crate::deleted_topics`].
pub const DELETED_TOPICS: &str = ".ottla_deleted_topics";
/// The broker's last token in remote storage; see [`crate::remote::writers`].
pub const REMOTE_WRITER: &str = ".ottla_remote_writer";
/// Prefix of the files of [`crate::scrub_progress`], one for each shard. Apache Kafka ignores them.
pub const SCRUB_PROGRESS_PREFIX: &str = ".ottla_scrubber.";
/// Prefix of a [`JournalFileName`]. Apache Kafka ignores such files.
pub const JOURNAL_PREFIX: &str = ".ottla_journal.";
/// The metadata records that a freshly formatted controller starts from.
pub const BOOTSTRAP_CHECKPOINT: &str = "bootstrap.checkpoint";
/// Offsets below which each log is known to be synced.
pub const RECOVERY_POINT_CHECKPOINT: &str = "recovery-point-offset-checkpoint";
/// Log start offsets that differ from the base offset of the first segment.
pub const LOG_START_OFFSET_CHECKPOINT: &str = "log-start-offset-checkpoint";
/// High watermarks.
pub const HIGH_WATERMARK_CHECKPOINT: &str = "replication-offset-checkpoint";
/// First dirty offsets of compacted logs.
pub const CLEANER_CHECKPOINT: &str = "cleaner-offset-checkpoint";
/// Index cache directory of tiered storage. It is not a replica.
pub const REMOTE_LOG_INDEX_CACHE: &str = "remote-log-index-cache";
/// Prefix of the shards' snapshots of `__remote_log_metadata` and of their temporary files. Apache Kafka
/// ignores such files.
pub const REMOTE_METADATA_SNAPSHOT_PREFIX: &str = "remote-log-metadata-";
/// Directory of the metadata log.
pub const CLUSTER_METADATA_DIR: &str = "__cluster_metadata-0";
/// The quorum's vote and epoch, in [`CLUSTER_METADATA_DIR`].
pub const QUORUM_STATE: &str = "quorum-state";
/// A copy of the latest voters of a dynamic quorum, in [`CLUSTER_METADATA_DIR`]. Apache Kafka ignores this
/// file and the next two entries.
pub const KNOWN_VOTERS: &str = ".ottla_voters";
/// The end that the metadata log had before corruption shortened it, until it has the records again.
pub const FORMER_METADATA_LOG: &str = ".ottla_former_log";
/// Directory with the files that the latest repair has taken out of the metadata log.
pub const CORRUPT_METADATA_DIR: &str = "corrupt";

/// The topic's id, in a replica's directory.
pub const PARTITION_METADATA: &str = "partition.metadata";
/// First offset of each leader epoch, in a replica's directory.
pub const LEADER_EPOCH_CHECKPOINT: &str = "leader-epoch-checkpoint";
/// Prefix of the marker of a replica in the [trash](crate::trash). Apache Kafka ignores it.
pub const TRASH_MARKER_PREFIX: &str = ".ottla_trash.";
/// An empty file in the directory of a replica whose segments the cleaner has replaced at least once. Apache
/// Kafka ignores it.
pub const COMPACTION_MARKER: &str = ".ottla_compacted";
/// The name under which the file of a large patch is created, and unlinked at once.
pub const STAGED_PATCH: &str = ".ottla_patch.tmp";
/// Prefix of the name of a [`Seal`].
pub const SEAL_PREFIX: &str = ".ottla_seal.";
/// An empty file without which the seals of a replica are void. Apache Kafka changes segments but not seals.
/// It takes this name for a leftover, and removes the file when it opens the log.
pub const SEAL_GUARD: &str = "09000000000000000000.txnindex.deleted";

/// Suffix of a temporary file that will replace another.
pub const TEMPORARY_SUFFIX: &str = ".tmp";
/// Suffix of a file that is scheduled to be unlinked.
pub const DELETED_SUFFIX: &str = ".deleted";
/// Suffix of a truncation marker, an empty file named after the truncation offset. Records from that offset
/// on may be unsynced, regardless of the recovery point checkpoint. Apache Kafka ignores the file.
pub const TRUNCATED_SUFFIX: &str = ".truncated";
/// Suffix of a log start marker, an empty file named after a log start offset that DeleteRecords has moved
/// into a segment.
pub const LOG_START_SUFFIX: &str = ".start";
/// Suffix of a roll marker, an empty file named after the first of the segments that have no offset gaps
/// between them. Apache Kafka's cleaner would invalidate the marker, so the name ends in `.deleted`, which
/// makes Kafka remove it at startup.
pub const ROLL_MARKER_SUFFIX: &str = ".gapless.deleted";
/// Suffix of a gap marker, an empty file named after the end of the last gap that the log has fetched. Apache
/// Kafka ignores it.
pub const GAP_MARKER_SUFFIX: &str = ".gaps";
/// Prefix of an empty file that names the offsets that a log gave up with its tiering. Kafka ignores it.
const ABSENT_MARKER_PREFIX: &str = ".ottla_absent.";
/// Suffix of compaction output that is still being written.
pub const CLEANED_SUFFIX: &str = ".cleaned";
/// Suffix of complete compaction output that is about to replace its source segments.
pub const SWAP_SUFFIX: &str = ".swap";
/// Suffix of a metadata snapshot.
pub const CHECKPOINT_SUFFIX: &str = ".checkpoint";
/// Suffix of a metadata snapshot that is still being written.
pub const PART_SUFFIX: &str = ".part";

/// The name of a file of the [journal](crate::journal). Names are ordered by age.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct JournalFileName {
    /// Sequence number of this use of the file.
    pub generation: u64,
    /// The random number that each of its commits begins with.
    pub salt: u64,
}

impl JournalFileName {
    /// Parses a file name. Returns `None` for any other file.
    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        let (generation, salt) = name.strip_prefix(JOURNAL_PREFIX)?.split_once('.')?;
        let parsed = Self { generation: generation.parse().ok()?, salt: u64::from_str_radix(salt, 16).ok()? };

        // A number has other spellings, such as with a leading `+`. `in_dir` would not find such a file.
        (parsed.to_string() == name).then_some(parsed)
    }

    /// Returns the file's path in the log directory `dir`.
    #[must_use]
    pub fn in_dir(self, dir: &Path) -> PathBuf {
        dir.join(self.to_string())
    }
}

impl fmt::Display for JournalFileName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{JOURNAL_PREFIX}{}.{:016x}", self.generation, self.salt)
    }
}

/// Returns the name of a deleted segment whose usual `.deleted` name is taken, such as
/// `00000000000000000000.log.2.deleted`. Apache Kafka removes such a file at startup too.
pub(crate) fn numbered_deleted_name(offset: Offset, number: u32) -> String {
    format!("{}.{number}{DELETED_SUFFIX}", FileName::live(offset, FileKind::Log))
}

/// Returns `true` for a name from [`numbered_deleted_name`].
pub(crate) fn is_numbered_deleted_name(name: &str) -> bool {
    let Some((segment, number)) = name.strip_suffix(DELETED_SUFFIX).and_then(|rest| rest.rsplit_once('.'))
    else {
        return false;
    };

    let is_segment =
        FileName::parse(segment).is_some_and(|file| file == FileName::live(file.offset, FileKind::Log));
    is_segment && number.parse::<u32>().is_ok()
}

/// Returns the file name of the truncation marker for `offset`.
#[must_use]
pub fn truncation_marker_name(offset: Offset) -> String {
    format!("{:020}{TRUNCATED_SUFFIX}", offset.0)
}

/// Returns the offset in the name of a truncation marker, or `None` for any other file.
#[must_use]
pub fn parse_truncation_marker(name: &str) -> Option<Offset> {
    offset_of(name.strip_suffix(TRUNCATED_SUFFIX)?)
}

/// Returns the file name of the log start marker for `offset`.
#[must_use]
pub fn log_start_marker_name(offset: Offset) -> String {
    format!("{:020}{LOG_START_SUFFIX}", offset.0)
}

/// Returns the offset in the name of a log start marker, or `None` for any other file.
#[must_use]
pub fn parse_log_start_marker(name: &str) -> Option<Offset> {
    offset_of(name.strip_suffix(LOG_START_SUFFIX)?)
}

/// Returns the file name of the marker for a log's absent prefix.
pub(crate) fn absent_marker_name(offsets: &Range<Offset>) -> String {
    format!("{ABSENT_MARKER_PREFIX}{:020}.{:020}", offsets.start.0, offsets.end.0)
}

/// Returns the offsets in the name of such a marker, or `None` for any other file.
pub(crate) fn parse_absent_marker(name: &str) -> Option<Range<Offset>> {
    let (start, end) = name.strip_prefix(ABSENT_MARKER_PREFIX)?.split_once('.')?;
    let offsets = offset_of(start)?..offset_of(end)?;
    (offsets.start <= offsets.end).then_some(offsets)
}

/// Returns the file name of the roll marker for the segments from `offset` on.
#[must_use]
pub fn roll_marker_name(offset: Offset) -> String {
    format!("{:020}{ROLL_MARKER_SUFFIX}", offset.0)
}

/// Returns the offset in the name of a roll marker, or `None` for any other file.
#[must_use]
pub fn parse_roll_marker(name: &str) -> Option<Offset> {
    offset_of(name.strip_suffix(ROLL_MARKER_SUFFIX)?)
}

/// Returns the file name of the gap marker for the gaps that end at or below `offset`.
#[must_use]
pub fn gap_marker_name(offset: Offset) -> String {
    format!("{:020}{GAP_MARKER_SUFFIX}", offset.0)
}

/// Returns the offset in the name of a gap marker, or `None` for any other file.
#[must_use]
pub fn parse_gap_marker(name: &str) -> Option<Offset> {
    offset_of(name.strip_suffix(GAP_MARKER_SUFFIX)?)
}

/// Returns the file name of the marker that voids the cleaner checkpoint until a round has reached `offset`.
#[must_use]
pub fn dirty_marker_name(offset: Offset) -> String {
    format!("{:020}.dirty", offset.0)
}

/// Returns the offset in the name of a dirty marker, or `None` for any other file.
#[must_use]
pub fn parse_dirty_marker(name: &str) -> Option<Offset> {
    offset_of(name.strip_suffix(".dirty")?)
}

/// A corruption marker: an empty file that is named after a segment with a corrupt range. Apache Kafka
/// ignores it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CorruptionMarker {
    /// Base offset of the segment.
    pub segment: Offset,
    /// `true` if the producer state or a transaction index was derived without the range's batches.
    pub is_unreplayed: bool,
}

impl CorruptionMarker {
    /// Parses a file name. Returns `None` for any other file.
    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        let (offset, extension) = name.split_once('.')?;
        let is_unreplayed = extension == "unreplayed";
        (is_unreplayed || extension == "unreadable")
            .then_some(Self { segment: offset_of(offset)?, is_unreplayed })
    }

    /// Returns the file's path in the replica's directory `dir`.
    #[must_use]
    pub fn in_dir(self, dir: &Path) -> PathBuf {
        dir.join(format!(
            "{:020}.{}",
            self.segment.0,
            if self.is_unreplayed { "unreplayed" } else { "unreadable" }
        ))
    }
}

/// A seal: an empty file whose name records a closed segment (docs/design/recovery.md#holes). Apache Kafka
/// ignores it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Seal {
    /// Base offset of the segment.
    pub base_offset: Offset,
    /// Base offset of the next segment.
    pub end_offset: Offset,
    /// Size of the complete segment in bytes.
    pub size: u32,
    /// The state of these bytes.
    pub state: SealState,
}

/// The state of a sealed segment's bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SealState {
    /// They were written, and a power loss may drop some.
    Closed,
    /// They are durable.
    Synced,
    /// Some were found to be missing.
    Broken,
    /// They are missing if another copy has them.
    Suspected(Suspicion),
}

/// The sign of a loss that no seal has recorded (docs/design/recovery.md#holes).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Suspicion {
    /// A gap between two segments of a log that has all its other records.
    Gap,
    /// A first segment that begins after the log start offset.
    LateStart,
}

impl SealState {
    const ALL: [Self; 5] = [
        Self::Closed,
        Self::Synced,
        Self::Broken,
        Self::Suspected(Suspicion::Gap),
        Self::Suspected(Suspicion::LateStart),
    ];

    /// Returns `true` if the segment ends with a hole.
    #[must_use]
    pub const fn is_broken(self) -> bool {
        matches!(self, Self::Broken | Self::Suspected(_))
    }

    const fn name(self) -> &'static str {
        match self {
            Self::Closed => "closed",
            Self::Synced => "synced",
            Self::Broken => "broken",
            Self::Suspected(Suspicion::Gap) => "gap",
            Self::Suspected(Suspicion::LateStart) => "late_start",
        }
    }
}

impl Seal {
    /// Parses a file name. Returns `None` for any other file.
    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        let mut parts = name.strip_prefix(SEAL_PREFIX)?.splitn(4, '.');
        let base_offset = offset_of(parts.next()?)?;
        let end_offset = offset_of(parts.next()?)?;
        let size = parts.next()?.parse().ok()?;
        let state_name = parts.next()?;
        let state = SealState::ALL.into_iter().find(|state| state.name() == state_name)?;

        (base_offset < end_offset).then_some(Self { base_offset, end_offset, size, state })
    }

    /// Returns the file's path in the replica's directory `dir`. The names are ordered like the segments.
    #[must_use]
    pub fn in_dir(self, dir: &Path) -> PathBuf {
        let Self { base_offset, end_offset, size, state } = self;
        dir.join(format!("{SEAL_PREFIX}{:020}.{:020}.{size}.{}", base_offset.0, end_offset.0, state.name()))
    }
}

fn offset_of(digits: &str) -> Option<Offset> {
    let is_number = digits.len() == 20 && digits.bytes().all(|byte| byte.is_ascii_digit());
    if is_number { digits.parse().ok().map(Offset) } else { None }
}

/// Maximum length of a file name on common file systems, in bytes.
const NAME_SIZE_MAX: usize = 255;

/// The kinds of numbered files in a replica's directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum FileKind {
    /// Batches.
    Log,
    /// Offset to position.
    OffsetIndex,
    /// Timestamp to offset.
    TimeIndex,
    /// Aborted transactions.
    TransactionIndex,
    /// Producer state up to the offset in the name.
    ProducerSnapshot,
}

impl FileKind {
    /// The four files of a segment, the log first.
    pub const OF_SEGMENT: [Self; 4] = [Self::Log, Self::OffsetIndex, Self::TimeIndex, Self::TransactionIndex];
    const ALL: [Self; 5] =
        [Self::Log, Self::OffsetIndex, Self::TimeIndex, Self::TransactionIndex, Self::ProducerSnapshot];

    /// The suffix, with its dot.
    #[must_use]
    pub const fn suffix(self) -> &'static str {
        match self {
            Self::Log => ".log",
            Self::OffsetIndex => ".index",
            Self::TimeIndex => ".timeindex",
            Self::TransactionIndex => ".txnindex",
            Self::ProducerSnapshot => ".snapshot",
        }
    }
}

/// Lifecycle state of a numbered file, as encoded in its suffix.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum FileState {
    /// In use.
    Live,
    /// Scheduled to be unlinked.
    Deleted,
    /// Incomplete compaction output.
    Cleaned,
    /// Complete compaction output.
    Swap,
}

impl FileState {
    const ALL: [Self; 4] = [Self::Deleted, Self::Cleaned, Self::Swap, Self::Live];

    /// Returns the suffix that this state appends to the name.
    #[must_use]
    pub const fn suffix(self) -> &'static str {
        match self {
            Self::Live => "",
            Self::Deleted => DELETED_SUFFIX,
            Self::Cleaned => CLEANED_SUFFIX,
            Self::Swap => SWAP_SUFFIX,
        }
    }
}

/// The name of a numbered file in a replica's directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct FileName {
    /// Base offset of the segment, or end offset of the snapshot.
    pub offset: Offset,
    /// The kind of content.
    pub kind: FileKind,
    /// The lifecycle state.
    pub state: FileState,
}

impl FileName {
    /// Returns the name of the live file of `kind` at `offset`.
    #[must_use]
    pub const fn live(offset: Offset, kind: FileKind) -> Self {
        Self { offset, kind, state: FileState::Live }
    }

    /// Parses the name of a numbered file. Returns `None` for any other name.
    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        let (rest, state) =
            FileState::ALL.iter().find_map(|state| Some((name.strip_suffix(state.suffix())?, *state)))?;
        let (digits, kind) =
            FileKind::ALL.iter().find_map(|kind| Some((rest.strip_suffix(kind.suffix())?, *kind)))?;

        // No real log reaches this offset. The limit keeps the offsets within a segment from overflowing.
        const OFFSET_MAX: i64 = i64::MAX - (1 << 33);
        let offset = offset_of(digits)?;
        if offset.0 > OFFSET_MAX || name == SEAL_GUARD {
            return None;
        }

        Some(Self { offset, kind, state })
    }

    /// Returns the path of this file in `dir`.
    #[must_use]
    pub fn in_dir(self, dir: &Path) -> PathBuf {
        dir.join(self.to_string())
    }
}

impl fmt::Display for FileName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:020}{}{}", self.offset.0, self.kind.suffix(), self.state.suffix())
    }
}

/// Role of a replica's directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ReplicaDirKind {
    /// The replica in use.
    Current,
    /// To be removed (`-delete`).
    Delete,
    /// Found at startup but not assigned to this broker, and kept for the operator (`-stray`).
    Stray,
    /// Target of a move between log directories (`-future`).
    Future,
}

impl ReplicaDirKind {
    const SUFFIXED: [Self; 3] = [Self::Delete, Self::Stray, Self::Future];

    pub(crate) const fn suffix(self) -> &'static str {
        match self {
            Self::Current => "",
            Self::Delete => "-delete",
            Self::Stray => "-stray",
            Self::Future => "-future",
        }
    }
}

/// The name of a replica's directory.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ReplicaDirName {
    /// The partition. The topic name of a `-delete` or `-stray` directory may be truncated.
    pub topic_partition: TopicPartition,
    /// The role of the directory.
    pub kind: ReplicaDirKind,
    name: Box<str>,
}

impl ReplicaDirName {
    /// Returns the directory name of the current replica.
    #[must_use]
    pub fn current(topic_partition: TopicPartition) -> Self {
        let name = topic_partition.to_string().into();
        Self { topic_partition, kind: ReplicaDirKind::Current, name }
    }

    /// Returns the directory name for `kind`; `unique_id` distinguishes several directories of one partition.
    /// As in Kafka, the topic name is truncated to fit 255 bytes, except for `Future`.
    #[must_use]
    pub fn suffixed(topic_partition: TopicPartition, kind: ReplicaDirKind, unique_id: Uuid) -> Self {
        if kind == ReplicaDirKind::Current {
            return Self::current(topic_partition);
        }

        let tail = format!("-{}.{:032x}{}", topic_partition.partition, unique_id.as_u128(), kind.suffix());
        let topic: &str = &topic_partition.topic;
        let size_max = if kind == ReplicaDirKind::Future { topic.len() } else { NAME_SIZE_MAX - tail.len() };
        let size = (0..=topic.len().min(size_max)).rev().find(|at| topic.is_char_boundary(*at)).unwrap_or(0);
        let name = format!("{}{tail}", &topic[..size]).into();
        Self { topic_partition, kind, name }
    }

    /// Parses the name of a replica's directory. Returns `None` for any other name.
    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        // A name such as `orders-0.<unique id>-delete` is first reduced to `orders-0`.
        let suffixed = ReplicaDirKind::SUFFIXED
            .iter()
            .find_map(|kind| Some((name.strip_suffix(kind.suffix())?.rsplit_once('.')?, *kind)));
        let (base, kind) = match suffixed {
            Some(((base, unique_id), kind)) if !unique_id.is_empty() => (base, kind),
            _ => (name, ReplicaDirKind::Current),
        };

        let (topic, partition) = base.rsplit_once('-')?;
        let is_number = !partition.is_empty() && partition.bytes().all(|byte| byte.is_ascii_digit());
        if topic.is_empty() || !is_number {
            return None;
        }

        let topic_partition = TopicPartition::new(topic, partition.parse().ok()?);
        Some(Self { topic_partition, kind, name: name.into() })
    }

    /// Returns the name as it is on disk, with any unique id and suffix.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.name
    }
}

impl fmt::Display for ReplicaDirName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)
    }
}

/// The id of a metadata snapshot, which covers all records below `offset`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SnapshotName {
    /// End offset, exclusive.
    pub offset: Offset,
    /// Epoch of the last record.
    pub epoch: i32,
}

impl SnapshotName {
    /// Parses `<20-digit offset>-<10-digit epoch>.checkpoint`. Returns `None` for any other name.
    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        let (offset, epoch) = name.strip_suffix(CHECKPOINT_SUFFIX)?.split_once('-')?;
        let is_number =
            |text: &str, size| text.len() == size && text.bytes().all(|byte| byte.is_ascii_digit());
        if !is_number(offset, 20) || !is_number(epoch, 10) {
            return None;
        }
        Some(Self { offset: Offset(offset.parse().ok()?), epoch: epoch.parse().ok()? })
    }
}

impl fmt::Display for SnapshotName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:020}-{:010}{CHECKPOINT_SUFFIX}", self.offset.0, self.epoch)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbered_file_names_match_kafka() {
        for (kind, state, name) in [
            (FileKind::Log, FileState::Live, "00000000000000000042.log"),
            (FileKind::OffsetIndex, FileState::Deleted, "00000000000000000042.index.deleted"),
            (FileKind::TimeIndex, FileState::Cleaned, "00000000000000000042.timeindex.cleaned"),
            (FileKind::TransactionIndex, FileState::Swap, "00000000000000000042.txnindex.swap"),
            (FileKind::ProducerSnapshot, FileState::Live, "00000000000000000042.snapshot"),
        ] {
            let file = FileName { offset: Offset(42), kind, state };
            assert_eq!(file.to_string(), name);
            assert_eq!(FileName::parse(name), Some(file));
        }
    }

    #[test]
    fn other_names_do_not_parse_as_numbered_files() {
        for name in [
            "",
            ".log",
            "42.log",
            "0000000000000000004x.log",
            "99999999999999999999.log",
            "09223372036854775807.log",
            "-0000000000000000042.log",
            "00000000000000000042.log.tmp",
            "00000000000000000042-0000000001.checkpoint",
            "partition.metadata",
        ] {
            assert_eq!(FileName::parse(name), None, "{name}");
        }
    }

    #[test]
    fn truncation_marker_does_not_parse_as_segment_file() {
        let name = truncation_marker_name(Offset(42));
        assert_eq!(name, "00000000000000000042.truncated");
        assert_eq!((parse_truncation_marker(&name), FileName::parse(&name)), (Some(Offset(42)), None));
        for name in ["42.truncated", "00000000000000000042.log", "99999999999999999999.truncated"] {
            assert_eq!(parse_truncation_marker(name), None, "{name}");
        }
    }

    #[test]
    fn replica_directory_kinds_are_parsed() {
        let parse =
            |name: &str| ReplicaDirName::parse(name).map(|dir| (dir.topic_partition.to_string(), dir.kind));
        assert_eq!(parse("orders-7"), Some(("orders-7".into(), ReplicaDirKind::Current)));
        assert_eq!(parse("a-b.c-d-12"), Some(("a-b.c-d-12".into(), ReplicaDirKind::Current)));
        assert_eq!(parse("x.y-delete-0"), Some(("x.y-delete-0".into(), ReplicaDirKind::Current)));
        let id = Uuid::from_u128(0xabc);
        for kind in [ReplicaDirKind::Delete, ReplicaDirKind::Stray, ReplicaDirKind::Future] {
            let dir = ReplicaDirName::suffixed(TopicPartition::new("orders", 7), kind, id);
            assert_eq!(parse(dir.as_str()), Some(("orders-7".into(), kind)), "{dir}");
        }
        for name in ["", "-", "-0", "orders", "orders-", "orders-x", "orders--1x", "remote-log-index-cache"] {
            assert_eq!(parse(name), None, "{name}");
        }
    }

    #[test]
    fn long_topic_is_truncated_only_in_delete_and_stray_names() {
        let id = Uuid::from_u128(u128::MAX);
        let name = |kind| ReplicaDirName::suffixed(TopicPartition::new("t".repeat(249), 10), kind, id);
        assert_eq!(name(ReplicaDirKind::Delete).as_str().len(), 255);
        assert_eq!(name(ReplicaDirKind::Stray).as_str().len(), 255);
        assert!(
            name(ReplicaDirKind::Delete).as_str().ends_with("-10.ffffffffffffffffffffffffffffffff-delete")
        );
        assert_eq!(name(ReplicaDirKind::Future).as_str().len(), 249 + 3 + 1 + 32 + 7);
    }

    #[test]
    fn metadata_snapshot_names_match_kafka() {
        let snapshot = SnapshotName { offset: Offset(7), epoch: 3 };
        assert_eq!(snapshot.to_string(), "00000000000000000007-0000000003.checkpoint");
        assert_eq!(SnapshotName::parse(&snapshot.to_string()), Some(snapshot));
        assert_eq!(SnapshotName::parse("00000000000000000007-0000000003.checkpoint.part"), None);
        assert_eq!(SnapshotName::parse("bootstrap.checkpoint"), None);
    }
}
