//! The incarnation file, which shows after a process crash that no write was lost.
//!
//! The writes of a killed process survive in the page cache; only a machine crash or a disk failure loses
//! them. The broker therefore writes the current [`Disk::lifetime`] to every log directory. If that is
//! unchanged at the next start, an invalid batch is corruption and not a torn write. The file needs no sync:
//! any crash that loses it may have lost records too.
//!
//! A backup that is put back without a reboot has lost records within one lifetime. So the file also names
//! the [origin](Disk::origin) of the lock file, and is void if a checkpoint file is a copy.
//!
//! Apache Kafka ignores the file. It assigns new broker epochs, so a stale file does not cover anything that
//! Kafka has done since.

use std::io::IoSlice;
use std::path::Path;

use serde_json::{Value, json};

use crate::error::StorageError;
use crate::io::{Disk, OpenMode, read_file};
use crate::layout::{INCARNATION, LOCK, TEMPORARY_SUFFIX};
use crate::origin::DirectoryOrigin;

const FILE_SIZE_MAX: u64 = 64 << 10;

/// Contents of the incarnation file: the broker incarnation that last used a log directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IncarnationFile {
    /// Broker epoch of that incarnation.
    pub broker_epoch: i64,
    /// `true` if writes may have been lost before that incarnation, and no shutdown has been clean since.
    /// Logs are recovered lazily, so some may still be torn.
    pub may_have_lost_writes: bool,
}

/// Reads the incarnation file. Returns `None` if it is missing or unreadable, or if writes may have been lost
/// since it was written. Blocks on disk I/O.
pub fn read_if_intact(disk: &dyn Disk, log_dir: &Path, origin: DirectoryOrigin) -> Option<IncarnationFile> {
    // A restore may leave the lock file, and with it the lifetime, unchanged.
    if origin.has_restored_files {
        return None;
    }

    let lifetime = lifetime(disk, log_dir)?;
    let bytes = read_file(disk, &log_dir.join(INCARNATION), FILE_SIZE_MAX).ok()??;
    let incarnation: Value = serde_json::from_slice(&bytes).ok()?;
    let broker_epoch = incarnation.get("brokerEpoch")?.as_i64()?;
    let may_have_lost_writes = incarnation.get("mayHaveLostWrites").and_then(Value::as_bool).unwrap_or(true);

    if incarnation.get("lifetime")?.as_str()? != lifetime {
        return None;
    }
    Some(IncarnationFile { broker_epoch, may_have_lost_writes })
}

/// Records that this incarnation uses the log directory. The file is replaced atomically but not synced. May
/// block if the disk is busy.
pub fn write(disk: &dyn Disk, log_dir: &Path, incarnation: IncarnationFile) -> Result<(), StorageError> {
    // Without a lifetime, the next start could not prove anything, and must not find an older file.
    let Some(lifetime) = lifetime(disk, log_dir) else { return remove(disk, log_dir) };

    let content = json!({
        "version": 0,
        "brokerEpoch": incarnation.broker_epoch,
        "lifetime": lifetime,
        "mayHaveLostWrites": incarnation.may_have_lost_writes,
    });

    let temporary = log_dir.join(format!("{INCARNATION}{TEMPORARY_SUFFIX}"));
    disk.open(&temporary, OpenMode::Truncate)?
        .write_at(&[IoSlice::new(content.to_string().as_bytes())], 0)?;
    disk.rename(&temporary, &log_dir.join(INCARNATION))
}

/// Removes the incarnation file after possible data loss, so that the next incarnation does not claim to be
/// intact.
pub fn remove(disk: &dyn Disk, log_dir: &Path) -> Result<(), StorageError> {
    disk.remove_file(&log_dir.join(INCARNATION)).map(drop)
}

