//! What a shard asks of other brokers, and where their answers go.

use std::sync::Arc;
use std::time::Duration;

use ottla_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnRequest;
use ottla_protocol::messages::list_offsets_request::ListOffsetsRequest;
use ottla_protocol::messages::write_txn_markers_request::WriteTxnMarkersRequest;
use ottla_protocol::time::Now;
use ottla_protocol::types::{BrokerId, PartitionId, ProducerId};

use super::following::{BoundsQuestion, FetcherKey};
use super::{Shard, ShardEffect};
use crate::api;
use crate::coordinator_host::MarkerPart;
use crate::peer::{PeerAddress, PeerBody, PeerChannel, PeerRequest, PeerResponse};
use crate::purgatory::ParkedId;
use crate::share::persister::{self, CallPart};

/// What a request to another broker is for.
#[derive(Debug)]
pub(crate) enum PeerPurpose {
    /// A fetcher's request of this number.
    Fetch(FetcherKey, u64),
    /// Where a leader's log begins and ends.
    Bounds(BoundsQuestion),
    /// Markers of a transaction that a coordinator here ends.
    WriteMarkers(MarkerPart),
    /// Whether a replica of this partition knows of a newer leader than this broker.
    ConfirmLeadership { partition: PartitionId, is_in_sync: bool },
    /// Whether partitions are part of a producer's transaction.
    Verify(ProducerId),
    /// What share coordinators there know, or shall write.
    ShareStates(CallPart),
    /// Where logs end that share groups read.
    ShareEnds(ParkedId),
}

impl Shard {
    /// Where another broker listens for brokers, as far as the cluster's state knows.
    pub(super) fn broker_address(&self, id: BrokerId) -> Option<PeerAddress> {
        let endpoint = self.image.cluster.broker(id)?.endpoint(&self.config.node.inter_broker_listener)?;
        Some(PeerAddress {
            host: Arc::from(endpoint.host.as_str()),
            port: endpoint.port,
            listener: Arc::from(endpoint.listener.as_str()),
        })
    }

    /// Sends a request to another broker. Whatever comes of it goes to `purpose`.
    pub(crate) fn ask_peer(
        &mut self,
        broker: BrokerId,
        channel: PeerChannel,
        body: PeerBody,
        purpose: PeerPurpose,
    ) {
        let timeout = match channel {
            PeerChannel::Fetcher(_) => {
                Duration::from_millis(u64::try_from(self.config.replication.socket_timeout_ms).unwrap_or(0))
            }
            _ => self.config.inter_node.request_timeout,
        };
        self.ask_peer_within(timeout, broker, channel, body, purpose);
    }

    /// The same, with a time after which the other broker counts as silent.
    pub(crate) fn ask_peer_within(
        &mut self,
        timeout: Duration,
        broker: BrokerId,
        channel: PeerChannel,
        body: PeerBody,
        purpose: PeerPurpose,
    ) {
        let id = self.next_sequence;
        self.next_sequence += 1;
        self.asked_peers.insert(id, purpose);
        match self.broker_address(broker) {
            Some(to) => {
                let request = PeerRequest { to, channel, id, body, timeout };
                self.push(ShardEffect::SendToPeer(request));
            }
            // Nobody knows where it listens: that is an answer, too, in its turn.
            None => self.unasked_peers.push(id),
        }
    }

    /// Another broker has answered, or cannot.
    pub(super) fn peer_answered(&mut self, response: &PeerResponse, now: Now) {
        let answer = response.result.as_ref().inspect_err(|error| {
            tracing::debug!(channel = ?response.channel, %error, "another broker does not answer");
        });
        self.take_peer_answer(response.id, answer.ok(), now);
    }

    /// Answers what could not be asked.
    pub(super) fn run_unasked_peers(&mut self, now: Now) {
        while let Some(id) = self.unasked_peers.pop() {
            self.take_peer_answer(id, None, now);
        }
    }

    fn take_peer_answer(&mut self, id: u64, answer: Option<&crate::peer::PeerAnswer>, now: Now) {
        match self.asked_peers.remove(&id) {
            Some(PeerPurpose::Fetch(fetcher, request)) => self.fetch_answered(fetcher, request, answer, now),
            Some(PeerPurpose::Bounds(question)) => self.bounds_answered(question, answer, now),
            Some(PeerPurpose::WriteMarkers(part)) => {
                let answer = answer.and_then(|answer| answer.decode::<WriteTxnMarkersRequest>().ok());
                self.markers_written(part, answer.as_ref(), now);
            }
            Some(PeerPurpose::ConfirmLeadership { partition, is_in_sync }) => {
                self.leadership_confirmed(partition, is_in_sync, answer, now);
            }
            Some(PeerPurpose::Verify(producer_id)) => {
                let answer = answer.and_then(|answer| answer.decode::<AddPartitionsToTxnRequest>().ok());
                api::verification::answered(self, producer_id, answer.as_ref(), now);
            }
            Some(PeerPurpose::ShareStates(part)) => persister::answered(self, part, answer),
            Some(PeerPurpose::ShareEnds(waiter)) => {
                let answer = answer.and_then(|answer| answer.decode::<ListOffsetsRequest>().ok());
                api::share::offsets::ends_found(self, waiter, answer.as_ref());
            }
            None => {}
        }
    }
}
