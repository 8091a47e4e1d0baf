//! Measurements of the machine without a broker: a thread's CPU time, and the speed of synced writes.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::net::TcpListener;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::thread;
use std::time::{Duration, Instant};

use rustix::fs::OFlags;
use rustix::net::sockopt;
use rustix::time::{ClockId, clock_gettime};

use crate::Outcome;
use crate::arguments::Arguments;

/// Numbers of concurrent writers that `syncs` tries.
const WRITER_COUNTS: [usize; 3] = [1, 2, 4];
/// Minimum size of a writer's file.
const FILE_SIZE: usize = 16 << 20;
/// Alignment of the address, position and size of a write, as `O_DIRECT` requires.
const BLOCK_SIZE: usize = 4096;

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
        let seconds = self.started.elapsed().as_secs_f64();
        let cpu = thread_cpu_seconds() - self.cpu_before;
        let millions = requests as f64 / 1e6;
        let gb = bytes as f64 / 1e9;
        format!(
            "{{\"requests_per_s\":{:.0},\"cpu_s_per_million\":{:.3},\"mb_per_s\":{:.0},\"cpu_s_per_gb\":{:.4}}}",
            requests as f64 / seconds,
            cpu / millions,
            gb * 1000.0 / seconds,
            cpu / gb
        )
    }
}

/// Runs `syncs`: the limit of a broker that syncs before it responds, with `--in-flight` requests of `--size`
/// bytes. The next request cannot arrive until a sync has completed, so the sync latency bounds the rate.
///
/// The result is the best of several strategies: the requests are split among one to four writers, which
/// write through the page cache or directly. All overwrite allocated blocks, so that no sync writes metadata.
/// `sync_ms` is the time for writing and syncing all requests at once.
pub fn syncs(arguments: &Arguments) -> Outcome {
    let in_flight: usize = arguments.number("in-flight")?;
    let size: usize = arguments.number("size")?;
    let duration = Duration::from_secs_f64(arguments.number("seconds")?) / (2 * WRITER_COUNTS.len() as u32);
    let file_size = FILE_SIZE.max((in_flight * size).next_multiple_of(BLOCK_SIZE));
    let buffer = vec![b'x'; file_size + BLOCK_SIZE];
    let bytes = &buffer[buffer.as_ptr().align_offset(BLOCK_SIZE)..][..file_size];
    let prefix = arguments.text("file")?;
    let paths: Vec<_> = (0..in_flight.min(4)).map(|index| format!("{prefix}-{index}")).collect();
    for path in &paths {
        // Small writes create small folios in the page cache. A sync writes a dirty folio as a whole.
        let file = File::create(path)?;
        (0..file_size)
            .step_by(BLOCK_SIZE)
            .try_for_each(|at| file.write_all_at(&bytes[..BLOCK_SIZE], at as u64))?;
        file.sync_all()?;
    }
    let mut best = 0.0_f64;
    let mut best_of_one = 0.0_f64;
    for flags in [OFlags::empty(), OFlags::DIRECT] {
        let open = |path| OpenOptions::new().write(true).custom_flags(flags.bits() as i32).open(path);
        let files = match paths.iter().map(open).collect::<io::Result<Vec<_>>>() {
            // The file system has no direct I/O.
            Err(error) if error.kind() == io::ErrorKind::InvalidInput => continue,
            files => files?,
        };
        for writer_count in WRITER_COUNTS.into_iter().filter(|count| *count <= files.len()) {
            let share = in_flight / writer_count;
            let piece = &bytes[..(share * size).next_multiple_of(BLOCK_SIZE)];
            let syncs_per_s = thread::scope(|scope| {
                let spawn = |file| scope.spawn(move || overwrite(file, file_size, piece, duration));
                let writers: Vec<_> = files[..writer_count].iter().map(spawn).collect();
                writers
                    .into_iter()
                    .map(|writer| writer.join().expect("a writer panicked"))
                    .sum::<io::Result<f64>>()
            })?;
            best = best.max(syncs_per_s * share as f64);
            if writer_count == 1 {
                best_of_one = best_of_one.max(syncs_per_s);
            }
        }
    }
    paths.iter().try_for_each(fs::remove_file)?;
    let mb_per_s = best * size as f64 / 1e6;
    let sync_ms = 1000.0 / best_of_one;
    Ok(format!("{{\"requests_per_s\":{best:.0},\"mb_per_s\":{mb_per_s:.2},\"sync_ms\":{sync_ms:.3}}}"))
}

/// Writes and syncs `piece` at successive positions of a file, for `duration`. Returns the syncs per second.
fn overwrite(file: &File, file_size: usize, piece: &[u8], duration: Duration) -> io::Result<f64> {
    let started = Instant::now();
    let mut count = 0;
    while count == 0 || started.elapsed() < duration {
        file.write_all_at(piece, (count % (file_size / piece.len()) * piece.len()) as u64)?;
        file.sync_data()?;
        count += 1;
    }
    Ok(count as f64 / started.elapsed().as_secs_f64())
}
