//! The errors of static members, which consumer groups and streams groups share.

use std::sync::Arc;

use ottla_metadata::api_error::ApiError;

use crate::messages::ErrorCode;

/// Returns `owner`, the member that has `instance_id`.
///
/// Errors: UNKNOWN_MEMBER_ID if there is none, FENCED_INSTANCE_ID if its id is not `member_id`.
pub(in super::super) fn check_instance<'a, M>(
    owner: Option<(&'a Arc<str>, &'a M)>,
    member_id: &str,
    instance_id: &str,
) -> Result<(&'a Arc<str>, &'a M), ApiError> {
    let Some((id, member)) = owner else {
        let message = format!("Instance id {instance_id} is unknown.");
        return Err(ApiError::new(ErrorCode::UNKNOWN_MEMBER_ID, message));
    };

    if &**id != member_id {
        let message =
            format!("Static member {member_id} with instance id {instance_id} was fenced by member {id}.");
        return Err(ApiError::new(ErrorCode::FENCED_INSTANCE_ID, message));
    }

    Ok((id, member))
}

/// Checks that a member which is already in the group joins with the instance id that it has, `known`.
/// Otherwise it would take over the records of another member, and its own partitions would have no owner.
pub(in super::super) fn check_same_instance(
    member_id: &str,
    instance_id: &str,
    known: Option<&str>,
) -> Result<(), ApiError> {
    if known == Some(instance_id) {
        return Ok(());
    }

    Err(ApiError::invalid_request(format!(
        "Member {member_id} is already in the group, and cannot change its instance id to {instance_id}."
    )))
}

/// Returns the error for a member that joins with the instance id of `owner`, which has not left.
pub(in super::super) fn unreleased_instance(member_id: &str, instance_id: &str, owner: &str) -> ApiError {
    let message = format!(
        "Static member {member_id} with instance id {instance_id} cannot join the group because the instance \
         id is owned by {owner} member."
    );
    ApiError::new(ErrorCode::UNRELEASED_INSTANCE_ID, message)
}
