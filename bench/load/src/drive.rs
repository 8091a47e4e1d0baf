//! The load loop. Each connection keeps up to `depth` requests in flight, at full speed or at a constant
//! rate.

use std::collections::VecDeque;
use std::os::fd::AsFd;
use std::time::{Duration, Instant};

use rustix::buffer::spare_capacity;
use rustix::event::epoll;
use rustix::time::Timespec;

use crate::Outcome;
use crate::arguments::Arguments;
use crate::connection::Connection;
use crate::report::Report;
use crate::stream::{self, Stream};
use crate::wire;

/// Maximum time without any response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, PartialEq)]
enum Mode {
    Produce,
    Fetch,
    Api,
}

struct Run {
    mode: Mode,
    topic: String,
    bytes_max: i32,
    depth: usize,
    /// Maximum number of requests to send.
    requests: u64,
    /// Time from the start to the beginning of the measurement, until it has begun.
    lead_in: Option<Duration>,
    /// Time from the start to the last request. With it, fetches start over at the high watermark; without
    /// it, they end there.
    duration: Option<Duration>,
    /// Requests per second, or 0 for full speed.
    rate: f64,
    /// Number of records per request.
    records: u64,
    sent: u64,
    completed: u64,
    started: Instant,
    /// Connections that can take another request, when running at a constant rate.
    idle: VecDeque<usize>,
}

/// Runs `produce`, `fetch` or `api`.
pub fn run(command: &str, arguments: &Arguments) -> Outcome {
    let mode = match command {
        "produce" => Mode::Produce,
        "fetch" => Mode::Fetch,
        _ => Mode::Api,
    };
    let partitions: i32 = arguments.number_or("partitions", 1)?;
    let connections: usize = arguments.number_or("connections", 1)?;
    let each: i32 = arguments.number_or("each", 1)?;
    let records: usize = if mode == Mode::Produce { arguments.number("records")? } else { 0 };
    let seconds = |name| arguments.text(name).is_ok().then(|| arguments.number(name)).transpose();
    let lead_in = seconds("lead-in")?.map(Duration::from_secs_f64);
    let duration =
        seconds("seconds")?.map(|seconds| lead_in.unwrap_or_default() + Duration::from_secs_f64(seconds));
    let is_bounded = mode == Mode::Fetch || duration.is_some();
    let mut run = Run {
        mode,
        topic: if mode == Mode::Api { String::new() } else { arguments.text("topic")?.to_owned() },
        bytes_max: arguments.number_or("max-bytes", 1 << 20)?,
        depth: if mode == Mode::Fetch { 1 } else { arguments.number_or("depth", 1)? },
        requests: if is_bounded {
            arguments.number_or("requests", u64::MAX)?
        } else {
            arguments.number("requests")?
        },
        lead_in,
        duration,
        rate: arguments.number_or("rate", 0.0)?,
        records: records as u64 * each as u64,
        sent: 0,
        completed: 0,
        started: Instant::now(),
        idle: VecDeque::new(),
    };
    let batch = match (mode, arguments.text("batch")) {
        (Mode::Produce, Ok(path)) => std::fs::read(path)?,
        (Mode::Produce, Err(_)) => wire::batch(records, arguments.number("size")?),
        _ => Vec::new(),
    };
    let acks: i16 = if mode == Mode::Produce { arguments.number("acks")? } else { 1 };
    if acks == 0 {
        return Err("acks=0 has no responses to measure".into());
    }
    let tls = arguments.text("tls-ca").ok().map(stream::tls_config).transpose()?;
    let brokers = arguments.brokers()?;
    let mut open = Vec::with_capacity(connections);
    for index in 0..connections as i32 {
        let first = index * each % partitions;
        let stream = Stream::connect(brokers[first as usize % brokers.len()], tls.as_ref())?;
        let mut connection = Connection::new(stream, index % partitions);
        connection.request = match mode {
            Mode::Api => wire::api_versions(),
            Mode::Fetch => wire::fetch(&run.topic, connection.partition, 0, run.bytes_max),
            Mode::Produce => {
                let targets: Vec<i32> = (0..each).map(|offset| (first + offset) % partitions).collect();
                wire::produce(&run.topic, targets.into_iter(), &batch, acks)
            }
        };
        open.push(connection);
    }
    let mut report = Report::start(&arguments.list("pid")?);
    run.started = Instant::now();
    run.run_to_completion(&mut open, &mut report)?;
    report.maybe_save_latencies(arguments)?;
    if report.errors > 0 { Err(report.finish().into()) } else { Ok(report.finish()) }
}

