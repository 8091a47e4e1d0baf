//! Membership in a share group. A background task sends heartbeats and publishes the assignment.
//!
//! Partitions are not exclusive, so an assignment takes effect at once, without a revocation.
//! Source: KIP-932; Kafka `ShareHeartbeatRequestManager`, `ShareMembershipManager`.

use std::collections::BTreeSet;
use std::time::Duration;

use ottla_protocol::collect::CollectTree;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::share_group_heartbeat_request::ShareGroupHeartbeatRequest;
use ottla_protocol::messages::share_group_heartbeat_response::ShareGroupHeartbeatResponse;
use ottla_protocol::types::{BrokerId, PartitionId, TopicId};
use tokio::sync::{oneshot, watch};
use tokio::time::{sleep, timeout};

use crate::backoff::Backoff;
use crate::client::{AutoCreate, Client};
use crate::error::{ApiError, Error};
use crate::random::Random;

/// `MemberEpoch` of a heartbeat that joins the group.
const JOIN_EPOCH: i32 = 0;
/// `MemberEpoch` of a heartbeat that leaves the group.
const LEAVE_EPOCH: i32 = -1;
/// Maximum time to spend on leaving. If the request is lost, the session timeout removes the member.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(5);

/// The member's partitions, or the error that ended its membership.
pub(super) type Assignment = Result<BTreeSet<PartitionId>, Error>;

/// The identity and subscription of a member.
#[derive(Clone, Debug)]
pub(super) struct Member {
    pub(super) group_id: String,
    /// The member id, which the client generates and keeps when it rejoins.
    pub(super) id: String,
    pub(super) topics: Vec<String>,
}

impl Member {
    pub(super) fn new(group_id: String, topics: Vec<String>) -> Self {
        Self { group_id, id: Random::from_entropy().uuid().to_string(), topics }
    }
}

/// The state of the heartbeat task.
pub(super) struct Membership {
    client: Client,
    member: Member,
    assignment: watch::Sender<Assignment>,
    /// The cached coordinator, or `None` if it must be looked up again.
    coordinator: Option<BrokerId>,
    /// The member epoch of the latest response, or [`JOIN_EPOCH`] until the member has joined.
    epoch: i32,
    /// Whether the next heartbeat includes the subscription, which makes its response include the assignment.
    /// Set after every failure, because a lost response may have held a new assignment.
    is_full_request_due: bool,
}

impl Membership {
    pub(super) fn new(client: Client, member: Member, assignment: watch::Sender<Assignment>) -> Self {
        Self { client, member, assignment, coordinator: None, epoch: JOIN_EPOCH, is_full_request_due: true }
    }

    /// Sends heartbeats until the sender of `leave` is dropped, and then leaves the group.
    pub(super) async fn run(mut self, mut leave: oneshot::Receiver<()>) {
        tokio::select! {
            // After a fatal error, the consumer reads that error as its assignment until it closes.
            error = self.send_heartbeats() => {
                self.assignment.send_modify(|assignment| *assignment = Err(error));
                let _ = leave.await;
            }
            _ = &mut leave => {}
        }

        let left = timeout(LEAVE_TIMEOUT, async {
            // With neither an epoch nor a coordinator, the member has not joined.
            let has_joined = self.epoch != JOIN_EPOCH || self.coordinator.is_some();
            let result = if has_joined { self.send(LEAVE_EPOCH).await.map(drop) } else { Ok(()) };
            self.client.close().await;
            result
        });
        if let Err(error) = left.await.unwrap_or(Err(Error::NoResponse)) {
            tracing::debug!(%error, "failed to leave the share group; the session will time out");
        }
    }

    /// Sends heartbeats, and returns the first error that neither a retry nor rejoining can resolve.
    async fn send_heartbeats(&mut self) -> Error {
        let mut backoff = self.client.backoff();
        let mut unassigned_backoff = Backoff::new(self.client.options().retry_backoff, Duration::MAX);
        loop {
            let wait = match self.send(self.epoch).await {
                Ok(response) => {
                    backoff = self.client.backoff();
                    let interval = u64::try_from(response.heartbeat_interval_ms).unwrap_or(0).max(1);
                    let interval = Duration::from_millis(interval);
                    self.on_response(response);

                    // A member without partitions sends its next heartbeat early. The first assignment of a
                    // new group is ready shortly after the join, and only a heartbeat can deliver it.
                    let is_unassigned = self.assignment.borrow().as_ref().is_ok_and(BTreeSet::is_empty);
                    if is_unassigned { unassigned_backoff.next_wait().min(interval) } else { interval }
                }
                Err(error) => {
                    tracing::debug!(%error, "share group heartbeat failed");
                    if let Err(error) = self.recover(error).await {
                        return error;
                    }
                    backoff.next_wait()
                }
            };
            sleep(wait).await;
        }
    }

    fn on_response(&mut self, response: ShareGroupHeartbeatResponse) {
        self.epoch = response.member_epoch;
        self.is_full_request_due = false;

        let Some(assignment) = response.assignment else { return };
        let partitions = assignment.topic_partitions.into_iter().flat_map(|topic| {
            let topic_id = TopicId(topic.topic_id);
            topic.partitions.into_iter().map(move |partition| PartitionId { topic_id, partition })
        });
        self.assignment.send_modify(|assignment| *assignment = Ok(partitions.collect_set()));
    }

    /// Prepares the next heartbeat after `error`, or returns `error` if it is fatal.
    async fn recover(&mut self, error: Error) -> Result<(), Error> {
        self.is_full_request_due = true;
        let is_fenced = match error.code() {
            Some(ErrorCode::FENCED_MEMBER_EPOCH | ErrorCode::UNKNOWN_MEMBER_ID) => true,
            // In response to a join, this code means that the group has another type.
            Some(ErrorCode::GROUP_ID_NOT_FOUND) => self.epoch != JOIN_EPOCH,
            _ => false,
        };

        // A fenced member gives up its partitions, and joins again with the same id.
        if is_fenced {
            self.epoch = JOIN_EPOCH;
            self.assignment.send_modify(|assignment| *assignment = Ok(BTreeSet::new()));
            return Ok(());
        }

        self.coordinator = None;
        if !error.is_transient() {
            return Err(error);
        }

        // The coordinator may have a new address. A failed refresh shows up in the next heartbeat.
        let _ = self.client.refresh(&[], AutoCreate::Forbidden).await;
        Ok(())
    }

    async fn send(&mut self, member_epoch: i32) -> Result<ShareGroupHeartbeatResponse, Error> {
        let Member { group_id, id, topics } = &self.member;
        let coordinator = match self.coordinator {
            Some(coordinator) => coordinator,
            None => *self.coordinator.insert(self.client.group_coordinator(group_id).await?),
        };

        let request = ShareGroupHeartbeatRequest {
            group_id: group_id.clone(),
            member_id: id.clone(),
            member_epoch,
            rack_id: None,
            subscribed_topic_names: self.is_full_request_due.then(|| topics.clone()),
        };

        let response = self.client.send_to(coordinator, &request).await?;
        ApiError::check(response.error_code, response.error_message.clone())
            .map_err(|error| Error::api(format!("join share group `{group_id}`"), error))?;
        Ok(response)
    }
}