/// Returns a text that changes with a reboot, a remount, or a copy of the directory.
fn lifetime(disk: &dyn Disk, log_dir: &Path) -> Option<String> {
    let origin = disk.origin(&log_dir.join(LOCK)).map(|lock| (lock.inode, lock.created_ns, lock.changed_ns));
    let (inode, created_ns, changed_ns) = origin.unwrap_or_default();
    Some(format!("{} {inode} {} {changed_ns}", disk.lifetime(log_dir)?, created_ns.unwrap_or(0)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::io::posix::PosixDisk;
    use crate::io::simulated::{CrashMode, SimulatedDisk};
    use crate::layout::HIGH_WATERMARK_CHECKPOINT;

    const DIR: &str = "/data";

    const EXAMPLE: IncarnationFile = IncarnationFile { broker_epoch: 42, may_have_lost_writes: false };

    fn read_if_intact(disk: &dyn Disk, dir: &Path) -> Option<IncarnationFile> {
        super::read_if_intact(disk, dir, DirectoryOrigin::detect(disk, dir))
    }

    fn disk_with_file() -> SimulatedDisk {
        let disk = SimulatedDisk::new(0);
        disk.create_dir_all(Path::new(DIR)).unwrap();
        disk.sync_dir(Path::new("/")).unwrap();
        write(&disk, Path::new(DIR), EXAMPLE).unwrap();
        disk
    }

    #[test]
    fn file_is_valid_after_process_kill_but_not_after_power_loss() {
        let disk = disk_with_file();
        disk.crash(CrashMode::ProcessKill);
        assert_eq!(read_if_intact(&disk, Path::new(DIR)), Some(EXAMPLE));
        // A machine crash invalidates the file even if it was synced.
        disk.sync_all(Path::new(DIR)).unwrap();
        for crash_mode in [CrashMode::KeepPrefix, CrashMode::LoseUnsynced] {
            disk.crash(crash_mode);
            assert!(disk.exists(&Path::new(DIR).join(INCARNATION)).unwrap());
            assert_eq!(read_if_intact(&disk, Path::new(DIR)), None, "{crash_mode:?}");
        }
    }

    #[test]
    fn copy_of_a_directory_is_not_intact() {
        let disk = disk_with_file();
        drop(disk.lock(&Path::new(DIR).join(LOCK)).unwrap());
        write(&disk, Path::new(DIR), EXAMPLE).unwrap();
        assert_eq!(read_if_intact(&disk, Path::new(DIR)), Some(EXAMPLE));
        assert_eq!(read_if_intact(&disk.copy(Some(1)), Path::new(DIR)), None);
    }

    #[test]
    fn real_directory_with_a_restored_checkpoint_is_not_intact() {
        let dir = tempfile::tempdir().unwrap();
        write(&PosixDisk, dir.path(), EXAMPLE).unwrap();
        let checkpoint = dir.path().join(HIGH_WATERMARK_CHECKPOINT);
        drop(PosixDisk.open(&checkpoint, OpenMode::Create).unwrap());
        let before = read_if_intact(&PosixDisk, dir.path());
        PosixDisk.set_modified(&checkpoint, ottla_protocol::time::Timestamp(1000)).unwrap();
        let has_birth_time = PosixDisk.origin(&checkpoint).unwrap().created_ns.is_some();
        assert_eq!(read_if_intact(&PosixDisk, dir.path()), before.filter(|_| !has_birth_time));
    }

    #[test]
    fn removed_or_malformed_file_is_ignored() {
        let disk = disk_with_file();
        remove(&disk, Path::new(DIR)).unwrap();
        assert_eq!(read_if_intact(&disk, Path::new(DIR)), None);
        for content in ["", "{", "[]", r#"{"version":0,"brokerEpoch":42}"#, r#"{"lifetime":"0"}"#] {
            let disk = disk_with_file();
            disk.corrupt(&Path::new(DIR).join(INCARNATION), |bytes| *bytes = content.as_bytes().to_vec());
            assert_eq!(read_if_intact(&disk, Path::new(DIR)), None, "{content}");
        }
    }

    #[test]
    fn real_directory_keeps_lifetime_while_mounted() {
        let dir = tempfile::tempdir().unwrap();
        let lifetime = PosixDisk.lifetime(dir.path());
        assert_eq!(lifetime, PosixDisk.lifetime(dir.path()));
        write(&PosixDisk, dir.path(), EXAMPLE).unwrap();
        assert_eq!(read_if_intact(&PosixDisk, dir.path()), lifetime.map(|_| EXAMPLE));
    }
}
