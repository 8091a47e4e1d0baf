//! The numbers that `ottla storage recover-quorum` skips (docs/design/membership.md#quorum-recovery). Every
//! node can tell from them that something is older than a recovery, although the command has run on only one.

use ottla_metadata::image::MetadataImage;
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::{Offset, ProducerId};

/// Number of metadata offsets that are skipped. Broker epochs are offsets, so they keep increasing too.
pub(crate) const OFFSET_GAP: i64 = 1_000_000_000;
/// Number of producer ids that are skipped.
pub(crate) const PRODUCER_ID_GAP: i64 = 1_000_000_000;

/// Returns the number of times that the cluster may have gone back in time: one for each recovery of its
/// quorum, and one more if it has ever skipped producer ids. A recovery, a restore from a bucket and a start
/// on a copied directory do that. A billion metadata records or producer ids count as one too.
#[must_use]
pub fn recovery_count(image: &MetadataImage) -> i64 {
    let quorum_count = image.provenance.last_contained_offset.next().0 / OFFSET_GAP;
    let has_skipped = image.producer_ids.next_producer_id.is_some_and(|next| next.0 >= PRODUCER_ID_GAP);
    quorum_count + i64::from(has_skipped)
}

/// Returns `true` if the metadata offsets `earlier` and `current` are as far apart as after a recovery.
pub(crate) fn has_recovery_between(earlier: Offset, current: Offset) -> bool {
    // The gap begins at the end of the recovered node's log, which may be below `earlier`.
    current.0.saturating_sub(earlier.0) > OFFSET_GAP / 2
}

/// Returns the number of producer ids to skip on a copied directory whose last metadata record has the time
/// `copied_at`.
///
/// The original may itself have run on this copy, as when one backup is restored twice. It has then skipped
/// the same gap, but earlier. So the number grows with the age of the copy, by ten blocks a second.
pub(crate) fn producer_id_gap_of_copy(copied_at: Timestamp, now: Timestamp) -> i64 {
    const AGE_MS_MAX: i64 = 10 * 365 * 86_400_000;
    let age_ms = now.0.saturating_sub(copied_at.0).clamp(0, AGE_MS_MAX);
    PRODUCER_ID_GAP + 10 * age_ms
}

/// Returns a producer id above all that were allocated before a recovery. It is negative in a cluster that
/// has neither skipped nor allocated [`PRODUCER_ID_GAP`] ids.
pub(crate) fn outdated_producer_ids_end(image: &MetadataImage) -> ProducerId {
    let next = image.producer_ids.next_producer_id.map_or(0, |next| next.0);
    ProducerId(next.saturating_sub(PRODUCER_ID_GAP))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_recovery_and_the_first_skip_of_producer_ids_count_once() {
        let restored = 1_790_000_000_000_000;
        for (offset, next_producer_id, count) in [
            (70, 1_000, 0),
            (70, PRODUCER_ID_GAP, 1),
            (70 + OFFSET_GAP, PRODUCER_ID_GAP, 2),
            (70, restored, 1),
            (70 + 2 * OFFSET_GAP, restored, 3),
        ] {
            let mut image = MetadataImage::default();
            image.provenance.last_contained_offset = Offset(offset);
            image.producer_ids.next_producer_id = Some(ProducerId(next_producer_id));

            assert_eq!(recovery_count(&image), count);
        }
    }
}
