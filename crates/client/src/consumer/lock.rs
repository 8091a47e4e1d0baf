//! Mutual exclusion through a classic group.
//!
//! The holder joins with a random protocol name. The coordinator admits only members that have a protocol in
//! common, so it rejects every other one, without a rebalance. Source: Kafka
//! `ClassicGroup.supportsProtocols`.

use std::time::Duration;

use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::consumer_protocol_subscription::ConsumerProtocolSubscription;
use ottla_protocol::messages::heartbeat_request::HeartbeatRequest;
use ottla_protocol::messages::join_group_request::{JoinGroupRequest, JoinGroupRequestProtocol};
use ottla_protocol::messages::leave_group_request::{LeaveGroupRequest, MemberIdentity};
use ottla_protocol::messages::sync_group_request::SyncGroupRequest;
use ottla_protocol::types::TopicPartition;
use tokio::time::{sleep, timeout};

use super::membership::{PROTOCOL_TYPE, embed};
use crate::admin::CommittedOffset;
use crate::client::Client;
use crate::error::{ApiError, Error};
use crate::producer::GroupMetadata;
use crate::random::Random;
use crate::task::Task;

/// Time for which a holder that was killed keeps the lock.
const SESSION_TIMEOUT_MS: i32 = 10_000;
/// The session timeout if the broker rejects [`SESSION_TIMEOUT_MS`]. It is the default of Kafka's clients.
const FALLBACK_SESSION_TIMEOUT_MS: i32 = 45_000;
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(2);
const LEAVE_TIMEOUT: Duration = Duration::from_secs(5);
/// The last version of JoinGroup in which a rejected client leaves no pending member id.
const JOIN_VERSION_MAX: i16 = 3;

/// The sole membership of a group. While it lasts, no other client can commit the group's offsets. If it is
/// dropped without [`Self::release`], it ends with its session, usually after 10 seconds.
#[derive(Debug)]
pub struct GroupLock {
    client: Client,
    member: GroupMetadata,
    _heartbeats: Task<()>,
}

impl GroupLock {
    /// Joins `group`, or returns `None` if it has a member.
    ///
    /// That member may be left over from an attempt of this call whose connection was lost. Like a holder
    /// that was killed, it remains until its session ends, so a caller should try again for longer than that.
    pub async fn try_acquire(client: &Client, group: &str) -> Result<Option<Self>, Error> {
        // A heartbeat must not queue behind the holder's other requests.
        let client = client.with_own_connections();
        let what = format!("join group `{group}`");
        let attempt = || async {
            match join(&client, group, SESSION_TIMEOUT_MS).await {
                Err(error) if error.code() == Some(ErrorCode::INVALID_SESSION_TIMEOUT) => {
                    join(&client, group, FALLBACK_SESSION_TIMEOUT_MS).await
                }
                result => result,
            }
        };
        let member = match Box::pin(client.retry(&what, attempt)).await {
            Err(error) if error.code() == Some(ErrorCode::INCONSISTENT_GROUP_PROTOCOL) => return Ok(None),
            result => result?,
        };

        let heartbeats = Task::spawn(send_heartbeats(client.clone(), member.clone()));
        Ok(Some(Self { client, member, _heartbeats: heartbeats }))
    }

    /// Commits offsets of the group. Errors: `UNKNOWN_MEMBER_ID` if the lock was lost.
    pub async fn commit(&self, offsets: &[(TopicPartition, CommittedOffset)]) -> Result<(), Error> {
        let results = self.client.admin().commit_as(&self.member, offsets).await?;
        results.into_iter().try_for_each(|(_, result)| result)
    }

    /// Leaves the group. If that fails, the lock ends with its session.
    pub async fn release(self) {
        let GroupMetadata { group_id, member_id, .. } = &self.member;
        let request = LeaveGroupRequest {
            group_id: group_id.clone(),
            member_id: member_id.clone(),
            members: vec![MemberIdentity { member_id: member_id.clone(), ..Default::default() }],
        };
        let leave = async {
            let coordinator = self.client.group_coordinator(group_id).await?;
            self.client.send_to(coordinator, &request).await
        };
        let _ = timeout(LEAVE_TIMEOUT, leave).await;
    }
}

/// Joins `group` with a new random protocol name. Errors: `INCONSISTENT_GROUP_PROTOCOL` if it has a member.
async fn join(client: &Client, group: &str, session_timeout_ms: i32) -> Result<GroupMetadata, Error> {
    let check = |code| {
        ApiError::check(code, None).map_err(|error| Error::api(format!("join group `{group}`"), error))
    };
    let coordinator = client.group_coordinator(group).await?;

    let protocol = format!("lock-{}", Random::from_entropy().uuid());
    let request = JoinGroupRequest {
        group_id: group.to_owned(),
        session_timeout_ms,
        rebalance_timeout_ms: session_timeout_ms,
        protocol_type: PROTOCOL_TYPE.to_owned(),
        protocols: vec![JoinGroupRequestProtocol {
            name: protocol.clone(),
            metadata: embed(&ConsumerProtocolSubscription::default()),
        }],
        ..Default::default()
    };
    let joined = client.send_up_to_version(coordinator, &request, JOIN_VERSION_MAX).await?;
    check(joined.error_code)?;

    // SyncGroup makes the coordinator store the membership, so that the next coordinator knows it too.
    let request = SyncGroupRequest {
        group_id: group.to_owned(),
        generation_id: joined.generation_id,
        member_id: joined.member_id.clone(),
        protocol_type: Some(PROTOCOL_TYPE.to_owned()),
        protocol_name: Some(protocol),
        ..Default::default()
    };
    check(client.send_to(coordinator, &request).await?.error_code)?;

    Ok(GroupMetadata {
        generation_id: joined.generation_id,
        member_id: joined.member_id,
        ..GroupMetadata::of_group(group)
    })
}

/// Ignores all errors, because the next commit shows whether the lock was lost.
async fn send_heartbeats(client: Client, member: GroupMetadata) {
    let GroupMetadata { group_id, generation_id, member_id, instance_id } = member;
    let request = HeartbeatRequest { group_id, generation_id, member_id, group_instance_id: instance_id };
    loop {
        sleep(HEARTBEAT_INTERVAL).await;
        if let Ok(coordinator) = client.group_coordinator(&request.group_id).await {
            let _ = client.send_to(coordinator, &request).await;
        }
    }
}
