//! The new cluster's side of a restore. Every step can be repeated.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use anyhow::{Context, bail, ensure};
use futures_util::{StreamExt, TryStreamExt, stream};
use ottla_client::{
    Acl, AclFilter, AclOperation, AclPermission, Admin, ApiError, Client, ConfigChange, ConfigResource,
    Error, IsolationLevel, NewTopic, OffsetSpec, PatternType, Producer, Record, ResourceType, TopicPartition,
};
use ottla_metadata::config::DEAD_LETTER_TOPIC;
use ottla_metadata::config::flows::{FLOW_USER, UNSET_FLOW_USER};
use ottla_metadata::config::min_isr::{MIN_INSYNC_REPLICAS, MIN_ISR_AUTOMATIC};
use ottla_metadata::restore::RestoredTopic;
use ottla_metadata::topic_name::{CONSUMER_OFFSETS, REMOTE_LOG_METADATA};
use ottla_protocol::collect::CollectTree;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::create_topics_request::{
    CreatableTopic, CreatableTopicConfig, CreateTopicsRequest,
};
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::{BrokerId, LeaderEpoch, Offset, ProducerId, TopicId};
use ottla_reports::format::counted;
use ottla_reports::protection::{DELETE_PROTECTION, protected_topics};
use ottla_storage::remote::backup::{AclBackup, CLAIM_ID_CONFIG, Owner};
use ottla_storage::remote::record::{SegmentEvent, SegmentState, metadata_partition};

use super::plan::Plan;
use crate::random_uuid;

/// Maximum number of metadata records that one request generates, unless a single topic has more.
const REQUEST_RECORDS_MAX: usize = 2000;
/// Maximum number of segment records in flight.
const EVENTS_IN_FLIGHT_MAX: usize = 20_000;
/// Maximum number of concurrent admin calls.
const CALLS_IN_FLIGHT_MAX: usize = 32;

/// A cluster that accepts a restore from this client.
pub struct Target {
    /// The cluster as the owner of a prefix.
    pub owner: Owner,
    admin: Admin,
    broker_count: i16,
}

impl Target {
    /// Describes the cluster.
    ///
    /// Errors: it does not allow a restore, or not to this principal.
    pub async fn inspect(client: &Client) -> anyhow::Result<Self> {
        let admin = client.admin();

        // This is called only for its errors: it fails if the cluster would reject a restored topic.
        topic_defaults(client).await?;
        let cluster = admin.describe_cluster().await?;
        Ok(Self {
            owner: cluster_as_owner(client).await?,
            broker_count: i16::try_from(cluster.brokers.len()).unwrap_or(i16::MAX),
            admin,
        })
    }

    /// Checks that the cluster accepts `plan`, and returns the topics that no earlier run has created.
    pub async fn check(&self, plan: &Plan) -> anyhow::Result<BTreeSet<String>> {
        // A topic with the planned id was created by an earlier run. One with another id is in the way.
        let mut missing: BTreeSet<String> = plan.topics.keys().cloned().collect_set();
        let mut conflicting = Vec::new();
        for topic in self.admin.list_topics().await? {
            if missing.remove(&*topic.name) && plan.topics[&*topic.name].id != topic.id {
                conflicting.push(format!("`{}`", topic.name));
            }
        }
        ensure!(
            conflicting.is_empty(),
            "the cluster has other topics with the names {}\n  Stop the clients that create them, and delete \
             them with `ottla topic delete`.",
            conflicting.join(", ")
        );

        if !plan.backup.acls.is_empty() {
            match self.admin.describe_acls(&AclFilter::default()).await {
                Err(error) if error.code() == Some(ErrorCode::SECURITY_DISABLED) => bail!(
                    "the old cluster had {}, but this one has no authorizer, so every client could read the \
                     records\n  Start it with --secure or authorizer.class.name, or add --skip-acls.",
                    counted(plan.backup.acls.len(), "ACL")
                ),
                described => drop(described?),
            }
        }

        for topics in self.creations(plan, &missing) {
            self.admin
                .validate_topics(&topics)
                .await?
                .into_iter()
                .try_for_each(|(_, result)| result.map(drop))?;
        }
        Ok(missing)
    }

