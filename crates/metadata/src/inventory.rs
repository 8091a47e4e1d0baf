//! The inventory: every kind of state that a cluster holds, and its fate in each operation that copies or
//! deletes state (docs/design/storage.md#inventory).
//!
//! The commands use it to name the state that stays behind. A planned promotion uses it to find the state
//! that it must compare with the source.

mod bindings;
pub mod markdown;
mod table;
mod verdicts;

pub use self::bindings::CoordinatorKey;
pub use self::table::StateKind;
pub use self::verdicts::{Remark, Verdict, Verdicts};

/// An operation that copies or deletes state: a column of the inventory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    /// A running mirror.
    Mirror,
    /// The promotion of a mirror's topics.
    Promotion,
    /// A copy of the nodes' directories, from which the cluster starts again.
    Backup,
    /// `ottla restore`, from a bucket.
    Restore,
    /// The deletion of a topic.
    TopicDeletion,
}

/// The effect of an operation on a kind of state. The text has the details, in sentences, and may be empty.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    /// The state is copied, or is deleted with its topic.
    Follows(&'static str),
    /// The cluster or its clients derive the state again, without an operator.
    Rebuilt(&'static str),
    /// The state is not copied, or outlives its topic. The operation's command names it.
    StaysBehind(&'static str),
    /// The state has no relation to the deleted topic.
    Unaffected,
}

/// A row of the inventory, with one field for each [`Operation`].
struct Row {
    name: &'static str,
    mirror: Fate,
    promotion: Fate,
    backup: Fate,
    restore: Fate,
    topic_deletion: Fate,
}

impl StateKind {
    /// Returns the name, a noun phrase that also identifies the kind in reports.
    #[must_use]
    pub const fn name(self) -> &'static str {
        self.row().name
    }

    /// Returns the kind with this name.
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|kind| kind.name() == name)
    }

    /// Returns the effect of `operation` on this kind.
    #[must_use]
    pub const fn fate(self, operation: Operation) -> Fate {
        let row = self.row();
        match operation {
            Operation::Mirror => row.mirror,
            Operation::Promotion => row.promotion,
            Operation::Backup => row.backup,
            Operation::Restore => row.restore,
            Operation::TopicDeletion => row.topic_deletion,
        }
    }
}

impl Operation {
    /// Returns the names of the kinds that always stay behind, in the order of the table.
    #[must_use]
    pub fn left_behind(self) -> Vec<&'static str> {
        let kinds = StateKind::ALL.iter().filter(|kind| matches!(kind.fate(self), Fate::StaysBehind(_)));
        kinds.map(|kind| kind.name()).collect()
    }

    /// Returns the line with which the operation's command names the kinds that always stay behind.
    #[must_use]
    pub fn note(self) -> String {
        let introduction = match self {
            Self::Mirror | Self::Promotion => "these always stay behind at the source",
            Self::Backup => "a backup of the nodes' directories does not have",
            Self::Restore => "a restore does not bring back",
            Self::TopicDeletion => "these outlive a topic, and apply to a new one of its name",
        };
        format!("{introduction}: {}", self.left_behind().join(", "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_identifies_its_kind() {
        for kind in StateKind::ALL {
            assert_eq!(StateKind::from_name(kind.name()), Some(*kind));
        }
    }

    #[test]
    fn only_a_deletion_leaves_state_unaffected() {
        for operation in [Operation::Mirror, Operation::Promotion, Operation::Backup, Operation::Restore] {
            for kind in StateKind::ALL {
                assert_ne!(kind.fate(operation), Fate::Unaffected, "{kind:?} in {operation:?}");
            }
        }
    }

    #[test]
    fn promotion_names_all_that_a_mirror_leaves_behind() {
        assert_eq!(Operation::Promotion.left_behind(), Operation::Mirror.left_behind());
    }
}
