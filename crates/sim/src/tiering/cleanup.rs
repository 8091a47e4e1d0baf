//! The state that tiered storage must reach once the faults have healed and the clients have finished.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use ottla_metadata::image::ConfigResource;
use ottla_protocol::record::{batches, records};
use ottla_protocol::types::{Offset, PartitionId, TopicId, Uuid};
use ottla_storage::checkpoint::read_epochs;
use ottla_storage::deleted_topics;
use ottla_storage::remote::record::{SegmentEvent, SegmentState};
use ottla_storage::remote::{RemotePartition, RemoteSegment};

use super::invariants::{TieringChecker, is_complete};
use super::view::{Replica, View};
use crate::machine::Machine;
use crate::workload::{DRAFTS, is_tiered};

/// The remote segments and their states, by id.
pub(super) type Segments = BTreeMap<Uuid, (Arc<RemoteSegment>, SegmentState)>;

impl TieringChecker {
    /// Describes an upload or a deletion that is still missing, if there is one.
    pub(super) fn unfinished_cleanup(&mut self, view: &View<'_>) -> Option<String> {
        self.has_only_orphans = false;
        let segments = recorded_segments(view);
        let objects = view.tiering.store.objects();
        let replicas = view.replicas(|topic| is_tiered(view.sim, topic));

        // Every recorded segment that is not deleted must still be needed, and be readable. `stems` collects
        // their keys without the suffixes.
        let mut stems = Vec::new();
        for (segment, state) in segments.values().filter(|(_, state)| *state != SegmentState::DeleteFinished)
        {
            let stem = format!("{}{:020}-{}", segment.partition.dir(""), segment.start_offset.0, segment.id);
            if view.image.trash.contains(segment.partition.id.topic_id) {
                let is_needed = *state == SegmentState::CopyFinished
                    && segment.end_offset > self.kept_start(segment.partition.id);
                if is_needed && !is_complete(&objects, &stem) {
                    return Some(format!("{stem} is in the trash, and not readable"));
                }
                continue;
            }

            if has_lost_deletion(view, segment.partition.id.topic_id) {
                stems.push(stem);
                continue;
            }

            let leader = replicas
                .iter()
                .find(|replica| replica.status.is_leader && replica.partition == segment.partition);
            if leader.is_none_or(|leader| segment.end_offset <= leader.status.log_start_offset) {
                return Some(format!("{stem} is {state:?}, and its records are deleted"));
            }

            // An earlier leader may still finish its copy, and a replica may have relied on a segment whose
            // deletion has begun. So either is deleted only once it is redundant.
            let is_awaited = *state != SegmentState::CopyFinished
                && leader.is_some_and(|leader| segment.end_offset > copied_end(leader, &segments));
            if !is_awaited && (*state != SegmentState::CopyFinished || !is_complete(&objects, &stem)) {
                return Some(format!("{stem} is {state:?}, and not readable"));
            }

            stems.push(stem);
        }

        if let Some(reason) =
            replicas.iter().find_map(|replica| self.unfinished_replica(view, replica, &segments))
        {
            return Some(reason);
        }

        // What remains to check is that the store has no other objects.
        stems.sort_unstable();
        // A partition in the trash has no leader that could sweep it, so it keeps all objects until its
        // purge.
        let trash_dirs = trash_dirs(view);
        let is_used = |key: &str| match key.rsplit_once('.') {
            _ if key.starts_with("_ottla/") || trash_dirs.iter().any(|dir| key.starts_with(dir)) => true,
            Some((_, "log-start")) if is_unknown_draft(key, &segments) => true,
            Some((_, "log-start")) => {
                replicas.iter().any(|replica| key.starts_with(&replica.partition.dir("")))
            }
            Some((stem, _)) => stems.binary_search_by(|known| known.as_str().cmp(stem)).is_ok(),
            None => false,
        };

        // Segments with a manifest and another object are left to the operator, unless they are redundant.
        let is_reported = |key: &str| {
            let stem = key.rsplit_once('.').map_or(key, |(stem, _)| stem);
            let has = |suffix: &str| objects.contains_key(&format!("{stem}{suffix}"));
            let leader = replicas
                .iter()
                .find(|replica| replica.status.is_leader && key.starts_with(&replica.partition.dir("")));
            let is_redundant = leader.zip(self.offsets.get(stem)).is_some_and(|(leader, offsets)| {
                offsets.start >= leader.status.log_start_offset
                    && offsets.end <= copied_end(leader, &segments)
            });
            leader.is_some()
                && has(".rsm-manifest")
                && (has(".log") || has(".indexes"))
                && !(is_redundant && is_complete(&objects, stem))
        };

        let orphan = objects
            .keys()
            .find(|key| !is_used(key) && !is_reported(key))
            .map(|key| format!("{key} is orphaned"));
        let upload = view.tiering.store.unfinished_uploads().into_iter().find(|key| !is_used(key));

        self.has_only_orphans = true;
        orphan.or(upload.map(|key| format!("the upload of {key} is unfinished")))
    }