    /// Applies `plan`, and adds further warnings. `missing` is the result of [`Self::check`].
    pub async fn restore(
        &self,
        plan: &mut Plan,
        missing: &BTreeSet<String>,
        now: Timestamp,
    ) -> anyhow::Result<()> {
        // The ACLs precede the topics in the metadata log, so no broker serves a record without them.
        for acls in plan.backup.acls.chunks(REQUEST_RECORDS_MAX) {
            self.admin.create_acls(&acls.iter().map(acl).collect::<Vec<_>>()).await?;
        }

        let groups = plan.backup.group_configs.iter();
        let groups = groups.map(|(group, configs)| (ConfigResource::Group(group.clone()), configs));
        let broker_configs = without_default_min_isr(&plan.backup.broker_configs);
        let brokers = (ConfigResource::BrokerDefault, &broker_configs);
        for (resource, configs) in [brokers].into_iter().chain(groups) {
            plan.warnings.extend(self.set_configs(&resource, configs).await?);
        }

        // A new leader looks for remote segments only once, so their records must be committed first.
        self.produce_segments(plan, missing, now).await?;
        for topics in self.creations(plan, missing) {
            self.admin
                .create_topics(&topics)
                .await?
                .into_iter()
                .try_for_each(|(_, result)| result.map(drop))?;
        }

        // The abort markers must follow the restored records, so they wait until every leader has found its
        // segments.
        self.admin.client().refresh_all().await?;
        self.wait_for_recovery_points(plan).await?;
        self.abort_transactions(plan).await?;
        self.raise_log_starts_and_protect(plan).await?;

        let commits = stream::iter(&plan.groups).map(|(group, offsets)| self.commit(group, offsets));
        commits.buffer_unordered(CALLS_IN_FLIGHT_MAX).try_collect().await
    }

    /// Raises the log start offsets, and then protects the topics that were protected. They are created
    /// without their protection, because it rejects DeleteRecords.
    async fn raise_log_starts_and_protect(&self, plan: &Plan) -> anyhow::Result<()> {
        let protected = plan.topics.iter().filter(|(_, topic)| topic.is_protected());
        let names: Vec<&str> = protected.map(|(name, _)| name.as_str()).collect();

        // Protection is a topic's last step, so one that is already protected was finished by an earlier run.
        let finished = protected_topics(&self.admin, &names).await?.into_iter().collect_set();

        let mut starts = plan.log_starts();
        starts.retain(|(partition, _)| !finished.contains(&*partition.topic));
        self.admin.delete_records(&starts).await.into_iter().try_for_each(|(_, result)| result.map(drop))?;

        for name in names.iter().filter(|name| !finished.contains(**name)) {
            let resource = ConfigResource::Topic((*name).to_owned());
            self.admin.alter_configs(&resource, &[ConfigChange::set(DELETE_PROTECTION, "true")]).await?;
        }
        Ok(())
    }

    /// Returns the number of partitions of `__consumer_offsets`, or 1 if `plan` has no group that creates it.
    pub async fn offsets_partition_count(&self, plan: &Plan) -> Result<i32, Error> {
        if plan.groups.is_empty() {
            return Ok(1);
        }
        Ok(self.admin.client().topic(CONSUMER_OFFSETS).await?.partition_count())
    }

    /// Sets the configs that the cluster accepts, and returns a warning for each of the others.
    async fn set_configs(
        &self,
        resource: &ConfigResource,
        configs: &BTreeMap<String, String>,
    ) -> Result<Vec<String>, Error> {
        let is_rejected = |error: &Error| {
            matches!(error.code(), Some(ErrorCode::INVALID_CONFIG | ErrorCode::INVALID_REQUEST))
        };

        // Try all configs in one request. If that is rejected, set them one by one, to find those at fault.
        let by_key = config_changes(configs);
        let changes: Vec<_> = by_key.values().flatten().cloned().collect();
        let mut warnings = Vec::new();
        match self.admin.alter_configs(resource, &changes).await {
            Err(error) if is_rejected(&error) => {}
            altered => return altered.map(|()| warnings),
        }

        for (key, changes) in by_key {
            match self.admin.alter_configs(resource, &changes).await {
                Err(error) if is_rejected(&error) => warnings.push(format!("{key} is not restored: {error}")),
                altered => altered?,
            }
        }
        Ok(warnings)
    }

