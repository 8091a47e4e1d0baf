//! Compression codecs for record batches, in the framings that Kafka's clients write and read.
//!
//! | codec | written | read as well |
//! |---|---|---|
//! | gzip | one member | several members, trailing garbage |
//! | snappy | snappy-java's stream of 32 KiB blocks | blocks of other sizes, joined streams, one raw block |
//! | lz4 | frame of independent 64 KiB blocks, no checksums | blocks up to 4 MiB, linked blocks, checksums |
//! | zstd | one frame | several frames, skippable frames, windows up to 128 MiB |
//!
//! Compressed input is untrusted. Decompression is streamed and has a size limit. Its time and the memory
//! that it touches depend on what the input contains, and not on the block size or the window that it
//! declares (docs/design/structure.md#decompression).

mod cache;
mod gzip;
mod lz4;
mod snappy;
mod zstandard;

use std::fmt;
use std::ops::RangeInclusive;

/// A codec of record batches (`compression.type`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Compression {
    /// No compression.
    #[default]
    None,
    /// RFC 1952.
    Gzip,
    /// Snappy, in the framing of snappy-java.
    Snappy,
    /// The LZ4 frame format.
    Lz4,
    /// RFC 8878.
    Zstd,
}

/// Error for an unknown codec id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("unknown compression code {0}")]
pub struct UnknownCompression(pub u8);

impl Compression {
    /// Every codec, in the order of their codes.
    pub const ALL: [Self; 5] = [Self::None, Self::Gzip, Self::Snappy, Self::Lz4, Self::Zstd];

    /// Returns the codec id used in batch attributes.
    #[must_use]
    pub const fn code(self) -> u8 {
        match self {
            Self::None => 0,
            Self::Gzip => 1,
            Self::Snappy => 2,
            Self::Lz4 => 3,
            Self::Zstd => 4,
        }
    }

    /// Returns the codec with the id `code`.
    pub const fn from_code(code: u8) -> Result<Self, UnknownCompression> {
        match code {
            0 => Ok(Self::None),
            1 => Ok(Self::Gzip),
            2 => Ok(Self::Snappy),
            3 => Ok(Self::Lz4),
            4 => Ok(Self::Zstd),
            _ => Err(UnknownCompression(code)),
        }
    }

    /// Returns the codec's name in configs.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Gzip => "gzip",
            Self::Snappy => "snappy",
            Self::Lz4 => "lz4",
            Self::Zstd => "zstd",
        }
    }

    /// Returns the codec called `name`.
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|compression| compression.name() == name)
    }

    /// Returns the valid range for `compression.<codec>.level`, or `None` for a codec without levels. Source:
    /// KIP-390; Kafka `CompressionType`.
    #[must_use]
    pub const fn levels(self) -> Option<RangeInclusive<i32>> {
        match self {
            Self::None | Self::Snappy => None,
            Self::Gzip => Some(1..=9),
            Self::Lz4 => Some(1..=17),
            Self::Zstd => Some(-131_072..=22),
        }
    }

    /// Returns the level used when none is configured. For gzip it is -1, which selects the library's
    /// default.
    #[must_use]
    pub const fn default_level(self) -> Option<i32> {
        match self {
            Self::None | Self::Snappy => None,
            Self::Gzip => Some(-1),
            Self::Lz4 => Some(9),
            Self::Zstd => Some(3),
        }
    }
}

impl fmt::Display for Compression {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

/// Error for input that cannot be decompressed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CompressionError {
    /// The codec id in the attributes is unknown.
    #[error("unknown compression code {code}")]
    Unknown {
        /// The codec id.
        code: u8,
    },
    /// The input is not valid for the codec.
    #[error("{compression} data is corrupt: {reason}")]
    Corrupt {
        /// The codec that the batch's attributes name.
        compression: Compression,
        /// Description of the defect.
        reason: &'static str,
    },
    /// The input uses a feature of the format that Kafka does not support.
    #[error("{compression} data is not supported: {reason}")]
    Unsupported {
        /// The codec that the batch's attributes name.
        compression: Compression,
        /// Description of the feature.
        reason: &'static str,
    },
    /// The decompressed size exceeds the caller's limit.
    #[error("data decompresses to more than {limit} bytes")]
    LimitExceeded {
        /// The limit in bytes.
        limit: usize,
    },
}

impl From<UnknownCompression> for CompressionError {
    fn from(UnknownCompression(code): UnknownCompression) -> Self {
        Self::Unknown { code }
    }
}

/// Compresses `bytes`. `level` is one of [`Compression::levels`], or `None` for the default; a level out of
/// range counts as the nearest one.
///
/// LZ4 ignores the level. Higher levels only cost time when compressing, and make no difference to a decoder.
#[must_use]
pub fn compress(compression: Compression, level: Option<i32>, bytes: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    compress_onto(compression, level, bytes, &mut out);
    out
}

