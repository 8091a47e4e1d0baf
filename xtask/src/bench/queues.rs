//! The suite `queues`: delayed delivery and per-key order, on Ottla and on ActiveMQ Artemis. Each broker gets
//! the load from its own Java client (`bench/durable`).

use std::cell::RefCell;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::ensure;

use super::artemis::Java;
use super::broker::{Kind, ONE_REPLICA};
use super::compare::{self, Contestant};
use super::figures::{Figures, Median};
use super::report::{Cell, Report};
use super::{Bench, machine};

const OTTLA: &str = "Ottla";
const ARTEMIS: &str = "ActiveMQ Artemis";
const RELEASE_RATE: u64 = 10_000;
const PENDING_COUNT: u64 = 10_000_000;
const ROUND_SECONDS: f64 = 4.0;
/// Maximum time for the broker to count the pending records.
const SCAN_TIMEOUT: Duration = Duration::from_secs(300);

/// The name of a figure, and the cell for its values with Ottla and with Artemis.
type Figure = (&'static str, fn(Median, Median) -> Cell);

/// Compares the lateness of delayed records and the rate of ordered workers, and measures pending records.
pub fn run(bench: &Bench<'_>, report: &mut Report) -> anyhow::Result<()> {
    report.text(
        "One node, one partition, and Java clients with messages of 100 bytes. Here a cell is Ottla / ActiveMQ Artemis\n\
         2.40, with scheduled messages and message groups. Both sync. A delayed message is due after 1 to 2 s, and Ottla's\n\
         consumer reads with `read_committed`. Each of 32 workers takes 10 ms per message, which allows 3,200 messages/s.",
    );

    let ottla = bench.broker(Kind::Ottla, &ONE_REPLICA)?;
    let port = bench.free_ports()?;
    let artemis = Java::start(bench, &["serve", "artemis", &port.to_string()])?;

    let mut contestants = Vec::new();
    for (name, program, address, broker_pid) in [
        (OTTLA, "kafka-queues", ottla.address.clone(), None),
        (ARTEMIS, "artemis-queues", format!("127.0.0.1:{port}"), Some(artemis.process.id())),
    ] {
        let client = Java::start(bench, &[program, &address])?;
        let jvm_pids = broker_pid.into_iter().chain([client.process.id()]).collect();
        contestants.push(Contestant::new(name, RefCell::new(client), jvm_pids));
    }

    let seconds = bench.scaled_seconds(ROUND_SECONDS);
    let measure = |report: &mut Report, case: &str, command: String, figures: &[Figure]| {
        bench.case(report, case, |report| {
            let medians = compare::measure(bench, report, case, &contestants, |contestant, _| {
                machine::quiesce(0);
                contestant.watch_jit(|| Figures::parse(&contestant.subject.borrow_mut().call(&command)?))
            })?;
            let cells = figures
                .iter()
                .map(|(name, cell)| cell(medians.median(OTTLA, name), medians.median(ARTEMIS, name)));
            report.row(case, &cells.collect::<Vec<_>>());
            Ok(())
        });
    };

    report.table(&["case", "late p50, ms", "late p99, ms"]);
    let lateness: [Figure; 2] = [("p50_ms", Cell::costs), ("p99_ms", Cell::costs)];
    measure(report, "10,000 delayed messages/s", format!("delays {RELEASE_RATE} {seconds}"), &lateness);

    report.table(&["case", "messages/s"]);
    for (case, queue) in
        [("32 workers, unordered", "unordered"), ("32 workers, 1,000 keys in order", "ordered")]
    {
        measure(report, case, format!("{queue} {seconds}"), &[("messages_per_s", Cell::rates)]);
    }

    drop(artemis);
    report.text("Ottla alone, with records that are due in 1 to 7 days. The memory is the process's, without mapped files.");
    report.table(&["case", "memory, MB", "scan after a restart, s"]);
    let case = "10 million pending records";

    // The memory is the larger one of two states: after the records were produced, and after a restart, in
    // which the broker has to scan them again.
    let mut ottla = ottla;
    bench.case(report, case, |report| {
        let count = bench.scaled(PENDING_COUNT);
        contestants[0].subject.borrow_mut().call(&format!("pending {count}"))?;
        let scan = |ottla: &super::broker::Broker| {
            let began = Instant::now();
            while ottla.metric("ottla_delay_pending_records")?.iter().sum::<f64>() < count as f64 {
                ensure!(began.elapsed() < SCAN_TIMEOUT, "the broker does not count {count} pending records");
                thread::sleep(Duration::from_millis(100));
            }
            anyhow::Ok((began.elapsed().as_secs_f64(), ottla.anonymous_mb()?))
        };

        let (_, loaded_mb) = scan(&ottla)?;
        ottla.stop()?;
        ottla.start()?;
        let (seconds, scanned_mb) = scan(&ottla)?;
        report.row(case, &[loaded_mb.max(scanned_mb).into(), seconds.into()]);
        Ok(())
    });
    Ok(std::fs::remove_dir_all(bench.dir.join("artemis"))?)
}
