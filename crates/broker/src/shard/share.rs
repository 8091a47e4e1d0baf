//! `SharePartitionManager`: acquires records for the members of share groups, and applies their
//! acknowledgements.
//!
//! ```text
//! connection's shard                          partition's shard               share coordinator's shard
//!   ShareFetch ─► session ─► ShareAcknowledge ─► share partition ─► persister ─► __share_group_state
//!                        └─► ShareRead ────────► reads the log, acquires
//!   one response          ◄── the responses to the sub-requests
//!   no records? waits     ◄── ShareRecordsAvailable: records were appended or released
//! ```
//! Source: Kafka `SharePartitionManager`, `DelayedShareFetch`.

use std::collections::{BTreeMap, VecDeque};

use dead_letters::DeadLetterWriter;
use ottla_coordinator::group::{ShareJob, ShareJobToken};
use ottla_coordinator::share_state::{ShareStateRequest, ShareStateResponse};
use ottla_metadata::delta::MetadataChanges;
use ottla_metadata::image::ConfigResourceType;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::list_offsets_response::ListOffsetsResponse;
use ottla_protocol::messages::produce_response::ProduceResponse;
use ottla_protocol::time::{Monotonic, Now};
use ottla_protocol::types::{PartitionId, TopicId};
use partitions::SharePartitions;
use persister::{Call, Calls, Purpose};
use recovery::Recovery;

use crate::peer::PeerResponseBody;
use crate::request::RequestId;
use crate::shard::context::ShardContext;
use crate::shard::job::dead_letters::DeadLetterBatch;
use crate::shard::job::summaries::Summarized;
use crate::shard::purgatory::{DelayedOperationId, Purgatory};
use crate::shard::replica::ReplicaManager;
use crate::shard::rpc::fan_out::SubResponse;
use crate::shard::rpc::share::{Acknowledge, CallPart, Member, SharePartitionId, ShareReadRequest};

mod config;
mod dead_letters;
mod dropped;
mod inter_broker;
mod partitions;
mod persister;
mod read;
mod recovery;
mod status;
mod summaries;

pub use status::SharePartitionStatus;

/// An operation of the [`SharePartitionManager`] that waits.
enum Delayed {
    /// A read that waits for the disk.
    Read(RequestId, Box<ShareReadRequest>),
    /// A read that waits for remote storage.
    RemoteRead(RequestId, Box<ShareReadRequest>),
    /// A call to share coordinators that waits for its next attempt or its next slice.
    Call(Box<Call>),
    /// A write of dead letters that waits for its next attempt, with the failures so far.
    DeadLetters(SharePartitionId, dead_letters::Failures),
}

/// The result of a call to share coordinators that another component has started.
pub(crate) enum ShareEvent {
    /// The job of the group coordinator on `partition` has ended, with an error code for each share
    /// partition.
    JobDone { partition: PartitionId, job: ShareJobToken, outcomes: BTreeMap<(TopicId, i32), ErrorCode> },
    /// The state summaries for a DescribeShareGroupOffsets, in the order of its requests.
    Summaries { waiter: DelayedOperationId, summaries: Vec<(ShareStateRequest, ShareStateResponse)> },
}

/// The share partitions of one shard, and the persister of their state.
#[derive(Default)]
pub(crate) struct SharePartitionManager {
    share_partitions: SharePartitions,
    calls: Calls,
    dead_letters: DeadLetterWriter,
    dropped: dropped::DroppedRecords,
    recovery: Recovery,
    summary_jobs: summaries::SummaryJobs,
    delayed: Purgatory<Delayed>,
    events: VecDeque<ShareEvent>,
}

impl SharePartitionManager {
    pub fn has_events(&self) -> bool {
        !self.events.is_empty()
    }

    pub fn poll_event(&mut self) -> Option<ShareEvent> {
        self.events.pop_front()
    }

    /// Returns the time of the next call to [`Self::tick`].
    pub fn next_deadline(&self) -> Monotonic {
        if self.dead_letters.is_ready() {
            return Monotonic(0);
        }
        let delayed = self.delayed.next_deadline().unwrap_or(Monotonic::NEVER);
        self.share_partitions.deadline.min(delayed).min(self.recovery.scan_at)
    }

    /// Handles a new metadata image.
    pub(crate) fn on_metadata(&mut self, cx: &ShardContext, changes: &MetadataChanges, now: Now) {
        if changes.features
            || changes.configs.iter().any(|resource| {
                matches!(resource.kind, ConfigResourceType::Group | ConfigResourceType::Broker)
            })
        {
            self.apply_group_configs(cx);
        }

        if cx.has_dead_letter_queues() {
            self.recovery.schedule_scan(now);
        }
    }

    /// Handles the result of a job that copies records into dead letters.
    pub(crate) fn on_dead_letters_copied(
        &mut self,
        cx: &mut ShardContext,
        number: u64,
        result: Result<Option<DeadLetterBatch>, String>,
        now: Now,
    ) {
        dead_letters::on_batch(self, cx, number, result, now);
    }

    /// Handles the result of a job that summarizes records.
    pub(crate) fn on_summarized(&mut self, cx: &mut ShardContext, done: Summarized) {
        summaries::on_done(self, cx, done);
    }

