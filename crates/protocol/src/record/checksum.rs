//! CRC-32C. All callers go through this module, so the implementation can be replaced.

/// Returns the CRC-32C (Castagnoli) of `bytes`.
#[must_use]
pub fn crc32c(bytes: &[u8]) -> u32 {
    crc32c::crc32c(bytes)
}

/// Extends the CRC-32C `head` of a prefix with the bytes in `tail`.
#[must_use]
pub fn crc32c_append(head: u32, tail: &[u8]) -> u32 {
    crc32c::crc32c_append(head, tail)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checksum_is_castagnoli() {
        assert_eq!(crc32c(b"123456789"), 0xe306_9283);
        assert_eq!(crc32c_append(crc32c(b"1234"), b"56789"), 0xe306_9283);
    }
}
