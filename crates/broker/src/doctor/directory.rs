//! Checks of one log directory: its identity, clean shutdown marker, checkpoint files and replicas.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use ottla_metadata::image::MetadataImage;
use ottla_protocol::collect::CollectTree;
use ottla_protocol::time::Now;
use ottla_protocol::types::Offset;
use ottla_storage::StorageError;
use ottla_storage::io::Disk;
use ottla_storage::io::overlay::OverlayDisk;
use ottla_storage::journal::{JournalContents, JournaledBatches};
use ottla_storage::layout::{
    LOCK, META_PROPERTIES, PARTITION_METADATA, RECOVERY_POINT_CHECKPOINT, ReplicaDirKind, ReplicaDirName,
};
use ottla_storage::log::ScanDepth;
use ottla_storage::log_dir::{Checkpoints, LogDir, LogDirError};
use ottla_storage::partition_metadata::{self, PartitionMetadata};
use ottla_storage::trash;

use super::finding::{Finding, Repair};
use super::replica::ReplicaCheck;
use super::startup::{CHECK_DISK, log_dir_remedy};
use super::{DirectoryReport, ReplicaReport};
use crate::node::{keep_existing_logs, repair_topic_id, stray_reason};

/// The check of one log directory.
pub(super) struct DirectoryCheck<'a> {
    pub disk: &'a Arc<dyn Disk>,
    pub path: &'a Path,
    pub image: Option<&'a MetadataImage>,
    pub thoroughness: ScanDepth,
    pub now: Now,
}

