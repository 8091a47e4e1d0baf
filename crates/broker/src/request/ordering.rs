//! The order in which the requests of one connection take effect.
//!
//! Kafka handles one request of a connection at a time, and clients rely on that: an OffsetFetch sees the
//! OffsetCommit that was sent before it. The host of a shard therefore starts a request only if it
//! [may overlap](RequestClass::may_overlap) every request that is in flight on its connection
//! (docs/design/structure.md#request-order). Source: Kafka `SocketServer`, which mutes a channel until its
//! response is sent.

use ottla_protocol::frame;
use ottla_protocol::message::Message;
use ottla_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnRequest;
use ottla_protocol::produce_view::ProduceView;
use ottla_protocol::record::BatchHeader;
use ottla_protocol::types::ProducerId;
use ottla_protocol::wire::Reader;

use crate::request::route::{Overlap, route};

/// Size in bytes of the largest AddPartitionsToTxn body that is decoded to classify it.
const ADD_PARTITIONS_BYTES_MAX: usize = 4096;

/// The ordering class of a request, which determines the requests that it may overlap.
///
/// The classes that overlap their own kind are writes that reach each log in the order of the requests, and
/// then only wait for replication or for a sync.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestClass {
    /// Starts after all earlier requests have completed, and completes before a later one starts.
    Exclusive,
    /// A Produce. Messages between two shards keep their order, so appends to a partition do too.
    Produce {
        /// `false` for acks=0, where an error closes the connection: that must neither discard the
        /// response to an earlier request nor come after a later acknowledged append.
        has_response: bool,
        /// The producer of a transactional request. Its batches may wait for verification, in one queue
        /// per producer, so the batches of any other producer could overtake them.
        transactional_producer: Option<ProducerId>,
    },
    /// A broker's AddPartitionsToTxn for the transaction of one producer. A second one for the same
    /// producer would get `CONCURRENT_TRANSACTIONS`.
    AddPartitionsToTxn(ProducerId),
    /// A WriteTxnMarkers.
    WriteTxnMarkers,
    /// A WriteShareGroupState.
    WriteShareGroupState,
    /// A Fetch. Like `Exclusive`, except that an ApiVersions may start after it.
    Fetch,
    /// An ApiVersions, with which a follower ends the wait of its Fetch. It does not depend on the result of
    /// any Fetch.
    ApiVersions,
}

impl RequestClass {
    /// Classifies a request frame without its size field. The class of a malformed request is irrelevant:
    /// its connection is closed after the responses to all earlier ones.
    #[must_use]
    pub fn of(frame: &[u8]) -> Self {
        let Some((api, version, body)) = frame::peek_request(frame) else { return Self::Exclusive };
        match route(api).overlap {
            Overlap::Never => Self::Exclusive,
            Overlap::Produce => produce(body, version).unwrap_or(Self::Exclusive),
            Overlap::AddPartitionsToTxn => add_partitions(body, version).unwrap_or(Self::Exclusive),
            Overlap::WriteTxnMarkers => Self::WriteTxnMarkers,
            Overlap::WriteShareGroupState => Self::WriteShareGroupState,
            Overlap::Fetch => Self::Fetch,
            Overlap::ApiVersions => Self::ApiVersions,
        }
    }

    /// Returns `true` if this request may start while `earlier` is in flight on the same connection.
    #[must_use]
    pub fn may_overlap(self, earlier: Self) -> bool {
        match self {
            Self::Exclusive | Self::Fetch => false,
            Self::ApiVersions => earlier == Self::Fetch,
            Self::Produce { .. } | Self::WriteTxnMarkers | Self::WriteShareGroupState => self == earlier,
            Self::AddPartitionsToTxn(producer) => {
                matches!(earlier, Self::AddPartitionsToTxn(other) if other != producer)
            }
        }
    }
}

/// Returns `None` if the request has a transactional id, and is malformed or has batches that do not all
/// belong to the transaction of one producer.
fn produce(body: &[u8], version: i16) -> Option<RequestClass> {
    if let Some(acks) = ProduceView::acks_without_transaction(body, version) {
        return Some(RequestClass::Produce { has_response: acks != 0, transactional_producer: None });
    }

    let request = ProduceView::new(body, 0, version).ok()?;
    let mut transactional_producer = None;
    for partition in request.topics().flat_map(|topic| topic.partitions()) {
        let header = BatchHeader::parse(partition.records?).ok()?;
        let producer = *transactional_producer.get_or_insert(header.producer_id);
        if !header.attributes.is_transactional() || header.producer_id != producer {
            return None;
        }
    }
    Some(RequestClass::Produce { has_response: request.acks != 0, transactional_producer })
}

/// Returns `None` unless the request has the brokers' format (version 4 or later) and one transaction.
fn add_partitions(body: &[u8], version: i16) -> Option<RequestClass> {
    if body.len() > ADD_PARTITIONS_BYTES_MAX {
        return None;
    }

    let request = AddPartitionsToTxnRequest::decode(&mut Reader::new(body), version).ok()?;
    let [transaction] = &request.transactions[..] else { return None };
    Some(RequestClass::AddPartitionsToTxn(ProducerId(transaction.producer_id)))
}
