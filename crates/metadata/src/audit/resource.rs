//! The objects of audit events.

use std::fmt;

use ottla_protocol::types::{BrokerId, Uuid};

use crate::image::{ClientQuotaEntity, StandardAcl};

/// The object of an [`Event`](super::Event).
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Resource {
    /// The cluster, which includes the default configs of the brokers.
    Cluster,
    /// A broker or a controller.
    Node(BrokerId),
    /// A topic.
    Topic {
        /// The topic's name.
        name: String,
        /// The topic's id, or `None` if it is unknown, as in a denial.
        id: Option<Uuid>,
    },
    /// A group of any type.
    Group(String),
    /// A transactional id.
    TransactionalId(String),
    /// A user, by the name without `User:`.
    User(String),
    /// A client metrics subscription.
    ClientMetrics(String),
    /// A mirror.
    Mirror(String),
    /// A subject of the schema registry. The empty name stands for the whole registry.
    Subject(String),
    /// One access control entry.
    Acl(StandardAcl),
    /// The entity of client quotas.
    Quota(ClientQuotaEntity),
}

impl Resource {
    /// Returns the stable name of the variant in the audit topic, such as `topic`.
    #[must_use]
    pub const fn kind(&self) -> &'static str {
        match self {
            Self::Cluster => "cluster",
            Self::Node(_) => "node",
            Self::Topic { .. } => "topic",
            Self::Group(_) => "group",
            Self::TransactionalId(_) => "transactional-id",
            Self::User(_) => "user",
            Self::ClientMetrics(_) => "client-metrics",
            Self::Mirror(_) => "mirror",
            Self::Subject(_) => "subject",
            Self::Acl(_) => "acl",
            Self::Quota(_) => "quota",
        }
    }

    /// Returns the name, which is empty for the cluster. That of an ACL or a quota is only a description.
    #[must_use]
    pub fn name(&self) -> String {
        match self {
            Self::Cluster => String::new(),
            Self::Node(id) => id.to_string(),
            Self::Topic { name, .. }
            | Self::Group(name)
            | Self::TransactionalId(name)
            | Self::User(name)
            | Self::ClientMetrics(name)
            | Self::Mirror(name)
            | Self::Subject(name) => name.clone(),
            Self::Acl(acl) => acl.to_string(),
            Self::Quota(entity) => {
                let parts = entity.entries.iter();
                let parts =
                    parts.map(|(kind, name)| format!("{kind}={}", name.as_deref().unwrap_or("<default>")));
                parts.collect::<Vec<_>>().join(",")
            }
        }
    }

    /// Returns the resource with this [`kind`](Self::kind) and [`name`](Self::name); a topic has no id.
    /// Returns `None` for an unknown kind, and for an ACL or a quota, which a name does not identify.
    #[must_use]
    pub fn from_name(kind: &str, name: &str) -> Option<Self> {
        let name = name.to_owned();
        Some(match kind {
            "cluster" => Self::Cluster,
            "node" => Self::Node(BrokerId(name.parse().ok()?)),
            "topic" => Self::Topic { name, id: None },
            "group" => Self::Group(name),
            "transactional-id" => Self::TransactionalId(name),
            "user" => Self::User(name),
            "client-metrics" => Self::ClientMetrics(name),
            "mirror" => Self::Mirror(name),
            "subject" => Self::Subject(name),
            _ => return None,
        })
    }
}

/// Formats as `topic orders`. Control characters are not escaped.
impl fmt::Display for Resource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Cluster => f.write_str(self.kind()),
            _ => write!(f, "{} {}", self.kind(), self.name()),
        }
    }
}
