//! The cursor of a scan: one offset per partition. The client holds it, so the server keeps no state.

use axum::http::StatusCode;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ottla_protocol::record::varint::{read_varlong, write_varlong};
use ottla_protocol::types::Uuid;

use crate::HttpError;

/// The scan to which a cursor belongs.
#[derive(Clone, Copy)]
pub(super) struct CursorScope {
    pub topic_id: Uuid,
    /// A number for each way to start a scan.
    pub kind: u8,
    pub first_partition: usize,
}

/// The position in each partition, from the scope's first one. It is the boundary between the offsets that
/// have been returned and the others, or `None` if the partition's leader has not responded so far.
pub(super) type Positions = Vec<Option<i64>>;

impl CursorScope {
    /// Returns the cursor: the topic id, the scan's id, and a varlong for each position (-1 for `None`), in
    /// URL-safe Base64.
    pub fn encode(self, positions: impl Iterator<Item = Option<i64>>) -> String {
        let mut bytes = [&self.topic_id.0[..], &self.scan_id()].concat();
        for position in positions {
            write_varlong(&mut bytes, position.unwrap_or(-1));
        }
        URL_SAFE_NO_PAD.encode(bytes)
    }

    /// Returns the positions of a cursor that [`Self::encode`] has made.
    ///
    /// Errors: `cursor` is malformed or belongs to another scan, or the topic has been recreated.
    pub fn decode(self, cursor: &str) -> Result<Positions, HttpError> {
        let invalid = || {
            let message = "invalid `cursor`; pass it unchanged, with the same `from` and `partition`";
            HttpError::bad_request(message)
        };

        let bytes = URL_SAFE_NO_PAD.decode(cursor).map_err(|_| invalid())?;
        let (topic_id, rest) = bytes.split_first_chunk().ok_or_else(invalid)?;
        let rest = rest.strip_prefix(self.scan_id().as_slice()).ok_or_else(invalid)?;
        if Uuid(*topic_id) != self.topic_id {
            let message =
                "the cursor belongs to another topic, or to a deleted one of this name; start again";
            return Err(HttpError::new(StatusCode::CONFLICT, message));
        }

        let mut positions = Vec::new();
        let mut read = 0;
        while read < rest.len() {
            let position = read_varlong(rest, &mut read).map_err(|_| invalid())?;
            positions.push((position >= 0).then_some(position));
        }
        Ok(positions)
    }

    fn scan_id(self) -> Vec<u8> {
        let mut bytes = vec![self.kind];
        write_varlong(&mut bytes, self.first_partition as i64);
        bytes
    }
}
