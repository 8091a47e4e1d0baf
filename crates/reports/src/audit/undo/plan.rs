//! The decisions of an undo, as pure functions of an event and the current values of its resource.

use std::collections::BTreeMap;
use std::fmt;

use ottla_client::{
    Acl, AclOperation, AclPermission, ConfigResource, PatternType, QuotaEntity, ResourceType,
};
use ottla_metadata::audit::{Action, Change, Event, Outcome, Resource, Value};
use ottla_metadata::config::protection::DELETE_PROTECTION;
use ottla_metadata::config::validate::is_true;
use ottla_protocol::types::Uuid;
use serde_json::{Value as Json, json};

use crate::audit::record::{encode_changes, encode_resource};

/// The key of an ACL's only value, which is [`ACL_EXISTS`] or absent. So an ACL is planned like a config.
pub(super) const ACL_KEY: &str = "acl";
/// The value of [`ACL_KEY`] while the ACL exists.
pub(super) const ACL_EXISTS: &str = "present";

/// Maximum number of conflicts that the message of a [`Refusal`] names.
const NAMED_CONFLICTS_MAX: usize = 5;

/// The values that an undo restores. Each variant has its own requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Target {
    /// The configs of a resource.
    Configs(ConfigResource),
    /// The existence of an ACL.
    Acl(Acl),
    /// The quotas of an entity.
    Quotas(QuotaEntity),
    /// The committed offsets of a group.
    Offsets(String),
    /// The start offsets of a share group.
    ShareOffsets(String),
}

/// The current state of a [`Target`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Current {
    /// The values, by the keys of the event's changes. A missing key is [`Value::Absent`].
    pub values: BTreeMap<String, Value>,
    /// The ids of the event's topics that exist, by name.
    pub topic_ids: BTreeMap<String, Uuid>,
}

/// The handling of values that have changed again since the event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnConflict {
    /// Refuses the whole undo.
    Refuse,
    /// Overwrites them, and omits the offsets in topics that were deleted.
    Overwrite,
}

/// The changes that undo an event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan {
    /// The resource of the event.
    pub resource: Resource,
    /// The same resource, as the requests name it.
    pub target: Target,
    /// At least one change, from the current value to the one before the event, which is never hidden.
    pub changes: Vec<Change>,
    /// The conflicts that [`OnConflict::Overwrite`] has accepted, each a lowercase clause.
    pub conflicts: Vec<String>,
}

/// The reason why an event cannot be undone.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The action has no inverse. The text gives the reason, and what to do instead.
    #[error("{0}")]
    NoInverse(&'static str),
    /// The event is incomplete.
    #[error("the event is incomplete, because it was too large or stands for several changes")]
    Truncated,
    /// A value is not in the event.
    #[error("the value of {0} is a secret or was not recorded; set it again instead")]
    Hidden(String),
    /// The event does not have the resource, keys or values of its action.
    #[error("the event is malformed")]
    Malformed,
    /// The topic of the event no longer exists, even if another one has its name.
    #[error("topic {0} was deleted since, or you may not describe it")]
    TopicDeleted(String),
    /// The id belongs to a share group, and the event to another type of group, or the reverse.
    #[error("the group was deleted since, or is now of another type")]
    OtherGroupType,
    /// Values have changed again. Each conflict is a lowercase clause.
    #[error("the resource has changed since: {}", Conflicts(.0))]
    Changed(Vec<String>),
    /// Every value is the one from before the event.
    #[error("the resource already has its previous values")]
    AlreadyUndone,
}

impl Target {
    /// Returns the target of an undo of `event`.
    ///
    /// Errors: the event cannot be undone, whatever the state of its resource.
    pub fn of(event: &Event) -> Result<Self, Refusal> {
        // A failed request may have taken effect, as after a timeout. The current values show whether it has.
        if event.outcome == Outcome::Denied {
            return Err(Refusal::NoInverse(NO_CHANGE));
        }
        if let Some(reason) = reason_without_inverse(event.action) {
            return Err(Refusal::NoInverse(reason));
        }
        if event.is_truncated {
            return Err(Refusal::Truncated);
        }

        // Without the later value, a further change could not be detected.
        let is_hidden = |change: &&Change| change.before == Value::Hidden || change.after == Value::Hidden;
        if let Some(change) = event.changes.iter().find(is_hidden) {
            return Err(Refusal::Hidden(change.key.clone()));
        }

        let target = Self::of_resource(event.action, &event.resource).ok_or(Refusal::Malformed)?;
        let had_no_value = event.changes.iter().any(|change| change.before == Value::Absent);
        match target {
            Self::Offsets(_) if event.changes.is_empty() => {
                Err(Refusal::NoInverse("the event has no offsets"))
            }
            Self::ShareOffsets(_) if had_no_value => Err(Refusal::NoInverse(
                "the share group had no offset in a partition, and that of one partition cannot be deleted",
            )),
            target => Ok(target),
        }
    }

