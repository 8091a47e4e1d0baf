//! Thousands of clients: producers, consumers that long-poll, and idle connections.

use std::error::Error;
use std::io;
use std::time::{Duration, Instant};

use rustix::buffer::spare_capacity;
use rustix::event::epoll;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use rustix::time::Timespec;

use crate::Outcome;
use crate::arguments::Arguments;
use crate::connection::Connection;
use crate::report::cpu_seconds;
use crate::stream::Stream;
use crate::topic::call;
use crate::wire;

/// Maximum wait of a fetch. No fetch of a run times out.
const WAIT_MS: i32 = 120_000;
const FETCH_BYTES_MAX: i32 = 1 << 20;
/// Maximum time without any response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(20);
/// Minimum time under load before the measurement starts.
const WARM_UP: Duration = Duration::from_secs(1);

/// Runs `idle`: reports the growth of the broker's resident memory per connection that has sent one request.
pub fn idle(arguments: &Arguments) -> Outcome {
    let count: usize = arguments.number("connections")?;
    let pid: u32 = arguments.number("pid")?;
    let before = resident_kib(pid)?;
    let _open = connect(arguments, count)?;
    let kb = (resident_kib(pid)? - before) * 1.024 / count as f64;
    Ok(format!("{{\"kb_per_connection\":{kb:.2}}}"))
}

/// Runs `clients` on a new topic. Each of `--partitions` partitions has `--each` producers with one record in
/// flight, and as many consumers. Another `--parked` consumers wait on the next partition, which gets no more
/// records.
pub fn run(arguments: &Arguments) -> Outcome {
    let topic = arguments.text("topic")?;
    let pid = arguments.number("pid")?;
    let partitions: usize = arguments.number("partitions")?;
    let each: usize = arguments.number("each")?;
    let producers = partitions * each;
    let parked: usize = arguments.number_or("parked", 0)?;
    let batch = wire::batch(1, 100);
    let poll = epoll::create(epoll::CreateFlags::CLOEXEC)?;
    let mut connections = Vec::new();
    for (index, stream) in connect(arguments, 2 * producers + parked)?.into_iter().enumerate() {
        let partition = if index < 2 * producers { index % partitions } else { partitions } as i32;
        epoll::add(&poll, &stream.socket, epoll::EventData::new_u64(index as u64), epoll::EventFlags::IN)?;
        let mut connection = Connection::new(stream, partition);
        connection.request = match index < producers {
            true => wire::produce(topic, [partition].into_iter(), &batch, 1),
            false => wire::long_poll(topic, partition, 0, FETCH_BYTES_MAX, WAIT_MS),
        };
        connection.begin(Instant::now())?;
        connections.push(connection);
    }
    let mut clients = Clients { topic, poll, connections, producers };
    clients.warm_up()?;
    let started = Instant::now();
    let cpu_before = [pid, std::process::id()].map(cpu_seconds);
    let counts = clients.run_for(Duration::from_secs_f64(arguments.number("seconds")?))?;
    let seconds = started.elapsed().as_secs_f64();
    let requests = counts.responses.max(1) as f64;
    Ok(format!(
        "{{\"records_per_s\":{:.0},\"requests_per_s\":{:.0},\"cpu_us\":{:.2},\"client_cpu_us\":{:.2}}}",
        counts.fetched_records as f64 / each as f64 / seconds,
        requests / seconds,
        (cpu_seconds(pid) - cpu_before[0]) * 1e6 / requests,
        (cpu_seconds(std::process::id()) - cpu_before[1]) * 1e6 / requests,
    ))
}

struct Clients<'a> {
    topic: &'a str,
    poll: std::os::fd::OwnedFd,
    /// The producers, followed by the consumers.
    connections: Vec<Connection>,
    producers: usize,
}

#[derive(Default)]
struct Counts {
    responses: u64,
    fetched_records: u64,
}

impl Clients<'_> {
    /// Runs until the first requests of all connections, which were sent at once, are long complete.
    fn warm_up(&mut self) -> Result<(), Box<dyn Error>> {
        let mut responses = 0;
        let mut last_response = Instant::now();
        while responses < 2 * self.connections.len() as u64 {
            let counts = self.run_for(WARM_UP)?;
            responses += counts.responses;
            if counts.responses > 0 {
                last_response = Instant::now();
            } else if last_response.elapsed() > RESPONSE_TIMEOUT {
                return Err(format!("no response for {} s", RESPONSE_TIMEOUT.as_secs()).into());
            }
        }
        Ok(())
    }

    /// Sends the next request on each connection that receives a response.
    fn run_for(&mut self, duration: Duration) -> Result<Counts, Box<dyn Error>> {
        let started = Instant::now();
        let mut counts = Counts::default();
        let mut events: Vec<epoll::Event> = Vec::with_capacity(512);
        while started.elapsed() < duration {
            events.clear();
            epoll::wait(&self.poll, spare_capacity(&mut events), Some(&Timespec { tv_sec: 1, tv_nsec: 0 }))?;
            for event in &events {
                self.receive(event.data.u64() as usize, &mut counts)?;
            }
        }
        Ok(counts)
    }

    fn receive(&mut self, index: usize, counts: &mut Counts) -> Result<(), Box<dyn Error>> {
        let is_producer = index < self.producers;
        let connection = &mut self.connections[index];
        let mut error = Some(0);
        connection.read(|next_offset, response, _| {
            counts.responses += 1;
            if is_producer {
                error = wire::produce_error(response);
            } else {
                error = wire::fetched(response).map(|fetched| {
                    *next_offset = fetched.next_offset.unwrap_or(*next_offset);
                    counts.fetched_records += fetched.records;
                    fetched.error
                });
            }
        })?;
        if error != Some(0) {
            return Err(format!("error {error:?} from the broker").into());
        }
        if connection.in_flight_count() == 0 {
            if !is_producer {
                let partition = connection.partition;
                let offset = connection.next_offset;
                connection.request = wire::long_poll(self.topic, partition, offset, FETCH_BYTES_MAX, WAIT_MS);
            }
            // A request always fits into the empty send buffer.
            connection.begin(Instant::now())?;
        }
        Ok(())
    }
}

/// Opens `count` connections, and waits on each for the response to an ApiVersions request.
fn connect(arguments: &Arguments, count: usize) -> Result<Vec<Stream>, Box<dyn Error>> {
    let maximum = getrlimit(Resource::Nofile).maximum;
    setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum })?;
    let broker = arguments.text("broker")?;
    let open = || -> io::Result<Stream> {
        let mut stream = Stream::connect(broker, None)?;
        // Close with a reset: in TIME_WAIT, the sockets of a few runs would use up the local ports.
        rustix::net::sockopt::set_socket_linger(&stream.socket, Some(Duration::ZERO))?;
        stream.socket.set_nonblocking(false)?;
        stream.socket.set_read_timeout(Some(RESPONSE_TIMEOUT))?;
        call(&mut stream.socket, &wire::api_versions())?;
        stream.socket.set_nonblocking(true)?;
        Ok(stream)
    };
    let failed = |index, error| format!("connection {index}: {error}; `ulimit -Hn` must be {}", 2 * count);
    (0..count).map(|index| open().map_err(|error| failed(index, error).into())).collect()
}

fn resident_kib(pid: u32) -> Result<f64, Box<dyn Error>> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status"))?;
    let kib = status.lines().find_map(|line| line.strip_prefix("VmRSS:")?.split_whitespace().next());
    Ok(kib.ok_or("no VmRSS in the status of the broker")?.parse()?)
}
