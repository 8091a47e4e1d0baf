//! Validation of offset commits and fetches by members of consumer and streams groups.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_protocol::types::TopicId;

use super::super::offsets::Committer;
use super::GroupMember;
use crate::messages::ErrorCode;

/// First version of OffsetCommit that carries a member epoch.
const MEMBER_EPOCHS_FROM: i16 = 9;
/// First version of TxnOffsetCommit whose clients expect STALE_MEMBER_EPOCH. Source: KIP-1319.
const TXN_MEMBER_EPOCHS_FROM: i16 = 6;

/// The partitions for which a client may commit offsets.
#[derive(Debug)]
pub(in super::super) enum Admission {
    /// All partitions.
    All,
    /// The request has an older member epoch. It may commit only partitions that the member still owns and
    /// that were assigned in or before that epoch.
    Held {
        /// Assignment epoch of each partition that the member owns.
        held: BTreeMap<(TopicId, i32), i32>,
        /// The member epoch in the request.
        epoch: i32,
        /// The error for all other partitions.
        error: ErrorCode,
    },
}

impl Admission {
    /// Checks that an offset may be committed for the partition.
    pub(in super::super) fn admit(&self, topic_id: TopicId, partition: i32) -> Result<(), ErrorCode> {
        match self {
            Self::All => Ok(()),
            Self::Held { held, epoch, error } => match held.get(&(topic_id, partition)) {
                Some(assigned_in) if assigned_in <= epoch => Ok(()),
                _ => Err(*error),
            },
        }
    }
}

/// Returns the partitions that `committer` may commit. `held` returns the assignment epoch of each partition
/// that a member owns.
///
/// Source: Kafka `ConsumerGroup.validateOffsetCommit`, `StreamsGroup.validateOffsetCommit`.
pub(in super::super) fn admit_commit<M: GroupMember>(
    members: &BTreeMap<Arc<str>, M>,
    committer: &Committer<'_>,
    api_version: i16,
    held: impl FnOnce(&M) -> BTreeMap<(TopicId, i32), i32>,
) -> Result<Admission, ErrorCode> {
    let Committer { member_id, group_instance_id, generation: epoch, is_transactional } = *committer;

    // A client that does not use group management, such as an admin tool, sends no epoch. It may commit while
    // the group has no members.
    if epoch < 0 && members.is_empty() {
        return Ok(Admission::All);
    }

    // A transactional commit may be anonymous, because TxnOffsetCommit has no member id before version 3.
    if is_transactional && epoch == -1 && member_id.is_empty() && group_instance_id.is_none() {
        return Ok(Admission::All);
    }

    let member = members.get(member_id).ok_or(ErrorCode::UNKNOWN_MEMBER_ID)?;
    if !is_transactional && !member.is_classic() && api_version < MEMBER_EPOCHS_FROM {
        return Err(ErrorCode::UNSUPPORTED_VERSION);
    }

    // Older producers and classic members know generations, not member epochs.
    let uses_generations = member.is_classic() || (is_transactional && api_version < TXN_MEMBER_EPOCHS_FROM);

    // A member's epoch may grow while its commit is on the way. Such a commit is still valid for the
    // partitions that the member has owned ever since.
    let error = epoch_error(uses_generations);
    if epoch > member.epoch() {
        return Err(error);
    }
    if epoch == member.epoch() {
        return Ok(Admission::All);
    }
    Ok(Admission::Held { held: held(member), epoch, error })
}

/// Checks the member id and epoch of an OffsetFetch. A request without either is always allowed.
///
/// Source: Kafka `ConsumerGroup.validateOffsetFetch`, `StreamsGroup.validateOffsetFetch`.
pub(in super::super) fn admit_fetch<M: GroupMember>(
    members: &BTreeMap<Arc<str>, M>,
    member_id: Option<&str>,
    epoch: i32,
) -> Result<(), ErrorCode> {
    if member_id.is_none() && epoch < 0 {
        return Ok(());
    }

    let member = member_id.and_then(|id| members.get(id)).ok_or(ErrorCode::UNKNOWN_MEMBER_ID)?;
    if epoch == member.epoch() { Ok(()) } else { Err(epoch_error(member.is_classic())) }
}

fn epoch_error(uses_generations: bool) -> ErrorCode {
    if uses_generations { ErrorCode::ILLEGAL_GENERATION } else { ErrorCode::STALE_MEMBER_EPOCH }
}
