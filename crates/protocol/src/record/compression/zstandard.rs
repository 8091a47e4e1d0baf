//! Zstandard: a sequence of plain frames.
//!
//! A decoder allocates the window size that the frame header declares, up to 128 MiB. The Java producer
//! declares that much at its highest levels, however small the input. A match cannot reach before the start
//! of the output, so a window is useless beyond the output limit, and beyond what the frame's blocks can
//! hold. The header is therefore passed to the decoder with the window reduced to the smaller of these.

mod context;

use super::{CHUNK_SIZE, Compression, CompressionError, StepError};
use zstd::stream::raw::{Decoder, InBuffer, Operation, OutBuffer};

const MAGIC: [u8; 4] = 0xfd2f_b528u32.to_le_bytes();
const SKIPPABLE_MAGIC: u32 = 0x184d_2a50;
/// Size in bytes of the magic, the frame descriptor and the window descriptor.
const HEAD_SIZE: usize = 6;
const FLAG_SINGLE_SEGMENT: u8 = 0x20;
/// Maximum window size in bytes that a decoder accepts by default, including Java's.
const WINDOW_SIZE_MAX: u64 = (1 << 27) + 1;
const WINDOW_LOG_MIN: u32 = 10;
/// Maximum content of one block, in bytes. Source: RFC 8878, 3.1.1.2.4.
const BLOCK_SIZE_MAX: usize = 128 << 10;
/// The type of a block that holds one byte, and the number of its repetitions instead of a size.
const BLOCK_TYPE_RUN: u32 = 1;
/// Window size of level 3, the default of Kafka's producers. A decoder that used a larger window is not
/// cached.
const CACHED_WINDOW_SIZE_MAX: u64 = 2 << 20;
/// Above this size in bytes, an input is compressed at [`LARGE_INPUT_LEVEL_MAX`] at most. The compressor's
/// tables grow with the input, to 700 MB at the highest level.
const LARGE_INPUT_SIZE: usize = 4 << 20;
const LARGE_INPUT_LEVEL_MAX: i32 = 9;

pub(super) fn compress(level: i32, bytes: &[u8], out: &mut Vec<u8>) {
    let levels = Compression::Zstd.levels().expect("the zstd level is valid");
    let level_max = if bytes.len() > LARGE_INPUT_SIZE { LARGE_INPUT_LEVEL_MAX } else { *levels.end() };
    out.extend_from_slice(&context::compress(level.clamp(*levels.start(), level_max), bytes));
}

pub(super) struct ZstdReader<'a> {
    input: &'a [u8],
    /// The rewritten start of the current frame, until the decoder has consumed it.
    head: Vec<u8>,
    /// Always `Some` until the reader is dropped, unless allocating the decoder failed.
    decoder: Option<Decoder<'static>>,
    /// Whether the decoder's window is at most [`CACHED_WINDOW_SIZE_MAX`], so that it can be cached.
    is_decoder_small: bool,
    /// Whether the decoder from the cache has been replaced with a new one.
    is_decoder_new: bool,
    /// Whether a frame has begun, and the decoder has not reached its end.
    in_frame: bool,
    /// Maximum size of the whole output, in bytes.
    limit: usize,
}

impl std::fmt::Debug for ZstdReader<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ZstdReader")
            .field("input", &self.input.len())
            .field("in_frame", &self.in_frame)
            .finish()
    }
}

impl<'a> ZstdReader<'a> {
    pub(super) fn new(bytes: &'a [u8], limit: usize) -> Self {
        let decoder = context::take_decoder();
        Self {
            input: bytes,
            head: Vec::new(),
            decoder,
            is_decoder_small: true,
            is_decoder_new: false,
            in_frame: false,
            limit,
        }
    }

    pub(super) fn read_onto(&mut self, out: &mut Vec<u8>, remaining: usize) -> Result<(), StepError> {
        let start = out.len();
        while out.len() == start {
            if !self.in_frame && !self.begin_frame()? {
                break;
            }
            out.reserve(remaining.min(CHUNK_SIZE));
            self.step(out)?;
        }
        Ok(())
    }

