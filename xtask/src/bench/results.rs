//! The results of a run, and its report: medians, Ottla's ratio to Kafka, limits and goals.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs;
use std::path::PathBuf;

use anyhow::Context;
use serde_json::{Value, json};

use super::broker::Kind;
use super::machine;

/// The metrics for which a larger value is better. A case's first metric is its main one.
const LARGER_IS_BETTER: [&str; 4] = ["mb_per_s", "requests_per_s", "records_per_s", "messages_per_s"];

/// The project's goals: suite, prefix of the case name, metric and target value.
const GOALS: [(&str, &str, &str, f64); 15] = [
    ("start", "fresh", "ready_ms", 25.0),
    ("start", "restart", "ready_ms", 20.0),
    ("start", "idle", "rss_mb", 16.0),
    ("produce", "16 KB", "cpu_s_per_gb", 1.3),
    ("produce", "64 KB", "cpu_s_per_gb", 0.75),
    ("produce", "1 MB", "cpu_s_per_gb", 0.6),
    ("produce", "memory", "rss_mb", 48.0),
    ("fetch", "1 MiB", "cpu_s_per_gb", 0.14),
    ("fetch", "64 KiB", "cpu_s_per_gb", 0.3),
    ("requests", "one record, 10", "cpu_s_per_million", 13.0),
    ("requests", "ApiVersions", "cpu_s_per_million", 12.0),
    ("rate", "5000", "p99_ms", 1.0),
    ("partitions", "1000 partitions, created", "seconds", 2.0),
    ("partitions", "5000 partitions, created", "seconds", 8.0),
    ("partitions", "5000 partitions, restarted", "seconds", 1.0),
];

#[derive(Default)]
struct Case {
    /// The metrics in the order of measurement, each with its values per broker.
    metrics: Vec<(String, BTreeMap<Kind, Vec<f64>>)>,
}

/// All figures of a run, in the order of measurement.
#[derive(Default)]
pub struct Results {
    cases: Vec<((String, String), Case)>,
    limits: BTreeMap<String, Vec<f64>>,
}

impl Results {
    /// Loads today's run of this name.
    pub fn of_today(name: &str) -> anyhow::Result<Self> {
        let path = path_of_today(name).with_extension("json");
        let text = fs::read(&path).with_context(|| format!("no run to resume: {}", path.display()))?;
        let run: Value = serde_json::from_slice(&text)?;
        let mut results = Self { limits: serde_json::from_value(run["limits"].clone())?, ..Self::default() };
        for case in run["cases"].as_array().into_iter().flatten() {
            let text = |key: &str| case[key].as_str().with_context(|| format!("no {key} in {case}"));
            let kind = Kind::named(text("broker")?).context("an unknown broker")?;
            for value in case["values"].as_array().into_iter().flatten().filter_map(Value::as_f64) {
                results.insert(text("suite")?, text("case")?, kind, &[(text("metric")?, value)]);
            }
        }
        Ok(results)
    }

    /// Removes the results of these suites.
    pub fn forget(&mut self, suites: &[String]) {
        self.cases.retain(|((suite, _), _)| !suites.contains(suite));
        self.limits.retain(|name, _| !suites.iter().any(|suite| name.starts_with(&format!("{suite}: "))));
    }

    /// Adds and prints the figures of one round of a case.
    pub fn add(&mut self, suite: &str, name: &str, kind: Kind, figures: &[(&str, f64)]) {
        let shown: Vec<String> =
            figures.iter().map(|(metric, value)| format!("{metric} {}", short(*value))).collect();
        println!("{kind}, {suite}: {name}: {}", shown.join(", "));
        self.insert(suite, name, kind, figures);
    }

    fn insert(&mut self, suite: &str, name: &str, kind: Kind, figures: &[(&str, f64)]) {
        let key = (suite.to_owned(), name.to_owned());
        let index = self.cases.iter().position(|(known, _)| *known == key).unwrap_or_else(|| {
            self.cases.push((key, Case::default()));
            self.cases.len() - 1
        });
        let case = &mut self.cases[index].1;
        for (metric, value) in figures {
            let index = case.metrics.iter().position(|(known, _)| known == metric).unwrap_or_else(|| {
                case.metrics.push(((*metric).to_owned(), BTreeMap::new()));
                case.metrics.len() - 1
            });
            case.metrics[index].1.entry(kind).or_default().push(*value);
        }
    }

