//! The README's chart. It is drawn from `bench/RESULTS.md`, so that the two cannot disagree.

use std::fmt::Write as _;
use std::fs;

use crate::bench::{self, Median};
use crate::root;

const RESULTS: &str = "bench/RESULTS.md";
const CHART: &str = "bench/chart.svg";

/// One pair of bars.
struct Row {
    title: &'static str,
    /// The load, in a second line.
    detail: &'static str,
    unit: &'static str,
    /// The section, row and column of the figures in the results.
    source: [&'static str; 3],
}

/// The rows do not depend on the results. The third is the load of one node on which Ottla loses the most. No
/// row has the throughput of three nodes, because on a small machine three JVMs starve each other.
const ROWS: [Row; 6] = [
    Row {
        title: "Produce to one node",
        detail: "Kafka's Java producer, acks=1",
        unit: "MB/s",
        source: ["One node, other loads", "Java producer, acks=1", "MB/s"],
    },
    Row {
        title: "Fetch from one node",
        detail: "64 KB batches",
        unit: "MB/s",
        source: ["One node, other loads", "fetch of 64 KB batches", "MB/s"],
    },
    Row {
        title: "Produce with acks=all",
        detail: "one node, 64 KB batches; only Ottla syncs",
        unit: "MB/s",
        source: ["One node, acks=all", "64 KB batches", "MB/s"],
    },
    Row {
        title: "CPU time per GB",
        detail: "one node, Kafka's Java producer, acks=1",
        unit: "s",
        source: ["One node, other loads", "Java producer, acks=1", "CPU s/GB"],
    },
    Row {
        title: "Memory",
        detail: "one idle node",
        unit: "MB",
        source: ["Start-up and idle memory", "one node", "idle memory, MB"],
    },
    Row {
        title: "Pause after a crash",
        detail: "kill -9 of one of three nodes",
        unit: "ms",
        source: ["Failover", "kill -9 of the node with the active controller", "pause, ms"],
    },
];

/// The title of each group of rows, and whether its figures are rates.
const PANELS: [(&str, bool); 2] =
    [("THROUGHPUT: LONGER IS BETTER", true), ("COST AND TIME: SHORTER IS BETTER", false)];

/// Maximum sum of two spreads, in percent, at which one factor describes their ratio.
const SPREAD_MAX: f64 = 25.0;

// The layout, in pixels.
const WIDTH: u32 = 820;
const BARS_LEFT: f64 = 290.0;
const BAR_LENGTH_MAX: f64 = 270.0;
const ROW_HEIGHT: u32 = 50;

/// Writes the chart. Errors: a file cannot be accessed.
pub fn write() -> anyhow::Result<()> {
    Ok(fs::write(root().join(CHART), draw(&fs::read_to_string(root().join(RESULTS))?)?)?)
}

/// Returns the chart of a results page as SVG. It omits the rows that a partial run has not measured.
pub fn draw(results: &str) -> anyhow::Result<String> {
    let mut body = String::new();
    let mut y = 66;
    for (title, has_rates) in PANELS {
        writeln!(body, r#"<text x="20" y="{y}" class="note panel">{title}</text>"#)?;
        y += 14;
        for row in ROWS.iter().filter(|row| is_rate(row.unit) == has_rates) {
            if let Some(medians) = bench::published_pair(results, row.source) {
                draw_row(&mut body, row, medians, y)?;
                y += ROW_HEIGHT;
            }
        }
        y += 20;
    }

    let height = y - 16;
    let right = WIDTH - 20;
    // The background keeps the chart legible on a page whose colors differ from the browser's preference.
    Ok(format!(
        r#"<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {WIDTH} {height}" width="{WIDTH}" role="img">
<!-- Generated from {RESULTS}: do not edit. -->
<title>Ottla and Apache Kafka on the same machine</title>
<style>
svg {{ --back: #f6f8fa; --text: #1f2328; --note: #59636e; --ottla: #4f52d9; --kafka: #a3abb5; --worse: #b91c1c }}
@media (prefers-color-scheme: dark) {{
svg {{ --back: #151b23; --text: #f0f6fc; --note: #a3abb5; --ottla: #9698f8; --kafka: #59636e; --worse: #ff8b85 }}
}}
text {{ font: 14px system-ui, sans-serif; fill: var(--text) }}
.note {{ font-size: 12px; fill: var(--note) }} .title, .panel, .better, .worse {{ font-weight: 600 }}
.ottla, .better {{ fill: var(--ottla) }} .kafka {{ fill: var(--kafka) }} .worse {{ fill: var(--worse) }}
</style>
<rect width="{WIDTH}" height="{height}" rx="8" style="fill: var(--back)"/>
<rect x="20" y="20" width="12" height="12" rx="2" class="ottla"/><text x="38" y="31">Ottla</text>
<rect x="92" y="20" width="12" height="12" rx="2" class="kafka"/><text x="110" y="31">Apache Kafka</text>
<text x="{right}" y="31" text-anchor="end" class="note">Medians on the same machine; ± is half the range of the rounds</text>
{body}</svg>
"#
    ))
}

/// Returns `true` if more of this unit is better.
fn is_rate(unit: &str) -> bool {
    unit.ends_with("/s")
}

fn draw_row(svg: &mut String, row: &Row, [ottla, kafka]: [Median; 2], y: u32) -> anyhow::Result<()> {
    let Row { title, detail, unit, .. } = row;
    writeln!(svg, r#"<text x="20" y="{}" class="title">{title}</text>"#, y + 13)?;
    writeln!(svg, r#"<text x="20" y="{}" class="note">{detail}</text>"#, y + 30)?;

    for (class, Median { value, spread }, y) in [("ottla", ottla, y + 1), ("kafka", kafka, y + 18)] {
        let spread = if spread.is_finite() { format!(" ±{spread}%") } else { String::new() };
        let length = (value / ottla.value.max(kafka.value) * BAR_LENGTH_MAX).max(1.0);
        let label_x = BARS_LEFT + length + 6.0;
        let label_y = y + 12;
        writeln!(
            svg,
            r#"<rect x="{BARS_LEFT}" y="{y}" width="{length:.0}" height="15" rx="2" class="{class}"/>"#
        )?;
        writeln!(svg, r#"<text x="{label_x:.0}" y="{label_y}" class="note">{value} {unit}{spread}</text>"#)?;
    }

    let (class, text) = verdict(ottla, kafka, unit);
    let right = WIDTH - 20;
    let middle = y + 22;
    Ok(writeln!(svg, r#"<text x="{right}" y="{middle}" text-anchor="end" class="{class}">{text}</text>"#)?)
}

/// Returns the CSS class and the text that compare two figures. The text has a factor only if the rounds of
/// the two brokers do not overlap, and a range of factors if they vary much.
fn verdict(ottla: Median, kafka: Median, unit: &str) -> (&'static str, String) {
    let spread = ottla.spread + kafka.spread;
    if spread.is_nan() {
        return ("note", "only one round".to_owned());
    }
    if ottla.overlaps(kafka) {
        return ("note", "within the noise".to_owned());
    }

    let (class, word) = match (is_rate(unit), ottla.value > kafka.value) {
        (true, true) => ("better", "faster"),
        (true, false) => ("worse", "slower"),
        (false, true) => ("worse", "more"),
        (false, false) => ("better", "less"),
    };

    // The factor is the higher figure divided by the lower one. A `sign` of -1 moves both toward each other
    // by their spreads, which gives the lowest plausible factor, and +1 gives the highest.
    let (high, low) = if ottla.value > kafka.value { (ottla, kafka) } else { (kafka, ottla) };
    let factor = |sign: f64| {
        let factor = high.value * (100.0 + sign * high.spread) / (low.value * (100.0 - sign * low.spread));
        // A small difference must not be shown as a factor of 1.0.
        format!("{factor:.*}", usize::from(factor < 10.0) + usize::from(factor < 1.1))
    };

    // With a spread of 100 % or more, the lower figure could be 0, so there is no highest factor.
    let factors = match spread {
        ..=SPREAD_MAX => factor(0.0),
        _ if low.spread >= 100.0 => format!("over {}", factor(-1.0)),
        _ => format!("{}–{}", factor(-1.0), factor(1.0)),
    };
    (class, format!("{factors}× {word}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chart_is_up_to_date_and_has_every_row() {
        let read = |path| fs::read_to_string(root().join(path)).unwrap();
        let chart = draw(&read(RESULTS)).unwrap();
        assert!(chart == read(CHART), "run `cargo xtask docs`");
        for row in ROWS {
            assert!(chart.contains(row.title), "{RESULTS} lacks {:?}", row.source);
        }
    }

    #[test]
    fn factor_is_printed_only_beyond_the_noise() {
        for (ottla, kafka, unit, expected) in [
            ("3 ±1%", "1 ±1%", "MB/s", "better: 3.0× faster"),
            ("100 ±1%", "104 ±1%", "MB/s", "worse: 1.04× slower"),
            ("30 ±0%", "1 ±0%", "ms", "worse: 30× more"),
            ("1 ±5%", "2 ±5%", "ms", "better: 2.0× less"),
            ("1 ±50%", "30 ±0%", "ms", "better: 20–60× less"),
            ("1 ±200%", "30 ±0%", "ms", "better: over 10× less"),
            ("758 ±57%", "580 ±20%", "MB/s", "note: within the noise"),
            ("1", "30", "ms", "note: only one round"),
        ] {
            let (class, text) = verdict(ottla.parse().unwrap(), kafka.parse().unwrap(), unit);
            assert_eq!(format!("{class}: {text}"), expected);
        }
    }
}
