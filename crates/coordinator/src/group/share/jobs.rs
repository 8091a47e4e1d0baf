//! What the host does for share groups at the share coordinator, and what follows.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_protocol::types::{Offset, TopicId};

use super::super::coordinator::{GroupCoordinator, Reply};
use super::super::interface::Effect;
use super::super::modern::GroupUpdate;
use super::ShareGroup;
use crate::journal::Fate;
use crate::messages::ErrorCode;

/// One thing that the host does, until its outcome comes back.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ShareJobToken(pub u64);

/// Something to do at the share coordinator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShareJob {
    /// Its name.
    pub token: ShareJobToken,
    /// The group that it is about.
    pub group: Arc<str>,
    /// What to do.
    pub operation: ShareOperation,
}

/// What to do at the share coordinator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ShareOperation {
    /// Make the state of partitions, anew if need be.
    Initialize {
        /// Epoch of the new state.
        state_epoch: i32,
        /// Where each partition begins; -1 leaves it to the group's config.
        partitions: BTreeMap<TopicId, BTreeMap<i32, Offset>>,
    },
    /// Delete the state of partitions.
    Delete {
        /// The partitions.
        partitions: BTreeMap<TopicId, BTreeSet<i32>>,
    },
}

/// What follows when a job is done.
#[derive(Debug)]
pub(in super::super) enum Follows {
    /// The partitions may be assigned.
    Initialized,
    /// They may be, and an AlterShareGroupOffsets is answered.
    Altered(Option<Reply>),
    /// A DeleteShareGroupOffsets is answered.
    OffsetsDeleted(Option<Reply>),
    /// The group can be deleted: the number of the deletion.
    GroupDeletion(u64),
}

impl Follows {
    /// The request that waits.
    pub(in super::super) fn into_reply(self) -> Option<Reply> {
        match self {
            Self::Altered(reply) | Self::OffsetsDeleted(reply) => reply,
            Self::Initialized | Self::GroupDeletion(_) => None,
        }
    }
}

/// A job that the host is doing.
#[derive(Debug)]
struct Running {
    group: Arc<str>,
    follows: Follows,
}

/// The jobs that the host is doing.
#[derive(Debug, Default)]
pub(in super::super) struct ShareJobs {
    made: u64,
    running: BTreeMap<ShareJobToken, Running>,
}

/// What became of a job: the error of each partition.
pub(in super::super) type Outcomes = BTreeMap<(TopicId, i32), ErrorCode>;

impl ShareJobs {
    /// Makes the names of this life of the coordinator differ from those of earlier ones.
    pub(in super::super) fn stir(&mut self, entropy: u64) {
        self.made = self.made.max(entropy);
    }

    /// Takes the requests that wait for jobs: their outcome will not be told here.
    pub(in super::super) fn drain(&mut self) -> Vec<Reply> {
        let running = std::mem::take(&mut self.running).into_values();
        running.filter_map(|running| running.follows.into_reply()).collect()
    }
}

impl GroupCoordinator {
    /// Completes an update of a share group, and starts its job if the records are committed.
    pub(in super::super) fn finish_share(&mut self, update: &mut GroupUpdate<ShareGroup>, fate: Fate) {
        self.shared.finish_reply(&mut update.reply, fate);
        if fate == Fate::Committed {
            if let Some((operation, follows)) = update.follow_up.take() {
                self.begin_share_job(&update.group, operation, follows);
            }
        } else if let Some((_, follows)) = &mut update.follow_up {
            self.fail_follows(follows, fate);
        }
    }

    /// Has the host do something.
    fn begin_share_job(&mut self, group: &Arc<str>, operation: ShareOperation, follows: Follows) {
        let jobs = &mut self.share.jobs;
        let token = ShareJobToken(jobs.made);
        jobs.made += 1;
        jobs.running.insert(token, Running { group: Arc::clone(group), follows });
        self.shared.ask(Effect::ShareState(ShareJob { token, group: Arc::clone(group), operation }));
    }

    /// The host has done something, or failed at some of it.
    pub(in super::super) fn share_job_done(&mut self, token: ShareJobToken, outcomes: &Outcomes) {
        let Some(Running { group, follows }) = self.share.jobs.running.remove(&token) else { return };
        match follows {
            Follows::Initialized => self.partitions_initialized(&group, outcomes, None),
            Follows::Altered(reply) => {
                let reply = reply.map(|reply| reply.with_alter_errors(outcomes));
                self.partitions_initialized(&group, outcomes, reply);
            }
            Follows::OffsetsDeleted(reply) => self.offsets_deleted(&group, outcomes, reply),
            Follows::GroupDeletion(deletion) => {
                let error = outcomes.values().find(|error| **error != ErrorCode::NONE);
                self.share_state_deleted(deletion, &group, error.copied().unwrap_or(ErrorCode::NONE));
            }
        }
    }

    /// What was to come before a job failed: whoever waits for it learns so.
    fn fail_follows(&mut self, follows: &mut Follows, fate: Fate) {
        match follows {
            Follows::Initialized => {}
            Follows::Altered(reply) | Follows::OffsetsDeleted(reply) => self.shared.finish_reply(reply, fate),
            Follows::GroupDeletion(deletion) => {
                let error = fate.error().unwrap_or(ErrorCode::NONE);
                self.fail_deletion(*deletion, error);
            }
        }
    }
}
