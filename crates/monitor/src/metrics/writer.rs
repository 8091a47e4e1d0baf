//! The writer of Prometheus' text format.

use std::borrow::Cow;
use std::collections::{BTreeMap, HashSet};
use std::fmt::{self, Display, Write as _};
use std::time::Duration;

use ottla_broker::metrics::Histogram;
use ottla_protocol::collect::CollectTree;
use sha2::{Digest, Sha256};

use super::definition::{Definition, Kind};
use super::table::{DEFINITIONS, Metric};

/// Size in bytes from which a scrape omits further gauges and counters with labels. An ordinary series has
/// about 100 bytes.
pub(crate) const SCRAPE_SIZE_MAX: usize = 256 << 20;
/// Maximum size in bytes of a label value, before it is escaped.
const LABEL_SIZE_MAX: usize = 255;
/// Size in bytes of the suffix of a shortened label value: `~` and 16 hexadecimal digits.
const HASH_SUFFIX_SIZE: usize = 17;

/// The quantiles that Kafka reports, with their labels.
const QUANTILES: [(f64, &str); 6] =
    [(0.5, "0.50"), (0.75, "0.75"), (0.95, "0.95"), (0.98, "0.98"), (0.99, "0.99"), (0.999, "0.999")];

/// The upper bounds of a histogram's buckets, in microseconds.
const BUCKET_MICROS: [u64; 17] = [
    50, 100, 250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000, 1_000_000,
    2_500_000, 10_000_000, 50_000_000,
];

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
    /// `true` if this node must add the series of the cluster that have no leader or coordinator. For
    /// `/metrics` that is the active controller. For `/metrics/cluster` it is the scraped node, because the
    /// active controller may not be a broker, and then takes no queries.
    pub has_controller_series: bool,
    /// Number of bytes that remain of [`SCRAPE_SIZE_MAX`].
    room: usize,
    /// Number of series for which there was no room.
    omitted_count: usize,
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
        Self { families, has_controller_series: false, room: SCRAPE_SIZE_MAX, omitted_count: 0 }
    }

    /// Returns `false` if the scrape omits `metric`, so that the caller can skip a long loop.
    pub fn wants(&self, metric: Metric) -> bool {
        self.families[metric as usize].is_some()
    }

    /// Adds a series of a gauge or counter. `value` must be a number. Label values are shortened and
    /// escaped.
    pub fn add(&mut self, metric: Metric, labels: Labels<'_>, value: impl Display) {
        // A series without labels is always written, because only labels can multiply the series.
        if self.room == 0 && !labels.is_empty() {
            self.omitted_count += usize::from(self.wants(metric));
            return;
        }

        let (row, Some(family)) = self.family(metric, labels) else { return };
        debug_assert!(matches!(row.kind, Kind::Gauge | Kind::Counter), "{metric:?} is a distribution");
        let start = family.lines.len();
        write_line(&mut family.lines, row, "", labels, None, &value);
        let size = family.lines.len() - start;
        self.room = self.room.saturating_sub(size);
    }

    /// Adds the series without labels of a metric that Kafka reports both by topic and in total.
    pub fn add_total(&mut self, metric: Metric, value: impl Display) {
        if let Some(family) = &mut self.families[metric as usize] {
            write_line(&mut family.lines, &DEFINITIONS[metric as usize], "", &[], None, &value);
        }
    }

    /// Adds the series of a [`Kind::Quantiles`]. The quantiles cover the measurements after `window_start`.
    pub fn add_quantiles(
        &mut self,
        metric: Metric,
        labels: Labels<'_>,
        now: &Histogram,
        window_start: &Histogram,
    ) {
        let (row, Some(Family { lines, counts })) = self.family(metric, labels) else { return };
        debug_assert_eq!(row.kind, Kind::Quantiles);
        let recent = now.since(window_start);
        for (rank, label) in QUANTILES {
            write_line(lines, row, "", labels, Some(("quantile", &label)), &recent.quantile_ms(rank));
        }
        write_line(counts, row, "_count_total", labels, None, &now.count());
    }

    /// Adds the series of a [`Kind::Histogram`].
    pub fn add_histogram(&mut self, metric: Metric, labels: Labels<'_>, histogram: &Histogram) {
        let (row, Some(Family { lines, .. })) = self.family(metric, labels) else { return };
        debug_assert_eq!(row.kind, Kind::Histogram);
        for micros in BUCKET_MICROS {
            let bound = micros as f64 / 1e6;
            let count = histogram.count_up_to(Duration::from_micros(micros));
            write_line(lines, row, "_bucket", labels, Some(("le", &bound)), &count);
        }
        write_line(lines, row, "_bucket", labels, Some(("le", &"+Inf")), &histogram.count());
        write_line(lines, row, "_sum", labels, None, &histogram.sum_seconds());
        write_line(lines, row, "_count", labels, None, &histogram.count());
    }

    /// Returns the lines of each metric by name, for [`Self::merge`] on another node. The entry of
    /// [`Metric::ScrapeOmittedSeries`] is only a number.
    pub fn into_lines(self) -> BTreeMap<String, String> {
        let families = DEFINITIONS.iter().zip(self.families);
        let lines = families.filter_map(|(row, family)| Some((row.name.to_owned(), family?.lines)));
        lines.chain([(omitted_name().to_owned(), self.omitted_count.to_string())]).collect_map()
    }

    /// Adds the series from other nodes' [`Self::into_lines`]. While a leadership moves, two nodes may have
    /// the same series, and only the first is kept.
    pub fn merge(&mut self, others: &[BTreeMap<String, String>]) {
        let omitted = others.iter().filter_map(|lines| lines.get(omitted_name())?.parse::<usize>().ok());
        self.omitted_count = omitted.fold(self.omitted_count, usize::saturating_add);

        for (row, family) in DEFINITIONS.iter().zip(&mut self.families) {
            let Some(family) = family else { continue };
            let mut added = String::new();
            let mut seen: HashSet<_> = family.lines.split_inclusive('\n').filter_map(series_of).collect();
            let texts = others.iter().filter_map(|lines| lines.get(row.name));
            for line in texts.flat_map(|text| text.split_inclusive('\n')) {
                if self.room == 0 {
                    self.omitted_count = self.omitted_count.saturating_add(1);
                } else if series_of(line).is_some_and(|series| seen.insert(series)) {
                    added.push_str(line);
                    self.room = self.room.saturating_sub(line.len());
                }
            }
            family.lines.push_str(&added);
        }
    }

    /// Adds the number of omitted series, which every scrape has. It must follow all other series.
    pub fn with_omitted_count(mut self) -> Self {
        self.families[Metric::ScrapeOmittedSeries as usize] = Some(Family::default());
        self.add(Metric::ScrapeOmittedSeries, &[], self.omitted_count);
        self
    }

    /// Returns the text in chunks, so that large metrics are not copied. Metrics without series are omitted.
    pub fn finish(self) -> Vec<String> {
        let mut chunks = Vec::new();
        for (row, family) in DEFINITIONS.iter().zip(self.families) {
            let Some(Family { lines, counts }) = family.filter(|family| !family.lines.is_empty()) else {
                continue;
            };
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

/// Returns a label value of at most 255 bytes. A longer one is cut, and ends with its hash to stay distinct.
///
/// The writer does this for each series, so a caller with many series for one value should do it first.
pub(crate) fn shorten_label(value: &str) -> Cow<'_, str> {
    if value.len() <= LABEL_SIZE_MAX {
        return value.into();
    }
    let start = (0..=LABEL_SIZE_MAX - HASH_SUFFIX_SIZE).rev().find_map(|end| value.get(..end));
    let hash = Sha256::digest(value).iter().take(8).fold(0, |hash, byte| (hash << 8) | u64::from(*byte));
    format!("{}~{hash:016x}", start.unwrap_or_default()).into()
}

fn omitted_name() -> &'static str {
    DEFINITIONS[Metric::ScrapeOmittedSeries as usize].name
}

