//! The state of the metadata quorum, from its leader. No other node knows which voters keep up.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::Context;
use ottla_client::{Address, Connection, ConnectionOptions};
use ottla_metadata::image::MetadataImage;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::describe_quorum_request::{DescribeQuorumRequest, PartitionData, TopicData};
use ottla_protocol::types::{BrokerId, Offset};

use crate::sources::Sources;

/// Maximum time to wait for the active controller.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum time to wait until this node has applied what the controller has committed.
const CATCH_UP_TIMEOUT: Duration = Duration::from_millis(700);

/// The quorum, as its leader reports it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuorumState {
    /// The voters.
    pub voters: Vec<BrokerId>,
    /// The voters and observers that were caught up within `controller.quorum.fetch.timeout.ms`. Brokers are
    /// observers or voters, so a frozen one is missing here long before it is fenced.
    pub caught_up: BTreeSet<BrokerId>,
    /// The end of the committed metadata.
    pub high_watermark: Offset,
    /// The end of the metadata that this node had applied before the request. It is ahead of the image if
    /// the last records changed nothing, as after an election or a change of the voters.
    pub applied: Offset,
}

impl QuorumState {
    /// Returns the number of committed records that `image` lacks.
    pub fn lag_of(&self, image: &MetadataImage) -> i64 {
        let applied = self.applied.max(image.provenance.last_contained_offset.next());
        self.high_watermark.0.saturating_sub(applied.0).max(0)
    }
}

/// Returns a future that sends DescribeQuorum to the active controller, and then waits briefly until this
/// node's image has reached the high watermark.
///
/// Errors: a message, if there is no active controller or it does not respond.
pub fn describe_quorum(sources: &Sources) -> impl Future<Output = Result<QuorumState, String>> + use<> {
    let (quorum, image, config) = (sources.node_status().quorum, sources.image(), &sources.config);
    // A single node has no thread for a controller listener, and needs no request.
    let is_alone = quorum.voters.iter().map(|voter| voter.id).eq([config.node.id])
        && image.cluster.brokers.keys().all(|id| *id == config.node.id);
    let applied = quorum.high_watermark.unwrap_or(Offset::ZERO);
    let alone = is_alone.then(|| QuorumState {
        voters: vec![config.node.id],
        caught_up: BTreeSet::from([config.node.id]),
        high_watermark: image.provenance.last_contained_offset.next(),
        applied,
    });
    let target = quorum.leader.map(|id| (id, controller_address(sources, &image, id)));
    let lag_ms_max = i64::from(config.quorum.fetch_timeout_ms);
    let mut images = sources.images.clone();
    async move {
        if let Some(state) = alone {
            return Ok(state);
        }
        let (id, address) = target.ok_or("the quorum has no leader")?;
        let (address, options) = address.ok_or_else(|| format!("controller {id} has not registered yet"))?;
        let state = match tokio::time::timeout(REQUEST_TIMEOUT, request(&address, options, lag_ms_max)).await
        {
            Ok(Ok(state)) => QuorumState { applied, ..state },
            Ok(Err(error)) => {
                // The error names addresses, and the probe needs no login.
                tracing::debug!(%address, error = format!("{error:#}"), "failed to describe the quorum");
                return Err(format!("controller {id} is unreachable or no longer active"));
            }
            Err(_) => return Err(format!("controller {id} did not respond within {REQUEST_TIMEOUT:?}")),
        };
        // The caller reports an image that is still behind.
        let _ = tokio::time::timeout(CATCH_UP_TIMEOUT, images.wait_for(|it| state.lag_of(it) == 0)).await;
        Ok(state)
    }
}

fn controller_address(
    sources: &Sources,
    image: &MetadataImage,
    id: BrokerId,
) -> Option<(Address, ConnectionOptions)> {
    let listener = sources.config.node.controller_listener_names.first()?;
    let configured = sources.config.quorum.voters.iter().find(|voter| voter.id == id);
    let address = configured.map(|voter| Address::new(&*voter.host, voter.port)).or_else(|| {
        let endpoints = &image.cluster.controllers.get(&id)?.endpoints;
        let endpoint = endpoints.iter().find(|endpoint| endpoint.listener == *listener)?;
        Some(Address::new(&*endpoint.host, endpoint.port))
    })?;
    Some((address, sources.host.connection_options(listener)))
}

async fn request(
    address: &Address,
    options: ConnectionOptions,
    lag_ms_max: i64,
) -> anyhow::Result<QuorumState> {
    let partitions = vec![PartitionData { partition_index: 0 }];
    let topics = vec![TopicData { topic_name: "__cluster_metadata".into(), partitions }];
    let response =
        Connection::connect(address, options).await?.send(&DescribeQuorumRequest { topics }).await?;
    let partition = response.topics.iter().flat_map(|topic| &topic.partitions).next();
    let partition = partition.with_context(|| ErrorCode(response.error_code).to_string())?;
    anyhow::ensure!(partition.error_code == 0, "{}", ErrorCode(partition.error_code));
    anyhow::ensure!(partition.high_watermark >= 0, "the leader has not committed a record in its epoch");
    // The leader reports itself as caught up at its current time, so this node's clock does not matter.
    let replicas = || partition.current_voters.iter().chain(&partition.observers);
    let now = replicas().map(|it| it.last_caught_up_timestamp).max().unwrap_or(0);
    let caught_up = replicas().filter(|it| it.last_caught_up_timestamp >= now.saturating_sub(lag_ms_max));
    Ok(QuorumState {
        voters: partition.current_voters.iter().map(|it| BrokerId(it.replica_id)).collect(),
        caught_up: caught_up.map(|it| BrokerId(it.replica_id)).collect(),
        high_watermark: Offset(partition.high_watermark),
        applied: Offset::ZERO,
    })
}
