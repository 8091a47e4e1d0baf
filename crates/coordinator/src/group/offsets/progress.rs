//! The protection of the offsets in which Ottla keeps its own progress
//! (docs/design/groups.md#service-progress).
//!
//! Such a group has no members, so it looks abandoned to a tool that deletes or resets all empty groups. The
//! rules hold for every user, because they guard against a mistake, and are no matter of rights.

use ottla_metadata::config::DEAD_LETTER_TOPIC;
use ottla_metadata::config::mirrors::{MIRROR_ID_PREFIX, is_mirror_client};
use ottla_metadata::config::queues::{DELAY_ID_PREFIX, DELAY_TARGET, REDRIVE_GROUP_SUFFIX};
use ottla_metadata::trash;
use ottla_protocol::types::Offset;

use super::super::coordinator::GroupCoordinator;
use super::super::interface::RequestContext;
use super::CommittedOffset;
use crate::delay::{Checkpoint, StoredOffset};
use crate::messages::{ErrorCode, OffsetCommitRequest, OffsetDeleteRequest};

/// The feature whose progress an offset is.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Owner {
    DelayTopic,
    Mirror,
    Redrive,
    /// A delay topic or a dead-letter topic that is in the trash, and gets its offsets back with a restore.
    Trash,
}

impl GroupCoordinator {
    /// Returns the reason why a group must not be deleted, with the remedy, if it has protected offsets.
    pub(super) fn progress_refusal(&self, context: &RequestContext, group_id: &str) -> Option<String> {
        let mut topics = self.offsets.groups.get(group_id)?.keys();
        let owner = topics.find_map(|topic| self.owner_of(context, group_id, topic))?;

        // The text names no topic, because that may be hidden from the user.
        Some(match owner {
            Owner::DelayTopic => {
                "The group stores which records its delay topic has forwarded, and they would be \
                                  forwarded again. Delete the delay topic instead."
                    .to_owned()
            }
            Owner::Mirror => {
                "The group stores the progress of a mirror. Promote the mirror's topics, or delete \
                              them, instead."
                    .to_owned()
            }
            Owner::Redrive => format!(
                "The group stores which dead letters were sent back, and they would be sent again. First delete \
                 the dead-letter topic, or the config {DEAD_LETTER_TOPIC} of the share group."
            ),
            Owner::Trash => {
                "The group stores the progress of a queue whose topic is in the trash, and a restore \
                             would repeat its jobs. First erase that topic with `ottla trash empty`."
                    .to_owned()
            }
        })
    }

    /// Returns `true` if `request` would delete a protected offset. The checkpoint of a delay topic is not
    /// protected if it cannot be read, because only its deletion lets the partition continue.
    pub(super) fn deletes_progress(&self, context: &RequestContext, request: &OffsetDeleteRequest) -> bool {
        request.topics.iter().any(|topic| {
            let Some(owner) = self.owner_of(context, &request.group_id, &topic.name) else { return false };
            topic.partitions.iter().any(|partition| {
                let stored = self.stored_offset(&request.group_id, &topic.name, partition.partition_index);
                let is_unreadable = stored.is_some_and(|stored| !is_checkpoint(stored));
                !(owner == Owner::DelayTopic && is_unreadable)
            })
        })
    }

    /// Checks that `request` resets no protected offset. A *reset* is a commit without a generation and
    /// without metadata. A redrive commits as a member, and the checkpoints of the others have metadata.
    pub(super) fn check_progress_reset(
        &self,
        context: &RequestContext,
        request: &OffsetCommitRequest,
    ) -> Result<(), ErrorCode> {
        if request.generation_id_or_member_epoch >= 0 {
            return Ok(());
        }

        for topic in &request.topics {
            let Some(owner) = self.owner_of(context, &request.group_id, &topic.name) else { continue };
            for partition in &topic.partitions {
                let is_reset = partition.committed_metadata.as_deref().is_none_or(str::is_empty);

                // A restore sets the progress of a redrive that has none yet, and may repeat that step.
                let stored = self.stored_offset(&request.group_id, &topic.name, partition.partition_index);
                let loses_nothing = stored.is_none_or(|stored| {
                    stored.offset == Offset(partition.committed_offset) && stored.metadata.is_empty()
                });
                if is_reset && !(owner == Owner::Redrive && loses_nothing) {
                    return Err(ErrorCode::POLICY_VIOLATION);
                }
            }
        }
        Ok(())
    }

    /// Returns the feature that needs the offsets of a group in `topic`. Returns `None` if there is none, or
    /// if the client is a mirror, which maintains all of these offsets for its copies.
    ///
    /// The name of the group is not enough. For example, `x.redrive` is an ordinary group unless `topic` is
    /// the dead-letter topic of `x`.
    fn owner_of(&self, context: &RequestContext, group_id: &str, topic: &str) -> Option<Owner> {
        if is_mirror_client(&context.client_id) {
            return None;
        }
        if group_id.starts_with(MIRROR_ID_PREFIX) {
            return self.is_copy(topic).then_some(Owner::Mirror);
        }

        let image = self.topics.image();
        let delay_topic = group_id.strip_prefix(DELAY_ID_PREFIX);
        let share_group = group_id.strip_suffix(REDRIVE_GROUP_SUFFIX);
        let dead_letter_topic = share_group.and_then(|group| image.configs.dead_letter_topic(group));

        if let Some(id) = trash::parse_name(topic) {
            let entry = image.trash.get(id)?;
            let name = Some(&*entry.topic.name);
            let is_delay_topic = delay_topic == name && entry.configs.contains_key(DELAY_TARGET);
            return (is_delay_topic || dead_letter_topic == name).then_some(Owner::Trash);
        }

        if delay_topic == Some(topic) && image.configs.delay_targets().contains_key(topic) {
            return Some(Owner::DelayTopic);
        }
        (dead_letter_topic == Some(topic)).then_some(Owner::Redrive)
    }

    fn stored_offset(&self, group_id: &str, topic: &str, partition: i32) -> Option<&CommittedOffset> {
        let slot = self.offsets.groups.get(group_id)?.get(topic)?.get(&partition)?;
        slot.committed.as_ref().map(|logged| &logged.offset)
    }
}

fn is_checkpoint(committed: &CommittedOffset) -> bool {
    let stored = StoredOffset {
        offset: committed.offset,
        leader_epoch: committed.leader_epoch,
        metadata: committed.metadata.to_string(),
    };
    Checkpoint::load(committed.topic_id, Some(&stored)).is_ok()
}
