//! The latency of requests, and of what they wait for: disks, followers, shards and remote storage.
//!
//! Each latency is a [`Series`], which compares it with its own past. `findings` reports the slow ones.

mod findings;
mod remote_reads;
mod series;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::future::join_all;
use ottla_broker::metrics::{Histogram, RequestKind};
use ottla_metadata::image::MetadataImage;
use ottla_protocol::api::ApiKey;
use ottla_protocol::time::Monotonic;
use ottla_protocol::types::BrokerId;

use self::remote_reads::RemoteReads;
use self::series::{Bounds, Series, median};
use crate::counters::Reading;
use crate::disk_timers::{DiskTimer, DiskTimers};
use crate::metrics::{Metric, Writer};
use crate::monitor::repeat;
use crate::partitions::replicas::Replicas;
use crate::{Monitor, Sources};

/// Minimum time between two samples. With less, a single pause would span enough of them for a finding.
const INTERVAL_MIN: Duration = Duration::from_secs(1);
/// Time between two pings of the shards. It is no round number, so that periodic pauses cannot avoid them.
const PING_INTERVAL: Duration = Duration::from_millis(730);

/// The requests of producers and consumers that should get a response at once. Others wait by design, as
/// JoinGroup does, or take as long as their sender's task needs, as CreateTopics does.
const IMMEDIATE_APIS: [ApiKey; 15] = [
    ApiKey::Produce,
    ApiKey::Metadata,
    ApiKey::FindCoordinator,
    ApiKey::OffsetCommit,
    ApiKey::OffsetFetch,
    ApiKey::Heartbeat,
    ApiKey::ConsumerGroupHeartbeat,
    ApiKey::ShareGroupHeartbeat,
    ApiKey::StreamsGroupHeartbeat,
    ApiKey::ShareAcknowledge,
    ApiKey::InitProducerId,
    ApiKey::AddPartitionsToTxn,
    ApiKey::AddOffsetsToTxn,
    ApiKey::TxnOffsetCommit,
    ApiKey::EndTxn,
];
/// The long polls. Only their time in the handler counts.
const POLLING_APIS: [ApiKey; 2] = [ApiKey::Fetch, ApiKey::ShareFetch];
/// The quantile of requests that is judged. The median would hide a problem of some partitions.
const REQUEST_RANK: f64 = 0.9;

const REQUEST_BOUNDS: Bounds = Bounds { floor_ms: 100.0, ceiling_ms: 500.0 };
const FOLLOWER_BOUNDS: Bounds = Bounds { floor_ms: 75.0, ceiling_ms: 250.0 };
const SHARD_BOUNDS: Bounds = Bounds { floor_ms: 100.0, ceiling_ms: 250.0 };
/// The bounds of operations that reach only the page cache, and of those that wait for the device.
const CACHE_BOUNDS: Bounds = Bounds { floor_ms: 10.0, ceiling_ms: 20.0 };
const DEVICE_BOUNDS: Bounds = Bounds { floor_ms: 40.0, ceiling_ms: 250.0 };

/// The latencies of this broker.
#[derive(Default)]
pub(crate) struct Latency {
    state: Mutex<State>,
    /// It has its own lock, because the monitor's thread must not wait for a scan of all replicas.
    pings: Mutex<Pings>,
}

#[derive(Default)]
struct State {
    requests: BTreeMap<ApiKey, Timed>,
    /// The operations of each log directory, by its index and their name.
    disks: BTreeMap<(usize, &'static str), Timed>,
    followers: BTreeMap<BrokerId, Series>,
    shards: Series,
    remote_reads: RemoteReads,
}

/// A series whose values are a quantile of a growing histogram.
#[derive(Default)]
struct Timed {
    previous: Histogram,
    series: Series,
}

/// The delays of empty calls to the shards. A request waits as long in its socket, before anything times it.
#[derive(Default)]
struct Pings {
    /// The delays since the last sample.
    delays: Vec<Duration>,
    /// The time at which the current ping is or was due.
    due_at: Option<Monotonic>,
}

impl Latency {
    /// Takes samples until the future is dropped.
    pub async fn run(monitor: &Arc<Monitor>) {
        let sources = &monitor.sources;
        let interval = sources.config.monitor.interval.max(INTERVAL_MIN);
        let sampling = repeat(interval, async || {
            let reading = monitor.traffic.counters.read(sources).await;
            let monitor = Arc::clone(monitor);
            let sample = move || monitor.latency.sample(&monitor, &reading, interval);
            // It fails only while the runtime shuts down.
            let _ = tokio::task::spawn_blocking(sample).await;
        });
        tokio::join!(sampling, monitor.latency.ping_shards(sources));
    }

    pub fn write_metrics(&self, sources: &Sources, out: &mut Writer) {
        if !sources.config.node.roles.broker {
            return;
        }

        for timers in &sources.disk_timers {
            for (name, timer, _) in operations(timers) {
                out.add_histogram(
                    Metric::DiskOperationDuration,
                    &[&timers.path.display(), &name],
                    &timer.durations(),
                );
            }
        }

        let state = lock(&self.state);
        let seconds = |series: &Series| series.current_ms().unwrap_or(0.0) / 1e3;
        for (follower, series) in &state.followers {
            out.add(Metric::FollowerDelay, &[follower], seconds(series));
        }
        out.add(Metric::SchedulingDelay, &[], seconds(&state.shards));

        let slow_count = state.requests.values().filter(|timed| timed.series.is_slow()).count();
        out.add(Metric::SlowRequestKinds, &[], slow_count);
    }

