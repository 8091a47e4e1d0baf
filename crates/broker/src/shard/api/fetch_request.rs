//! Conversion of a Fetch request into fetch parameters and a session request.

use std::sync::Arc;

use ottla_protocol::budget::Tenant;
use ottla_protocol::fetch_view::FetchView;
use ottla_protocol::messages::fetch_request::FetchPartition;
use ottla_protocol::types::{LeaderEpoch, Offset, TopicId, Uuid};

use super::fetch_session::SessionRequest;
use crate::quota::wait::QuotaWait;
use crate::request::RequestOrigin;
use crate::shard::context::ShardContext;
use crate::shard::rpc::fetch::{FetchParams, FetchTarget, Isolation, TopicKey};

/// First version that names topics by id.
const TOPIC_IDS_FROM: i16 = 13;

/// Converts a decoded request into the parameters of its reads, and the part that its session needs.
pub(super) fn read(
    cx: &ShardContext,
    view: &FetchView<'_>,
    origin: &RequestOrigin,
) -> (FetchParams, SessionRequest) {
    let version = origin.context.api_version;
    let connection = origin.request.connection;

    // A follower's fetch is charged to the cluster, and not to a tenant.
    let tenant = if view.replica_id >= 0 { Tenant::Cluster } else { cx.tenant(&origin.context) };
    let params = FetchParams {
        tenant: tenant.clone(),
        version,
        replica_id: view.replica_id,
        replica_epoch: view.replica_epoch,
        rack: (!view.rack_id.is_empty()).then(|| Arc::from(&*view.rack_id)),
        connection,
        is_new: true,
        held_until: None,
        quota_wait: QuotaWait::default(),
        wait_ms_max: view.max_wait_ms,
        bytes_min: view.min_bytes,
        bytes_max: view.max_bytes,
        isolation: if view.isolation_level == 1 {
            Isolation::ReadCommitted
        } else {
            Isolation::ReadUncommitted
        },
    };

    let uses_topic_ids = version >= TOPIC_IDS_FROM;
    let key = |name: &str, id: Uuid| {
        if uses_topic_ids { TopicKey::Id(TopicId(id)) } else { TopicKey::Name(Arc::from(name)) }
    };

    let mut targets = Vec::new();
    for topic in view.topics() {
        let topic_key = key(&topic.topic, topic.topic_id);
        targets.extend(topic.partitions().map(|partition| target(topic_key.clone(), &partition)));
    }

    let mut forgotten = Vec::new();
    for topic in view.forgotten_topics() {
        let topic_key = key(&topic.topic, topic.topic_id);
        forgotten.extend(topic.partitions().map(|partition| (topic_key.clone(), partition)));
    }

    let session = SessionRequest {
        session_id: view.session_id,
        epoch: view.session_epoch,
        uses_topic_ids,
        is_follower: params.replica_id >= 0,
        principal: origin.context.principal.clone(),
        tenant,
        targets,
        forgotten,
    };
    (params, session)
}

fn target(topic: TopicKey, partition: &FetchPartition) -> FetchTarget {
    FetchTarget {
        topic,
        partition: partition.partition,
        fetch_offset: Offset(partition.fetch_offset),
        max_bytes: partition.partition_max_bytes,
        current_leader_epoch: LeaderEpoch(partition.current_leader_epoch),
        last_fetched_epoch: LeaderEpoch(partition.last_fetched_epoch),
        follower_log_start_offset: Offset(partition.log_start_offset),
        denial: None,
    }
}
