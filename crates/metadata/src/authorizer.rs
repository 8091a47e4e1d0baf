//! Authorization decisions from the ACLs of a metadata image.
//!
//! The first rule that applies decides: a super user is allowed; any matching DENY denies; any matching ALLOW
//! allows; `allow.everyone.if.no.acl.found` allows if no ACL of any principal covers the resource; everything
//! else is denied. Unlike in Kafka, the resources that `reserved.rs` lists need more than a wildcard.
//!
//! Source: KIP-801; Kafka `StandardAuthorizerData`.

mod action;
pub(crate) mod host;
pub(crate) mod index;
mod reserved;
#[cfg(test)]
mod tests;

use std::fmt;
use std::net::IpAddr;

use ottla_protocol::types::Uuid;

use crate::config::AuthorizerConfig;
use crate::image::{AclsImage, StandardAcl};
use crate::topic_name::SCHEMAS;
pub use action::{AclOperation, CLUSTER_NAME, ResourceType};
use index::{ALL_OPERATIONS, Grantee, Pattern, Section};
use reserved::Requirement;
pub use reserved::{TRUSTED_OPERATIONS, is_reserved_operation, is_reserved_topic};

/// The only supported value of `authorizer.class.name`.
pub const STANDARD_AUTHORIZER: &str = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";

/// The sender of a request.
#[derive(Clone, Copy, Debug)]
pub struct Requester<'a> {
    /// The name of the principal, without `User:`.
    pub user: &'a str,
    /// The client's IP address.
    pub address: IpAddr,
}

/// The rule that decides an authorization. Its `Display` form names it as Kafka's audit log does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rule<'a> {
    /// Allowed: the principal is in `super.users`.
    SuperUser,
    /// Denied by this ACL.
    Deny(&'a StandardAcl),
    /// Allowed by this ACL.
    Allow(&'a StandardAcl),
    /// Allowed: no ACL covers the resource, and `allow.everyone.if.no.acl.found` is set.
    DefaultAllow,
    /// Denied: no ACL allows the operation.
    DefaultDeny,
    /// Denied: the resource is reserved, and only a wildcard, a prefix or the default allows the operation.
    Reserved,
}

impl Rule<'_> {
    /// Returns `true` if the rule allows the operation.
    #[must_use]
    pub fn is_allowed(self) -> bool {
        matches!(self, Self::SuperUser | Self::Allow(_) | Self::DefaultAllow)
    }
}

impl fmt::Display for Rule<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::SuperUser => f.write_str("SuperUser"),
            Self::Deny(acl) | Self::Allow(acl) => write!(f, "MatchingAcl({acl})"),
            Self::DefaultAllow => f.write_str("DefaultAllow"),
            Self::DefaultDeny => f.write_str("DefaultDeny"),
            Self::Reserved => f.write_str("ReservedResource"),
        }
    }
}

impl AuthorizerConfig {
    /// Returns `true` if `User:<user>` is in `super.users`.
    #[must_use]
    pub fn is_super_user(&self, user: &str) -> bool {
        self.super_users.contains(user)
    }
}

