//! The file with which a shard's scrubber continues after a restart (docs/design/recovery.md#scrubber).
//!
//! It has one line of words, the first of which is the checksum of the others. It is overwritten in place and
//! never synced, because its loss only makes a pass begin again.

use std::io::IoSlice;
use std::path::{Path, PathBuf};
use std::str::{FromStr, Split};
use std::sync::Arc;
use std::time::Duration;

use ottla_protocol::record::checksum::crc32c;
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::Offset;

use crate::io::{Disk, OpenMode, StorageError, read_file};
use crate::layout::SCRUB_PROGRESS_PREFIX;

/// Maximum size of the file in bytes.
const FILE_SIZE_MAX: u64 = 4096;

/// The passes of one shard's scrubber. A *pass* reads each log of the shard once.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ScrubProgress {
    /// The last pass that has ended.
    pub last: Option<Pass>,
    /// The pass in progress, and the position at which it continues.
    pub current: Option<(Pass, PassPosition)>,
}

/// The totals of a pass.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pass {
    /// The time of its start.
    pub started_at: Timestamp,
    /// The time that it has taken, without that in which the broker or the scrubber was off.
    pub duration: Duration,
    /// Bytes of the batches that were found intact.
    pub verified_size: u64,
    /// Number of logs that were left out, because they were offline or their disk was stalled.
    pub skipped_count: u64,
    /// Number of segments that the disk failed to read.
    pub failed_count: u64,
}

/// A position in a pass, which visits the logs by topic name and partition index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PassPosition {
    /// The topic's name, which is empty at the start of a pass.
    pub topic: Arc<str>,
    /// The partition's index.
    pub partition: i32,
    /// An offset in the segment that is next.
    pub offset: Offset,
}

/// The file of one shard.
#[derive(Debug)]
pub struct ProgressFile {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    shard_count: u16,
}

impl ProgressFile {
    /// Names the file in the log directory `dir` for the shard with this index.
    #[must_use]
    pub fn new(disk: Arc<dyn Disk>, dir: &Path, shard: u16, shard_count: u16) -> Self {
        Self { disk, path: dir.join(format!("{SCRUB_PROGRESS_PREFIX}{shard}")), shard_count }
    }

    /// Returns the file's path.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Reads the file. Returns `None` if it is missing or unreadable, or was written for another number of
    /// shards, with which the shard had other logs. Blocks on disk I/O.
    #[must_use]
    pub fn read(&self) -> Option<ScrubProgress> {
        let bytes = read_file(&*self.disk, &self.path, FILE_SIZE_MAX).ok()??;
        let line = bytes.split(|byte| *byte == b'\n').next()?;
        let (checksum, text) = str::from_utf8(line).ok()?.split_once(' ')?;
        if checksum.parse() != Ok(crc32c(text.as_bytes())) {
            return None;
        }

        let mut words = Words(text.split(' '));
        if words.parse::<u16>()? != self.shard_count {
            return None;
        }

        let mut progress = ScrubProgress::default();
        while let Some(label) = words.0.next() {
            match label {
                "last" => progress.last = Some(words.pass()?),
                "current" => progress.current = Some((words.pass()?, words.position()?)),
                _ => return None,
            }
        }
        Some(progress)
    }

    /// Writes the file, without a sync. Blocks on disk I/O.
    ///
    /// Errors: the disk fails or is full.
    pub fn write(&self, progress: &ScrubProgress) -> Result<(), StorageError> {
        let mut parts = vec![self.shard_count.to_string()];
        if let Some(pass) = &progress.last {
            parts.push(format!("last {}", encode(pass)));
        }
        if let Some((pass, PassPosition { topic, partition, offset })) = &progress.current {
            parts.push(format!("current {} {topic} {partition} {offset}", encode(pass)));
        }
        let text = parts.join(" ");
        let line = format!("{} {text}\n", crc32c(text.as_bytes()));

        let file = self.disk.open(&self.path, OpenMode::Create)?;
        file.write_at(&[IoSlice::new(line.as_bytes())], 0)?;
        file.set_len(line.len() as u64)
    }
}

fn encode(pass: &Pass) -> String {
    let Pass { started_at, duration, verified_size, skipped_count, failed_count } = pass;
    format!("{started_at} {} {verified_size} {skipped_count} {failed_count}", duration.as_millis())
}

/// The remaining words of the line.
struct Words<'a>(Split<'a, char>);

impl Words<'_> {
    fn parse<T: FromStr>(&mut self) -> Option<T> {
        self.0.next()?.parse().ok()
    }

    fn pass(&mut self) -> Option<Pass> {
        Some(Pass {
            started_at: Timestamp(self.parse()?),
            duration: Duration::from_millis(self.parse()?),
            verified_size: self.parse()?,
            skipped_count: self.parse()?,
            failed_count: self.parse()?,
        })
    }

    fn position(&mut self) -> Option<PassPosition> {
        Some(PassPosition {
            topic: self.0.next()?.into(),
            partition: self.parse()?,
            offset: Offset(self.parse()?),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::io::simulated::SimulatedDisk;

    #[test]
    fn progress_is_read_back_unless_it_is_corrupt_or_for_other_shards() {
        let disk = SimulatedDisk::new(1);
        let dir = Path::new("/data");
        disk.create_dir_all(dir).unwrap();
        let file = ProgressFile::new(disk.shared(), dir, 0, 2);
        assert_eq!(file.read(), None);

        let duration = Duration::from_secs(2);
        let pass =
            Pass { started_at: Timestamp(1), duration, verified_size: 3, skipped_count: 4, failed_count: 5 };
        let at =
            |topic: &str| Some((pass, PassPosition { topic: topic.into(), partition: 6, offset: Offset(7) }));
        for (last, current) in [(Some(pass), at("last")), (None, at("")), (Some(pass), None)] {
            let progress = ScrubProgress { last, current };
            file.write(&progress).unwrap();
            assert_eq!(file.read(), Some(progress));
        }

        assert_eq!(ProgressFile::new(disk.shared(), dir, 0, 3).read(), None);
        disk.corrupt(file.path(), |bytes| *bytes.iter_mut().nth_back(1).unwrap() ^= 1);
        assert_eq!(file.read(), None);
    }
}
