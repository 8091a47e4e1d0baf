//! OffsetFetch.

use ottla_metadata::config::mirrors::SynchronizerId;
use ottla_metadata::trash::TrashImage;
use ottla_protocol::types::TopicId;

use super::super::coordinator::{Done, GroupCoordinator, StableFetch};
use super::super::error::{from_append, no_offset, offset_fetch_error};
use super::super::groups::Group;
use super::super::interface::{GroupResponse, OffsetFetch, RequestContext};
use super::super::modern;
use super::Slot;
use crate::host::RequestToken;
use crate::journal::WriteResult;
use crate::messages::{
    ErrorCode, OffsetFetchRequestGroup, OffsetFetchResponseGroup, OffsetFetchResponsePartitions,
    OffsetFetchResponseTopics,
};

impl GroupCoordinator {
    /// Handles an OffsetFetch from the committed offsets. With `require_stable` it first waits until all
    /// earlier decisions are committed.
    /// Source: Kafka `GroupCoordinatorService.fetchOffsets`.
    pub(in super::super) fn fetch_offsets(
        &mut self,
        token: RequestToken,
        context: &RequestContext,
        request: OffsetFetch,
    ) {
        if let Err(error) = self.admit_fetch(&request) {
            let response = offset_fetch_error(&request.group, error, context.api_version);
            return self.shared.respond(token, GroupResponse::OffsetFetch(response));
        }

        // A synchronizer must see the writes that were accepted in earlier epochs. And while offsets move
        // into the trash or back, the committed ones are under the wrong names. So those fetches wait too.
        let is_synchronizer = SynchronizerId::parse(&context.client_id).is_some();
        if !request.require_stable && !is_synchronizer && !self.trash_moves.is_in_flight() {
            let response = self.committed_offsets(&request);
            return self.shared.respond(token, GroupResponse::OffsetFetch(response));
        }

        let fetch = Box::new(StableFetch { token, api_version: context.api_version, request });
        let waits = self.shared.journal.push_after_all(Done::StableFetch(Some(fetch)), self.shared.now);
        if let Err(Done::StableFetch(Some(fetch))) = waits {
            self.finish_stable_fetch(&fetch, WriteResult::Committed);
        }
    }

    /// Returns the estimated bytes that the response to `request` copies from the committed offsets.
    pub(in super::super) fn fetch_size(&self, request: &OffsetFetch) -> usize {
        let Some(known) = self.offsets.groups.get(request.group.group_id.as_str()) else { return 0 };
        let size = |slot: &Slot| size_of::<OffsetFetchResponsePartitions>() + slot.metadata_size();

        let Some(topics) = &request.group.topics else {
            return known
                .iter()
                .map(|(name, slots)| name.len() + slots.values().map(size).sum::<usize>())
                .sum();
        };

        let topics = topics.iter().filter_map(|topic| Some((known.get(topic.name.as_str())?, topic)));
        topics
            .flat_map(|(slots, topic)| topic.partition_indexes.iter().filter_map(|index| slots.get(index)))
            .map(size)
            .sum()
    }

    /// Checks that the client may fetch offsets. A member of a consumer or streams group must send its
    /// current epoch.
    fn admit_fetch(&self, request: &OffsetFetch) -> Result<(), ErrorCode> {
        let OffsetFetchRequestGroup { group_id, member_id, member_epoch, .. } = &request.group;
        match self.groups.get_any(group_id) {
            Some(Group::Consumer(group)) => {
                modern::admit_fetch(&group.members, member_id.as_deref(), *member_epoch)
            }
            Some(Group::Streams(group)) => {
                modern::admit_fetch(&group.members, member_id.as_deref(), *member_epoch)
            }
            Some(Group::Share(_)) => Err(ErrorCode::GROUP_ID_NOT_FOUND),
            Some(Group::Classic(_)) | None => Ok(()),
        }
    }