/// Returns the rule that decides an operation on the resource `name`, whether or not `config` enables the
/// authorizer. The lookup reads a few index entries, however many ACLs there are.
#[must_use]
pub fn decide<'a>(
    config: &AuthorizerConfig,
    acls: &'a AclsImage,
    requester: Requester<'_>,
    operation: AclOperation,
    resource_type: ResourceType,
    name: &str,
) -> Rule<'a> {
    if config.is_super_user(requester.user) {
        return Rule::SuperUser;
    }

    let on_cluster =
        |operation| match_acls(config, acls, requester, operation, ResourceType::Cluster, CLUSTER_NAME);

    // A node needs no ACL on its own topics.
    if resource_type == ResourceType::Topic && crate::topic_name::is_node_owned(name) {
        let as_node = on_cluster(AclOperation::ClusterAction);
        if as_node.is_allowed() {
            return as_node;
        }
    }

    // The audit events name the resources of all tenants, so a reader also needs `DESCRIBE` on the cluster.
    if resource_type == ResourceType::Topic
        && operation == AclOperation::Read
        && name == crate::topic_name::AUDIT
    {
        let as_observer = on_cluster(AclOperation::Describe);
        if !as_observer.is_allowed() {
            return as_observer;
        }
    }

    let requirement = reserved::requirement(config, operation, resource_type, name);
    if let Some(Requirement::OnCluster(operation)) = requirement {
        return on_cluster(operation);
    }

    let rule = match_acls(config, acls, requester, operation, resource_type, name);
    if let Some(Requirement::ReaderOf(topic)) = requirement {
        let on_topic = match_acls(config, acls, requester, AclOperation::Read, ResourceType::Topic, topic);
        let is_reader = rule.is_allowed() && on_topic.is_allowed();
        return if is_reader { rule } else { on_cluster(AclOperation::ClusterAction) };
    }
    if requirement.is_none() || !rule.is_allowed() {
        return rule;
    }

    // The resource is reserved, and Kafka's rules allow the operation. That stands only with an ACL that is
    // specific enough, for a trusted user, or for a user who gains nothing by it.
    let is_specific = |acl: &StandardAcl| match requirement {
        Some(Requirement::OwnerOf(_)) => acl.resource_name != "*",
        _ => acl.resource_name == name,
    };
    if let Some(acl) = specific_grant(acls, requester, operation, resource_type, name, is_specific) {
        return Rule::Allow(acl);
    }

    let is_trusted = TRUSTED_OPERATIONS.into_iter().any(|operation| on_cluster(operation).is_allowed());
    let gains_nothing = match (requirement, resource_type) {
        // Such a user could stop the redrives by removing the dead-letter topic.
        (Some(Requirement::OwnerOf(group)), _) => {
            match_acls(config, acls, requester, AclOperation::AlterConfigs, ResourceType::Group, group)
                .is_allowed()
        }
        // This is the registry's group. Such a user may write all schemas.
        (_, ResourceType::Group) => {
            decide(config, acls, requester, AclOperation::Write, ResourceType::Topic, SCHEMAS).is_allowed()
        }
        _ => false,
    };
    if is_trusted || gains_nothing { rule } else { Rule::Reserved }
}

/// Returns an ACL that allows the operation on the resource `name`, and that `is_specific` accepts.
fn specific_grant<'a>(
    acls: &'a AclsImage,
    requester: Requester<'_>,
    operation: AclOperation,
    resource_type: ResourceType,
    name: &str,
    is_specific: impl Fn(&StandardAcl) -> bool,
) -> Option<&'a StandardAcl> {
    let index = acls.index();
    let sections = index.grantees(resource_type, requester).flat_map(|grantee| grants(grantee, operation));

    // The index returns the most specific match of a section, so a wildcard cannot hide the exact name.
    let mut matches = sections.filter_map(|section| index.find(section, Pattern::literal(name)));
    matches.find(|acl| is_specific(acl))
}

/// Returns the rule that decides in Kafka, for a principal that is no super user.
fn match_acls<'a>(
    config: &AuthorizerConfig,
    acls: &'a AclsImage,
    requester: Requester<'_>,
    operation: AclOperation,
    resource_type: ResourceType,
    name: &str,
) -> Rule<'a> {
    let index = acls.index();
    let resource = Pattern::literal(name);

    let mut allow = None;
    for grantee in index.grantees(resource_type, requester) {
        if let Some(acl) = denials(grantee, operation).find_map(|section| index.find(section, resource)) {
            return Rule::Deny(acl);
        }

        let mut sections = grants(grantee, operation).chain(implied_grants(grantee, operation));
        if allow.is_none() {
            allow = sections.find_map(|section| index.find(section, resource));
        }
    }

    let is_uncovered = || index.find(Section::every_acl(resource_type as i8), resource).is_none();
    match allow {
        Some(acl) => Rule::Allow(acl),
        None if config.allows_if_no_acl_found && is_uncovered() => Rule::DefaultAllow,
        None => Rule::DefaultDeny,
    }
}

