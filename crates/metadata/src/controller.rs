//! The active controller: validates requests and turns them into metadata records.
//!
//! Each request has a handler that *decides*: it reads the latest state and returns an [`Outcome`], the
//! records to append and the response to send once they are committed. [`Controller::replay`] is the only
//! writer of logged state. It receives each record as soon as it is appended, so the next decision builds on
//! that record even before it is committed. A controller is dropped when it resigns; the next active
//! controller starts with [`Controller::new`] from the committed image.

mod access;
mod acls;
mod alter_partition;
mod assignment;
mod balancing;
mod brokers;
mod configs;
mod delegation_tokens;
mod directories;
mod elections;
mod features;
mod flows;
mod followed;
mod heartbeats;
mod invariants;
mod leadership;
mod mirrors;
mod partitions;
mod periodic_tasks;
mod placement;
mod policies;
mod producer_ids;
mod protection;
mod quotas;
mod reassignments;
mod replication_factor;
mod restore;
mod scram;
mod topics;
mod trash;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::config::NumberSet;
use crate::image::{CORDONED_BROKERS, MAINTENANCE_BROKERS, SUSPECT_CLOCK_BROKERS};

pub use access::{AllowAll, MutationQuota, QuotaExceeded, TopicAccess, Unlimited};
pub use acls::{describe_acls, reject_create_acls, reject_delete_acls};
pub use configs::check_broker_changes;
use delegation_tokens::DelegationTokens;
pub use delegation_tokens::{describe_token, reject_token_creation, token_owner};
pub use features::KRaftFeature;
use heartbeats::Heartbeats;
use ottla_protocol::collect::CollectTree;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::metadata_record::MetadataRecord;
use ottla_protocol::time::{Monotonic, Now};
use ottla_protocol::types::{BrokerId, Offset, PartitionId, TopicId};
pub use periodic_tasks::ELECTIONS_PER_ROUND_MAX;
use periodic_tasks::PeriodicTasks;
pub use producer_ids::PRODUCER_ID_BLOCK_SIZE;
pub use quotas::describe_client_quotas;
pub use reassignments::list_partition_reassignments;

use crate::api_error::ApiError;
use crate::bootstrap::{self, BootstrapMetadata};
use crate::config::{ConfigLayers, ConfigValue, DelegationTokenConfig, StaticConfig, broker_def, topic_def};
use crate::delta::{DeltaError, MetadataChanges};
use crate::features::MetadataVersion;
use crate::image::{ConfigMap, ConfigResource, MetadataImage, Provenance};
use crate::topic_name;
use crate::trash::{PARTITIONS_MAX, TrashImage, topic_of_record};

/// Maximum number of records that one request for topics, partitions or ACLs may generate. The other requests
/// generate at most one record for each of their elements, whose number the broker limits.
///
/// Source: Kafka `QuorumController.MAX_RECORDS_PER_USER_OP`.
pub const RECORDS_PER_REQUEST_MAX: usize = 10_000;

/// The result of a controller operation: records to append and a response.
///
/// Source: Kafka `ControllerResult`.
#[derive(Clone, Debug, PartialEq)]
pub struct Outcome<R> {
    /// Records to append, in this order.
    pub records: Vec<MetadataRecord>,
    /// The response. Send it once the records are committed, or immediately if there are none.
    pub response: R,
    /// Whether the records must be appended in one batch, so that either all or none of them are committed.
    pub atomic: bool,
}

/// Rejects a user request that would generate more records than [`RECORDS_PER_REQUEST_MAX`].
fn check_record_count<T>(records: &[T]) -> Result<(), ApiError> {
    if records.len() <= RECORDS_PER_REQUEST_MAX {
        return Ok(());
    }
    Err(ApiError::new(ErrorCode::POLICY_VIOLATION, "Unable to perform excessively large batch operation."))
}

impl<R> Outcome<R> {
    fn atomic(records: Vec<MetadataRecord>, response: R) -> Self {
        Self { records, response, atomic: true }
    }

