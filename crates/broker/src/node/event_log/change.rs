//! The kinds of metadata changes that can occur in bursts, and the log line of a single one.

use std::fmt::Display;

use super::CLUSTER_EVENT_TARGET;

/// The kind of a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    TopicCreated,
    TopicDeleted,
    PartitionsAdded,
    LeaderChanged,
    UncleanElection,
    Offline,
    Online,
    IsrShrank,
    IsrExpanded,
    ReassignmentStarted,
    ReassignmentCompleted,
    ReassignmentCanceled,
    ConfigChanged,
    AclCreated,
    AclDeleted,
    QuotaChanged,
    CredentialSet,
    CredentialDeleted,
    TokenCreated,
    TokenRemoved,
}

impl Kind {
    /// Returns the message, and the name of the field that holds the subject.
    pub const fn definition(self) -> (&'static str, &'static str) {
        match self {
            Self::TopicCreated => ("topic created", "topic"),
            Self::TopicDeleted => ("topic deleted", "topic"),
            Self::PartitionsAdded => ("partitions added", "topic"),
            Self::LeaderChanged => ("leader changed", "partition"),
            Self::UncleanElection => ("unclean leader election: committed records may be lost", "partition"),
            Self::Offline => ("partition offline: it has no leader", "partition"),
            Self::Online => ("partition online", "partition"),
            Self::IsrShrank => ("ISR shrank", "partition"),
            Self::IsrExpanded => ("ISR expanded", "partition"),
            Self::ReassignmentStarted => ("reassignment started", "partition"),
            Self::ReassignmentCompleted => ("reassignment completed", "partition"),
            Self::ReassignmentCanceled => ("reassignment canceled", "partition"),
            Self::ConfigChanged => ("config changed", "resource"),
            Self::AclCreated => ("ACL created", "acl"),
            Self::AclDeleted => ("ACL deleted", "acl"),
            Self::QuotaChanged => ("quota changed", "entity"),
            Self::CredentialSet => ("SCRAM credential set", "user"),
            Self::CredentialDeleted => ("SCRAM credential deleted", "user"),
            Self::TokenCreated => ("delegation token created", "user"),
            Self::TokenRemoved => ("delegation token removed", "user"),
        }
    }

    pub const fn is_warning(self) -> bool {
        matches!(self, Self::UncleanElection | Self::Offline)
    }
}

/// The values of one change.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Change {
    /// The name of the changed topic, partition or other resource.
    pub subject: String,
    /// The old and the new value. They hold only numbers, because the console shows them to every user that
    /// may describe the topic.
    pub from: Option<String>,
    pub to: Option<String>,
    pub details: Option<String>,
}

/// Logs a change of a [`Kind`] at its level, which must be a constant for `tracing`.
macro_rules! log_as {
    ($kind:expr, $($fields:tt)*) => {
        if $kind.is_warning() {
            tracing::warn!(target: CLUSTER_EVENT_TARGET, $($fields)*, "{}", $kind.definition().0)
        } else {
            tracing::info!(target: CLUSTER_EVENT_TARGET, $($fields)*, "{}", $kind.definition().0)
        }
    };
}
pub(super) use log_as;

impl Change {
    pub fn of(subject: impl Display) -> Self {
        Self { subject: subject.to_string(), ..Self::default() }
    }

    pub fn from(self, value: impl Display) -> Self {
        Self { from: Some(value.to_string()), ..self }
    }

    pub fn to(self, value: impl Display) -> Self {
        Self { to: Some(value.to_string()), ..self }
    }

    pub fn details(self, text: impl Display) -> Self {
        Self { details: Some(text.to_string()), ..self }
    }

    pub fn log(&self, kind: Kind) {
        // The field names of `tracing` are constants. So all are listed, and only the one of this kind has a
        // value.
        let subject = |field| (kind.definition().1 == field).then_some(self.subject.as_str());
        log_as!(
            kind,
            topic = subject("topic"),
            partition = subject("partition"),
            resource = subject("resource"),
            acl = subject("acl"),
            entity = subject("entity"),
            user = subject("user"),
            from = self.from.as_ref().map(tracing::field::display),
            to = self.to.as_ref().map(tracing::field::display),
            details = self.details.as_deref()
        );
    }
}

/// Returns the items in brackets, separated by commas.
pub(super) fn list<T: Display>(items: impl IntoIterator<Item = T>) -> String {
    format!("[{}]", items.into_iter().map(|item| item.to_string()).collect::<Vec<_>>().join(","))
}
