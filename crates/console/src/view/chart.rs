//! Line charts over time, as SVG.
//!
//! Labels are placed in percent of the outer `svg`, and only the inner one with the lines is stretched. The
//! text therefore keeps its size at any width.

use std::collections::BTreeMap;

use maud::{Markup, Render, html};
use ottla_protocol::collect::CollectTree;
use serde_json::json;

use super::format;

/// The lengths of the time axis, in seconds. A chart takes the first that covers its samples.
const SPANS: [i64; 9] = [60, 120, 240, 480, 1200, 2400, 3600, 4 * 3600, 24 * 3600];
/// Number of intervals between the labels of each axis.
const TICK_COUNT: u8 = 4;
/// Number of buckets on the time axis. The samples in one bucket are drawn as one point.
const BUCKET_COUNT: i64 = 240;
/// The size of the inner coordinate system.
const SIZE: f64 = 1000.0;

/// The unit of a chart's values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unit {
    /// A number of items.
    Count,
    /// Events per second.
    Rate,
    /// Bytes.
    Bytes,
    /// Bytes per second.
    ByteRate,
    /// Milliseconds.
    Millis,
    /// Seconds.
    Seconds,
    /// A ratio from 0 to 1.
    Ratio,
}

impl Unit {
    fn format(self, value: f64) -> String {
        match self {
            Self::Count => format::compact(value),
            Self::Rate => format::rate(value),
            Self::Bytes => format::bytes(value as u64),
            Self::ByteRate => format::byte_rate(value),
            Self::Millis => format::millis(value),
            Self::Seconds => format::duration(value),
            Self::Ratio => format::percent(value),
        }
    }

    /// Returns a round distance between labels, with which the axis reaches `max`.
    fn step(self, max: f64) -> f64 {
        // `least` keeps the labels distinct when all values are near 0.
        let least = match self {
            Self::Millis => 0.05,
            Self::Ratio => 0.01,
            _ => 1.0,
        };
        let wanted = (max / f64::from(TICK_COUNT)).max(least);

        // A step must be round in the unit of its label, such as KiB or minutes. `scale` is the size of that
        // unit.
        let scale = match self {
            Self::Bytes | Self::ByteRate => 1024f64.powf(wanted.log(1024.0).floor()),
            Self::Seconds => {
                [86_400.0, 3600.0, 60.0].into_iter().find(|unit| wanted > unit / 2.0).unwrap_or(1.0)
            }
            _ => 1.0,
        };

        if matches!(self, Self::Bytes | Self::ByteRate) && wanted / scale > 200.0 {
            // The upper labels are in the next unit, in which only a power of two is round.
            return wanted.log2().ceil().exp2();
        }

        // Take the first round multiple of a power of ten. Below 10 units, a step is a whole number.
        let power = 10f64.powf((wanted / scale).log10().floor()) * scale;
        let factors: &[f64] = if power == scale { &[1.0, 2.0, 3.0, 5.0] } else { &[1.0, 1.5, 2.0, 2.5, 5.0] };
        factors.iter().map(|factor| factor * power).find(|step| *step >= wanted).unwrap_or(10.0 * power)
    }
}

/// A card with a chart of up to four series. It belongs in a `div.columns`.
#[derive(Clone, Debug)]
#[must_use]
pub struct Chart {
    title: String,
    unit: Unit,
    has_gaps: bool,
    series: Vec<(String, BTreeMap<i64, f64>)>,
}

/// The time axis, in Unix milliseconds.
struct Axis {
    end: i64,
    span: i64,
    /// Maximum distance between two points that a line connects.
    gap: i64,
}

impl Chart {
    /// Starts a chart.
    pub fn new(title: &str, unit: Unit) -> Self {
        Self { title: title.into(), unit, has_gaps: true, series: Vec::new() }
    }

    /// Adds a line from Unix times in milliseconds and values. A missing sample, or one that is `NaN`, leaves
    /// a gap.
    pub fn series(mut self, label: &str, samples: impl IntoIterator<Item = (i64, f64)>) -> Self {
        self.series.push((label.into(), samples.into_iter().filter(|sample| sample.0 >= 0).collect_map()));
        self
    }

