//! Deletions into the trash, restores, and the removal of entries (docs/design/storage.md#trash).

use std::sync::Arc;
use std::time::Duration;

use ottla_protocol::clock::CheckedTime;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::config_record::ConfigRecord;
use ottla_protocol::messages::create_topics_request::CreatableTopic;
use ottla_protocol::messages::metadata_record::MetadataRecord;
use ottla_protocol::messages::remove_topic_record::RemoveTopicRecord;
use ottla_protocol::messages::topic_record::TopicRecord;
use ottla_protocol::time::{Monotonic, Timestamp};
use ottla_protocol::types::{BrokerId, LeaderEpoch, TopicId};

use super::{Controller, Outcome, RequestContext, TopicAccess};
use crate::api_error::ApiError;
use crate::authorizer::{AclOperation, CLUSTER_NAME, ResourceType};
use crate::config::TrashConfig;
use crate::config::min_isr::MinIsr;
use crate::image::{
    Candidate, Candidates, ConfigResourceType, LogCondition, PartitionRegistration, TopicImage,
    UnbrokenSince, merge_partition,
};
use crate::snapshot::partition_record;
use crate::topic_name;
use crate::trash::{self, Occupant, REPLACE_KEY, RESTORE_KEY, TrashEntry, select_evictions};

/// Maximum weight of one entry. Its restore, with a record for each partition, must fit one batch.
const ENTRY_WEIGHT_MAX: usize = 9_000;
/// Maximum time between two checks of the expiry times, because the wall clock may be set.
const SWEEP_INTERVAL_MAX: Duration = Duration::from_secs(60);
/// Time after which a sweep is repeated if the clock is not trusted, or if its records may be discarded.
pub(super) const SWEEP_BACKOFF: Duration = Duration::from_secs(1);

/// A validated restore.
pub(super) struct Restore {
    pub(super) entry: Arc<TrashEntry>,
    /// The partitions of the restored topic, in order.
    pub(super) partitions: Vec<PartitionRegistration>,
    pub(super) records: Vec<MetadataRecord>,
}

impl Controller {
    /// Returns the records that delete `topic`, into the trash if that is on.
    ///
    /// Errors: `POLICY_VIOLATION` if the trash is on, and the topic is too large for it.
    pub(super) fn deletion_records(
        &self,
        topic: &Arc<TopicImage>,
        context: &RequestContext<'_>,
    ) -> Result<Vec<MetadataRecord>, ApiError> {
        let config = TrashConfig::resolve(&self.layers());
        if !self.goes_to_trash(&topic.name, &config) {
            return Ok(self.final_deletion_records(topic.id));
        }

        let entry = TrashEntry {
            topic: Arc::clone(topic),
            configs: self.topic_overrides(&topic.name),
            principal: context.access.principal(),
            deleted_at: context.now.wall,
            expires_at: Timestamp(context.now.wall.0.saturating_add(config.retention_ms)),
            offset: self.next_offset(),
        };

        let weight_max = config.partitions_max.min(ENTRY_WEIGHT_MAX);
        if entry.weight() > weight_max || self.would_be_evicted(&entry, &config) {
            let name = &topic.name;
            return Err(ApiError::new(
                ErrorCode::POLICY_VIOLATION,
                format!(
                    "The trash has no room for topic '{name}'. It takes topics of up to {weight_max} partitions, \
                     and fewer while it is full. To delete it for good, run: ottla topic delete --purge {name}"
                ),
            ));
        }

        let mut records = self.final_deletion_records(topic.id);
        records.extend(entry.records());
        Ok(records)
    }

    /// Returns the records that delete a live topic without the trash.
    pub(super) fn final_deletion_records(&self, id: TopicId) -> Vec<MetadataRecord> {
        let mut records = vec![RemoveTopicRecord { topic_id: id.0 }.into()];
        records.extend(self.latest.trash.removal_records(id));
        records
    }

    /// Returns the records that erase the entry of the topic `id`.
    ///
    /// Errors: `UNKNOWN_TOPIC_OR_PARTITION` if there is none; `TOPIC_AUTHORIZATION_FAILED`.
    pub(super) fn purge_records(
        &self,
        id: TopicId,
        access: &dyn TopicAccess,
    ) -> Result<Vec<MetadataRecord>, ApiError> {
        let entry = self.latest.trash.get(id).ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?;

        // The right to delete a name is not enough, because another tenant may have had that name before.
        let is_own = entry.principal == access.principal() && access.may_delete(&entry.topic.name);
        if !is_own && !access.may_purge_trash() {
            return Err(ErrorCode::TOPIC_AUTHORIZATION_FAILED.into());
        }
        Ok(self.latest.trash.removal_records(id))
    }

