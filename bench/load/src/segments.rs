//! Writes a log of many small segments in Kafka's format. A broker would sync each segment that it rolls, and
//! take minutes.

use std::fs;
use std::path::Path;

use crate::Outcome;
use crate::arguments::Arguments;
use crate::wire;

/// Number of batches in a segment. Each has one record.
pub const BATCHES_PER_SEGMENT: i64 = 8;
/// Size of a record's value, in bytes.
const VALUE_SIZE: usize = 100;

/// Replaces the only segment in a partition directory of a stopped broker with `--segments` segments. The
/// record at offset `n` has the timestamp `--first-timestamp` + `n`.
pub fn fill(arguments: &Arguments) -> Outcome {
    let dir = Path::new(arguments.text("dir")?);
    let count: i64 = arguments.number("segments")?;
    let first_timestamp: i64 = arguments.number("first-timestamp")?;
    let path = |offset: i64, suffix: &str| dir.join(format!("{offset:020}.{suffix}"));
    let mut batch = wire::batch(1, VALUE_SIZE);
    // The leader epoch, which a producer leaves at -1.
    batch[12..16].fill(0);
    for base_offset in (0..count).map(|index| index * BATCHES_PER_SEGMENT) {
        let mut log = Vec::new();
        let mut offsets = Vec::new();
        let mut times = Vec::new();
        for relative in 0..BATCHES_PER_SEGMENT {
            let offset = base_offset + relative;
            // Index all batches but the first, as a broker does if they exceed `index.interval.bytes`.
            if relative > 0 {
                offsets.extend((relative as i32).to_be_bytes());
                offsets.extend((log.len() as i32).to_be_bytes());
                times.extend((first_timestamp + offset).to_be_bytes());
                times.extend((relative as i32).to_be_bytes());
            }
            batch[..8].copy_from_slice(&offset.to_be_bytes());
            wire::set_timestamp(&mut batch, first_timestamp + offset);
            log.extend_from_slice(&batch);
        }
        fs::write(path(base_offset, "log"), log)?;
        fs::write(path(base_offset, "index"), offsets)?;
        fs::write(path(base_offset, "timeindex"), times)?;
        // The producer snapshots are all equal, and links to one file are much quicker to delete.
        let next = path(base_offset + BATCHES_PER_SEGMENT, "snapshot");
        if fs::hard_link(path(base_offset, "snapshot"), &next).is_err() {
            fs::write(next, empty_snapshot())?;
        }
    }
    fs::write(dir.join("leader-epoch-checkpoint"), "0\n1\n0 0\n")?;
    Ok("{}".to_owned())
}

/// Returns a producer snapshot without producers: its version, its CRC and a count of 0.
fn empty_snapshot() -> Vec<u8> {
    let count = 0_i32.to_be_bytes();
    [&1_i16.to_be_bytes()[..], &crc32c::crc32c(&count).to_be_bytes(), &count].concat()
}