    /// Advances to the next data frame, past any skippable frames. Returns `false` at the end of the input.
    fn begin_frame(&mut self) -> Result<bool, StepError> {
        while let Some((magic, rest)) = self.input.split_first_chunk::<4>() {
            // The 16 magic numbers of skippable frames differ only in their low four bits.
            if u32::from_le_bytes(*magic) & !0x0f == SKIPPABLE_MAGIC {
                let (size, rest) = rest.split_first_chunk::<4>().ok_or(corrupt("truncated frame"))?;
                let size = u32::from_le_bytes(*size) as usize;
                self.input = rest.get(size..).ok_or(corrupt("truncated frame"))?;
                continue;
            }

            if *magic != MAGIC {
                return Err(corrupt("invalid magic number").into());
            }
            self.prepare_head()?;
            self.in_frame = true;
            return Ok(true);
        }

        if self.input.is_empty() { Ok(false) } else { Err(corrupt("truncated frame").into()) }
    }

    /// Validates the window size, and reduces it to what the output limit and the frame's blocks can use.
    fn prepare_head(&mut self) -> Result<(), StepError> {
        let (head, rest) = self.input.split_first_chunk::<HEAD_SIZE>().ok_or(corrupt("truncated frame"))?;
        let [.., descriptor, window] = *head;

        if descriptor & FLAG_SINGLE_SEGMENT != 0 {
            let size =
                content_size(descriptor, &self.input[HEAD_SIZE - 1..]).ok_or(corrupt("truncated frame"))?;
            // The window of a single-segment frame is its content size, so it cannot be reduced.
            self.is_decoder_small &= size <= CACHED_WINDOW_SIZE_MAX;
            return if size > self.limit as u64 { Err(StepError::LimitExceeded) } else { Ok(()) };
        }

        // The window descriptor has an exponent in its high five bits. Its low three bits add eighths of that
        // power of two.
        let base = 1u64 << (WINDOW_LOG_MIN + u32::from(window >> 3));
        if base + base / 8 * u64::from(window & 7) > WINDOW_SIZE_MAX {
            return Err(unsupported("a window of more than 128 MiB").into());
        }

        // A frame whose blocks cannot be counted is corrupt, which the decoder reports.
        let block_count = count_blocks(descriptor, rest).unwrap_or(1);
        let content_size_max = block_count.saturating_mul(BLOCK_SIZE_MAX);
        let useful_size = self.limit.min(content_size_max).max(1) as u64;
        let useful_log = useful_size.next_power_of_two().ilog2().clamp(WINDOW_LOG_MIN, 27);
        self.is_decoder_small &= base.min(1 << useful_log) <= CACHED_WINDOW_SIZE_MAX;

        // A decoder accepts any match that its buffer still holds, even beyond the declared window. With the
        // larger buffer of an earlier batch, it would accept a frame that no consumer can read. A single
        // block is never larger than the window (RFC 8878, 3.1.1.2.4), so only a frame of several blocks can
        // have such a match. One replacement is enough, because the new decoder sees only the frames of this
        // batch.
        let may_exceed_window = block_count > 1 && base < useful_size;
        if may_exceed_window && !self.is_decoder_new {
            self.decoder = Decoder::new().ok();
            self.is_decoder_new = true;
        }

        // The input is borrowed, so the decoder gets a copy of the frame's start, with the smaller window.
        if base > 1 << useful_log {
            let mut head = *head;
            head[HEAD_SIZE - 1] =
                u8::try_from(useful_log - WINDOW_LOG_MIN).expect("the window exponent is at most 17") << 3;
            self.head = head.to_vec();
            self.input = rest;
        }
        Ok(())
    }

    /// Runs the decoder once, and appends its output to the spare capacity of `out`. The input is the
    /// rewritten start of the frame while some of it remains, and then the original bytes.
    fn step(&mut self, out: &mut Vec<u8>) -> Result<(), StepError> {
        let start = out.len();
        let from_head = !self.head.is_empty();
        let mut input = InBuffer::around(if from_head { &self.head } else { self.input });
        let mut output = OutBuffer::around_pos(out, start);

        let decoder = self.decoder.as_mut().ok_or(unsupported("cannot allocate a decoder"))?;
        let hint = decoder.run(&mut input, &mut output).map_err(|error| {
            // The library reports errors by name only.
            let is_out_of_memory = error.to_string().starts_with("Allocation error");
            if is_out_of_memory {
                unsupported("cannot allocate the window")
            } else {
                corrupt("invalid frame")
            }
        })?;

        let consumed = input.pos();
        if from_head {
            self.head.drain(..consumed);
        } else {
            self.input = &self.input[consumed..];
        }

        // The decoder returns 0 at the end of a frame. Otherwise, a step without any progress means that the
        // decoder needs more input than there is.
        if hint == 0 {
            self.in_frame = false;
        } else if consumed == 0 && out.len() == start {
            return Err(corrupt("truncated frame").into());
        }
        Ok(())
    }
}

