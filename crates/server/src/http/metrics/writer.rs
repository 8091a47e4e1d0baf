//! The writer of Prometheus' text format.

use std::collections::BTreeMap;
use std::fmt::{self, Display, Write as _};

use super::definition::{Definition, Kind, Scope};
use super::table::{DEFINITIONS, Metric};

/// The quantiles that Kafka reports, with their labels.
const QUANTILES: [(f64, &str); 6] =
    [(0.5, "0.50"), (0.75, "0.75"), (0.95, "0.95"), (0.98, "0.98"), (0.99, "0.99"), (0.999, "0.999")];

/// The values of a metric's labels, in the order of the table.
pub(crate) type Labels<'a> = &'a [&'a dyn Display];

/// The series of one scrape. They may be added in any order, because the writer groups them by metric.
///
/// ```text
/// out.add(Metric::LeaderCount, &[], 12);
/// out.add(Metric::LogSize, &[&topic, &partition], size);
/// out.add(Metric::UnderMinIsr, &[&topic, &partition], u8::from(is_under_min_isr));
/// ```
pub(crate) struct Writer {
    /// The lines of each row of the table, or `None` if the scrape omits the metric.
    families: Vec<Option<Family>>,
    /// `true` if this node must add the series of [`Scope::Cluster`] that have no leader or coordinator. For
    /// `/metrics` that is the active controller. For `/metrics/cluster` it is the scraped node, because the
    /// active controller may not be a broker, and then takes no queries.
    pub has_controller_series: bool,
}

#[derive(Default)]
struct Family {
    lines: String,
    /// The lines of the `_count_total` counter of [`Kind::Quantiles`].
    counts: String,
}

impl Writer {
    /// Returns a writer that keeps the metrics for which `is_wanted` returns `true`, and ignores the others.
    pub fn new(is_wanted: impl Fn(&Definition) -> bool) -> Self {
        let families = DEFINITIONS.iter().map(|row| is_wanted(row).then(Family::default)).collect();
        Self { families, has_controller_series: false }
    }

    /// Returns `false` if the scrape omits `metric`, so that the caller can skip a long loop.
    pub fn wants(&self, metric: Metric) -> bool {
        self.families[metric as usize].is_some()
    }

    /// Adds a series of a gauge or counter. `value` must be a number. Label values are escaped.
    pub fn add(&mut self, metric: Metric, labels: Labels<'_>, value: impl Display) {
        let (row, Some(family)) = self.family(metric, labels) else { return };
        debug_assert!(matches!(row.kind, Kind::Gauge | Kind::Counter), "{metric:?} is a distribution");
        write_line(&mut family.lines, row, "", labels, None, &value);
    }

    /// Adds the series without labels of a metric that Kafka reports both by topic and in total.
    pub fn add_total(&mut self, metric: Metric, value: u64) {
        if let Some(family) = &mut self.families[metric as usize] {
            write_line(&mut family.lines, &DEFINITIONS[metric as usize], "", &[], None, &value);
        }
    }

    /// Adds the series of a [`Kind::Quantiles`]. `quantile_ms` maps a rank from 0 to 1 to milliseconds.
    pub fn add_quantiles(
        &mut self,
        metric: Metric,
        labels: Labels<'_>,
        count: u64,
        quantile_ms: impl Fn(f64) -> f64,
    ) {
        let (row, Some(family)) = self.family(metric, labels) else { return };
        debug_assert_eq!(row.kind, Kind::Quantiles);
        for (rank, label) in QUANTILES {
            write_line(&mut family.lines, row, "", labels, Some(("quantile", &label)), &quantile_ms(rank));
        }
        write_line(&mut family.counts, row, "_count_total", labels, None, &count);
    }

    /// Adds the series of a [`Kind::Histogram`]. `buckets` has bounds in seconds and cumulative counts.
    pub fn add_histogram(
        &mut self,
        metric: Metric,
        labels: Labels<'_>,
        buckets: impl Iterator<Item = (f64, u64)>,
        (count, sum_seconds): (u64, f64),
    ) {
        let (row, Some(Family { lines, .. })) = self.family(metric, labels) else { return };
        debug_assert_eq!(row.kind, Kind::Histogram);
        for (bound, count) in buckets {
            write_line(lines, row, "_bucket", labels, Some(("le", &bound)), &count);
        }
        write_line(lines, row, "_bucket", labels, Some(("le", &"+Inf")), &count);
        write_line(lines, row, "_sum", labels, None, &sum_seconds);
        write_line(lines, row, "_count", labels, None, &count);
    }

    /// Returns the lines of each metric by name, for [`Self::merge`] on another node.
    pub fn into_lines(self) -> BTreeMap<String, String> {
        let families = DEFINITIONS.iter().zip(self.families);
        families.filter_map(|(row, family)| Some((row.name.to_owned(), family?.lines))).collect()
    }

    /// Adds the series of [`Scope::Cluster`] from another node's [`Self::into_lines`].
    pub fn merge(&mut self, mut lines: BTreeMap<String, String>) {
        for (row, family) in DEFINITIONS.iter().zip(&mut self.families) {
            if let (Scope::Cluster, Some(family), Some(lines)) = (row.scope, family, lines.remove(row.name)) {
                family.lines.push_str(&lines);
            }
        }
    }

    /// Returns the text in chunks, so that large metrics are not copied. Metrics without series are omitted.
    pub fn finish(self) -> Vec<String> {
        let mut chunks = Vec::new();
        for (row, family) in DEFINITIONS.iter().zip(self.families) {
            let Some(Family { lines, counts }) = family.filter(|it| !it.lines.is_empty()) else { continue };
            let kind = match row.kind {
                Kind::Gauge | Kind::Quantiles => "gauge",
                Kind::Counter => "counter",
                Kind::Histogram => "histogram",
            };
            if let Some(alias) = row.alias() {
                chunks.extend([header(&alias, kind, row.help), lines.replace(row.name, &alias)]);
            }
            chunks.extend([header(row.name, kind, row.help), lines]);
            if !counts.is_empty() {
                let name = format!("{}_count_total", row.name);
                chunks.extend([header(&name, "counter", "Number of measurements."), counts]);
            }
        }
        chunks
    }

    fn family(&mut self, metric: Metric, labels: Labels<'_>) -> (&'static Definition, Option<&mut Family>) {
        let row = &DEFINITIONS[metric as usize];
        debug_assert_eq!(labels.len(), row.labels.len(), "the labels of {metric:?}");
        (row, self.families[metric as usize].as_mut())
    }
}

fn header(name: &str, kind: &str, help: &str) -> String {
    format!("# HELP {name} {help}\n# TYPE {name} {kind}\n")
}

fn write_line(
    text: &mut String,
    row: &Definition,
    suffix: &str,
    labels: Labels<'_>,
    last_label: Option<(&str, &dyn Display)>,
    value: &dyn Display,
) {
    text.extend([row.name, suffix]);
    let mut separator = "{";
    for (name, value) in row.labels.iter().copied().zip(labels.iter().copied()).chain(last_label) {
        text.extend([separator, name, "=\""]);
        // Writing to a string cannot fail.
        let _ = write!(Escaped(text), "{value}");
        text.push('"');
        separator = ",";
    }
    let _ = writeln!(text, "{} {value}", if separator == "," { "}" } else { "" });
}

/// An adapter that escapes a label value.
struct Escaped<'a>(&'a mut String);

