//! OffsetCommit and TxnOffsetCommit.

use std::sync::Arc;

use ottla_metadata::config::mirrors::MIRROR_ID_PREFIX;
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, TopicId};

use super::super::classic::ClassicGroup;
use super::super::coordinator::{Done, GroupCoordinator, Replay, Reply};
use super::super::error::{offset_commit_error, txn_offset_commit_error};
use super::super::groups::Group;
use super::super::interface::{GroupResponse, RequestContext};
use super::super::modern::Admission;
use super::super::records;
use super::{CommittedOffset, TRANSACTIONAL_SIZE};
use crate::host::{Record, RequestToken};
use crate::journal::{BatchKind, RECORD_OVERHEAD};
use crate::memory::{self, Growth};
use crate::messages::{
    ErrorCode, OffsetCommitRequest, OffsetCommitResponse, OffsetCommitResponsePartition,
    OffsetCommitResponseTopic, TxnOffsetCommitRequest, TxnOffsetCommitResponse,
    TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
};

/// First version of OffsetCommit that returns GROUP_ID_NOT_FOUND for an unknown group.
const GROUP_ID_NOT_FOUND_FROM: i16 = 9;
/// First version of TxnOffsetCommit that returns GROUP_ID_NOT_FOUND for an unknown group. Source: KIP-1319.
const TXN_GROUP_ID_NOT_FOUND_FROM: i16 = 6;
/// Size of an offset's value without its metadata, in bytes.
const VALUE_SIZE: usize = 42;

/// The fields of one partition of an OffsetCommit or TxnOffsetCommit that decide whether it is admitted.
struct Entry<'a> {
    topic: &'a str,
    topic_id: TopicId,
    partition: i32,
    metadata: Option<&'a str>,
}

/// The member identity in an OffsetCommit or TxnOffsetCommit request.
pub(in super::super) struct Committer<'a> {
    pub(in super::super) member_id: &'a str,
    pub(in super::super) group_instance_id: Option<&'a str>,
    /// The generation id or member epoch. Negative if the client is not a member.
    pub(in super::super) generation: i32,
    pub(in super::super) is_transactional: bool,
}

impl GroupCoordinator {
    /// Handles an OffsetCommit, and responds when its records are committed. Source: Kafka
    /// `OffsetMetadataManager.commitOffset`.
    pub(in super::super) fn commit_offsets(
        &mut self,
        token: RequestToken,
        context: &RequestContext,
        request: &OffsetCommitRequest,
    ) {
        // Validate the request as a whole. These errors apply to every partition.
        let committer = Committer {
            member_id: &request.member_id,
            group_instance_id: request.group_instance_id.as_deref(),
            generation: request.generation_id_or_member_epoch,
            is_transactional: false,
        };
        let admission = self.admit_commit(&request.group_id, &committer, context.api_version);

        let entries = || {
            request.topics.iter().flat_map(|topic| {
                topic.partitions.iter().map(move |partition| Entry {
                    topic: &topic.name,
                    topic_id: TopicId(topic.topic_id),
                    partition: partition.partition_index,
                    metadata: partition.committed_metadata.as_deref(),
                })
            })
        };
        if let Err(error) = admission
            .and_then(|admission| self.admit_partitions(&request.group_id, &admission, entries()))
            .and_then(|()| self.check_commit_condition(request))
            .and_then(|()| self.check_progress_reset(context, request))
        {
            let response = GroupResponse::OffsetCommit(offset_commit_error(request, error));
            return self.shared.respond(token, response);
        }

        // Only old clients choose the retention time of their offsets.
        let now = self.shared.now.wall;
        let expire_timestamp = match request.retention_time_ms {
            -1 => None,
            retention_time_ms => Some(Timestamp(now.0.saturating_add(retention_time_ms))),
        };

        // Build a record for each valid partition. An invalid one gets its own error, and the others succeed.
        let group = self.groups.intern(&request.group_id);
        let mut records = Vec::new();
        let mut topics = Vec::with_capacity(request.topics.len());
        for topic in &request.topics {
            let is_live = self.check_not_trashed(&topic.name, TopicId(topic.topic_id));
            let mut partitions = Vec::with_capacity(topic.partitions.len());
            for partition in &topic.partitions {
                let metadata = partition.committed_metadata.as_deref().unwrap_or_default();
                let leader_epoch = LeaderEpoch(partition.committed_leader_epoch);
                let offset = Offset(partition.committed_offset);

                // A mirror stores its state as offsets, which a former leader of the partition must not
                // overwrite.
                let mut checked = is_live.and(self.check_metadata(metadata));
                if group.starts_with(MIRROR_ID_PREFIX) {
                    let key = (&*topic.name, partition.partition_index);
                    checked = checked.and(self.offsets.check_fence(&group, key, (leader_epoch, offset)));
                }
                let error = checked.err().unwrap_or(ErrorCode::NONE);

                if error == ErrorCode::NONE {
                    let offset = CommittedOffset {
                        offset,
                        leader_epoch,
                        metadata: metadata.into(),
                        commit_timestamp: now,
                        expire_timestamp,
                        topic_id: TopicId(topic.topic_id),
                    };
                    records.push(self.offset_record(&group, &topic.name, partition.partition_index, offset));
                }

                partitions.push(OffsetCommitResponsePartition {
                    partition_index: partition.partition_index,
                    error_code: error.into(),
                });
            }

            let name = topic.name.clone();
            let topic_id = topic.topic_id;
            topics.push(OffsetCommitResponseTopic { name, topic_id, partitions });
        }

        let response = OffsetCommitResponse { topics, ..OffsetCommitResponse::default() };
        let reply = Reply {
            token,
            api_version: context.api_version,
            response: GroupResponse::OffsetCommit(response),
        };
        self.write_commit(BatchKind::Plain, &group, records, reply);
    }