    /// Returns the target that the requests of an undo name, or `None` if `action` cannot apply to
    /// `resource`.
    fn of_resource(action: Action, resource: &Resource) -> Option<Self> {
        Some(match (action, resource.clone()) {
            (Action::TopicAlter, Resource::Topic { name, .. }) => Self::Configs(ConfigResource::Topic(name)),
            (Action::ConfigAlter, Resource::Cluster) => Self::Configs(ConfigResource::BrokerDefault),
            (Action::ConfigAlter, Resource::Node(id)) => Self::Configs(ConfigResource::Broker(id)),
            (Action::ConfigAlter, Resource::Group(id)) => Self::Configs(ConfigResource::Group(id)),
            (Action::ConfigAlter, Resource::ClientMetrics(name)) => {
                Self::Configs(ConfigResource::ClientMetrics(name))
            }
            (Action::AclCreate | Action::AclDelete, Resource::Acl(acl)) => Self::Acl(Acl {
                resource_type: ResourceType(acl.resource_type),
                resource_name: acl.resource_name,
                pattern_type: PatternType(acl.pattern_type),
                principal: acl.principal,
                host: acl.host,
                operation: AclOperation(acl.operation),
                permission: AclPermission(acl.permission_type),
            }),
            (Action::QuotaAlter, Resource::Quota(entity)) => Self::Quotas(entity.entries),
            (Action::OffsetsReset | Action::OffsetsDelete | Action::GroupDelete, Resource::Group(id)) => {
                Self::Offsets(id)
            }
            (Action::ShareOffsetsReset | Action::ShareOffsetsDelete, Resource::Group(id)) => {
                Self::ShareOffsets(id)
            }
            _ => return None,
        })
    }
}

impl Plan {
    /// Decides how to undo `event`. Only the values that the event has changed are compared and restored.
    ///
    /// Errors: see [`Refusal`].
    pub fn new(event: &Event, current: &Current, on_conflict: OnConflict) -> Result<Self, Refusal> {
        let target = Target::of(event)?;
        let mut changes = Vec::new();
        let mut conflicts = Vec::new();
        let mut deleted_topics = Vec::new();

        for change in recorded_changes(event) {
            // A value is never restored in another topic with the same name, whatever `on_conflict` is.
            if let Some((name, id)) = topic_of(event, &change)
                && !current.has_topic(name, id)
            {
                if !deleted_topics.iter().any(|deleted| deleted == name) {
                    deleted_topics.push(name.to_owned());
                    conflicts.push(format!("topic {name} was deleted, so its offsets are not restored"));
                }
                continue;
            }

            // A value that is already the one from before the event needs no change. One that is neither that
            // nor the event's result was changed again later, which is a conflict.
            let now = current.values.get(&change.key).unwrap_or(&Value::Absent);
            if is_same_value(now, &change.before) {
                continue;
            }
            if !is_same_value(now, &change.after) {
                conflicts.push(format!("{} is {now} instead of {}", change.key, change.after));
            }
            changes.push(Change { before: now.clone(), after: change.before, ..change });
        }

        if changes.is_empty() {
            return Err(deleted_topics.pop().map_or(Refusal::AlreadyUndone, Refusal::TopicDeleted));
        }
        if on_conflict == OnConflict::Refuse && !conflicts.is_empty() {
            return Err(Refusal::Changed(conflicts));
        }
        if removes_protection(&changes) {
            return Err(Refusal::NoInverse(
                "the topic is protected; first run `ottla topic alter TOPIC --set ottla.delete.protection=false`, \
                 and then undo with --force",
            ));
        }

        Ok(Self { resource: event.resource.clone(), target, changes, conflicts })
    }

    /// Returns one line for each change, such as `retention.ms: 60000 -> (none)`. Control characters are not
    /// escaped.
    #[must_use]
    pub fn lines(&self) -> Vec<String> {
        let line = |change: &Change| match (&self.target, &change.after) {
            (Target::Acl(_), Value::Absent) => "delete the ACL".to_owned(),
            (Target::Acl(_), _) => "create the ACL".to_owned(),
            _ => change.to_string(),
        };
        self.changes.iter().map(line).collect()
    }

    /// Returns `resource` and `changes` in the form of an event, and `conflicts`.
    #[must_use]
    pub fn to_json(&self) -> Json {
        json!({
            "resource": encode_resource(&self.resource),
            "changes": encode_changes(&self.changes),
            "conflicts": self.conflicts,
        })
    }
}

impl Current {
    /// Returns `true` if the topic `name` has the id `id`. Without a recorded id, any topic `name` counts.
    fn has_topic(&self, name: &str, id: Option<Uuid>) -> bool {
        self.topic_ids.get(name).is_some_and(|current_id| id.is_none_or(|id| id == *current_id))
    }
}

