//! The floor of a broker's latency under a sustained load: threads that only append the same bytes to files.
//! They use no network, never sync, and delete nothing until the end.

use std::fs::{self, File};
use std::io::{self, Write};
use std::thread;
use std::time::{Duration, Instant};

use crate::Outcome;
use crate::arguments::Arguments;
use crate::report::Report;

/// Maximum size of a file in bytes: the default size of a segment.
const FILE_SIZE_MAX: usize = 1 << 30;

/// The writes of one thread.
#[derive(Clone, Copy)]
struct Writes {
    started: Instant,
    count: usize,
    /// Writes per second.
    rate: f64,
    /// Size of a write in bytes.
    size: usize,
}

/// Runs `appends`. A latency counts from the time at which the write was due.
pub fn run(arguments: &Arguments) -> Outcome {
    let prefix = arguments.text("file")?;
    let writer_count: usize = arguments.number("writers")?;
    let rate: f64 = arguments.number("rate")?;
    let seconds: f64 = arguments.number("seconds")?;
    let size = arguments.number("size")?;

    let mut report = Report::start(&[]);
    let writes = Writes { started: Instant::now(), count: (rate * seconds) as usize, rate, size };
    let latencies_by_writer = thread::scope(|scope| {
        let spawn = |writer| scope.spawn(move || append(&format!("{prefix}-{writer}"), writes));
        let writers: Vec<_> = (0..writer_count).map(spawn).collect();
        writers.into_iter().map(|writer| writer.join().expect("a writer panicked")).collect::<io::Result<Vec<_>>>()
    })?;

    for latencies in latencies_by_writer {
        for (number, latency) in latencies.into_iter().enumerate() {
            report.record_timed_latency(writes.due(number), latency);
        }
    }
    report.maybe_save_latencies(arguments)?;

    for writer in 0..writer_count {
        for file_number in 0..writes.count.div_ceil(writes.count_per_file()) {
            fs::remove_file(format!("{prefix}-{writer}-{file_number}"))?;
        }
    }
    Ok(report.finish())
}

impl Writes {
    fn due(self, number: usize) -> Instant {
        self.started + Duration::from_secs_f64(number as f64 / self.rate)
    }

    fn count_per_file(self) -> usize {
        (FILE_SIZE_MAX / self.size).max(1)
    }
}

/// Performs the writes, and returns the latency of each.
fn append(prefix: &str, writes: Writes) -> io::Result<Vec<Duration>> {
    let bytes = vec![b'x'; writes.size];
    let mut latencies = Vec::with_capacity(writes.count);

    for (file_number, first) in (0..writes.count).step_by(writes.count_per_file()).enumerate() {
        let mut file = File::create(format!("{prefix}-{file_number}"))?;
        for number in first..writes.count.min(first + writes.count_per_file()) {
            let due = writes.due(number);
            thread::sleep(due.saturating_duration_since(Instant::now()));
            file.write_all(&bytes)?;
            latencies.push(due.elapsed());
        }
    }
    Ok(latencies)
}
