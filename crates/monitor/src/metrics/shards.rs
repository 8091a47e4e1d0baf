//! The series that come from the shards' counters: traffic, requests, connections and flushes.

use ottla_broker::metrics::{ApiMetrics, RemoteCounters, RequestKind, RequestMetrics, TopicCounters};
use ottla_protocol::api::ApiKey;

use super::{Metric, Writer};
use crate::Monitor;
use crate::counters::Reading;

/// Adds the series of `now`. Quantiles cover the time since `window_start`.
pub(super) fn write(out: &mut Writer, monitor: &Monitor, now: &Reading, window_start: &Reading) {
    let total = &now.total;
    for (metric, count) in
        topic_series(&total.traffic).into_iter().chain(remote_series(&total.traffic.remote))
    {
        out.add_total(metric, count);
    }

    for (topic, counters) in monitor.traffic.counters.topics(&monitor.sources.image()) {
        for (metric, count) in topic_series(&counters) {
            out.add(metric, &[&topic], count);
        }

        // A topic gets the remote series only once it has used the remote storage.
        if counters.remote != RemoteCounters::default() {
            for (metric, count) in remote_series(&counters.remote) {
                out.add(metric, &[&topic], count);
            }
        }
    }

    for (metric, value) in [
        (Metric::ReplicationBytesIn, total.replication.bytes_in),
        (Metric::ReplicationBytesOut, total.replication.bytes_out),
        (Metric::ReassignmentBytesIn, total.replication.reassignment_bytes_in),
        (Metric::ReassignmentBytesOut, total.replication.reassignment_bytes_out),
        (Metric::InvalidMessageCrcRecords, total.invalid_crc_batches),
        (Metric::AppendConflicts, total.append_conflicts),
        (Metric::SchemaRejections, total.schema_rejections),
        (Metric::RedeliveryDelayedRecords, total.backed_off_records),
        (Metric::ExpiredRecords, total.expired_records),
        (Metric::DroppedRecords, total.dropped_records),
        (Metric::RepairedRanges, total.repaired_ranges),
        (Metric::ScrubbedBytes, total.scrubbed_bytes),
        (Metric::ScrubberCorruptSegments, total.scrubber_corrupt_segments),
        (Metric::FailedIsrUpdates, total.failed_isr_updates),
        // Kafka has these two queues. A shard has neither, because it reads a request, handles it and sends
        // the response on one thread.
        (Metric::RequestQueueSize, 0),
        (Metric::ResponseQueueSize, 0),
    ] {
        out.add(metric, &[], value);
    }

    for (fault, count) in [
        ("cluster", total.failures.cluster),
        ("denied", total.failures.denied),
        ("client", total.failures.client),
    ] {
        out.add(Metric::FailedRequests, &[&fault], count);
    }

    for (operation, size) in [
        ("Produce", total.purgatory.produce),
        ("Fetch", total.purgatory.fetch),
        ("ShareFetch", total.purgatory.share_fetch),
        ("DeleteRecords", total.purgatory.delete_records),
    ] {
        out.add(Metric::PurgatorySize, &[&operation], size);
    }

    out.add_quantiles(Metric::LogFlushRateAndTimeMs, &[], &total.flush_time, &window_start.total.flush_time);
    out.add_histogram(Metric::LogFlushDuration, &[], &total.flush_time);

    // Kafka has network threads and request handlers. The shards are both, so the two series are equal.
    let idle_ratio = 1.0 - monitor.traffic.busy_ratio();
    out.add(Metric::NetworkProcessorIdle, &[], idle_ratio);
    out.add(Metric::RequestHandlerIdle, &[], idle_ratio);

    write_requests(out, &total.requests, &window_start.total.requests);
    write_connections(out, monitor, now);
}

fn topic_series(counters: &TopicCounters) -> [(Metric, u64); 8] {
    [
        (Metric::BytesIn, counters.bytes_in),
        (Metric::BytesOut, counters.bytes_out),
        (Metric::MessagesIn, counters.messages_in),
        (Metric::BytesRejected, counters.bytes_rejected),
        (Metric::TotalProduceRequests, counters.produce_requests),
        (Metric::TotalFetchRequests, counters.fetch_requests),
        (Metric::FailedProduceRequests, counters.failed_produce_requests),
        (Metric::FailedFetchRequests, counters.failed_fetch_requests),
    ]
}

