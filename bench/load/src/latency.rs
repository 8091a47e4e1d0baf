//! End-to-end latency at a fixed rate: from the time at which a record is due until a consumer has received
//! it. A slow response therefore also counts against the records that wait for it.

use std::io;
use std::net::TcpStream;
use std::thread;
use std::time::{Duration, Instant};

use crate::Outcome;
use crate::arguments::Arguments;
use crate::report::Report;
use crate::topic::call;
use crate::wire::{self, Fetched};

/// Maximum number of bytes of values per request, and of a fetch.
const BYTES_MAX: usize = 512 << 10;
/// Maximum delay of a record.
const TIMEOUT: Duration = Duration::from_secs(60);

/// The records of a run, and their due times.
#[derive(Clone, Copy)]
struct Schedule {
    started: Instant,
    /// Records per second.
    rate: f64,
    count: usize,
    /// Number of records at the start that are not measured.
    lead_in: usize,
}

impl Schedule {
    fn due(self, index: usize) -> Instant {
        self.started + Duration::from_secs_f64(index as f64 / self.rate)
    }
}

/// Runs `latency` on partition 0. It also reports `produce_p99_ms`, from the due time to the acknowledgment.
pub fn run(arguments: &Arguments) -> Outcome {
    let topic = arguments.text("topic")?.to_owned();
    let broker = arguments.brokers()?[0];
    let rate = arguments.number("rate")?;
    let size = arguments.number("size")?;
    let acks = arguments.number("acks")?;
    let records_in = |name| arguments.number::<f64>(name).map(|seconds| (seconds * rate) as usize);
    let lead_in = records_in("lead-in")?;
    let measured = records_in("seconds")?;
    let copy = arguments.text("copy").unwrap_or(broker);
    let mut producer = TcpStream::connect(broker)?;
    let mut consumer = TcpStream::connect(copy)?;
    producer.set_nodelay(true)?;
    consumer.set_nodelay(true)?;
    // After a write with acks=all, the high watermark is the offset of the next record.
    produce(&mut producer, &topic, &wire::batch(1, size), -1)?;
    let first_offset = fetch(&mut producer, &topic, 0)?.high_watermark;
    fetch(&mut consumer, &topic, first_offset - 1)?;

    let mut report = Report::start(&[]);
    let schedule = Schedule { started: Instant::now(), rate, count: lead_in + measured, lead_in };
    let own_topic = topic.clone();
    let mut sender = Some(thread::spawn(move || send_all(&mut producer, &own_topic, schedule, size, acks)));
    let mut received = 0;
    let mut produce_p99_ms = 0.0;
    while received < schedule.count {
        let next_offset = fetch(&mut consumer, &topic, first_offset + received as i64)?.next_offset;
        let now = Instant::now();
        let end = next_offset.map_or(received, |next| (next - first_offset) as usize);
        (received.max(lead_in)..end).for_each(|index| report.record_latency(now - schedule.due(index)));
        received = end;
        if let Some(sender) = sender.take_if(|sender| sender.is_finished() || received >= schedule.count) {
            produce_p99_ms = sender.join().map_err(|_| "the producer panicked")??;
        }
        if now > schedule.due(received) + TIMEOUT {
            return Err(format!("timed out after {received} records").into());
        }
    }
    Ok(report.finish_with("produce_p99_ms", produce_p99_ms))
}

/// Sends the records like a client with `linger.ms=0` and one request in flight: each request has all records
/// that are due. Returns the p99 of the acknowledgments in milliseconds.
fn send_all(
    stream: &mut TcpStream,
    topic: &str,
    schedule: Schedule,
    size: usize,
    acks: i16,
) -> io::Result<f64> {
    let mut sent = 0;
    let mut report = Report::start(&[]);
    while sent < schedule.count {
        thread::sleep(schedule.due(sent).saturating_duration_since(Instant::now()));
        let now = Instant::now();
        let due = (sent..schedule.count).take_while(|&index| schedule.due(index) <= now).count();
        let count = due.min(BYTES_MAX / size).max(1);
        produce(stream, topic, &wire::batch(count, size), acks)?;
        let now = Instant::now();
        let measured = sent.max(schedule.lead_in)..sent + count;
        measured.for_each(|index| report.record_latency(now - schedule.due(index)));
        sent += count;
    }
    Ok(report.percentile_ms(0.99))
}

fn produce(stream: &mut TcpStream, topic: &str, batch: &[u8], acks: i16) -> io::Result<()> {
    match wire::produce_error(&call(stream, &wire::produce(topic, 0..1, batch, acks))?) {
        Some(0) => Ok(()),
        error => Err(io::Error::other(format!("failed to produce: error {error:?}"))),
    }
}

fn fetch(stream: &mut TcpStream, topic: &str, offset: i64) -> io::Result<Fetched> {
    match wire::replica_fetched(&call(stream, &wire::replica_fetch(topic, 0, offset, BYTES_MAX as i32))?) {
        Some(fetched) if fetched.error == 0 => Ok(fetched),
        other => Err(io::Error::other(format!("failed to fetch: error {:?}", other.map(|it| it.error)))),
    }
}
