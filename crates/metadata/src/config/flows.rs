//! Flows: the configs that make the nodes copy records, and the rights that they need
//! (docs/design/security.md#flows).
//!
//! The nodes may read and write everything, so a flow must not do what its user may not. [`Flow::authorize`]
//! is the only rule. The controller applies it to the sender of a config change, and the service to
//! the stored [`FlowUser`] whenever it copies. A new feature of this kind adds a row to `FLOW_CONFIGS`.

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use super::queues::{DELAY_RETENTION_MS, DELAY_SOURCE, DELAY_TARGET, SHARE_EXPIRED};
use super::{AuthorizerConfig, DEAD_LETTER_COPY, DEAD_LETTER_TOPIC, describe, mirrors, tables, validate};
use crate::authorizer::{self, AclOperation, CLUSTER_NAME, Requester, ResourceType};
use crate::image::{ConfigMap, ConfigResource, ConfigResourceType, ConfigsImage, MetadataImage};

/// The topic and group config in which the controller stores the [`FlowUser`].
pub const FLOW_USER: &str = "ottla.flow.user";
/// The value of [`FLOW_USER`] with which a super user gives a flow the rights of the nodes.
pub const NO_FLOW_USER: &str = "none";
/// The value with which a super user deletes [`FLOW_USER`], or starts a flow without one. It is not stored.
pub const UNSET_FLOW_USER: &str = "unset";

/// All configs that make records flow. None has a default among the broker configs.
pub(crate) static FLOW_CONFIGS: [FlowConfig; 5] = [
    FlowConfig {
        kind: ConfigResourceType::Topic,
        key: DELAY_TARGET,
        // The retention decides how many of the service's copies stay on the disk.
        is_extended_by: |key, _| key == DELAY_RETENTION_MS,
        has_user: true,
        flow: |source, target| Flow::Topic { source, target },
    },
    FlowConfig {
        kind: ConfigResourceType::Topic,
        key: DELAY_SOURCE,
        is_extended_by: |_, _| false,
        has_user: false,
        flow: |target, source| Flow::Topic { source, target },
    },
    FlowConfig {
        kind: ConfigResourceType::Topic,
        key: tables::MODE,
        is_extended_by: |key, _| {
            [tables::COMMIT_INTERVAL_MS, tables::RESUME, tables::SNAPSHOT_COUNT].contains(&key)
        },
        has_user: true,
        flow: |source, _| Flow::Table { source },
    },
    FlowConfig {
        kind: ConfigResourceType::Group,
        key: DEAD_LETTER_TOPIC,
        is_extended_by: |key, value| match key {
            DEAD_LETTER_COPY => validate::is_true(value),
            SHARE_EXPIRED => value.trim() == "dead-letter",
            _ => false,
        },
        has_user: true,
        flow: |_, target| Flow::Group { target },
    },
    FlowConfig {
        kind: ConfigResourceType::Group,
        key: mirrors::TOPICS,
        is_extended_by: |key, _| mirrors::GROUP_KEYS.contains(&key),
        has_user: false,
        flow: |_, _| Flow::Mirror,
    },
];

/// A config that makes records flow.
pub(crate) struct FlowConfig {
    pub kind: ConfigResourceType,
    /// The key that starts the flow. Its value names the other end, lists several, or is a table's mode.
    pub key: &'static str,
    /// Returns `true` for a key and a value that can make an existing flow copy or store more, and so need
    /// the same rights.
    pub is_extended_by: fn(&str, &str) -> bool,
    /// `true` if the resource stores a [`FlowUser`]. Invariant: a resource has at most one such flow.
    pub has_user: bool,
    /// Returns the flow for the name of the resource and one name in the value of `key`.
    pub flow: for<'a> fn(&'a str, &'a str) -> Flow<'a>,
}

impl FlowConfig {
    /// Returns `true` if this value of `key` makes records flow. The key's default does not.
    pub fn is_on(&self, value: &str) -> bool {
        let default = describe::def_of(self.kind, self.key).and_then(|def| def.default_text());
        !value.trim().is_empty() && Some(value.trim()) != default
    }
}

/// Returns `true` if `key` starts a flow for which a resource of this kind stores a user.
#[must_use]
pub fn is_key_with_user(kind: ConfigResourceType, key: &str) -> bool {
    FLOW_CONFIGS.iter().any(|config| config.kind == kind && config.has_user && config.key == key)
}

/// Returns the key of the flow in `configs` for which a user is stored, if they have such a flow.
#[must_use]
pub fn key_with_user(kind: ConfigResourceType, configs: &ConfigMap) -> Option<&'static str> {
    let mut flows = FLOW_CONFIGS.iter().filter(|config| config.kind == kind && config.has_user);
    let flow = flows.find(|config| configs.get(config.key).is_some_and(|value| config.is_on(value)))?;
    Some(flow.key)
}

/// Returns `true` if the flow of `resource` must wait, because the cluster has an authorizer and no user has
/// chosen the rights of the flow. Any client could have configured it while there was no authorizer.
#[must_use]
pub fn lacks_user(config: &AuthorizerConfig, configs: &ConfigsImage, resource: &ConfigResource) -> bool {
    let stored = configs.get(resource).and_then(|configs| configs.get(FLOW_USER));
    let is_chosen = stored.is_some_and(|user| &**user == NO_FLOW_USER || FlowUser::parse(user).is_some());
    config.is_enabled && !is_chosen
}

