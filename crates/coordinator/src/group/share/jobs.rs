//! Operations that the host sends to the share coordinator for share groups, and their completion.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_protocol::types::{Offset, TopicId};

use super::super::coordinator::{GroupCoordinator, Reply};
use super::super::interface::Effect;
use super::super::modern::GroupUpdate;
use super::ShareGroup;
use crate::journal::WriteResult;
use crate::messages::ErrorCode;

/// Identifier of a [`ShareJob`], valid until its result is reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ShareJobToken(pub u64);

/// An operation that the host must send to the share coordinator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShareJob {
    /// The token for reporting the result.
    pub token: ShareJobToken,
    /// The id of the share group.
    pub group: Arc<str>,
    /// The operation to perform.
    pub operation: ShareOperation,
}

/// An operation on the persisted state of share partitions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ShareOperation {
    /// Initializes the state of partitions, resetting existing state if needed.
    Initialize {
        /// Epoch of the new state.
        state_epoch: i32,
        /// The start offset of each partition, or -1 to use the group's config.
        partitions: BTreeMap<TopicId, BTreeMap<i32, Offset>>,
    },
    /// Deletes the state of partitions.
    Delete {
        /// The partitions, by topic.
        partitions: BTreeMap<TopicId, BTreeSet<i32>>,
    },
}

/// A job that starts when the records of its decision are committed.
#[derive(Debug)]
pub(in super::super) struct PendingJob {
    pub(super) operation: ShareOperation,
    pub(in super::super) completion: JobCompletion,
}

/// The action to take when a job completes.
#[derive(Debug)]
pub(in super::super) enum JobCompletion {
    /// Marks the partitions as initialized.
    Initialized,
    /// Marks the partitions as initialized, and responds to an AlterShareGroupOffsets.
    Altered(Option<Reply>),
    /// Responds to a DeleteShareGroupOffsets.
    OffsetsDeleted(Option<Reply>),
    /// Continues the pending DeleteGroups with this sequence number.
    GroupDeletion(u64),
}

impl JobCompletion {
    /// Returns the pending response, if any.
    pub(in super::super) fn into_reply(self) -> Option<Reply> {
        match self {
            Self::Altered(reply) | Self::OffsetsDeleted(reply) => reply,
            Self::Initialized | Self::GroupDeletion(_) => None,
        }
    }
}

/// A job in progress.
#[derive(Debug)]
struct Running {
    group: Arc<str>,
    completion: JobCompletion,
}

/// The jobs in progress.
#[derive(Debug, Default)]
pub(in super::super) struct ShareJobs {
    next_id: u64,
    running: BTreeMap<ShareJobToken, Running>,
}

/// The result of a job: the error code of each partition.
pub(in super::super) type Outcomes = BTreeMap<(TopicId, i32), ErrorCode>;

impl ShareJobs {
    /// Advances the token counter to at least `entropy`, so that tokens differ from those of an earlier
    /// coordinator.
    pub(in super::super) fn reseed(&mut self, entropy: u64) {
        self.next_id = self.next_id.max(entropy);
    }

    /// Drops all jobs when the coordinator unloads, and returns their pending responses.
    pub(in super::super) fn drain(&mut self) -> Vec<Reply> {
        let running = std::mem::take(&mut self.running).into_values();
        running.filter_map(|running| running.completion.into_reply()).collect()
    }
}

impl GroupCoordinator {
    /// Completes an update of a share group, and starts its job if the records are committed.
    pub(in super::super) fn finish_share(
        &mut self,
        update: &mut GroupUpdate<ShareGroup>,
        result: WriteResult,
    ) {
        self.shared.finish_reply(&mut update.reply, result);

        // After a timeout the records may still be committed. So the request fails, but the job is kept.
        if result == WriteResult::Committed {
            if let Some(job) = update.follow_up.take() {
                self.begin_share_job(&update.group, job);
            }
        } else if let Some(job) = &mut update.follow_up {
            self.fail_job_completion(&mut job.completion, result);
        }
    }

    /// Returns `true` if `group` has a job in progress, or uncommitted records that may start one.
    pub(in super::super) fn is_share_state_changing(&self, group: &str) -> bool {
        self.uncommitted_groups.contains_key(group)
            || self.share.jobs.running.values().any(|job| *job.group == *group)
    }

    /// Passes a job to the host.
    fn begin_share_job(&mut self, group: &Arc<str>, job: PendingJob) {
        let PendingJob { operation, completion } = job;
        let jobs = &mut self.share.jobs;
        let token = ShareJobToken(jobs.next_id);
        jobs.next_id += 1;
        jobs.running.insert(token, Running { group: Arc::clone(group), completion });

        self.shared.push_effect(Effect::ShareState(ShareJob { token, group: Arc::clone(group), operation }));
    }

    /// Handles the result of a job, which may have failed for some partitions.
    pub(in super::super) fn share_job_done(&mut self, token: ShareJobToken, outcomes: &Outcomes) {
        let Some(Running { group, completion }) = self.share.jobs.running.remove(&token) else { return };
        match completion {
            JobCompletion::Initialized => self.missing_initialized(&group, outcomes),
            JobCompletion::Altered(reply) => {
                let reply = reply.map(|reply| reply.with_alter_errors(outcomes));
                self.partitions_initialized(&group, outcomes, reply);
            }
            JobCompletion::OffsetsDeleted(reply) => self.offsets_deleted(&group, outcomes, reply),
            JobCompletion::GroupDeletion(deletion) => {
                let error = outcomes.values().find(|error| **error != ErrorCode::NONE);
                self.share_state_deleted(deletion, &group, error.copied().unwrap_or(ErrorCode::NONE));
            }
        }
    }

    /// Fails the request that waits for a job, because the records that precede the job failed.
    fn fail_job_completion(&mut self, completion: &mut JobCompletion, result: WriteResult) {
        match completion {
            JobCompletion::Initialized => {}
            JobCompletion::Altered(reply) | JobCompletion::OffsetsDeleted(reply) => {
                self.shared.finish_reply(reply, result)
            }
            JobCompletion::GroupDeletion(deletion) => {
                let error = result.error().unwrap_or(ErrorCode::NONE);
                self.fail_deletion(*deletion, error);
            }
        }
    }
}