    /// Handles the response of a dead-letter topic's leader; `None` if the request failed.
    pub(crate) fn on_dead_letters_produced(
        &mut self,
        cx: &mut ShardContext,
        number: u64,
        response: Option<&ProduceResponse>,
        now: Now,
    ) {
        dead_letters::on_response(self, cx, number, response, now);
    }

    /// Reads and acquires records for a member. The result is sent to `reply_to`.
    pub(crate) fn read_records(
        &mut self,
        cx: &mut ShardContext,
        replicas: &mut ReplicaManager,
        reply_to: RequestId,
        request: ShareReadRequest,
        now: Now,
    ) {
        read::begin(self, cx, replicas, reply_to, request, now);
    }

    /// Applies a member's acknowledgements. The result is sent to `reply_to` once it is durable.
    pub(crate) fn acknowledge(
        &mut self,
        cx: &mut ShardContext,
        replicas: &mut ReplicaManager,
        reply_to: RequestId,
        request: Acknowledge,
        now: Now,
    ) {
        partitions::acknowledge(self, cx, replicas, reply_to, request, now);
    }

    /// Releases the records of a member whose session has ended.
    pub(crate) fn release_member(&mut self, cx: &mut ShardContext, member: &Member) {
        partitions::end_session(self, cx, member);
    }

    /// Runs a group coordinator's job. [`ShareEvent::JobDone`] brings the result.
    pub(crate) fn run_job(&mut self, cx: &mut ShardContext, coordinator: PartitionId, job: ShareJob) {
        persister::run_job(self, cx, coordinator, job);
    }

    /// Reads state summaries from the share coordinators. [`ShareEvent::Summaries`] brings the result.
    pub(crate) fn read_summaries(
        &mut self,
        cx: &mut ShardContext,
        waiter: DelayedOperationId,
        requests: Vec<ShareStateRequest>,
    ) {
        persister::call(self, cx, Purpose::Summaries(waiter), requests);
    }

    /// Handles the responses of this broker's share coordinators to their part of a call.
    pub(crate) fn on_local_states(
        &mut self,
        cx: &mut ShardContext,
        replicas: &mut ReplicaManager,
        part: CallPart,
        responses: Vec<SubResponse>,
        now: Now,
    ) {
        let responses = responses.into_iter().filter_map(SubResponse::into_share_state).collect();
        if let Some(call) = self.calls.on_part_response(part, responses) {
            persister::finished(self, cx, replicas, call, now);
        }
    }

    /// Handles another broker's response to its part of a call; `None` if the request failed.
    pub(crate) fn on_broker_states(
        &mut self,
        cx: &mut ShardContext,
        replicas: &mut ReplicaManager,
        part: CallPart,
        response: Option<&PeerResponseBody>,
        now: Now,
    ) {
        persister::on_broker_response(self, cx, replicas, part, response, now);
    }

    /// Handles the response to the search for a share partition's start offset.
    pub(crate) fn on_start_offset(
        &mut self,
        cx: &mut ShardContext,
        replicas: &mut ReplicaManager,
        key: &SharePartitionId,
        response: Option<&ListOffsetsResponse>,
    ) {
        partitions::start_found(self, cx, replicas, key, response);
    }

    /// Resumes a delayed operation. For a read, `is_read` is `true` if a job has brought its records into the
    /// page cache.
    pub(crate) fn resume(
        &mut self,
        cx: &mut ShardContext,
        replicas: &mut ReplicaManager,
        waiter: DelayedOperationId,
        is_read: bool,
        now: Now,
    ) {
        match self.delayed.take(waiter) {
            Some(Delayed::Read(reply_to, request)) => {
                read::warmed(self, cx, replicas, reply_to, *request, is_read, now)
            }
            Some(Delayed::RemoteRead(reply_to, request)) => {
                read::on_remote_read(self, cx, replicas, reply_to, *request, None, now)
            }
            Some(Delayed::Call(call)) => persister::send(self, cx, call),
            Some(Delayed::DeadLetters(key, failures)) => self.dead_letters.enqueue(key, failures),
            None => {}
        }
    }

    /// Resumes a read with the result of reading an offset from remote storage.
    pub(crate) fn on_remote_read(
        &mut self,
        cx: &mut ShardContext,
        replicas: &mut ReplicaManager,
        waiter: DelayedOperationId,
        result: read::RemoteResult,
        now: Now,
    ) {
        if let Some(Delayed::RemoteRead(reply_to, request)) = self.delayed.take(waiter) {
            read::on_remote_read(self, cx, replicas, reply_to, *request, Some(result), now);
        }
    }

    /// Resumes the delayed operations that are due, expires acquisition locks, and writes dead letters.
    pub(crate) fn tick(&mut self, cx: &mut ShardContext, replicas: &mut ReplicaManager, now: Now) {
        while let Some(waiter) = self.delayed.first_due(now.mono) {
            self.resume(cx, replicas, waiter, false, now);
        }

        self.expire_locks(cx, now);
        recovery::scan(self, cx, replicas, now);
        dead_letters::start_writes(self, cx, replicas, now);
    }

    /// Resumes every delayed operation, because the shard stops.
    pub(crate) fn stop(&mut self, cx: &mut ShardContext, replicas: &mut ReplicaManager, now: Now) {
        for waiter in self.delayed.ids_where(|_| true) {
            self.resume(cx, replicas, waiter, false, now);
        }
    }
}
