//! Admin operations on brokers and their log directories.

use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::describe_cluster_request::DescribeClusterRequest;
use ottla_protocol::messages::describe_cluster_response::{DescribeClusterBroker, DescribeClusterResponse};
use ottla_protocol::messages::describe_log_dirs_request::DescribeLogDirsRequest;
use ottla_protocol::messages::describe_log_dirs_response::DescribeLogDirsResult;
use ottla_protocol::messages::metadata_request::MetadataRequest;
use ottla_protocol::messages::unregister_broker_request::UnregisterBrokerRequest;
use ottla_protocol::messages::unregister_controller_request::UnregisterControllerRequest;
use ottla_protocol::types::{BrokerId, TopicPartition};

use super::Admin;
use crate::BoxFuture;
use crate::error::{ApiError, Error, RequestError};

/// The result of [`Admin::describe_cluster`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterDescription {
    /// The cluster id.
    pub cluster_id: String,
    /// A broker that accepts controller requests.
    pub controller: Option<BrokerId>,
    /// The brokers, by ascending id.
    pub brokers: Vec<BrokerDescription>,
}

/// One broker of a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BrokerDescription {
    /// `node.id`.
    pub id: BrokerId,
    /// The advertised host.
    pub host: String,
    /// The advertised port.
    pub port: i32,
    /// `broker.rack`, if set.
    pub rack: Option<String>,
    /// Whether the controller has fenced the broker.
    pub is_fenced: bool,
}

/// One log directory of a broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogDir {
    /// Path on the broker's machine.
    pub path: String,
    /// The error, if the directory is unusable.
    pub error: Option<ApiError>,
    /// Size of the file system in bytes, if reported.
    pub total_bytes: Option<i64>,
    /// Usable space of the file system in bytes, if reported.
    pub usable_bytes: Option<i64>,
    /// Whether the directory is cordoned and receives no new replicas (KIP-1066).
    pub is_cordoned: bool,
    /// The replicas in the directory.
    pub replicas: Vec<LogDirReplica>,
}

/// A replica in a log directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogDirReplica {
    /// The partition.
    pub partition: TopicPartition,
    /// Size of its segments in bytes.
    pub size_bytes: i64,
    /// Lag in offsets behind the high watermark or, for a future replica, behind the current log.
    pub offset_lag: i64,
    /// Whether this is a future replica, which is being copied from another directory.
    pub is_future: bool,
}

impl Admin {
    /// Returns the cluster id and the brokers, including fenced ones if the broker supports listing them.
    pub fn describe_cluster(&self) -> BoxFuture<'_, Result<ClusterDescription, Error>> {
        Box::pin(async move {
            let request = DescribeClusterRequest { include_fenced_brokers: true, ..Default::default() };
            let response = match self.client.send_to_any(&request).await {
                Err(Error::Request(RequestError::UnsupportedVersion { .. })) => {
                    self.describe_cluster_from_metadata().await?
                }
                result => result?,
            };

            ApiError::check(response.error_code, response.error_message)
                .map_err(|error| Error::api("describe the cluster", error))?;

            let mut brokers: Vec<BrokerDescription> = response
                .brokers
                .into_iter()
                .map(|broker| BrokerDescription {
                    id: BrokerId(broker.broker_id),
                    host: broker.host,
                    port: broker.port,
                    rack: broker.rack,
                    is_fenced: broker.is_fenced,
                })
                .collect();
            brokers.sort_by_key(|broker| broker.id);

            Ok(ClusterDescription {
                cluster_id: response.cluster_id,
                controller: Some(BrokerId(response.controller_id)).filter(|&id| id != BrokerId::NONE),
                brokers,
            })
        })
    }

    /// Builds a DescribeCluster response from Metadata, for brokers before Kafka 2.8, which lack that API
    /// (KIP-700).
    async fn describe_cluster_from_metadata(&self) -> Result<DescribeClusterResponse, Error> {
        let request = MetadataRequest { topics: Some(Vec::new()), ..Default::default() };
        let metadata = self.client.send_to_any(&request).await?;

        let brokers = metadata.brokers.into_iter().map(|broker| DescribeClusterBroker {
            broker_id: broker.node_id,
            host: broker.host,
            port: broker.port,
            rack: broker.rack,
            ..Default::default()
        });

        Ok(DescribeClusterResponse {
            cluster_id: metadata.cluster_id.unwrap_or_default(),
            controller_id: metadata.controller_id,
            brokers: brokers.collect(),
            ..Default::default()
        })
    }

    /// Unregisters a broker. An unknown id is not an error. A running broker registers again.
    pub fn unregister_broker(&self, id: BrokerId) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            let what = format!("unregister broker {id}");
            self.client
                .retry(&what, || async {
                    let response =
                        self.client.send_to_any(&UnregisterBrokerRequest { broker_id: id.0 }).await?;
                    match ApiError::check(response.error_code, response.error_message) {
                        Err(error) if error.code != ErrorCode::BROKER_ID_NOT_REGISTERED => {
                            Err(Error::api(&what, error))
                        }
                        _ => Ok(()),
                    }
                })
                .await
        })
    }

    /// Unregisters a controller, and returns `true` if it was registered. It does not remove a voter from the
    /// quorum. A running controller registers again.
    ///
    /// Errors: `UNSUPPORTED_VERSION` before `metadata.version` 4.4-IV2; `INVALID_REQUEST` for the active
    /// controller.
    pub fn unregister_controller(&self, id: BrokerId) -> BoxFuture<'_, Result<bool, Error>> {
        Box::pin(async move {
            let what = format!("unregister controller {id}");
            let request = UnregisterControllerRequest { controller_id: id.0 };
            self.client
                .retry(&what, || async {
                    let response = self.client.send_to_any(&request).await?;
                    match ApiError::check(response.error_code, response.error_message) {
                        Ok(()) => Ok(true),
                        Err(error) if error.code == ErrorCode::CONTROLLER_ID_NOT_REGISTERED => Ok(false),
                        Err(error) => Err(Error::api(&what, error)),
                    }
                })
                .await
        })
    }

    /// Returns the log directories of `broker` with all their replicas.
    pub fn describe_log_dirs(&self, broker: BrokerId) -> BoxFuture<'_, Result<Vec<LogDir>, Error>> {
        Box::pin(async move {
            let request = DescribeLogDirsRequest { topics: None };
            let response = self.client.send_to(broker, &request).await?;
            ApiError::check(response.error_code, None).map_err(|error| {
                Error::api(format!("describe the log directories of broker {broker}"), error)
            })?;
            Ok(response.results.into_iter().map(log_dir).collect())
        })
    }
}

fn log_dir(result: DescribeLogDirsResult) -> LogDir {
    let replicas = result.topics.iter().flat_map(|topic| {
        topic.partitions.iter().map(|partition| LogDirReplica {
            partition: TopicPartition::new(topic.name.as_str(), partition.partition_index),
            size_bytes: partition.partition_size,
            offset_lag: partition.offset_lag,
            is_future: partition.is_future_key,
        })
    });

    LogDir {
        replicas: replicas.collect(),
        path: result.log_dir,
        is_cordoned: result.is_cordoned,
        error: ApiError::check(result.error_code, None).err(),
        total_bytes: Some(result.total_bytes).filter(|&bytes| bytes >= 0),
        usable_bytes: Some(result.usable_bytes).filter(|&bytes| bytes >= 0),
    }
}
