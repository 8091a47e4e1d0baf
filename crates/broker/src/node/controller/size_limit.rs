//! The limit on the size of the cluster metadata, and each tenant's share of it
//! (docs/design/limits.md#tenants).
//!
//! Every node holds all metadata in memory, and several copies of it while it writes or loads a snapshot.
//! Without a limit, clients could create more than a node can load. The active controller charges the growth
//! of each item to the tenant that has caused it. Records name no owner, so a new controller starts without
//! any.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_metadata::image::{
    ClientQuotaEntity, ConfigResource, ConfigResourceType, MetadataImage, ScramMechanism,
};
use ottla_metadata::record::MetadataRecord;
use ottla_metadata::trash;
use ottla_protocol::budget::{Budget, Reservation, Tenant};
use ottla_protocol::collect::CollectTree;
use ottla_protocol::time::Monotonic;
use ottla_protocol::types::{TopicId, Uuid};

use crate::budget::BrokerBudgets;
use crate::log_throttle::LogThrottle;

/// Bytes that each item is charged for its place in the image's maps and in the controller's indexes. A small
/// ACL really needs about 1,500 bytes, which is four times as much. So when the metadata reaches its limit,
/// small items take a quarter of the memory.
const ITEM_SIZE: usize = 400;
/// Bytes that a map of configs or quotas is charged. It really needs four times as much, even for one entry.
const MAP_SIZE: usize = 550;
/// Estimated bytes of one entry of an item, without its strings.
const ENTRY_SIZE: usize = 40;
/// Estimated bytes of a partition, without its replicas.
const PARTITION_SIZE: usize = 36;
/// Estimated bytes of one replica of a partition.
const REPLICA_SIZE: usize = 24;
/// Bytes that a replica is charged in addition, for the memory that it takes on its broker. They are divided
/// by the number of brokers, which share the replicas. A broker really needs four times as much. So when the
/// metadata reaches its limit, replicas take a quarter of the memory of a broker that is as large as the
/// controller.
const HOSTED_REPLICA_SIZE: usize = 1_100;

/// The estimated size of the metadata, including uncommitted records.
#[derive(Debug)]
pub(in crate::node) struct MetadataSizeLimit {
    budget: Budget,
    bytes_max: usize,
    /// The bytes that are charged for each item, with one reservation for each tenant that has enlarged it.
    /// `None` until a client sends a change to the active controller.
    items: Option<BTreeMap<Item, Vec<Reservation>>>,
    log: LogThrottle,
}

/// A part of the metadata that clients create and delete.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::node) enum Item {
    /// A topic, with its partitions and configs.
    Topic(Arc<str>),
    /// The configs of any other resource.
    Configs(ConfigResource),
    Token(Arc<str>),
    Acl(Uuid),
    Quotas(ClientQuotaEntity),
    Credential(ScramMechanism, Arc<str>),
}

impl MetadataSizeLimit {
    pub(in crate::node) fn new(budgets: &BrokerBudgets) -> Self {
        let budget = budgets.metadata_bytes.clone();
        let bytes_max = budgets.process_memory.for_metadata();
        Self { budget, bytes_max, items: None, log: LogThrottle::default() }
    }

    /// Forgets all sizes and owners, because uncommitted records were discarded.
    pub(in crate::node) fn reset(&mut self) {
        self.items = None;
    }

    /// Returns `false` if `records` of `sender` add to `image`, and the budget admits no more. Deletions are
    /// always allowed.
    pub(in crate::node) fn allows(
        &mut self,
        records: &[MetadataRecord],
        sender: &Tenant,
        image: &MetadataImage,
        now: Monotonic,
    ) -> bool {
        let mut additions = records.iter().filter(|record| is_addition(record, image));
        let Some(item) = additions.find_map(|record| Item::of(record, image)) else { return true };

        // The first addition measures the existing metadata, whose owners are unknown.
        if self.items.is_none() {
            self.items = Some(BTreeMap::new());
            self.measure(Item::all(image).collect_set(), &Tenant::Unknown, image);
        }

        let is_allowed = self.budget.of(item.owner(sender)).admits(1, self.bytes_max);
        if !is_allowed && let Some(suppressed) = self.log.allow(now) {
            tracing::error!(
                bytes = self.budget.used(),
                limit = self.bytes_max,
                sender = sender.to_string(),
                largest_user = self.budget.largest().map(|budget| budget.tenant().to_string()),
                suppressed,
                "metadata is too large for this node's memory: additions of its largest users are rejected; \
                 delete topics, configs or ACLs, or give the controllers more memory"
            );
        }
        is_allowed
    }