    fn in_order(records: Vec<MetadataRecord>, response: R) -> Self {
        Self { records, response, atomic: false }
    }

    fn unchanged(response: R) -> Self {
        Self::atomic(Vec::new(), response)
    }
}

/// The inputs that a request handler needs besides the request body.
pub struct RequestContext<'a> {
    /// The current time.
    pub now: Now,
    /// Random seed for topic ids and replica placement. It must differ for each request.
    pub seed: u64,
    /// API version of the request.
    pub api_version: i16,
    /// `true` if a broker validated and forwarded the request, `false` if the client sent it directly to the
    /// controller.
    pub is_forwarded: bool,
    /// The principal's topic permissions.
    pub access: &'a dyn TopicAccess,
    /// The principal's partition mutation quota.
    pub quota: &'a mut dyn MutationQuota,
}

/// The fixed configuration of a controller.
#[derive(Clone, Debug)]
pub struct ControllerConfig {
    /// Id of this node.
    pub node_id: BrokerId,
    /// The cluster id. Broker registrations must match it.
    pub cluster_id: String,
    /// The node's static configuration.
    pub static_config: Arc<StaticConfig>,
    /// Node ids of the quorum's voters.
    pub quorum_node_ids: Vec<BrokerId>,
}

/// The active controller.
#[derive(Clone, Debug)]
pub struct Controller {
    config: ControllerConfig,
    /// The image with all replayed records, including those of an open transaction.
    latest: MetadataImage,
    /// The image to restore if the open transaction is aborted.
    before_transaction: Option<MetadataImage>,
    /// Topic names that contain `.` or `_`, keyed by [`topic_name::unify_collision_chars`].
    colliding_names: BTreeMap<String, BTreeSet<Arc<str>>>,
    heartbeats: Heartbeats,
    /// The offset that each fenced broker must have replayed before it is unfenced: that of its registration,
    /// or of its last fencing.
    catch_up_offsets: BTreeMap<BrokerId, Offset>,
    /// The brokers that lead only if no other replica can.
    maintenance: NumberSet,
    tasks: PeriodicTasks,
    /// The partitions whose wait for reports ends with the next round of `tasks`, by an unclean election.
    overdue_comparisons: Vec<PartitionId>,
    tokens: DelegationTokens,
    /// The time of the next check for entries that must leave the trash.
    next_trash_sweep: Monotonic,
}

impl Controller {
    /// Creates an active controller from `image`. Every unfenced broker gets a full session starting at
    /// `now`.
    #[must_use]
    pub fn new(config: ControllerConfig, image: &MetadataImage, now: Now) -> Self {
        let static_layers = ConfigLayers::of_static(Arc::clone(&config.static_config));
        let token_config = DelegationTokenConfig::resolve(&static_layers);

        // The image does not contain the offset at which a broker was fenced. The image's own offset is at or
        // after it.
        let catch_up_offsets = image
            .cluster
            .brokers
            .values()
            .filter(|broker| broker.fenced && broker.is_ottla())
            .map(|broker| (broker.id, image.provenance.last_contained_offset))
            .collect_map();

        let mut controller = Self {
            config,
            latest: image.clone(),
            before_transaction: None,
            colliding_names: BTreeMap::new(),
            heartbeats: Heartbeats::default(),
            catch_up_offsets,
            maintenance: NumberSet::default(),
            tasks: PeriodicTasks::NONE,
            overdue_comparisons: Vec::new(),
            tokens: DelegationTokens::new(token_config, &image.delegation_tokens, now.mono),
            next_trash_sweep: if image.trash == TrashImage::default() {
                Monotonic::NEVER
            } else {
                now.mono + trash::SWEEP_BACKOFF
            },
        };

        controller.index_names();
        controller.begin_sessions(now.mono);
        controller.schedule_periodic_tasks(now.mono);
        controller
    }

    /// Starts a full session at `now` for every unfenced broker. Brokers replayed since [`Self::new`] have no
    /// session, and would otherwise be fenced immediately.
    pub fn begin_sessions(&mut self, now: Monotonic) {
        for broker in self.latest.cluster.unfenced_brokers() {
            self.heartbeats.register(broker.id, broker.epoch, now);
        }
    }

