//! The states of a transaction.
//!
//! ```text
//!   InitProducerId    AddPartitions          EndTxn              all markers written
//!   ----------> Empty ------------> Ongoing -------> PrepareCommit ---------------> CompleteCommit
//!                 ^                   ^ | `--------> PrepareAbort  ---------------> CompleteAbort
//!                 |                   | | fenced, or timed out ^                        |
//!                 |                   | `--(PrepareEpochFence)-'                        |
//!                 +-------------------+-------------------------------------------------+
//! ```
//! PrepareEpochFence is never logged. It leads from Ongoing to a PrepareAbort that the producer did not
//! request. With transaction version 2, Empty and Complete* may be aborted too. Dead marks an id that is
//! being removed.

/// The state of a transaction. The discriminant is the state id in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum TransactionState {
    /// The id exists, and has had no transaction in this epoch.
    Empty = 0,
    /// A transaction is open.
    Ongoing = 1,
    /// The transaction will commit, and its markers are being written.
    PrepareCommit = 2,
    /// The transaction will abort, and its markers are being written.
    PrepareAbort = 3,
    /// The last transaction committed.
    CompleteCommit = 4,
    /// The last transaction aborted.
    CompleteAbort = 5,
    /// The id is being removed.
    Dead = 6,
    /// The producer is being fenced.
    PrepareEpochFence = 7,
}

impl TransactionState {
    /// All states.
    pub(super) const ALL: [Self; 8] = [
        Self::Empty,
        Self::Ongoing,
        Self::PrepareCommit,
        Self::PrepareAbort,
        Self::CompleteCommit,
        Self::CompleteAbort,
        Self::Dead,
        Self::PrepareEpochFence,
    ];

    /// Returns the state id in the log.
    pub(super) fn id(self) -> i8 {
        self as i8
    }

    /// Returns the state for an id in the log.
    pub(super) fn from_id(id: i8) -> Option<Self> {
        Self::ALL.into_iter().find(|state| state.id() == id)
    }

    /// Returns the state's name on the wire.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::Ongoing => "Ongoing",
            Self::PrepareCommit => "PrepareCommit",
            Self::PrepareAbort => "PrepareAbort",
            Self::CompleteCommit => "CompleteCommit",
            Self::CompleteAbort => "CompleteAbort",
            Self::Dead => "Dead",
            Self::PrepareEpochFence => "PrepareEpochFence",
        }
    }

    /// Returns the state for a name on the wire.
    pub(super) fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|state| state.name() == name)
    }

    /// Returns `true` if no transaction is open or prepared.
    pub(super) fn is_idle(self) -> bool {
        matches!(self, Self::Empty | Self::CompleteCommit | Self::CompleteAbort)
    }

    /// Returns `true` for PrepareCommit and PrepareAbort.
    pub(super) fn is_prepared(self) -> bool {
        matches!(self, Self::PrepareCommit | Self::PrepareAbort)
    }

    /// Returns `true` if the transition from `previous` to this state is valid. Source: Kafka
    /// `TransactionState.VALID_PREVIOUS_STATES`.
    pub(super) fn may_follow(self, previous: Self) -> bool {
        match self {
            Self::Empty | Self::Dead => previous.is_idle(),
            Self::Ongoing | Self::PrepareCommit => previous.is_idle() || previous == Self::Ongoing,
            Self::PrepareEpochFence => previous == Self::Ongoing,
            Self::PrepareAbort => {
                previous.is_idle() || matches!(previous, Self::Ongoing | Self::PrepareEpochFence)
            }
            Self::CompleteCommit => previous == Self::PrepareCommit,
            Self::CompleteAbort => previous == Self::PrepareAbort,
        }
    }
}
