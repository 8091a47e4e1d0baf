//! Admin operations on ACLs (KIP-140, KIP-290).

use std::fmt;
use std::str::FromStr;

use ottla_protocol::messages::create_acls_request::{AclCreation, CreateAclsRequest};
use ottla_protocol::messages::delete_acls_request::{DeleteAclsFilter, DeleteAclsRequest};
use ottla_protocol::messages::describe_acls_request::DescribeAclsRequest;

use super::Admin;
use crate::BoxFuture;
use crate::error::{ApiError, Error};

/// The code that matches every value of a field in a filter.
const ANY: i8 = 1;

/// Defines a wire code with named constants. A code from a newer broker stays representable.
macro_rules! codes {
    ($(#[$doc:meta])* $type:ident { $($name:ident = $code:literal),* }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $type(pub i8);

        impl $type {
            $(#[doc = concat!("Kafka's `", stringify!($name), "`.")] pub const $name: Self = Self($code);)*
            const NAMES: &[(Self, &str)] = &[$((Self::$name, stringify!($name))),*];
        }

        impl fmt::Display for $type {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                match Self::NAMES.iter().find(|(code, _)| code == self) {
                    Some((_, name)) => f.write_str(name),
                    None => write!(f, "UNKNOWN({})", self.0),
                }
            }
        }

        impl FromStr for $type {
            type Err = String;

            fn from_str(text: &str) -> Result<Self, String> {
                parse_name(Self::NAMES, text)
            }
        }
    };
}

codes! {
    /// The type of the resource of an ACL. Source: Kafka `ResourceType`.
    ResourceType { TOPIC = 2, GROUP = 3, CLUSTER = 4, TRANSACTIONAL_ID = 5, DELEGATION_TOKEN = 6, USER = 7 }
}
codes! {
    /// The way in which the name of an ACL matches resources. `MATCH` is only for filters, where it selects
    /// every ACL that applies to the name. Source: Kafka `PatternType`.
    PatternType { MATCH = 2, LITERAL = 3, PREFIXED = 4 }
}
codes! {
    /// An operation on a resource. Source: Kafka `AclOperation`.
    AclOperation {
        ALL = 2, READ = 3, WRITE = 4, CREATE = 5, DELETE = 6, ALTER = 7, DESCRIBE = 8, CLUSTER_ACTION = 9,
        DESCRIBE_CONFIGS = 10, ALTER_CONFIGS = 11, IDEMPOTENT_WRITE = 12, CREATE_TOKENS = 13,
        DESCRIBE_TOKENS = 14, TWO_PHASE_COMMIT = 15
    }
}
codes! {
    /// The effect of an ACL. Source: Kafka `AclPermissionType`.
    AclPermission { DENY = 2, ALLOW = 3 }
}

/// Finds `text` among `names`, ignoring case, `_` and `-`.
fn parse_name<T: Copy>(names: &[(T, &str)], text: &str) -> Result<T, String> {
    let normalize = |name: &str| name.replace(['_', '-'], "").to_lowercase();
    let found = names.iter().find(|(_, name)| normalize(name) == normalize(text));
    found.map(|(code, _)| *code).ok_or_else(|| {
        let names: Vec<_> = names.iter().map(|(_, name)| name.replace('_', "-").to_lowercase()).collect();
        format!("`{text}` is not one of {}", names.join(", "))
    })
}

/// One access control entry with its resource pattern. Source: Kafka `AclBinding`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Acl {
    /// The type of the resource.
    pub resource_type: ResourceType,
    /// The name or prefix of the resource. The literal `*` matches every name.
    pub resource_name: String,
    /// `LITERAL` or `PREFIXED`.
    pub pattern_type: PatternType,
    /// The principal, such as `User:alice` or `User:*`.
    pub principal: String,
    /// The client's IP address, or `*`.
    pub host: String,
    /// The operation that is allowed or denied. `ALL` stands for every operation.
    pub operation: AclOperation,
    /// The effect. A matching `DENY` overrides every `ALLOW`.
    pub permission: AclPermission,
}

impl Acl {
    /// The name of the only resource of type `CLUSTER`.
    pub const CLUSTER_NAME: &'static str = "kafka-cluster";
}

/// A selection of ACLs, with the fields of [`Acl`]. `None` matches every value, so the default selects all.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AclFilter {
    /// The type of the resource.
    pub resource_type: Option<ResourceType>,
    /// The name or prefix of the resource.
    pub resource_name: Option<String>,
    /// The pattern type. `MATCH` selects every ACL that applies to `resource_name`.
    pub pattern_type: Option<PatternType>,
    /// The principal, such as `User:alice`.
    pub principal: Option<String>,
    /// The client's IP address, or `*`.
    pub host: Option<String>,
    /// The operation that is allowed or denied.
    pub operation: Option<AclOperation>,
    /// `ALLOW` or `DENY`.
    pub permission: Option<AclPermission>,
}

