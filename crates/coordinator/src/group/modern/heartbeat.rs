//! The steps that the heartbeats of all modern groups have in common.

use ottla_metadata::api_error::ApiError;

use super::super::coordinator::{GroupCoordinator, Reply, Shared};
use super::super::interface::{GroupResponse, RequestContext};
use super::super::topics::TopicsView;
use super::{Decision, GroupUpdate, JOIN_EPOCH, ModernGroup};
use crate::host::RequestToken;
use crate::messages::ErrorCode;

impl GroupCoordinator {
    /// Decides a heartbeat that joins or stays in the group of `update`. The response that `decide` returns
    /// is sent when the state that it reflects is committed.
    ///
    /// Errors: those of `decide`. All changes are then rolled back, including the creation of the group.
    pub(in super::super) fn decide_heartbeat<G: ModernGroup>(
        &mut self,
        mut update: GroupUpdate<G>,
        token: RequestToken,
        context: &RequestContext,
        decide: impl FnOnce(&mut Decision<'_, G>, &mut Shared, &mut TopicsView) -> Result<GroupResponse, ApiError>,
    ) -> Result<(), ApiError> {
        let Self { groups, shared, topics, .. } = self;
        let group = groups.get_mut::<G>(&update.group).expect("the group exists or was just created");
        let mut decision = Decision::new(group);
        let result = decide(&mut decision, shared, topics);
        update.append(decision);

        match result {
            Ok(response) => {
                update.reply = Some(Reply { token, api_version: context.api_version, response });
                self.write_update(update);
                Ok(())
            }
            Err(error) => {
                self.roll_back(update, error.code);
                Err(error)
            }
        }
    }
}

/// The ids in a heartbeat; `None` if the heartbeat omits one, or need not have it.
pub(in super::super) struct HeartbeatIds<'a> {
    pub(in super::super) member_id: Option<&'a str>,
    pub(in super::super) group_id: &'a str,
    pub(in super::super) instance_id: Option<&'a str>,
    pub(in super::super) rack_id: Option<&'a str>,
}

impl HeartbeatIds<'_> {
    /// Errors: INVALID_REQUEST for the first id that is blank.
    pub(in super::super) fn check(&self) -> Result<(), ApiError> {
        let ids = [
            ("MemberId", self.member_id),
            ("GroupId", Some(self.group_id)),
            ("InstanceId", self.instance_id),
            ("RackId", self.rack_id),
        ];
        match ids.into_iter().find(|(_, id)| id.is_some_and(|id| id.trim().is_empty())) {
            Some((name, _)) => Err(ApiError::invalid_request(format!("{name} can't be empty."))),
            None => Ok(()),
        }
    }
}

/// Checks that `group` has capacity for the member, or already contains it.
pub(in super::super) fn check_size<G: ModernGroup>(
    group: &G,
    member_id: &str,
    size_max: usize,
) -> Result<(), ApiError> {
    if group.members().len() < size_max || group.members().contains_key(member_id) {
        return Ok(());
    }

    Err(ApiError::new(
        ErrorCode::GROUP_MAX_SIZE_REACHED,
        format!("The {} group has reached its maximum capacity of {size_max} members.", G::GROUP_TYPE),
    ))
}

/// The epochs that the coordinator accepts from a member.
pub(in super::super) struct KnownEpochs {
    pub(in super::super) current: i32,
    /// The epoch before `current`, because the member may have missed the response with that one. It is
    /// `None` if the member may still own something that it no longer has in `current`.
    pub(in super::super) previous: Option<i32>,
}

/// Checks the member epoch of a heartbeat. A known member may always join again.
/// Source: Kafka `throwIfConsumerGroupMemberEpochIsInvalid`.
pub(in super::super) fn check_epoch<G: ModernGroup>(known: &KnownEpochs, epoch: i32) -> Result<(), ApiError> {
    let KnownEpochs { current, previous } = *known;
    if epoch == JOIN_EPOCH || epoch == current || (epoch < current && Some(epoch) == previous) {
        return Ok(());
    }

    let group_type = G::GROUP_TYPE;
    let which = if epoch > current { "greater" } else { "smaller" };
    Err(ApiError::new(
        ErrorCode::FENCED_MEMBER_EPOCH,
        format!(
            "The {group_type} group member has a {which} member epoch ({epoch}) than the one known by the group \
             coordinator ({current}). The member must abandon all its partitions and rejoin."
        ),
    ))
}

/// Returns a member's optional setting after a heartbeat with `epoch`, in which it is `sent`.
///
/// A joining member sends all that it has, and must not inherit the `known` setting of its previous process.
/// In any other heartbeat, null means unchanged.
pub(in super::super) fn updated_setting<T: Clone>(
    epoch: i32,
    sent: Option<T>,
    known: Option<&T>,
) -> Option<T> {
    if epoch == JOIN_EPOCH { sent } else { sent.or_else(|| known.cloned()) }
}
