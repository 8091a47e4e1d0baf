//! Checks of one replica directory: the recovery that opening its log would do, corrupt batches, and stale
//! derived files.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_metadata::config::validate::is_true;
use ottla_metadata::image::{ConfigResource, MetadataImage};
use ottla_protocol::time::Now;
use ottla_protocol::types::{Offset, TopicPartition};
use ottla_storage::StorageError;
use ottla_storage::checkpoint::read_epochs;
use ottla_storage::config::{CleanupPolicy, LogConfig, TieringConfig};
use ottla_storage::io::{Disk, Entry};
use ottla_storage::journal::JournaledBatches;
use ottla_storage::layout::{FileKind, FileName, LEADER_EPOCH_CHECKPOINT, Seal};
use ottla_storage::log::{CorruptRange, Log, LogInspection, OpenContext, ScanDepth, StaleFile};
use ottla_storage::log_dir::Checkpoints;
use ottla_storage::recovery::{OnCorruption, OpenError, RecoveryReport};

use super::ReplicaReport;
use super::finding::{Finding, Repair};

/// The remedy for wrong leader epochs in a file that also has those of remote records.
const REPLACE_REPLICA: &str = "the file also has the leader epochs of records that may be in remote storage, so \
     it is not repaired. If another replica is in sync, move this directory away, and the broker copies it again";

/// The check of one replica.
pub(super) struct ReplicaCheck<'a> {
    pub disk: &'a Arc<dyn Disk>,
    pub path: &'a Path,
    pub partition: &'a TopicPartition,
    pub image: Option<&'a MetadataImage>,
    pub checkpoints: &'a Checkpoints,
    pub journaled: Option<Arc<JournaledBatches>>,
    pub was_clean: bool,
    pub is_in_use: bool,
    pub thoroughness: ScanDepth,
    pub now: Now,
}

