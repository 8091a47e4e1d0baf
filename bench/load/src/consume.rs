//! One consumer that reads a known range of offsets as fast as it can, and verifies that none is missing.

use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use crate::Outcome;
use crate::arguments::Arguments;
use crate::report::Report;
use crate::wire::{self, Fetched};

/// The default of the Java consumer's `max.partition.fetch.bytes`.
const BYTES_MAX: i32 = 1 << 20;
/// Maximum time without a record.
const TIMEOUT: Duration = Duration::from_secs(120);

/// Runs `consume` on partition 0, from offset 0 to `--end` (exclusive). With `--seconds`, it starts over at
/// the end until that time has passed.
pub fn run(arguments: &Arguments) -> Outcome {
    let end: i64 = arguments.number("end")?;
    let seconds: f64 = arguments.number_or("seconds", 0.0)?;
    let stream = TcpStream::connect(arguments.text("broker")?)?;
    stream.set_nodelay(true)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    let mut consumer = Consumer { stream, topic: arguments.text("topic")?, response: Vec::new() };
    // A broker that has just started may not serve the range yet. Reading the last batch leaves the start of
    // the range out of the broker's cache.
    let waiting_since = Instant::now();
    while let Fetched { error, next_offset: None, .. } = consumer.fetch(end - 1, 1)? {
        if waiting_since.elapsed() > TIMEOUT {
            return Err(format!("timed out before offset {} was readable: error {error}", end - 1).into());
        }
        std::thread::sleep(Duration::from_millis(20));
    }

    let mut report = Report::start(&arguments.list("pid")?);
    let started = Instant::now();
    let mut offset = 0;
    let mut received_at = started;
    while if seconds > 0.0 { started.elapsed().as_secs_f64() < seconds } else { offset < end } {
        if offset >= end {
            offset = 0;
        }
        let sent_at = Instant::now();
        let Fetched { error, next_offset, records, .. } = consumer.fetch(offset, BYTES_MAX)?;
        report.record_latency(sent_at.elapsed());
        let next = next_offset.unwrap_or(offset);
        if error != 0 || next != offset + records as i64 {
            return Err(format!("offset {offset}: error {error}, {records} records up to {next}").into());
        }
        if records > 0 {
            received_at = Instant::now();
        } else if received_at.elapsed() > TIMEOUT {
            return Err(format!("timed out at offset {offset}").into());
        }
        offset = next;
        report.records += records;
        report.bytes += consumer.response.len() as u64;
    }
    Ok(report.finish())
}

/// Runs `capture`, and reports the number of records and of bytes in the batch.
pub fn capture(arguments: &Arguments) -> Outcome {
    let stream = TcpStream::connect(arguments.text("broker")?)?;
    let mut consumer = Consumer { stream, topic: arguments.text("topic")?, response: Vec::new() };

    // A limit of one byte returns exactly one batch.
    let Fetched { error, records, batches_size, .. } = consumer.fetch(arguments.number("offset")?, 1)?;
    if records == 0 {
        return Err(format!("no batch has the offset: error {error}").into());
    }

    // A producer sends the base offset 0. The CRC does not cover it.
    let start = consumer.response.len() - batches_size;
    let batch = &mut consumer.response[start..];
    batch[..8].fill(0);
    std::fs::write(arguments.text("file")?, batch)?;
    Ok(format!("{{\"records\":{records},\"bytes\":{batches_size}}}"))
}

struct Consumer<'a> {
    stream: TcpStream,
    topic: &'a str,
    /// The latest response. The buffer is reused, so that the client needs little CPU time.
    response: Vec<u8>,
}

impl Consumer<'_> {
    fn fetch(&mut self, offset: i64, bytes_max: i32) -> io::Result<Fetched> {
        self.stream.write_all(&wire::fetch(self.topic, 0, offset, bytes_max))?;
        let mut size = [0; 4];
        self.stream.read_exact(&mut size)?;
        self.response.resize(u32::from_be_bytes(size) as usize, 0);
        self.stream.read_exact(&mut self.response)?;
        let fetched = self.response.get(4..).and_then(wire::fetched);
        fetched.ok_or_else(|| io::Error::other("received a truncated response"))
    }
}