impl Drop for ZstdReader<'_> {
    fn drop(&mut self) {
        if let Some(decoder) = self.decoder.take()
            && self.is_decoder_small
        {
            context::keep_decoder(decoder);
        }
    }
}

/// Returns the number of blocks of a frame that has a window descriptor, or `None` if it is truncated. `rest`
/// holds the bytes after the window descriptor. Source: RFC 8878, 3.1.1.
fn count_blocks(descriptor: u8, rest: &[u8]) -> Option<usize> {
    let dictionary_id_size = [0, 1, 2, 4][usize::from(descriptor & 3)];
    let content_size_size = [0, 2, 4, 8][usize::from(descriptor >> 6)];
    let mut blocks = rest.get(dictionary_id_size + content_size_size..)?;

    let mut count = 0;
    loop {
        let (&[low, middle, high], after_header) = blocks.split_first_chunk::<3>()?;
        let header = u32::from_le_bytes([low, middle, high, 0]);
        let is_last = header & 1 != 0;
        let block_type = header >> 1 & 3;
        let stored_size = if block_type == BLOCK_TYPE_RUN { 1 } else { header as usize >> 3 };

        blocks = after_header.get(stored_size..)?;
        count += 1;
        if is_last {
            return Some(count);
        }
    }
}

/// Returns the content size of a single-segment frame. `rest` holds the bytes after the descriptor.
fn content_size(descriptor: u8, rest: &[u8]) -> Option<u64> {
    let dictionary_id_size = [0, 1, 2, 4][usize::from(descriptor & 3)];
    let rest = rest.get(dictionary_id_size..)?;
    match descriptor >> 6 {
        0 => rest.first().map(|&size| u64::from(size)),
        1 => rest.first_chunk().map(|&size| u64::from(u16::from_le_bytes(size)) + 256),
        2 => rest.first_chunk().map(|&size| u64::from(u32::from_le_bytes(size))),
        _ => rest.first_chunk().map(|&size| u64::from_le_bytes(size)),
    }
}

const fn corrupt(reason: &'static str) -> CompressionError {
    CompressionError::Corrupt { compression: Compression::Zstd, reason }
}

