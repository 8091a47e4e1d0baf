//! Read-only compatibility check of a log directory. A directory from a newer version or from a
//! ZooKeeper-based cluster is rejected unchanged.
//!
//! The check runs before the metadata log is opened, because opening recovers or creates the log.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use ottla_metadata::config::validate::is_true;
use ottla_metadata::features::supported_features;
use ottla_metadata::image::ConfigResourceType;
use ottla_metadata::record::MetadataRecord;
use ottla_protocol::record::batches;
use ottla_protocol::types::{Offset, Uuid};
use ottla_storage::io::{Disk, OpenMode};
use ottla_storage::layout::{
    BOOTSTRAP_CHECKPOINT, CLUSTER_METADATA_DIR, FileKind, FileName, FileState, ReplicaDirKind, SnapshotName,
};
use ottla_storage::log_dir::LogDir;

use super::BootError;
use crate::node::metadata_log::{BatchContent, batch_content};

/// Size of one read in bytes. A larger batch ends the scan and is checked when the log is opened.
const CHUNK_SIZE: usize = 8 << 20;

/// Rejects a metadata directory with unknown records or feature levels, and a ZooKeeper-era directory that
/// has replicas but no metadata log. Returns the names of the topics that use tiered storage.
pub(super) fn check_compatibility(dir: &LogDir) -> Result<BTreeSet<String>, BootError> {
    let disk = &**dir.disk();
    let metadata = dir.path().join(CLUSTER_METADATA_DIR);
    let names: Vec<String> = match disk.list(&metadata) {
        Ok(entries) => entries.into_iter().map(|entry| entry.name).collect(),
        Err(error) if error.is_not_found() => Vec::new(),
        Err(error) => return Err(error.into()),
    };

    let newest_snapshot =
        names.iter().filter_map(|name| Some((SnapshotName::parse(name)?.offset, name))).max();
    let files = names.iter().filter_map(|name| FileName::parse(name));
    let mut bases: Vec<Offset> = files
        .filter(|file| (file.kind, file.state) == (FileKind::Log, FileState::Live))
        .map(|file| file.offset)
        .collect();
    bases.sort_unstable();

    // The state is that of the newest snapshot, and of the records after it.
    let mut scan = Scan::default();
    let from = newest_snapshot.as_ref().map_or(Offset::ZERO, |(offset, _)| *offset);
    if let Some((_, name)) = newest_snapshot {
        scan.read(disk, &metadata.join(name), Offset::ZERO)?;
    }

    // Without a metadata log, the directory is new and has only its bootstrap records, or is from a
    // ZooKeeper-based cluster, whose `meta.properties` has version 0.
    if bases.is_empty() {
        let is_old = dir.meta_properties().is_some_and(|properties| properties.version == 0);
        if is_old && !dir.replicas()?.dirs.is_empty() {
            return Err(BootError::BeforeKraft(dir.path().to_path_buf()));
        }
        scan.read(disk, &dir.path().join(BOOTSTRAP_CHECKPOINT), Offset::ZERO)?;
    }

    // A segment ends where the next begins. It is skipped if the snapshot covers all of it.
    for (index, base) in bases.iter().enumerate() {
        if bases.get(index + 1).is_none_or(|next| *next > from) {
            scan.read(disk, &FileName::live(*base, FileKind::Log).in_dir(&metadata), from)?;
        }
    }

    scan.check_features()?;
    Ok(scan.tiered_topics)
}

/// Rejects a log directory with a replica of one of `tiered_topics`, for a broker without remote storage
/// (docs/design/security.md#unsupported-configs).
pub(super) fn reject_tiered_replicas(
    dir: &LogDir,
    tiered_topics: &BTreeSet<String>,
) -> Result<(), BootError> {
    if tiered_topics.is_empty() {
        return Ok(());
    }
    // A directory that cannot be listed goes offline later, and none of its replicas is served.
    let replicas = dir.replicas().map(|replicas| replicas.dirs).unwrap_or_default();
    let tiered = replicas.into_iter().find(|(name, _)| {
        matches!(name.kind, ReplicaDirKind::Current | ReplicaDirKind::Future)
            && tiered_topics.contains(&*name.topic_partition.topic)
    });
    tiered.map_or(Ok(()), |(_, path)| Err(BootError::TieredReplica(path)))
}

/// The parts of the metadata that decide whether the node may start.
#[derive(Default)]
struct Scan {
    /// The latest level of each feature.
    levels: BTreeMap<String, i16>,
    topic_names: BTreeMap<Uuid, String>,
    tiered_topics: BTreeSet<String>,
}

impl Scan {
    /// Scans the records of a file from offset `from`. Stops at the first invalid batch, which log recovery
    /// handles later.
    fn read(&mut self, disk: &dyn Disk, path: &Path, from: Offset) -> Result<(), BootError> {
        let file = match disk.open(path, OpenMode::ReadOnly) {
            Ok(file) => file,
            Err(error) if error.is_not_found() => return Ok(()),
            Err(error) => return Err(error.into()),
        };

        let size = usize::try_from(file.len()?).unwrap_or(usize::MAX);
        let mut buffer = vec![0; size.min(CHUNK_SIZE)];
        let mut position = 0;

        // Each read begins at a batch. A batch that the end of the buffer cuts off is read again by the next
        // one.
        loop {
            let read = file.read_at(&mut buffer, position)?;
            let mut consumed = 0;
            for batch in batches(&buffer[..read]).map_while(Result::ok) {
                consumed += batch.header().size_bytes;
                if batch.header().next_offset() <= from {
                    continue;
                }

                match batch_content(&batch, path) {
                    Ok(BatchContent::Data(records)) => self.apply(records),
                    Ok(BatchContent::Control(_)) => {}
                    Err(error) if error.is_newer() => return Err(error.into()),
                    Err(_) => return Ok(()),
                }
            }

            if consumed == 0 {
                return Ok(());
            }
            position += consumed as u64;
        }
    }

    /// Tracks the feature levels and the topics with tiered storage. A `RemoveTopic` record has only an id,
    /// while configs name their topic, so the names are tracked too.
    fn apply(&mut self, records: Vec<(Offset, MetadataRecord)>) {
        for (_, record) in records {
            match record {
                MetadataRecord::FeatureLevel(feature) => {
                    self.levels.insert(feature.name, feature.feature_level);
                }
                MetadataRecord::Topic(topic) => {
                    self.topic_names.insert(topic.topic_id, topic.name);
                }
                MetadataRecord::RemoveTopic(topic) => {
                    if let Some(name) = self.topic_names.remove(&topic.topic_id) {
                        self.tiered_topics.remove(&name);
                    }
                }
                MetadataRecord::Config(config)
                    if config.resource_type == ConfigResourceType::Topic.id()
                        && config.name == "remote.storage.enable" =>
                {
                    if config.value.as_deref().is_some_and(is_true) {
                        self.tiered_topics.insert(config.resource_name);
                    } else {
                        self.tiered_topics.remove(&config.resource_name);
                    }
                }
                _ => {}
            }
        }
    }

    /// Fails if a feature is at a level that this version does not support. Level 0 means that it is off.
    fn check_features(&mut self) -> Result<(), BootError> {
        let all = supported_features();
        for (name, level) in std::mem::take(&mut self.levels).into_iter().filter(|(_, level)| *level != 0) {
            let supported = all.get(name.as_str()).copied().unwrap_or_default();
            if !supported.contains(level) {
                return Err(BootError::Feature { name, level, supported });
            }
        }
        Ok(())
    }
}
