//! The limit on the size of a query's result, which can repeat long names that clients have chosen.

use std::io;

use ottla_protocol::error::ErrorCode;
use serde::Serialize;

/// Maximum size in bytes of a result.
pub(crate) const RESULT_SIZE_MAX: usize = 64 << 20;

/// Returns `result` as JSON. Errors: `MESSAGE_TOO_LARGE` as soon as that exceeds `size_max` bytes.
pub(crate) fn to_json(result: &impl Serialize, size_max: usize) -> Result<Vec<u8>, ErrorCode> {
    let mut out = Limited { bytes: Vec::new(), size_max };
    match serde_json::to_writer(&mut out, result) {
        Ok(()) => Ok(out.bytes),
        Err(error) if error.is_io() => Err(ErrorCode::MESSAGE_TOO_LARGE),
        Err(_) => Err(ErrorCode::UNKNOWN_SERVER_ERROR),
    }
}

/// Collects the items of a result, and stops once their names alone are too large for [`to_json`].
pub(crate) fn collect<T>(items: impl Iterator<Item = T>, name_size: impl Fn(&T) -> usize) -> Vec<T> {
    let mut collected = Vec::new();
    let mut size = 0;
    for item in items {
        size += name_size(&item);
        collected.push(item);
        if size > RESULT_SIZE_MAX {
            break;
        }
    }
    collected
}

struct Limited {
    bytes: Vec<u8>,
    size_max: usize,
}

impl io::Write for Limited {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.bytes.len() + bytes.len() > self.size_max {
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        self.bytes.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn result_that_is_too_large_is_neither_collected_nor_serialized() {
        assert_eq!(to_json(&["ab"], 6).unwrap(), br#"["ab"]"#);
        assert_eq!(to_json(&["abc"], 6), Err(ErrorCode::MESSAGE_TOO_LARGE));
        assert_eq!(collect(0..100, |_| RESULT_SIZE_MAX / 2), [0, 1, 2]);
    }
}
