//! The figures of one run, as a line of JSON.

use std::fmt::Write;
use std::time::{Duration, Instant};

use crate::arguments::Arguments;

/// Returns the user and system CPU time of a process in seconds, or 0 for pid 0.
pub fn cpu_seconds(pid: u32) -> f64 {
    let Ok(text) = std::fs::read_to_string(format!("/proc/{pid}/stat")) else { return 0.0 };
    let Some((_, fields)) = text.rsplit_once(')') else { return 0.0 };
    let ticks: u64 =
        fields.split_whitespace().skip(11).take(2).filter_map(|field| field.parse::<u64>().ok()).sum();
    // Linux reports hundredths of a second on all supported machines.
    ticks as f64 / 100.0
}

/// Collects the measurements of a run.
pub struct Report {
    started: Instant,
    pids: Vec<u32>,
    broker_cpu_before: f64,
    own_cpu_before: f64,
    /// In microseconds.
    latencies: Vec<u32>,
    /// For each of `latencies`, the milliseconds from `started` to its due time. Empty if those are unknown.
    due_times: Vec<u32>,
    /// Bytes on the wire: sent for produce, received for fetch.
    pub bytes: u64,
    /// Records sent or read.
    pub records: u64,
    /// Number of responses with an error.
    pub errors: u64,
}

impl Report {
    /// Starts the clocks. `pids` are the processes whose CPU time counts as the broker's.
    pub fn start(pids: &[u32]) -> Self {
        Self {
            started: Instant::now(),
            pids: pids.to_vec(),
            broker_cpu_before: pids.iter().copied().map(cpu_seconds).sum(),
            own_cpu_before: cpu_seconds(std::process::id()),
            latencies: Vec::with_capacity(1 << 20),
            due_times: Vec::with_capacity(1 << 20),
            bytes: 0,
            records: 0,
            errors: 0,
        }
    }

    /// Discards all measurements except the errors, and restarts the clocks.
    pub fn restart(&mut self) {
        *self = Self { errors: self.errors, ..Self::start(&self.pids) };
    }

    /// Records the time from a request's send time, or due time, to its response.
    pub fn record_latency(&mut self, latency: Duration) {
        self.latencies.push(u32::try_from(latency.as_micros()).unwrap_or(u32::MAX));
    }

    /// Like [`Self::record_latency`], for a run that saves its latencies. A request that was due before the
    /// start counts as due at the start.
    pub fn record_timed_latency(&mut self, due: Instant, latency: Duration) {
        self.due_times.push(due.saturating_duration_since(self.started).as_millis() as u32);
        self.record_latency(latency);
    }

    /// Writes the file `--latencies`, if there is that option. Each line has the due time of a request in
    /// milliseconds, and its latency in microseconds. Call it before any percentile, which sorts them.
    pub fn maybe_save_latencies(&self, arguments: &Arguments) -> std::io::Result<()> {
        let Ok(path) = arguments.text("latencies") else { return Ok(()) };

        let mut text = String::new();
        for (due_ms, latency_us) in self.due_times.iter().zip(&self.latencies) {
            let _ = writeln!(text, "{due_ms} {latency_us}");
        }
        std::fs::write(path, text)
    }

    /// Returns the latency in milliseconds that `share` of the requests do not exceed, or 0 without requests.
    pub fn percentile_ms(&mut self, share: f64) -> f64 {
        self.latencies.sort_unstable();
        let count = self.latencies.len();
        let index = ((count as f64 * share).ceil() as usize).clamp(1, count.max(1)) - 1;
        self.latencies.get(index).map_or(0.0, |&us| f64::from(us) / 1000.0)
    }

    /// Like [`Self::finish`], with one more figure.
    pub fn finish_with(self, name: &str, value: f64) -> String {
        format!("{},\"{name}\":{value:.3}}}", self.finish().trim_end_matches('}'))
    }

    /// Formats the figures. A GB is 1,000,000,000 bytes on the wire.
    pub fn finish(mut self) -> String {
        let seconds = self.started.elapsed().as_secs_f64();
        let requests = self.latencies.len();
        let [p50, p99, p999, max] = [0.5, 0.99, 0.999, 1.0].map(|share| self.percentile_ms(share));
        let mut line = format!(
            "{{\"requests\":{requests},\"errors\":{},\"records\":{},\"seconds\":{seconds:.3},\"requests_per_s\":{:.0},\
             \"records_per_s\":{:.0},\"mb_per_s\":{:.2},\"p50_ms\":{p50:.3},\"p99_ms\":{p99:.3},\"p999_ms\":{p999:.3},\"max_ms\":{max:.3}",
            self.errors,
            self.records,
            requests as f64 / seconds,
            self.records as f64 / seconds,
            self.bytes as f64 / seconds / 1e6,
        );
        let own = cpu_seconds(std::process::id()) - self.own_cpu_before;
        let _ = write!(line, ",\"client_cpu_s\":{own:.2}");
        if !self.pids.is_empty() {
            let cpu = self.pids.iter().copied().map(cpu_seconds).sum::<f64>() - self.broker_cpu_before;
            let _ = write!(line, ",\"broker_cpu_s\":{cpu:.2}");
            if self.bytes > 0 {
                let _ = write!(line, ",\"cpu_s_per_gb\":{:.4}", cpu / (self.bytes as f64 / 1e9));
            }
            let _ = write!(line, ",\"cpu_s_per_million\":{:.3}", cpu / (requests.max(1) as f64 / 1e6));
        }
        line.push('}');
        line
    }
}
