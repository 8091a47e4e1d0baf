//! Encoding of a Fetch response: headers from memory, with records spliced in from log files.

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_protocol::error::ErrorCode;
use ottla_protocol::fetch_response::{FetchResponseEncoder, FetchResponseHead};
use ottla_protocol::messages::fetch_response::NodeEndpoint;
use ottla_protocol::time::Now;

use super::Apis;
use super::fetch_session::FetchContext;
use super::metadata::{self, LeaderEndpoint};
use crate::request::RequestOrigin;
use crate::request::response::{FrameWriter, ResponseSink};
use crate::shard::rpc::fetch::{FetchTarget, Fetched};

/// Encodes a response with a top-level error and no partitions.
pub(super) fn encode_error(origin: &RequestOrigin, error: ErrorCode, sink: &mut ResponseSink) {
    let head = FetchResponseHead { error_code: error.into(), ..FetchResponseHead::default() };
    encode_empty(origin, head, sink);
}

fn encode_empty(origin: &RequestOrigin, head: FetchResponseHead, sink: &mut ResponseSink) {
    let mut frame = FrameWriter::begin(sink, &origin.context);
    let mut splices = Vec::new();
    let version = origin.context.api_version;
    FetchResponseEncoder::new(&mut frame.writer, &mut splices, version, head, 0).finish(&[]);
    frame.end();
}

/// Encodes the response, and records the reported offsets in the session. The response to a consumer that is
/// over its quota has no partitions.
pub(super) fn encode(
    apis: &mut Apis<'_>,
    origin: &RequestOrigin,
    session: &FetchContext,
    targets: &[FetchTarget],
    fetched: Vec<Fetched>,
    sink: &mut ResponseSink,
    now: Now,
) {
    let size = || fetched.iter().flat_map(|it| &it.region).map(|region| u64::from(region.size)).sum();
    if let Err(throttle_time_ms) =
        apis.state.metered.try_charge_fetch(apis.cx, origin.request, size, now.mono)
    {
        let session_id = apis.state.sessions.on_throttled(session);
        let head = FetchResponseHead { throttle_time_ms, session_id, ..FetchResponseHead::default() };
        return encode_empty(origin, head, sink);
    }
    let context = &origin.context;
    let sessions = &mut apis.state.sessions;
    let listed = targets.iter().zip(fetched).filter(|(target, fetched)| {
        sessions.report(session, &target.topic, target.partition, fetched.reported())
    });
    let listed: Vec<(&FetchTarget, Fetched)> = listed.collect();
    let leaders = listed.iter().map(|(_, fetched)| fetched.partition.current_leader.leader_id);
    let leaders: BTreeSet<i32> = leaders.filter(|id| *id >= 0).collect();
    let endpoints = metadata::leader_endpoints(&apis.cx.image, &context.listener, &leaders);
    let endpoints: Vec<NodeEndpoint> = endpoints
        .map(|LeaderEndpoint { node_id, host, port, rack }| NodeEndpoint { node_id, host, port, rack })
        .collect();

    let topics = listed.chunk_by(|(a, _), (b, _)| a.topic == b.topic);
    let head = FetchResponseHead { session_id: session.session_id(), ..FetchResponseHead::default() };
    let mut frame = FrameWriter::begin(sink, context);
    let mut splices = Vec::new();
    let (writer, version) = (&mut frame.writer, context.api_version);
    let mut encoder = FetchResponseEncoder::new(writer, &mut splices, version, head, topics.clone().count());
    for topic in topics {
        encoder.topic(topic[0].0.topic.name(), topic[0].0.topic.id().0, topic.len());
        for (_, fetched) in topic {
            let records_size = fetched.region.as_ref().map_or(0, |region| region.size as usize);
            encoder.partition(&fetched.partition, records_size);
        }
    }
    encoder.finish(&endpoints);
    for splice in splices {
        if let Some(region) = &listed[splice.partition].1.region {
            frame.splice(splice.at, Arc::clone(&region.file), region.position, splice.size);
        }
    }
    frame.end();
}
