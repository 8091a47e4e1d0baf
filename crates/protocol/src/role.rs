//! The role of a replica: the part of a partition's registration that decides the replica's standing and its
//! right to delete records (docs/design/replicas.md).

/// The controller's view of one replica. The default is that of a replica that has just been added.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Role {
    /// `true` if the partition has no other replica.
    pub is_sole: bool,
    /// The leader of the partition.
    pub leadership: Leadership,
    /// The strongest claim of this replica to be elected.
    pub membership: Membership,
    /// The log directory to which the metadata assigns this replica.
    pub directory: Directory,
    /// The strongest claim of any other replica to be elected.
    pub successor: Successor,
}

/// The leader of a partition, as seen by one of its replicas.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Leadership {
    /// This replica leads.
    Local,
    /// Another replica leads.
    Other,
    /// The partition has no leader.
    #[default]
    None,
}

/// The first of the controller's sets of candidates that contains a replica. Source: KIP-966.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Membership {
    /// The in-sync replicas.
    Isr,
    /// The eligible leader replicas.
    Elr,
    /// The last leader and the candidates of an election by comparison, which lead if no other replica can.
    LastKnownElr,
    /// No set: the replica must catch up before it can be elected cleanly.
    #[default]
    None,
}

/// The kind of a replica's directory id in the metadata. Source: KIP-858.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Directory {
    /// The id of a log directory.
    Known,
    /// `LOST`.
    Lost,
    /// `UNASSIGNED`, `MIGRATING`, or no id.
    #[default]
    Unknown,
}

/// The best candidate for leadership among the other replicas.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Successor {
    /// A member of the ISR or the ELR that has not reported the loss of its log.
    Electable,
    /// A member of the last known ELR, or a candidate in an election by comparison.
    LastKnown,
    /// Neither: another replica can lead only after an unclean election.
    #[default]
    None,
}

impl Role {
    /// Returns `true` if the replica is in the ISR, or is in the ELR and its log is not reported as lost.
    #[must_use]
    pub fn is_electable(self) -> bool {
        match self.membership {
            Membership::Isr => true,
            Membership::Elr => self.directory != Directory::Lost,
            Membership::LastKnownElr | Membership::None => false,
        }
    }

    /// Returns `true` if the controller may prefer this replica to others, and knows of no loss in its log.
    #[must_use]
    pub fn is_trusted(self) -> bool {
        !self.is_sole && self.membership != Membership::None && self.directory == Directory::Known
    }

    /// Returns `true` if another replica can be elected cleanly.
    #[must_use]
    pub fn is_replaceable(self) -> bool {
        self.successor == Successor::Electable
    }

    /// Returns `true` if other replicas exist, but only an unclean election can make one of them the leader.
    #[must_use]
    pub fn is_stranded(self) -> bool {
        !self.is_sole && self.successor == Successor::None
    }

    /// Returns `true` if another replica leads and this one is not electable, so that the controller relies
    /// on none of its records.
    #[must_use]
    pub fn is_redundant(self) -> bool {
        self.leadership == Leadership::Other && !self.is_electable()
    }
}
