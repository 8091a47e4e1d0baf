//! Admin operations that create, list, describe and delete topics, and add partitions.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_protocol::messages::create_partitions_request::{
    CreatePartitionsAssignment, CreatePartitionsRequest, CreatePartitionsTopic,
};
use ottla_protocol::messages::create_topics_request::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig, CreateTopicsRequest,
};
use ottla_protocol::messages::create_topics_response::CreatableTopicResult;
use ottla_protocol::messages::delete_topics_request::{DeleteTopicState, DeleteTopicsRequest};
use ottla_protocol::types::{BrokerId, TopicId};

use super::{Admin, EachResult};
use crate::BoxFuture;
use crate::client::AutoCreate;
use crate::cluster::Topic;
use crate::error::{ApiError, Error};

/// A topic to create. Unset fields use the broker defaults (`num.partitions`, `default.replication.factor`).
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use = "the topic is not created yet"]
pub struct NewTopic {
    name: String,
    partitions: i32,
    replication_factor: i16,
    assignments: BTreeMap<i32, Vec<BrokerId>>,
    configs: BTreeMap<String, String>,
}

impl NewTopic {
    /// Creates the specification of a topic named `name`.
    pub fn new(name: impl Into<String>) -> Self {
        Self {
            name: name.into(),
            partitions: -1,
            replication_factor: -1,
            assignments: BTreeMap::new(),
            configs: BTreeMap::new(),
        }
    }

    /// Sets the number of partitions.
    pub fn partitions(mut self, count: i32) -> Self {
        self.partitions = count;
        self
    }

    /// Sets the replication factor.
    pub fn replication_factor(mut self, factor: i16) -> Self {
        self.replication_factor = factor;
        self
    }

    /// Assigns the replicas of one partition, with the preferred leader first. If this is used, every
    /// partition needs an assignment, and the partition count and replication factor must stay unset.
    pub fn assign(mut self, partition: i32, brokers: impl IntoIterator<Item = BrokerId>) -> Self {
        self.assignments.insert(partition, brokers.into_iter().collect());
        self
    }

    /// Sets a topic config such as `retention.ms`.
    pub fn config(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.configs.insert(name.into(), value.into());
        self
    }

    fn to_request(&self) -> CreatableTopic {
        let assignment = |(&partition_index, brokers): (&i32, &Vec<BrokerId>)| CreatableReplicaAssignment {
            partition_index,
            broker_ids: brokers.iter().map(|broker| broker.0).collect(),
        };
        let config = |(name, value): (&String, &String)| CreatableTopicConfig {
            name: name.clone(),
            value: Some(value.clone()),
        };
        CreatableTopic {
            name: self.name.clone(),
            num_partitions: self.partitions,
            replication_factor: self.replication_factor,
            assignments: self.assignments.iter().map(assignment).collect(),
            configs: self.configs.iter().map(config).collect(),
        }
    }
}

/// A topic that was created or validated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CreatedTopic {
    /// The topic id. Zero from brokers older than Kafka 2.8, and if the topic was only validated.
    pub id: TopicId,
    /// Number of partitions, if reported.
    pub partitions: Option<i32>,
    /// The replication factor, if reported.
    pub replication_factor: Option<i16>,
}

impl Admin {
    /// Creates a topic.
    ///
    /// Errors: [`Error::Api`], for example with `TOPIC_ALREADY_EXISTS` or `INVALID_PARTITIONS`.
    pub async fn create_topic(&self, topic: &NewTopic) -> Result<CreatedTopic, Error> {
        only(self.create_topics(std::slice::from_ref(topic)).await?)
    }

    /// Creates several topics. Each succeeds or fails independently.
    pub async fn create_topics(
        &self,
        topics: &[NewTopic],
    ) -> Result<EachResult<String, CreatedTopic>, Error> {
        self.create(topics, false).await
    }

    /// Returns the results that [`Admin::create_topics`] would return, without creating anything.
    pub async fn validate_topics(
        &self,
        topics: &[NewTopic],
    ) -> Result<EachResult<String, CreatedTopic>, Error> {
        self.create(topics, true).await
    }

    async fn create(
        &self,
        topics: &[NewTopic],
        validate_only: bool,
    ) -> Result<EachResult<String, CreatedTopic>, Error> {
        let mut all = Vec::new();
        // Ottla creates at most 1,000 topics in one request of a restricted user.
        for topics in topics.chunks(1_000) {
            let topics = topics.iter().map(NewTopic::to_request).collect();
            let request = CreateTopicsRequest { topics, timeout_ms: self.timeout_ms(), validate_only };
            let attempt = || async {
                let response = self.client.send_to_any(&request).await?;
                let results = response.topics.into_iter().map(|topic| (topic.name.clone(), created(topic)));
                fail_if_all_retriable(results.collect())
            };
            all.extend(self.client.retry("create topics", attempt).await?);
        }
        Ok(all)
    }

