//! Gzip, compatible with Java's `GZIPOutputStream` and `GZIPInputStream`.

use std::cell::Cell;

use super::{CHUNK_SIZE, Compression, CompressionError, StepError, cache};
use flate2::{Compress, Crc, Decompress, FlushCompress, FlushDecompress, Status};

/// The header that Java 16 and later write: no flags, no modification time, unknown operating system.
const HEADER: [u8; 10] = [0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 0xff];
const TRAILER_SIZE: usize = 8;
/// Size of a member's header and trailer in bytes. Java does not look for another member unless more bytes
/// than this remain.
const MEMBER_SIZE_MIN: usize = HEADER.len() + TRAILER_SIZE;

const FLAG_HEADER_CRC: u8 = 0x02;
const FLAG_EXTRA: u8 = 0x04;
const FLAG_NAME: u8 = 0x08;
const FLAG_COMMENT: u8 = 0x10;

thread_local! {
    static INFLATE: Cell<Option<Decompress>> = const { Cell::new(None) };
}

pub(super) fn compress(level: i32, bytes: &[u8], out: &mut Vec<u8>) {
    let level = match level {
        1..=9 => flate2::Compression::new(level.unsigned_abs()),
        10.. => flate2::Compression::best(),
        -1 => flate2::Compression::default(),
        _ => flate2::Compression::fast(),
    };

    out.extend_from_slice(&HEADER);

    // The library writes a raw deflate stream, without a header. Each call fills only the spare capacity of
    // `out`.
    let mut deflate = Compress::new(level, false);
    loop {
        let consumed = usize::try_from(deflate.total_in()).expect("consumed bytes fit the input");
        out.reserve((bytes.len() - consumed) / 4 + 256);
        let status = deflate
            .compress_vec(&bytes[consumed..], out, FlushCompress::Finish)
            .expect("deflate accepts any input");
        if status == Status::StreamEnd {
            break;
        }
    }

    // The trailer has the CRC-32 and the size of the uncompressed bytes.
    let mut crc = Crc::new();
    crc.update(bytes);
    out.extend_from_slice(&crc.sum().to_le_bytes());
    out.extend_from_slice(&crc.amount().to_le_bytes());
}

#[derive(Debug)]
pub(super) struct GzipReader<'a> {
    input: &'a [u8],
    /// `None` once the last member has ended. The decoder is then back in the thread's cache.
    inflate: Option<Decompress>,
    crc: Crc,
}

impl<'a> GzipReader<'a> {
    pub(super) fn new(bytes: &'a [u8]) -> Result<Self, CompressionError> {
        let input = skip_header(bytes)?;
        let inflate = cache::take(&INFLATE).unwrap_or_else(|| Decompress::new(false));
        Ok(Self { input, inflate: Some(inflate), crc: Crc::new() })
    }

    /// Appends some output to `out`, or nothing at the end of the stream. `remaining` is the number of bytes
    /// that the caller still accepts; it checks that limit itself.
    pub(super) fn read_onto(&mut self, out: &mut Vec<u8>, remaining: usize) -> Result<(), StepError> {
        // A step can consume input without producing output, as for an empty member. The caller would take
        // that for the end of the stream, so the loop goes on.
        let start = out.len();
        while out.len() == start
            && let Some(inflate) = &mut self.inflate
        {
            out.reserve(remaining.min(CHUNK_SIZE));
            let consumed_before = inflate.total_in();
            let status = inflate
                .decompress_vec(self.input, out, FlushDecompress::None)
                .map_err(|_| corrupt("invalid deflate stream"))?;

            let consumed =
                usize::try_from(inflate.total_in() - consumed_before).expect("consumed bytes fit the input");
            self.input = &self.input[consumed..];
            self.crc.update(&out[start..]);

            match status {
                Status::StreamEnd => self.end_member()?,
                // No input was consumed and no output produced although there is output space, so the input
                // is truncated.
                _ if consumed == 0 && out.len() == start => return Err(corrupt("truncated stream").into()),
                _ => {}
            }
        }
        Ok(())
    }

    /// Checks the trailer of the member that has ended, and starts the next member if there is one.
    fn end_member(&mut self) -> Result<(), CompressionError> {
        let (trailer, rest) =
            self.input.split_first_chunk::<TRAILER_SIZE>().ok_or(corrupt("truncated trailer"))?;
        let expected = [self.crc.sum().to_le_bytes(), self.crc.amount().to_le_bytes()].concat();
        if trailer[..] != expected {
            return Err(corrupt("checksum mismatch"));
        }

        let Some(mut inflate) = self.inflate.take() else { return Ok(()) };
        inflate.reset(false);

        // After a member Java looks for another one, and ignores anything else as trailing garbage.
        match skip_header(rest) {
            Ok(input) if rest.len() > MEMBER_SIZE_MIN => {
                self.input = input;
                self.inflate = Some(inflate);
                self.crc.reset();
            }
            _ => cache::keep(&INFLATE, inflate),
        }
        Ok(())
    }
}