    async fn ping_shards(&self, sources: &Sources) {
        loop {
            // The delay counts from the planned time, so it includes a pause of the whole process.
            let due_at = sources.host.now().mono + PING_INTERVAL;
            lock(&self.pings).due_at = Some(due_at);
            tokio::time::sleep(PING_INTERVAL).await;

            join_all(sources.data_shards().map(|shard| sources.read_shard(shard, |_, _| ()))).await;
            lock(&self.pings).delays.push(sources.host.now().mono.since(due_at));
        }
    }

    /// Adds a value to each series. O(replicas).
    fn sample(&self, monitor: &Monitor, reading: &Reading, interval: Duration) {
        let replicas = monitor.partitions.latest();
        let shard_delay_ms = lock(&self.pings).take_mean_ms(reading.at);

        let mut state = lock(&self.state);
        state.shards.push(shard_delay_ms, SHARD_BOUNDS);
        state.sample_requests(reading, interval);
        state.sample_disks(&monitor.sources.disk_timers);
        state.sample_followers(&replicas, &monitor.sources.image(), interval);
        state.remote_reads.sample(&replicas, interval, reading.at);
    }
}

impl State {
    fn sample_requests(&mut self, reading: &Reading, interval: Duration) {
        for api in IMMEDIATE_APIS {
            let kind = RequestKind::of(api);
            let Some(metrics) = reading.total.requests.kinds.get(&kind) else { continue };
            let timed = self.requests.entry(api).or_default();
            let completed_ms =
                timed.advance(metrics.total_time.since(&metrics.held_total_time), REQUEST_RANK);

            // A request that hangs is in no histogram yet, and its client may send no other.
            let longest_wait = reading.total.waiting_since.get(&kind).map(|since| reading.at.since(*since));
            let hanging_ms = longest_wait.filter(|wait| *wait >= interval).map(millis);
            timed.series.push(hanging_ms.or(completed_ms), REQUEST_BOUNDS);
        }

        for api in POLLING_APIS {
            let Some(metrics) = reading.total.requests.kinds.get(&RequestKind::of(api)) else { continue };
            let timed = self.requests.entry(api).or_default();
            let handler_ms = timed.advance(metrics.local_time.clone(), REQUEST_RANK);
            timed.series.push(handler_ms, REQUEST_BOUNDS);
        }
    }

    fn sample_disks(&mut self, dirs: &[Arc<DiskTimers>]) {
        for (index, timers) in dirs.iter().enumerate() {
            for (name, timer, bounds) in operations(timers) {
                let timed = self.disks.entry((index, name)).or_default();
                let median_ms = timed.advance(timer.durations(), 0.5);
                timed.series.push(median_ms, bounds);
                timer.start_sample();
            }
        }
    }

    fn sample_followers(&mut self, replicas: &Replicas, image: &MetadataImage, interval: Duration) {
        let mut delays_ms = BTreeMap::<BrokerId, Vec<f64>>::new();
        for (_, replica, at) in replicas.sampled() {
            for (follower, delay) in &replica.log.follower_delays {
                delays_ms.entry(*follower).or_default().extend(delay.recent(interval, at).map(millis));
                self.followers.entry(*follower).or_default();
            }
        }

        self.followers.retain(|follower, _| image.cluster.brokers.contains_key(follower));
        for (follower, series) in &mut self.followers {
            series.push(delays_ms.remove(follower).and_then(median), FOLLOWER_BOUNDS);
        }
    }
}

impl Timed {
    /// Returns a quantile, in milliseconds, of the measurements that `total` has gained since the last call.
    fn advance(&mut self, total: Histogram, rank: f64) -> Option<f64> {
        let added = total.since(&self.previous);
        self.previous = total;
        (added.count() > 0).then(|| added.quantile_ms(rank))
    }
}

impl Pings {
    /// Returns the mean delay since the last call, including that of a ping that still waits.
    fn take_mean_ms(&mut self, now: Monotonic) -> Option<f64> {
        let mut delays = std::mem::take(&mut self.delays);
        delays.extend(self.due_at.filter(|due_at| *due_at < now).map(|due_at| now.since(due_at)));
        (!delays.is_empty()).then(|| millis(delays.iter().sum()) / delays.len() as f64)
    }
}

/// Returns the name, the timer and the bounds of each kind of operation.
fn operations(timers: &DiskTimers) -> [(&'static str, &DiskTimer, Bounds); 3] {
    [
        ("read", &timers.read, DEVICE_BOUNDS),
        ("write", &timers.write, CACHE_BOUNDS),
        ("sync", &timers.sync, DEVICE_BOUNDS),
    ]
}

fn millis(duration: Duration) -> f64 {
    duration.as_secs_f64() * 1e3
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