impl DirectoryCheck<'_> {
    /// Runs the check. Returns `None` if the directory cannot be read.
    pub(super) fn run(
        &self,
        findings: &mut Vec<Finding>,
        progress: &mut dyn FnMut(&Path),
    ) -> Option<DirectoryReport> {
        let unreadable = |error: &dyn std::fmt::Display| {
            Finding::problem(self.path, error.to_string())
                .with_start("the directory cannot be used")
                .with_remedy(CHECK_DISK)
        };

        if let Err(error) = self.disk.list(self.path) {
            let missing =
                || Finding::problem(self.path, "the directory does not exist").with_remedy(CHECK_DISK);
            findings.push(if error.is_not_found() { missing() } else { unreadable(&error) });
            return None;
        }

        // Writes that a startup would make go to memory.
        let overlay = OverlayDisk::new(Arc::clone(self.disk)).shared();
        let dir = match LogDir::open(overlay, self.path) {
            Ok(dir) => dir,
            Err(error) => {
                findings.push(unreadable(&error).with_remedy(log_dir_remedy(&error)));
                return None;
            }
        };

        let report = self.check_contents(&dir, findings, progress);
        report.map_err(|error| findings.push(unreadable(&error))).ok()
    }

    /// Checks the lock, the checkpoint files, the journal and every replica of `dir`, which was opened on an
    /// overlay, and returns its summary.
    fn check_contents(
        &self,
        dir: &LogDir,
        findings: &mut Vec<Finding>,
        progress: &mut dyn FnMut(&Path),
    ) -> Result<DirectoryReport, StorageError> {
        let properties = dir.meta_properties().cloned();
        let replicas = dir.replicas()?;
        let mut report = DirectoryReport {
            path: self.path.to_path_buf(),
            cluster_id: properties.as_ref().and_then(|properties| properties.cluster_id.clone()),
            node_id: properties.as_ref().and_then(|properties| properties.node_id),
            directory_id: properties.as_ref().and_then(|properties| properties.directory_id),
            is_in_use: self.is_in_use()?,
            was_clean: dir.take_clean_shutdown()?.is_some(),
            has_metadata_log: replicas.has_cluster_metadata,
            replicas: Vec::new(),
            space: dir.space().ok().map(|space| (space.total, space.usable)),
        };

        if report.is_in_use {
            findings.push(
                Finding::problem(self.path, LogDirError::Locked(self.path.to_path_buf()).to_string())
                    .preventing_start()
                    .with_remedy(
                        "stop that broker first, or check the running cluster with `ottla diagnose`",
                    ),
            );
        }

        // An unformatted directory may be no data directory at all, which `check_formatted` reports.
        if properties.is_some() {
            for path in &replicas.unknown {
                findings.push(
                    Finding::problem(path, "the directory name is not a partition name")
                        .with_start("Ottla ignores it; Apache Kafka fails to start")
                        .with_remedy("move it out of the data directory"),
                );
            }
        }

        let checkpoints = dir.checkpoints()?;
        for (path, reason) in &checkpoints.unreadable {
            findings.push(
                Finding::problem(path, reason.as_str())
                    .with_start("the file is treated as empty, so every log is fully recovered after an unclean shutdown")
                    .with_repair(Repair::SetAside(vec![path.clone()])),
            );
        }

        let mut journaled = self.check_journal(dir, &report, findings)?;
        for (name, path) in &replicas.dirs {
            progress(path);
            let journaled = journaled.remove(name.as_str()).map(Arc::new);
            match self.check_replica(&**dir.disk(), name, journaled, &report, &checkpoints, findings) {
                Err(error) if report.is_in_use && error.is_not_found() => {
                    findings.push(Finding::note(
                        path,
                        "not checked, because the broker deleted a file meanwhile",
                    ));
                }
                found => report.replicas.extend(found?),
            }
        }

        self.check_missing_replicas(&report, &checkpoints, findings);
        Ok(report)
    }

    /// Reports corrupt commits, and returns the batches that a start would replay, by directory name.
    fn check_journal(
        &self,
        dir: &LogDir,
        report: &DirectoryReport,
        findings: &mut Vec<Finding>,
    ) -> Result<BTreeMap<String, JournaledBatches>, StorageError> {
        // A start replays the journal only after an unclean shutdown.
        if report.was_clean {
            return Ok(BTreeMap::new());
        }

        let JournalContents { mut logs, corruption, .. } = JournalContents::read(&**dir.disk(), self.path)?;

        // A running broker writes the files while they are read, so they may only seem to be corrupt.
        if !report.is_in_use {
            for corrupt in corruption {
                let description = format!(
                    "{} bytes of the journal are corrupt; after a power loss, they may have been the only copy of acknowledged records",
                    corrupt.to - corrupt.from
                );
                let finding = Finding::problem(&corrupt.path, description).at(corrupt.from);
                let finding = if report.has_metadata_log {
                    finding.preventing_start()
                } else {
                    finding.with_start("the directory is offline")
                };
                findings.push(finding.with_repair(Repair::DiscardCommits(corrupt)));
            }
        }

        if let Some(image) = self.image {
            keep_existing_logs(&**dir.disk(), self.path, image, &mut logs)?;
        }
        Ok(logs)
    }

    /// Returns `true` if another process holds the lock. Does not create the lock file.
    fn is_in_use(&self) -> Result<bool, StorageError> {
        let lock = self.path.join(LOCK);
        Ok(self.disk.exists(&lock)? && self.disk.lock(&lock).is_ok_and(|lock| lock.is_none()))
    }

    /// Returns `true` unless the `-stray` directory is known not to belong to the trash.
    fn may_be_in_trash(&self, name: &ReplicaDirName, path: &Path) -> Result<bool, StorageError> {
        let Some(id) = trash::topic_id_of(name) else { return Ok(false) };
        if let Some(image) = self.image {
            // A broker that has missed the restore takes the directory back at its start.
            return Ok(image.trash.contains(id) || image.trash.restored_epoch(id).is_some());
        }

        // Without the metadata, only the name is evidence: that of any other stray has a random id.
        Ok(
            matches!(partition_metadata::read(&**self.disk, path)?, PartitionMetadata::Known(stored) if stored == id),
        )
    }

    /// Checks one replica directory, and returns its summary. Returns `None` for a deleted, future or stray
    /// directory, whose log is not examined. `disk` is the overlay, so no write reaches the files.
    fn check_replica(
        &self,
        disk: &dyn Disk,
        name: &ReplicaDirName,
        journaled: Option<Arc<JournaledBatches>>,
        directory: &DirectoryReport,
        checkpoints: &Checkpoints,
        findings: &mut Vec<Finding>,
    ) -> Result<Option<ReplicaReport>, StorageError> {
        let path = &self.path.join(name.as_str());
        match name.kind {
            ReplicaDirKind::Current => {}
            ReplicaDirKind::Delete => {
                findings.push(
                    Finding::note(path, "its topic was deleted").with_start("the directory is removed"),
                );
                return Ok(None);
            }
            ReplicaDirKind::Future => {
                let description = "a move between directories was not finished";
                findings.push(Finding::note(path, description).with_start("the directory is left unchanged"));
                return Ok(None);
            }
            ReplicaDirKind::Stray if self.may_be_in_trash(name, path)? => {
                let description = "a replica of a deleted topic, which `ottla trash restore` may need";
                findings.push(Finding::note(path, description).with_start("the trash keeps the directory"));
                return Ok(None);
            }
            ReplicaDirKind::Stray => {
                let description = "stray replica: an earlier run has set these records aside, because no partition has them";
                findings.push(
                    Finding::problem(path, description)
                        .with_start("the directory is left unchanged")
                        .with_repair(Repair::RemoveDir(path.to_path_buf())),
                );
                return Ok(None);
            }
        }

        // The metadata may not assign this replica to the node. A start then renames the directory, unless
        // the cause is a corrupt topic id, which it repairs.
        if let (Some(image), Some(node_id)) = (self.image, directory.node_id)
            && let Some(reason) = stray_reason(disk, image, node_id, name, path)?
        {
            let was_synced = directory.was_clean || checkpoints.has_synced_records(&name.topic_partition);
            findings.push(if repair_topic_id(disk, image, node_id, name, path, was_synced)? {
                let file = path.join(PARTITION_METADATA);
                Finding::note(&file, "the topic id is corrupt").with_start("the file is rewritten")
            } else {
                Finding::problem(path, format!("stray replica: {reason}"))
                    .with_start("the directory is renamed with the suffix -stray")
            });
        }

        let check = ReplicaCheck {
            disk: self.disk,
            path,
            partition: &name.topic_partition,
            image: self.image,
            checkpoints,
            journaled,
            was_clean: directory.was_clean,
            is_in_use: directory.is_in_use,
            thoroughness: self.thoroughness,
            now: self.now,
        };
        check.run(findings).map(Some)
    }

    /// Reports missing directories of assigned partitions that have records according to the checkpoint
    /// files.
    fn check_missing_replicas(
        &self,
        report: &DirectoryReport,
        checkpoints: &Checkpoints,
        findings: &mut Vec<Finding>,
    ) {
        let Some(image) = self.image else { return };
        let found: BTreeSet<&str> = report.replicas.iter().map(|replica| &*replica.name).collect_set();

        for (partition, offset) in checkpoints.recovery_points.iter().chain(&checkpoints.high_watermarks) {
            let name = partition.to_string();
            let exists = image.topics.by_name(&partition.topic).is_some_and(|topic| {
                topic.partition(partition.partition).is_some_and(|registration| {
                    report.node_id.is_none_or(|id| registration.replicas.contains(&id))
                })
            });

            let path = self.path.join(&name);

            // Both checkpoint files may list the partition, and it is reported only once.
            let is_reported = findings.iter().any(|finding| finding.path == path);
            if *offset > Offset::ZERO && exists && !found.contains(&*name) && !is_reported {
                let description = format!(
                    "the partition directory is missing; {RECOVERY_POINT_CHECKPOINT} lists records up to offset {offset}"
                );
                findings
                    .push(Finding::problem(&path, description).with_start("the replica is recreated empty"));
            }
        }
    }
}

