//! AlterShareGroupOffsets and DeleteShareGroupOffsets, which change the offsets of an empty share group.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_metadata::api_error::ApiError;
use ottla_protocol::types::{Offset, TopicId, Uuid};

use super::super::coordinator::{GroupCoordinator, Reply};
use super::super::interface::{GroupResponse, RequestContext};
use super::super::modern::GroupUpdate;
use super::change::StateTopic;
use super::change::new_epoch;
use super::describe::GROUP_TYPE;
use super::jobs::{JobCompletion, Outcomes, PendingJob};
use super::{Decision, Partitions, ShareGroup, ShareOperation, no_group};
use crate::host::RequestToken;
use crate::memory::{self, Growth};
use crate::messages::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse, AlteredSharePartition, AlteredShareTopic,
    DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsResponse, DeletedShareTopic, ErrorCode,
};

const NO_COPY: &str = "A mirror changes only the offsets of its copies.";
const NO_START_OFFSET: &str = "-1 is not a valid start offset. To reset the group, delete its offsets.";

impl GroupCoordinator {
    /// Resets the start offsets of partitions. Source: Kafka `GroupMetadataManager.alterShareGroupOffsets`.
    pub(in super::super) fn alter_share_offsets(
        &mut self,
        token: RequestToken,
        context: &RequestContext,
        request: &AlterShareGroupOffsetsRequest,
    ) {
        let group_id = request.group_id.as_str();
        let is_late = request
            .topics
            .iter()
            .any(|topic| self.is_late_mirror_write(context, group_id, &topic.topic_name));
        let is_created = !self.groups.contains::<ShareGroup>(group_id);
        let error = match self.groups.get::<ShareGroup>(group_id) {
            _ if is_late => Some(ApiError::new(ErrorCode::POLICY_VIOLATION, NO_COPY)),
            Some(group) if !group.is_empty() => Some(non_empty()),
            None if self.groups.contains_any(group_id) => Some(no_group(group_id, true)),
            _ if self.shared.memory.is_full(if is_created { Growth::New } else { Growth::Existing }) => {
                Some(ApiError::new(memory::EXHAUSTED, memory::EXHAUSTED_MESSAGE))
            }
            Some(group) => {
                let names = request.topics.iter().map(|topic| topic.topic_name.as_str());
                group.check_added_topics(context, names).err()
            }
            None => None,
        };
        if let Some(error) = error {
            let response = AlterShareGroupOffsetsResponse {
                error_code: error.code.into(),
                error_message: Some(error.text().to_owned()),
                ..AlterShareGroupOffsetsResponse::default()
            };
            return self.shared.respond(token, GroupResponse::AlterShareGroupOffsets(response));
        }

        // Validate each partition. The valid ones go to `offsets` for the share coordinator, and to
        // `initializing` for the group's record.
        let mut update = self.open_share_group(group_id);
        let now_ms = self.shared.now.wall.0;
        let mut responses = Vec::new();
        let mut initializing = BTreeMap::new();
        let mut offsets = BTreeMap::new();
        for requested in &request.topics {
            let topic = self.topics.topic(&requested.topic_name);
            let mut starts = BTreeMap::new();
            let partitions = requested.partitions.iter().map(|partition| {
                let index = partition.partition_index;
                if !topic.is_some_and(|topic| topic.partitions.contains_key(&index)) {
                    return altered(index, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
                }

                // The share coordinator would treat -1 as a late retry of an initialization, and ignore it
                // (docs/design/groups.md#share-differences).
                if Offset(partition.start_offset) == Offset::UNKNOWN {
                    let error_message = Some(NO_START_OFFSET.to_owned());
                    return AlteredSharePartition {
                        error_message,
                        ..altered(index, ErrorCode::INVALID_REQUEST)
                    };
                }

                starts.insert(index, Offset(partition.start_offset));
                altered(index, ErrorCode::NONE)
            });
            responses.push(AlteredShareTopic {
                topic_name: requested.topic_name.clone(),
                partitions: partitions.collect(),
                topic_id: topic.map_or(Uuid::ZERO, |topic| topic.id.0),
            });

            if let Some(topic) = topic
                && !starts.is_empty()
            {
                // A request may name a topic more than once.
                let name = requested.topic_name.clone();
                let empty = StateTopic { name, partitions: BTreeSet::new(), since_ms: now_ms };
                initializing.entry(topic.id).or_insert(empty).partitions.extend(starts.keys());
                offsets.entry(topic.id).or_insert_with(BTreeMap::new).extend(starts);
            }
        }

        let response =
            AlterShareGroupOffsetsResponse { responses, ..AlterShareGroupOffsetsResponse::default() };
        let response = GroupResponse::AlterShareGroupOffsets(response);
        let reply = Some(Reply { token, api_version: context.api_version, response });

        if offsets.is_empty() {
            let unchanged = GroupUpdate::<ShareGroup>::new(&update.group, reply);
            if is_created {
                // No record is written, so the group must not exist in memory either.
                self.roll_back(update, ErrorCode::NONE);
            }
            return self.write_update(unchanged);
        }

        // Once the record is committed, the share coordinator resets the state. The response waits for that.
        let Some(group) = self.groups.get_mut::<ShareGroup>(&update.group) else { return };
        let mut decision = Decision::new(group);

        // The new epoch distinguishes this reset from a retry of an earlier one. Source: KAFKA-20910.
        let state_epoch = decision.group.group_epoch.saturating_add(1);
        decision.apply(new_epoch(state_epoch, decision.group.metadata_hash));
        decision.begin_initializing(initializing);

        let operation = ShareOperation::Initialize { state_epoch, partitions: offsets };
        update.append(decision);
        update.follow_up = Some(PendingJob { operation, completion: JobCompletion::Altered(reply) });
        self.write_update(update);
    }

    /// Deletes the state of topics. Source: Kafka `GroupCoordinatorShard.initiateDeleteShareGroupOffsets`.
    pub(in super::super) fn delete_share_offsets(
        &mut self,
        token: RequestToken,
        context: &RequestContext,
        request: &DeleteShareGroupOffsetsRequest,
    ) {
        let group_id = request.group_id.as_str();
        let is_late = request
            .topics
            .iter()
            .any(|topic| self.is_late_mirror_write(context, group_id, &topic.topic_name));
        let Self { groups, shared, topics, .. } = self;
        let error = match groups.get::<ShareGroup>(group_id) {
            _ if is_late => Some(ApiError::new(ErrorCode::POLICY_VIOLATION, NO_COPY)),
            Some(group) if !group.is_empty() => Some(non_empty()),
            Some(_) => None,
            None => Some(groups.not_found(group_id, GROUP_TYPE)),
        };

        let mut response = DeleteShareGroupOffsetsResponse::default();
        if let Some(error) = error {
            response.error_code = error.code.into();
            response.error_message = Some(error.text().to_owned());
            return shared.respond(token, GroupResponse::DeleteShareGroupOffsets(response));
        }

        // A group that has never had state has nothing to delete, and its response lists no topics.
        let Some(group) = groups.get_mut::<ShareGroup>(group_id) else { return };
        let requested_topics = if group.state_partitions.is_some() { &request.topics[..] } else { &[] };

        // Mark the topics as deleting. One that already has this mark is deleted again. Its partitions are
        // not recorded, so any of them may have state.
        let mut state = group.state_partitions();
        let mut partitions = Partitions::new();
        for requested in requested_topics {
            let Some(topic) = topics.topic(&requested.topic_name) else {
                let error = ErrorCode::UNKNOWN_TOPIC_OR_PARTITION;
                response.responses.push(not_deleted(&requested.topic_name, error, error.message()));
                continue;
            };
            if let Some(initialized) = state.initialized.remove(&topic.id) {
                state.deleting.insert(topic.id, requested.topic_name.clone());
                partitions.insert(topic.id, initialized.partitions);
            } else if state.deleting.contains_key(&topic.id) {
                partitions.entry(topic.id).or_insert_with(|| topic.partitions.keys().copied().collect());
            } else {
                let error = ErrorCode::UNKNOWN_TOPIC_OR_PARTITION;
                let message = "There is no offset information to delete.";
                response.responses.push(not_deleted(&requested.topic_name, error, message));
            }
        }

        // If there is state to delete, the response waits for the share coordinator.
        let mut update = group.update_state_partitions(state, None);
        let response = GroupResponse::DeleteShareGroupOffsets(response);
        let reply = Some(Reply { token, api_version: context.api_version, response });
        if partitions.is_empty() {
            update.reply = reply;
        } else {
            update.follow_up = Some(PendingJob {
                operation: ShareOperation::Delete { partitions },
                completion: JobCompletion::OffsetsDeleted(reply),
            });
        }
        self.write_update(update);
    }

    /// Handles the result of deleting the state of topics. Source: Kafka `completeDeleteShareGroupOffsets`.
    pub(super) fn offsets_deleted(
        &mut self,
        group_id: &Arc<str>,
        outcomes: &Outcomes,
        mut reply: Option<Reply>,
    ) {
        // The response has one result for each topic: the first error of its partitions.
        let mut errors = BTreeMap::<TopicId, ErrorCode>::new();
        for ((topic_id, _), error) in outcomes {
            let first = errors.entry(*topic_id).or_insert(ErrorCode::NONE);
            if *first == ErrorCode::NONE {
                *first = *error;
            }
        }

        if let Some(Reply { response: GroupResponse::DeleteShareGroupOffsets(response), .. }) = &mut reply {
            for (topic_id, error) in &errors {
                let topic = self.topics.image().topics.by_id(*topic_id);
                let name = topic.map(|topic| topic.name.to_string()).unwrap_or_default();
                let mut result = not_deleted(&name, *error, error.message());
                result.topic_id = topic_id.0;
                if *error == ErrorCode::NONE {
                    result.error_message = None;
                }
                response.responses.push(result);
            }
        }

        // A topic that failed stays marked as deleting, so that another request can retry it.
        let update = match self.groups.get_mut::<ShareGroup>(group_id) {
            Some(group) => {
                let mut state = group.state_partitions();
                state.deleting.retain(|id, _| errors.get(id) != Some(&ErrorCode::NONE));
                group.update_state_partitions(state, reply)
            }
            None => GroupUpdate::new(group_id, reply),
        };
        self.write_update(update);
    }
}

impl Reply {
    /// Adds the share coordinator's errors to an AlterShareGroupOffsets response.
    pub(super) fn with_alter_errors(mut self, outcomes: &Outcomes) -> Self {
        if let GroupResponse::AlterShareGroupOffsets(response) = &mut self.response {
            for topic in &mut response.responses {
                for partition in &mut topic.partitions {
                    let outcome = outcomes.get(&(TopicId(topic.topic_id), partition.partition_index));
                    if let Some(error) = outcome.filter(|error| **error != ErrorCode::NONE) {
                        *partition = altered(partition.partition_index, *error);
                    }
                }
            }
        }
        self
    }
}

fn non_empty() -> ApiError {
    ApiError::new(ErrorCode::NON_EMPTY_GROUP, ErrorCode::NON_EMPTY_GROUP.message())
}

fn altered(partition_index: i32, error: ErrorCode) -> AlteredSharePartition {
    AlteredSharePartition {
        partition_index,
        error_code: error.into(),
        error_message: (error != ErrorCode::NONE).then(|| error.message().to_owned()),
    }
}

fn not_deleted(topic_name: &str, error: ErrorCode, message: &str) -> DeletedShareTopic {
    DeletedShareTopic {
        topic_name: topic_name.to_owned(),
        error_code: error.into(),
        error_message: Some(message.to_owned()),
        ..DeletedShareTopic::default()
    }
}
