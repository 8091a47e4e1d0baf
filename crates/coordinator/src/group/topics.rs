//! The group coordinator's view of topic metadata.
//!
//! Groups are not notified of changes. Each group checks on its next heartbeat whether one of its topics has
//! changed since its last check. Source: Kafka `GroupMetadataManager.onMetadataUpdate`,
//! `Utils.computeTopicHash`.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_metadata::delta::MetadataChanges;
use ottla_metadata::image::{MetadataImage, TopicImage};
use ottla_protocol::types::TopicId;
use twox_hash::XxHash3_64;

/// First byte of a topic's hash input: the version of the format.
const TOPIC_HASH_MAGIC: u8 = 0;

/// Maximum number of topic changes that are tracked individually. Beyond it every topic counts as changed.
const CHANGES_MAX: usize = 5_000;
/// Minimum number of images for which a change is tracked. A group that has not checked for longer only
/// computes its hash again.
const TRACKED_VERSIONS: u64 = 256;

/// The metadata image, with change tracking and cached hashes for its topics.
#[derive(Debug, Default)]
pub(super) struct TopicsView {
    image: Arc<MetadataImage>,
    /// Increases with each image.
    version: u64,
    /// The version in which each topic was last created, changed or deleted, by name.
    changed_at: BTreeMap<Arc<str>, u64>,
    /// Version before which any topic may have changed.
    tracked_since: u64,
    /// Metadata log offset of the last image that created a topic, or `None` before the first image.
    new_topics_at: Option<i64>,
    /// Cached topic hashes for the current image.
    hashes: BTreeMap<String, u64>,
}

impl TopicsView {
    /// Installs the next image. `changes` is the difference from the previous one, or `None` if anything may
    /// have changed.
    pub(super) fn update(&mut self, image: Arc<MetadataImage>, changes: Option<&MetadataChanges>) {
        self.version += 1;

        let offset = image.provenance.last_contained_offset.0;
        let is_new = changes.is_none_or(|changes| changes.topics.values().any(|topic| topic.is_new));
        if is_new || self.new_topics_at.is_none() {
            self.new_topics_at = Some(offset);
        }

        let mut changed: Vec<Arc<str>> = Vec::new();
        if let Some(changes) = changes {
            let known = changes.topics.keys().filter_map(|id| image.topics.by_id(*id));
            changed.extend(known.map(|topic| Arc::clone(&topic.name)));
            changed.extend(changes.deleted_topics.values().map(|topic| Arc::clone(&topic.name)));
        }
        self.image = image;

        // Forgetting a change is safe: a group that last checked before `tracked_since` computes its hash
        // again.
        if changes.is_none() || self.changed_at.len() + changed.len() > CHANGES_MAX {
            self.tracked_since = self.version;
            self.changed_at.clear();
            self.hashes.clear();
        } else if self.version - self.tracked_since >= 2 * TRACKED_VERSIONS {
            // Otherwise each coordinator partition would keep the names of topics that were deleted long ago.
            self.tracked_since = self.version - TRACKED_VERSIONS;
            self.changed_at.retain(|_, changed| *changed > self.tracked_since);
        }

        for name in changed {
            self.hashes.remove(&*name);
            self.changed_at.insert(name, self.version);
        }
    }

    /// Returns the current image.
    pub(super) fn image(&self) -> &Arc<MetadataImage> {
        &self.image
    }

    /// Returns the version of the current image, or 0 before the first.
    pub(super) fn version(&self) -> u64 {
        self.version
    }

    /// Returns the metadata log offset of the last image that created a topic, or -1.
    pub(super) fn new_topics_at(&self) -> i64 {
        self.new_topics_at.unwrap_or(-1)
    }

