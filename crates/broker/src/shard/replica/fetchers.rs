//! The replica fetchers of a shard: one for each broker that leads a partition which the shard follows.
//!
//! Source: Kafka `ReplicaFetcherManager`.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_protocol::messages::api_versions_request::ApiVersionsRequest;
use ottla_protocol::time::Monotonic;
use ottla_protocol::types::{BrokerEpoch, BrokerId, LeaderEpoch, PartitionId};

use super::fetcher::{Fetcher, Identity, Readiness};
use crate::peer::{PeerBody, PeerChannel};
use crate::shard::context::ShardContext;
use crate::shard::rpc::outbound::OutboundRequestKind;

/// First version of Fetch that names topics by id.
const FETCH_VERSION_MIN: i16 = 13;
/// Newest version of Fetch that a follower sends. The next version adds only what the metadata log needs.
const FETCH_VERSION_MAX: i16 = 17;

/// The fetchers of a shard, by leader.
///
/// Invariant: a partition is followed by at most one fetcher. A fetcher is removed only while it has no
/// request in flight, so a response never reaches a later fetcher of the same leader.
#[derive(Debug, Default)]
pub(super) struct Fetchers {
    by_leader: BTreeMap<BrokerId, Fetcher>,
}

impl Fetchers {
    /// Returns `true` if the shard has no fetcher.
    pub fn is_empty(&self) -> bool {
        self.by_leader.is_empty()
    }

    /// Returns the fetcher for `leader`, to pass it the result of a request.
    pub fn get_mut(&mut self, leader: BrokerId) -> Option<&mut Fetcher> {
        self.by_leader.get_mut(&leader)
    }

    /// Begins to fetch a partition from `leader`, instead of from any earlier one.
    pub fn follow(&mut self, id: PartitionId, leader: BrokerId, leader_epoch: LeaderEpoch) {
        self.unfollow(id);
        self.by_leader.entry(leader).or_insert_with(Fetcher::new).follow(id, leader_epoch);
    }

    /// Stops fetching a partition.
    pub fn unfollow(&mut self, id: PartitionId) {
        self.by_leader.values_mut().for_each(|fetcher| fetcher.forget(id));
    }

    /// Notifies the partition's fetcher that a flush or a log job has ended.
    pub fn on_flushed(&mut self, id: PartitionId) {
        self.by_leader.values_mut().for_each(|fetcher| fetcher.on_flushed(id));
    }

    /// Notifies the partition's fetcher that a consumer waits for a higher high watermark.
    pub fn await_high_watermark(&mut self, id: PartitionId, now: Monotonic) {
        self.by_leader.values_mut().for_each(|fetcher| fetcher.await_high_watermark(id, now));
    }

    /// Returns `true` if the partition is followed from `leader` in this epoch, and waits for its bounds.
    pub fn awaits_bounds(&self, id: PartitionId, leader: BrokerId, leader_epoch: LeaderEpoch) -> bool {
        self.by_leader.get(&leader).is_some_and(|fetcher| fetcher.awaits_bounds(id, leader_epoch))
    }

    /// Returns the time of the next Fetch. A stopping shard sends none, and a deadline would wake it in a
    /// busy loop.
    pub fn deadline(&self, cx: &ShardContext) -> Monotonic {
        if cx.is_stopping {
            return Monotonic::NEVER;
        }
        self.by_leader.values().map(Fetcher::deadline).min().unwrap_or(Monotonic::NEVER)
    }

    /// Sends the Fetch requests that are due. `readiness_of` returns the position from which a partition can
    /// be fetched, or the reason why it must wait.
    pub fn send_requests(
        &mut self,
        cx: &mut ShardContext,
        now: Monotonic,
        mut readiness_of: impl FnMut(&mut ShardContext, PartitionId) -> Readiness,
    ) {
        let config = Arc::clone(&cx.config);
        let node_id = cx.identity.node_id;
        let epoch = cx.image.cluster.broker(node_id).map_or(BrokerEpoch::UNKNOWN, |broker| broker.epoch);
        let identity = Identity { broker: node_id, epoch };

        for (&leader, fetcher) in &mut self.by_leader {
            if fetcher.deadline() > now {
                continue;
            }

            // A fetcher with a request in flight is due only if that request must be interrupted.
            if fetcher.is_busy() {
                interrupt_long_poll(cx, leader, fetcher);
                continue;
            }
            if cx.broker_address(leader).is_none() {
                fetcher.back_off(&config.replication, now);
                continue;
            }

            let Some((request, body)) =
                fetcher.poll_request(identity, &config.replication, now, |id| readiness_of(cx, id))
            else {
                continue;
            };
            let body = PeerBody::within(body, FETCH_VERSION_MIN..=FETCH_VERSION_MAX);
            cx.send_to_broker(
                leader,
                PeerChannel::Fetcher,
                body,
                OutboundRequestKind::Fetch(leader, request),
            );
        }

        // A fetcher without partitions would only keep a connection open.
        self.by_leader.retain(|_, fetcher| !fetcher.is_empty() || fetcher.is_busy());
    }
}

/// Makes the leader respond at once to the fetcher's request in flight, if there is one. Ottla's leaders end
/// a follower's long poll when ApiVersions arrives on the same connection. Kafka's leaders ignore the hint,
/// and respond to both requests after the long poll.
pub(super) fn interrupt_long_poll(cx: &mut ShardContext, leader: BrokerId, fetcher: &mut Fetcher) {
    if fetcher.interrupt() {
        // Later versions require the name of the client's software.
        let body = PeerBody::within(ApiVersionsRequest::default(), 0..=2);
        cx.send_to_broker(leader, PeerChannel::Fetcher, body, OutboundRequestKind::Interrupt);
    }
}