    /// Gives tiered topics the retention that they had from the old cluster's static configs, and reports the
    /// topics that get fewer replicas.
    pub async fn adapt_topics(&self, plan: &mut Plan) -> anyhow::Result<()> {
        let defaults = topic_defaults(self.admin.client()).await?;
        for (key, value) in &plan.backup.retention_defaults {
            let inherits = plan
                .topics
                .values_mut()
                .filter(|topic| topic.is_tiered() && !topic.configs.contains_key(key));
            let inherits: Vec<_> = inherits.collect();
            if defaults.get(key) != Some(value) && !inherits.is_empty() {
                plan.warnings.push(format!(
                    "{key}={value} is set on {}, because this cluster has another default",
                    counted(inherits.len(), "tiered topic")
                ));
                for topic in inherits {
                    topic.configs.insert(key.clone(), value.clone());
                }
            }
        }

        let reduced =
            plan.topics.values().filter(|topic| topic.replication_factor > self.broker_count).count();
        if reduced > 0 {
            plan.warnings.push(format!(
                "the replication factor of {} is reduced to {}, the number of running brokers",
                counted(reduced, "topic"),
                self.broker_count
            ));
        }
        Ok(())
    }

    /// Returns the topics to create, divided into requests.
    fn creations(&self, plan: &Plan, missing: &BTreeSet<String>) -> Vec<Vec<NewTopic>> {
        let mut requests = Vec::<Vec<_>>::new();
        let mut record_count = 0;
        for (name, topic) in plan.topics.iter().filter(|(name, _)| missing.contains(*name)) {
            let new = NewTopic::new(name)
                .partitions(i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX))
                .replication_factor(topic.replication_factor.min(self.broker_count))
                .config(RestoredTopic::KEY, plan.identity(topic).to_string());
            let configs = topic.configs.iter().filter(|(key, _)| *key != DELETE_PROTECTION);
            let new = configs.fold(new, |new, (key, value)| new.config(key, value));

            // Creating a topic takes one metadata record, plus one for each partition and each config.
            let own_count = 1 + topic.partitions.len() + topic.configs.len();
            record_count += own_count;
            match requests.last_mut() {
                Some(request) if record_count <= REQUEST_RECORDS_MAX => request.push(new),
                _ => {
                    requests.push(vec![new]);
                    record_count = own_count;
                }
            }
        }
        requests
    }

    /// Writes the records that announce and finish each segment of the `missing` topics.
    async fn produce_segments(
        &self,
        plan: &Plan,
        missing: &BTreeSet<String>,
        now: Timestamp,
    ) -> anyhow::Result<()> {
        let partitions = plan.partitions().filter(|(partition, _)| missing.contains(&*partition.topic));
        let segments: Vec<_> = partitions.flat_map(|(_, lineage)| &lineage.segments).collect();
        let events = segments.into_iter().flat_map(|segment| {
            [SegmentState::CopyStarted, SegmentState::CopyFinished]
                .map(|state| SegmentEvent::new(segment, state))
        });
        produce_events(self.admin.client(), &events.collect::<Vec<_>>(), now).await
    }

    /// Waits until the local log of every partition continues after its remote segments.
    async fn wait_for_recovery_points(&self, plan: &Plan) -> anyhow::Result<()> {
        let restored = plan.partitions().filter(|(_, lineage)| lineage.recovery_point > Offset::ZERO);
        let expected = restored.map(|(partition, lineage)| (partition, lineage.recovery_point)).collect();
        let hint = "Check that every node has the URL of this remote storage, and can read it";
        if let Some((partition, offset)) =
            self.first_below(expected, OffsetSpec::EarliestLocal).await.context(hint)?
        {
            bail!(
                "{partition} does not continue at its recovery point {offset}\n  The remote storage has changed \
                 since an earlier run. Stop the old cluster, and start over with a new, empty one."
            );
        }
        Ok(())
    }

    /// Aborts the transactions whose markers are lost. No coordinator knows them, so they would never end.
    async fn abort_transactions(&self, plan: &Plan) -> anyhow::Result<()> {
        let partitions: Vec<_> =
            plan.partitions().filter(|(_, lineage)| !lineage.open_transactions.is_empty()).collect();
        let open = partitions.iter().flat_map(|(partition, lineage)| {
            lineage.open_transactions.iter().map(move |(_, first_offset)| (partition, *first_offset))
        });

        let aborts = stream::iter(open).map(|(partition, first_offset)| async move {
            match self.admin.abort_transaction(partition, first_offset).await {
                // An earlier run has aborted it.
                Err(error) if error.code() == Some(ErrorCode::INVALID_TXN_STATE) => Ok(()),
                Err(error) if error.code() == Some(ErrorCode::CLUSTER_AUTHORIZATION_FAILED) => {
                    bail!("{error}\n  Without an authorizer, connect to the inter-broker listener.")
                }
                aborted => Ok(aborted.map(drop)?),
            }
        });
        aborts.buffer_unordered(CALLS_IN_FLIGHT_MAX).try_collect::<()>().await?;

        // Each marker takes one offset. The last stable offset passes them all only if no transaction is left
        // open.
        let after_markers = partitions.into_iter().map(|(partition, lineage)| {
            (partition, lineage.recovery_point.plus(lineage.open_transactions.len() as i64))
        });
        if let Some((partition, offset)) =
            self.first_below(after_markers.collect(), OffsetSpec::Latest).await?
        {
            bail!("the last stable offset of {partition} has not reached {offset}");
        }
        Ok(())
    }

    /// Looks up `spec` with `read_committed` in each partition of `expected`, and returns the first entry
    /// whose partition has a lower offset than expected.
    async fn first_below(
        &self,
        expected: Vec<(TopicPartition, Offset)>,
        spec: OffsetSpec,
    ) -> Result<Option<(TopicPartition, Offset)>, Error> {
        let partitions: Vec<_> = expected.iter().map(|(partition, _)| (partition.clone(), spec)).collect();
        let listed = self.admin.list_offsets(&partitions, IsolationLevel::ReadCommitted).await;
        for ((_, listed), expected) in listed.into_iter().zip(expected) {
            if listed?.offset < Some(expected.1) {
                return Ok(Some(expected));
            }
        }
        Ok(None)
    }

    async fn commit(&self, group: &str, offsets: &[(TopicPartition, Offset)]) -> anyhow::Result<()> {
        for (_, result) in self.admin.alter_group_offsets(group, offsets).await? {
            match result {
                Err(error) if error.code() == Some(ErrorCode::UNKNOWN_MEMBER_ID) => {
                    bail!(
                        "cannot set the offsets of group `{group}`, which has members\n  Stop its consumers."
                    )
                }
                result => result.with_context(|| format!("group `{group}`"))?,
            }
        }
        Ok(())
    }
}