impl From<Acl> for AclFilter {
    /// Returns the filter that selects exactly `acl`.
    fn from(acl: Acl) -> Self {
        Self {
            resource_type: Some(acl.resource_type),
            resource_name: Some(acl.resource_name),
            pattern_type: Some(acl.pattern_type),
            principal: Some(acl.principal),
            host: Some(acl.host),
            operation: Some(acl.operation),
            permission: Some(acl.permission),
        }
    }
}

impl AclFilter {
    fn to_request(&self) -> DeleteAclsFilter {
        DeleteAclsFilter {
            resource_type_filter: self.resource_type.map_or(ANY, |code| code.0),
            resource_name_filter: self.resource_name.clone(),
            pattern_type_filter: self.pattern_type.map_or(ANY, |code| code.0),
            principal_filter: self.principal.clone(),
            host_filter: self.host.clone(),
            operation: self.operation.map_or(ANY, |code| code.0),
            permission_type: self.permission.map_or(ANY, |code| code.0),
        }
    }
}

impl Admin {
    /// Returns the ACLs that `filter` selects, sorted.
    ///
    /// Errors: `SECURITY_DISABLED` if the cluster has no authorizer.
    pub fn describe_acls<'a>(&'a self, filter: &'a AclFilter) -> BoxFuture<'a, Result<Vec<Acl>, Error>> {
        Box::pin(async move {
            let filter = filter.to_request();
            let request = DescribeAclsRequest {
                resource_type_filter: filter.resource_type_filter,
                resource_name_filter: filter.resource_name_filter,
                pattern_type_filter: filter.pattern_type_filter,
                principal_filter: filter.principal_filter,
                host_filter: filter.host_filter,
                operation: filter.operation,
                permission_type: filter.permission_type,
            };

            self.call("describe the ACLs", &request, |response| {
                ApiError::check(response.error_code, response.error_message)?;

                let mut acls = Vec::new();
                for resource in response.resources {
                    acls.extend(resource.acls.into_iter().map(|entry| Acl {
                        resource_type: ResourceType(resource.resource_type),
                        resource_name: resource.resource_name.clone(),
                        pattern_type: PatternType(resource.pattern_type),
                        principal: entry.principal,
                        host: entry.host,
                        operation: AclOperation(entry.operation),
                        permission: AclPermission(entry.permission_type),
                    }));
                }

                acls.sort();
                Ok(acls)
            })
            .await
        })
    }

    /// Creates `acls`. One that already exists is not an error.
    ///
    /// Errors: the first error of any ACL. The other ACLs may have been created.
    pub fn create_acls<'a>(&'a self, acls: &'a [Acl]) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let creation = |acl: &Acl| AclCreation {
                resource_type: acl.resource_type.0,
                resource_name: acl.resource_name.clone(),
                resource_pattern_type: acl.pattern_type.0,
                principal: acl.principal.clone(),
                host: acl.host.clone(),
                operation: acl.operation.0,
                permission_type: acl.permission.0,
            };
            let request = CreateAclsRequest { creations: acls.iter().map(creation).collect() };

            self.call("create the ACLs", &request, |response| {
                response
                    .results
                    .into_iter()
                    .try_for_each(|result| ApiError::check(result.error_code, result.error_message))
            })
            .await
        })
    }

    /// Deletes the ACLs that any of `filters` selects, and returns them, sorted.
    ///
    /// Errors: the first error of any filter. The ACLs of the other filters may have been deleted.
    pub fn delete_acls<'a>(&'a self, filters: &'a [AclFilter]) -> BoxFuture<'a, Result<Vec<Acl>, Error>> {
        Box::pin(async move {
            let request = DeleteAclsRequest { filters: filters.iter().map(AclFilter::to_request).collect() };
            self.call("delete the ACLs", &request, |response| {
                let mut acls = Vec::new();
                for result in response.filter_results {
                    ApiError::check(result.error_code, result.error_message)?;
                    for deleted in result.matching_acls {
                        ApiError::check(deleted.error_code, deleted.error_message)?;
                        acls.push(Acl {
                            resource_type: ResourceType(deleted.resource_type),
                            resource_name: deleted.resource_name,
                            pattern_type: PatternType(deleted.pattern_type),
                            principal: deleted.principal,
                            host: deleted.host,
                            operation: AclOperation(deleted.operation),
                            permission: AclPermission(deleted.permission_type),
                        });
                    }
                }

                // An ACL that several filters select is returned once.
                acls.sort();
                acls.dedup();
                Ok(acls)
            })
            .await
        })
    }
}
