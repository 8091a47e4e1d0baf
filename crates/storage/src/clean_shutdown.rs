//! The clean shutdown marker. It is written once every log in a log directory is closed and synced, and
//! removed at startup.
//!
//! Source: KIP-966; Kafka `CleanShutdownFileHandler`.

use std::path::Path;

use crate::error::StorageError;
use crate::io::{Disk, read_file, replace_file};
use crate::layout::CLEAN_SHUTDOWN;

const FILE_SIZE_MAX: u64 = 64 << 10;

/// A clean shutdown marker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CleanShutdown {
    /// The broker epoch at shutdown, or `None` if the marker existed but could not be parsed.
    pub broker_epoch: Option<i64>,
}

/// Durably removes the marker of a log directory and returns its content, or `None` if there was no marker.
/// Blocks on disk I/O.
pub fn take(disk: &dyn Disk, log_dir: &Path) -> Result<Option<CleanShutdown>, StorageError> {
    let path = log_dir.join(CLEAN_SHUTDOWN);
    let broker_epoch = match read_file(disk, &path, FILE_SIZE_MAX) {
        Ok(None) => return Ok(None),
        Ok(Some(bytes)) => parse(&bytes),
        // An oversized marker still indicates a clean shutdown.
        Err(error) if error.is_corruption() => None,
        Err(error) => return Err(error),
    };

    // The removal must be durable before any log changes. Otherwise a crash could bring the marker back, and
    // the next start would take that crash for a clean shutdown.
    disk.remove_file(&path)?;
    disk.sync_dir(log_dir)?;
    Ok(Some(CleanShutdown { broker_epoch }))
}

/// Writes the marker. Every log in the directory must be closed and synced. Blocks on disk I/O.
pub fn write(disk: &dyn Disk, log_dir: &Path, broker_epoch: i64) -> Result<(), StorageError> {
    let text = format!(r#"{{"version":0,"brokerEpoch":{broker_epoch}}}"#);
    replace_file(disk, &log_dir.join(CLEAN_SHUTDOWN), text.as_bytes())
}

fn parse(bytes: &[u8]) -> Option<i64> {
    serde_json::from_slice::<serde_json::Value>(bytes).ok()?.get("brokerEpoch")?.as_i64()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::io::simulated::{CrashMode, SimulatedDisk};

    #[test]
    fn marker_matches_kafka_format_and_is_consumed_once() {
        let disk = SimulatedDisk::new(0);
        disk.create_dir_all(Path::new("/data")).unwrap();
        disk.sync_dir(Path::new("/")).unwrap();
        assert_eq!(take(&disk, Path::new("/data")).unwrap(), None);
        write(&disk, Path::new("/data"), 42).unwrap();
        let path = Path::new("/data/.kafka_cleanshutdown");
        assert_eq!(disk.contents(path).as_deref(), Some(&br#"{"version":0,"brokerEpoch":42}"#[..]));
        let marker = CleanShutdown { broker_epoch: Some(42) };
        assert_eq!(take(&disk, Path::new("/data")).unwrap(), Some(marker));
        disk.crash(CrashMode::LoseUnsynced);
        assert_eq!(take(&disk, Path::new("/data")).unwrap(), None);
    }

    #[test]
    fn unreadable_marker_still_indicates_clean_shutdown() {
        for content in [&b""[..], b"{", b"[]", br#"{"version":0}"#, br#"{"version":0,"brokerEpoch":null}"#] {
            let disk = SimulatedDisk::new(0);
            write(&disk, Path::new("/"), 42).unwrap();
            disk.corrupt(Path::new("/.kafka_cleanshutdown"), |bytes| *bytes = content.to_vec());
            let marker = take(&disk, Path::new("/")).unwrap();
            assert_eq!(marker, Some(CleanShutdown { broker_epoch: None }), "{}", content.escape_ascii());
        }
    }
}
