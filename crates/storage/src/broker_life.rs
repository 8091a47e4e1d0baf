//! What lets a killed broker say that it still has everything: the epoch of its last life, and the time since which nothing can have
//! got lost.
//!
//! A controller takes a broker that did not stop cleanly for one that has lost records, and strikes it from the replicas that may lead
//! (KIP-966). But what a process has written outlives it in the page cache: only its machine can lose it, or a disk that fails. So the
//! broker leaves its epoch in every log directory with the name of the [`Disk::lifetime`] in which it lives. If that is still the same at
//! the next start, the next registration names the epoch, as after a clean stop. The file need not be synced: if it is lost, so may
//! be others.
//!
//! Apache Kafka takes no notice of the file, and gives its brokers epochs of their own: what it has done since is not vouched for.

use std::io::IoSlice;
use std::path::Path;

use ottla_protocol::types::Uuid;
use serde_json::{Value, json};

use crate::error::StorageError;
use crate::io::{Disk, OpenMode, read_file};
use crate::layout::{BROKER_LIFE, TEMPORARY_SUFFIX};

const FILE_SIZE_MAX: u64 = 64 << 10;

/// The broker that used a log directory last.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BrokerLife {
    /// Its epoch.
    pub broker_epoch: i64,
    /// Incarnation id of a process that has started since. It may have registered, but has not opened a log.
    pub successor: Option<Uuid>,
}

/// Who used the log directory last, if nothing that it wrote can have got lost since. Waits for the disk.
pub fn intact(disk: &dyn Disk, log_dir: &Path) -> Option<BrokerLife> {
    let lifetime = disk.lifetime(log_dir)?;
    let bytes = read_file(disk, &log_dir.join(BROKER_LIFE), FILE_SIZE_MAX).ok()??;
    let life: Value = serde_json::from_slice(&bytes).ok()?;
    let broker_epoch = life.get("brokerEpoch")?.as_i64()?;
    let successor = life.get("successor").and_then(|id| id.as_str()?.parse().ok());
    (life.get("lifetime")?.as_str()? == lifetime).then_some(BrokerLife { broker_epoch, successor })
}

/// Says that this broker uses the log directory. A kill leaves this or what was said before. Waits for the disk if it is busy.
pub fn note(disk: &dyn Disk, log_dir: &Path, life: BrokerLife) -> Result<(), StorageError> {
    let Some(lifetime) = disk.lifetime(log_dir) else { return forget(disk, log_dir) };
    let successor = life.successor.map(|id| id.to_string());
    let life = json!({ "version": 0, "brokerEpoch": life.broker_epoch, "lifetime": lifetime, "successor": successor });
    let temporary = log_dir.join(format!("{BROKER_LIFE}{TEMPORARY_SUFFIX}"));
    disk.open(&temporary, OpenMode::Truncate)?.write_at(&[IoSlice::new(life.to_string().as_bytes())], 0)?;
    disk.rename(&temporary, &log_dir.join(BROKER_LIFE))
}

/// Something may have got lost: the next life of the broker must not say otherwise.
pub fn forget(disk: &dyn Disk, log_dir: &Path) -> Result<(), StorageError> {
    disk.remove_file(&log_dir.join(BROKER_LIFE)).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::io::posix::PosixDisk;
    use crate::io::simulated::{SimulatedDisk, Survival};

    const DIR: &str = "/data";

    const LIFE: BrokerLife = BrokerLife { broker_epoch: 42, successor: Some(Uuid([7; 16])) };

    fn noted() -> SimulatedDisk {
        let disk = SimulatedDisk::new(0);
        disk.create_dir_all(Path::new(DIR)).unwrap();
        disk.sync_dir(Path::new("/")).unwrap();
        note(&disk, Path::new(DIR), LIFE).unwrap();
        disk
    }

    #[test]
    fn a_killed_broker_has_everything_and_a_lost_machine_has_not() {
        let disk = noted();
        disk.crash(Survival::Everything);
        assert_eq!(intact(&disk, Path::new(DIR)), Some(LIFE));
        // Even if the file has reached the disk.
        disk.sync_all(Path::new(DIR)).unwrap();
        for survival in [Survival::Prefix, Survival::Nothing] {
            disk.crash(survival);
            assert!(disk.exists(&Path::new(DIR).join(BROKER_LIFE)).unwrap());
            assert_eq!(intact(&disk, Path::new(DIR)), None, "{survival:?}");
        }
    }

    #[test]
    fn a_directory_that_failed_or_is_unreadable_vouches_for_nothing() {
        let disk = noted();
        forget(&disk, Path::new(DIR)).unwrap();
        assert_eq!(intact(&disk, Path::new(DIR)), None);
        for content in ["", "{", "[]", r#"{"version":0,"brokerEpoch":42}"#, r#"{"lifetime":"0"}"#] {
            let disk = noted();
            disk.corrupt(&Path::new(DIR).join(BROKER_LIFE), |bytes| *bytes = content.as_bytes().to_vec());
            assert_eq!(intact(&disk, Path::new(DIR)), None, "{content}");
        }
    }

    #[test]
    fn a_real_directory_has_one_lifetime_as_long_as_it_is_mounted() {
        let dir = tempfile::tempdir().unwrap();
        let lifetime = PosixDisk.lifetime(dir.path());
        assert_eq!(lifetime, PosixDisk.lifetime(dir.path()));
        note(&PosixDisk, dir.path(), LIFE).unwrap();
        assert_eq!(intact(&PosixDisk, dir.path()), lifetime.map(|_| LIFE));
    }
}
