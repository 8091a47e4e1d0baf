//! Metadata deltas: replay records on top of an image to get the next image and the set of changes. The
//! records of a metadata transaction become visible only when it ends.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_protocol::collect::CollectTree;
use ottla_protocol::messages::metadata_record::MetadataRecord;
use ottla_protocol::types::{BrokerId, TopicId};

use crate::image::{
    ClientQuotaEntity, ConfigResource, ConfigResourceType, MetadataImage, Provenance, ReplayError, TopicImage,
};

/// The changes to one topic.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TopicChanges {
    /// Whether the topic was created since the previous image.
    pub is_new: bool,
    /// Partitions that were created or changed.
    pub partitions: BTreeSet<i32>,
}

/// The parts of the metadata that differ between two images. Look up their new state in the newer image.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct MetadataChanges {
    /// Whether a feature level was set.
    pub features: bool,
    /// Brokers that registered, changed or unregistered.
    pub brokers: BTreeSet<BrokerId>,
    /// Controllers that registered, changed or unregistered.
    pub controllers: BTreeSet<BrokerId>,
    /// Topics that were created or changed.
    pub topics: BTreeMap<TopicId, TopicChanges>,
    /// Deleted topics, each with its last state. One may be in the trash, or may have come back from it; see
    /// [`Self::erased_topics`].
    pub deleted_topics: BTreeMap<TopicId, Arc<TopicImage>>,
    /// Topics that were restored or erased from the trash. One may have gone there again.
    pub left_trash: BTreeMap<TopicId, Arc<TopicImage>>,
    /// Resources whose configs were set or deleted. Setting the same value again counts, because that is how
    /// an operator makes brokers reload files.
    pub configs: BTreeSet<ConfigResource>,
    /// Entities whose quotas were set or deleted.
    pub client_quotas: BTreeSet<ClientQuotaEntity>,
    /// Whether a block of producer ids was allocated.
    pub producer_ids: bool,
    /// Whether access control entries changed.
    pub acls: bool,
    /// Whether SCRAM credentials changed.
    pub scram: bool,
    /// Whether delegation tokens changed.
    pub delegation_tokens: bool,
    /// Whether the newer image is the first since the node's start to reach the high watermark. Only a node
    /// with an authorizer reports this.
    pub caught_up: bool,
    /// Whether the newer image is from a fetched snapshot. A topic or a replica that it lacks may then never
    /// have been deleted: the snapshot may be of a recovered or restored quorum.
    pub is_reloaded: bool,
}

impl MetadataChanges {
    /// Returns `true` if nothing changed.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Returns `true` if a per-broker or cluster-wide broker config was set or deleted.
    #[must_use]
    pub fn has_broker_configs(&self) -> bool {
        self.configs.iter().any(|resource| resource.kind == ConfigResourceType::Broker)
    }

    /// Returns the topics that are gone for good in the newer `image`: those that were deleted without the
    /// trash, and those that were erased from it.
    pub fn erased_topics<'a>(
        &'a self,
        image: &'a MetadataImage,
    ) -> impl Iterator<Item = &'a Arc<TopicImage>> {
        let left_trash =
            self.left_trash.values().filter(|topic| !self.deleted_topics.contains_key(&topic.id));
        self.deleted_topics.values().chain(left_trash).filter(|topic| !image.keeps_topic(topic.id))
    }

    /// Returns the topics of the newer `image` that have come back from the trash.
    pub fn restored_topics<'a>(
        &'a self,
        image: &'a MetadataImage,
    ) -> impl Iterator<Item = &'a Arc<TopicImage>> {
        self.left_trash.keys().filter_map(|id| image.topics.by_id(*id))
    }

    /// Returns `true` if a topic has gone to the trash of the newer `image`, or has left the trash.
    #[must_use]
    pub fn has_trash_changed(&self, image: &MetadataImage) -> bool {
        !self.left_trash.is_empty() || self.deleted_topics.keys().any(|id| image.trash.contains(*id))
    }

    /// Computes the changes between two arbitrary images, for example after loading a snapshot.
    #[must_use]
    pub fn between(before: &MetadataImage, after: &MetadataImage) -> Self {
        let mut changes = Self {
            features: before.features != after.features,
            producer_ids: before.producer_ids != after.producer_ids,
            acls: before.acls != after.acls,
            scram: before.scram != after.scram,
            delegation_tokens: before.delegation_tokens != after.delegation_tokens,
            brokers: differing(&before.cluster.brokers, &after.cluster.brokers),
            controllers: differing(&before.cluster.controllers, &after.cluster.controllers),
            ..Self::default()
        };

        for topic in before.topics.iter().filter(|topic| after.topics.by_id(topic.id).is_none()) {
            changes.deleted_topics.insert(topic.id, Arc::clone(topic));
        }
        for entry in before.trash.entries().filter(|entry| !after.trash.contains(entry.topic.id)) {
            changes.left_trash.insert(entry.topic.id, Arc::clone(&entry.topic));
        }

        for topic in after.topics.iter() {
            let old = before.topics.by_id(topic.id);
            if old.is_some_and(|old| Arc::ptr_eq(old, topic) || old == topic) {
                continue;
            }
            let is_new = old.is_none();
            let differs = |index: &i32| old.and_then(|old| old.partition(*index)) != topic.partition(*index);
            let partitions = topic.partitions.keys().copied().filter(|index| differs(index)).collect();
            changes.topics.insert(topic.id, TopicChanges { is_new, partitions });
        }

        let resources = before.configs.iter().chain(after.configs.iter()).map(|(resource, _)| resource);
        let differs =
            |resource: &&ConfigResource| before.configs.get(resource) != after.configs.get(resource);
        changes.configs = resources.filter(differs).cloned().collect_set();

        let entities =
            before.client_quotas.iter().chain(after.client_quotas.iter()).map(|(entity, _)| entity);
        let differs =
            |entity: &&ClientQuotaEntity| before.client_quotas.get(entity) != after.client_quotas.get(entity);
        changes.client_quotas = entities.filter(differs).cloned().collect_set();
        changes
    }
}