/// Reports the directories without `meta.properties` and without logs. Beside a formatted directory, such a
/// one may be a new disk. Otherwise the path is probably wrong.
pub(super) fn check_formatted(disk: &dyn Disk, directories: &[DirectoryReport], findings: &mut Vec<Finding>) {
    let has_formatted = directories.iter().any(|directory| directory.node_id.is_some());
    let is_formatted = |dir: &Path| disk.exists(&dir.join(META_PROPERTIES)).unwrap_or(false);
    for DirectoryReport { path, has_metadata_log, replicas, .. } in directories {
        if *has_metadata_log || !replicas.is_empty() || is_formatted(path) {
            continue;
        }

        if has_formatted {
            findings.push(Finding::note(path, "the directory is not formatted"));
            continue;
        }

        // The operator may have passed the parent or a child of the data directory, so the remedy suggests
        // those that are formatted.
        let children = disk.list(path).unwrap_or_default().into_iter().map(|entry| path.join(entry.name));
        let nearby = children.chain(path.parent().map(Path::to_path_buf)).filter(|dir| is_formatted(dir));
        let nearby: Vec<_> = nearby.map(|dir| dir.display().to_string()).collect();
        let remedy = if nearby.is_empty() {
            "pass the directory of `ottla serve --data-dir`, or those of log.dirs".to_owned()
        } else {
            format!("pass a data directory instead: {}", nearby.join(", "))
        };

        let description = format!("this is not a data directory: it has no {META_PROPERTIES}");
        findings.push(Finding::problem(path, description).with_remedy(remedy));
    }
}
