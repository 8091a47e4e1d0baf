//! The in-memory state of a share partition, built from its snapshots and updates.

use ottla_protocol::types::{LeaderEpoch, Offset};

use super::combine::combine;
use super::interface::{StateBatch, StateWrite};

/// The state of one share partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ShareState {
    /// Increases with each snapshot.
    pub(super) snapshot_epoch: i32,
    pub(super) state_epoch: i32,
    pub(super) leader_epoch: LeaderEpoch,
    pub(super) start_offset: Offset,
    pub(super) delivery_complete_count: i32,
    pub(super) batches: Vec<StateBatch>,
    /// The time of the initialization or of the last snapshot that a write has triggered, in milliseconds
    /// since 1970.
    pub(super) create_timestamp: i64,
    /// The time of the last snapshot, including those of an idle share partition, in milliseconds since 1970.
    pub(super) write_timestamp: i64,
    /// The highest leader epoch and state epoch of any record. Requests with lower ones are fenced.
    pub(super) leader_epoch_max: LeaderEpoch,
    pub(super) state_epoch_max: i32,
    /// Number of updates since the last snapshot.
    pub(super) updates: i32,
}

/// The contents of a ShareUpdate record. A leader epoch or start offset of -1 keeps the current value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Update {
    pub(super) snapshot_epoch: i32,
    pub(super) leader_epoch: LeaderEpoch,
    pub(super) start_offset: Offset,
    pub(super) delivery_complete_count: i32,
    pub(super) batches: Vec<StateBatch>,
}

/// A decoded record of one share partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Change {
    /// Replaces the state.
    Snapshot(ShareState),
    /// Merges into the state.
    Update(Update),
    /// Deletes the state.
    Tombstone,
}

impl Change {
    /// Returns the state after this change. Source: Kafka `ShareCoordinatorShard.replay`.
    pub(super) fn replay(self, before: Option<&ShareState>) -> Option<ShareState> {
        match self {
            Self::Tombstone => None,
            Self::Snapshot(state) => {
                let Some(before) = before else {
                    return Some(ShareState {
                        leader_epoch_max: state.leader_epoch,
                        state_epoch_max: state.state_epoch,
                        updates: 0,
                        ..state
                    });
                };

                // The epochs that fence requests never decrease.
                Some(ShareState {
                    leader_epoch_max: before.leader_epoch_max.max(state.leader_epoch),
                    state_epoch_max: before.state_epoch_max.max(state.state_epoch),
                    updates: 0,
                    ..state
                })
            }
            Self::Update(update) => Some(match before {
                Some(before) => before.updated(update),
                // The snapshot was pruned from the log, so the update is all that remains.
                None => ShareState {
                    snapshot_epoch: update.snapshot_epoch,
                    state_epoch: 0,
                    leader_epoch: update.leader_epoch,
                    start_offset: update.start_offset,
                    delivery_complete_count: update.delivery_complete_count,
                    batches: update.batches,
                    create_timestamp: 0,
                    write_timestamp: 0,
                    leader_epoch_max: update.leader_epoch,
                    state_epoch_max: 0,
                    updates: 1,
                },
            }),
        }
    }
}

impl ShareState {
    /// Returns `true` if the last record is a snapshot that was written because the share partition was idle.
    pub(super) fn is_unchanged_since_cold_snapshot(&self) -> bool {
        self.updates == 0 && self.create_timestamp != self.write_timestamp
    }

    fn updated(&self, update: Update) -> Self {
        let start_offset = or(update.start_offset, Offset::UNKNOWN, self.start_offset);
        Self {
            start_offset,
            delivery_complete_count: update.delivery_complete_count,
            leader_epoch: or(update.leader_epoch, LeaderEpoch::UNKNOWN, self.leader_epoch),
            batches: combine(self.batches.iter().copied().chain(update.batches), start_offset),
            leader_epoch_max: self.leader_epoch_max.max(update.leader_epoch),
            updates: self.updates.saturating_add(1),
            ..self.clone()
        }
    }

    /// Returns the change that persists `write`: an update, or a snapshot after `updates_per_snapshot`
    /// updates. Only a read changes the leader epoch.
    ///
    /// A write with a lower start offset was reordered: it was retried while the coordinator was unavailable,
    /// and arrived after a later write. Its batches apply, but the start offset stays. Of two writes with
    /// the same start offset, the later one has more complete records.
    /// Source: Kafka `ShareCoordinatorShard.generateShareStateRecord`.
    pub(super) fn write(
        &self,
        write: &StateWrite,
        leader_epoch: LeaderEpoch,
        updates_per_snapshot: i32,
        now_ms: i64,
    ) -> Change {
        let leader_epoch = or(leader_epoch, LeaderEpoch::UNKNOWN, self.leader_epoch);

        let is_reordered = write.start_offset != Offset::UNKNOWN && write.start_offset < self.start_offset;
        let written_start = if is_reordered { self.start_offset } else { write.start_offset };
        let delivery_complete_count = if is_reordered {
            self.delivery_complete_count
        } else if write.start_offset == self.start_offset {
            self.delivery_complete_count.max(write.delivery_complete_count)
        } else {
            write.delivery_complete_count
        };

        let new = write.batches.iter().copied();
        if self.updates < updates_per_snapshot {
            return Change::Update(Update {
                snapshot_epoch: self.snapshot_epoch,
                leader_epoch,
                start_offset: written_start,
                delivery_complete_count,
                batches: combine(new, written_start),
            });
        }

        let start_offset = or(written_start, Offset::UNKNOWN, self.start_offset);
        Change::Snapshot(Self {
            snapshot_epoch: self.snapshot_epoch.wrapping_add(1),
            leader_epoch,
            start_offset,
            delivery_complete_count,
            batches: combine(self.batches.iter().copied().chain(new), start_offset),
            create_timestamp: now_ms,
            write_timestamp: now_ms,
            ..self.clone()
        })
    }
}

/// Returns `value`, or `otherwise` if `value` equals the sentinel `unset`.
fn or<T: PartialEq + Copy>(value: T, unset: T, otherwise: T) -> T {
    if value == unset { otherwise } else { value }
}