    /// Describes a closed segment that is not copied, a copied one that is not deleted (KAFKA-17020), or a
    /// remote batch whose leader epoch the replica does not have.
    fn unfinished_replica(&self, view: &View<'_>, replica: &Replica, segments: &Segments) -> Option<String> {
        let copied_end = copied_end(replica, segments);
        let local_start = replica.local_start()?;
        let active = *replica.segments.keys().next_back()?;

        // A request that has timed out may disable tiered storage after the last one has enabled it.
        let process = view.machines[replica.machine].process.as_ref()?;
        let must_copy = replica.status.is_leader && !process.is_tiering_disabled(&replica.partition.topic);
        if must_copy && copied_end < active {
            return Some(format!("{replica} has closed segments up to {active}, copied up to {copied_end}"));
        }

        // Local retention must have deleted the first segment if it is copied, and the later ones alone
        // exceed the limit.
        let later_size: usize = replica.segments.values().skip(1).map(Vec::len).sum();
        let is_copied = replica.segments.keys().nth(1).is_some_and(|end| *end <= copied_end);
        let configs = process.image().configs.get_or_empty(&ConfigResource::topic(&replica.partition.topic));
        let limit = configs.get("local.retention.bytes").and_then(|text| text.parse::<usize>().ok());
        if is_copied && limit.is_some_and(|limit| later_size > limit) {
            return Some(format!("{replica} keeps its copied segment at {local_start}"));
        }

        // The leader epoch checkpoint must also cover the batches that the replica has only remotely.
        let path = replica.dir.join("leader-epoch-checkpoint");
        let epochs = match read_epochs(&view.machines[replica.machine].disk, &path) {
            // A checkpoint that the operator has removed is written again only with the log's next flush.
            Ok(None) => process.leader_epochs(replica.partition.id)?.to_vec(),
            stored => stored.ok().flatten().unwrap_or_default(),
        };
        let kept_start = self.kept_start(replica.partition.id).min(local_start);
        let mut remote = self.copied.get(&replica.partition.dir(""))?.range(kept_start..local_start);
        let (offset, _) = remote.find(|(offset, batch)| {
            let entry = epochs.iter().rfind(|entry| entry.start_offset <= **offset);
            entry.is_none_or(|entry| entry.epoch != batch.header.leader_epoch)
        })?;
        Some(format!("{replica} has the wrong leader epoch for the remote batch at {offset}: {epochs:?}"))
    }
}

/// Returns `true` for a key of a partition of the topic `drafts` that has never had a remote segment. The
/// brokers find the objects of a deleted topic by the records of its segments. So with or without the trash,
/// the log start offset that a DeleteRecords request has stored for such a partition stays.
fn is_unknown_draft(key: &str, segments: &Segments) -> bool {
    key.starts_with(DRAFTS)
        && segments.values().all(|(segment, _)| !key.starts_with(&segment.partition.dir("")))
}

/// Returns `true` for a deleted topic if the operator's mistakes have left no node with a record of the
/// deletion. The brokers must then keep its segments.
fn has_lost_deletion(view: &View<'_>, id: TopicId) -> bool {
    let lacks_record = |machine: &Machine| {
        deleted_topics::read(&machine.disk, Path::new("/data")).is_ok_and(|ids| !ids.contains(&id))
    };
    view.sim.has_operator && !view.image.keeps_topic(id) && view.machines.iter().all(lacks_record)
}

/// Returns the store's directories of the partitions in the trash.
fn trash_dirs(view: &View<'_>) -> Vec<String> {
    let mut dirs = Vec::new();
    for topic in view.image.trash.entries().map(|entry| &entry.topic) {
        for index in topic.partitions.keys() {
            let id = PartitionId { topic_id: topic.id, partition: *index };
            dirs.push(RemotePartition { topic: topic.name.to_string().into(), id }.dir(""));
        }
    }
    dirs
}

/// Returns the offset below which a replica's records are copied or deleted.
fn copied_end(replica: &Replica, segments: &Segments) -> Offset {
    let finished = segments.values().filter(|(segment, state)| {
        segment.partition == replica.partition && *state == SegmentState::CopyFinished
    });
    finished.map(|(segment, _)| segment.end_offset).fold(replica.status.log_start_offset, Offset::max)
}

/// Replays `__remote_log_metadata` from the logs of its leaders.
pub(super) fn recorded_segments(view: &View<'_>) -> Segments {
    let mut segments = Segments::new();
    let replicas = view.replicas(|topic| topic == "__remote_log_metadata");
    let logs = replicas
        .iter()
        .filter(|replica| replica.status.is_leader)
        .flat_map(|replica| replica.segments.values());

    for batch in logs.flat_map(|bytes| batches(bytes).map_while(Result::ok)) {
        let plain = batch.uncompressed_records(1 << 20).unwrap_or_else(|error| panic!("{error}"));
        for record in records(&plain, batch.header().record_count) {
            let value = record.unwrap_or_else(|error| panic!("{error:?}")).value.unwrap_or_default();
            match SegmentEvent::decode(value).unwrap_or_else(|error| panic!("{error}")) {
                Some(SegmentEvent::Add(segment)) => {
                    segments.entry(segment.id).or_insert((segment, SegmentState::CopyStarted));
                }
                Some(SegmentEvent::Update { id, state, .. }) => {
                    segments.entry(id).and_modify(|(_, known)| *known = state.max(*known));
                }
                None => {}
            }
        }
    }
    segments
}