    /// Returns the items that `records` change in `image`.
    pub(in crate::node) fn changed(
        &self,
        records: &[MetadataRecord],
        image: &MetadataImage,
    ) -> BTreeSet<Item> {
        if self.items.is_none() {
            return BTreeSet::new();
        }
        records.iter().filter_map(|record| Item::of(record, image)).collect_set()
    }

    /// Updates the sizes of the `changed` items, and charges their growth to `sender`.
    pub(in crate::node) fn measure(
        &mut self,
        changed: BTreeSet<Item>,
        sender: &Tenant,
        image: &MetadataImage,
    ) {
        let Some(items) = &mut self.items else { return };
        for item in changed {
            let Some(size) = item.size(image) else {
                items.remove(&item);
                continue;
            };

            let owner = self.budget.of(item.owner(sender));
            let shares = items.entry(item).or_insert_with(|| Vec::with_capacity(1));
            let charged: usize = shares.iter().map(Reservation::amount).sum();

            // An item that shrinks relieves all its owners in proportion. Its growth is charged to the sender
            // alone.
            if size <= charged {
                shares.iter_mut().for_each(|share| share.resize(share.amount() * size / charged));
            } else if let Some(share) =
                shares.iter_mut().find(|share| share.budget().tenant() == owner.tenant())
            {
                share.resize(share.amount() + size - charged);
            } else {
                shares.push(owner.reserve(size - charged));
            }
        }
    }
}

impl Item {
    /// Returns the item that `record` changes in `image`. A partition of a new topic has none.
    fn of(record: &MetadataRecord, image: &MetadataImage) -> Option<Self> {
        let topic = |id: Uuid| Some(Self::Topic(Arc::clone(&image.topics.by_id(TopicId(id))?.name)));
        let credential = |mechanism, name: &str| Self::Credential(ScramMechanism(mechanism), name.into());
        Some(match record {
            MetadataRecord::Topic(record) => Self::Topic(record.name.as_str().into()),
            MetadataRecord::Partition(record) => topic(record.topic_id)?,
            MetadataRecord::RemoveTopic(record) => topic(record.topic_id)?,
            MetadataRecord::Config(record) => {
                let kind = ConfigResourceType::from_id(record.resource_type)?;
                Self::of_configs(&ConfigResource { kind, name: record.resource_name.as_str().into() })
            }
            MetadataRecord::DelegationToken(record) => Self::Token(record.token_id.as_str().into()),
            MetadataRecord::RemoveDelegationToken(record) => Self::Token(record.token_id.as_str().into()),
            MetadataRecord::AccessControlEntry(record) => Self::Acl(record.id),
            MetadataRecord::RemoveAccessControlEntry(record) => Self::Acl(record.id),
            MetadataRecord::ClientQuota(record) => {
                let entries =
                    record.entity.iter().map(|entry| (entry.entity_type.clone(), entry.entity_name.clone()));
                Self::Quotas(ClientQuotaEntity { entries: entries.collect_map() })
            }
            MetadataRecord::UserScramCredential(record) => credential(record.mechanism, &record.name),
            MetadataRecord::RemoveUserScramCredential(record) => credential(record.mechanism, &record.name),
            _ => return None,
        })
    }

    fn of_configs(resource: &ConfigResource) -> Self {
        match resource.kind {
            ConfigResourceType::Topic => Self::Topic(Arc::clone(&resource.name)),
            _ => Self::Configs(resource.clone()),
        }
    }