    /// Adds the listed metrics from the load generator's output.
    pub fn measured(&mut self, suite: &str, name: &str, kind: Kind, printed: &Value, metrics: &[&str]) {
        let figures: Vec<(&str, f64)> =
            metrics.iter().filter_map(|metric| Some((*metric, printed[*metric].as_f64()?))).collect();
        self.add(suite, name, kind, &figures);
    }

    /// Adds one measured limit.
    pub fn limit(&mut self, name: &str, metric: &str, printed: &Value) {
        println!("{name}: {printed}");
        if let Some(value) = printed[metric].as_f64() {
            self.limits.entry(name.to_owned()).or_default().push(value);
        }
    }

    /// Prints the report, and saves it and all raw values in `bench/.cache/runs/`.
    pub fn write(&self, name: &str, repetitions: u32, scale: f64) -> anyhow::Result<()> {
        let date = today();
        let machine = machine::description();
        let mut text = format!("# {date}: {name}\n\nMedians of {repetitions}");
        if (scale - 1.0).abs() > f64::EPSILON {
            let _ = write!(text, "; only {scale} of the usual size, so not comparable with full runs");
        }
        text.push_str(".\n\n");
        for (what, value) in &machine {
            let _ = writeln!(text, "* {what}: {value}");
        }
        text.push_str(&self.limits_table());
        text.push_str(&self.tables());
        println!("\n{text}");
        let path = path_of_today(name);
        fs::create_dir_all(path.with_file_name(""))?;
        fs::write(path.with_extension("md"), &text)?;
        fs::write(
            path.with_extension("json"),
            serde_json::to_string_pretty(&self.json(&date, &machine))? + "\n",
        )?;
        println!("written to {}.md and .json", path.display());
        Ok(())
    }

    fn limits_table(&self) -> String {
        let mut text = "\n## Limits of the machine without a broker\n\n| limit | |\n|---|---|\n".to_owned();
        for (name, values) in &self.limits {
            let unit = match name.as_str() {
                "sequential writes, synced" => "MB/s",
                "fdatasync of 1 KiB" => "ms (p50)",
                name if name.starts_with("durability") => "MB/s",
                name if name.starts_with("requests") => "CPU-s per million",
                _ => "CPU-s per GB",
            };
            let _ = writeln!(text, "| {name} | {} {unit} |", short(median(values)));
        }
        text
    }

    /// Formats one table per suite: each metric of each case for both brokers, with the ratio, limit and
    /// goal.
    fn tables(&self) -> String {
        let (mut text, mut last) = (String::new(), "");
        for ((suite, name), case) in &self.cases {
            if suite != last {
                let _ = write!(
                    text,
                    "\n## {suite}\n\n| case | metric | Ottla | Apache Kafka | times better | limit | times the limit | goal |\n\
                     |---|---|---|---|---|---|---|---|\n"
                );
                last = suite;
            }
            for (index, (metric, values)) in case.metrics.iter().enumerate() {
                let [ottla, kafka] =
                    [Kind::Ottla, Kind::Kafka].map(|kind| values.get(&kind).map(|values| median(values)));
                let limit = if index == 0 { self.limit_of(suite, name) } else { None };
                let goal = goal_of(suite, name, metric);
                let of_limit = ottla.zip(limit).map(|(ottla, limit)| ottla / limit);
                let shown = [ottla, kafka, times_better(metric, ottla, kafka), limit, of_limit, goal]
                    .map(|value| value.map(short).unwrap_or_default());
                let case = if index == 0 { name.as_str() } else { "" };
                if let Some(artemis) = values.get(&Kind::Artemis) {
                    let artemis = median(artemis);
                    let times = times_better(metric, ottla, Some(artemis)).map(short).unwrap_or_default();
                    let _ = writeln!(
                        text,
                        "| ActiveMQ Artemis | {metric} | | {} | {times} | | | |",
                        short(artemis)
                    );
                }
                let _ = writeln!(text, "| {case} | {metric} | {} |", shown.join(" | "));
            }
        }
        text
    }