    /// Validates a request to create `topic` with [`RESTORE_KEY`]. The caller checks that the name is free,
    /// unless the request has [`REPLACE_KEY`].
    ///
    /// Errors: `CLUSTER_AUTHORIZATION_FAILED`; `UNKNOWN_TOPIC_ID` if the trash has no such topic;
    /// `INVALID_REQUEST`; those of the deletion of a replaced topic.
    pub(super) fn restore_from_trash(
        &self,
        topic: &CreatableTopic,
        context: &RequestContext<'_>,
    ) -> Result<Restore, ApiError> {
        if !context.access.is_allowed(AclOperation::Alter, ResourceType::Cluster, CLUSTER_NAME) {
            let reason = "A restore from the trash needs ALTER on the cluster.";
            return Err(ApiError::new(ErrorCode::CLUSTER_AUTHORIZATION_FAILED, reason));
        }
        check_has_no_definition(topic)?;

        let entry = requested_id(topic, RESTORE_KEY)?
            .and_then(|id| self.latest.trash.get(id))
            .filter(|entry| {
                *entry.topic.name == *topic.name && self.latest.topics.by_id(entry.topic.id).is_none()
            })
            .ok_or_else(|| {
                let reason = format!("The trash has no topic '{}' with this id.", topic.name);
                ApiError::new(ErrorCode::UNKNOWN_TOPIC_ID, reason)
            })?;
        if let Some(reason) = trash::why_unavailable(&self.latest) {
            return Err(ApiError::new(
                ErrorCode::POLICY_VIOLATION,
                format!("No topic can be restored: {reason}."),
            ));
        }

        let mut records = match requested_id(topic, REPLACE_KEY)? {
            Some(holder) => self.replacement_records(&topic.name, holder, context)?,
            None => Vec::new(),
        };

        let id = entry.topic.id;

        // All partitions continue with one leader epoch, above any that the topic has had.
        let epochs = entry.topic.partitions.values().map(|partition| partition.leader_epoch.0);
        let epoch = LeaderEpoch(epochs.max().unwrap_or(0).saturating_add(1));

        records.extend(self.latest.trash.removal_records(id));
        records.extend(trash::restore_records(id, epoch, entry.topic.partitions.len()));
        records.push(TopicRecord { name: topic.name.clone(), topic_id: id.0 }.into());
        records.extend(config_records(entry));

        let min_isr = MinIsr::default_in(&self.layers()).of_topic(&topic.name, &entry.configs);
        let mut partitions = Vec::new();
        for (index, frozen) in &entry.topic.partitions {
            let mut partition = self.thaw(entry, *index, frozen, min_isr);
            partition.leader_epoch = epoch;
            partition.unbroken_since = UnbrokenSince(epoch);
            partition.partition_epoch = frozen.partition_epoch.wrapping_add(1);
            records.push(partition_record(id, *index, &partition).into());
            partitions.push(partition);
        }
        Ok(Restore { entry: Arc::clone(entry), partitions, records })
    }

    /// Erases the entries that have expired, or else those for which the trash has no room. Call it at
    /// [`Self::trash_sweep_deadline`].
    pub fn sweep_trash(&mut self, now: Monotonic, time: CheckedTime) -> Outcome<()> {
        if self.next_trash_sweep > now {
            return Outcome::unchanged(());
        }

        let trash = &self.latest.trash;
        let is_expired = |entry: &TrashEntry| time.trusted().is_some_and(|wall| entry.expires_at <= wall);
        let expired = trash.entries().filter(|entry| is_expired(entry));
        let mut erased: Vec<TopicId> = expired.map(|entry| entry.topic.id).collect();
        if erased.is_empty() {
            erased = self.entries_without_room(None, &TrashConfig::resolve(&self.layers()));
        }

        // A controller of Apache Kafka deletes a restored topic without removing the epoch of its restore.
        let is_left_over =
            |id: &TopicId| trash.restored_epoch(*id).is_some() && self.latest.topics.by_id(*id).is_none();
        erased.extend(trash.ids_without_entry().filter(is_left_over));

        // The replay of any record below makes another sweep due at once.
        let next_expiry = trash.entries().map(|entry| entry.expires_at).min();
        self.next_trash_sweep = match (next_expiry, time.trusted()) {
            (None, _) => Monotonic::NEVER,
            (Some(_), None) => now + SWEEP_BACKOFF,
            (Some(expiry), Some(wall)) => {
                let remaining_ms = expiry.0.saturating_sub(wall.0).max(1).unsigned_abs();
                now + Duration::from_millis(remaining_ms).min(SWEEP_INTERVAL_MAX)
            }
        };

        // An entry must not be split between two batches, or a part of it could stay forever.
        let mut records = Vec::new();
        for id in erased {
            if records.len() >= super::topics::DELETION_RECORDS_MAX {
                break;
            }
            records.extend(trash.removal_records(id));
        }
        Outcome::atomic(records, ())
    }

