//! The conditional appends to `_schemas`, and the checks that allow them.

use std::sync::PoisonError;
use std::time::Duration;

use anyhow::{Context, ensure};
use ottla_broker::config::source::EffectiveTopicConfig;
use ottla_client::{AutoCreate, Client, NewTopic};
use ottla_metadata::authorizer::{AclOperation, CLUSTER_NAME, ResourceType};
use ottla_metadata::config::protection::DELETE_PROTECTION;
use ottla_metadata::image::MetadataImage;
use ottla_metadata::topic_name::{CONSUMER_OFFSETS, SCHEMAS};
use ottla_protocol::api::ApiKey;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::init_producer_id_request::InitProducerIdRequest;
use ottla_protocol::messages::produce_request::{PartitionProduceData, ProduceRequest, TopicProduceData};
use ottla_protocol::record::queue_headers::EXPECTED_OFFSET;
use ottla_protocol::record::{BatchBuilder, BatchOptions, Compression, RecordHeader};
use ottla_protocol::types::{ProducerEpoch, ProducerId, TopicId};
use ottla_registry::api::{ApiError, Code};
use ottla_registry::record::{Record, USER_HEADER};
use tokio::time::sleep;

use super::reader::leadership;
use super::{CALL_TIMEOUT, CLIENT_ID, Service, Snapshot};
use crate::http::Requester;
use crate::quota;

/// Size in bytes from which a batch is compressed, so that the tombstones of a large subject fit one.
const COMPRESSED_SIZE_MIN: usize = 512 << 10;
/// Pause after an append that another writer has preceded.
const CONFLICT_BACKOFF: Duration = Duration::from_millis(2);
/// Pause after a failure.
const BACKOFF: Duration = Duration::from_millis(50);

/// The identity with which this node appends. It is dropped whenever the result of an append is unknown.
pub(super) struct Producer {
    topic_id: TopicId,
    options: BatchOptions,
}

impl Service {
    /// Charges `records` to the produce quota of their user. The registry's memory limit does not bound
    /// its topic, because a user can register and delete the same schema again and again.
    ///
    /// Errors: earlier changes have used up the quota. Nothing is charged in that case.
    pub(super) fn charge(&self, requester: &Requester, records: &[Record]) -> Result<(), ApiError> {
        let sources = &self.monitor.sources;
        let user = &*requester.user;
        let Some(quota) = quota::find(sources, user, CLIENT_ID) else { return Ok(()) };

        // A default quota must not interrupt a node that imports the schemas of a mirror.
        let is_node = self.as_caller(requester, |caller| {
            (caller.is_allowed)(AclOperation::ClusterAction, ResourceType::Cluster, CLUSTER_NAME)
        });
        if is_node {
            return Ok(());
        }

        let now = sources.host.now().mono;
        if quota.is_exceeded(now) {
            let reason = format!("The changes of User:{user} exceed its produce quota: try again later");
            return Err(Code::TooManyRequests.error(reason));
        }

        let size = |record: &Record| record.key.len() + record.value.as_deref().map_or(0, <[u8]>::len);
        quota.record(records.iter().map(size).sum(), now);
        Ok(())
    }

    /// Appends `records` if the topic still ends where `snapshot` does, and waits until they are replayed.
    /// Returns `false` if the request must be decided again.
    ///
    /// Errors: this node may not write.
    pub(super) async fn write(&self, snapshot: &Snapshot, records: &[Record]) -> Result<bool, ApiError> {
        let image = self.monitor.sources.image();
        self.check_cluster(&image).map_err(|reason| Code::NotPermitted.error(reason))?;

        let attempt = async {
            let [_, client] = self.clients().await?;

            // This check comes after the replay of `snapshot`. So another registry that starts after it
            // either reads these records, or writes first, in which case the condition of this append fails.
            self.check_other_registry(&client, &image).await?;
            match snapshot.topic_id {
                Some(topic_id) => self.append(&client, topic_id, snapshot, records).await,
                None => self.create_topic(&client, &image).await.map(|()| false),
            }
        };

        // An `ApiError` is final. Any other error is retried, unless its code is not retriable.
        match attempt.await.map_err(anyhow::Error::downcast) {
            Ok(is_written) => Ok(is_written),
            Err(Ok(refusal)) => Err(refusal),
            Err(Err(error)) => {
                let code = error.downcast_ref().and_then(ottla_client::Error::code);
                if code.is_some_and(|code| !code.is_retriable()) {
                    return Err(Code::Store.error(format!("Cannot write to the topic {SCHEMAS}: {error:#}")));
                }
                tracing::debug!(
                    error = format!("{error:#}"),
                    "failed to write to the topic {SCHEMAS}; retrying"
                );
                sleep(BACKOFF).await;
                Ok(false)
            }
        }
    }

