//! Encoding of a Fetch response: headers from memory, with records spliced in from log files.

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_protocol::api::ApiKey;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::fetch_response::{FetchResponseEncoder, FetchResponseHead};
use ottla_protocol::messages::fetch_response::NodeEndpoint;
use ottla_protocol::time::Now;
use ottla_protocol::types::{BrokerId, PartitionId};

use super::Apis;
use super::failures::{self, RequestErrors};
use super::fetch_session::FetchContext;
use super::metadata::{self, LeaderEndpoint};
use crate::metrics::TopicCounters;
use crate::request::RequestOrigin;
use crate::request::rejection_log::Cause;
use crate::request::response::{FrameWriter, ResponseSink};
use crate::shard::context::ShardContext;
use crate::shard::rpc::fetch::{FetchParams, FetchTarget, Fetched, ReaderKind, RepairScope};

/// Encodes a response with a top-level error and no partitions.
pub(super) fn encode_error(
    cx: &mut ShardContext,
    origin: &RequestOrigin,
    error: ErrorCode,
    sink: &mut ResponseSink,
) {
    failures::record_error(cx, &origin.context, error);
    let head = FetchResponseHead { error_code: error.into(), ..FetchResponseHead::default() };
    encode_empty(cx, origin, head, sink);
}

fn encode_empty(
    cx: &mut ShardContext,
    origin: &RequestOrigin,
    head: FetchResponseHead,
    sink: &mut ResponseSink,
) {
    cx.metrics.requests.count_errors(ApiKey::Fetch, [head.error_code]);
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
    (params, targets): (&FetchParams, &[FetchTarget]),
    fetched: Vec<Fetched>,
    sink: &mut ResponseSink,
    now: Now,
) {
    let size =
        || fetched.iter().flat_map(|fetched| &fetched.region).map(|region| u64::from(region.size)).sum();
    let charged = apis.state.metered.try_charge_fetch(apis.cx, origin.request, size, now.mono);
    count_reads(apis.cx, origin, params, targets, &fetched, charged.is_ok());
    if let Err(throttle_time_ms) = charged {
        let session_id = apis.state.sessions.on_throttled(session);
        let head = FetchResponseHead { throttle_time_ms, session_id, ..FetchResponseHead::default() };
        return encode_empty(apis.cx, origin, head, sink);
    }

    // The wait for the broker's quota continues with the next request if records were withheld.
    let mut quota_wait = params.quota_wait;
    if params.held_until.is_none() || fetched.iter().all(|fetched| fetched.held_until.is_none()) {
        quota_wait.end();
    }
    apis.state.sessions.set_quota_wait(session, origin.request.connection, quota_wait);

    // An incremental response lists only the partitions that have changed.
    let context = &origin.context;
    let sessions = &mut apis.state.sessions;
    let listed = targets.iter().zip(fetched).filter(|(target, fetched)| {
        sessions.report(session, &target.topic, target.partition, fetched.reported())
    });
    let listed: Vec<(&FetchTarget, Fetched)> = listed.collect();

    if let Some((target, failed)) = listed.iter().find(|(_, fetched)| fetched.partition.error_code != 0) {
        let cause = || Cause {
            partition: Some(apis.cx.partition_name(&target.topic, target.partition)),
            reason: None,
        };
        apis.cx.rejections.record(context, failed.partition.error_code.into(), cause);
        if matches!(params.reader(), ReaderKind::Consumer) {
            record_failures(apis.cx, origin, &listed);
        }
    }

    let codes = listed.iter().map(|(_, fetched)| fetched.partition.error_code);
    apis.cx.metrics.requests.count_errors(ApiKey::Fetch, [ErrorCode::NONE.0].into_iter().chain(codes));

    // The response has the address of each leader that the error of a partition names.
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
    let writer = &mut frame.writer;
    let version = context.api_version;
    let mut encoder = FetchResponseEncoder::new(writer, &mut splices, version, head, topics.clone().count());
    for topic in topics {
        encoder.topic(topic[0].0.topic.name(), topic[0].0.topic.id().0, topic.len());
        for (_, fetched) in topic {
            let records_size = fetched.region.as_ref().map_or(0, |region| region.size as usize);
            encoder.partition(&fetched.partition, records_size);
        }
    }
    encoder.finish(&endpoints);

    // The encoder has left out the records. They are sent from their files, at the positions that it has
    // noted.
    for splice in splices {
        if let Some(region) = &listed[splice.partition].1.region {
            frame.splice(splice.at, Arc::clone(&region.file), region.position, splice.size);
        }
    }
    frame.end();
}

fn record_failures(cx: &mut ShardContext, origin: &RequestOrigin, listed: &[(&FetchTarget, Fetched)]) {
    let mut errors = RequestErrors::default();
    for (target, fetched) in listed {
        errors.add_topic(target.topic.name(), target.topic.id().0, fetched.partition.error_code);
    }
    errors.record(cx, &origin.context);
}

/// Counts the reads of a fetch, and their records if they are sent. A partition may have been read several
/// times and on any shard, so only this step counts each of them exactly once.
fn count_reads(
    cx: &mut ShardContext,
    origin: &RequestOrigin,
    params: &FetchParams,
    targets: &[FetchTarget],
    fetched: &[Fetched],
    is_sent: bool,
) {
    let is_repair = targets.iter().all(|target| RepairScope::of(params, target).is_some());

    for of_topic in fetched.chunk_by(|a, b| a.topic_id == b.topic_id) {
        let Some(topic_id) = of_topic[0].topic_id else { continue };
        let mut counts = TopicCounters::default();
        for Fetched { partition, region, .. } in of_topic {
            counts.count_read(ErrorCode(partition.error_code));
            let Some(region) = region.as_ref().filter(|_| is_sent) else { continue };
            match params.reader() {
                ReaderKind::Consumer => counts.bytes_out += u64::from(region.size),
                ReaderKind::Follower => {
                    let id = PartitionId { topic_id, partition: partition.partition_index };
                    cx.count_replicated_out(id, BrokerId(params.replica_id), region.size.into());
                }
            }
        }
        cx.count_traffic(topic_id, &counts);

        // `fetched` has all partitions of the session, so the consumer of a quiet topic counts too.
        if params.reader() == ReaderKind::Consumer && !is_repair {
            cx.count_reader(&origin.context, topic_id, counts.bytes_out);
        }
    }
}
