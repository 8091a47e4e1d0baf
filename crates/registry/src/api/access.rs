//! The rights on subjects, which follow from the ACLs of topics (docs/design/schemas.md#access).
//!
//! A *shared* subject, such as `com.example.Order`, has no topic. It follows the ACLs for a topic of its own
//! name. A user may also read it if a subject that the user may read refers to it.

use std::collections::BTreeSet;

use ottla_metadata::authorizer::{AclOperation, CLUSTER_NAME, ResourceType};

use super::{ApiError, Call, Caller, Code};
use crate::record::Version;
use crate::subject;

impl Caller<'_> {
    /// Checks a read of a subject by the ACLs alone, without its referrers.
    ///
    /// Errors: the user may not describe its topic.
    pub fn check_describe(&self, subject: &str) -> Result<(), ApiError> {
        self.check(AclOperation::Describe, subject)
    }

    /// Errors: the ACLs of the subject's topic do not allow `operation`.
    pub(super) fn check(&self, operation: AclOperation, subject: &str) -> Result<(), ApiError> {
        if self.may(operation, subject) {
            return Ok(());
        }
        Err(self.denial(operation, &format!("topic `{}`", subject::acl_topic(subject))))
    }

    pub(super) fn check_cluster(&self, operation: AclOperation) -> Result<(), ApiError> {
        let is_allowed = (self.is_allowed)(operation, ResourceType::Cluster, CLUSTER_NAME);
        if is_allowed { Ok(()) } else { Err(self.denial(operation, "cluster")) }
    }

    pub(super) fn denial(&self, operation: AclOperation, resource: &str) -> ApiError {
        Code::Forbidden
            .error(format!("User:{} needs the operation {operation:?} on the {resource}", self.user))
    }

    fn may(&self, operation: AclOperation, subject: &str) -> bool {
        // A scope without a name has only the default settings, which apply to every user's subjects.
        let is_default_scope = subject::split(subject).1.is_empty();
        if is_default_scope && operation == AclOperation::Describe {
            return true;
        }
        (self.is_allowed)(operation, ResourceType::Topic, &subject::acl_topic(subject))
    }
}

impl Call<'_> {
    /// Errors: the user lacks `operation` on `subject`. For a read, a referrer of a shared subject counts.
    pub(super) fn check(&self, operation: AclOperation, subject: &str) -> Result<(), ApiError> {
        if operation == AclOperation::Describe && self.may_read(subject) {
            return Ok(());
        }
        self.caller.check(operation, subject)
    }

    pub(super) fn sees(&self, version: &Version) -> bool {
        self.may_read(&version.subject)
    }

    pub(super) fn may_read(&self, subject: &str) -> bool {
        // A soft-deleted referrer counts, because its records stay readable.
        let referrers_of = |subject: &str| {
            let referrers = self.state.versions(subject).flat_map(|version| self.state.referrers(version));
            referrers.map(|referrer| &*referrer.subject).collect()
        };
        let has_right = |subject: &str| self.caller.may(AclOperation::Describe, subject);

        is_readable(subject, &has_right, &referrers_of, &mut self.hidden_subjects.borrow_mut())
    }
}

/// Returns `true` if the user has a right on `subject`, or if that is shared and has a readable referrer.
///
/// `hidden` collects the shared subjects that are not readable, so that a list searches each only once.
pub(super) fn is_readable<'a>(
    subject: &'a str,
    has_right: &dyn Fn(&str) -> bool,
    referrers_of: &dyn Fn(&str) -> Vec<&'a str>,
    hidden: &mut BTreeSet<String>,
) -> bool {
    let mut visited = BTreeSet::new();
    let mut pending = vec![subject];

    while let Some(next) = pending.pop() {
        if has_right(next) {
            return true;
        }

        let is_shared = subject::topic_of(next).is_none();
        if is_shared && !hidden.contains(next) && visited.insert(next) {
            pending.extend(referrers_of(next));
        }
    }

    hidden.extend(visited.into_iter().map(str::to_owned));
    false
}