    /// Errors: the reason why the cluster allows no write, with its remedy.
    pub(super) fn check_cluster(&self, image: &MetadataImage) -> Result<(), String> {
        let config = &self.monitor.sources.config;
        if config.registry.listener.is_none() {
            return Err(
                "The schema registry is off on this node: set ottla.registry.listener on all brokers"
                    .to_owned(),
            );
        }

        if let Some(broker) = image.cluster.brokers.values().find(|broker| !broker.is_ottla()) {
            return Err(format!("The registry is read-only while broker {} runs Apache Kafka", broker.id));
        }

        let Some(topic) = image.topics.by_name(SCHEMAS) else {
            let hold = &self.monitor.sources.budgets.service_hold;
            return hold
                .check_creation()
                .map_err(|reason| format!("The registry is read-only, because {reason}"));
        };
        if let Some(mirror) = image.configs.mirror_topics().get(SCHEMAS) {
            return Err(format!("The registry is read-only until the mirror {mirror} is promoted"));
        }

        let policy = EffectiveTopicConfig::of_topic(SCHEMAS, image, config).topic.cleanup_policy;
        let problem = if policy.delete || !policy.compact {
            Some(format!(
                "Retention would delete schemas: run `ottla topic alter {SCHEMAS} --set cleanup.policy=compact`."
            ))
        } else if topic.partitions.len() != 1 {
            Some(format!(
                "The topic {SCHEMAS} must have one partition: copy its first one to a new topic of that name."
            ))
        } else {
            None
        };
        self.shared.lock_report().topic_problem.clone_from(&problem);
        problem.map_or(Ok(()), Err)
    }

    /// Errors: an [`ApiError`] if Confluent's registry or Karapace is running, since they write without
    /// conditions.
    async fn check_other_registry(&self, client: &Client, image: &MetadataImage) -> anyhow::Result<()> {
        // Describing a group would create that topic.
        if image.topics.by_name(CONSUMER_OFFSETS).is_none() {
            return Ok(());
        }

        let id = &self.monitor.sources.config.registry.group_id;
        match client.admin().describe_group(id).await {
            Ok(group) if !group.members.is_empty() => Err(Code::NotPermitted
                .error(format!(
                    "The registry is read-only while another one runs: the group {id} has members"
                ))
                .into()),
            Err(error) if error.code() != Some(ErrorCode::GROUP_ID_NOT_FOUND) => Err(error.into()),
            _ => Ok(()),
        }
    }

    async fn create_topic(&self, client: &Client, image: &MetadataImage) -> anyhow::Result<()> {
        let mut topic = NewTopic::new(SCHEMAS).partitions(1);
        if self
            .monitor
            .sources
            .config_resolver
            .layers(image)
            .automatic_replication_factor_max(SCHEMAS)
            .is_none()
        {
            // Kafka's default of one replica would be too few.
            topic = topic.replication_factor(image.cluster.brokers.len().clamp(1, 3) as i16);
        }
        let topic =
            topic.config("cleanup.policy", "compact").config("unclean.leader.election.enable", "false");

        // A dedicated controller protects only a topic that has its own retention.
        let protected = topic
            .clone()
            .config(DELETE_PROTECTION, "true")
            .config("retention.bytes", "-1")
            .config("retention.ms", "-1");
        let mut result = client.admin().create_topic(&protected).await;

        // A controller of Apache Kafka does not know the protection. The diagnosis then reports its absence.
        if result.as_ref().is_err_and(|error| error.code() == Some(ErrorCode::INVALID_CONFIG)) {
            result = client.admin().create_topic(&topic).await;
        }
        match result {
            Err(error) if error.code() != Some(ErrorCode::TOPIC_ALREADY_EXISTS) => Err(error.into()),
            _ => Ok(()),
        }
    }