    /// Responds to a stable fetch after the decisions that it waited for are committed or have failed.
    pub(in super::super) fn finish_stable_fetch(&mut self, fetch: &StableFetch, result: WriteResult) {
        let error = match result.error() {
            None => {
                let response = self.committed_offsets(&fetch.request);
                return self.shared.respond(fetch.token, GroupResponse::OffsetFetch(response));
            }
            // Old consumers do not retry on COORDINATOR_NOT_AVAILABLE. Source: Kafka
            // `handleOffsetFetchException`.
            Some(
                ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
                | ErrorCode::NOT_ENOUGH_REPLICAS
                | ErrorCode::REQUEST_TIMED_OUT,
            ) => ErrorCode::NOT_COORDINATOR,
            Some(error) => from_append(error),
        };
        self.shared.fail_fetch(fetch, error);
    }

    /// Builds the result for one group. Source: Kafka `OffsetMetadataManager.fetchOffsets`,
    /// `fetchAllOffsets`.
    fn committed_offsets(&self, request: &OffsetFetch) -> OffsetFetchResponseGroup {
        let OffsetFetch { group, require_stable } = request;
        let topics = match &group.topics {
            None => self.all_committed(&group.group_id, *require_stable),
            Some(_) => self.requested_committed(group, *require_stable),
        };
        OffsetFetchResponseGroup {
            group_id: group.group_id.clone(),
            topics,
            ..OffsetFetchResponseGroup::default()
        }
    }

    fn requested_committed(
        &self,
        group: &OffsetFetchRequestGroup,
        require_stable: bool,
    ) -> Vec<OffsetFetchResponseTopics> {
        let known = self.known_offsets(&group.group_id);
        let trash = &self.topics.image().trash;

        let topics = group.topics.iter().flatten().map(|topic| {
            let slots = known.and_then(|topics| topics.get(topic.name.as_str()));
            let partitions = topic.partition_indexes.iter().map(|&partition| {
                let slot = slots.and_then(|slots| slots.get(&partition));
                let fetched = slot
                    .and_then(|slot| slot.fetch(partition, TopicId(topic.topic_id), require_stable, trash));
                fetched.unwrap_or_else(|| no_offset(partition))
            });
            OffsetFetchResponseTopics {
                name: topic.name.clone(),
                topic_id: topic.topic_id,
                partitions: partitions.collect(),
            }
        });
        topics.collect()
    }

    /// Returns all committed offsets of a group, for a request that names no topics.
    fn all_committed(&self, group_id: &str, require_stable: bool) -> Vec<OffsetFetchResponseTopics> {
        let trash = &self.topics.image().trash;
        let topics = self.known_offsets(group_id).into_iter().flatten().map(|(name, slots)| {
            let committed = slots.iter().filter(|(_, slot)| slot.committed.is_some());
            OffsetFetchResponseTopics {
                name: name.to_string(),
                partitions: committed
                    .filter_map(|(&partition, slot)| {
                        slot.fetch(partition, TopicId::ZERO, require_stable, trash)
                    })
                    .collect(),
                ..OffsetFetchResponseTopics::default()
            }
        });
        topics.filter(|topic| !topic.partitions.is_empty()).collect()
    }

    fn known_offsets(&self, group_id: &str) -> Option<&super::Topics> {
        if self.groups.contains_any(group_id) { self.offsets.groups.get(group_id) } else { None }
    }
}

impl Slot {
    /// Returns the OffsetFetch result of the partition, or `None` if it has no offset or the offset has a
    /// different topic id or one in the `trash`. A zero `topic_id` matches any.
    fn fetch(
        &self,
        partition_index: i32,
        topic_id: TopicId,
        require_stable: bool,
        trash: &TrashImage,
    ) -> Option<OffsetFetchResponsePartitions> {
        // The offset may change when the transaction ends, so the client must retry.
        if require_stable && !self.open_transactions.is_empty() {
            let error_code = ErrorCode::UNSTABLE_OFFSET_COMMIT.into();
            return Some(OffsetFetchResponsePartitions { error_code, ..no_offset(partition_index) });
        }

        let offset = &self.committed.as_ref()?.offset;
        let is_known = offset.topic_id != TopicId::ZERO && topic_id != TopicId::ZERO;
        if (is_known && offset.topic_id != topic_id) || trash.contains(offset.topic_id) {
            return None;
        }

        Some(OffsetFetchResponsePartitions {
            partition_index,
            committed_offset: offset.offset.0,
            committed_leader_epoch: offset.leader_epoch.0,
            metadata: Some((*offset.metadata).to_owned()),
            error_code: ErrorCode::NONE.into(),
        })
    }
}
