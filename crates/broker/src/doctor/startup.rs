//! The reasons for which a node does not start on its directories, and their remedies.
//!
//! The checks are not repeated here: the startup code itself runs, on an overlay. The match over its errors
//! is exhaustive, so that a new error needs a remedy.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_protocol::time::Now;
use ottla_storage::io::Disk;
use ottla_storage::layout::{CLUSTER_METADATA_DIR, META_PROPERTIES};
use ottla_storage::log_dir::{LogDirError, MetaPropertiesError};

use super::{Diagnosis, Finding};
use crate::node::{BootError, NodeFailure, NodeSetup, OpenMetadataLogError, dry_run};

/// The remedy for a metadata log that cannot be used.
pub(super) const RESTORE_METADATA: &str = "restore __cluster_metadata-0 from a backup; or, if the other \
     controllers of the cluster are healthy, replace this node with an empty one";
/// The effect of a start on a corrupt metadata log, unless the dry run fails.
pub(super) const REPAIRS_METADATA: &str = "the node repairs the log from a snapshot or from the other voters";
/// The remedy for a failed file operation.
pub(super) const CHECK_DISK: &str = "check that the path is right, that its disk is mounted, and that the \
     broker's user may read and write it";
const RESTORE_IDENTITY: &str = "restore meta.properties from a backup, or write it again with version=1 and \
     the cluster.id, node.id and directory.id that it had";
const RESTORE_FILE: &str = "restore the file from a backup, or run the version of Ottla that wrote it";
const PASS_ALL: &str = "pass all directories of one node, including its metadata.log.dir, and no others";
const USE_NEWER: &str = "run the version of Ottla or Apache Kafka that last used the directory";

impl Diagnosis {
    /// Adds the reason for which a node with `setup` would not start, if there is one. Like the startup, the
    /// check ends at the first reason. `metadata_dir` is the node's `metadata.log.dir`.
    pub fn check_startup(&mut self, disk: &Arc<dyn Disk>, setup: &NodeSetup, metadata_dir: &Path, now: Now) {
        let image = self.image.take().unwrap_or_default();
        let log = metadata_dir.join(CLUSTER_METADATA_DIR);
        let has_controllers = match dry_run(disk, setup, &image, now) {
            Ok(run) => run.has_controllers,
            Err(failure) => return self.add_startup_failure(failure_finding(&failure, metadata_dir)),
        };

        // The dry run has succeeded, so the start does repair the corrupt metadata log. `image` may then be
        // empty although the log is not, and says nothing about the checks below.
        if self.findings.iter().any(is_repaired_at_start) {
            return;
        }

        // Directories that a node has used must come with a metadata log, which has a `metadata.version`.
        let is_used = self.directories.iter().any(|dir| dir.was_clean || !dir.replicas.is_empty());
        if is_used && image.features.metadata_version.is_none() {
            let finding = Finding::problem(&log, "the metadata log is missing or empty")
                .with_remedy(format!("{PASS_ALL}. If the log is lost, {RESTORE_METADATA}"));
            self.findings.push(if has_controllers {
                finding.with_start("partitions are set aside as stray unless another controller has the log")
            } else {
                finding.preventing_start()
            });
        } else if !has_controllers {
            self.findings.push(
                Finding::note(&log, "the metadata log names no controller")
                    .with_start("the node needs --join, or controller.quorum.voters or .bootstrap.servers"),
            );
        }
    }

    /// Adds `failure` in place of the findings that describe the same fault, unless one offers a repair.
    fn add_startup_failure(&mut self, failure: Finding) {
        let is_same = |found: &Finding| {
            found.description == failure.description
                || ((found.prevents_start() || is_repaired_at_start(found)) && found.path == failure.path)
        };

        if !self.findings.iter().any(|found| is_same(found) && found.repair.is_some()) {
            self.findings.retain(|found| !is_same(found));
            self.findings.push(failure);
        }
    }
}