    fn all(image: &MetadataImage) -> impl Iterator<Item = Self> {
        let credentials = image.scram.credentials.keys();
        (image.topics.iter().map(|topic| Self::Topic(Arc::clone(&topic.name))))
            .chain(image.configs.iter().map(|(resource, _)| Self::of_configs(resource)))
            .chain(image.delegation_tokens.by_id.keys().cloned().map(Self::Token))
            .chain(image.acls.by_id().keys().copied().map(Self::Acl))
            .chain(image.client_quotas.iter().map(|(entity, _)| Self::Quotas(entity.clone())))
            .chain(credentials.map(|(mechanism, name)| Self::Credential(*mechanism, Arc::clone(name))))
    }

    /// Returns the tenant that pays for a change by `sender`. ACLs, quotas and credentials are charged to the
    /// cluster, because an operator needs them to lock out a user that has filled the budget.
    fn owner<'a>(&self, sender: &'a Tenant) -> &'a Tenant {
        match self {
            Self::Topic(_) | Self::Configs(_) | Self::Token(_) => sender,
            Self::Acl(_) | Self::Quotas(_) | Self::Credential(..) => &Tenant::Cluster,
        }
    }

    /// Returns the bytes that the item is charged, or `None` if `image` lacks the item.
    fn size(&self, image: &MetadataImage) -> Option<usize> {
        let configs = |resource: &ConfigResource| {
            let size = |(key, value): (&Arc<str>, &Arc<str>)| {
                ENTRY_SIZE + resource.name.len() + key.len() + value.len()
            };
            Some(MAP_SIZE + image.configs.get(resource)?.iter().map(size).sum::<usize>())
        };

        let size = match self {
            Self::Topic(name) => {
                let partitions = &image.topics.by_name(name)?.partitions;

                // The first partition stands for all, so that the cost does not depend on their number.
                let replicas = partitions.get_min().map_or(0, |(_, first)| first.replicas.len());
                let configs = configs(&ConfigResource::topic(name)).unwrap_or(0);
                let replica_size = REPLICA_SIZE + HOSTED_REPLICA_SIZE / image.cluster.brokers.len().max(1);
                name.len() + partitions.len() * (PARTITION_SIZE + replicas * replica_size) + configs
            }
            Self::Configs(resource) => configs(resource)?,
            Self::Token(id) => image
                .delegation_tokens
                .by_id
                .get(id)?
                .principals()
                .map(|principal| ENTRY_SIZE + principal.len())
                .sum(),
            Self::Acl(id) => {
                let acl = image.acls.by_id().get(id)?;
                acl.resource_name.len() + acl.principal.len() + acl.host.len()
            }
            Self::Quotas(entity) => {
                let names: usize = entity.entries.values().flatten().map(String::len).sum();
                MAP_SIZE + image.client_quotas.get(entity)?.len() * (ENTRY_SIZE + names)
            }
            Self::Credential(mechanism, name) => {
                let keys = image.scram.credentials.get(&(*mechanism, Arc::clone(name)))?;
                name.len() + keys.salt.len() + keys.stored_key.len() + keys.server_key.len()
            }
        };
        Some(ITEM_SIZE + size)
    }
}

/// Returns `true` if `record` can enlarge the metadata of `image`.
fn is_addition(record: &MetadataRecord, image: &MetadataImage) -> bool {
    match record {
        // The trash has its own limit, and a deletion must be possible in any case.
        MetadataRecord::Config(config) => config.value.is_some() && trash::topic_of_record(config).is_none(),
        MetadataRecord::ClientQuota(quota) => !quota.remove,
        MetadataRecord::DelegationToken(token) => {
            !image.delegation_tokens.by_id.contains_key(&*token.token_id)
        }
        MetadataRecord::Topic(_)
        | MetadataRecord::Partition(_)
        | MetadataRecord::AccessControlEntry(_)
        | MetadataRecord::UserScramCredential(_) => true,
        _ => false,
    }
}