    fn limit_of(&self, suite: &str, name: &str) -> Option<f64> {
        self.limits.get(&format!("{suite}: {name}")).map(|values| median(values))
    }

    fn json(&self, date: &str, machine: &[(&str, String)]) -> Value {
        let cases: Vec<Value> = self
            .cases
            .iter()
            .flat_map(|((suite, name), case)| {
                case.metrics.iter().flat_map(move |(metric, kinds)| {
                    kinds.iter().map(move |(kind, values)| {
                        json!({
                            "suite": suite, "case": name, "metric": metric, "broker": kind.to_string(),
                            "median": median(values), "values": values,
                        })
                    })
                })
            })
            .collect();
        let machine: BTreeMap<&str, &String> = machine.iter().map(|(what, value)| (*what, value)).collect();
        json!({ "date": date, "machine": machine, "limits": self.limits, "cases": cases })
    }
}

fn today() -> String {
    machine::stdout_of("date", &["-u", "+%Y-%m-%d"]).unwrap_or_default()
}

fn path_of_today(name: &str) -> PathBuf {
    crate::root().join("bench/.cache/runs").join(format!("{}-{name}", today()))
}

fn goal_of(suite: &str, name: &str, metric: &str) -> Option<f64> {
    let matches =
        |of: &str, start: &str, which: &str| of == suite && name.starts_with(start) && which == metric;
    if name.ends_with("synced") {
        // The goals apply only where Apache Kafka gives the same guarantee.
        return None;
    }
    GOALS.iter().find(|(of, start, which, _)| matches(of, start, which)).map(|(_, _, _, goal)| *goal)
}

/// Returns the factor by which Ottla is better. Above 1 is better, for costs and rates alike.
fn times_better(metric: &str, ottla: Option<f64>, kafka: Option<f64>) -> Option<f64> {
    let (ottla, kafka) = (ottla?, kafka?);
    let (better, worse) = if LARGER_IS_BETTER.contains(&metric) { (kafka, ottla) } else { (ottla, kafka) };
    (better > 0.0).then(|| worse / better)
}

/// Returns the middle value, or the mean of the two middle values.
fn median(values: &[f64]) -> f64 {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    match sorted.len() {
        0 => f64::NAN,
        count if count % 2 == 1 => sorted[count / 2],
        count => f64::midpoint(sorted[count / 2 - 1], sorted[count / 2]),
    }
}

/// Formats a value with about three significant digits.
fn short(value: f64) -> String {
    match value.abs() {
        size if size >= 100.0 => format!("{value:.0}"),
        size if size >= 10.0 => format!("{value:.1}"),
        size if size >= 1.0 => format!("{value:.2}"),
        _ => format!("{value:.3}"),
    }
}

#[cfg(test)]
mod tests {
    use super::{goal_of, median, short, times_better};

    #[test]
    fn median_is_middle_value() {
        assert_eq!(median(&[3.0, 1.0, 2.0]), 2.0);
        assert_eq!(median(&[4.0, 1.0, 2.0, 3.0]), 2.5);
    }

    #[test]
    fn ratio_is_above_one_for_lower_cost_and_higher_rate() {
        assert_eq!(times_better("cpu_s_per_gb", Some(1.0), Some(7.0)), Some(7.0));
        assert_eq!(times_better("mb_per_s", Some(300.0), Some(100.0)), Some(3.0));
        assert_eq!(times_better("p99_ms", Some(0.0), Some(100.0)), None);
        assert_eq!(times_better("p99_ms", None, Some(100.0)), None);
    }

    #[test]
    fn goal_applies_to_one_metric_of_case() {
        assert_eq!(goal_of("produce", "64 KB batches of 100 B, acks 1", "cpu_s_per_gb"), Some(0.75));
        assert_eq!(goal_of("produce", "64 KB batches of 100 B, acks 1", "p99_ms"), None);
        assert_eq!(goal_of("rate", "5000 requests/s, one record, acks 1", "p99_ms"), Some(1.0));
        assert_eq!(goal_of("rate", "5000 requests/s, one record, acks all, synced", "p99_ms"), None);
    }

    #[test]
    fn figures_have_about_three_digits() {
        assert_eq!([1234.5, 12.34, 1.234, 0.1234].map(short), ["1234", "12.3", "1.23", "0.123"]);
    }
}