    /// Returns the time at which [`Self::sweep_trash`] may have work to do.
    #[must_use]
    pub const fn trash_sweep_deadline(&self) -> Monotonic {
        self.next_trash_sweep
    }

    /// Returns `true` if the next sweep would erase a new `entry`, so that its deletion would be final.
    fn would_be_evicted(&self, entry: &TrashEntry, config: &TrashConfig) -> bool {
        // The check visits all entries, so it is left out for small topics, of which one request can delete
        // thousands. Those are evicted at once only if more than a hundred principals share a full trash.
        entry.weight() * 100 >= config.partitions_max
            && self.entries_without_room(Some(entry), config).contains(&entry.topic.id)
    }

    /// Returns the entries to erase so that the rest, including a `new` one, fit the trash's limit of
    /// partitions.
    fn entries_without_room(&self, new: Option<&TrashEntry>, config: &TrashConfig) -> Vec<TopicId> {
        let entries = self.latest.trash.entries().map(|entry| &**entry).chain(new);
        let occupants: Vec<_> =
            entries.map(|entry| Occupant { entry, size: entry.weight() as u64 }).collect();
        let used: u64 = occupants.iter().map(|occupant| occupant.size).sum();
        select_evictions(occupants, used.saturating_sub(config.partitions_max as u64))
    }

    fn goes_to_trash(&self, name: &str, config: &TrashConfig) -> bool {
        // The nodes create their own topics again at once, and could not go back to an older state.
        let is_for_nodes = topic_name::is_listed_as_internal(name) || name == topic_name::REMOTE_LOG_METADATA;
        config.retention_ms > 0 && !is_for_nodes && trash::why_unavailable(&self.latest).is_none()
    }

    /// Returns the records that move the topic `holder`, which has the name of a restored one, to the trash.
    fn replacement_records(
        &self,
        name: &str,
        holder: TopicId,
        context: &RequestContext<'_>,
    ) -> Result<Vec<MetadataRecord>, ApiError> {
        let Some(topic) = self.latest.topics.by_name(name).filter(|topic| topic.id == holder) else {
            let reason = format!("No topic '{name}' has the id {holder}, so it cannot be replaced.");
            return Err(ApiError::invalid_request(reason));
        };
        if !context.access.may_delete(name) {
            return Err(ErrorCode::TOPIC_AUTHORIZATION_FAILED.into());
        }
        if !self.is_deletion_enabled() {
            return Err(ErrorCode::TOPIC_DELETION_DISABLED.into());
        }
        self.check_deletable(name)?;

        if !self.goes_to_trash(name, &TrashConfig::resolve(&self.layers())) {
            return Err(ApiError::new(
                ErrorCode::POLICY_VIOLATION,
                format!("The trash is off, so the current topic '{name}' would be lost. Delete it first."),
            ));
        }
        self.deletion_records(topic, context)
    }

