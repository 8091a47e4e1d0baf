//! The writes that return a node's directories to Kafka. They can be repeated from any point.
//!
//! `meta.properties` goes back to version 0 first, because that keeps Ottla from starting on what is left.
//! Kafka is held off by the fence in ZooKeeper, which stays until every node has finished.

use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, ensure};
use ottla_broker::audit_queue::PENDING_MARKER;
use ottla_config::problem::Problem;
use ottla_protocol::time::Now;
use ottla_protocol::types::Offset;
use ottla_storage::checkpoint::read_offsets;
use ottla_storage::io::EntryKind;
use ottla_storage::journal::{self, JournalContents};
use ottla_storage::layout::{
    BOOTSTRAP_CHECKPOINT, CLEAN_SHUTDOWN, CLUSTER_METADATA_DIR, COMMITTED_METADATA, CorruptionMarker,
    DELETED_TOPICS, INCARNATION, META_PROPERTIES, RECOVERY_POINT_CHECKPOINT, REMOTE_LOG_INDEX_CACHE,
    REMOTE_METADATA_SNAPSHOT_PREFIX, ReplicaDirName, SCRUB_PROGRESS_PREFIX, START_ON_COPY, SUSPECT_CLOCK,
};
use ottla_storage::log::{Log, OpenContext, ScanDepth};
use ottla_storage::log_dir::MetaProperties;
use ottla_storage::recovery::OnCorruption;
use ottla_storage::{StorageError, clean_shutdown};

use super::checkpoints;
use super::node::LocalNode;
use super::replicas::Placement;
use crate::export::Topics;
use crate::node_state::{META_PROPERTIES_COPY, NODE_STATE_FILE};

/// Returns the warnings about the directories of `node`.
pub(super) fn review(node: &LocalNode) -> Result<Vec<Problem>, StorageError> {
    let reason =
        "the directory is missing or not formatted, and is left alone. If its disk returns, empty it";
    let mut problems: Vec<_> =
        node.absent_dirs.iter().map(|dir| Problem::warning(dir.display(), reason)).collect();

    for dir in &node.log_dirs {
        for entry in node.disk.list(dir)?.iter().filter(|entry| entry.kind == EntryKind::Directory) {
            if ReplicaDirName::parse(&entry.name).is_none() && entry.name != REMOTE_LOG_INDEX_CACHE {
                let reason =
                    "Kafka does not start beside a directory that is not a partition's: move it away";
                problems.push(Problem::warning(dir.join(&entry.name).display(), reason));
            }
        }
    }
    Ok(problems)
}

/// Checks that Kafka, which does not read Ottla's journal, will find every acknowledged record.
///
/// Errors: after a power loss, a log lacks records that the journal has; or the journal is corrupt.
pub(super) fn check_journals(node: &LocalNode) -> anyhow::Result<()> {
    // After a clean shutdown, a journal is stale.
    for dir in
        node.log_dirs.iter().filter(|dir| !node.disk.exists(&dir.join(CLEAN_SHUTDOWN)).unwrap_or(false))
    {
        let JournalContents { logs, corruption, .. } = JournalContents::read(&*node.disk, dir)?;
        corruption.first().map_or(Ok(()), |corrupt| Err(StorageError::from(corrupt)))?;

        let recovery_points =
            read_offsets(&*node.disk, &dir.join(RECOVERY_POINT_CHECKPOINT)).unwrap_or_default();
        for (name, batches) in logs {
            let path = dir.join(&name);
            let Some(name) = ReplicaDirName::parse(&name) else { continue };
            if !node.disk.exists(&path)? {
                continue;
            }

            // Inspect the log as a start after a power loss would open it. If that would replay bytes from
            // the journal, the log's own files lack them. The inspection changes no file. With `Truncate`,
            // corruption does not fail the opening, so the replayed bytes are still reported.
            let context = OpenContext {
                topic_id: None,
                recovery_point: recovery_points.get(&name.topic_partition).copied().unwrap_or(Offset::ZERO),
                former_end: None,
                log_start_offset: Offset::ZERO,
                was_compacted: false,
                had_clean_shutdown: false,
                may_have_lost_writes: true,
                leader_epoch_max: None,
                on_corruption: OnCorruption::Truncate,
                journaled: Some(Arc::new(batches)),
                now: Now::default(),
                seed: 0,
            };
            let found = Log::inspect(&node.disk, &path, &Arc::default(), &context, ScanDepth::Quick)?;
            let report = found.open_result.with_context(|| format!("cannot check {}", path.display()))?;
            ensure!(
                report.bytes_replayed == 0,
                "{} lacks records that only Ottla's journal has, as after a power loss\n  Start node {} \
                 once, and stop it cleanly.",
                path.display(),
                node.id
            );
        }
    }
    Ok(())
}

