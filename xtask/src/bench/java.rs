//! The suites that use Kafka's own Java tools.

use std::process::Command;

use anyhow::{Context, ensure};

use super::Bench;
use super::broker::{Broker, Kind, cpu_seconds};
use super::results::Results;

const LATENCY: &str = "org.apache.kafka.tools.EndToEndLatency";
const PRODUCER: &str = "org.apache.kafka.tools.ProducerPerformance";
const CONSUMER: &str = "org.apache.kafka.tools.ConsumerPerformance";

/// Runs one of Kafka's tools and returns its stdout.
pub fn tool(main: &str, address: &str, arguments: &[&str]) -> anyhow::Result<String> {
    let output = Command::new(crate::root().join("compat/kafka/run"))
        .arg(main)
        .args(["--bootstrap-server", address])
        .args(arguments)
        .env("KAFKA_HEAP_OPTS", "-Xmx1g")
        .output()?;
    let printed = String::from_utf8_lossy(&output.stdout).into_owned();
    ensure!(output.status.success(), "{main}: {printed}{}", String::from_utf8_lossy(&output.stderr));
    Ok(printed)
}

/// Extracts all numbers from a text.
fn numbers(text: &str) -> Vec<f64> {
    let is_part = |letter: char| letter.is_ascii_digit() || letter == '.';
    text.split(|letter| !is_part(letter)).filter_map(|word| word.trim_matches('.').parse().ok()).collect()
}

/// Runs EndToEndLatency: one record at a time, from the producer to the consumer.
pub fn latency(bench: &Bench<'_>, kind: Kind, results: &mut Results) -> anyhow::Result<()> {
    let broker = bench.broker(kind)?;
    let count = bench.scaled(5_000).max(1_000).to_string();
    for acks in ["1", "all"] {
        let name = format!("100 B, acks {acks}");
        for round in 0..=bench.options.repetitions {
            let topic = format!("latency-{acks}-{round}");
            let printed = tool(
                LATENCY,
                &broker.address,
                &[
                    "--topic",
                    &topic,
                    "--num-records",
                    &count,
                    "--producer-acks",
                    acks,
                    "--record-size",
                    "100",
                ],
            )?;
            let average = printed.lines().find_map(|line| line.strip_prefix("Avg latency: "));
            let percentiles = printed.lines().find_map(|line| line.strip_prefix("Percentiles: "));
            let average = *numbers(average.context("no average")?).first().context("no average")?;
            // "50th = 1, 99th = 2, 99.9th = 3"
            let percentiles = numbers(percentiles.context("no percentiles")?);
            if let ([_, p50, _, p99, _, p999], true) = (&percentiles[..], round > 0) {
                let figures = [("mean_ms", average), ("p50_ms", *p50), ("p99_ms", *p99), ("p999_ms", *p999)];
                results.add("latency", &name, kind, &figures);
            }
        }
    }
    Ok(())
}

/// Runs ProducerPerformance with common batch sizes, then ConsumerPerformance on the same data.
pub fn perf(bench: &Bench<'_>, kind: Kind, results: &mut Results) -> anyhow::Result<()> {
    let broker = bench.broker(kind)?;
    let mut topic_count = 0;
    // The tools are new processes each time, so only the broker needs a warm-up, and one run is enough.
    let mut is_warm = false;
    for (count, size) in [(1_500_000, 100), (400_000, 1024)] {
        let count = bench.scaled(count);
        for (batch, acks) in [(16_384, "1"), (16_384, "all"), (65_536, "1"), (65_536, "all")] {
            let name = format!("{size} B records, {} KiB batches, acks {acks}", batch / 1024);
            if !bench.is_selected(&name) {
                continue;
            }
            for _ in u32::from(is_warm)..=bench.options.repetitions {
                topic_count += 1;
                let topic = format!("perf-{topic_count}");
                create(bench, &broker, &topic)?;
                let produced =
                    produce(&broker.address, &[broker.pid], &topic, [count, size, batch], acks, "-1")?;
                let consumed = consume(&broker, &topic, count, size)?;
                if std::mem::replace(&mut is_warm, true) {
                    results.add("perf", &format!("produce {name}"), kind, &produced);
                    results.add("perf", &format!("consume {name}"), kind, &consumed);
                }
                bench.load(&["delete", "--broker", &broker.address, "--topic", &topic])?;
            }
        }
    }
    Ok(())
}

fn create(bench: &Bench<'_>, broker: &Broker, topic: &str) -> anyhow::Result<()> {
    bench.load(&["create", "--broker", &broker.address, "--topic", topic, "--partitions", "1"])?;
    Ok(())
}

/// Metrics of one tool run, by name.
pub type Figures = [(&'static str, f64); 4];

/// Runs ProducerPerformance at `rate` records per second (-1 for no limit). The CPU time is that of `pids`.
pub fn produce(
    address: &str,
    pids: &[u32],
    topic: &str,
    [count, size, batch]: [u64; 3],
    acks: &str,
    rate: &str,
) -> anyhow::Result<Figures> {
    let before = cpu_seconds(pids)?;
    let [records, bytes] = [count.to_string(), size.to_string()];
    let [acks, batch] = [format!("acks={acks}"), format!("batch.size={batch}")];
    let printed = tool(
        PRODUCER,
        address,
        &[
            "--topic",
            topic,
            "--num-records",
            &records,
            "--record-size",
            &bytes,
            "--throughput",
            rate,
            "--command-property",
            &acks,
            &batch,
            "linger.ms=5",
        ],
    )?;
    let cpu = cpu_seconds(pids)? - before;
    // "N records sent, N records/sec (N MB/sec), N ms avg latency, N ms max latency, N ms 50th, …, N ms 99th,
    // …"
    let last =
        printed.lines().rfind(|line| line.contains("99th")).context("no summary of ProducerPerformance")?;
    let found = numbers(last);
    ensure!(found.len() >= 13, "unexpected output of ProducerPerformance: `{last}`");
    let gb = (count * size) as f64 / 1e9;
    Ok([
        ("cpu_s_per_gb", cpu / gb),
        ("mb_per_s", found[2] * 1.048_576),
        ("p50_ms", found[5]),
        ("p99_ms", found[9]),
    ])
}

fn consume(broker: &Broker, topic: &str, count: u64, size: u64) -> anyhow::Result<Figures> {
    let before = broker.cpu_seconds()?;
    let records = count.to_string();
    let printed = tool(
        CONSUMER,
        &broker.address,
        &["--topic", topic, "--num-records", &records, "--timeout", "30000"],
    )?;
    let cpu = broker.cpu_seconds()? - before;
    let last =
        printed.lines().rfind(|line| line.starts_with("20")).context("no summary of ConsumerPerformance")?;
    let fields: Vec<f64> = last.split(", ").skip(2).filter_map(|field| field.trim().parse().ok()).collect();
    ensure!(fields.len() == 8, "unexpected output of ConsumerPerformance: `{last}`");
    let gb = (count * size) as f64 / 1e9;
    Ok([
        ("cpu_s_per_gb", cpu / gb),
        ("mb_per_s", fields[6] * 1.048_576),
        ("records_per_s", fields[7]),
        ("rebalance_ms", fields[4]),
    ])
}

#[cfg(test)]
mod tests {
    use super::numbers;

    #[test]
    fn numbers_are_found_between_words() {
        assert_eq!(numbers("50th = 1.5, 99th = 12, 99.9th = 3"), [50.0, 1.5, 99.0, 12.0, 99.9, 3.0]);
        assert_eq!(numbers("5 records sent, 2.5 records/sec (0.1 MB/sec)."), [5.0, 2.5, 0.1]);
    }
}