/// Skips the member header at the start of `bytes` and returns the remainder. Source: RFC 1952, 2.3.
fn skip_header(bytes: &[u8]) -> Result<&[u8], CompressionError> {
    const TRUNCATED: CompressionError = corrupt("truncated header");
    let (fixed, mut rest) = bytes.split_first_chunk::<10>().ok_or(TRUNCATED)?;
    if fixed[..3] != HEADER[..3] {
        return Err(corrupt("invalid magic number"));
    }

    // The optional fields follow in a fixed order. The extra field starts with its size.
    let flags = fixed[3];
    if flags & FLAG_EXTRA != 0 {
        let (size, after) = rest.split_first_chunk::<2>().ok_or(TRUNCATED)?;
        rest = after.get(usize::from(u16::from_le_bytes(*size))..).ok_or(TRUNCATED)?;
    }

    // The name and the comment each end with a zero byte.
    for flag in [FLAG_NAME, FLAG_COMMENT] {
        if flags & flag != 0 {
            let end = rest.iter().position(|&byte| byte == 0).ok_or(TRUNCATED)?;
            rest = &rest[end + 1..];
        }
    }

    // The header's checksum is the low half of the CRC-32 of all bytes before it.
    if flags & FLAG_HEADER_CRC != 0 {
        let (stored, after) = rest.split_first_chunk::<2>().ok_or(TRUNCATED)?;
        let mut crc = Crc::new();
        crc.update(&bytes[..bytes.len() - rest.len()]);
        if u32::from(u16::from_le_bytes(*stored)) != crc.sum() & 0xffff {
            return Err(corrupt("header checksum mismatch"));
        }
        rest = after;
    }

    Ok(rest)
}

const fn corrupt(reason: &'static str) -> CompressionError {
    CompressionError::Corrupt { compression: Compression::Gzip, reason }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::compression::decompress;

    fn member(bytes: &[u8]) -> Vec<u8> {
        let mut out = Vec::new();
        compress(-1, bytes, &mut out);
        out
    }

    fn read(bytes: &[u8]) -> Result<Vec<u8>, CompressionError> {
        decompress(Compression::Gzip, bytes, 1 << 20)
    }

    #[test]
    fn optional_header_fields_are_skipped() {
        let plain = member(b"text");
        let flags = FLAG_EXTRA | FLAG_NAME | FLAG_COMMENT | FLAG_HEADER_CRC;
        let mut header =
            [0x1f, 0x8b, 8, flags, 0, 0, 0, 0, 0, 3, 2, 0, 1, 2, b'n', 0, b'c', b'c', 0].to_vec();
        let mut crc = Crc::new();
        crc.update(&header);
        header.extend_from_slice(&crc.sum().to_le_bytes()[..2]);
        let whole = [&header, &plain[HEADER.len()..]].concat();
        assert_eq!(read(&whole), Ok(b"text".to_vec()));
        for end in 0..header.len() {
            assert_eq!(read(&header[..end]), Err(corrupt("truncated header")), "{end}");
        }
        let mut flipped = whole;
        flipped[header.len() - 1] ^= 1;
        assert_eq!(read(&flipped), Err(corrupt("header checksum mismatch")));
    }

    #[test]
    fn members_are_concatenated_and_trailing_garbage_is_ignored() {
        let joined = [member(b"one "), member(b""), member(b"two")].concat();
        assert_eq!(read(&joined), Ok(b"one two".to_vec()));
        for garbage in [&b"garbage that is longer than a member"[..], b"\x1f", &HEADER, &[0; 18]] {
            assert_eq!(read(&[&joined, garbage].concat()), Ok(b"one two".to_vec()));
        }
        assert_eq!(
            read(&[&joined, &HEADER[..], &[0xff; 9]].concat()),
            Err(corrupt("invalid deflate stream"))
        );
    }

    /// Builds a member from raw deflate data, with the trailer of `content`.
    fn raw_member(deflate: &[u8], content: &[u8]) -> Vec<u8> {
        let valid = member(content);
        [&HEADER, deflate, &valid[valid.len() - TRAILER_SIZE..]].concat()
    }

    /// libdeflate reads the reserved symbol 286 as a match of 258 bytes. Java's consumers cannot read it.
    #[test]
    fn stream_that_zlib_rejects_is_rejected() {
        let with_reserved_symbol = raw_member(&[0x4b, 0x1c, 0x03, 0x00], &[b'a'; 259]);
        assert_eq!(read(&with_reserved_symbol), Err(corrupt("invalid deflate stream")));
    }

    #[test]
    fn cached_decoder_has_no_output_of_earlier_stream() {
        assert_eq!(read(&member(&[b'a'; 200_000])).map(|content| content.len()), Ok(200_000));

        // The stream begins with a match of three bytes at a distance of one.
        let with_early_match = raw_member(&[0x03, 0x02, 0x00], b"aaa");
        assert_eq!(read(&with_early_match), Err(corrupt("invalid deflate stream")));
    }

    #[test]
    fn corrupt_trailer_is_rejected() {
        let good = member(b"some text");
        for at in good.len() - TRAILER_SIZE..good.len() {
            let mut flipped = good.clone();
            flipped[at] ^= 1;
            assert_eq!(read(&flipped), Err(corrupt("checksum mismatch")));
        }
    }
}
