//! The LZ4 frame format (v1), compatible with Kafka's `Lz4BlockOutputStream` and `Lz4BlockInputStream`.
//!
//! ```text
//! u32 magic | flags | block size code << 4 | [u64 content size] | header checksum
//! { u32 size (top bit: stored as it is) | block | [u32 block checksum] }* | u32 0 | [u32 content checksum]
//! ```
//!
//! This module parses the frame itself, because a library would size its buffers by the untrusted header
//! alone.

use super::{Compression, CompressionError, StepError};
use lz4_flex::block::{
    CompressTable, compress_into_with_table, decompress_into_with_dict, get_maximum_output_size,
};
use twox_hash::XxHash32;

const MAGIC: [u8; 4] = 0x184d_2204u32.to_le_bytes();
const FLAG_DICTIONARY: u8 = 0x01;
const FLAG_RESERVED: u8 = 0x02;
const FLAG_CONTENT_CHECKSUM: u8 = 0x04;
const FLAG_CONTENT_SIZE: u8 = 0x08;
const FLAG_BLOCK_CHECKSUM: u8 = 0x10;
const FLAG_INDEPENDENT: u8 = 0x20;
const VERSION_MASK: u8 = 0xc0;
const VERSION: u8 = 0x40;

const BLOCK_SIZE_CODE_64_KIB: u8 = 4;
const BLOCK_SIZE: usize = block_size(BLOCK_SIZE_CODE_64_KIB);
/// The bit in a block's size field that marks the block as uncompressed.
const STORED: u32 = 1 << 31;
/// Maximum distance of a match, in bytes.
const WINDOW_SIZE: usize = 64 << 10;
/// Maximum compression ratio of LZ4.
const RATIO_MAX: usize = 255;
/// Compression ratio for which the first attempt to decompress a block has room. Text has 3 to 6.
const FIRST_RATIO: usize = 8;
/// Maximum room of the first attempt, in bytes. Producers limit a batch to about this size by default.
const FIRST_ROOM_MAX: usize = 1 << 20;
/// Factor by which the room grows with each further attempt.
const ROOM_GROWTH: usize = 4;

/// Returns the maximum block size in bytes: the codes 4 to 7 mean 64 KiB, 256 KiB, 1 MiB and 4 MiB.
const fn block_size(code: u8) -> usize {
    1 << (2 * code + 8)
}

pub(super) fn compress(bytes: &[u8], out: &mut Vec<u8>) {
    let descriptor = [VERSION | FLAG_INDEPENDENT, BLOCK_SIZE_CODE_64_KIB << 4];
    out.extend_from_slice(&MAGIC);
    out.extend_from_slice(&descriptor);
    out.push(checksum_of(&descriptor));

    let mut table = CompressTable::default();
    for block in bytes.chunks(BLOCK_SIZE) {
        // The first four bytes are kept free for the block's size.
        let start = out.len();
        out.resize(start + 4 + get_maximum_output_size(block.len()), 0);
        let size = compress_into_with_table(block, &mut out[start + 4..], &mut table)
            .expect("buffer has the maximum compressed size");

        // A block that compression does not shrink is stored as it is.
        let word = if size < block.len() {
            out.truncate(start + 4 + size);
            u32::try_from(size).expect("the block size fits 32 bits")
        } else {
            out.truncate(start + 4);
            out.extend_from_slice(block);
            u32::try_from(block.len()).expect("the block size fits 32 bits") | STORED
        };
        out[start..start + 4].copy_from_slice(&word.to_le_bytes());
    }

    // A size of 0 ends the frame.
    out.extend_from_slice(&0u32.to_le_bytes());
}

/// The handling of the frame header's checksum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum HeaderChecksum {
    Checked,
    /// For magic 0, where clients computed the checksum over the wrong bytes.
    Ignored,
}

#[derive(Debug)]
pub(super) struct Lz4Reader<'a> {
    input: &'a [u8],
    flags: u8,
    block_size_max: usize,
    /// The most recent output (64 KiB or more of it). Kept only if blocks are linked.
    window: Vec<u8>,
    ended: bool,
}