impl Run {
    fn run_to_completion(
        &mut self,
        connections: &mut [Connection],
        report: &mut Report,
    ) -> Result<(), Box<dyn std::error::Error>> {
        let poll = epoll::create(epoll::CreateFlags::CLOEXEC)?;
        for (index, connection) in connections.iter().enumerate() {
            let flags = epoll::EventFlags::IN | epoll::EventFlags::OUT | epoll::EventFlags::ET;
            epoll::add(
                &poll,
                connection.stream.socket.as_fd(),
                epoll::EventData::new_u64(index as u64),
                flags,
            )?;
        }
        self.idle = (0..connections.len()).collect();
        for connection in connections.iter_mut() {
            self.send(connection)?;
        }
        let mut events: Vec<epoll::Event> = Vec::with_capacity(512);
        let mut last = Instant::now();
        while !self.is_done(connections) {
            if self.rate > 0.0 {
                self.send_due(connections)?;
            }
            if self.lead_in.take_if(|lead_in| self.started.elapsed() >= *lead_in).is_some() {
                report.restart();
            }
            if self.duration.is_some_and(|duration| self.started.elapsed() >= duration) {
                // One more request, so that the wait below has a response to end it.
                self.requests = self.requests.min(self.sent + 1);
            }
            events.clear();
            let timeout = self.timeout();
            epoll::wait(&poll, spare_capacity(&mut events), Some(&timeout))?;
            if events.is_empty() && self.rate == 0.0 && last.elapsed() > RESPONSE_TIMEOUT {
                return Err(format!(
                    "no response for {} s after {} responses",
                    RESPONSE_TIMEOUT.as_secs(),
                    self.completed
                )
                .into());
            }
            for event in &events {
                let index = event.data.u64() as usize;
                let connection = &mut connections[index];
                let before = self.completed;
                self.receive(connection, report)?;
                if self.completed > before {
                    last = Instant::now();
                    if self.rate > 0.0 && !self.idle.contains(&index) {
                        self.idle.push_back(index);
                    }
                }
                self.send(connection)?;
            }
        }
        Ok(())
    }

    fn is_done(&self, connections: &[Connection]) -> bool {
        self.completed >= self.requests || connections.iter().all(|connection| connection.done)
    }

    /// Returns the time until the next request is due, at most one second.
    fn timeout(&self) -> Timespec {
        let mut wait = Duration::from_secs(1);
        if self.rate > 0.0 && self.sent < self.requests && !self.idle.is_empty() {
            wait = wait.min(self.due(self.sent).saturating_duration_since(Instant::now()));
        }
        Timespec { tv_sec: wait.as_secs() as i64, tv_nsec: i64::from(wait.subsec_nanos()) }
    }

    /// Returns the time at which request number `request` is due at the configured rate.
    fn due(&self, request: u64) -> Instant {
        self.started + Duration::from_secs_f64(request as f64 / self.rate)
    }

    /// Sends the requests that are due. The latency of a request includes its wait for a free connection.
    fn send_due(&mut self, connections: &mut [Connection]) -> std::io::Result<()> {
        while self.sent < self.requests && self.due(self.sent) <= Instant::now() {
            let Some(index) = self.idle.pop_front() else { return Ok(()) };
            let due = self.due(self.sent);
            let connection = &mut connections[index];
            if connection.done {
                continue;
            }
            self.sent += 1;
            self.prepare_request(connection);
            connection.begin(due)?;
            if !connection.is_sending() && connection.in_flight_count() < self.depth {
                self.idle.push_back(index);
            }
        }
        Ok(())
    }

    /// Writes as many requests as the connection may have in flight.
    fn send(&mut self, connection: &mut Connection) -> std::io::Result<()> {
        loop {
            if connection.is_sending() {
                connection.continue_write()?;
                if connection.is_sending() {
                    return Ok(());
                }
            }
            if self.rate > 0.0
                || connection.done
                || connection.in_flight_count() >= self.depth
                || self.sent >= self.requests
            {
                return Ok(());
            }
            self.prepare_request(connection);
            self.sent += 1;
            connection.begin(Instant::now())?;
        }
    }

    /// Builds the next fetch, which starts where the last response ended.
    fn prepare_request(&self, connection: &mut Connection) {
        if self.mode == Mode::Fetch {
            connection.request =
                wire::fetch(&self.topic, connection.partition, connection.next_offset, self.bytes_max);
        }
    }

    fn receive(&mut self, connection: &mut Connection, report: &mut Report) -> std::io::Result<()> {
        let mode = self.mode;
        let mut responses = 0;
        let mut at_end = false;
        let bytes = connection.read(|next_offset, response, due| {
            responses += 1;
            report.record_timed_latency(due, due.elapsed());
            let error = match mode {
                Mode::Api => response.first_chunk::<2>().map(|code| i16::from_be_bytes(*code)),
                Mode::Produce => wire::produce_error(response),
                Mode::Fetch => wire::fetched(response).map(|fetched| {
                    *next_offset = fetched.next_offset.unwrap_or(*next_offset);
                    report.records += fetched.records;
                    at_end = fetched.error != 0 || *next_offset >= fetched.high_watermark;
                    if at_end && fetched.error == 0 && self.duration.is_some() {
                        *next_offset = 0;
                        at_end = false;
                    }
                    fetched.error
                }),
            };
            if error != Some(0) {
                if report.errors == 0 {
                    eprintln!("error {error:?} from the broker");
                }
                report.errors += 1;
            }
        })?;
        connection.done |= at_end;
        self.completed += responses;
        report.records += responses * self.records;
        report.bytes += match self.mode {
            Mode::Produce => responses * connection.request.len() as u64,
            Mode::Fetch => bytes,
            Mode::Api => 0,
        };
        Ok(())
    }
}
