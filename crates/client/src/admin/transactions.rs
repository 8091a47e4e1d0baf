//! Admin operations that list and describe transactions, and find and abort hanging ones.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use ottla_protocol::collect::CollectTree;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::describe_producers_request::{DescribeProducersRequest, TopicRequest};
use ottla_protocol::messages::describe_transactions_request::DescribeTransactionsRequest;
use ottla_protocol::messages::init_producer_id_request::InitProducerIdRequest;
use ottla_protocol::messages::list_transactions_request::ListTransactionsRequest;
use ottla_protocol::messages::write_txn_markers_request::{
    WritableTxnMarker, WritableTxnMarkerTopic, WriteTxnMarkersRequest,
};
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::{BrokerId, Offset, ProducerEpoch, ProducerId, TopicPartition};

use super::by_leader::{PartitionResults, by_topic, send_to_leaders};
use super::{Admin, EachResult};
use crate::BoxFuture;
use crate::client::AutoCreate;
use crate::error::{ApiError, Error};

/// A filter for [`Admin::list_transactions`]. The default matches all transactions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TransactionFilter {
    /// States to match (`Ongoing`, `PrepareCommit`, ...). Empty matches all.
    pub states: Vec<String>,
    /// Producer ids to match. Empty matches all.
    pub producer_ids: Vec<ProducerId>,
    /// Matches only transactions that started longer ago than this.
    pub longer_than: Option<Duration>,
    /// A regular expression that must match the whole transactional id.
    pub pattern: Option<String>,
}

/// A transactional id in a listing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TransactionListing {
    /// `transactional.id`.
    pub transactional_id: String,
    /// The transaction coordinator.
    pub coordinator: BrokerId,
    /// The current producer id.
    pub producer_id: ProducerId,
    /// `Ongoing`, `CompleteCommit`, ...
    pub state: String,
}

/// A transactional id with its last transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TransactionDescription {
    /// `transactional.id`.
    pub transactional_id: String,
    /// The transaction coordinator.
    pub coordinator: BrokerId,
    /// The current producer id.
    pub producer_id: ProducerId,
    /// The current producer epoch.
    pub producer_epoch: ProducerEpoch,
    /// `Ongoing`, `CompleteCommit`, ...
    pub state: String,
    /// The transaction timeout.
    pub timeout: Duration,
    /// Start time of the last transaction.
    pub started: Option<Timestamp>,
    /// The partitions in the transaction that have not received a transaction marker yet.
    pub partitions: Vec<TopicPartition>,
}

/// The state of one producer in one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProducerState {
    /// The producer id.
    pub producer_id: ProducerId,
    /// The latest producer epoch.
    pub producer_epoch: ProducerEpoch,
    /// Sequence number of the producer's last record.
    pub last_sequence: i32,
    /// Timestamp of the producer's last batch.
    pub last_timestamp: Timestamp,
    /// Coordinator epoch of the producer's last transaction marker in this partition.
    pub coordinator_epoch: Option<i32>,
    /// First offset of the producer's open transaction.
    pub transaction_start: Option<Offset>,
}

/// A transaction that is open in a partition but unknown to its coordinator, and so will never complete.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HangingTransaction {
    /// The partition in which the transaction is open.
    pub partition: TopicPartition,
    /// The producer that started the transaction.
    pub producer: ProducerState,
    /// First offset of the transaction.
    pub start_offset: Offset,
}