impl<'a> Lz4Reader<'a> {
    pub(super) fn new(bytes: &'a [u8], header_checksum: HeaderChecksum) -> Result<Self, CompressionError> {
        const TRUNCATED: CompressionError = corrupt("truncated header");
        let rest = bytes.strip_prefix(&MAGIC).ok_or(corrupt("invalid magic number"))?;
        let &[flags, size, ..] = rest else { return Err(TRUNCATED) };
        if flags & VERSION_MASK != VERSION || flags & (FLAG_RESERVED | FLAG_DICTIONARY) != 0 {
            return Err(unsupported("unsupported frame flag"));
        }

        let code = size >> 4;
        if size & 0x0f != 0 || !(4..=7).contains(&code) {
            return Err(unsupported("invalid maximum block size"));
        }

        // The descriptor consists of those two bytes and, optionally, the content size in eight more.
        let descriptor_size = if flags & FLAG_CONTENT_SIZE == 0 { 2 } else { 10 };
        let (descriptor, rest) = rest.split_at_checked(descriptor_size).ok_or(TRUNCATED)?;
        let (&checksum, input) = rest.split_first().ok_or(TRUNCATED)?;
        if header_checksum == HeaderChecksum::Checked && checksum != checksum_of(descriptor) {
            return Err(corrupt("header checksum mismatch"));
        }

        Ok(Self { input, flags, block_size_max: block_size(code), window: Vec::new(), ended: false })
    }

    pub(super) fn read_onto(&mut self, out: &mut Vec<u8>, remaining: usize) -> Result<(), StepError> {
        let start = out.len();
        while !self.ended && out.len() == start {
            self.read_block(out, remaining)?;
        }
        Ok(())
    }

    /// Appends the content of the next block to `out`, or sets `ended` at the end mark. `remaining` is the
    /// number of bytes that the caller still accepts.
    fn read_block(&mut self, out: &mut Vec<u8>, remaining: usize) -> Result<(), StepError> {
        let word = u32::from_le_bytes(*self.take::<4>()?);
        let size = (word & !STORED) as usize;
        if size == 0 {
            // As in Kafka, the content checksum and any bytes after the frame are ignored: the batch CRC
            // already covers them.
            if self.flags & FLAG_CONTENT_CHECKSUM != 0 {
                self.take::<4>()?;
            }
            self.ended = true;
            return Ok(());
        }

        if size > self.block_size_max {
            return Err(corrupt("a block is larger than the frame allows").into());
        }
        let (block, rest) = self.input.split_at_checked(size).ok_or(corrupt("truncated block"))?;
        self.input = rest;
        if self.flags & FLAG_BLOCK_CHECKSUM != 0 && u32::from_le_bytes(*self.take::<4>()?) != xxh32(block) {
            return Err(corrupt("block checksum mismatch").into());
        }

        let start = out.len();
        if word & STORED != 0 {
            if size > remaining {
                return Err(StepError::LimitExceeded);
            }
            out.extend_from_slice(block);
        } else {
            self.decompress_block(block, out, remaining)?;
        }

        // A linked block may refer to the content of earlier ones, which the caller may remove from `out`.
        if self.flags & FLAG_INDEPENDENT == 0 {
            self.keep_window(start, out);
        }
        Ok(())
    }

    /// Appends the content of a compressed block to `out`.
    ///
    /// A block does not declare the size of its content, and the decoder needs zeroed room for all of it. The
    /// frame's maximum is no estimate: Go's library declares 4 MiB for every batch. So the room starts at a
    /// multiple of the compressed size, and grows until the content fits.
    fn decompress_block(&self, block: &[u8], out: &mut Vec<u8>, remaining: usize) -> Result<(), StepError> {
        let start = out.len();
        let size_max = self.block_size_max.min(block.len() * RATIO_MAX);
        let room_max = size_max.min(remaining);
        let mut room = (block.len() * FIRST_RATIO).min(FIRST_ROOM_MAX).min(room_max);

        loop {
            out.resize(start + room, 0);
            if let Some(size) = self.decode(block, &mut out[start..]) {
                out.truncate(start + size);
                return Ok(());
            }

            // The C library has one error for an invalid block and for too little room. So the block is
            // certainly invalid only if it has failed with all the room that a valid block can need.
            if room < room_max {
                room = (room * ROOM_GROWTH).min(room_max);
            } else if remaining < size_max {
                return Err(StepError::LimitExceeded);
            } else {
                return Err(corrupt("invalid block").into());
            }
        }
    }

