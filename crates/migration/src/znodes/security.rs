//! The znodes of ACLs and delegation tokens.

use ottla_metadata::authorizer::{AclOperation, ResourceType};
use ottla_metadata::image::{DelegationToken, StandardAcl};
use serde::{Deserialize, Serialize};

use super::{Content, ZnodeError, decode_json, desanitize, sanitize};

/// The code of the pattern type LITERAL.
pub const LITERAL: i8 = 3;
/// The code of the pattern type PREFIXED.
pub const PREFIXED: i8 = 4;

const PERMISSIONS: [(&str, i8); 2] = [("Deny", 2), ("Allow", 3)];

/// The operations of Kafka 3.9, with their codes.
const OPERATIONS: [(&str, i8); 13] = [
    ("All", 2),
    ("Read", AclOperation::Read as i8),
    ("Write", AclOperation::Write as i8),
    ("Create", AclOperation::Create as i8),
    ("Delete", AclOperation::Delete as i8),
    ("Alter", AclOperation::Alter as i8),
    ("Describe", AclOperation::Describe as i8),
    ("ClusterAction", AclOperation::ClusterAction as i8),
    ("DescribeConfigs", AclOperation::DescribeConfigs as i8),
    ("AlterConfigs", AclOperation::AlterConfigs as i8),
    ("IdempotentWrite", AclOperation::IdempotentWrite as i8),
    ("CreateTokens", AclOperation::CreateTokens as i8),
    ("DescribeTokens", AclOperation::DescribeTokens as i8),
];

/// The ACLs of one resource pattern. Source: Kafka `AclEntry`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AclsZnode {
    /// The entries.
    pub acls: Vec<AclEntry>,
}

impl Content for AclsZnode {
    const VERSION_MAX: i64 = 1;

    fn decode(data: &[u8]) -> Result<Self, ZnodeError> {
        decode_json(data).or_else(|error| {
            // Before 1.1, Kafka did not escape the backslashes in a principal (KAFKA-6319).
            let text = str::from_utf8(data).ok();
            text.and_then(|text| decode_json(text.replace('\\', r"\\").as_bytes()).ok()).ok_or(error)
        })
    }
}

/// One entry of an [`AclsZnode`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AclEntry {
    /// The principal, such as `User:alice`.
    pub principal: String,
    /// `Allow` or `Deny`.
    pub permission_type: String,
    /// The operation, such as `IdempotentWrite`.
    pub operation: String,
    /// An IP address, or `*`.
    pub host: String,
}

impl AclEntry {
    /// Returns the entry for an ACL, or `None` if Kafka 3.9 lacks its operation or permission type.
    #[must_use]
    pub fn of(acl: &StandardAcl) -> Option<Self> {
        let name = |table: &[(&str, i8)], code: i8| {
            table.iter().find(|(_, known)| *known == code).map(|(name, _)| (*name).to_owned())
        };
        Some(Self {
            principal: acl.principal.clone(),
            permission_type: name(&PERMISSIONS, acl.permission_type)?,
            operation: name(&OPERATIONS, acl.operation)?,
            host: acl.host.clone(),
        })
    }

    /// Returns the ACL for this entry of a resource pattern, or `None` if its operation or permission type is
    /// unknown. As in Kafka 2.4, their case does not matter.
    #[must_use]
    pub fn to_acl(&self, resource_type: ResourceType, pattern_type: i8, name: &str) -> Option<StandardAcl> {
        let code = |table: &[(&str, i8)], name: &str| {
            table.iter().find(|(known, _)| known.eq_ignore_ascii_case(name)).map(|(_, code)| *code)
        };
        Some(StandardAcl {
            resource_type: resource_type as i8,
            resource_name: name.to_owned(),
            pattern_type,
            principal: self.principal.clone(),
            host: self.host.clone(),
            operation: code(&OPERATIONS, &self.operation)?,
            permission_type: code(&PERMISSIONS, &self.permission_type)?,
        })
    }
}

/// A delegation token, in `/delegation_token/tokens/ID`. The principals are sanitized, and the timestamps are
/// in milliseconds since the Unix epoch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct TokenZnode {
    /// Principal that owns the token.
    pub owner: String,
    /// Principal that requested the token (KIP-373). If it is absent, the owner did.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub token_requester: Option<String>,
    /// Principals that may renew the token.
    pub renewers: Vec<String>,
    /// Time of the creation.
    pub issue_timestamp: i64,
    /// Time after which the token cannot be renewed.
    pub max_timestamp: i64,
    /// Time after which the token is invalid unless renewed.
    pub expiry_timestamp: i64,
    /// The token id.
    pub token_id: String,
}

impl Content for TokenZnode {
    const VERSION_MAX: i64 = 3;

    /// Kafka before 3.3 reads only version 1.
    fn version(&self) -> i64 {
        if self.token_requester.is_some() { 3 } else { 1 }
    }
}

impl TokenZnode {
    /// Returns the znode for a token. It names the requester only if that is not the owner.
    #[must_use]
    pub fn of(id: &str, token: &DelegationToken) -> Self {
        Self {
            owner: sanitize(&token.owner),
            token_requester: (token.requester != token.owner).then(|| sanitize(&token.requester)),
            renewers: token.renewers.iter().map(|renewer| sanitize(renewer)).collect(),
            issue_timestamp: token.issue_timestamp,
            max_timestamp: token.max_timestamp,
            expiry_timestamp: token.expiration_timestamp,
            token_id: id.to_owned(),
        }
    }

    /// Returns the token with its principals decoded.
    ///
    /// Errors: those of [`desanitize`].
    pub fn to_token(&self) -> Result<DelegationToken, ZnodeError> {
        Ok(DelegationToken {
            owner: desanitize(&self.owner)?,
            requester: desanitize(self.token_requester.as_ref().unwrap_or(&self.owner))?,
            renewers: self.renewers.iter().map(|renewer| desanitize(renewer)).collect::<Result<_, _>>()?,
            issue_timestamp: self.issue_timestamp,
            max_timestamp: self.max_timestamp,
            expiration_timestamp: self.expiry_timestamp,
        })
    }
}
