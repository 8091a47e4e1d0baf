//! ACL filters of DescribeAcls and DeleteAcls.
//!
//! Source: Kafka `AclBindingFilter`, `ResourcePatternFilter`.

use std::ops::RangeInclusive;

use ottla_protocol::messages::delete_acls_request::DeleteAclsFilter;
use ottla_protocol::messages::describe_acls_request::DescribeAclsRequest;
use ottla_protocol::types::Uuid;

use crate::api_error::ApiError;
use crate::image::{AclsImage, StandardAcl};

/// Filter value that matches any resource type, pattern type, operation or permission type.
pub(super) const ANY: i8 = 1;
/// Filter pattern type that matches every pattern that applies to the resource name.
pub(super) const MATCH: i8 = 2;
/// Pattern type for an exact resource name, or `*`.
pub(super) const LITERAL: i8 = 3;
/// Pattern type for a resource name prefix.
pub(super) const PREFIXED: i8 = 4;
/// Valid resource types, from TOPIC to USER.
pub(super) const RESOURCE_TYPES: RangeInclusive<i8> = 2..=7;
/// Valid operations, from ALL to TWO_PHASE_COMMIT.
pub(super) const OPERATIONS: RangeInclusive<i8> = 2..=15;
/// Valid permission types: DENY and ALLOW.
pub(super) const PERMISSIONS: RangeInclusive<i8> = 2..=3;

/// A filter on the fields of a [`StandardAcl`]. [`ANY`] and `None` are wildcards.
pub(super) struct Filter<'a> {
    resource_type: i8,
    resource_name: Option<&'a str>,
    pattern_type: i8,
    principal: Option<&'a str>,
    host: Option<&'a str>,
    operation: i8,
    permission_type: i8,
}

/// Implements the conversion for both message types, which have the same filter fields.
macro_rules! filter_from {
    ($($message:ty),+) => {$(
        impl<'a> From<&'a $message> for Filter<'a> {
            fn from(message: &'a $message) -> Self {
                Self {
                    resource_type: message.resource_type_filter,
                    resource_name: message.resource_name_filter.as_deref(),
                    pattern_type: message.pattern_type_filter,
                    principal: message.principal_filter.as_deref(),
                    host: message.host_filter.as_deref(),
                    operation: message.operation,
                    permission_type: message.permission_type,
                }
            }
        }
    )+};
}

filter_from!(DeleteAclsFilter, DescribeAclsRequest);

impl Filter<'_> {
    /// Returns the matching ACLs with their ids.
    pub(super) fn find<'i>(&self, acls: &'i AclsImage) -> impl Iterator<Item = (Uuid, &'i StandardAcl)> {
        acls.by_id().iter().map(|(id, acl)| (*id, &**acl)).filter(|(_, acl)| self.matches(acl))
    }

    /// Checks the filter's codes. Errors: `INVALID_REQUEST` if a field has an unknown code.
    pub(super) fn check(&self) -> Result<(), ApiError> {
        let is_among = |code, known: RangeInclusive<i8>| code == ANY || known.contains(&code);
        if !is_among(self.resource_type, RESOURCE_TYPES) || !is_among(self.pattern_type, MATCH..=PREFIXED) {
            return Err(ApiError::invalid_request("Unknown patternFilter."));
        }
        if !is_among(self.operation, OPERATIONS) || !is_among(self.permission_type, PERMISSIONS) {
            return Err(ApiError::invalid_request("Unknown entryFilter."));
        }
        Ok(())
    }

    /// Returns the resource name that every match must have, if there is one.
    pub(super) fn exact_name(&self) -> Option<&str> {
        if self.pattern_type == MATCH { None } else { self.resource_name }
    }

    /// Returns the total length of the filter's strings in bytes.
    pub(super) fn text_bytes(&self) -> usize {
        [self.resource_name, self.principal, self.host].into_iter().flatten().map(str::len).sum()
    }

    pub(super) fn matches(&self, acl: &StandardAcl) -> bool {
        let accepts = |wanted, code| wanted == ANY || wanted == code;
        accepts(self.resource_type, acl.resource_type)
            && accepts(self.operation, acl.operation)
            && accepts(self.permission_type, acl.permission_type)
            && (self.pattern_type == MATCH || accepts(self.pattern_type, acl.pattern_type))
            && self.resource_name.is_none_or(|name| self.matches_name(name, acl))
            && self.principal.is_none_or(|principal| principal == acl.principal)
            && self.host.is_none_or(|host| host == acl.host)
    }

    fn matches_name(&self, name: &str, acl: &StandardAcl) -> bool {
        match (self.pattern_type, acl.pattern_type) {
            (MATCH, LITERAL) => name == acl.resource_name || acl.resource_name == "*",
            (MATCH, PREFIXED) => name.starts_with(&acl.resource_name),
            _ => name == acl.resource_name,
        }
    }
}
