//! Offline diagnosis of log directories for `ottla doctor`: their content, their problems, and the effect of
//! the next startup.
//!
//! The diagnosis changes nothing: all writes that a startup would make go to an [`OverlayDisk`]. A repairable
//! finding carries a [`Repair`], which the caller may run. [`examine`] needs no configuration;
//! [`Diagnosis::check_startup`] adds a dry run of the startup with one.

mod directory;
mod finding;
mod replica;
mod startup;
#[cfg(test)]
mod tests;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_metadata::image::MetadataImage;
use ottla_protocol::time::Now;
use ottla_protocol::types::{BrokerId, DirectoryId};
use ottla_storage::io::Disk;
use ottla_storage::io::overlay::OverlayDisk;
use ottla_storage::layout::CLUSTER_METADATA_DIR;
use ottla_storage::log::ScanDepth;

pub use finding::{Finding, Repair, Severity};

use crate::node::{StoredMetadata, read_stored};

/// Summary of one log directory.
#[derive(Clone, Debug)]
pub struct DirectoryReport {
    /// The directory's path.
    pub path: PathBuf,
    /// `cluster.id`, if it is formatted.
    pub cluster_id: Option<String>,
    /// `node.id`.
    pub node_id: Option<BrokerId>,
    /// `directory.id`.
    pub directory_id: Option<DirectoryId>,
    /// `true` if a broker holds the lock. The report may then be out of date, and nothing can be repaired.
    pub is_in_use: bool,
    /// `true` if the last shutdown was clean.
    pub was_clean: bool,
    /// `true` if the directory holds the metadata log.
    pub has_metadata_log: bool,
    /// Every replica, by name.
    pub replicas: Vec<ReplicaReport>,
    /// Total and free space of the file system, in bytes.
    pub space: Option<(u64, u64)>,
}

impl DirectoryReport {
    /// Returns the size of all replicas' batches, in bytes.
    #[must_use]
    pub fn size(&self) -> u64 {
        self.replicas.iter().map(|replica| replica.size).sum()
    }
}

/// Summary of one replica directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicaReport {
    /// The directory name, such as `orders-0`.
    pub name: String,
    /// Size of its batches in bytes.
    pub size: u64,
    /// Number of segments.
    pub segment_count: usize,
    /// Log start offset and log end offset; `None` if the log cannot be opened.
    pub offsets: Option<(i64, i64)>,
}

/// The result of [`examine`].
#[derive(Clone, Debug, Default)]
pub struct Diagnosis {
    /// The directories, in the order given.
    pub directories: Vec<DirectoryReport>,
    /// Number of topics, if a readable metadata log was found.
    pub topic_count: Option<usize>,
    /// The findings, in the order of discovery.
    pub findings: Vec<Finding>,
    /// The image at the end of the metadata log, if that is readable.
    image: Option<MetadataImage>,
}

impl Diagnosis {
    /// Returns `true` if any finding is a [`Severity::Problem`].
    #[must_use]
    pub fn has_problems(&self) -> bool {
        self.findings.iter().any(|finding| finding.severity == Severity::Problem)
    }

    /// Returns `true` if any finding prevents the broker from starting.
    #[must_use]
    pub fn prevents_start(&self) -> bool {
        self.findings.iter().any(Finding::prevents_start)
    }
}

/// Examines the log directories of one broker. `progress` is called with the path of each replica before it
/// is examined.
#[must_use]
pub fn examine(
    disk: &Arc<dyn Disk>,
    paths: &[PathBuf],
    thoroughness: ScanDepth,
    now: Now,
    progress: &mut dyn FnMut(&Path),
) -> Diagnosis {
    let mut diagnosis = Diagnosis::default();
    let image = read_metadata(disk, paths, now, &mut diagnosis);
    diagnosis.topic_count = image.as_ref().map(|image| image.topics.iter().count());

    for path in paths {
        let check = directory::DirectoryCheck { disk, path, image: image.as_ref(), thoroughness, now };
        let report = check.run(&mut diagnosis.findings, progress);
        diagnosis.directories.extend(report);
    }

    directory::check_formatted(&**disk, &diagnosis.directories, &mut diagnosis.findings);
    diagnosis.image = image;
    diagnosis
}

/// Returns the metadata image, if one of the directories has a readable metadata log.
fn read_metadata(
    disk: &Arc<dyn Disk>,
    paths: &[PathBuf],
    now: Now,
    diagnosis: &mut Diagnosis,
) -> Option<MetadataImage> {
    let dir = paths.iter().map(|path| path.join(CLUSTER_METADATA_DIR)).find(|dir| disk.list(dir).is_ok())?;

    let overlay = OverlayDisk::new(Arc::clone(disk)).shared();
    match read_stored(&overlay, &dir, now) {
        Ok(StoredMetadata { image, report, corruption, has_lost_records, .. }) => {
            diagnosis.findings.extend(replica::torn_tail(&dir, &report));
            let loss = has_lost_records.then(|| "the metadata log is missing records".to_owned());
            if let Some(description) = corruption.or(loss) {
                let finding = Finding::problem(&dir, description).with_start(startup::REPAIRS_METADATA);
                diagnosis.findings.push(finding.with_remedy("start the node, and check its disk and memory"));
            }

            // With outdated metadata, the replicas of later topics would count as stray.
            if has_lost_records { None } else { Some(image) }
        }
        Err(error) => {
            let finding = Finding::problem(&dir, error.to_string()).preventing_start();
            diagnosis.findings.push(finding.with_remedy(startup::RESTORE_METADATA));
            None
        }
    }
}