    /// Connects all samples. It suits a level, such as a lag, that is recorded at uneven intervals.
    pub fn without_gaps(self) -> Self {
        Self { has_gaps: false, ..self }
    }

    fn axis(&self) -> Axis {
        let mut times: Vec<i64> = self.series.iter().flat_map(|series| series.1.keys().copied()).collect();
        times.sort_unstable();
        times.dedup();
        let start = times.first().copied().unwrap_or(0);
        let end = times.last().copied().unwrap_or(0);

        // The tolerance keeps a history of slightly more than an hour from selecting the next span.
        let covers = |span: &i64| span + span / 20 >= end - start;
        let span = SPANS.iter().map(|span| span * 1000).find(covers).unwrap_or(24 * 3_600_000);

        // A distance of more than 1.5 times the median interval means that a sample is missing. One bucket is
        // added, because points are moved to the ends of their buckets.
        let mut distances: Vec<i64> = times.iter().zip(times.iter().skip(1)).map(|(a, b)| b - a).collect();
        distances.sort_unstable();
        let interval = distances.get(distances.len() / 2).copied().unwrap_or(0).min(span);
        Axis { end, span, gap: if self.has_gaps { interval * 3 / 2 + span / BUCKET_COUNT } else { span } }
    }

    /// Reduces samples to one point per bucket: the maximum for latencies, whose spikes matter, or the mean.
    fn points(&self, samples: &BTreeMap<i64, f64>, axis: &Axis) -> BTreeMap<i64, f64> {
        let width = axis.span / BUCKET_COUNT;
        let mut buckets = BTreeMap::<i64, Vec<f64>>::new();
        for (at, value) in samples.range(axis.end - axis.span..).filter(|sample| sample.1.is_finite()) {
            let bucket = (at.saturating_add(width - 1) / width * width).min(axis.end);
            buckets.entry(bucket).or_default().push(value.clamp(0.0, 1e30));
        }

        let reduce = |values: &[f64]| match self.unit {
            Unit::Millis => values.iter().copied().fold(0.0, f64::max),
            _ => values.iter().sum::<f64>() / values.len() as f64,
        };
        buckets.into_iter().map(|(at, values)| (at, reduce(&values))).collect_map()
    }

    /// Returns the data of the tooltip: for each time, its position from 0 to 1 and each series' value.
    fn hover_data(&self, lines: &[BTreeMap<i64, f64>], axis: &Axis) -> String {
        let times: std::collections::BTreeSet<i64> =
            lines.iter().flat_map(BTreeMap::keys).copied().collect_set();
        let row = |at: i64| {
            let text = |line: &BTreeMap<i64, f64>| format::optional(line.get(&at), |v| self.unit.format(*v));
            json!([at, axis.x(at).round() / SIZE, lines.iter().map(text).collect::<Vec<_>>()])
        };
        serde_json::Value::from_iter(times.into_iter().map(row)).to_string()
    }
}

impl Axis {
    fn x(&self, at: i64) -> f64 {
        SIZE - (self.end - at) as f64 / self.span as f64 * SIZE
    }

    /// Returns the path of a line, and that of the area below it.
    fn paths(&self, points: &BTreeMap<i64, f64>, top: f64) -> (String, String) {
        let points: Vec<(i64, f64)> = points.iter().map(|(at, value)| (*at, *value)).collect();
        let mut line = String::new();
        let mut area = String::new();
        for run in points.chunk_by(|a, b| b.0 - a.0 <= self.gap) {
            let (Some(first), Some(last)) = (run.first(), run.last()) else { continue };
            let point =
                |(at, value): &(i64, f64)| format!("{:.0} {:.0}", self.x(*at), SIZE - value / top * SIZE);
            let path = run.iter().map(point).collect::<Vec<_>>().join(" ");
            // `h0` draws a single point as a dot.
            line += &format!("M{path}h0");
            area += &format!("M{path} {:.0} {SIZE} {:.0} {SIZE}z", self.x(last.0), self.x(first.0));
        }
        (line, area)
    }
}

