//! The sizes and the upload lag of the tiered partitions that this node leads, and their series.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_broker::shard::LogSnapshot;
use ottla_metadata::image::MetadataImage;
use ottla_protocol::time::Monotonic;
use ottla_reports::report::TieringReport;

use super::replicas::Replicas;
use crate::metrics::{Metric, Writer};

/// The sample of a tiered partition on its leader.
#[derive(Debug)]
pub(super) struct Tiering {
    pub report: TieringReport,
    /// The reason why uploads fail, and the time of the first of the consecutive samples with a failure.
    pub failure: Option<(Arc<str>, Monotonic)>,
}

impl Tiering {
    /// Returns the sample at the time `at`, or `None` unless `log` is that of a tiered partition's leader.
    pub fn of(log: &LogSnapshot, previous: Option<&Self>, at: Monotonic) -> Option<Self> {
        let tiers = log.tiering.as_deref()?;
        if !log.is_leader {
            return None;
        }

        let failing_since =
            previous.and_then(|earlier| earlier.failure.as_ref()).map_or(at, |(_, since)| *since);
        let failure = tiers.copy_failure.clone().map(|reason| (reason, failing_since));
        // A leader that cannot read `__remote_log_metadata` does not know whether a segment is due.
        let waiting_since = tiers.copy_pending_since.or(failure.as_ref().map(|(_, since)| *since));

        let report = TieringReport {
            local_bytes: log.size,
            remote_bytes: tiers.remote_size,
            remote_segment_count: tiers.remote_segment_count.into(),
            upload_lag_bytes: tiers.copy_lag_size,
            upload_lag_segment_count: tiers.copy_lag_segment_count.into(),
            upload_wait_seconds: waiting_since.map_or(0.0, |since| at.since(since).as_secs_f64()),
            failing_count: failure.is_some().into(),
        };
        Some(Self { report, failure })
    }
}

/// Returns the sum of the led partitions of each tiered topic, by name.
pub(super) fn by_topic<'a>(
    image: &'a MetadataImage,
    replicas: &Replicas,
) -> BTreeMap<&'a str, TieringReport> {
    let mut topics = BTreeMap::<&str, TieringReport>::new();
    for (id, tiering) in replicas.tiered() {
        if let Some(topic) = image.topics.by_id(id.topic_id) {
            topics.entry(&topic.name).or_default().add(&tiering.report);
        }
    }
    topics
}

pub(super) fn write_metrics(image: &MetadataImage, replicas: &Replicas, out: &mut Writer) {
    let mut total = TieringReport::default();
    for (topic, report) in by_topic(image, replicas) {
        total.add(&report);
        for (metric, value) in series(&report) {
            out.add(metric, &[&topic], value);
        }
    }
    for (metric, value) in series(&total) {
        out.add_total(metric, value);
    }

    // The shards share the cache and the readers.
    let shared = replicas.shards.first().map(|shard| &shard.remote_storage);
    out.add(Metric::RemoteReaderQueueSize, &[], shared.map_or(0, |storage| storage.pending_read_count));
    out.add(Metric::RemoteCacheSize, &[], shared.map_or(0, |storage| storage.cached_size));
    out.add(Metric::ServicesHeld, &[], usize::from(shared.is_some_and(|storage| storage.are_services_held)));
}

fn series(report: &TieringReport) -> [(Metric, f64); 5] {
    [
        (Metric::RemoteCopyLagBytes, report.upload_lag_bytes as f64),
        (Metric::RemoteCopyLagSegments, report.upload_lag_segment_count as f64),
        (Metric::RemoteCopyWait, report.upload_wait_seconds),
        (Metric::RemoteLogSizeBytes, report.remote_bytes as f64),
        (Metric::RemoteLogMetadataCount, report.remote_segment_count as f64),
    ]
}