    /// Handles a TxnOffsetCommit. Its offsets take effect when the producer's transaction commits.
    /// Source: Kafka `OffsetMetadataManager.commitTransactionalOffset`.
    pub(in super::super) fn commit_txn_offsets(
        &mut self,
        token: RequestToken,
        context: &RequestContext,
        request: &TxnOffsetCommitRequest,
    ) {
        // Validate the request as a whole. These errors apply to every partition.
        let committer = Committer {
            member_id: &request.member_id,
            group_instance_id: request.group_instance_id.as_deref(),
            generation: request.generation_id_or_member_epoch,
            is_transactional: true,
        };
        let admission = self.admit_commit(&request.group_id, &committer, context.api_version);

        let entries = || {
            request.topics.iter().flat_map(|topic| {
                // Most versions have no topic id.
                let topic_id = self.topics.topic_id(&topic.name);
                topic.partitions.iter().map(move |partition| Entry {
                    topic: &topic.name,
                    topic_id,
                    partition: partition.partition_index,
                    metadata: partition.committed_metadata.as_deref(),
                })
            })
        };
        if let Err(error) =
            admission.and_then(|admission| self.admit_partitions(&request.group_id, &admission, entries()))
        {
            let response = txn_offset_commit_error(request, error, context.api_version);
            return self.shared.respond(token, GroupResponse::TxnOffsetCommit(response));
        }

        // Build a record for each valid partition. An invalid one gets its own error, and the others succeed.
        let now = self.shared.now.wall;
        let group = self.groups.intern(&request.group_id);
        let mut records = Vec::new();
        let mut topics = Vec::with_capacity(request.topics.len());
        for topic in &request.topics {
            // Only version 6 has a topic id. Kafka stores none otherwise, but without it the offset could not
            // follow its topic into the trash.
            let topic_id = match TopicId(topic.topic_id) {
                TopicId::ZERO => self.topics.topic_id(&topic.name),
                id => id,
            };
            let is_live = self.check_not_trashed(&topic.name, topic_id);

            let mut partitions = Vec::with_capacity(topic.partitions.len());
            for partition in &topic.partitions {
                let metadata = partition.committed_metadata.as_deref().unwrap_or_default();
                let error = is_live.and(self.check_metadata(metadata)).err().unwrap_or(ErrorCode::NONE);
                if error == ErrorCode::NONE {
                    let offset = CommittedOffset {
                        offset: Offset(partition.committed_offset),
                        leader_epoch: LeaderEpoch(partition.committed_leader_epoch),
                        metadata: metadata.into(),
                        commit_timestamp: now,
                        expire_timestamp: None,
                        topic_id,
                    };
                    records.push(self.offset_record(&group, &topic.name, partition.partition_index, offset));
                }

                partitions.push(TxnOffsetCommitResponsePartition {
                    partition_index: partition.partition_index,
                    error_code: error.into(),
                });
            }

            let name = topic.name.clone();
            let topic_id = topic.topic_id;
            topics.push(TxnOffsetCommitResponseTopic { name, topic_id, partitions });
        }

        let response = TxnOffsetCommitResponse { topics, ..TxnOffsetCommitResponse::default() };
        let producer_id = ProducerId(request.producer_id);
        let kind = BatchKind::Transactional(producer_id, ProducerEpoch(request.producer_epoch));
        let response = GroupResponse::TxnOffsetCommit(response);
        let reply = Reply { token, api_version: context.api_version, response };
        self.write_commit(kind, &group, records, reply);
    }