const fn unsupported(reason: &'static str) -> CompressionError {
    CompressionError::Unsupported { compression: Compression::Zstd, reason }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::compression::decompress;

    /// Builds a frame from a descriptor, header fields, and one final raw block with the bytes 1, 2, 3.
    fn frame(descriptor: u8, fields: &[u8]) -> Vec<u8> {
        [&MAGIC, &[descriptor][..], fields, &[0x19, 0, 0, 1, 2, 3]].concat()
    }

    fn read(frame: &[u8], limit: usize) -> Result<Vec<u8>, CompressionError> {
        decompress(Compression::Zstd, frame, limit)
    }

    #[test]
    fn window_up_to_128_mib_is_accepted_and_reduced_to_limit() {
        let window = |log: u8| frame(0, &[(log - 10) << 3]);
        for log in [10, 11, 21, 23, 27] {
            for limit in [3, 1 << 10, 1 << 20] {
                assert_eq!(read(&window(log), limit), Ok(vec![1, 2, 3]), "{log} {limit}");
            }
        }
        for log in [28, 31, 41] {
            let error = CompressionError::Unsupported {
                compression: Compression::Zstd,
                reason: "a window of more than 128 MiB",
            };
            assert_eq!(read(&window(log), 1 << 20), Err(error), "{log}");
        }
    }

    #[test]
    fn small_frame_uses_cached_decoder_whatever_window_it_declares() {
        let largest_window = frame(0, &[(27 - 10) << 3]);
        let mut reader = ZstdReader::new(&largest_window, 1 << 30);
        let mut out = Vec::new();
        reader.read_onto(&mut out, 1 << 30).unwrap();

        assert_eq!(out, [1, 2, 3]);
        assert!(reader.is_decoder_small);
    }

    #[test]
    fn reduced_window_reaches_start_of_frame() {
        use std::io::Write;

        // The noise at the end is a match whose distance is almost the whole content. The run between them
        // gives blocks of the type that has no size.
        let noise: Vec<u8> =
            (0..20_000_u32).flat_map(|i| i.wrapping_mul(2_654_435_761).to_be_bytes()).collect();
        for run_size in [0, 40_000, 51_072, 300_000, 3_000_000] {
            let content = [&noise[..], &vec![7; run_size], &noise].concat();

            // Like Java's producer, a streaming encoder does not know the size of its input.
            let mut encoder = zstd::stream::Encoder::new(Vec::new(), 3).unwrap();
            encoder.window_log(27).unwrap();
            encoder.write_all(&content).unwrap();
            let bytes = encoder.finish().unwrap();

            assert!(bytes.len() < noise.len() * 3 / 2, "the noise is stored twice in {} bytes", bytes.len());
            assert_eq!(read(&bytes, 1 << 30), Ok(content), "{run_size}");
        }
    }

    #[test]
    fn match_beyond_window_is_rejected_whatever_was_decoded_before() {
        use std::io::Write;

        let noise: Vec<u8> =
            (0..5_000_u32).flat_map(|i| i.wrapping_mul(2_654_435_761).to_be_bytes()).collect();
        let content = [&noise[..], &vec![7; 1_500_000], &noise].concat();
        let mut encoder = zstd::stream::Encoder::new(Vec::new(), 3).unwrap();
        encoder.window_log(21).unwrap();
        encoder.write_all(&content).unwrap();
        let valid = encoder.finish().unwrap();

        let mut invalid = valid.clone();
        invalid[HEAD_SIZE - 1] = (17 - 10) << 3;

        assert_eq!(read(&valid, 1 << 30), Ok(content));
        assert_eq!(read(&invalid, 1 << 30).map(drop), Err(corrupt("invalid frame")));
    }

    #[test]
    fn large_input_is_compressed_with_bounded_tables() {
        let input = vec![7; LARGE_INPUT_SIZE + 1];
        let [highest, capped] = [22, LARGE_INPUT_LEVEL_MAX].map(|level| {
            let mut frame = Vec::new();
            compress(level, &input, &mut frame);
            frame
        });
        assert_eq!(highest, capped);
    }

    #[test]
    fn content_size_above_limit_is_rejected_early() {
        let limit = 1 << 20;
        for size in [limit as u64 + 1, 1 << 40, u64::MAX] {
            let frame = frame(0xe0, &size.to_le_bytes());
            assert_eq!(read(&frame, limit), Err(CompressionError::LimitExceeded { limit }));
        }
        assert_eq!(read(&frame(0xe0, &1_000_000u64.to_le_bytes()), limit), Err(corrupt("invalid frame")));
        assert_eq!(read(&frame(0xe0, &3u64.to_le_bytes()), 3), Ok(vec![1, 2, 3]));
        assert_eq!(read(&frame(0x20, &[3]), 3), Ok(vec![1, 2, 3]));
    }

    #[test]
    fn cached_decoder_is_reset_after_corrupt_stream() {
        let good = frame(0x20, &[3]);
        for end in 0..good.len() {
            let _ = read(&good[..end], 3);
            assert_eq!(read(&good, 3), Ok(vec![1, 2, 3]));
        }
    }

    #[test]
    fn trailing_bytes_must_be_frames() {
        let garbage = [frame(0x20, &[3]), vec![7; 5]].concat();
        assert_eq!(read(&garbage, 9), Err(corrupt("invalid magic number")));
        let skippable = [&SKIPPABLE_MAGIC.to_le_bytes(), &u32::MAX.to_le_bytes(), &[0; 9][..]].concat();
        assert_eq!(read(&skippable, 9), Err(corrupt("truncated frame")));
    }
}
