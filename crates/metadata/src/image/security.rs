//! Access control entries, SCRAM credentials and delegation tokens, as stored in the metadata log.

use std::sync::Arc;

use bytes::Bytes;
use imbl::OrdMap;
use ottla_protocol::messages::access_control_entry_record::AccessControlEntryRecord;
use ottla_protocol::messages::delegation_token_record::DelegationTokenRecord;
use ottla_protocol::types::Uuid;

use crate::authorizer::index::AclIndex;

/// One access control entry. The `i8` fields hold the codes used in records (Kafka `ResourceType`,
/// `PatternType`, `AclOperation`, `AclPermissionType`).
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct StandardAcl {
    /// Type of the resource, such as 2 for a topic.
    pub resource_type: i8,
    /// Name, or name prefix, of the resource.
    pub resource_name: String,
    /// 3 if the name is literal, 4 if it is a prefix.
    pub pattern_type: i8,
    /// Principal, such as `User:alice`.
    pub principal: String,
    /// Host, or `*`.
    pub host: String,
    /// Operation, such as 3 for Read.
    pub operation: i8,
    /// 2 for DENY, 3 for ALLOW.
    pub permission_type: i8,
}

impl StandardAcl {
    /// Returns the record that creates this entry with the given id.
    #[must_use]
    pub fn record(&self, id: Uuid) -> AccessControlEntryRecord {
        AccessControlEntryRecord {
            id,
            resource_type: self.resource_type,
            resource_name: self.resource_name.clone(),
            pattern_type: self.pattern_type,
            principal: self.principal.clone(),
            host: self.host.clone(),
            operation: self.operation,
            permission_type: self.permission_type,
        }
    }
}

/// All access control entries, with the index that authorization uses.
#[derive(Clone, Default)]
pub struct AclsImage {
    by_id: OrdMap<Uuid, Arc<StandardAcl>>,
    /// Derived from `by_id`.
    index: AclIndex,
}

impl AclsImage {
    /// Returns the entries by id.
    #[must_use]
    pub fn by_id(&self) -> &OrdMap<Uuid, Arc<StandardAcl>> {
        &self.by_id
    }

    /// Adds an entry, which replaces any other with this id.
    pub fn insert(&mut self, id: Uuid, acl: StandardAcl) {
        self.remove(id);
        let acl = Arc::new(acl);
        self.index.insert(id, &acl);
        self.by_id.insert(id, acl);
    }

    /// Removes the entry with this id, if there is one.
    pub fn remove(&mut self, id: Uuid) {
        if let Some(acl) = self.by_id.remove(&id) {
            self.index.remove(id, &acl);
        }
    }

    pub(crate) fn index(&self) -> &AclIndex {
        &self.index
    }
}

impl PartialEq for AclsImage {
    fn eq(&self, other: &Self) -> bool {
        self.by_id == other.by_id
    }
}

impl std::fmt::Debug for AclsImage {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.by_id.fmt(f)
    }
}

/// The id of a SCRAM mechanism in records and on the wire.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ScramMechanism(pub i8);

impl ScramMechanism {
    /// SCRAM-SHA-256.
    pub const SHA_256: Self = Self(1);
    /// SCRAM-SHA-512.
    pub const SHA_512: Self = Self(2);
}

/// The stored form of a SCRAM password.
#[derive(Clone, PartialEq, Eq)]
pub struct ScramCredential {
    /// Salt of the hash.
    pub salt: Bytes,
    /// `StoredKey` of RFC 5802.
    pub stored_key: Bytes,
    /// `ServerKey` of RFC 5802.
    pub server_key: Bytes,
    /// Number of iterations with which the password was hashed.
    pub iterations: i32,
}

impl std::fmt::Debug for ScramCredential {
    /// Omits the salt and the keys, to keep them out of logs.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ScramCredential").field("iterations", &self.iterations).finish_non_exhaustive()
    }
}

/// All SCRAM credentials.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ScramImage {
    /// Credentials by mechanism and user.
    pub credentials: OrdMap<(ScramMechanism, Arc<str>), Arc<ScramCredential>>,
}

/// One delegation token, without its HMAC.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DelegationToken {
    /// Principal that owns the token.
    pub owner: String,
    /// Principal that requested the token.
    pub requester: String,
    /// Principals that may renew it.
    pub renewers: Vec<String>,
    /// Issue time in milliseconds since the Unix epoch.
    pub issue_timestamp: i64,
    /// Time beyond which no renewal extends the token, in milliseconds since the Unix epoch.
    pub max_timestamp: i64,
    /// Time after which the token is invalid unless it is renewed, in milliseconds since the Unix epoch.
    pub expiration_timestamp: i64,
}

impl DelegationToken {
    /// Returns the record that creates or replaces this token with the given id.
    #[must_use]
    pub fn record(&self, id: &str) -> DelegationTokenRecord {
        DelegationTokenRecord {
            owner: self.owner.clone(),
            requester: self.requester.clone(),
            renewers: self.renewers.clone(),
            issue_timestamp: self.issue_timestamp,
            max_timestamp: self.max_timestamp,
            expiration_timestamp: self.expiration_timestamp,
            token_id: id.to_owned(),
        }
    }

    /// Returns the owner, the requester and the renewers.
    pub fn principals(&self) -> impl Iterator<Item = &String> {
        [&self.owner, &self.requester].into_iter().chain(&self.renewers)
    }
}

/// All delegation tokens.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct DelegationTokensImage {
    /// Tokens by id.
    pub by_id: OrdMap<Arc<str>, Arc<DelegationToken>>,
}
