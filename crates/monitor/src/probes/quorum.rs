//! The state of the metadata quorum, from its leader. No other node knows which voters keep up.

use std::time::Duration;

use ottla_broker::node::status::{NodeState, QuorumRole};
use ottla_client::{Address, Connection, ConnectionOptions, QuorumDescription};
use ottla_metadata::authorizer::AclOperation;
use ottla_metadata::image::MetadataImage;
use ottla_protocol::collect::CollectTree;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::types::{BrokerId, Offset};
use ottla_reports::format::{duration, plural};
use ottla_reports::health::{Quorum, QuorumStatus, ReplicaState};
use ottla_reports::report::{ControlPlaneReport, Reason};

use crate::sources::Sources;
use crate::viewer::Viewer;

/// Maximum time to wait for the active controller.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum time to wait until this node has applied what the controller has committed.
const CATCH_UP_TIMEOUT: Duration = Duration::from_millis(700);

/// The quorum, as its leader reports it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuorumState {
    /// The voters, and the state of all replicas.
    pub quorum: Quorum,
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

    /// Returns a reason not to rely on `image`, if it lacks committed records.
    pub(super) fn staleness(&self, image: &MetadataImage) -> Option<Reason> {
        let lag = self.lag_of(image);
        if lag == 0 {
            return None;
        }

        Some(Reason::new(
            "stale_metadata",
            format!("this node's metadata is {} behind", plural(lag, "record")),
        ))
    }
}

/// Returns a future that sends DescribeQuorum to the active controller, and then waits briefly until this
/// node's image has reached the high watermark.
///
/// Errors: a message, if there is no active controller or it does not respond.
pub fn describe_quorum(sources: &Sources) -> impl Future<Output = Result<QuorumState, String>> + use<> {
    let quorum = sources.node_status().quorum;
    let image = sources.image();
    let config = &sources.config;

    // A single node has no thread for a controller listener, and needs no request.
    let is_alone = quorum.voters.iter().map(|voter| voter.id).eq([config.node.id])
        && image.cluster.brokers.keys().all(|id| *id == config.node.id);
    let applied = quorum.high_watermark.unwrap_or(Offset::ZERO);
    let alone = is_alone.then(|| QuorumState {
        quorum: Quorum {
            voters: vec![config.node.id],
            status: QuorumStatus::Described([(config.node.id, ReplicaState::Up)].into()),
        },
        high_watermark: image.provenance.last_contained_offset.next(),
        applied,
    });

    // The future must not borrow `sources`, so all that it needs is copied first.
    let target = quorum.leader.map(|id| (id, controller_address(sources, &image, id)));
    let fetch_timeout = Duration::from_millis(config.quorum.fetch_timeout_ms.unsigned_abs().into());
    let mut images = sources.images.clone();
    async move {
        if let Some(state) = alone {
            return Ok(state);
        }

        let (id, address) = target.ok_or("the quorum has no leader")?;
        let (address, options) = address.ok_or_else(|| format!("controller {id} has not registered yet"))?;
        let state =
            match tokio::time::timeout(REQUEST_TIMEOUT, request(&address, options, fetch_timeout)).await {
                Ok(Ok(state)) => QuorumState { applied, ..state },
                Ok(Err(error)) => {
                    // The error names addresses, and the probe needs no login.
                    tracing::debug!(%address, error = format!("{error:#}"), "failed to describe the quorum");
                    return Err(format!("controller {id} is unreachable or no longer active"));
                }
                Err(_) => return Err(format!("controller {id} did not respond within {REQUEST_TIMEOUT:?}")),
            };

        // The caller reports an image that is still behind.
        let _ =
            tokio::time::timeout(CATCH_UP_TIMEOUT, images.wait_for(|image| state.lag_of(image) == 0)).await;
        Ok(state)
    }
}

/// Returns the reason why this node's metadata may be out of date, as a lowercase clause. The contact with
/// the quorum's leader shows that seconds before the session expires. O(voters).
pub(crate) fn staleness(sources: &Sources) -> Option<String> {
    let status = sources.node_status();
    let now = sources.host.now().mono;

    // The probes report the other states, in which a node is expected to lack a leader at times.
    if !matches!(status.state, NodeState::Running | NodeState::Fenced) {
        return None;
    }

    let fetch_timeout = Duration::from_millis(sources.config.quorum.fetch_timeout_ms.unsigned_abs().into());
    let silence = status.quorum.leader_contact_at.map(|at| now.since(at));
    let id = sources.config.node.id;
    match (status.quorum.role, silence) {
        (QuorumRole::Leader, _) | (QuorumRole::Follower | QuorumRole::Observer, None) => None,
        (_, None) => Some(format!("node {id} has no contact with an active controller")),
        (_, Some(silence)) => (silence > fetch_timeout).then(|| {
            let silence = duration(silence.as_secs_f64());
            format!("node {id} has had no contact with an active controller for {silence}")
        }),
    }
}

/// Returns this node's view of the quorum. Errors: `CLUSTER_AUTHORIZATION_FAILED`.
pub(crate) fn control_plane_report(
    sources: &Sources,
    viewer: &Viewer<'_>,
) -> Result<ControlPlaneReport, ErrorCode> {
    viewer.check_cluster(AclOperation::Describe)?;
    let quorum = sources.node_status().quorum;
    let image = &viewer.image;
    let voters = quorum.voters.iter().map(|voter| voter.id);
    let address =
        |id: BrokerId| (id.0, controller_address(sources, image, id).map(|(address, _)| address.to_string()));
    Ok(ControlPlaneReport {
        role: quorum.role.name().to_owned(),
        leader: quorum.leader.map(|id| id.0),
        epoch: quorum.epoch.0,
        high_watermark: quorum.high_watermark.map(|offset| offset.0),
        log_end_offset: quorum.log_end_offset.0,
        voters: voters.clone().map(|id| id.0).collect(),
        controllers: voters.chain(image.cluster.controllers.keys().copied()).map(address).collect_map(),
        staleness: staleness(sources),
    })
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
    fetch_timeout: Duration,
) -> anyhow::Result<QuorumState> {
    let response = Connection::connect(address, options).await?.send(&QuorumDescription::request()).await?;
    let description = QuorumDescription::from_response(response)?;
    let high_watermark = description.high_watermark;
    anyhow::ensure!(high_watermark >= Offset::ZERO, "the leader has not committed a record in its epoch");
    Ok(QuorumState {
        quorum: Quorum::described(&description, fetch_timeout),
        high_watermark,
        applied: Offset::ZERO,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metadata_is_stale_until_the_committed_records_are_applied() {
        let image = MetadataImage::default();
        let ahead = QuorumState { quorum: Quorum::default(), high_watermark: Offset(1), applied: Offset(0) };
        assert_eq!(ahead.staleness(&image).unwrap().kind, "stale_metadata");
        // A control record, such as a change of the voters, is applied without a new image.
        assert_eq!(QuorumState { applied: Offset(1), ..ahead }.staleness(&image), None);
    }
}