/// Returns the cluster of `client` as the owner of a prefix.
pub async fn cluster_as_owner(client: &Client) -> anyhow::Result<Owner> {
    let admin = client.admin();
    let configs = admin.describe_configs(&ConfigResource::BrokerDefault).await?;
    Ok(Owner {
        cluster_id: admin.describe_cluster().await?.cluster_id,
        metadata_topic_id: client.topic(REMOTE_LOG_METADATA).await?.id.to_string(),
        claim_id: configs
            .into_iter()
            .find(|config| config.name == CLAIM_ID_CONFIG)
            .and_then(|config| config.value)
            .unwrap_or_default(),
        is_contested: false,
    })
}

/// Writes `events` to `__remote_log_metadata`, in order, and waits until they are committed.
pub async fn produce_events(client: &Client, events: &[SegmentEvent], now: Timestamp) -> anyhow::Result<()> {
    let topic = client.topic(REMOTE_LOG_METADATA).await?;
    let producer = Producer::builder(client).delivery_timeout(client.options().api_timeout).start();

    for events in events.chunks(EVENTS_IN_FLIGHT_MAX) {
        let mut deliveries = Vec::new();
        for event in events {
            let partition = metadata_partition(event.target().0.id, topic.partition_count());
            let record = Record::new(Arc::clone(&topic.name)).partition(partition);
            deliveries.push(producer.send(record.value(event.encode(BrokerId::NONE, now))).await?);
        }
        for delivery in deliveries {
            delivery.await.with_context(|| format!("cannot write to {REMOTE_LOG_METADATA}"))?;
        }
    }
    producer.close().await;
    Ok(())
}

