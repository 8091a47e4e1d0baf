//! Measurements of the machine without a broker: a thread's CPU time, and the speed of the disk.

use std::fs::OpenOptions;
use std::net::TcpListener;
use std::os::unix::fs::FileExt;
use std::thread;
use std::time::Instant;

use rustix::net::sockopt;
use rustix::time::{ClockId, clock_gettime};

use crate::Outcome;
use crate::arguments::Arguments;

/// Returns the CPU time of the calling thread, in seconds.
fn thread_cpu_seconds() -> f64 {
    let time = clock_gettime(ClockId::ThreadCPUTime);
    time.tv_sec as f64 + time.tv_nsec as f64 / 1e9
}

/// Binds a loopback listener whose connections are not paced, whatever the system's default. Pacing costs
/// time.
pub fn unpaced_listener() -> std::io::Result<TcpListener> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    sockopt::set_tcp_congestion(&listener, "reno")?;
    Ok(listener)
}

/// Wall-clock and CPU time of the calling thread since a starting point.
pub struct Cost {
    started: Instant,
    cpu_before: f64,
}

impl Cost {
    /// Starts measuring.
    pub fn start() -> Self {
        Self { started: Instant::now(), cpu_before: thread_cpu_seconds() }
    }

    /// Formats a JSON line for `requests` requests that moved `bytes` bytes in both directions together.
    pub fn of_requests(&self, requests: u64, bytes: u64) -> String {
        let (seconds, cpu) = (self.started.elapsed().as_secs_f64(), thread_cpu_seconds() - self.cpu_before);
        let (millions, gb) = (requests as f64 / 1e6, bytes as f64 / 1e9);
        format!(
            "{{\"requests_per_s\":{:.0},\"cpu_s_per_million\":{:.3},\"mb_per_s\":{:.0},\"cpu_s_per_gb\":{:.4}}}",
            requests as f64 / seconds,
            cpu / millions,
            gb * 1000.0 / seconds,
            cpu / gb
        )
    }
}

/// Measures the disk: large sequential writes with one final sync, then small writes that are synced
/// individually.
pub fn disk(arguments: &Arguments) -> Outcome {
    const SYNCS: usize = 500;
    let total: u64 = arguments.number("bytes")?;
    let file = OpenOptions::new().write(true).create(true).truncate(true).open(arguments.text("file")?)?;
    let block = vec![b'x'; 1 << 20];
    let started = Instant::now();
    let mut at = 0;
    while at < total {
        let part = block.len().min((total - at) as usize);
        file.write_all_at(&block[..part], at)?;
        at += part as u64;
    }
    file.sync_data()?;
    let seconds = started.elapsed().as_secs_f64();
    let mut took = Vec::with_capacity(SYNCS);
    for _ in 0..SYNCS {
        let started = Instant::now();
        file.write_all_at(&block[..1024], at)?;
        file.sync_data()?;
        took.push(started.elapsed().as_secs_f64() * 1000.0);
        at += 1024;
    }
    took.sort_by(f64::total_cmp);
    Ok(format!("{{\"mb_per_s\":{:.0},\"p50_ms\":{:.3}}}", total as f64 / 1e6 / seconds, took[SYNCS / 2]))
}

/// Measures the throughput limit of a log that syncs before it acknowledges: threads append to files and sync
/// them.
pub fn appends(arguments: &Arguments) -> Outcome {
    let (total, files): (u64, u64) = (arguments.number("bytes")?, arguments.number("files")?);
    let (size, together): (usize, u64) = (arguments.number("size")?, arguments.number("together")?);
    let path = arguments.text("file")?;
    let piece = vec![b'x'; size];
    let each = total / files;
    let append = |number: u64| -> std::io::Result<()> {
        let path = format!("{path}-{number}");
        let file = OpenOptions::new().write(true).create(true).truncate(true).open(&path)?;
        let mut at = 0;
        while at < each {
            for _ in 0..together {
                file.write_all_at(&piece, at)?;
                at += size as u64;
            }
            file.sync_data()?;
        }
        std::fs::remove_file(path)
    };
    let started = Instant::now();
    thread::scope(|scope| {
        let threads: Vec<_> = (0..files).map(|number| scope.spawn(move || append(number))).collect();
        threads
            .into_iter()
            .try_for_each(|thread| thread.join().map_err(|_| "a thread failed")?.map_err(Box::from))
    })
    .map_err(|error: Box<dyn std::error::Error + Send + Sync>| error.to_string())?;
    Ok(format!("{{\"mb_per_s\":{:.0}}}", total as f64 / 1e6 / started.elapsed().as_secs_f64()))
}