impl Admin {
    /// Lists the matching transactional ids of all brokers, sorted by id.
    pub fn list_transactions<'a>(
        &'a self,
        filter: &'a TransactionFilter,
    ) -> BoxFuture<'a, Result<Vec<TransactionListing>, Error>> {
        Box::pin(async move {
            let cluster = self.client.refresh(&[], AutoCreate::Forbidden).await?;
            let mut listed = Vec::new();
            for &broker in cluster.brokers.keys() {
                listed.extend(self.list_transactions_of(broker, filter).await?);
            }
            listed.sort_by(|a, b| a.transactional_id.cmp(&b.transactional_id));
            Ok(listed)
        })
    }

    /// Lists the matching transactional ids that `broker` coordinates.
    pub fn list_transactions_of<'a>(
        &'a self,
        broker: BrokerId,
        filter: &'a TransactionFilter,
    ) -> BoxFuture<'a, Result<Vec<TransactionListing>, Error>> {
        Box::pin(async move {
            let request = ListTransactionsRequest {
                state_filters: filter.states.clone(),
                producer_id_filters: filter.producer_ids.iter().map(|id| id.0).collect(),
                duration_filter: filter.longer_than.map_or(-1, |age| millis(age).0),
                transactional_id_pattern: filter.pattern.clone(),
            };
            // Older versions would silently drop a filter: the duration needs version 1, and the pattern
            // version 2.
            let min = if filter.pattern.is_some() { 2 } else { i16::from(filter.longer_than.is_some()) };

            let what = format!("list the transactions of broker {broker}");
            let response = self.client.retry(&what, || async {
                let connection = self.client.connection(broker).await?;
                let version = connection.versions().pick_within::<ListTransactionsRequest>(min, i16::MAX)?;
                let timeout = connection.options().request_timeout;
                let response = connection.enqueue(&request, version, timeout).await?.response().await?;
                ApiError::check(response.error_code, None).map_err(|error| Error::api(&what, error))?;
                Ok(response)
            });

            let listed = response.await?.transaction_states.into_iter().map(|state| TransactionListing {
                transactional_id: state.transactional_id,
                coordinator: broker,
                producer_id: ProducerId(state.producer_id),
                state: state.transaction_state,
            });
            Ok(listed.collect())
        })
    }

    /// Describes a transactional id and its last transaction.
    ///
    /// Errors: [`Error::Api`] with `TRANSACTIONAL_ID_NOT_FOUND` if the id is unknown.
    pub fn describe_transaction<'a>(
        &'a self,
        transactional_id: &'a str,
    ) -> BoxFuture<'a, Result<TransactionDescription, Error>> {
        Box::pin(async move {
            let what = || format!("describe transactional id `{transactional_id}`");
            let retried = what();
            let described = self.client.retry(&retried, || async {
                let coordinator = self.client.transaction_coordinator(transactional_id).await?;
                let request =
                    DescribeTransactionsRequest { transactional_ids: vec![transactional_id.to_owned()] };
                let response = self.client.send_to(coordinator, &request).await?;
                let state = response.transaction_states.into_iter().next().ok_or(Error::MissingResult)?;
                ApiError::check(state.error_code, None).map_err(|error| Error::api(what(), error))?;
                Ok((coordinator, state))
            });
            let (coordinator, state) = described.await?;

            let partitions = state.topics.iter().flat_map(|topic| {
                topic.partitions.iter().map(|&index| TopicPartition::new(topic.topic.as_str(), index))
            });
            Ok(TransactionDescription {
                partitions: partitions.collect(),
                coordinator,
                producer_id: ProducerId(state.producer_id),
                producer_epoch: ProducerEpoch(state.producer_epoch),
                timeout: Duration::from_millis(u64::try_from(state.transaction_timeout_ms).unwrap_or(0)),
                started: Some(Timestamp(state.transaction_start_time_ms)).filter(|at| *at >= Timestamp(0)),
                state: state.transaction_state,
                transactional_id: state.transactional_id,
            })
        })
    }

    /// Returns the producer states of each partition.
    pub fn describe_producers<'a>(
        &'a self,
        partitions: &'a [TopicPartition],
    ) -> BoxFuture<'a, EachResult<TopicPartition, Vec<ProducerState>>> {
        Box::pin(async move {
            let items: Vec<_> = partitions.iter().map(|partition| (partition.clone(), ())).collect();
            send_to_leaders(&self.client, "describe the producers", &items, |leader, items| async move {
                self.describe_producers_at(leader, &items).await
            })
            .await
        })
    }

    async fn describe_producers_at(
        &self,
        leader: BrokerId,
        items: &[(TopicPartition, ())],
    ) -> Result<PartitionResults<Vec<ProducerState>>, Error> {
        let topics = by_topic(items).into_iter().map(|(topic, partitions)| TopicRequest {
            name: topic.to_string(),
            partition_indexes: partitions.into_iter().map(|(index, _)| index).collect(),
        });
        let request = DescribeProducersRequest { topics: topics.collect() };
        let response = self.client.send_to(leader, &request).await?;

        let mut results = PartitionResults::new();
        for topic in response.topics {
            for partition in topic.partitions {
                let checked = ApiError::check(partition.error_code, partition.error_message);
                let states = partition.active_producers.into_iter().map(|state| ProducerState {
                    producer_id: ProducerId(state.producer_id),
                    producer_epoch: ProducerEpoch(i16::try_from(state.producer_epoch).unwrap_or(-1)),
                    last_sequence: state.last_sequence,
                    last_timestamp: Timestamp(state.last_timestamp),
                    coordinator_epoch: Some(state.coordinator_epoch).filter(|epoch| *epoch >= 0),
                    transaction_start: Some(Offset(state.current_txn_start_offset))
                        .filter(|offset| *offset >= Offset::ZERO),
                });
                let key = TopicPartition::new(topic.name.as_str(), partition.partition_index);
                results.insert(key, checked.map(|()| states.collect()));
            }
        }
        Ok(results)
    }

    /// Finds open transactions in `partitions` whose last record is older than `older_than` and that no
    /// coordinator knows. `older_than` must be at least `transaction.max.timeout.ms`, or an active
    /// transaction may be reported as hanging.
    ///
    /// Errors: a request to a broker failed.
    pub fn find_hanging_transactions<'a>(
        &'a self,
        partitions: &'a [TopicPartition],
        older_than: Duration,
    ) -> BoxFuture<'a, Result<Vec<HangingTransaction>, Error>> {
        Box::pin(async move {
            let now = millis(SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default());
            let limit = Timestamp(now.0.saturating_sub(millis(older_than).0));

            // The candidates are the open transactions whose producer has not written since `limit`.
            let mut open = Vec::new();
            for (partition, producers) in self.describe_producers(partitions).await {
                for producer in producers? {
                    if let Some(start_offset) = producer.transaction_start
                        && producer.last_timestamp <= limit
                    {
                        open.push(HangingTransaction {
                            partition: partition.clone(),
                            producer,
                            start_offset,
                        });
                    }
                }
            }
            if open.is_empty() {
                return Ok(open);
            }

            // A transaction that its coordinator knows in this partition will get its marker, so it does not
            // hang.
            let known = self
                .known_partitions(
                    open.iter().map(|transaction| transaction.producer.producer_id).collect_set(),
                )
                .await?;
            open.retain(|transaction| {
                let partitions = known.get(&transaction.producer.producer_id);
                !partitions.is_some_and(|partitions| partitions.contains(&transaction.partition))
            });
            Ok(open)
        })
    }

    /// Returns `true` if no coordinator knows the open transaction of `producer` in `partition`, whatever its
    /// age. The coordinators list only the transactional ids that the client may describe.
    ///
    /// Errors: a request to a broker failed.
    pub fn is_hanging<'a>(
        &'a self,
        partition: &'a TopicPartition,
        producer: &'a ProducerState,
    ) -> BoxFuture<'a, Result<bool, Error>> {
        Box::pin(async move {
            let known = self.known_partitions([producer.producer_id].into()).await?;
            Ok(!known.get(&producer.producer_id).is_some_and(|partitions| partitions.contains(partition)))
        })
    }

    /// Returns, by producer id, the partitions of the transactions that the coordinators know.
    async fn known_partitions(
        &self,
        producer_ids: BTreeSet<ProducerId>,
    ) -> Result<BTreeMap<ProducerId, BTreeSet<TopicPartition>>, Error> {
        let filter =
            TransactionFilter { producer_ids: producer_ids.into_iter().collect(), ..Default::default() };
        let mut known = BTreeMap::<ProducerId, BTreeSet<TopicPartition>>::new();
        for listed in self.list_transactions(&filter).await? {
            match self.describe_transaction(&listed.transactional_id).await {
                Ok(described) => {
                    known.entry(described.producer_id).or_default().extend(described.partitions);
                }
                // The transactional id was removed after it was listed.
                Err(error) if error.code() == Some(ErrorCode::TRANSACTIONAL_ID_NOT_FOUND) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(known)
    }

    /// Returns the producer of the open transaction that starts at `start_offset` in `partition`.
    ///
    /// Errors: [`Error::Api`] with `INVALID_TXN_STATE` if no open transaction starts at that offset.
    pub fn find_open_transaction<'a>(
        &'a self,
        partition: &'a TopicPartition,
        start_offset: Offset,
    ) -> BoxFuture<'a, Result<ProducerState, Error>> {
        Box::pin(async move {
            let mut described = self.describe_producers(std::slice::from_ref(partition)).await;
            let (_, producers) = described.pop().ok_or(Error::MissingResult)?;
            let producer =
                producers?.into_iter().find(|producer| producer.transaction_start == Some(start_offset));
            producer.ok_or_else(|| {
                let what = format!("find the transaction on {partition} since offset {start_offset}");
                let message = Some("no open transaction starts at this offset".to_owned());
                Error::api(what, ApiError { code: ErrorCode::INVALID_TXN_STATE, message })
            })
        })
    }

    /// Fences the producer of a transactional id. The coordinator aborts its open transaction in all
    /// partitions, or completes one whose commit has begun. Source: Kafka `Admin.forceTerminateTransaction`.
    ///
    /// Errors: those of [`Admin::describe_transaction`].
    pub fn terminate_transaction<'a>(
        &'a self,
        transactional_id: &'a str,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            // Describe the id first, because InitProducerId would create one that is unknown. The request
            // then repeats the id's transaction timeout.
            let timeout = self.describe_transaction(transactional_id).await?.timeout;
            let request = InitProducerIdRequest {
                transactional_id: Some(transactional_id.to_owned()),
                transaction_timeout_ms: i32::try_from(timeout.as_millis()).unwrap_or(i32::MAX),
                ..Default::default()
            };

            let what = format!("terminate the transaction of `{transactional_id}`");
            let fenced = self.client.retry(&what, || async {
                let coordinator = self.client.transaction_coordinator(transactional_id).await?;
                let response = self.client.send_to(coordinator, &request).await?;
                ApiError::check(response.error_code, None).map_err(|error| Error::api(what.clone(), error))
            });
            fenced.await
        })
    }

    /// Aborts the hanging transaction that starts at `start_offset` in `partition`. The marker is written
    /// only to this partition, even if the transaction spans others.
    ///
    /// Errors: those of [`Admin::find_open_transaction`].
    pub fn abort_transaction<'a>(
        &'a self,
        partition: &'a TopicPartition,
        start_offset: Offset,
    ) -> BoxFuture<'a, Result<ProducerState, Error>> {
        Box::pin(async move {
            let producer = self.find_open_transaction(partition, start_offset).await?;

            // The client writes the abort marker itself, in place of the coordinator. It uses the epochs that
            // the partition has stored for the producer.
            let marker = WritableTxnMarker {
                producer_id: producer.producer_id.0,
                producer_epoch: producer.producer_epoch.0,
                transaction_result: false,
                topics: vec![WritableTxnMarkerTopic {
                    name: partition.topic.to_string(),
                    partition_indexes: vec![partition.partition],
                }],
                coordinator_epoch: producer.coordinator_epoch.unwrap_or(0),
                transaction_version: 0,
            };
            let request = WriteTxnMarkersRequest { markers: vec![marker] };

            let items = [(partition.clone(), ())];
            let aborted = send_to_leaders(&self.client, "abort a transaction", &items, |leader, items| {
                let request = &request;
                async move {
                    let response = self.client.send_to(leader, request).await?;
                    let topics = response.markers.into_iter().flat_map(|marker| marker.topics);
                    let mut partitions = topics.flat_map(|topic| topic.partitions);
                    let result = partitions.next().ok_or(Error::MissingResult)?;
                    let checked = ApiError::check(result.error_code, None);
                    Ok(items.into_iter().map(|(partition, ())| (partition, checked.clone())).collect_map())
                }
            });
            aborted.await.pop().ok_or(Error::MissingResult)?.1?;
            Ok(producer)
        })
    }
}

fn millis(duration: Duration) -> Timestamp {
    Timestamp(i64::try_from(duration.as_millis()).unwrap_or(i64::MAX))
}