/// A transfer of records that the nodes perform because of a config.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flow<'a> {
    /// From one topic to another.
    Topic {
        /// The topic that is read.
        source: &'a str,
        /// The topic that is written.
        target: &'a str,
    },
    /// From the topics of a share group. Those can change, so each copy is authorized as a [`Self::Topic`].
    Group {
        /// The topic that is written.
        target: &'a str,
    },
    /// From a topic to its table, whose location only the operator chooses.
    Table {
        /// The topic that is read.
        source: &'a str,
    },
    /// From another cluster, with the nodes' credentials, to topics whose names that cluster chooses.
    Mirror,
}

/// The right that a user lacks for a [`Flow`]. Its text completes "the user must be allowed to". A name comes
/// from a config's value, so the text has only its first 249 characters, the limit for a topic name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MissingRight<'a> {
    /// `WRITE` on this target.
    #[error("write to {0:.249}")]
    Write(&'a str),
    /// `WRITE` on the topic to which this target releases its records. That name may be hidden from the user.
    #[error("write to the target of the delay topic {0:.249}")]
    WriteDelayTarget(&'a str),
    /// `READ` on this source. The user has all other rights.
    #[error("read {0:.249}")]
    Read(&'a str),
    /// `ALTER` on the cluster.
    #[error("alter the cluster")]
    AlterCluster,
}

impl<'a> Flow<'a> {
    /// Checks that a user could copy these records with a client of its own. `is_allowed` decides one
    /// operation for that user.
    ///
    /// Errors: the first right that the user lacks.
    pub fn authorize(
        self,
        configs: &ConfigsImage,
        is_allowed: &dyn Fn(AclOperation, ResourceType, &str) -> bool,
    ) -> Result<(), MissingRight<'a>> {
        if let Self::Table { source } = self {
            let may_read = is_allowed(AclOperation::Read, ResourceType::Topic, source);
            return if may_read { Ok(()) } else { Err(MissingRight::Read(source)) };
        }

        let (Self::Topic { target, .. } | Self::Group { target }) = self else {
            // No ACL covers the source of a mirror, and its targets are not known yet. So it needs the right
            // with which a user can grant itself all others.
            let may_alter = is_allowed(AclOperation::Alter, ResourceType::Cluster, CLUSTER_NAME);
            return if may_alter { Ok(()) } else { Err(MissingRight::AlterCluster) };
        };

        if !is_allowed(AclOperation::Write, ResourceType::Topic, target) {
            return Err(MissingRight::Write(target));
        }

        // A producer to a delay topic needs this right too. Its target cannot be another delay topic.
        if let Some(next) = configs.delay_targets().get(target)
            && !is_allowed(AclOperation::Write, ResourceType::Topic, next)
        {
            return Err(MissingRight::WriteDelayTarget(target));
        }

        if let Self::Topic { source, .. } = self
            && !is_allowed(AclOperation::Read, ResourceType::Topic, source)
        {
            return Err(MissingRight::Read(source));
        }
        Ok(())
    }
}

/// The user whose rights and quota a flow uses, written `User:NAME from ADDRESS`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FlowUser {
    /// The name of the principal, without `User:`.
    pub name: Arc<str>,
    /// The address from which the user has configured the flow, for ACLs that name a host.
    pub address: IpAddr,
}

impl FlowUser {
    /// Returns the stored user of a topic or a group. There is none if its flow was configured without an
    /// authorizer, by Apache Kafka, or by an older version (see [`lacks_user`]), or has [`NO_FLOW_USER`].
    #[must_use]
    pub fn of(configs: &ConfigsImage, resource: &ConfigResource) -> Option<Self> {
        Self::in_configs(configs.get(resource)?)
    }

    /// Like [`Self::of`], for the configs of one resource.
    #[must_use]
    pub fn in_configs(configs: &ConfigMap) -> Option<Self> {
        Self::parse(configs.get(FLOW_USER)?)
    }

    /// Parses a value of [`FLOW_USER`]. The name may contain any text, including the separator.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let (name, address) = text.strip_prefix("User:")?.rsplit_once(" from ")?;
        Some(Self { name: name.into(), address: address.parse().ok()? })
    }

    /// Checks `flow` against the ACLs that this user has in `image`. Errors: those of [`Flow::authorize`].
    pub fn authorize<'a>(
        &self,
        flow: Flow<'a>,
        config: &AuthorizerConfig,
        image: &MetadataImage,
    ) -> Result<(), MissingRight<'a>> {
        if !config.is_enabled {
            return Ok(());
        }

        let requester = Requester { user: &self.name, address: self.address };
        flow.authorize(&image.configs, &|operation, resource_type, name| {
            authorizer::decide(config, &image.acls, requester, operation, resource_type, name).is_allowed()
        })
    }
}

impl fmt::Display for FlowUser {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "User:{} from {}", self.name, self.address)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_cannot_pass_for_another_user_or_address() {
        for name in ["admin from 10.0.0.1", " admin ", "CN=a,O=b", "User:admin"] {
            let user = FlowUser { name: name.into(), address: "::1".parse().unwrap() };
            assert_eq!(FlowUser::parse(&user.to_string()), Some(user));
        }
    }
}