/// Appends the compressed form of `bytes` to `out`. See [`compress`].
pub fn compress_onto(compression: Compression, level: Option<i32>, bytes: &[u8], out: &mut Vec<u8>) {
    let level = level.or(compression.default_level()).unwrap_or_default();
    match compression {
        Compression::None => out.extend_from_slice(bytes),
        Compression::Gzip => gzip::compress(level, bytes, out),
        Compression::Snappy => snappy::compress(bytes, out),
        Compression::Lz4 => lz4::compress(bytes, out),
        Compression::Zstd => zstandard::compress(level, bytes, out),
    }
}

/// Decompresses `bytes` to at most `limit` bytes.
///
/// Errors: the input is corrupt or truncated, or decompresses to more than `limit` bytes.
pub fn decompress(compression: Compression, bytes: &[u8], limit: usize) -> Result<Vec<u8>, CompressionError> {
    Decoder::new(compression, bytes, limit)?.read_all(Vec::with_capacity(limit.min(bytes.len())))
}

/// Decompresses a magic 0 message set. Its LZ4 frames have an incorrect header checksum, which is ignored.
///
/// Errors: the compressed data is invalid or exceeds `limit`.
/// Source: KIP-57; Kafka `Lz4BlockInputStream.ignoreFlagDescriptorChecksum`.
pub fn decompress_magic_0(
    compression: Compression,
    bytes: &[u8],
    limit: usize,
) -> Result<Vec<u8>, CompressionError> {
    if compression != Compression::Lz4 {
        return decompress(compression, bytes, limit);
    }
    let source = Source::Lz4(lz4::Lz4Reader::new(bytes, lz4::HeaderChecksum::Ignored)?);
    Decoder { source, limit, produced: 0 }.read_all(Vec::new())
}

/// Streaming decompressor, for callers that do not need the whole output at once.
#[derive(Debug)]
pub struct Decoder<'a> {
    source: Source<'a>,
    /// Maximum size of the whole output, in bytes.
    limit: usize,
    /// Size of the output so far, in bytes.
    produced: usize,
}