    /// Returns the partitions that `committer` may commit. A valid commit also renews a classic member's
    /// session.
    fn admit_commit(
        &mut self,
        group_id: &str,
        committer: &Committer<'_>,
        api_version: i16,
    ) -> Result<Admission, ErrorCode> {
        let not_found_from =
            if committer.is_transactional { TXN_GROUP_ID_NOT_FOUND_FROM } else { GROUP_ID_NOT_FOUND_FROM };

        let Self { groups, shared, topics, .. } = self;
        match groups.get_any_mut(group_id) {
            Some(Group::Classic(group)) => {
                group.admit_commit(shared, committer)?;
                Ok(group.admission(committer, topics))
            }
            Some(Group::Consumer(group)) => group.admit_commit(committer, api_version),
            Some(Group::Streams(group)) => group.admit_commit(committer, api_version, topics),
            // Share groups have no committed offsets.
            Some(Group::Share(_)) => Err(ErrorCode::GROUP_ID_NOT_FOUND),
            // An admin client, or a consumer with manual assignment.
            None if committer.generation < 0 => Ok(Admission::All),
            None if api_version >= not_found_from => Err(ErrorCode::GROUP_ID_NOT_FOUND),
            None => Err(ErrorCode::ILLEGAL_GENERATION),
        }
    }

    /// Checks that the committer may commit all partitions whose metadata is valid, and that their records
    /// can fit one batch. Every record repeats the group id, so the size is checked before any record is
    /// built.
    fn admit_partitions<'a>(
        &self,
        group_id: &str,
        admission: &Admission,
        entries: impl Iterator<Item = Entry<'a>>,
    ) -> Result<(), ErrorCode> {
        let mut size = 0;
        for Entry { topic, topic_id, partition, metadata } in entries {
            let metadata = metadata.unwrap_or_default();
            if self.check_metadata(metadata).is_ok() {
                admission.admit(topic_id, partition)?;
                size +=
                    RECORD_OVERHEAD + records::offset_key_size(group_id, topic) + VALUE_SIZE + metadata.len();
            }
        }

        if size > self.shared.journal.decision_size_max() {
            return Err(ErrorCode::INVALID_COMMIT_OFFSET_SIZE);
        }
        Ok(())
    }

    fn check_metadata(&self, metadata: &str) -> Result<(), ErrorCode> {
        let size_max = self.shared.config.groups.offset_metadata_size_max;
        // The limit is in UTF-16 code units, like the length of a Java string. A string has at most as many
        // of those as bytes, so a short one need not be counted.
        if metadata.len() > size_max && metadata.encode_utf16().count() > size_max {
            Err(ErrorCode::OFFSET_METADATA_TOO_LARGE)
        } else {
            Ok(())
        }
    }

    fn offset_record(
        &self,
        group: &Arc<str>,
        topic: &str,
        partition: i32,
        mut offset: CommittedOffset,
    ) -> (Record, Replay) {
        let key = self.offsets.key(group, topic, partition);

        // Only the flexible version of the record has a topic id. Without it, the offset in memory has none
        // either.
        let is_flexible = records::is_flexible_allowed(self.topics.image());
        if !is_flexible {
            offset.topic_id = TopicId::ZERO;
        }
        (records::offset_commit(&key, Some(&offset), is_flexible), Replay::Offset(key, Some(offset)))
    }

    /// Writes the offsets, creating a simple group if the group does not exist.
    fn write_commit(
        &mut self,
        kind: BatchKind,
        group_id: &Arc<str>,
        records: Vec<(Record, Replay)>,
        reply: Reply,
    ) {
        if records.is_empty() {
            return self.shared.respond(reply.token, reply.response);
        }

        let has_group = self.groups.contains_any(group_id);
        let sizes = records.iter().map(|(_, replay)| match replay {
            Replay::Offset(key, Some(offset)) if kind == BatchKind::Plain => self.offsets.growth(key, offset),
            Replay::Offset(_, Some(offset)) => TRANSACTIONAL_SIZE + offset.metadata.len(),
            Replay::Offset(_, None) | Replay::Group => 0,
        });
        if !self.shared.memory.admits(sizes.sum(), if has_group { Growth::Existing } else { Growth::New }) {
            return self.shared.fail(reply, memory::EXHAUSTED);
        }

        let reply = Some(reply);
        if has_group {
            return self.write(kind, records, Done::Respond(reply));
        }

        let group = ClassicGroup::new(Arc::clone(group_id), self.shared.now.wall, &self.shared.memory);
        self.groups.insert(group);
        self.write(kind, records, Done::GroupCreated { group: Arc::clone(group_id), reply });
    }
}