/// Returns the effective defaults of the topic configs. They are in the response to the validation of a
/// restored topic that sets none. Errors: the cluster or this principal does not allow a restore.
async fn topic_defaults(client: &Client) -> anyhow::Result<BTreeMap<String, String>> {
    let id = TopicId(random_uuid()?);
    let identity = RestoredTopic { id, leader_epoch: LeaderEpoch(1), next_producer_id: ProducerId(0) };
    let config =
        CreatableTopicConfig { name: RestoredTopic::KEY.to_owned(), value: Some(identity.to_string()) };
    let topic = CreatableTopic {
        name: format!("restore-{id}"),
        num_partitions: 1,
        replication_factor: 1,
        configs: vec![config],
        ..CreatableTopic::default()
    };

    let request = CreateTopicsRequest { topics: vec![topic], validate_only: true, ..Default::default() };
    let result = client.send_to_any(&request).await?.topics.pop().ok_or(Error::MissingResult)?;

    if result.error_code == i16::from(ErrorCode::TOPIC_AUTHORIZATION_FAILED) {
        bail!("only a super user may restore a cluster");
    }
    ApiError::check(result.error_code, result.error_message).context("cannot restore into this cluster")?;
    Ok(result
        .configs
        .into_iter()
        .flatten()
        .filter_map(|config| Some((config.name, config.value?)))
        .collect_map())
}

fn acl(acl: &AclBackup) -> Acl {
    Acl {
        resource_type: ResourceType(acl.resource_type),
        resource_name: acl.resource_name.clone(),
        pattern_type: PatternType(acl.pattern_type),
        principal: acl.principal.clone(),
        host: acl.host.clone(),
        operation: AclOperation(acl.operation),
        permission: AclPermission(acl.permission_type),
    }
}

/// Removes the `min.insync.replicas` of 1 that the old cluster has stored by itself. Setting it would count
/// as an operator's choice, and end the new cluster's default of two copies.
fn without_default_min_isr(broker_configs: &BTreeMap<String, String>) -> BTreeMap<String, String> {
    let mut configs = broker_configs.clone();
    let is_one = configs.get(MIN_INSYNC_REPLICAS).is_some_and(|value| value.trim() == "1");
    if is_one && !configs.contains_key(MIN_ISR_AUTOMATIC) {
        configs.remove(MIN_INSYNC_REPLICAS);
    }
    configs
}

/// Returns the changes that restore each config. A dead-letter topic is set together with its user, because
/// the controller would otherwise store the user of the restore.
fn config_changes(configs: &BTreeMap<String, String>) -> BTreeMap<&str, Vec<ConfigChange>> {
    let user = configs.get(FLOW_USER).map_or(UNSET_FLOW_USER, String::as_str);

    let mut by_key = BTreeMap::new();
    for (key, value) in configs.iter().filter(|(key, _)| *key != FLOW_USER) {
        let mut changes = vec![ConfigChange::set(key, value)];
        if key == DEAD_LETTER_TOPIC && !value.trim().is_empty() {
            changes.push(ConfigChange::set(FLOW_USER, user));
        }
        by_key.insert(key.as_str(), changes);
    }
    by_key
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dead_letter_topic_is_restored_with_its_own_user_or_none() {
        let expected = |user: &str| {
            let changes =
                vec![ConfigChange::set(DEAD_LETTER_TOPIC, "dlq"), ConfigChange::set(FLOW_USER, user)];
            BTreeMap::from([(DEAD_LETTER_TOPIC, changes)])
        };
        let mut configs = BTreeMap::from([(DEAD_LETTER_TOPIC.to_owned(), "dlq".to_owned())]);
        assert_eq!(config_changes(&configs), expected(UNSET_FLOW_USER));

        configs.insert(FLOW_USER.to_owned(), "User:app from ::1".to_owned());
        assert_eq!(config_changes(&configs), expected("User:app from ::1"));
    }
}
