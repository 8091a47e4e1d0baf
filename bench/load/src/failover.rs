//! The pause that producers with acks=all see when the active controller's node is killed. Each partition
//! has its own producer, which looks up the leader again after any error or timeout.

use std::io;
use std::net::TcpStream;
use std::sync::OnceLock;
use std::thread;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};

use crate::Outcome;
use crate::arguments::Arguments;
use crate::topic::call;
use crate::wire;

/// Time under load before the failure, and after the first acknowledgment that follows it.
const STEADY_TIME: Duration = Duration::from_secs(1);
/// Pause after each attempt. It is the resolution of the result.
const INTERVAL: Duration = Duration::from_millis(10);
/// Maximum wait for a response.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(500);
/// Maximum time without an acknowledgment, or without an active controller.
const TIMEOUT: Duration = Duration::from_secs(90);

/// The state that the producers share.
struct Run<'a> {
    brokers: Vec<&'a str>,
    /// The address of a node that does not fail, for Metadata requests.
    survivor: &'a str,
    topic: &'a str,
    failed_at: OnceLock<Instant>,
}

/// Runs `failover`. Reports the failed node's index, and the longest gap between two acknowledgments of any
/// partition.
pub fn run(arguments: &Arguments) -> Outcome {
    let brokers = arguments.brokers()?;
    let index = active_controller(brokers[0])?;
    let pid =
        arguments.list("pid")?.get(index).copied().and_then(Pid::from_raw).ok_or("--pid lacks a node")?;
    let survivor = brokers[(index + 1) % brokers.len()];
    let run = &Run { brokers, survivor, topic: arguments.text("topic")?, failed_at: OnceLock::new() };
    let partitions = 0..arguments.number("partitions")?;
    let gaps: io::Result<Vec<Duration>> = thread::scope(|scope| {
        let producers: Vec<_> = partitions.map(|index| scope.spawn(move || run.longest_gap(index))).collect();
        thread::sleep(STEADY_TIME);
        let signaled = kill_process(pid, Signal::KILL);
        run.failed_at.get_or_init(Instant::now);
        signaled?;
        producers.into_iter().map(|producer| producer.join().expect("a producer panicked")).collect()
    });
    let gap_ms = gaps?.into_iter().max().unwrap_or_default().as_secs_f64() * 1000.0;
    Ok(format!("{{\"node_index\":{index},\"gap_ms\":{gap_ms:.1}}}"))
}

impl Run<'_> {
    /// Produces until the partition has recovered. Returns the longest gap that ended after the failure.
    fn longest_gap(&self, partition: i32) -> io::Result<Duration> {
        let request = wire::produce(self.topic, partition..partition + 1, &wire::batch(1, 100), -1);
        let mut leader = None;
        let mut acknowledged_at = Instant::now();
        let mut longest = Duration::ZERO;
        let mut recovered_at: Option<Instant> = None;
        while recovered_at.is_none_or(|at| acknowledged_at < at + STEADY_TIME) {
            // The signal needs a moment to reach all threads of the node.
            let is_after_failure = self.failed_at.get().is_some_and(|at| at.elapsed() > INTERVAL);
            leader = leader.or_else(|| self.connect_to_leader(partition)).and_then(|mut stream| {
                (wire::produce_error(&call(&mut stream, &request).ok()?)? == 0).then_some(stream)
            });
            if leader.is_some() {
                if self.failed_at.get().is_some() {
                    longest = longest.max(acknowledged_at.elapsed());
                }
                acknowledged_at = Instant::now();
                recovered_at = recovered_at.or(is_after_failure.then_some(acknowledged_at));
            } else if acknowledged_at.elapsed() > TIMEOUT {
                return Err(io::Error::other(format!("partition {partition} did not recover")));
            }
            thread::sleep(INTERVAL);
        }
        Ok(longest)
    }

    fn connect_to_leader(&self, partition: i32) -> Option<TcpStream> {
        let metadata = call(&mut connect(self.survivor).ok()?, &wire::metadata(self.topic)).ok()?;
        let leader_id = *wire::leaders(&metadata)?.get(&partition)?;
        connect(self.brokers.get(leader_id as usize - 1)?).ok()
    }
}

/// Returns the index of the node that is the active controller.
fn active_controller(broker: &str) -> io::Result<usize> {
    let mut stream = TcpStream::connect(broker)?;
    let started = Instant::now();
    while started.elapsed() < TIMEOUT {
        if let Some(id @ 1..) = wire::quorum_leader(&call(&mut stream, &wire::describe_quorum())?) {
            return Ok(id as usize - 1);
        }
        thread::sleep(INTERVAL);
    }
    Err(io::Error::other("the cluster has no active controller"))
}

fn connect(address: &str) -> io::Result<TcpStream> {
    // The backlog of a node that hangs fills up, and a connection attempt then waits for minutes.
    let stream = TcpStream::connect_timeout(&address.parse().map_err(io::Error::other)?, REQUEST_TIMEOUT)?;
    stream.set_nodelay(true)?;
    stream.set_read_timeout(Some(REQUEST_TIMEOUT))?;
    Ok(stream)
}
