//! The numbers that `ottla storage recover-quorum` skips (docs/decisions/0049). Every node can tell from
//! them that something is older than a recovery, although the command has run on only one.

use ottla_metadata::image::MetadataImage;
use ottla_protocol::types::{Offset, ProducerId};

/// Number of metadata offsets that are skipped. Broker epochs are offsets, so they keep increasing too.
pub(crate) const OFFSET_GAP: i64 = 1_000_000_000;
/// Number of producer ids that are skipped.
pub(crate) const PRODUCER_ID_GAP: i64 = 1_000_000_000;

/// Returns `true` if the metadata offsets `earlier` and `current` are as far apart as after a recovery.
pub(crate) fn has_recovery_between(earlier: Offset, current: Offset) -> bool {
    // The gap begins at the end of the recovered node's log, which may be below `earlier`.
    current.0.saturating_sub(earlier.0) > OFFSET_GAP / 2
}

/// Returns a producer id above all that were allocated before a recovery. It is negative in a cluster that
/// has neither skipped nor allocated [`PRODUCER_ID_GAP`] ids.
pub(crate) fn outdated_producer_ids_end(image: &MetadataImage) -> ProducerId {
    let next = image.producer_ids.next_producer_id.map_or(0, |next| next.0);
    ProducerId(next.saturating_sub(PRODUCER_ID_GAP))
}