    /// Decodes a block into `room`, and returns the size of its content. Returns `None` if the block is
    /// invalid, or its content does not fit.
    fn decode(&self, block: &[u8], room: &mut [u8]) -> Option<usize> {
        // The binding of the C library cannot continue a window. No producer may send linked blocks.
        if !self.window.is_empty() {
            return decompress_into_with_dict(block, room, &self.window).ok();
        }

        // Java's and librdkafka's consumers use this library. Other decoders accept blocks that it rejects.
        let room_size = i32::try_from(room.len()).ok()?;
        ::lz4::block::decompress_to_buffer(block, Some(room_size), room).ok()
    }

    /// Adds the content of the last block, which is `out[start..]`, to the window.
    fn keep_window(&mut self, start: usize, out: &[u8]) {
        self.window.extend_from_slice(&out[start.max(out.len().saturating_sub(WINDOW_SIZE))..]);
        // Trim only occasionally, so that a frame of 100,000 tiny blocks does not move 64 KiB for each one.
        if self.window.len() > 2 * WINDOW_SIZE {
            let surplus = self.window.len() - WINDOW_SIZE;
            self.window.drain(..surplus);
        }
    }

    fn take<const N: usize>(&mut self) -> Result<&'a [u8; N], CompressionError> {
        let (taken, rest) = self.input.split_first_chunk::<N>().ok_or(corrupt("truncated frame"))?;
        self.input = rest;
        Ok(taken)
    }
}

/// Returns the xxHash32 (seed 0) that protects the frame header and, optionally, each block.
fn xxh32(bytes: &[u8]) -> u32 {
    XxHash32::oneshot(0, bytes)
}

fn checksum_of(descriptor: &[u8]) -> u8 {
    (xxh32(descriptor) >> 8) as u8
}

const fn corrupt(reason: &'static str) -> CompressionError {
    CompressionError::Corrupt { compression: Compression::Lz4, reason }
}