impl ReplicaCheck<'_> {
    /// Inspects the log as a start would open it, adds the findings, and returns the replica's summary.
    pub(super) fn run(&self, findings: &mut Vec<Finding>) -> Result<ReplicaReport, StorageError> {
        let first_segment = self.first_segment()?;
        let is_tiered = self.is_tiered(first_segment);
        let config = Arc::new(LogConfig {
            cleanup_policy: CleanupPolicy { delete: true, compact: self.may_be_compacted() },
            tiering: is_tiered.then(TieringConfig::default),
            ..LogConfig::default()
        });
        let mut found = Log::inspect(self.disk, self.path, &config, &self.context(), self.thoroughness)?;

        // The journal may still have intact copies of batches that are corrupt in their segment.
        if let Some(journaled) = &self.journaled {
            let epochs = read_epochs(&**self.disk, &self.path.join(LEADER_EPOCH_CHECKPOINT));
            let epochs = epochs.ok().flatten().unwrap_or_default();
            for range in &mut found.corruption {
                let offsets = range.offset..range.resumes_at.unwrap_or(range.offset);
                let batches = journaled.batches_in(&offsets, &epochs);
                range.intact_batches = range.select_lost_batches(&**self.disk, batches)?;
            }
        }

        self.add_findings(&found, findings);

        // A running broker writes its derived files late, so they may only seem to be stale.
        if !self.is_in_use {
            for file in &found.stale {
                // A rebuilt file would have only the leader epochs of the local batches.
                let may_be_tiered = is_tiered || self.image.is_none();
                if may_be_tiered && has_epochs_below(&**self.disk, file, first_segment) {
                    findings.push(mismatch(file).with_remedy(REPLACE_REPLICA));
                } else {
                    findings.push(stale(file));
                }
            }
        }

        Ok(ReplicaReport {
            name: self.partition.to_string(),
            size: found.size,
            segment_count: found.segment_count,
            offsets: found.offsets.map(|(start, end)| (start.0, end.0)),
        })
    }

    /// Returns the base offset of the first segment, or 0 if there is none.
    fn first_segment(&self) -> Result<Offset, StorageError> {
        let names = self.disk.list(self.path)?.into_iter().filter_map(|entry| FileName::parse(&entry.name));
        let segments = names.filter(|name| *name == FileName::live(name.offset, FileKind::Log));
        Ok(segments.map(|name| name.offset).min().unwrap_or(Offset::ZERO))
    }

    /// Returns `true` if the topic uses tiered storage. Without the metadata log, the sign is a checkpointed
    /// log start offset below the first segment. Other logs have one only until the next checkpoint.
    fn is_tiered(&self, first_segment: Offset) -> bool {
        let Some(image) = self.image else {
            return self
                .checkpoints
                .log_start_offsets
                .get(self.partition)
                .is_some_and(|log_start_offset| *log_start_offset < first_segment);
        };
        let configs = image.configs.get_or_empty(&ConfigResource::topic(&self.partition.topic));
        configs.get("remote.storage.enable").is_some_and(|value| is_true(value))
    }

    fn context(&self) -> OpenContext {
        let of = |offsets: &std::collections::BTreeMap<TopicPartition, Offset>| {
            offsets.get(self.partition).copied().unwrap_or(Offset::ZERO)
        };
        OpenContext {
            topic_id: None,
            recovery_point: of(&self.checkpoints.recovery_points),
            former_end: None,
            log_start_offset: of(&self.checkpoints.log_start_offsets),
            was_compacted: self.may_be_compacted(),
            had_clean_shutdown: self.was_clean,
            may_have_lost_writes: !self.was_clean,
            leader_epoch_max: None,
            on_corruption: OnCorruption::Fail,
            journaled: self.journaled.clone(),
            now: self.now,
            seed: 0,
        }
    }

    /// Returns `true` if offset gaps between segments may be due to compaction. Without the topic's configs,
    /// that must be assumed.
    fn may_be_compacted(&self) -> bool {
        let Some(image) = self.image else { return true };
        let configs = image.configs.get_or_empty(&ConfigResource::topic(&self.partition.topic));
        let policy = configs.get("cleanup.policy");
        self.checkpoints.cleaned.contains_key(self.partition)
            || policy.is_some_and(|policy| policy.contains("compact"))
    }

    /// Adds the findings about the batches of the log: the result of opening it, lost records, holes and
    /// corrupt ranges.
    fn add_findings(&self, found: &LogInspection, findings: &mut Vec<Finding>) {
        match &found.open_result {
            // A running broker may be in the middle of a write, and writes its derived files late.
            Ok(_) if self.is_in_use => {}
            Ok(report) => {
                findings.extend(torn_tail(self.path, report));
                findings.extend(rebuilt(self.path, report));
            }
            // The corrupt ranges are reported below.
            Err(OpenError::Corrupt(_)) => {}
            Err(error) => findings.push(
                Finding::problem(self.path, error.to_string())
                    .with_start("the partition is offline; other partitions are served"),
            ),
        }

        // A range that does not resume is a corrupt end of the log. It is not reported if the replay of the
        // journal takes its place.
        let report = found.open_result.as_ref().ok();
        let is_replayed = report.is_some_and(|report| report.bytes_replayed > 0);
        let ranges = found.corruption.iter().filter(|range| !is_replayed || range.resumes_at.is_some());

        // The finding for a corrupt end already names the records that are lost with it.
        if !self.is_in_use
            && let Some((_, end)) = found.offsets
            && report.is_some_and(|report| report.lacks_synced_records)
            && ranges.clone().all(|range| range.resumes_at.is_some())
        {
            let description =
                format!("the records from offset {end} on are lost, although they had been synced");
            let at_start = "the replica does not become the leader while another one may have them";
            findings.push(Finding::problem(self.path, description).with_start(at_start));
        }

        // A running broker may delete a segment between two steps of this check, which looks like a hole. It
        // has broken the seal of each real hole that it knows, so only those are reported.
        let is_known =
            |path: &Path| matches!(self.disk.list(self.path), Ok(entries) if has_broken_seal(&entries, path));
        findings
            .extend(found.holes.iter().filter(|range| !self.is_in_use || is_known(&range.path)).map(hole));

        // One repair removes all corrupt ranges of a file, so only the file's first finding offers it.
        let mut previous_path: Option<&Path> = None;
        for range in ranges.clone() {
            let mut finding = corruption(range);
            if previous_path != Some(&*range.path) {
                let of_file = ranges.clone().filter(|other| other.path == range.path);
                finding = finding.with_repair(Repair::RemoveCorruptBytes(of_file.cloned().collect()));
                previous_path = Some(&*range.path);
            }

            findings.push(finding);
        }
    }
}

/// Returns the finding for a torn write at the end of a log, if there is one.
pub(super) fn torn_tail(path: &Path, report: &RecoveryReport) -> Option<Finding> {
    let tail = report.torn_tail.as_ref()?;
    let file = FileName::live(tail.segment, FileKind::Log).in_dir(path);
    let description = format!("the last {} bytes are a torn write ({})", tail.size, tail.reason);
    let finding = if tail.below_recovery_point && report.bytes_replayed == 0 {
        Finding::problem(&file, format!("{description}, although they had been synced"))
    } else {
        Finding::note(&file, description)
    };
    Some(finding.at(tail.position).with_start("they are truncated"))
}

