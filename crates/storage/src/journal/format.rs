//! The bytes of a journal file. Integers are big-endian.
//!
//! ```text
//! file    commit*  then zeros, or the commits of the file's previous use
//! commit  salt:u64  crc:u32  previous_salt:u64  previous_size:u64  size:u32  entry*  zeros up to 4096 × n
//! entry   name_size:u8  name  topic_id:16  from:i64  end:i64  previous_epoch:i32  begins_segment:u8
//!         size:u32  batch*
//! ```
//!
//! The salt is random for each use of a file, and is part of its name. It distinguishes a commit from those
//! of the previous use, and from bytes that a client has put into a record to look like one. The CRC-32C
//! covers everything after it. `previous_salt` and `previous_size` identify the file that the process had
//! filled before, or are 0.

use ottla_protocol::record::checksum::{crc32c, crc32c_append};
use ottla_protocol::types::{LeaderEpoch, Offset, TopicId, Uuid};

/// Alignment of commits in bytes. A commit never rewrites a page that holds an earlier one, so a torn write
/// cannot corrupt that, and the kernel never has to read a page in order to write it.
pub(super) const BLOCK_SIZE: usize = 4096;

/// Size of a commit's header in bytes.
pub(super) const COMMIT_HEADER_SIZE: usize = 32;

/// The file that precedes another. All its commits were synced before the other's first one was written.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Predecessor {
    pub salt: u64,
    /// Size of its commits in bytes.
    pub size: u64,
}

/// The description of the batches that one commit holds for one log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Entry {
    /// [`TopicId::ZERO`] if the log has none.
    pub topic_id: TopicId,
    /// The log end offset before the batches were appended.
    pub from: Offset,
    /// The log end offset afterwards.
    pub end: Offset,
    /// Leader epoch of the record before `from`, or [`LeaderEpoch::UNKNOWN`].
    pub previous_epoch: LeaderEpoch,
    /// Whether the first batch is also the first of its segment.
    pub begins_segment: bool,
}

impl Entry {
    /// Size in bytes of an entry without its name and its batches.
    pub(crate) const OVERHEAD: usize = 1 + 16 + 8 + 8 + 4 + 1 + 4;

    /// Appends the entry up to its batches, which have `size` bytes. `name` is a directory name, and so has
    /// at most 255 bytes.
    pub(crate) fn encode(&self, name: &str, size: u32, out: &mut Vec<u8>) {
        out.push(u8::try_from(name.len()).expect("a directory name has at most 255 bytes"));
        out.extend_from_slice(name.as_bytes());
        out.extend_from_slice(&self.topic_id.0.0);
        out.extend_from_slice(&self.from.0.to_be_bytes());
        out.extend_from_slice(&self.end.0.to_be_bytes());
        out.extend_from_slice(&self.previous_epoch.0.to_be_bytes());
        out.push(self.begins_segment.into());
        out.extend_from_slice(&size.to_be_bytes());
    }

    /// Takes the first entry from `bytes`, with its name and its batches. Returns `None` if it is malformed.
    pub(super) fn decode<'a>(bytes: &mut &'a [u8]) -> Option<(&'a str, Self, &'a [u8])> {
        let [name_size] = take(bytes)?;
        let name = std::str::from_utf8(bytes.split_off(..usize::from(name_size))?).ok()?;
        let entry = Self {
            topic_id: TopicId(Uuid(take(bytes)?)),
            from: Offset(i64::from_be_bytes(take(bytes)?)),
            end: Offset(i64::from_be_bytes(take(bytes)?)),
            previous_epoch: LeaderEpoch(i32::from_be_bytes(take(bytes)?)),
            begins_segment: take(bytes)? != [0],
        };
        let size = u32::from_be_bytes(take(bytes)?);
        Some((name, entry, bytes.split_off(..size as usize)?))
    }
}

/// Returns the header of a commit whose entries are the concatenation of `parts`.
pub(super) fn commit_header(salt: u64, previous: Predecessor, parts: &[Vec<u8>]) -> [u8; COMMIT_HEADER_SIZE] {
    let size = u32::try_from(parts.iter().map(Vec::len).sum::<usize>()).expect("a commit is below 4 GiB");
    let mut header = [0; COMMIT_HEADER_SIZE];
    header[..8].copy_from_slice(&salt.to_be_bytes());
    header[12..20].copy_from_slice(&previous.salt.to_be_bytes());
    header[20..28].copy_from_slice(&previous.size.to_be_bytes());
    header[28..].copy_from_slice(&size.to_be_bytes());

    // The CRC covers the rest of the header and the entries.
    let crc = parts.iter().fold(crc32c(&header[12..]), |crc, part| crc32c_append(crc, part));
    header[8..12].copy_from_slice(&crc.to_be_bytes());
    header
}

/// Returns the predecessor and the entries of the commit that `bytes` begin with, or `None` if there is no
/// valid one.
pub(super) fn parse_commit(salt: u64, mut bytes: &[u8]) -> Option<(Predecessor, &[u8])> {
    if u64::from_be_bytes(take(&mut bytes)?) != salt {
        return None;
    }

    let crc = u32::from_be_bytes(take(&mut bytes)?);
    let covered = bytes;
    let previous_salt = u64::from_be_bytes(take(&mut bytes)?);
    let previous_size = u64::from_be_bytes(take(&mut bytes)?);
    let size = u32::from_be_bytes(take(&mut bytes)?) as usize;
    let entries = bytes.get(..size)?;

    let rest_of_header_size = covered.len() - bytes.len();
    if crc32c(&covered[..rest_of_header_size + size]) != crc {
        return None;
    }
    Some((Predecessor { salt: previous_salt, size: previous_size }, entries))
}

/// Returns the number of bytes that a commit with `entries_size` bytes of entries takes in the file.
pub(super) const fn commit_size(entries_size: usize) -> usize {
    (COMMIT_HEADER_SIZE + entries_size).next_multiple_of(BLOCK_SIZE)
}

fn take<const N: usize>(bytes: &mut &[u8]) -> Option<[u8; N]> {
    bytes.split_off(..N)?.try_into().ok()
}