fn is_repaired_at_start(finding: &Finding) -> bool {
    finding.at_start.as_deref() == Some(REPAIRS_METADATA)
}

fn failure_finding(failure: &NodeFailure, metadata_dir: &Path) -> Finding {
    let (path, remedy) = match failure {
        NodeFailure::LogDirs(error) => path_and_remedy(error, metadata_dir),
        _ => (metadata_dir.join(CLUSTER_METADATA_DIR), RESTORE_METADATA),
    };
    Finding::problem(&path, failure.to_string()).preventing_start().with_remedy(remedy)
}

/// Returns the remedy for a log directory that cannot be opened.
pub(super) const fn log_dir_remedy(error: &LogDirError) -> &'static str {
    match error {
        LogDirError::MetaProperties(MetaPropertiesError::Malformed { .. }) => RESTORE_IDENTITY,
        _ => CHECK_DISK,
    }
}

/// Returns the file or directory that a startup error concerns, and the remedy for the operator.
fn path_and_remedy(error: &BootError, metadata_dir: &Path) -> (PathBuf, &'static str) {
    let dir = metadata_dir.to_path_buf();
    let log = metadata_dir.join(CLUSTER_METADATA_DIR);
    match error {
        BootError::Config(_) => (dir, "correct or remove that config"),
        BootError::IgnoredAcls => (dir, "pass the complete configuration of the node"),
        BootError::LogDir(error) => (dir, log_dir_remedy(error)),
        BootError::NotFormatted(path) => {
            (path.clone(), "mount its disk; or, if it is new, format it with `ottla storage format`")
        }
        BootError::DataWithoutIdentity(path) => (path.join(META_PROPERTIES), RESTORE_IDENTITY),
        BootError::BeforeKraft(path) => (path.clone(), "pass that file with --config"),
        BootError::TieredReplica(path) => (
            path.clone(),
            "set that config; if the node already has it, pass the options with which the node runs",
        ),
        BootError::MetadataDirectoryMissing { metadata, .. } => {
            (metadata.clone(), "mount its disk, or restore its meta.properties, or correct metadata.log.dir")
        }
        BootError::OtherNode { path, .. } => {
            (path.clone(), "start the node with the stored id, and only on its own directories")
        }
        BootError::Inconsistent(_) => (dir, PASS_ALL),
        BootError::UnexpectedMetadataLog { found, .. } => (
            found.clone(),
            "set metadata.log.dir to the directory with the current log, and move any other away",
        ),
        BootError::NoLogDirs(_) | BootError::Format(_) => (dir, CHECK_DISK),
        BootError::DuplicateReplica { replica, second, .. } => {
            (second.join(replica), "move the older or shorter of the two copies out of the log directories")
        }
        BootError::Feature { .. } => (log, USE_NEWER),
        BootError::Read(error) | BootError::Quorum(OpenMetadataLogError::Read(error)) if error.is_newer() => {
            (log, USE_NEWER)
        }
        BootError::Quorum(OpenMetadataLogError::QuorumState { path, .. }) => (
            path.clone(),
            "remove the file if this node is the only controller; otherwise replace this node with an empty \
             one, because it could vote twice in one election",
        ),
        BootError::Bootstrap { path, .. } => (
            path.clone(),
            "remove the file if the cluster has run before; otherwise format the directory again",
        ),
        BootError::Storage(error) | BootError::Quorum(OpenMetadataLogError::Storage(error))
            if !error.is_corruption() =>
        {
            (error.path.clone(), CHECK_DISK)
        }
        BootError::Storage(error) if !error.path.starts_with(&log) => (error.path.clone(), RESTORE_FILE),
        BootError::Quorum(_)
        | BootError::Read(_)
        | BootError::Replay { .. }
        | BootError::Fault(_)
        | BootError::Activation(_)
        | BootError::Storage(_) => (log, RESTORE_METADATA),
        BootError::Registration(_) | BootError::TooLarge(_) => {
            (log, "start the node with the listeners and directories that it had before")
        }
    }
}