    /// Lists all topics, including internal ones, sorted by name.
    pub async fn list_topics(&self) -> Result<Vec<Arc<Topic>>, Error> {
        let cluster = self.client.refresh_all().await?;
        Ok(cluster.topics.values().cloned().collect())
    }

    /// Returns freshly fetched metadata for the named topics.
    pub fn describe_topics<'a>(
        &'a self,
        names: &'a [&'a str],
    ) -> BoxFuture<'a, Result<EachResult<String, Arc<Topic>>, Error>> {
        Box::pin(async move {
            let mut described = Vec::with_capacity(names.len());
            self.client.refresh(names, AutoCreate::Forbidden).await?;
            for &name in names {
                described.push((name.to_owned(), self.client.topic(name).await));
            }
            Ok(described)
        })
    }

    /// Increases the partition count of `topic` to `total`. Keys may map to different partitions afterwards.
    pub async fn create_partitions(&self, topic: &str, total: i32) -> Result<(), Error> {
        self.grow(topic, total, None, false).await
    }

    /// Like [`Admin::create_partitions`], optionally with the ids of the brokers of each new partition.
    pub async fn create_assigned_partitions(
        &self,
        topic: &str,
        total: i32,
        replicas: Option<Vec<Vec<i32>>>,
    ) -> Result<(), Error> {
        self.grow(topic, total, replicas, false).await
    }

    /// Returns the result that [`Admin::create_partitions`] would return, without creating anything.
    pub async fn validate_partitions(&self, topic: &str, total: i32) -> Result<(), Error> {
        self.grow(topic, total, None, true).await
    }

    async fn grow(
        &self,
        topic: &str,
        total: i32,
        replicas: Option<Vec<Vec<i32>>>,
        validate_only: bool,
    ) -> Result<(), Error> {
        let assignments = replicas
            .map(|all| all.into_iter().map(|broker_ids| CreatePartitionsAssignment { broker_ids }).collect());
        let request = CreatePartitionsRequest {
            topics: vec![CreatePartitionsTopic { name: topic.to_owned(), count: total, assignments }],
            timeout_ms: self.timeout_ms(),
            validate_only,
        };

        self.client
            .retry("create partitions", || async {
                let response = self.client.send_to_any(&request).await?;
                response.results.into_iter().try_for_each(|result| {
                    let what = format!("increase the partition count of topic `{topic}` to {total}");
                    ApiError::check(result.error_code, result.error_message)
                        .map_err(|error| Error::api(what, error))
                })
            })
            .await
    }

    /// Deletes topics with all their records.
    pub fn delete_topics<'a>(
        &'a self,
        names: &'a [&'a str],
    ) -> BoxFuture<'a, Result<EachResult<String, ()>, Error>> {
        Box::pin(async move {
            let state = |&name: &&str| DeleteTopicState { name: Some(name.to_owned()), ..Default::default() };
            let request = DeleteTopicsRequest {
                // Version 6 reads `topics`, and older versions read `topic_names`.
                topics: names.iter().map(state).collect(),
                topic_names: names.iter().map(|&name| name.to_owned()).collect(),
                timeout_ms: self.timeout_ms(),
            };

            self.client
                .retry("delete topics", || async {
                    let response = self.client.send_to_any(&request).await?;
                    let results = response.responses.into_iter().map(|result| {
                        let name = result.name.unwrap_or_default();
                        let what = format!("delete topic `{name}`");
                        let outcome = ApiError::check(result.error_code, result.error_message)
                            .map_err(|error| Error::api(what, error));
                        (name, outcome)
                    });
                    fail_if_all_retriable(results.collect())
                })
                .await
        })
    }
}

fn created(topic: CreatableTopicResult) -> Result<CreatedTopic, Error> {
    let what = format!("create topic `{}`", topic.name);
    ApiError::check(topic.error_code, topic.error_message).map_err(|error| Error::api(what, error))?;
    Ok(CreatedTopic {
        id: TopicId(topic.topic_id),
        partitions: Some(topic.num_partitions).filter(|&count| count >= 0),
        replication_factor: Some(topic.replication_factor).filter(|&factor| factor >= 0),
    })
}

/// Returns the first error if every item failed with a retriable error, so that the call is retried.
/// Otherwise returns `results`. An unknown topic counts as a final result, although its code is retriable.
fn fail_if_all_retriable<V>(results: EachResult<String, V>) -> Result<EachResult<String, V>, Error> {
    let is_retriable = |result: &Result<V, Error>| {
        result.as_ref().is_err_and(|error| {
            error.code() != Some(ottla_protocol::error::ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)
                && error.is_retriable()
        })
    };

    if results.is_empty() || !results.iter().all(|(_, result)| is_retriable(result)) {
        return Ok(results);
    }
    match results.into_iter().next() {
        Some((_, Err(error))) => Err(error),
        _ => Ok(Vec::new()),
    }
}

/// Unwraps the result of a batch operation with a single item.
pub(super) fn only<K, V>(results: EachResult<K, V>) -> Result<V, Error> {
    results.into_iter().next().map_or(Err(Error::MissingResult), |(_, result)| result)
}
