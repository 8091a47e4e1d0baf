//! The owner of the files that a rollback as root leaves behind. Kafka usually runs as another user.

use std::fs::{self, Metadata};
use std::io;
use std::os::unix::fs::{MetadataExt, lchown};
use std::path::Path;

/// Gives root's files in `log_dir` to the owner of `log_dir`. Does nothing unless the process runs as root.
pub(super) fn restore(log_dir: &Path, aside: &Path) -> io::Result<()> {
    if !rustix::process::geteuid().is_root() {
        return Ok(());
    }

    let owner = fs::metadata(log_dir)?;
    // Kafka writes to `aside` as to a partition's directory, and may have access through its group alone. So
    // `aside` gets the permissions of the log directory.
    if fs::symlink_metadata(aside).is_ok_and(|metadata| metadata.is_dir()) {
        fs::set_permissions(aside, owner.permissions())?;
    }

    if owner.uid() == 0 { Ok(()) } else { change_owner(log_dir, &owner) }
}

fn change_owner(dir: &Path, owner: &Metadata) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        // This does not follow symbolic links. A file with several links may also be outside the directory.
        let metadata = entry.metadata()?;
        if entry.file_name() == "lost+found" || (!metadata.is_dir() && metadata.nlink() > 1) {
            continue;
        }

        if metadata.uid() == 0 {
            lchown(entry.path(), Some(owner.uid()), Some(owner.gid()))?;
        }
        if metadata.is_dir() {
            change_owner(&entry.path(), owner)?;
        }
    }
    Ok(())
}