#[derive(Debug)]
enum Source<'a> {
    None(&'a [u8]),
    Gzip(Box<gzip::GzipReader<'a>>),
    Snappy(snappy::SnappyReader<'a>),
    Lz4(lz4::Lz4Reader<'a>),
    Zstd(zstandard::ZstdReader<'a>),
}

/// Approximate output of one decoder step in bytes, for codecs that can pause anywhere.
const CHUNK_SIZE: usize = 64 << 10;

impl<'a> Decoder<'a> {
    /// Creates a decoder for `bytes` that produces at most `limit` bytes. Errors: the codec's header is
    /// invalid.
    pub fn new(compression: Compression, bytes: &'a [u8], limit: usize) -> Result<Self, CompressionError> {
        let source = match compression {
            Compression::None => Source::None(bytes),
            Compression::Gzip => Source::Gzip(Box::new(gzip::GzipReader::new(bytes)?)),
            Compression::Snappy => Source::Snappy(snappy::SnappyReader::new(bytes)?),
            Compression::Lz4 => Source::Lz4(lz4::Lz4Reader::new(bytes, lz4::HeaderChecksum::Checked)?),
            Compression::Zstd => Source::Zstd(zstandard::ZstdReader::new(bytes, limit)),
        };
        Ok(Self { source, limit, produced: 0 })
    }

    fn read_all(mut self, mut out: Vec<u8>) -> Result<Vec<u8>, CompressionError> {
        loop {
            // The vector grows by doubling, and its next doubling would pass the limit. Some codecs fill all
            // of the spare capacity, so the last growth is exact: up to the limit, and one byte that detects
            // a longer stream.
            if out.capacity() > self.limit / 2 {
                out.reserve_exact(self.limit - out.len() + 1);
            }

            if self.read_onto(&mut out)? == 0 {
                return Ok(out);
            }
        }
    }

    /// Appends the next chunk of output to `out` and returns its size, or 0 at the end of the stream. A chunk
    /// is at most 4 MiB, except that a raw snappy block is always one chunk.
    ///
    /// Errors: the compressed data is invalid, or the output exceeds the limit.
    pub fn read_onto(&mut self, out: &mut Vec<u8>) -> Result<usize, CompressionError> {
        let before = out.len();

        // Allow one extra byte, to distinguish a stream that ends exactly at the limit from a longer one.
        let remaining = (self.limit - self.produced).saturating_add(1);
        let step = match &mut self.source {
            Source::None(rest) => {
                let (now, later) = rest.split_at(rest.len().min(CHUNK_SIZE).min(remaining));
                out.extend_from_slice(now);
                *rest = later;
                Ok(())
            }
            Source::Gzip(reader) => reader.read_onto(out, remaining),
            Source::Snappy(reader) => reader.read_onto(out, remaining),
            Source::Lz4(reader) => reader.read_onto(out, remaining),
            Source::Zstd(reader) => reader.read_onto(out, remaining),
        };

        let limit = self.limit;
        step.map_err(|error| match error {
            StepError::Codec(error) => error,
            StepError::LimitExceeded => CompressionError::LimitExceeded { limit },
        })?;

        let count = out.len() - before;
        self.produced += count;
        if self.produced > limit {
            return Err(CompressionError::LimitExceeded { limit });
        }
        Ok(count)
    }
}

/// Error of one decoder step.
#[derive(Debug)]
enum StepError {
    Codec(CompressionError),
    /// The next block exceeds the remaining output limit.
    LimitExceeded,
}

impl From<CompressionError> for StepError {
    fn from(error: CompressionError) -> Self {
        Self::Codec(error)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// Returns `size` bytes of compressible text.
    fn text(size: usize) -> Vec<u8> {
        (0u32..)
            .flat_map(|i| format!("line {} of {}\n", i, i.wrapping_mul(2_654_435_761) >> 20).into_bytes())
            .take(size)
            .collect()
    }

    #[test]
    fn codes_and_names_match_kafka() {
        let table = Compression::ALL.map(|codec| (codec.code(), codec.name()));
        assert_eq!(table, [(0, "none"), (1, "gzip"), (2, "snappy"), (3, "lz4"), (4, "zstd")]);
        for codec in Compression::ALL {
            assert_eq!(Compression::from_code(codec.code()), Ok(codec));
            assert_eq!(Compression::from_name(codec.name()), Some(codec));
        }
        assert_eq!(Compression::from_code(5), Err(UnknownCompression(5)));
        assert_eq!(Compression::from_name("producer"), None);
    }

    #[test]
    fn every_codec_and_level_round_trips() {
        let plain = text(200_000);
        for codec in Compression::ALL {
            for level in [None, Some(i32::MIN), Some(-1), Some(1), Some(9), Some(19), Some(i32::MAX)] {
                for size in [0, 1, 12, 13, 100, 32 << 10, (64 << 10) - 1, 64 << 10, 200_000] {
                    let compressed = compress(codec, level, &plain[..size]);
                    assert_eq!(
                        decompress(codec, &compressed, size).as_deref(),
                        Ok(&plain[..size]),
                        "{codec} {level:?} {size}"
                    );
                }
            }
        }
    }

    #[test]
    fn output_above_limit_is_rejected() {
        let plain = text(200_000);
        for codec in Compression::ALL {
            for size in [1, 100, 32 << 10, 64 << 10, 200_000] {
                let compressed = compress(codec, None, &plain[..size]);
                for limit in [0, size / 2, size - 1] {
                    let error = CompressionError::LimitExceeded { limit };
                    assert_eq!(decompress(codec, &compressed, limit), Err(error), "{codec} {size} {limit}");
                }
            }
        }
    }

    #[test]
    fn truncated_streams_are_rejected() {
        let plain = text(5_000);
        for codec in Compression::ALL.into_iter().skip(1) {
            let compressed = compress(codec, None, &plain);
            for end in 0..compressed.len() {
                match decompress(codec, &compressed[..end], 1 << 20) {
                    // snappy-java cannot detect truncation between blocks or inside a block's size.
                    Ok(bytes) if codec == Compression::Snappy => {
                        assert!(bytes.is_empty() && end < 20, "{end}")
                    }
                    // Input without any frame is an empty stream.
                    Ok(bytes) if codec == Compression::Zstd => assert!(bytes.is_empty() && end == 0, "{end}"),
                    Ok(_) => panic!("{codec} truncated at {end}"),
                    Err(CompressionError::Corrupt { compression, .. }) => assert_eq!(compression, codec),
                    Err(error) => panic!("{codec} truncated at {end}: {error}"),
                }
            }
        }
    }

    proptest! {
        #[test]
        fn random_bytes_round_trip(plain: Vec<u8>) {
            for codec in Compression::ALL {
                let compressed = compress(codec, None, &plain);
                prop_assert_eq!(decompress(codec, &compressed, plain.len()), Ok(plain.clone()));
            }
        }

        #[test]
        fn mutated_bytes_never_panic(size in 0usize..2_000, at: usize, with: u8, removed: usize) {
            let plain = text(size);
            for codec in Compression::ALL {
                let mut bytes = compress(codec, None, &plain);
                if !bytes.is_empty() {
                    let at = at % bytes.len();
                    bytes[at] ^= with;
                    bytes.truncate(bytes.len().saturating_sub(removed % 4));
                    if let Ok(out) = decompress(codec, &bytes, 1 << 20) {
                        prop_assert!(out.len() <= 1 << 20);
                    }
                }
            }
        }
    }
}