    /// Returns `true` if any of `topics` has changed since `version`.
    pub(super) fn has_changed<'a>(&self, mut topics: impl Iterator<Item = &'a str>, version: u64) -> bool {
        if version == self.version {
            return false;
        }
        version < self.tracked_since
            || topics.any(|topic| self.changed_at.get(topic).is_some_and(|changed| *changed > version))
    }

    /// Looks up a topic by name.
    pub(super) fn topic(&self, name: &str) -> Option<&Arc<TopicImage>> {
        self.image.topics.by_name(name)
    }

    /// Returns the id of the topic `name`, or [`TopicId::ZERO`] if it does not exist.
    pub(super) fn topic_id(&self, name: &str) -> TopicId {
        self.topic(name).map_or(TopicId::ZERO, |topic| topic.id)
    }

    /// Returns the metadata hash of the topics `names`, which must be sorted, or 0 if none of them exists.
    /// Source: Kafka `Utils.computeGroupHash`.
    pub(super) fn hash<'a>(&mut self, names: impl Iterator<Item = &'a str>) -> i64 {
        let mut bytes = Vec::new();
        for name in names {
            let hash = match self.hashes.get(name) {
                Some(hash) => *hash,
                None => {
                    let Some(topic) = self.image.topics.by_name(name) else { continue };
                    let hash = topic_hash(topic, &self.image);
                    self.hashes.insert(name.to_owned(), hash);
                    hash
                }
            };
            bytes.extend_from_slice(&hash.to_le_bytes());
        }
        if bytes.is_empty() { 0 } else { XxHash3_64::oneshot(&bytes).cast_signed() }
    }
}

/// Returns the XXH3 hash of the topic's id, name, partitions and racks. The encoding is that of hash4j:
/// integers in little endian, strings in UTF-16 followed by their length.
fn topic_hash(topic: &TopicImage, image: &MetadataImage) -> u64 {
    let mut bytes = vec![TOPIC_HASH_MAGIC];
    let id = topic.id.0.as_u128();
    for half in [id >> 64, id & u128::from(u64::MAX)] {
        let half = u64::try_from(half).unwrap_or(u64::MAX);
        bytes.extend_from_slice(&half.to_le_bytes());
    }

    put_text(&mut bytes, &topic.name);
    put_int(&mut bytes, topic.partitions.len());

    for (index, partition) in &topic.partitions {
        bytes.extend_from_slice(&index.to_le_bytes());
        let brokers = partition.replicas.iter().filter_map(|id| image.cluster.brokers.get(id));
        // Racks are sorted, and repeated for each replica in them.
        let mut racks: Vec<&str> = brokers.filter_map(|broker| broker.rack.as_deref()).collect();
        racks.sort_unstable();
        for rack in racks {
            put_int(&mut bytes, rack.encode_utf16().count());
            put_text(&mut bytes, rack);
        }
    }

    XxHash3_64::oneshot(&bytes)
}

fn put_int(bytes: &mut Vec<u8>, value: usize) {
    bytes.extend_from_slice(&i32::try_from(value).unwrap_or(i32::MAX).to_le_bytes());
}

fn put_text(bytes: &mut Vec<u8>, text: &str) {
    let units = text.encode_utf16();
    bytes.extend(units.clone().flat_map(u16::to_le_bytes));
    put_int(bytes, units.count());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_changes_are_forgotten_and_still_reported() {
        let mut view = TopicsView::default();
        let advance = |view: &mut TopicsView, topic: &str| {
            view.update(Arc::default(), Some(&MetadataChanges::default()));
            view.changed_at.insert(topic.into(), view.version);
        };
        (1..=2_000).for_each(|version| advance(&mut view, &version.to_string()));
        assert!(view.changed_at.len() as u64 <= 2 * TRACKED_VERSIONS);
        let has_changed = |topic: u64, since| view.has_changed([&*topic.to_string()].into_iter(), since);
        assert!((1..=2_000).all(|topic| has_changed(topic, topic - 1)));
        assert!(!has_changed(1, 2_000 - TRACKED_VERSIONS));
    }
}
