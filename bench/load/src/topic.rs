//! Creates, moves and deletes topics, and waits until their partitions serve clients.

use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use crate::Outcome;
use crate::arguments::Arguments;
use crate::wire;

const TIMEOUT: Duration = Duration::from_secs(300);
/// Maximum number of partitions per Produce request.
const PARTITIONS_MAX: i32 = 500;

/// Creates a topic with a replica on every node; partition `p` is led by the node at index `p % nodes`.
/// Reports the seconds until the response, until all partitions have leaders, and until all accepted a
/// record.
pub fn create(arguments: &Arguments) -> Outcome {
    let topic = arguments.text("topic")?;
    let partitions = arguments.number("partitions")?;
    let started = Instant::now();
    let brokers = arguments.brokers()?;
    let mut stream = TcpStream::connect(brokers[0])?;
    let request = wire::create_topic(topic, partitions, brokers.len() as i32, &arguments.list("config")?);
    let response = call(&mut stream, &request)?;
    match wire::create_topic_error(&response) {
        Some(0) => {}
        error => return Err(format!("failed to create the topic: error {error:?}").into()),
    }
    let created = started.elapsed().as_secs_f64();
    let metadata = wire::metadata(topic);
    while wire::leaders(&call(&mut stream, &metadata)?).unwrap_or_default().len() != partitions as usize {
        if started.elapsed() > TIMEOUT {
            return Err("timed out before every partition had a leader".into());
        }
        std::thread::sleep(Duration::from_millis(2));
    }
    let leaders = started.elapsed().as_secs_f64();
    produce_to_all(&brokers, topic, partitions, started)?;
    let writable = started.elapsed().as_secs_f64();
    Ok(format!("{{\"created_s\":{created:.4},\"leaders_s\":{leaders:.4},\"writable_s\":{writable:.4}}}"))
}

/// Waits until every partition accepts a record. The broker may still be starting.
pub fn writable(arguments: &Arguments) -> Outcome {
    let topic = arguments.text("topic")?;
    let partitions = arguments.number("partitions")?;
    let started = Instant::now();
    loop {
        match produce_to_all(&arguments.brokers()?, topic, partitions, started) {
            Ok(()) => break,
            Err(error) if started.elapsed() > TIMEOUT => return Err(error.into()),
            Err(_) => std::thread::sleep(Duration::from_millis(2)),
        }
    }
    Ok(format!("{{\"writable_s\":{:.4}}}", started.elapsed().as_secs_f64()))
}

/// Makes `--node` the only replica of partition 0. Reports the milliseconds until that node returns the high
/// watermark, which only a leader does, and the high watermark.
pub fn reassign(arguments: &Arguments) -> Outcome {
    let topic = arguments.text("topic")?;
    let node: i32 = arguments.number("node")?;
    let brokers = arguments.brokers()?;
    let mut stream = TcpStream::connect(brokers.get((node - 1) as usize).ok_or("no such node")?)?;
    let started = Instant::now();
    match wire::reassign_error(&call(&mut stream, &wire::reassign(topic, node))?) {
        Some(0) => {}
        error => return Err(format!("failed to reassign the partition: error {error:?}").into()),
    }
    let request = wire::list_offset(topic, 0, wire::LATEST);
    while started.elapsed() < TIMEOUT {
        if let Some(end) = wire::listed_offset(&call(&mut stream, &request)?) {
            let move_ms = started.elapsed().as_secs_f64() * 1000.0;
            return Ok(format!("{{\"move_ms\":{move_ms:.1},\"end_offset\":{end}}}"));
        }
        std::thread::sleep(Duration::from_millis(2));
    }
    Err("timed out before the node was the leader".into())
}

/// Deletes a topic.
pub fn delete(arguments: &Arguments) -> Outcome {
    let mut stream = TcpStream::connect(arguments.brokers()?[0])?;
    call(&mut stream, &wire::delete_topic(arguments.text("topic")?))?;
    Ok("{}".to_owned())
}

/// Produces to the partitions in order, retrying each request until it succeeds.
fn produce_to_all(brokers: &[&str], topic: &str, partitions: i32, started: Instant) -> io::Result<()> {
    let batch = wire::batch(1, 10);
    for (first, broker) in (0..).zip(brokers) {
        let mut stream = TcpStream::connect(broker)?;
        let led: Vec<i32> = (first..partitions).step_by(brokers.len()).collect();
        for targets in led.chunks(PARTITIONS_MAX as usize) {
            let request = wire::produce(topic, targets.iter().copied(), &batch, 1);
            while wire::produce_error(&call(&mut stream, &request)?) != Some(0) {
                if started.elapsed() > TIMEOUT {
                    return Err(io::Error::other("timed out before every partition accepted a record"));
                }
                std::thread::sleep(Duration::from_millis(5));
            }
        }
    }
    Ok(())
}

/// Sends a request and returns its response without the correlation id.
pub fn call(stream: &mut TcpStream, request: &[u8]) -> io::Result<Vec<u8>> {
    stream.write_all(request)?;
    let mut size = [0; 4];
    stream.read_exact(&mut size)?;
    let mut response = vec![0; u32::from_be_bytes(size) as usize];
    stream.read_exact(&mut response)?;
    if response.len() < 4 {
        return Err(io::Error::other("received a response without a header"));
    }
    Ok(response.split_off(4))
}
