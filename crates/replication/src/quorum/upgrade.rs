//! The upgrade from static to dynamic voters: `kraft.version` 0 to 1.
//!
//! Under version 0 the log does not hold the voters' directories and supported versions. Each voter reports
//! them to each new leader (UpdateRaftVoter), which keeps them in memory. Once all are known and all support
//! version 1, the leader writes the version and the voter set in one batch. Source: KIP-853, KIP-1155; Kafka
//! `LeaderState.maybeAppendUpgradedKRaftVersion`.

use ottla_protocol::types::LeaderEpoch;

use super::Quorum;
use super::control::ControlRecord;
use super::role::State;
use super::voters::KRaftVersion;

/// Error for a rejected change of `kraft.version`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UpgradeError {
    /// This replica does not lead the epoch.
    #[error("not the leader of epoch {epoch}")]
    NotLeader {
        /// The epoch in which the upgrade was requested.
        epoch: LeaderEpoch,
    },
    /// Downgrades are not supported.
    #[error("cannot downgrade kraft.version from {from} to {to}")]
    Downgrade {
        /// The current level.
        from: i16,
        /// The requested level.
        to: i16,
    },
    /// A voter does not support the level, or has not reported its supported levels.
    #[error("voter {voter} is not known to support kraft.version {to}")]
    Unsupported {
        /// The voter's node id.
        voter: i32,
        /// The requested level.
        to: i16,
    },
}

impl Quorum {
    /// Appends the new `kraft.version` and the voter set that the voters have reported. Returns `true` if the
    /// level changes. With `validate_only`, nothing is appended.
    ///
    /// Errors: this replica does not lead `epoch`, `version` is a downgrade, or a voter does not support it.
    pub fn upgrade_kraft_version(
        &mut self,
        epoch: LeaderEpoch,
        version: KRaftVersion,
        validate_only: bool,
    ) -> Result<bool, UpgradeError> {
        let current = self.membership.kraft_version();
        let State::Leader(leader) = &self.state else { return Err(UpgradeError::NotLeader { epoch }) };
        if epoch != self.election.epoch {
            return Err(UpgradeError::NotLeader { epoch });
        }

        if version < current {
            return Err(UpgradeError::Downgrade { from: current.level(), to: version.level() });
        }

        // The only upgrade starts at version 0, under which nothing else writes a Voters record. So a pending
        // record is this same upgrade, which must not be appended twice.
        if version == current || leader.voter_changes.is_record_pending() {
            return Ok(false);
        }

        // A dynamic voter set needs the directory of every voter, which only the voter's own report provides.
        let voters = leader.in_memory_voters.as_ref().unwrap_or_else(|| self.membership.voters());
        let is_unknown = |voter: &&super::Voter| voter.key.directory_id.is_none() || !voter.supports(version);
        if let Some(voter) = voters.voters().find(is_unknown) {
            return Err(UpgradeError::Unsupported { voter: voter.key.id.0, to: version.level() });
        }

        if !validate_only {
            let records = ControlRecord::membership(version, voters).to_vec();
            self.append_membership(records);
        }
        Ok(true)
    }
}