impl Render for Chart {
    fn render(&self) -> Markup {
        let axis = self.axis();
        let lines: Vec<_> = self.series.iter().map(|series| self.points(&series.1, &axis)).collect();
        let step = self.unit.step(lines.iter().flat_map(BTreeMap::values).copied().fold(0.0, f64::max));
        let is_empty = lines.iter().all(BTreeMap::is_empty);
        let latest = |samples: &BTreeMap<i64, f64>| {
            format::optional(samples.get(&axis.end), |value| self.unit.format(*value))
        };

        html! {
            figure.card.chart data-points=(self.hover_data(&lines, &axis)) {
                figcaption {
                    h2 { (self.title) }
                    ul.legend {
                        @for (index, (label, samples)) in self.series.iter().enumerate() {
                            li class={ "series-" (index) } { span { (label) } b { (latest(samples)) } }
                        }
                    }
                }
                svg.plot role="img" aria-label={ (self.title) " over time" } {
                    @for tick in 0..=TICK_COUNT {
                        @let share = f64::from(tick) / f64::from(TICK_COUNT);
                        @let position = format!("{}%", 100.0 - share * 100.0);
                        line.grid x1="0" x2="100%" y1=(position) y2=(position) {}
                        @if !is_empty {
                            text.y x="-8" y=(position) {
                                @if tick == 0 { "0" } @else { (self.unit.format(step * f64::from(tick))) }
                            }
                            text.x.minor[tick % 2 == 1].last[tick == 0] x=(position) y="100%" dy="18" {
                                @let age = format::millis(axis.span as f64 * share);
                                @if tick == 0 { "now" } @else { "−" (age) }
                            }
                        }
                    }
                    svg viewBox={ "0 0 " (SIZE) " " (SIZE) } preserveAspectRatio="none" {
                        @for (index, points) in lines.iter().enumerate().rev() {
                            @let (line, area) = axis.paths(points, step * f64::from(TICK_COUNT));
                            g class={ "series-" (index) } { path.area d=(area) {} path.line d=(line) {} }
                        }
                    }
                    @if is_empty { text.placeholder x="50%" y="40%" { "No samples yet" } }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(samples: &[(i64, f64)]) -> String {
        let chart = Chart::new("", Unit::Count).series("", samples.iter().copied());
        let axis = chart.axis();
        axis.paths(&chart.points(&chart.series[0].1, &axis), 10.0).0
    }

    #[test]
    fn missing_and_invalid_samples_leave_gaps() {
        let samples =
            [(0, 0.0), (6000, 5.0), (12_000, f64::NAN), (18_000, 10.0), (54_000, 1.0), (60_000, 2.0)];
        assert_eq!(line(&samples), "M0 1000 100 500h0M300 0h0M900 900 1000 800h0");
    }

    #[test]
    fn an_hour_of_samples_is_reduced_to_the_buckets() {
        let samples: Vec<_> = (0..18_000).map(|index| (index * 200, 1.0)).collect();
        let path = line(&samples);
        assert_eq!((path.matches('M').count(), path.matches(" 900").count() / 10), (1, 24));
    }

    #[test]
    fn axes_have_round_steps() {
        assert_eq!([0.0, 7.0, 90.0, 4001.0].map(|max| Unit::Count.step(max)), [1.0, 2.0, 25.0, 1500.0]);
        assert_eq!(Unit::ByteRate.format(Unit::ByteRate.step(7e6)), "2 MiB/s");
        assert_eq!(Unit::Bytes.format(4.0 * Unit::Bytes.step(1.7e6)), "2 MiB");
        assert_eq!(Unit::Seconds.format(Unit::Seconds.step(1000.0)), "5 min");
    }

    #[test]
    fn extreme_samples_yield_finite_coordinates() {
        let extremes = [(i64::MIN, 1.0), (0, -1.0), (i64::MAX - 1, f64::MAX), (i64::MAX, f64::INFINITY)];
        for unit in [Unit::Count, Unit::Bytes, Unit::Millis, Unit::Seconds, Unit::Ratio] {
            let svg = Chart::new("t", unit).series("s", extremes).render().0;
            assert!(!svg.contains("NaN") && !svg.contains("inf"), "{svg}");
            assert!(Chart::new("t", unit).series("s", []).render().0.contains("No samples yet"));
        }
    }
}