fn remote_series(RemoteCounters { copy, fetch, delete }: &RemoteCounters) -> [(Metric, u64); 9] {
    [
        (Metric::RemoteCopyRequests, copy.requests),
        (Metric::RemoteCopyBytes, copy.bytes),
        (Metric::RemoteCopyErrors, copy.errors),
        (Metric::RemoteFetchRequests, fetch.requests),
        (Metric::RemoteFetchBytes, fetch.bytes),
        (Metric::RemoteFetchErrors, fetch.errors),
        (Metric::RemoteDeleteRequests, delete.requests),
        (Metric::RemoteDeleteBytes, delete.bytes),
        (Metric::RemoteDeleteErrors, delete.errors),
    ]
}

fn write_requests(out: &mut Writer, now: &RequestMetrics, window_start: &RequestMetrics) {
    let unused = ApiMetrics::default();
    for (kind, metrics) in &now.kinds {
        let name = match kind {
            RequestKind { is_from_follower: true, .. } => "FetchFollower",
            RequestKind { api: ApiKey::Fetch, .. } => "FetchConsumer",
            RequestKind { api, .. } => api.name(),
        };
        write_api(out, name, metrics, window_start.kinds.get(kind).map_or(&unused, |earlier| earlier));
        out.add_histogram(Metric::RequestDuration, &[&name], &metrics.total_time);
    }

    // The series `Fetch` is the sum of those of consumers and followers.
    let [fetches, earlier_fetches] = [now, window_start].map(|requests| {
        let mut sum = ApiMetrics::default();
        requests
            .kinds
            .iter()
            .filter(|(kind, _)| kind.api == ApiKey::Fetch)
            .for_each(|(_, metrics)| sum.add(metrics));
        sum
    });
    if !fetches.versions.is_empty() {
        write_api(out, "Fetch", &fetches, &earlier_fetches);
    }

    for ((api, error), count) in &now.errors {
        out.add(Metric::Errors, &[&api.name(), error], count);
    }
}

fn write_api(out: &mut Writer, name: &str, now: &ApiMetrics, window_start: &ApiMetrics) {
    for (version, count) in &now.versions {
        out.add(Metric::Requests, &[&name, version], count);
    }
    out.add_quantiles(Metric::TotalTimeMs, &[&name], &now.total_time, &window_start.total_time);
    out.add_quantiles(Metric::LocalTimeMs, &[&name], &now.local_time, &window_start.local_time);
    out.add_quantiles(Metric::RemoteTimeMs, &[&name], &now.remote_time, &window_start.remote_time);
    out.add_quantiles(Metric::ThrottleTimeMs, &[&name], &now.throttle_time, &window_start.throttle_time);

    // A request passes no queue here, and the time to send its response is not measured, but Kafka has these
    // series. With the same histogram as the start and the end of the window, the quantiles are 0 and the
    // counter has the number of responses.
    for absent in [Metric::RequestQueueTimeMs, Metric::ResponseQueueTimeMs, Metric::ResponseSendTimeMs] {
        out.add_quantiles(absent, &[&name], &now.total_time, &now.total_time);
    }
}

fn write_connections(out: &mut Writer, monitor: &Monitor, now: &Reading) {
    // Handshakes run before a connection has a shard, so their failures are reported for shard 0.
    let mut failed_handshakes = monitor.sources.host.failed_handshakes();
    for (index, shard) in now.shards.iter().enumerate() {
        out.add(Metric::ShardBusy, &[&index], shard.busy_time.as_secs_f64());
        out.add(Metric::ShardLongestStep, &[&index], shard.metrics.longest_step.as_secs_f64());
        out.add(Metric::ShardMessages, &[&index], shard.metrics.shard_messages);
        out.add(Metric::ShardCopiedBytes, &[&index], shard.metrics.shard_copied_bytes);

        let mut listeners = shard.metrics.listeners.clone();
        for (listener, count) in std::mem::take(&mut failed_handshakes) {
            listeners.entry(listener).or_default().failed_logins += count;
        }
        for (listener, counters) in &listeners {
            out.add(Metric::ConnectionCount, &[listener, &index], counters.open_count());
            out.add(Metric::ConnectionCreation, &[listener, &index], counters.opened);
            out.add(Metric::FailedAuthentication, &[listener, &index], counters.failed_logins);
        }
    }
}
