//! The temporary directory of an ephemeral broker, and the removal of those that killed brokers have left.
//!
//! ```text
//! $TMPDIR/ottla-ephemeral-XXXXXXXX/
//!   owner    contains the name of the directory, and is locked while the broker runs
//!   data/    the log directory
//! ```
//!
//! The kernel releases the lock however the process ends. Unlike a process id, it is also valid across
//! containers that share the directory. The name is written after the lock is taken, so a directory that is
//! still being created never looks abandoned; nor does a copy or a renamed one.

use std::fs::{self, File, Permissions};
use std::io::{self, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};

const PREFIX: &str = "ottla-ephemeral-";
const OWNER_FILE: &str = "owner";
const DATA_DIR: &str = "data";

/// A temporary directory, which is removed on drop.
pub struct TemporaryDirectory {
    path: PathBuf,
    _lock: File,
}

impl TemporaryDirectory {
    /// Removes the abandoned directories in `$TMPDIR`, and creates a new one.
    ///
    /// Errors: `$TMPDIR` is not writable, or cannot be part of `log.dirs`.
    pub(crate) fn create() -> anyhow::Result<Self> {
        let parent = Some(std::env::temp_dir()).filter(|dir| !dir.as_os_str().is_empty());
        let parent = std::path::absolute(parent.unwrap_or_else(|| "/tmp".into()))?;
        let failed =
            || format!("cannot create a directory in {}; set TMPDIR to another one", parent.display());
        ensure!(
            parent.to_str().is_some_and(|path| !path.contains(',')),
            "{}: its path must be UTF-8 without a comma",
            failed()
        );

        remove_abandoned(&parent);
        Self::create_in(&parent).with_context(failed)
    }

    fn create_in(parent: &Path) -> io::Result<Self> {
        let private = Permissions::from_mode(0o700);
        let dir =
            tempfile::Builder::new().prefix(PREFIX).rand_bytes(8).permissions(private).tempdir_in(parent)?;

        let mut lock = File::create_new(dir.path().join(OWNER_FILE))?;
        lock.lock()?;
        lock.write_all(dir.path().file_name().unwrap_or_default().as_bytes())?;
        Ok(Self { path: dir.keep(), _lock: lock })
    }

    /// Returns the path of the log directory.
    pub(crate) fn data_dir(&self) -> PathBuf {
        self.path.join(DATA_DIR)
    }

    /// Returns the value that `log.dirs` has until the directory is created.
    pub(crate) fn placeholder() -> PathBuf {
        std::env::temp_dir().join(format!("{PREFIX}XXXXXXXX")).join(DATA_DIR)
    }
}

impl Drop for TemporaryDirectory {
    fn drop(&mut self) {
        if let Err(error) = remove(&self.path) {
            tracing::warn!(path = %self.path.display(), %error, "failed to remove the temporary directory");
        }
    }
}

/// Removes the owner file last, so that a later start can finish an interrupted removal.
fn remove(dir: &Path) -> io::Result<()> {
    let ignore_missing = |result: io::Result<()>| match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    };

    // After a fatal error the broker's threads still run. The rename stops them from creating files.
    let deleted = dir.join("deleted");
    ignore_missing(fs::rename(dir.join(DATA_DIR), &deleted))?;
    ignore_missing(fs::remove_dir_all(deleted))?;
    ignore_missing(fs::remove_dir_all(dir))
}

fn remove_abandoned(parent: &Path) {
    for entry in fs::read_dir(parent).into_iter().flatten().flatten() {
        // A failure affects only the disk space, and the next start tries again.
        if let Ok(Some(_lock)) = lock_if_abandoned(&entry)
            && remove(&entry.path()).is_ok()
        {
            tracing::info!(path = %entry.path().display(), "removed the directory of a killed broker");
        }
    }
}

/// Returns the locked owner file if `entry` belongs to an ephemeral broker of this user that has ended.
fn lock_if_abandoned(entry: &fs::DirEntry) -> io::Result<Option<File>> {
    let name = entry.file_name();
    if !name.as_bytes().starts_with(PREFIX.as_bytes()) {
        return Ok(None);
    }

    // This does not follow a symbolic link.
    let metadata = entry.metadata()?;
    let owner = entry.path().join(OWNER_FILE);
    let is_own = metadata.is_dir() && metadata.uid() == rustix::process::geteuid().as_raw();
    if !is_own || fs::read(&owner)? != name.as_bytes() {
        return Ok(None);
    }

    let lock = File::options().write(true).open(owner)?;
    Ok(lock.try_lock().is_ok().then_some(lock))
}