/// Returns the findings for what the recovery of the log would reset, replay, rebuild or remove.
fn rebuilt(path: &Path, report: &RecoveryReport) -> Vec<Finding> {
    let mut findings = Vec::new();
    if report.started_over {
        let description = "the log ends below its log start offset";
        findings.push(
            Finding::problem(path, description).with_start("the log restarts empty at the log start offset"),
        );
    }

    if report.bytes_replayed > 0 {
        let description = format!("{} bytes of records are only in the journal", report.bytes_replayed);
        findings.push(
            Finding::note(path, description)
                .with_start("Ottla appends them to the log; Apache Kafka does not"),
        );
    }

    if report.indexes_rebuilt > 0 || report.epochs_rebuilt {
        findings
            .push(Finding::note(path, "derived files are missing or corrupt").with_start("they are rebuilt"));
    }

    if report.files_removed > 0 {
        let description = format!("{} files are left over from interrupted operations", report.files_removed);
        findings.push(Finding::note(path, description).with_start("they are removed"));
    }

    findings
}

/// Returns `true` if one of `entries` is a broken seal of the segment at `path`.
fn has_broken_seal(entries: &[Entry], path: &Path) -> bool {
    entries.iter().filter_map(|entry| Seal::parse(&entry.name)).any(|seal| {
        seal.state.is_broken() && path.ends_with(FileName::live(seal.base_offset, FileKind::Log).to_string())
    })
}

fn hole(range: &CorruptRange) -> Finding {
    let last_offset = range.resumes_at.map_or(range.offset, |end| end.plus(-1));
    let description =
        format!("{}; the records at offsets {} to {last_offset} are missing", range.reason, range.offset);

    Finding::problem(&range.path, description)
        .with_start("the partition is served; fetches of the range fail until another replica provides it")
        .with_remedy(
            "if no other replica has the records, put the file back, or start the broker and give them up with \
             `ottla topic skip-corrupt`",
        )
}

/// Returns the finding for a corrupt range, with the offsets that it loses.
fn corruption(range: &CorruptRange) -> Finding {
    let lost = match range.resumes_at {
        _ if range.is_epoch_only => "its records are intact".to_owned(),
        Some(end) if end.0 == range.offset.0 + 1 => {
            format!("the record at offset {} is lost on this replica", range.offset)
        }
        Some(end) if end > range.offset => {
            format!("the records at offsets {} to {} are lost on this replica", range.offset, end.plus(-1))
        }
        Some(_) => "no offset is lost".to_owned(),
        None => format!("the records from offset {} on are lost on this replica", range.offset),
    };

    let lost = match range.intact_batches.len() {
        0 => lost,
        count => {
            format!("{lost}, except for {count} of their batches, which a repair takes from the journal")
        }
    };

    let description = format!("{} bytes are corrupt: {}; {lost}", range.to - range.from, range.reason);
    let at_start = "the partition is served; fetches of the range fail until another replica provides it";
    let remedy = "if another replica or the bucket has the records, start the broker without a repair, and it \
        fetches them";
    Finding::problem(&range.path, description).at(range.from).with_start(at_start).with_remedy(remedy)
}

fn stale(file: &StaleFile) -> Finding {
    // A missing transaction index is rebuilt only if another index of its segment is missing too, so the time
    // index is set aside with it.
    let name = file.path.file_name().and_then(|name| name.to_str()).and_then(FileName::parse);
    let time_index = name.filter(|name| name.kind == FileKind::TransactionIndex).map(|name| {
        let dir = file.path.parent().unwrap_or(Path::new("."));
        FileName::live(name.offset, FileKind::TimeIndex).in_dir(dir)
    });
    let files: Vec<PathBuf> = time_index.into_iter().chain([file.path.clone()]).collect();
    mismatch(file).with_repair(Repair::SetAside(files))
}

fn mismatch(file: &StaleFile) -> Finding {
    Finding::problem(&file.path, format!("the file does not match the segment's batches: {}", file.reason))
        .with_start("the file is used as it is")
}

/// Returns `true` if `file` has leader epochs that the local batches cannot restore.
fn has_epochs_below(disk: &dyn Disk, file: &StaleFile, first_segment: Offset) -> bool {
    file.path.ends_with(LEADER_EPOCH_CHECKPOINT)
        && matches!(read_epochs(disk, &file.path), Ok(Some(epochs)) if epochs.iter().any(|epoch| epoch.start_offset < first_segment))
}