/// Returns a line without its value.
fn series_of(line: &str) -> Option<&str> {
    line.rsplit_once(' ').map(|(series, _)| series)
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
        let start = text.len();
        let _ = write!(Escaped(text), "{value}");

        // Values are rarely too long, so each is written first, and replaced if it turns out to be.
        if text.len() - start > LABEL_SIZE_MAX {
            text.truncate(start);
            let _ = Escaped(text).write_str(&shorten_label(&value.to_string()));
        }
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
    fn long_label_values_are_shortened_and_stay_distinct() {
        let mut out = Writer::new(|_| true);
        for end in ["a", "b"] {
            out.add(Metric::ConsumerGroupMembers, &[&("€".repeat(9000) + end)], 1);
        }
        let lines = series(out);
        assert!(lines[0] != lines[1] && lines.iter().all(|line| line.len() < 310), "{lines:?}");
    }

    #[test]
    fn series_beyond_the_size_limit_are_counted_on_all_nodes() {
        let node = |groups: [&str; 2]| {
            let mut out = Writer { room: 1, ..Writer::new(|row| row.name.starts_with("kafka_")) };
            groups.iter().for_each(|group| out.add(Metric::ConsumerGroupMembers, &[group], 1));
            out
        };
        let mut out = node(["a", "b"]);
        out.merge(&[node(["c", "d"]).into_lines()]);
        let expected =
            [r#"kafka_consumergroup_members{consumergroup="a"} 1"#, "ottla_scrape_omitted_series 3"];
        assert_eq!(series(out.with_omitted_count()), expected);
    }

    #[test]
    fn merge_keeps_one_line_of_each_series() {
        let node = |members: &[(&str, u8)]| {
            let mut out = Writer::new(|_| true);
            members.iter().for_each(|(group, count)| out.add(Metric::ConsumerGroupMembers, &[group], count));
            out
        };
        let mut out = node(&[("a b", 1)]);
        out.merge(&[node(&[("a b", 2), ("a c", 3)]).into_lines(), node(&[("a c", 4)]).into_lines()]);
        let expected = [
            r#"kafka_consumergroup_members{consumergroup="a b"} 1"#,
            r#"kafka_consumergroup_members{consumergroup="a c"} 3"#,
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