/// Returns the ids that are in only one of the maps, or have different values in them.
fn differing<V: PartialEq>(
    before: &imbl::OrdMap<BrokerId, V>,
    after: &imbl::OrdMap<BrokerId, V>,
) -> BTreeSet<BrokerId> {
    let ids = before.keys().chain(after.keys()).copied();
    ids.filter(|id| before.get(id) != after.get(id)).collect_set()
}

/// An image under construction: a base image plus the records replayed on top of it.
///
/// ```text
/// MetadataDelta::new(image) ─ replay(at, record)… ─ apply() ──► the next image, with changes()
/// ```
///
/// Records that follow a `BeginTransactionRecord` appear in `apply` only once the `EndTransactionRecord` is
/// replayed; an `AbortTransactionRecord` discards them. An open transaction carries over to the delta that
/// [`Self::next`] returns.
#[derive(Clone, Debug, Default)]
pub struct MetadataDelta {
    /// The state without the records of the open transaction.
    state: State,
    /// `state` plus the records of the open transaction, if there is one.
    transaction: Option<State>,
}

#[derive(Clone, Debug, Default)]
struct State {
    image: MetadataImage,
    changes: MetadataChanges,
}

/// An error while replaying a record.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DeltaError {
    /// The record is inconsistent with the preceding state.
    #[error(transparent)]
    Replay(#[from] ReplayError),
    /// A transaction begins while another is open.
    #[error("nested metadata transaction: another transaction is already open")]
    NestedTransaction,
    /// A transaction is ended or aborted while none is open.
    #[error("cannot end or abort a metadata transaction: none is open")]
    NoTransaction,
}

impl MetadataDelta {
    /// Creates an empty delta on top of `image`.
    #[must_use]
    pub fn new(image: &MetadataImage) -> Self {
        Self { state: State { image: image.clone(), changes: MetadataChanges::default() }, transaction: None }
    }

    /// Replays one record. `at` is its offset, epoch and append time.
    ///
    /// Errors: the record is inconsistent with the current state. The delta must then be discarded.
    pub fn replay(&mut self, at: Provenance, record: &MetadataRecord) -> Result<(), DeltaError> {
        match record {
            MetadataRecord::BeginTransaction(_) => {
                if self.transaction.is_some() {
                    return Err(DeltaError::NestedTransaction);
                }
                self.transaction = Some(self.state.clone());
            }
            MetadataRecord::EndTransaction(_) => {
                self.state = self.transaction.take().ok_or(DeltaError::NoTransaction)?;
            }
            MetadataRecord::AbortTransaction(_) => {
                self.transaction.take().ok_or(DeltaError::NoTransaction)?;
            }
            _ => {
                let state = self.transaction.as_mut().unwrap_or(&mut self.state);
                state.image.replay(record, &mut state.changes)?;
            }
        }

        self.transaction.as_mut().unwrap_or(&mut self.state).image.provenance = at;
        Ok(())
    }

    /// Returns the image with all replayed records except those of an open transaction. This is a cheap
    /// clone.
    #[must_use]
    pub fn apply(&self) -> MetadataImage {
        self.state.image.clone()
    }

    /// Returns the changes between the base image and [`Self::apply`].
    #[must_use]
    pub fn changes(&self) -> &MetadataChanges {
        &self.state.changes
    }

    /// Returns the image including the records of an open transaction, which is the controller's view.
    #[must_use]
    pub fn latest(&self) -> &MetadataImage {
        &self.transaction.as_ref().unwrap_or(&self.state).image
    }

    /// Returns `true` if a transaction is open. No snapshot may be taken while it is.
    #[must_use]
    pub fn in_transaction(&self) -> bool {
        self.transaction.is_some()
    }

    /// Returns an empty delta on top of [`Self::apply`]. An open transaction stays open in it.
    #[must_use]
    pub fn next(&self) -> Self {
        let transaction = self.transaction.as_ref().map(|open| {
            // Carry over only the transaction's own changes, to be reported when it ends. This delta already
            // reports the earlier ones.
            let changes = MetadataChanges::between(&self.state.image, &open.image);
            State { image: open.image.clone(), changes }
        });
        Self {
            state: State { image: self.state.image.clone(), changes: MetadataChanges::default() },
            transaction,
        }
    }
}