/// Checks that no log has a marker of corrupt records.
///
/// Errors: a log has a known corrupt range, at which Kafka's recovery would truncate it.
pub(super) fn check_corrupt_ranges(node: &LocalNode) -> anyhow::Result<()> {
    for dir in &node.log_dirs {
        for replica in
            node.disk.list(dir)?.iter().filter(|entry| ReplicaDirName::parse(&entry.name).is_some())
        {
            let path = dir.join(&replica.name);
            ensure!(
                node.disk.list(&path)?.iter().all(|entry| CorruptionMarker::parse(&entry.name).is_none()),
                "{} has corrupt records, and Kafka would discard all later ones\n  Start node {} and the other \
                 replicas. If `ottla diagnose` then still reports the records, run `ottla topic skip-corrupt`.",
                path.display(),
                node.id
            );
        }
    }
    Ok(())
}

/// Returns `true` if Kafka can run on the directories of `node` as they are now.
pub(super) fn is_restored(node: &LocalNode) -> anyhow::Result<bool> {
    for dir in &node.log_dirs {
        let properties = MetaProperties::read(&*node.disk, &dir.join(META_PROPERTIES))?;
        if properties.is_some_and(|properties| properties.version != 0) {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Durably makes the directories of `node` those of a ZooKeeper-mode broker whose cluster has `topics`.
pub(super) fn restore(
    node: &LocalNode,
    cluster_id: &str,
    placement: &Placement,
    topics: &Topics,
) -> Result<(), StorageError> {
    let disk = &*node.disk;
    // A killed node or an interrupted run may have left writes in the page cache that the next steps rely on.
    node.dirs().iter().try_for_each(|dir| disk.sync_all(dir))?;

    // Version 0 comes first in every directory, so that Ottla cannot start on a partly restored node.
    for dir in &node.log_dirs {
        restore_meta_properties(node, cluster_id, dir)?;
    }

    // Give Kafka the partition directories and the checkpoints that agree with ZooKeeper.
    for dir in &node.log_dirs {
        journal::remove_files(disk, dir)?;
        checkpoints::mark_log_starts(disk, dir, placement)?;
        placement.rename(node, dir)?;
        placement.write_topic_ids(node, dir, topics)?;
        checkpoints::rewrite(disk, dir, placement)?;
        // The logs stay cleanly closed, but the broker epoch is that of a controller that no longer exists.
        if disk.exists(&dir.join(CLEAN_SHUTDOWN))? {
            clean_shutdown::write(disk, dir, -1)?;
        }
    }

    // The metadata log is set aside, where a later run can still read it. Ottla's other files are removed.
    for dir in node.dirs() {
        let is_log_dir = node.log_dirs.contains(&dir);
        let entries = disk.list(&dir)?;
        let names = entries.iter().map(|entry| entry.name.as_str());
        let of_kraft =
            |name: &&str| *name == CLUSTER_METADATA_DIR || (*name == META_PROPERTIES && !is_log_dir);
        node.set_aside.add(disk, &dir, &names.filter(of_kraft).collect::<Vec<_>>())?;

        // A partition's directory may have the same prefix, so only files are selected.
        let files =
            entries.iter().filter(|entry| entry.kind == EntryKind::File).map(|entry| entry.name.as_str());
        let prefixes = [REMOTE_METADATA_SNAPSHOT_PREFIX, SCRUB_PROGRESS_PREFIX];
        let numbered = files.filter(|name| prefixes.iter().any(|prefix| name.starts_with(prefix)));
        let own = [
            INCARNATION,
            COMMITTED_METADATA,
            DELETED_TOPICS,
            SUSPECT_CLOCK,
            START_ON_COPY,
            PENDING_MARKER,
            NODE_STATE_FILE,
        ];
        for name in numbered.chain([META_PROPERTIES_COPY, BOOTSTRAP_CHECKPOINT]).chain(own) {
            disk.remove_file(&dir.join(name))?;
        }

        disk.sync_all(&dir)?;
    }
    Ok(())
}

/// Restores Kafka's file, or writes one for a directory that Kafka never had.
fn restore_meta_properties(node: &LocalNode, cluster_id: &str, dir: &Path) -> Result<(), StorageError> {
    let disk = &*node.disk;
    let path = dir.join(META_PROPERTIES);
    let copy = dir.join(META_PROPERTIES_COPY);
    let is_of_kafka = |path: &Path| {
        let properties = MetaProperties::read(disk, path).ok().flatten();
        properties.is_some_and(|properties| properties.version == 0 && properties.node_id == Some(node.id))
    };

    if is_of_kafka(&path) {
        Ok(())
    } else if is_of_kafka(&copy) {
        disk.rename(&copy, &path)?;
        disk.sync_dir(dir)
    } else {
        let cluster_id = Some(cluster_id.to_owned());
        let node_id = Some(node.id);
        MetaProperties { version: 0, cluster_id, node_id, directory_id: None }.write(disk, &path)
    }
}