    /// Applies to a partition of the trash what has happened to its brokers since the deletion.
    ///
    /// No record is committed in the trash, so each member of the ISR and the ELR stays eligible to lead
    /// until its broker has an unclean shutdown, as in a live partition. It then becomes a candidate. If the
    /// logs cannot be compared and every member has had one, the members on unfenced brokers stay eligible.
    fn thaw(
        &self,
        entry: &TrashEntry,
        index: i32,
        frozen: &PartitionRegistration,
        min_isr: MinIsr,
    ) -> PartitionRegistration {
        let cluster = &self.latest.cluster;
        let is_intact =
            |id: &BrokerId| cluster.broker(*id).is_some() && !self.latest.trash.was_unclean_since(*id, entry);
        let has_checked = |id: &BrokerId| cluster.broker(*id).is_some_and(|broker| !broker.fenced);
        let has_intact = frozen.isr.iter().chain(&frozen.elr).any(is_intact);
        let compares = self.latest.features.is_elr_enabled() && self.can_compare_logs(frozen);
        let is_eligible =
            |id: &BrokerId| if has_intact || compares { is_intact(id) } else { has_checked(id) };

        let mut before = frozen.clone();
        let was_member = |id: &BrokerId| frozen.isr.contains(id) || frozen.elr.contains(id);
        let candidates = frozen.replicas.iter().filter(|id| compares && cluster.broker(**id).is_some());
        let candidates = candidates.filter(|id| {
            if was_member(id) { !is_eligible(id) } else { frozen.candidates.get(**id).is_some() }
        });
        let members = candidates.map(|&id| {
            let condition = frozen.candidates.get(id).map_or(LogCondition::Intact, |known| known.condition);
            Candidate { id, condition, report: None }
        });
        before.candidates = Candidates { members: members.collect(), ..Default::default() };
        before.isr.retain(is_eligible);
        before.elr.retain(is_eligible);
        if !before.isr.contains(&before.leader) {
            before.leader = BrokerId::NONE;
        }

        let can_lead = |id: BrokerId| cluster.is_active(id) && self.has_online_replica(frozen, id);
        let mut change = self.partition_change(entry.topic.id, index, &before, min_isr, &can_lead);
        change.set_isr(before.isr.iter().copied().filter(|id| can_lead(*id)).collect());
        let mut after = match change.build() {
            Some(record) => merge_partition(entry.topic.id, &before, &record)
                .expect("a change that was built from a partition applies to it"),
            None => before,
        };

        // The commits have ended with the deletion, unless the ISR was too small before it.
        let isr_size_min = self.enforced_min_isr(min_isr, frozen).min(frozen.established_replica_count());
        if compares && after.isr.len() < isr_size_min {
            after.candidates.was_synced = if frozen.isr.len() < isr_size_min {
                frozen.candidates.was_synced
            } else {
                self.commits_only_synced(&entry.configs, frozen)
            };
        }

        // Without the ELR, a change never empties the ISR, so it still has all its members if none can lead.
        // Only one may stay, as in a live partition: once it is elected, it must not wait for a fenced one.
        if !after.has_leader() {
            after.isr.truncate(1);
        }

        // If no replica is eligible, or none stays so, the partition waits for its last leader.
        if after.isr.is_empty() && after.last_known_elr.is_empty() {
            let mut candidates = [&frozen.leader].into_iter().chain(&frozen.isr).chain(&frozen.elr).copied();
            after.last_known_elr.extend(candidates.find(|id| cluster.broker(*id).is_some()));
        }
        after
    }
}

/// Returns `true` if a request to create `topic` has the config `key`.
pub(super) fn has_config(topic: &CreatableTopic, key: &str) -> bool {
    topic.configs.iter().any(|config| config.name == key)
}

/// Checks that a request to restore `topic` does not define the topic.
///
/// Errors: the request defines partitions, replicas or configs, which a restore would ignore.
fn check_has_no_definition(topic: &CreatableTopic) -> Result<(), ApiError> {
    let has_layout =
        topic.num_partitions != -1 || topic.replication_factor != -1 || !topic.assignments.is_empty();
    let has_configs = topic.configs.iter().any(|config| ![RESTORE_KEY, REPLACE_KEY].contains(&&*config.name));
    if has_layout || has_configs {
        return Err(ApiError::invalid_request(
            "A topic comes back from the trash with its former partitions, replicas and configs, so the request \
             must set none of them.",
        ));
    }
    Ok(())
}

/// Returns the topic id in the config `key`, or `None` if the request lacks the key.
fn requested_id(topic: &CreatableTopic, key: &str) -> Result<Option<TopicId>, ApiError> {
    let Some(config) = topic.configs.iter().find(|config| config.name == key) else { return Ok(None) };
    let id = config.value.as_deref().and_then(trash::parse_id);
    id.map(Some).ok_or_else(|| ApiError::invalid_config(format!("The value of {key} must be a topic id.")))
}

fn config_records(entry: &TrashEntry) -> impl Iterator<Item = MetadataRecord> {
    entry.configs.iter().map(|(key, value)| {
        MetadataRecord::from(ConfigRecord {
            resource_type: ConfigResourceType::Topic.id(),
            resource_name: entry.topic.name.to_string(),
            name: key.to_string(),
            value: Some(value.to_string()),
        })
    })
}
