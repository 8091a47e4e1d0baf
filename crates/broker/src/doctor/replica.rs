//! One replica's folder: what opening its log would find, what is damaged, and what is out of date.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_metadata::config::validate::is_true;
use ottla_metadata::image::{ConfigResource, MetadataImage};
use ottla_protocol::time::Now;
use ottla_protocol::types::Offset;
use ottla_storage::StorageError;
use ottla_storage::config::{CleanupPolicy, LogConfig};
use ottla_storage::io::Disk;
use ottla_storage::layout::{FileKind, FileName, TopicPartition};
use ottla_storage::log::{DamagedRange, Log, LogExamination, OpenContext, StaleFile, Thoroughness};
use ottla_storage::log_dir::Checkpoints;
use ottla_storage::recovery::{OnDamage, OpenError, RecoveryReport};

use super::ReplicaReport;
use super::finding::{Finding, Repair};

/// A look at one replica.
pub(super) struct LookingAtReplica<'a> {
    pub disk: &'a Arc<dyn Disk>,
    pub path: &'a Path,
    pub partition: &'a TopicPartition,
    pub image: Option<&'a MetadataImage>,
    pub checkpoints: &'a Checkpoints,
    pub was_clean: bool,
    pub is_in_use: bool,
    pub thoroughness: Thoroughness,
    pub now: Now,
}

impl LookingAtReplica<'_> {
    pub(super) fn run(&self, findings: &mut Vec<Finding>) -> Result<ReplicaReport, StorageError> {
        let config = Arc::new(LogConfig {
            cleanup_policy: CleanupPolicy { delete: true, compact: self.may_be_compacted() },
            ..LogConfig::default()
        });
        let found = Log::examine(self.disk, self.path, &config, &self.context(), self.thoroughness)?;
        let is_tiered = self.is_tiered(&found);
        if is_tiered {
            // No repair is offered: files that look stale here, such as the leader epochs, describe remote data.
            findings.push(
                Finding::problem(
                    self.path,
                    "the topic uses tiered storage, which Ottla does not support yet",
                )
                .with_start("the broker does not start"),
            );
        } else {
            self.tell(&found, findings);
        }
        Ok(ReplicaReport {
            name: self.partition.to_string(),
            size: found.size,
            segment_count: found.segment_count,
            offsets: found.offsets.filter(|_| !is_tiered).map(|(start, end)| (start.0, end.0)),
        })
    }

    /// Whether the topic uses tiered storage. Without the metadata log, the sign is a checkpointed log start offset
    /// of 0 below the first segment: Kafka writes that entry only for tiered partitions, and Ottla never does.
    fn is_tiered(&self, found: &LogExamination) -> bool {
        let Some(image) = self.image else {
            return self.checkpoints.log_start_offsets.get(self.partition) == Some(&Offset::ZERO)
                && found.offsets.is_some_and(|(start, _)| start > Offset::ZERO);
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
            log_start_offset: of(&self.checkpoints.log_start_offsets),
            was_compacted: self.may_be_compacted(),
            had_clean_shutdown: self.was_clean,
            on_damage: OnDamage::Refuse,
            now: self.now,
            seed: 0,
        }
    }

    /// Whether offsets may be missing between segments without harm. Who knows no configs cannot tell.
    fn may_be_compacted(&self) -> bool {
        let Some(image) = self.image else { return true };
        let configs = image.configs.get_or_empty(&ConfigResource::topic(&self.partition.topic));
        let policy = configs.get("cleanup.policy");
        self.checkpoints.cleaned.contains_key(self.partition)
            || policy.is_some_and(|policy| policy.contains("compact"))
    }

    fn tell(&self, found: &LogExamination, findings: &mut Vec<Finding>) {
        let is_refused = found.opening.is_err();
        match &found.opening {
            Ok(report) => {
                // A broker that runs is in the middle of a write now and then.
                findings.extend(torn_tail(self.path, report).filter(|_| !self.is_in_use));
                findings.extend(rebuilt(self.path, report));
            }
            Err(OpenError::Damaged(_)) => {}
            Err(error) => findings.push(
                Finding::problem(self.path, error.to_string())
                    .with_start("the partition is offline, the others are served"),
            ),
        }
        let mut last: Option<&Path> = None;
        for damage in &found.damage {
            let mut finding = damaged(damage, is_refused);
            if last != Some(&*damage.path) {
                let of_file = found.damage.iter().filter(|other| other.path == damage.path);
                finding = finding.with_repair(Repair::CutOut(of_file.cloned().collect()));
                last = Some(&*damage.path);
            }
            findings.push(finding);
        }
        findings.extend(found.stale.iter().map(stale));
    }
}

/// The end of a log that an interrupted write has left.
pub(super) fn torn_tail(path: &Path, report: &RecoveryReport) -> Option<Finding> {
    let tail = report.torn_tail.as_ref()?;
    let file = FileName::live(tail.segment, FileKind::Log).in_dir(path);
    let what = format!("the last {} bytes are of a write that was not finished ({})", tail.size, tail.reason);
    let finding = if tail.below_recovery_point {
        Finding::problem(&file, format!("{what}, although they had been synced"))
    } else {
        Finding::note(&file, what)
    };
    Some(finding.at(tail.position).with_start("they are cut off"))
}

fn rebuilt(path: &Path, report: &RecoveryReport) -> Vec<Finding> {
    let mut findings = Vec::new();
    if report.started_over {
        let what = "the log ends below its log start offset";
        findings.push(
            Finding::problem(path, what).with_start("it goes on at the log start offset, without records"),
        );
    }
    if report.indexes_rebuilt > 0 || report.epochs_rebuilt {
        findings.push(
            Finding::note(path, "derived files are missing or damaged").with_start("they are made anew"),
        );
    }
    if report.files_removed > 0 {
        let what = format!("{} files are left of work that was not finished", report.files_removed);
        findings.push(Finding::note(path, what).with_start("they are removed"));
    }
    findings
}

fn damaged(damage: &DamagedRange, is_refused: bool) -> Finding {
    let lost = match damage.resumes_at {
        _ if damage.is_epoch_only => "its records are as they were".to_owned(),
        Some(end) if end.0 == damage.offset.0 + 1 => {
            format!("the record at offset {} is lost", damage.offset)
        }
        Some(end) if end > damage.offset => {
            format!("the records at offsets {} to {} are lost", damage.offset, end.plus(-1))
        }
        Some(_) => "no offset is lost".to_owned(),
        None => format!("the records from offset {} on are lost", damage.offset),
    };
    let what = format!("{} bytes are damaged: {}; {lost}", damage.to - damage.from, damage.reason);
    let start = if is_refused {
        "the partition is offline, the others are served"
    } else {
        "the partition is served; whoever reads there is refused"
    };
    Finding::problem(&damage.path, what).at(damage.from).with_start(start)
}

fn stale(file: &StaleFile) -> Finding {
    // A missing transaction index is made anew if the indexes beside it are missing too.
    let name = file.path.file_name().and_then(|name| name.to_str()).and_then(FileName::parse);
    let beside = name.filter(|name| name.kind == FileKind::TransactionIndex).map(|name| {
        let dir = file.path.parent().unwrap_or(Path::new("."));
        FileName::live(name.offset, FileKind::TimeIndex).in_dir(dir)
    });
    let files: Vec<PathBuf> = beside.into_iter().chain([file.path.clone()]).collect();
    Finding::problem(&file.path, format!("the file is not that of the batches: {}", file.reason))
        .with_start("it is believed")
        .with_repair(Repair::SetAside(files))
}
