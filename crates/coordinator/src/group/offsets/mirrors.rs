//! The fences against late requests of a mirror's synchronizer (docs/design/structure.md#synchronizer-epoch).

use ottla_metadata::config::mirrors::{MIRROR_ID_PREFIX, is_mirror_client};
use ottla_protocol::types::Offset;
use twox_hash::XxHash3_64;

use super::super::coordinator::GroupCoordinator;
use super::super::interface::RequestContext;
use super::super::share::ShareGroup;
use crate::messages::{ErrorCode, OffsetCommitRequest};

const CONDITION_PREFIX: &str = "ottla-if-unchanged:";

/// Returns the member id with which an OffsetCommit without a generation applies only if its partitions have
/// the `expected` offsets, in the order of the request. [`Offset::UNKNOWN`] stands for no offset.
///
/// The commit otherwise fails with `ILLEGAL_GENERATION`. Kafka ignores the member id of such a commit.
#[must_use]
pub fn commit_condition(expected: &[Offset]) -> String {
    let bytes: Vec<u8> = expected.iter().flat_map(|offset| offset.0.max(-1).to_be_bytes()).collect();
    format!("{CONDITION_PREFIX}{:016x}", XxHash3_64::oneshot(&bytes))
}

impl GroupCoordinator {
    /// Checks the [`commit_condition`] of `request`, if it has one.
    pub(super) fn check_commit_condition(&self, request: &OffsetCommitRequest) -> Result<(), ErrorCode> {
        if request.generation_id_or_member_epoch >= 0 || !request.member_id.starts_with(CONDITION_PREFIX) {
            return Ok(());
        }

        let known = self.offsets.groups.get(request.group_id.as_str());
        let mut current = Vec::new();
        for topic in &request.topics {
            for partition in &topic.partitions {
                let slot =
                    known.and_then(|known| known.get(topic.name.as_str())?.get(&partition.partition_index));
                if slot.is_some_and(|slot| slot.in_flight > 0) {
                    return Err(ErrorCode::UNSTABLE_OFFSET_COMMIT);
                }
                let logged = slot.and_then(|slot| slot.committed.as_ref());
                current.push(logged.map_or(Offset::UNKNOWN, |logged| logged.offset.offset));
            }
        }

        if commit_condition(&current) == request.member_id {
            Ok(())
        } else {
            Err(ErrorCode::ILLEGAL_GENERATION)
        }
    }

    /// Returns `true` if a mirror tries to change the progress of consumers in a topic that is not a copy,
    /// for example with a request that arrives after the topic's promotion.
    pub(in super::super) fn is_late_mirror_write(
        &self,
        context: &RequestContext,
        group_id: &str,
        topic: &str,
    ) -> bool {
        is_mirror_client(&context.client_id)
            && !group_id.starts_with(MIRROR_ID_PREFIX)
            && !self.is_copy(topic)
    }

    /// Returns `true` if a mirror tries to delete a group that has offsets or share state. A mirror removes
    /// the progress that it has written before it deletes a group, so what remains belongs to consumers.
    pub(super) fn is_late_mirror_deletion(&self, context: &RequestContext, group_id: &str) -> bool {
        if !is_mirror_client(&context.client_id) {
            return false;
        }
        self.offsets.keys(group_id).next().is_some()
            || self.groups.get::<ShareGroup>(group_id).is_some_and(|group| self.has_share_state(group))
    }

    pub(super) fn is_copy(&self, topic: &str) -> bool {
        self.topics.image().configs.mirror_topics().contains_key(topic)
    }
}