    /// Returns the image with all replayed records, committed or not.
    #[must_use]
    pub fn image(&self) -> &MetadataImage {
        &self.latest
    }

    /// Returns `true` if a metadata transaction is open.
    #[must_use]
    pub fn in_transaction(&self) -> bool {
        self.before_transaction.is_some()
    }

    /// Returns the current metadata version.
    #[must_use]
    pub fn metadata_version(&self) -> MetadataVersion {
        self.latest.features.metadata_version_or_minimum()
    }

    /// Returns the records to append on becoming the active controller: an abort of any transaction that the
    /// previous controller left open, then the bootstrap records if the log is empty.
    #[must_use]
    pub fn activate(&self, bootstrap: &BootstrapMetadata) -> Outcome<()> {
        // The log is empty if it has no metadata version. Ignore the open transaction, which may have set one
        // but is about to be aborted.
        let before = self.before_transaction.as_ref().unwrap_or(&self.latest);
        let is_empty = before.features.metadata_version.is_none();

        let mut records = Vec::new();
        if self.in_transaction() {
            records.push(bootstrap::abort_transaction("Controller failover"));
        }
        if is_empty {
            records.extend(bootstrap.activation_records(self.static_min_insync_replicas()));
        }
        Outcome::in_order(records, ())
    }

    /// Replays a record that was just appended or was read from the log. `at` is its offset, epoch and append
    /// time.
    ///
    /// Errors: the record is inconsistent with the current state. The controller must then be discarded.
    pub fn replay(&mut self, at: Provenance, record: &MetadataRecord) -> Result<(), DeltaError> {
        match record {
            MetadataRecord::BeginTransaction(_) => {
                if self.before_transaction.is_some() {
                    return Err(DeltaError::NestedTransaction);
                }
                self.before_transaction = Some(self.latest.clone());
            }
            MetadataRecord::EndTransaction(_) => {
                self.before_transaction.take().ok_or(DeltaError::NoTransaction)?;
            }
            MetadataRecord::AbortTransaction(_) => {
                self.latest = self.before_transaction.take().ok_or(DeltaError::NoTransaction)?;
                self.index_names();
                self.tokens.index(&self.latest.delegation_tokens);
            }
            _ => {
                let mut changes = MetadataChanges::default();
                self.latest.replay(record, &mut changes)?;
                self.update_indexes(at.last_contained_offset, record, &changes);
            }
        }

        self.latest.provenance = at;
        Ok(())
    }

    /// Returns the offset that follows the last replayed record.
    #[must_use]
    pub fn next_offset(&self) -> Offset {
        self.latest.provenance.last_contained_offset.next()
    }

    /// Updates the state that the controller keeps besides the image, after the image has replayed `record`,
    /// which is at `offset` and has caused `changes`.
    fn update_indexes(&mut self, offset: Offset, record: &MetadataRecord, changes: &MetadataChanges) {
        self.tokens.replay(record);
        self.update_broker_state(offset, record);
        self.update_colliding_names(record, changes);
        self.schedule_follow_up_tasks(record, changes);
    }

    fn update_broker_state(&mut self, offset: Offset, record: &MetadataRecord) {
        if let MetadataRecord::RegisterBroker(broker) = record {
            self.catch_up_offsets.insert(BrokerId(broker.broker_id), offset);
        }

        // Unfencing renews the broker's lease, so the broker must first have seen its leaderships move.
        if let MetadataRecord::BrokerRegistrationChange(change) = record
            && change.fenced == 1
            && self.latest.cluster.broker(BrokerId(change.broker_id)).is_some_and(|broker| broker.is_ottla())
        {
            self.catch_up_offsets.insert(BrokerId(change.broker_id), offset);
        }

        if let MetadataRecord::UnregisterBroker(broker) = record {
            self.heartbeats.remove(BrokerId(broker.broker_id));
            self.catch_up_offsets.remove(&BrokerId(broker.broker_id));
        }
    }

