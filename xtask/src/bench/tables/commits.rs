//! The suite `table-commits`: the duration of a commit to a young table and to an old one.
//!
//! A table commits at most every 100 ms, so the old one takes about 20 minutes to make, in which the machine
//! is mostly idle. The two tables are then measured in turns, so that other work affects both alike. But a
//! table's thread has the lowest priority, so on a busy machine a duration is mostly a wait for the CPU.

use std::io::Write;
use std::process::{Child, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use serde_json::{Value, json};

use super::Node;
use crate::bench::Bench;
use crate::bench::figures::{Figures, median};
use crate::bench::report::Report;

const CASE: &str = "commits";
const YOUNG_COMMIT_COUNT: u64 = 100;
const OLD_COMMIT_COUNT: u64 = 10_000;
/// Number of commits of each table that are measured. They include ten merges of manifests.
const MEASURED_COMMIT_COUNT: u64 = 100;
/// The lowest value of `ottla.iceberg.commit.interval.ms`.
const COMMIT_INTERVAL: Duration = Duration::from_millis(100);
/// Maximum number of orders between two requests for the status of a table that is being aged.
const ORDERS_PER_STATUS: u64 = 100;
const COMMIT_TIMEOUT: Duration = Duration::from_secs(60);

/// Makes both tables on one node, and measures their next commits.
pub fn run(bench: &Bench<'_>, report: &mut Report) -> anyhow::Result<()> {
    report.text(&format!(
        "One node has two tables of Avro orders in a local directory, with the default of 100 snapshots. Each commit adds\n\
         one data file. Once they have {YOUNG_COMMIT_COUNT} and {OLD_COMMIT_COUNT} commits, they take turns at {MEASURED_COMMIT_COUNT} more. A duration is the one that\n\
         `ottla table status` reports, which is without the writing of the data file."
    ));
    bench.case(report, CASE, |report| measure(bench, report));
    Ok(())
}

fn measure(bench: &Bench<'_>, report: &mut Report) -> anyhow::Result<()> {
    let node = Node::start(bench, &[])?;
    let mut old = Table::start(&node, "old")?;
    old.age(bench.scaled(OLD_COMMIT_COUNT))?;
    let mut young = Table::start(&node, "young")?;
    young.age(bench.scaled(YOUNG_COMMIT_COUNT))?;

    let mut young_durations = Vec::new();
    let mut old_durations = Vec::new();
    for _ in 0..bench.scaled(MEASURED_COMMIT_COUNT) {
        let young_ms = young.measure_commit_ms()?;
        let old_ms = old.measure_commit_ms()?;
        report.round(CASE, &Figures::default().with("young_ms", young_ms).with("old_ms", old_ms));
        young_durations.push(young_ms);
        old_durations.push(old_ms);
    }

    report.table(&["duration of a commit", "after 100, ms", "after 10,000, ms", "ratio"]);
    let [young_ms, old_ms] = [&young_durations, &old_durations].map(|durations| median(durations));
    let ratio = old_ms / young_ms;
    report.row("median", &[young_ms.into(), old_ms.into(), ratio.into()]);

    let [young_ms, old_ms] = [&young_durations, &old_durations].map(|durations| mean(durations));
    report.row("mean", &[young_ms.into(), old_ms.into(), (old_ms / young_ms).into()]);
    Ok(())
}

fn mean(values: &[f64]) -> f64 {
    values.iter().sum::<f64>() / values.len() as f64
}

/// A topic with a table, and its producer. Dropping it ends the producer.
struct Table<'a> {
    node: &'a Node<'a>,
    topic: &'static str,
    /// An `ottla produce`, which sends each line of its input.
    producer: Child,
    /// Number of orders that were produced.
    order_count: u64,
}

impl<'a> Table<'a> {
    fn start(node: &'a Node<'a>, topic: &'static str) -> anyhow::Result<Self> {
        node.create_topic(topic, 1)?;
        node.run(&format!("table start {topic} --commit-interval {}ms", COMMIT_INTERVAL.as_millis()))?;

        let producer =
            node.command(&format!("produce {topic} --schema --quiet")).stdin(Stdio::piped()).spawn()?;
        Ok(Self { node, topic, producer, order_count: 0 })
    }

    /// Produces orders until the table has `commit_count` commits.
    fn age(&mut self, commit_count: u64) -> anyhow::Result<()> {
        // An order causes at most one commit, so the table does not get too many.
        loop {
            let current_count = number(&self.wait_for_all_rows()?, "commit_count")?;
            if current_count >= commit_count {
                return Ok(());
            }

            for _ in 0..(commit_count - current_count).min(ORDERS_PER_STATUS) {
                self.produce_order()?;
            }
        }
    }

    /// Causes one commit, and returns its duration in milliseconds.
    fn measure_commit_ms(&mut self) -> anyhow::Result<f64> {
        self.produce_order()?;
        let status = self.wait_for_all_rows()?;
        Ok(number(&status, "last_commit_duration_us")? as f64 / 1000.0)
    }

    /// Produces an order, and waits for one commit interval.
    fn produce_order(&mut self) -> anyhow::Result<()> {
        let order = json!({
            "order_id": self.order_count,
            "placed_at": "2026-01-01T00:00:00.000Z",
            "customer_id": 7,
            "session_id": "123e4567-e89b-12d3-a456-426614174000",
            "status": "PLACED",
            "item": "catalog/items/42",
            "quantity": 1,
            "unit_price": 12.5,
            "address": { "street": "1 Harbor Road", "city": "Rotterdam", "postal_code": "13011" },
        });
        let input = self.producer.stdin.as_mut().context("the producer has no input")?;
        input.write_all(format!("{order}\n").as_bytes()).context("the producer has ended")?;
        self.order_count += 1;

        thread::sleep(COMMIT_INTERVAL);
        Ok(())
    }

    /// Waits until the table has committed every order, and returns its status.
    ///
    /// Errors: the table has a problem, an order was not decoded, or [`COMMIT_TIMEOUT`] passed.
    fn wait_for_all_rows(&self) -> anyhow::Result<Value> {
        let started = Instant::now();
        loop {
            // The request must not take CPU time from the commit that it reports.
            thread::sleep(COMMIT_INTERVAL);
            let status = self.node.table_status(self.topic)?;
            ensure!(status["last_error_row"].is_null(), "an order was not decoded: {status}");

            if status["committed_row_count"] == self.order_count {
                return Ok(status);
            }
            ensure!(started.elapsed() < COMMIT_TIMEOUT, "expected {} rows: {status}", self.order_count);
        }
    }
}

impl Drop for Table<'_> {
    fn drop(&mut self) {
        // A failed cleanup must not hide the result.
        let _ = self.producer.kill();
        let _ = self.producer.wait();
    }
}

fn number(status: &Value, field: &str) -> anyhow::Result<u64> {
    status[field].as_u64().with_context(|| format!("the table's status has no {field}: {status}"))
}