const fn unsupported(reason: &'static str) -> CompressionError {
    CompressionError::Unsupported { compression: Compression::Lz4, reason }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::compression::decompress;

    /// Builds a frame from flags, a block size code and raw block bytes.
    fn frame(flags: u8, code: u8, blocks: &[u8]) -> Vec<u8> {
        let descriptor = [flags, code << 4];
        [&MAGIC[..], &descriptor, &[checksum_of(&descriptor)], blocks].concat()
    }

    fn read(frame: &[u8]) -> Result<Vec<u8>, CompressionError> {
        decompress(Compression::Lz4, frame, 8 << 20)
    }

    const INDEPENDENT: u8 = VERSION | FLAG_INDEPENDENT;
    const STORED_ABC: [u8; 7] = [3, 0, 0, 0x80, b'a', b'b', b'c'];
    const END: [u8; 4] = [0; 4];

    #[test]
    fn frame_header_matches_kafka() {
        assert_eq!(compress_all(b""), [0x04, 0x22, 0x4d, 0x18, 0x60, 0x40, 0x82, 0, 0, 0, 0]);
        assert_eq!(read(&frame(INDEPENDENT, 4, &[&STORED_ABC[..], &END].concat())), Ok(b"abc".to_vec()));
    }

    #[test]
    fn xxh32_matches_reference_hashes() {
        for (text, hash) in [
            ("", 0x02cc_5d05),
            ("a", 0x550d_7456),
            ("abc", 0x32d1_53ff),
            ("abcdefghijklmnopqrstuvwxyz", 0x63a1_4d5f),
        ] {
            assert_eq!(xxh32(text.as_bytes()), hash, "{text}");
        }
    }

    fn compress_all(bytes: &[u8]) -> Vec<u8> {
        let mut out = Vec::new();
        compress(bytes, &mut out);
        out
    }

    #[test]
    fn unsupported_flags_and_block_sizes_are_rejected() {
        let blocks = [&STORED_ABC[..], &END].concat();
        for flags in [0x20, 0xa0, INDEPENDENT | FLAG_DICTIONARY, INDEPENDENT | FLAG_RESERVED] {
            assert_eq!(read(&frame(flags, 4, &blocks)), Err(unsupported("unsupported frame flag")));
        }
        for code in [0, 3, 8, 15] {
            assert_eq!(
                read(&frame(INDEPENDENT, code, &blocks)),
                Err(unsupported("invalid maximum block size"))
            );
        }
        let mut flipped = frame(INDEPENDENT, 4, &blocks);
        flipped[6] ^= 1;
        assert_eq!(read(&flipped), Err(corrupt("header checksum mismatch")));
    }

    #[test]
    fn block_sizes_are_checked_against_frame_and_bytes() {
        let size = |size: u32| frame(INDEPENDENT, 4, &size.to_le_bytes());
        assert_eq!(
            read(&size(BLOCK_SIZE as u32 + 1)),
            Err(corrupt("a block is larger than the frame allows"))
        );
        assert_eq!(read(&size(u32::MAX)), Err(corrupt("a block is larger than the frame allows")));
        assert_eq!(read(&size(BLOCK_SIZE as u32)), Err(corrupt("truncated block")));
        assert_eq!(read(&frame(INDEPENDENT, 4, &STORED_ABC)), Err(corrupt("truncated frame")));
    }

    /// Builds a frame as Go's library does: it declares blocks of 4 MiB, and has `content` in one of them.
    fn frame_with_large_blocks(content: &[u8]) -> Vec<u8> {
        let mut block = vec![0; get_maximum_output_size(content.len())];
        let size = lz4_flex::block::compress_into(content, &mut block).unwrap();
        frame(INDEPENDENT, 7, &[&(size as u32).to_le_bytes(), &block[..size], &END].concat())
    }

    #[test]
    fn room_for_block_depends_on_its_content() {
        // A number is repeated to give ratios from 1 to almost 255.
        for repeat_count in [1, 4, 16, 64, 256, 100_000] {
            for size in [1, 600, 16_000, 300_000] {
                let number = |index: usize| (index / repeat_count).wrapping_mul(2_654_435_761) as u32;
                let content: Vec<u8> =
                    (0..).flat_map(|index| number(index).to_le_bytes()).take(size).collect();

                let bytes = frame_with_large_blocks(&content);
                let mut reader = Lz4Reader::new(&bytes, HeaderChecksum::Checked).unwrap();
                let mut out = Vec::new();
                reader.read_onto(&mut out, 8 << 20).unwrap();

                assert_eq!(out, content);
                assert!(out.capacity() <= 10 * size + 16, "{} for {size} bytes", out.capacity());
            }
        }
    }

    #[test]
    fn content_is_limited_by_frame_and_by_caller() {
        let largest = vec![7; block_size(7)];
        let bytes = frame_with_large_blocks(&largest);
        assert_eq!(decompress(Compression::Lz4, &bytes, largest.len()).as_ref(), Ok(&largest));

        let limit = largest.len() - 1;
        assert_eq!(
            decompress(Compression::Lz4, &bytes, limit),
            Err(CompressionError::LimitExceeded { limit })
        );

        let too_large = frame_with_large_blocks(&vec![7; block_size(7) + 1]);
        assert_eq!(read(&too_large), Err(corrupt("invalid block")));
    }

    #[test]
    fn block_must_end_with_five_literals() {
        // One literal, a match that repeats it 20 times, and the last literals.
        let block_with = |last: &[u8]| [&[0x1f, b'a', 1, 0, 1, (last.len() as u8) << 4], last].concat();
        let read_block = |block: Vec<u8>| {
            read(&frame(INDEPENDENT, 4, &[&(block.len() as u32).to_le_bytes(), &block[..], &END].concat()))
        };

        assert_eq!(read_block(block_with(b"aaaaa")), Ok(vec![b'a'; 26]));
        assert_eq!(read_block(block_with(b"")), Err(corrupt("invalid block")));
    }

    #[test]
    fn matches_reach_previous_block_only_if_blocks_are_linked() {
        // The second block copies four bytes from a distance of eight, and ends with literals.
        let first = [8, 0, 0, 0x80, b'0', b'1', b'2', b'3', b'4', b'5', b'6', b'7'];
        let second = [9, 0, 0, 0, 0x00, 8, 0, 0x50, b'v', b'w', b'x', b'y', b'z'];
        let blocks = [&first[..], &second, &END].concat();
        assert_eq!(read(&frame(VERSION, 4, &blocks)), Ok(b"012345670123vwxyz".to_vec()));
        assert_eq!(read(&frame(INDEPENDENT, 4, &blocks)), Err(corrupt("invalid block")));
    }
}
