//! The progress of a copy of a topic in another cluster.

use std::net::TcpStream;
use std::thread;
use std::time::{Duration, Instant};

use crate::Outcome;
use crate::arguments::Arguments;
use crate::topic::call;
use crate::wire;

const POLL_INTERVAL: Duration = Duration::from_millis(10);
const TIMEOUT: Duration = Duration::from_secs(180);
/// The ListOffsets timestamp of the high watermark.
const LATEST: i64 = -1;

/// Runs `copied`. The rate counts from the first progress, so it does not include the start of the copying.
pub fn run(arguments: &Arguments) -> Outcome {
    let topic = arguments.text("topic")?;
    let partitions = arguments.number::<i32>("partitions")?;
    let mut source = TcpStream::connect(arguments.brokers()?[0])?;
    let mut copy = TcpStream::connect(arguments.text("copy")?)?;
    let end = |stream: &mut TcpStream| -> std::io::Result<Option<i64>> {
        let ends = (0..partitions).map(|index| call(stream, &wire::list_offset(topic, index, LATEST)));
        ends.map(|response| Ok(wire::listed_offset(&response?))).sum()
    };
    let wanted = end(&mut source)?.ok_or("the source lacks the topic")?;
    let started = Instant::now();
    let before = end(&mut copy)?;
    let mut first = None;
    while started.elapsed() < TIMEOUT {
        if let Some(now) = end(&mut copy)?.filter(|now| Some(*now) != before || *now >= wanted) {
            let (offset, at) = *first.get_or_insert((now, Instant::now()));
            if now >= wanted {
                let rate = (now - offset) as f64 / at.elapsed().as_secs_f64().max(1e-3);
                return Ok(format!(r#"{{"records_per_s": {rate}}}"#));
            }
        }
        thread::sleep(POLL_INTERVAL);
    }
    Err("the copy did not catch up".into())
}