impl fmt::Write for Escaped<'_> {
    fn write_str(&mut self, value: &str) -> fmt::Result {
        for character in value.chars() {
            match character {
                '\\' => self.0.push_str("\\\\"),
                '"' => self.0.push_str("\\\""),
                '\n' => self.0.push_str("\\n"),
                other => self.0.push(other),
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn series(out: Writer) -> Vec<String> {
        out.finish().concat().lines().filter(|line| !line.starts_with('#')).map(str::to_owned).collect()
    }

    #[test]
    fn series_are_grouped_by_metric_and_label_values_are_escaped() {
        let mut out = Writer::new(|_| true);
        out.add(Metric::ConsumerGroupMembers, &[&"a\"} 1\n\\"], 2);
        out.add(Metric::Brokers, &[], 3);
        out.add(Metric::ConsumerGroupMembers, &[&"é"], 0);
        let expected = [
            "kafka_brokers 3",
            r#"kafka_consumergroup_members{consumergroup="a\"} 1\n\\"} 2"#,
            r#"kafka_consumergroup_members{consumergroup="é"} 0"#,
        ];
        assert_eq!(series(out), expected);
    }

    #[test]
    fn raft_metrics_have_both_spellings_and_unwanted_metrics_are_omitted() {
        let mut out = Writer::new(|row| !row.is_per_partition());
        out.add(Metric::RaftCurrentEpoch, &[], 7);
        out.add(Metric::LogSize, &[&"orders", &0], 100);
        let expected =
            ["kafka_server_raft_metrics_current_epoch 7", "kafka_server_raftmetrics_current_epoch 7"];
        assert_eq!(series(out), expected);
    }
}
