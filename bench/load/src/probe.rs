//! The cost of one kind of request on an otherwise idle broker. Only one request is in flight at any time, so
//! no two share any work.

use std::collections::BTreeMap;
use std::net::TcpStream;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use crate::Outcome;
use crate::arguments::Arguments;
use crate::segments::BATCHES_PER_SEGMENT;
use crate::topic::call;
use crate::wire;

/// A prime. Its multiples visit all segments, in an order without locality.
const STRIDE: i64 = 1_000_003;

/// Runs `probe`. Requests rotate over the connections, and after each rotation move on by one partition, so
/// that every connection uses every partition equally often.
pub fn run(arguments: &Arguments) -> Outcome {
    let mut streams = Vec::new();
    for _ in 0..arguments.number_or("connections", 1)? {
        let stream = TcpStream::connect(arguments.text("broker")?)?;
        stream.set_nodelay(true)?;
        streams.push(stream);
    }
    let mut operation = Operation::new(arguments, &mut streams[0])?;
    let count: usize = arguments.number("requests")?;
    let pid: u32 = arguments.number("pid")?;
    let partitions: usize = arguments.number_or("partitions", 1)?;
    let connections = streams.len();
    let mut latencies = Vec::with_capacity(count);
    let before = thread_cpu_ns(pid);
    for number in 0..count {
        let targets = (0..operation.each).map(|index| ((number / connections + index) % partitions) as i32);
        let request = operation.request(number as i64, targets.collect());
        let started = Instant::now();
        let response = call(&mut streams[number % connections], &request)?;
        latencies.push(started.elapsed());
        if operation.is_expected(number as i64, &response) != Some(true) {
            return Err(format!("unexpected response to request {number}").into());
        }
    }
    let cpu_us = cpu_us_since(pid, &before) / count as f64;
    latencies.sort_unstable();
    let p50_us = latencies.get(count / 2).ok_or("no requests")?.as_secs_f64() * 1e6;
    Ok(format!("{{\"cpu_us\":{cpu_us:.2},\"p50_us\":{p50_us:.2}}}"))
}

/// Runs `cpu`: reports the CPU time that a process uses within `--seconds`.
pub fn cpu(arguments: &Arguments) -> Outcome {
    let pid = arguments.number("pid")?;
    let before = thread_cpu_ns(pid);
    std::thread::sleep(Duration::from_secs_f64(arguments.number("seconds")?));
    Ok(format!("{{\"cpu_us\":{:.0}}}", cpu_us_since(pid, &before)))
}

enum Kind {
    /// Appends `batch`. With a `step`, the timestamp rises by that many milliseconds with each request.
    Produce { batch: Vec<u8>, step: i64 },
    /// Fetches the last batch of partition 0, which has this offset, or the same offset of other partitions.
    Tail(i64),
    /// Fetches one batch of a log that `fill` has written.
    Offset,
    /// Looks up the timestamp of one record of a log that `fill` has written.
    Time,
}

struct Operation<'a> {
    kind: Kind,
    topic: &'a str,
    /// Number of partitions in a Produce request.
    each: usize,
    /// Number of segments that the seeks are spread over, and the distance between two of them in segments.
    segments: (i64, i64),
    first_timestamp: i64,
}

impl<'a> Operation<'a> {
    fn new(arguments: &'a Arguments, stream: &mut TcpStream) -> Result<Self, Box<dyn std::error::Error>> {
        let topic = arguments.text("topic")?;
        let kind = match arguments.text("operation")? {
            "produce" => Kind::Produce {
                batch: match arguments.text("batch") {
                    Ok(path) => std::fs::read(path)?,
                    Err(_) => wire::batch(arguments.number_or("records", 1)?, 100),
                },
                step: arguments.number_or("timestamp-step", 0)?,
            },
            "tail" => {
                let end = wire::listed_offset(&call(stream, &wire::list_offset(topic, 0, wire::LATEST))?);
                Kind::Tail(end.ok_or("failed to list the end offset")? - 1)
            }
            "offset" => Kind::Offset,
            "time" => Kind::Time,
            other => return Err(format!("unknown operation `{other}`").into()),
        };
        Ok(Self {
            kind,
            topic,
            each: arguments.number_or("each", 1)?,
            segments: (arguments.number_or("segments", 1)?, arguments.number_or("distance", 1)?),
            first_timestamp: arguments.number_or("first-timestamp", 0)?,
        })
    }

    /// Returns the offset that seek `number` finds.
    fn offset(&self, number: i64) -> i64 {
        let (count, distance) = self.segments;
        number * STRIDE % count * distance * BATCHES_PER_SEGMENT + BATCHES_PER_SEGMENT / 2
    }

    fn request(&mut self, number: i64, partitions: Vec<i32>) -> Vec<u8> {
        let topic = self.topic;
        let offset = self.offset(number);
        match &mut self.kind {
            Kind::Produce { batch, step } => {
                if *step > 0 {
                    wire::set_timestamp(batch, self.first_timestamp + number * *step);
                }
                wire::produce(topic, partitions.into_iter(), batch, 1)
            }
            // A limit of one byte returns exactly one batch.
            Kind::Tail(last) => wire::fetch(topic, partitions[0], *last, 1),
            Kind::Offset => wire::fetch(topic, partitions[0], offset, 1),
            Kind::Time => wire::list_offset(topic, partitions[0], self.first_timestamp + offset),
        }
    }

    fn is_expected(&self, number: i64, response: &[u8]) -> Option<bool> {
        Some(match self.kind {
            Kind::Produce { .. } => wire::produce_error(response)? == 0,
            Kind::Tail(last) => wire::fetched(response)?.next_offset? > last,
            Kind::Offset => wire::fetched(response)?.next_offset? == self.offset(number) + 1,
            Kind::Time => wire::listed_offset(response)? == self.offset(number),
        })
    }
}

/// Returns the CPU time in microseconds that a process has used since [`thread_cpu_ns`] returned `before`.
fn cpu_us_since(pid: u32, before: &BTreeMap<PathBuf, u64>) -> f64 {
    let used = thread_cpu_ns(pid).into_iter().map(|(thread, ns)| ns - before.get(&thread).unwrap_or(&0));
    used.sum::<u64>() as f64 / 1e3
}

/// Returns the CPU time of each thread of a process in nanoseconds, by the path of its statistics. The total
/// of the process has a resolution of 10 ms, which is too coarse for a few requests.
fn thread_cpu_ns(pid: u32) -> BTreeMap<PathBuf, u64> {
    let threads = std::fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    let read = |path| {
        let ns = std::fs::read_to_string(&path).ok()?.split_whitespace().next()?.parse().ok()?;
        Some((path, ns))
    };
    threads.filter_map(|thread| read(thread.path().join("schedstat"))).collect()
}
