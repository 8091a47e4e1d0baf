//! What a broker that starts can tell the controller of its former life, so that its replicas stay eligible to lead
//! (KIP-966, docs/decisions/0019).

use std::path::Path;

use ottla_protocol::types::Uuid;
use ottla_storage::broker_life::{self, BrokerLife};
use ottla_storage::io::Disk;

/// What the log directories say of whoever had them before.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct FormerLife {
    /// Its broker epoch, if everything that it wrote is there.
    pub epoch: Option<i64>,
    /// See [`BrokerLife::successor`].
    successor: Option<Uuid>,
}

impl FormerLife {
    /// `stopped` is the epoch in the markers of a clean stop. Whoever was killed still has everything, too, as long as the machine has
    /// not started anew.
    pub fn read(disk: &dyn Disk, log_dirs: &[&Path], stopped: Option<i64>) -> Self {
        let lives: Option<Vec<_>> = log_dirs.iter().map(|dir| broker_life::intact(disk, dir)).collect();
        let lives = lives.unwrap_or_default();
        let mut current = lives.iter().filter(|life| stopped.is_none_or(|epoch| epoch == life.broker_epoch));
        Self {
            epoch: stopped.or_else(|| common_epoch(lives.iter().map(|life| Some(life.broker_epoch)))),
            successor: current.find_map(|life| life.successor),
        }
    }

    /// The incarnation id to register with: `fresh`, which is noted, or that of a process that ended before it opened a log. That one
    /// may have been given an epoch that no file knows. To the controller it asks once more, and nothing has ended uncleanly.
    pub fn succeed(self, disk: &dyn Disk, log_dirs: &[&Path], fresh: Uuid) -> Uuid {
        if let (Some(broker_epoch), None) = (self.epoch, self.successor) {
            let life = BrokerLife { broker_epoch, successor: Some(fresh) };
            if let Err(error) = log_dirs.iter().try_for_each(|dir| broker_life::note(disk, dir, life)) {
                tracing::warn!(%error, "if this start is cut short, the controller will not trust this broker's replicas");
            }
        }
        self.successor.unwrap_or(fresh)
    }
}

/// The broker epoch that all directories name; `None` if one has none or another.
/// Source: Kafka `LogManager.readBrokerEpochFromCleanShutdownFiles`.
pub(super) fn common_epoch(mut epochs: impl Iterator<Item = Option<i64>>) -> Option<i64> {
    let first = epochs.next()??;
    epochs.all(|epoch| epoch == Some(first)).then_some(first)
}
