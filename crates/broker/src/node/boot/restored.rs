//! The consequences of a start on a log directory that may have been restored from a backup.

use std::path::Path;

use ottla_protocol::time::Timestamp;
use ottla_storage::StorageError;
use ottla_storage::io::{Disk, FileOrigin, read_file, replace_file};
use ottla_storage::layout::{INCARNATION, START_ON_COPY};
use ottla_storage::origin::{CHANGING_FILES, DirectoryOrigin};

use super::directories::{Directories, Directory};
use crate::node::controller::QuorumController;

/// Maximum size in bytes of the file [`START_ON_COPY`].
const FILE_SIZE_MAX: u64 = 4 << 10;

/// Returns the time of the node's last start on a copied directory, which may be this start.
///
/// The time is stored, because this start erases the signs of a copy. The schema registry skips ids only with
/// its next write, which may follow any number of restarts.
pub(super) fn last_start_on_copy(
    disk: &dyn Disk,
    directories: &Directories,
    control: &QuorumController,
    now: Timestamp,
) -> Result<Option<Timestamp>, StorageError> {
    let path = directories.of_metadata().dir.path().join(START_ON_COPY);
    let is_copy = control.is_on_copy() || directories.online.iter().any(Directory::is_new_copy);

    if !is_copy {
        let Some(content) = read_file(disk, &path, FILE_SIZE_MAX)? else { return Ok(None) };

        // A corrupt file is replaced, as if this were the start on a copy.
        if let Ok(time_ms) = String::from_utf8_lossy(&content).trim().parse() {
            return Ok(Some(Timestamp(time_ms)));
        }
    }

    replace_file(disk, &path, format!("{}\n", now.0).as_bytes())?;
    Ok(Some(now))
}

/// Returns the part of `origin` that concerns the incarnation file in `path`. Call it before the node writes
/// there, which erases the signs of a restore.
pub(super) fn incarnation_origin(disk: &dyn Disk, path: &Path, origin: DirectoryOrigin) -> DirectoryOrigin {
    let origin_of = |name: &str| disk.origin(&path.join(name));
    let changing = CHANGING_FILES.map(origin_of);

    // A restored checkpoint keeps its old time until its content changes. That says nothing about an
    // incarnation that has started after the restore.
    let is_later = origin_of(INCARNATION).is_some_and(|file| is_created_after_restore(file, &changing));
    if is_later { DirectoryOrigin::default() } else { origin }
}

/// Returns `true` if some of `changing` were restored, and `file` was newly written after the last of them.
fn is_created_after_restore(file: FileOrigin, changing: &[Option<FileOrigin>]) -> bool {
    let restored = changing.iter().flatten().filter(|other| other.is_copy);
    let Some(restored_ns) = restored.map(|other| other.changed_ns).max() else { return false };
    !file.is_copy && file.created_ns.is_some_and(|created_ns| created_ns > restored_ns)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn restore_voids_only_earlier_incarnations() {
        let written = |ns| FileOrigin { inode: 1, created_ns: Some(ns), changed_ns: ns, is_copy: false };
        let restored = |ns| FileOrigin { is_copy: true, ..written(ns) };
        let changing = [None, Some(restored(10)), Some(restored(20)), Some(written(40))];

        assert!(is_created_after_restore(written(30), &changing));
        assert!(!is_created_after_restore(written(20), &changing));
        assert!(!is_created_after_restore(restored(30), &changing));
        assert!(!is_created_after_restore(written(30), &[Some(written(40))]));
    }
}
