//! The epoch of the broker's previous incarnation. A registration that names it keeps the broker's replicas
//! eligible leaders (KIP-966, docs/design/durability.md#process-crashes).

use ottla_storage::incarnation;
use ottla_storage::io::Disk;

use super::directories::Directory;

/// Returns the epoch of a previous incarnation that was killed, if no directory has lost a write since.
pub(super) fn killed_epoch<'a>(
    disk: &dyn Disk,
    log_dirs: impl Iterator<Item = &'a Directory>,
) -> Option<i64> {
    let file =
        |found: &Directory| incarnation::read_if_intact(disk, found.dir.path(), found.incarnation_origin);
    common_epoch(log_dirs.map(|found| Some(file(found)?.broker_epoch)))
}

/// Returns the broker epoch of all directories, or `None` if one has no epoch or a different one.
/// Source: Kafka `LogManager.readBrokerEpochFromCleanShutdownFiles`.
pub(super) fn common_epoch(mut epochs: impl Iterator<Item = Option<i64>>) -> Option<i64> {
    let first = epochs.next()??;
    epochs.all(|epoch| epoch == Some(first)).then_some(first)
}