/// Returns the name and the recorded id of the topic that `change` of `event` belongs to, if it has one.
pub(super) fn topic_of<'a>(event: &'a Event, change: &'a Change) -> Option<(&'a str, Option<Uuid>)> {
    match &event.resource {
        Resource::Topic { name, id } => Some((name, *id)),
        Resource::Group(_) if event.action != Action::ConfigAlter => {
            Some((change.partition()?.0, change.topic_id))
        }
        _ => None,
    }
}

/// Returns `true` if `changes` remove the config of a protected topic, which the controller would ignore.
fn removes_protection(changes: &[Change]) -> bool {
    changes.iter().any(|change| {
        change.key == DELETE_PROTECTION
            && change.before.text().is_some_and(is_true)
            && change.after == Value::Absent
    })
}

const NO_CHANGE: &str = "the event has changed nothing";

/// Returns the reason why `action` cannot be undone, or `None` if it can.
const fn reason_without_inverse(action: Action) -> Option<&'static str> {
    Some(match action {
        Action::TopicAlter
        | Action::ConfigAlter
        | Action::AclCreate
        | Action::AclDelete
        | Action::QuotaAlter
        | Action::OffsetsReset
        | Action::OffsetsDelete
        | Action::GroupDelete
        | Action::ShareOffsetsReset
        | Action::ShareOffsetsDelete => return None,

        Action::TopicCreate | Action::TopicRestore => {
            "that would delete the topic's records; use `ottla topic delete`"
        }
        Action::TopicDelete => {
            "the event has no records; `ottla trash restore` brings back a topic that is in the trash"
        }
        Action::TrashPurge => "the topic is erased on all replicas",
        Action::PartitionsAdd => "partitions cannot be removed from a topic",
        Action::RecordsDelete => "the records are deleted on all replicas",
        Action::TransactionAbort => "the end of a transaction is final",
        Action::FeatureUpdate => "a downgrade can lose metadata; see `ottla cluster features`",
        Action::Reassign | Action::ReplicaMove => "that would copy the replicas again; start another move",
        Action::ElectLeaders => {
            "the leader follows from the replicas' order and state; start another election"
        }
        Action::MirrorAlter => "a mirror's state depends on its source; use `ottla mirror`",
        Action::UserAlter => "passwords are not recorded; use `ottla user`",
        Action::TokenCreate | Action::TokenRenew | Action::TokenDelete => "tokens are not recorded",
        Action::NodeUnregister => "a node registers by itself when it starts",
        Action::VoterAdd | Action::VoterRemove => "voters must be changed with `ottla cluster quorum`",
        Action::LoggerAlter => "log levels last only until a restart; set them with `ottla broker alter`",
        Action::SchemaRegister | Action::SchemaDelete | Action::SchemaConfigure => {
            "clients may depend on the registry's current state; use `ottla schema`"
        }
        Action::Authorize | Action::Login | Action::Gap => NO_CHANGE,
    })
}

/// Returns the changes of `event`, with that of [`ACL_KEY`] for an ACL.
fn recorded_changes(event: &Event) -> Vec<Change> {
    match event.action {
        Action::AclCreate => vec![Change::new(ACL_KEY, Value::Absent, Value::of(ACL_EXISTS))],
        Action::AclDelete => vec![Change::new(ACL_KEY, Value::of(ACL_EXISTS), Value::Absent)],
        _ => event.changes.clone(),
    }
}

/// Returns `true` if a value that a broker describes means the same as one in an event. The event has the
/// text that the client has sent, such as `compact, delete`, `TRUE` or `.50`.
fn is_same_value(described: &Value, recorded: &Value) -> bool {
    let (Some(described), Some(recorded)) = (described.text(), recorded.text()) else {
        return *described == Value::Absent && *recorded == Value::Absent;
    };

    described.split(',').count() == recorded.split(',').count()
        && described.split(',').zip(recorded.split(',')).all(|(a, b)| is_same_element(a.trim(), b.trim()))
}

fn is_same_element(described: &str, recorded: &str) -> bool {
    // Integers come first, because large ones that differ can be equal as floats.
    if let (Ok(described), Ok(recorded)) = (described.parse::<i64>(), recorded.parse::<i64>()) {
        return described == recorded;
    }
    if let (Ok(described), Ok(recorded)) = (described.parse::<f64>(), recorded.parse::<f64>()) {
        return described.total_cmp(&recorded).is_eq();
    }

    let is_boolean = ["true", "false"].iter().any(|word| described.eq_ignore_ascii_case(word));
    described == recorded || (is_boolean && described.eq_ignore_ascii_case(recorded))
}

/// The first conflicts, as one clause.
struct Conflicts<'a>(&'a [String]);

impl fmt::Display for Conflicts<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (named, others) = self.0.split_at(self.0.len().min(NAMED_CONFLICTS_MAX));
        f.write_str(&named.join("; "))?;
        if !others.is_empty() {
            write!(f, "; and {} more", others.len())?;
        }
        Ok(())
    }
}
