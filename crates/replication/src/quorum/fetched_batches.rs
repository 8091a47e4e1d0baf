//! Validation of the batches that a follower has fetched, and extraction of their control records.
//!
//! Each batch must be contiguous with the previous one, be complete, have a valid CRC, and have an epoch
//! between the log's last epoch and the leader's. The first invalid batch and all later ones are dropped and
//! fetched again. Source: Kafka `KafkaRaftClient.appendAsFollower`, `UnifiedLog.appendAsFollower`.

use ottla_protocol::record::batches;
use ottla_protocol::types::{LeaderEpoch, Offset};

use super::control::{self, ControlRecord};
use super::log_state::OffsetAndEpoch;

/// A validated batch that can be appended.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct FetchedBatch {
    pub(super) base_offset: Offset,
    pub(super) last_offset: Offset,
    pub(super) epoch: LeaderEpoch,
    pub(super) control: Vec<(Offset, ControlRecord)>,
}

/// Returns the valid batches at the start of `bytes` that continue a log ending at `end`, and their total
/// size in bytes.
pub(super) fn validate_batches(
    bytes: &[u8],
    end: OffsetAndEpoch,
    leader_epoch: LeaderEpoch,
) -> (Vec<FetchedBatch>, usize) {
    let mut end = end;
    let mut size = 0;
    let mut accepted = Vec::new();

    for batch in batches(bytes).map_while(Result::ok) {
        let header = batch.header();
        let is_contiguous = header.base_offset == end.offset && header.last_offset_delta >= 0;
        let is_epoch_valid = (end.epoch..=leader_epoch).contains(&header.leader_epoch);
        if !is_contiguous || !is_epoch_valid || batch.verify_crc().is_err() {
            break;
        }
        let Ok(control) = control::records_of(&batch) else { break };

        let last_offset = header.base_offset.plus(i64::from(header.last_offset_delta));
        let base_offset = header.base_offset;
        let epoch = header.leader_epoch;
        accepted.push(FetchedBatch { base_offset, last_offset, epoch, control });

        end = OffsetAndEpoch { epoch, offset: last_offset.next() };
        size += header.size_bytes;
    }
    (accepted, size)
}

#[cfg(test)]
mod tests {
    use ottla_protocol::record::{BatchBuilder, BatchOptions};
    use ottla_protocol::time::Timestamp;

    use super::*;

    fn batch(base_offset: i64, epoch: i32, count: usize) -> Vec<u8> {
        let options = BatchOptions {
            base_offset: Offset(base_offset),
            leader_epoch: LeaderEpoch(epoch),
            ..BatchOptions::default()
        };
        let mut builder = BatchBuilder::new(options);
        for _ in 0..count {
            builder.append(Timestamp(1), None, Some(b"value"), &[]).unwrap();
        }
        builder.build()
    }

    fn accepted(batches: &[Vec<u8>]) -> usize {
        let end = OffsetAndEpoch { epoch: LeaderEpoch(3), offset: Offset(10) };
        let bytes = batches.concat();
        let (accepted, size) = validate_batches(&bytes, end, LeaderEpoch(5));
        assert_eq!(size, batches[..accepted.len()].iter().map(Vec::len).sum::<usize>());
        accepted.len()
    }

    #[test]
    fn only_contiguous_intact_batches_with_valid_epochs_are_accepted() {
        let good = [batch(10, 3, 2), batch(12, 5, 1)];
        assert_eq!(accepted(&good), 2);
        assert_eq!(accepted(&[batch(11, 3, 1)]), 0, "a gap");
        assert_eq!(accepted(&[batch(9, 3, 2)]), 0, "an overlap");
        assert_eq!(accepted(&[batch(10, 2, 1)]), 0, "an epoch below the log's");
        assert_eq!(accepted(&[batch(10, 6, 1)]), 0, "an epoch above the leader's");
        assert_eq!(accepted(&[batch(10, 5, 1), batch(11, 4, 1)]), 1, "a decreasing epoch");
        let mut corrupt = good.to_vec();
        *corrupt[1].last_mut().unwrap() ^= 1;
        assert_eq!(accepted(&corrupt), 1, "a wrong checksum");
        let mut truncated = good.to_vec();
        truncated[1].pop();
        assert_eq!(accepted(&truncated), 1, "a partial last batch, as a fetch may return");
    }
}