    fn update_colliding_names(&mut self, record: &MetadataRecord, changes: &MetadataChanges) {
        if let MetadataRecord::Topic(topic) = record
            && topic_name::has_collision_chars(&topic.name)
        {
            let unified = topic_name::unify_collision_chars(&topic.name);
            self.colliding_names.entry(unified).or_default().insert(topic.name.as_str().into());
        }

        for topic in changes.deleted_topics.values() {
            let unified = topic_name::unify_collision_chars(&topic.name);
            if let Some(names) = self.colliding_names.get_mut(&unified) {
                names.remove(&topic.name);
                if names.is_empty() {
                    self.colliding_names.remove(&unified);
                }
            }
        }
    }

    /// Schedules the periodic tasks for which `record` may have created work.
    fn schedule_follow_up_tasks(&mut self, record: &MetadataRecord, changes: &MetadataChanges) {
        let partition_id = match record {
            MetadataRecord::Partition(partition) => Some((partition.topic_id, partition.partition_id)),
            MetadataRecord::PartitionChange(change) => Some((change.topic_id, change.partition_id)),
            _ => None,
        };
        let partition = partition_id
            .and_then(|(topic, index)| self.latest.topics.by_id(TopicId(topic))?.partition(index));
        if let Some(partition) = partition {
            self.tasks.partition_changed(partition);
        }

        let is_internal = |id: &TopicId| {
            self.latest.topics.by_id(*id).is_some_and(|topic| topic_name::is_listed_as_internal(&topic.name))
        };
        let is_cordon = matches!(record, MetadataRecord::Config(config) if config.name == CORDONED_BROKERS);
        let may_allow_growth =
            is_cordon || !changes.brokers.is_empty() || changes.topics.keys().any(is_internal);
        if may_allow_growth && self.has_growing_topics() {
            self.tasks.check_internal_topics();
        }

        let MetadataRecord::Config(config) = record else { return };
        if config.name == "unclean.leader.election.enable" {
            self.tasks.expedite_unclean_election();
        }
        if config.name == MAINTENANCE_BROKERS || config.name == SUSPECT_CLOCK_BROKERS {
            self.update_maintenance();
        }
        if topic_of_record(config).is_some() || config.name == PARTITIONS_MAX {
            self.next_trash_sweep = Monotonic(0);
        }
    }

    /// Rebuilds `colliding_names` from the latest image.
    fn index_names(&mut self) {
        self.colliding_names.clear();
        for topic in self.latest.topics.iter().filter(|topic| topic_name::has_collision_chars(&topic.name)) {
            let unified = topic_name::unify_collision_chars(&topic.name);
            self.colliding_names.entry(unified).or_default().insert(Arc::clone(&topic.name));
        }
    }

    /// Returns this node's config layers, with the latest dynamic configs.
    fn layers(&self) -> ConfigLayers {
        ConfigLayers::new(Arc::clone(&self.config.static_config), &self.latest.configs, self.config.node_id)
    }

    fn topic_overrides(&self, name: &str) -> ConfigMap {
        self.latest.configs.get_or_empty(&ConfigResource::topic(name))
    }

    /// Returns the effective value of a topic config, parsed as the key's type. If that value is missing or
    /// does not parse, returns the key's default.
    fn topic_config(&self, layers: &ConfigLayers, topic: &str, key: &str) -> Option<ConfigValue> {
        let def = topic_def(key)?;
        let text = layers.topic_value(def, &self.topic_overrides(topic)).value;
        let parsed = text.and_then(|text| def.parse(&text).ok());
        parsed.or_else(|| def.default_text().and_then(|text| def.parse(text).ok()))
    }

    /// Returns the `min.insync.replicas` of the static config.
    fn static_min_insync_replicas(&self) -> i32 {
        let layers = ConfigLayers::of_static(Arc::clone(&self.config.static_config));
        match broker_def("min.insync.replicas").and_then(|def| layers.value(def)) {
            Some(ConfigValue::Int(count)) => count,
            _ => 1,
        }
    }
}