    /// Appends `records` on the condition that the topic ends where `snapshot` does. Returns `true` once they
    /// are replayed, or `false` if the condition has failed.
    async fn append(
        &self,
        client: &Client,
        topic_id: TopicId,
        snapshot: &Snapshot,
        records: &[Record],
    ) -> anyhow::Result<bool> {
        // The producer is taken, and put back only after a definite result. So an error or a timeout drops
        // it.
        let known = self.producer.lock().unwrap_or_else(PoisonError::into_inner).take();
        let mut producer = match known
            .filter(|producer| producer.topic_id == topic_id && producer.options.base_sequence < i32::MAX / 2)
        {
            Some(producer) => producer,
            None => new_producer(client, topic_id).await?,
        };

        let data = PartitionProduceData {
            index: 0,
            records: Some(self.encode(producer.options, snapshot, records)?.into()),
        };
        let topic =
            TopicProduceData { name: SCHEMAS.to_owned(), topic_id: topic_id.0, partition_data: vec![data] };
        let timeout_ms = CALL_TIMEOUT.as_millis() as i32;
        let request =
            ProduceRequest { transactional_id: None, acks: -1, timeout_ms, topic_data: vec![topic] };

        // A retry of the same batch reveals whether it was written. Deciding again would report a deletion
        // that has succeeded as failed.
        let is_written = loop {
            let current = leadership(&self.monitor.sources.image());
            let same_topic = current.filter(|current| current.topic_id == topic_id);
            let leader = same_topic.context("the topic was deleted")?.leader;

            let sending = async {
                if !client.cluster().brokers.contains_key(&leader) {
                    client.refresh(&[], AutoCreate::Forbidden).await?;
                }
                let connection = client.connection(leader).await?;
                ensure!(
                    connection.versions().range(ApiKey::OttlaQuery).is_some(),
                    "the leader would ignore the condition"
                );
                let partitions = connection
                    .send(&request)
                    .await?
                    .responses
                    .into_iter()
                    .flat_map(|topic| topic.partition_responses);
                partitions.into_iter().next().context("empty response")
            };
            let result = tokio::select! {
                result = sending => result,
                () = self.until_changed(current) => continue,
            };

            match result
                .map(|response| (ErrorCode(response.error_code), response.error_message.unwrap_or_default()))
            {
                Ok((ErrorCode::NONE, _)) => break true,
                Ok((ErrorCode::INVALID_RECORD, message)) if message.contains(EXPECTED_OFFSET) => break false,
                Ok((ErrorCode::MESSAGE_TOO_LARGE | ErrorCode::RECORD_LIST_TOO_LARGE, _)) => {
                    return Err(Code::TooLarge
                        .error(format!("The change exceeds max.message.bytes of the topic {SCHEMAS}"))
                        .into());
                }
                Ok((
                    code @ (ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER | ErrorCode::UNKNOWN_PRODUCER_ID),
                    _,
                )) => anyhow::bail!(code.name()),
                Ok((code, message)) if !code.is_retriable() => {
                    return Err(Code::Store
                        .error(format!("Cannot write to the topic {SCHEMAS}: {} {message}", code.name()))
                        .into());
                }
                _ => sleep(BACKOFF).await,
            }
        };

        if is_written {
            producer.options.base_sequence += records.len() as i32;
        }
        *self.producer.lock().unwrap_or_else(PoisonError::into_inner) = Some(producer);

        if is_written {
            self.snapshot_with(|later| later.end > snapshot.end || later.topic_id != Some(topic_id)).await;
        } else {
            sleep(CONFLICT_BACKOFF).await;
        }
        Ok(is_written)
    }

    /// Builds the batch of `records`. A header of its first record has the offset that it must get.
    fn encode(
        &self,
        mut options: BatchOptions,
        snapshot: &Snapshot,
        records: &[Record],
    ) -> anyhow::Result<Vec<u8>> {
        if records.len() > 1
            && records.iter().map(|record| record.key.len()).sum::<usize>() > COMPRESSED_SIZE_MIN
        {
            options.compression = Compression::Lz4;
        }

        let mut batch = BatchBuilder::new(options);
        let now = self.monitor.sources.host.now().wall;
        let offset = snapshot.end.to_string();
        for (index, Record { key, value, user }) in records.iter().enumerate() {
            let headers = [(EXPECTED_OFFSET, if index == 0 { &*offset } else { "" }), (USER_HEADER, user)];
            let headers = headers.into_iter().filter(|(_, value)| !value.is_empty());
            let headers: Vec<_> = headers
                .map(|(key, value)| RecordHeader { key: key.as_bytes(), value: Some(value.as_bytes()) })
                .collect();
            batch.append(now, Some(key), value.as_deref(), &headers)?;
        }
        Ok(batch.build())
    }
}

async fn new_producer(client: &Client, topic_id: TopicId) -> anyhow::Result<Producer> {
    let request = InitProducerIdRequest {
        transactional_id: None,
        transaction_timeout_ms: i32::MAX,
        ..Default::default()
    };
    let response = client.send_to_any(&request).await?;
    ottla_client::ApiError::check(response.error_code, None)?;

    let producer_id = ProducerId(response.producer_id);
    let producer_epoch = ProducerEpoch(response.producer_epoch);
    Ok(Producer {
        topic_id,
        options: BatchOptions { producer_id, producer_epoch, base_sequence: 0, ..BatchOptions::default() },
    })
}