/// Returns the rule that decides whether the operation is allowed on at least one resource of a type: some
/// ALLOW must not be entirely covered by a DENY.
///
/// Source: KIP-679; Kafka `Authorizer.authorizeByResourceType`.
#[must_use]
pub fn decide_any<'a>(
    config: &AuthorizerConfig,
    acls: &'a AclsImage,
    requester: Requester<'_>,
    operation: AclOperation,
    resource_type: ResourceType,
) -> Rule<'a> {
    // Kafka tries this name first, which covers super users and `allow.everyone.if.no.acl.found`.
    let first = decide(config, acls, requester, operation, resource_type, "hardcode");
    if first.is_allowed() {
        return first;
    }

    let index = acls.index();
    let grantees: Vec<_> = index.grantees(resource_type, requester).collect();
    let denied: Vec<_> = grantees.iter().flat_map(|grantee| denials(*grantee, operation)).collect();
    let mut granted = grantees.iter().flat_map(|grantee| grants(*grantee, operation));
    granted.find_map(|section| index.find_uncovered(section, &denied)).map_or(Rule::DefaultDeny, Rule::Allow)
}

/// Returns `true` if the ACLs allow the operation on all resources of a type, whatever their names. The rules
/// for reserved resources are not applied.
#[must_use]
pub fn allows_every(
    config: &AuthorizerConfig,
    acls: &AclsImage,
    requester: Requester<'_>,
    operation: AclOperation,
    resource_type: ResourceType,
) -> bool {
    let index = acls.index();
    let has_acls = |section| index.find_uncovered(section, &[]).is_some();
    let mut denied = index.grantees(resource_type, requester).flat_map(|grantee| denials(grantee, operation));

    // No ACL has the empty name, so only a wildcard matches it.
    match decide(config, acls, requester, operation, resource_type, "") {
        Rule::SuperUser => true,
        Rule::Allow(_) => !denied.any(has_acls),
        Rule::DefaultAllow => !has_acls(Section::every_acl(resource_type as i8)),
        Rule::Deny(_) | Rule::DefaultDeny | Rule::Reserved => false,
    }
}

/// Returns `true` if `host`, as the host of an ACL, matches any address. A host name matches none.
#[must_use]
pub fn is_matchable_host(host: &str) -> bool {
    host::Host::parse(host).is_some()
}

fn denials(grantee: Grantee<'_>, operation: AclOperation) -> impl Iterator<Item = Section<'_>> {
    [operation as i8, ALL_OPERATIONS].into_iter().map(move |code| grantee.denials(code))
}

fn grants(grantee: Grantee<'_>, operation: AclOperation) -> impl Iterator<Item = Section<'_>> {
    [operation as i8, ALL_OPERATIONS].into_iter().map(move |code| grantee.grants(code))
}

fn implied_grants(grantee: Grantee<'_>, operation: AclOperation) -> impl Iterator<Item = Section<'_>> {
    operation.implied_by().iter().map(move |implying| grantee.grants(*implying as i8))
}

impl FromIterator<StandardAcl> for AclsImage {
    /// Creates an image from ACLs whose ids are unknown, such as those of a DescribeAcls response.
    fn from_iter<I: IntoIterator<Item = StandardAcl>>(acls: I) -> Self {
        let mut image = Self::default();
        for (id, acl) in (1..).zip(acls) {
            image.insert(Uuid::from_u128(id), acl);
        }
        image
    }
}

impl fmt::Display for StandardAcl {
    /// Writes, for example, `ALLOW User:alice from * READ on Topic:PREFIXED:orders`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let permission = if self.permission_type == index::ALLOW { "ALLOW" } else { "DENY" };
        let pattern = if self.pattern_type == index::PREFIXED { "PREFIXED" } else { "LITERAL" };
        let operation = match self.operation {
            ALL_OPERATIONS => "ALL",
            code => AclOperation::from_code(code).map_or("UNKNOWN", AclOperation::name),
        };
        let resource = ResourceType::from_code(self.resource_type).map_or("Unknown", ResourceType::name);
        let Self { principal, host, resource_name, .. } = self;
        write!(f, "{permission} {principal} from {host} {operation} on {resource}:{pattern}:{resource_name}")
    }
}
