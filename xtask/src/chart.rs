//! The README's chart. It is drawn from the summary of `bench/RESULTS.md`, so that the two cannot disagree.

use std::fmt::Write as _;
use std::fs;

use anyhow::{Context, bail};

use crate::bench::Median;
use crate::root;

const RESULTS: &str = "bench/RESULTS.md";
const CHART: &str = "bench/chart.svg";

/// The title of each group of rows, and whether its figures are rates.
const PANELS: [(&str, bool); 2] =
    [("Throughput: longer is better", true), ("Time and cost: shorter is better", false)];

// The layout, in pixels.
const WIDTH: u32 = 780;
const BARS_LEFT: f64 = 260.0;
const BAR_LENGTH_MAX: f64 = 300.0;
const ROW_HEIGHT: u32 = 38;

/// Writes the chart. Errors: the results have no valid summary, or a file cannot be accessed.
pub fn write() -> anyhow::Result<()> {
    Ok(fs::write(root().join(CHART), draw(&fs::read_to_string(root().join(RESULTS))?)?)?)
}

/// Returns the chart of a results page as SVG. The page's section "Summary" has a table with the columns
/// label, Ottla, Kafka and unit, and then a footnote.
///
/// Errors: there is no such section, or a figure is not a number.
pub fn draw(results: &str) -> anyhow::Result<String> {
    let (_, rest) = results.split_once("\n## Summary\n").context("the results have no summary")?;
    let summary = rest.split("\n#").next().unwrap_or(rest);
    let footnote = summary.lines().find_map(|line| line.strip_prefix('\\')).unwrap_or_default();
    let mut body = String::new();
    let mut y = 56;
    for (title, has_rates) in PANELS {
        writeln!(body, r#"<text x="16" y="{y}" class="title">{title}</text>"#)?;
        y += 12;
        for cells in rows(summary).skip(2) {
            let [label, ottla, kafka, unit, ..] = cells[..] else {
                bail!("incomplete summary row: {cells:?}")
            };
            if is_rate(unit) == has_rates {
                let parse = |text: &str| text.parse().with_context(|| format!("`{label}` lacks a figure"));
                draw_row(&mut body, label, [parse(ottla)?, parse(kafka)?], unit, y)?;
                y += ROW_HEIGHT;
            }
        }
        y += 22;
    }
    let (footnote_y, height) = (y - 6, y + 10);
    Ok(format!(
        r##"<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {WIDTH} {height}" width="{WIDTH}" role="img">
<!-- Generated from {RESULTS}: do not edit. -->
<title>Ottla and Apache Kafka on the same machine</title>
<style>
text {{ font: 13px system-ui, sans-serif; fill: #1f2937 }}
.title {{ font-weight: 700; font-size: 14px }} .note {{ font-size: 11px; fill: #4b5563 }}
.ottla {{ fill: #0f766e }} .kafka {{ fill: #9ca3af }}
.better {{ fill: #0f766e; font-weight: 700 }} .worse {{ fill: #b91c1c; font-weight: 700 }}
</style>
<rect width="{WIDTH}" height="{height}" rx="8" fill="#fff"/>
<rect x="16" y="16" width="12" height="12" class="ottla"/><text x="34" y="27">Ottla</text>
<rect x="84" y="16" width="12" height="12" class="kafka"/><text x="102" y="27">Apache Kafka</text>
<text x="{BARS_LEFT}" y="27" class="note">Both on the same machine</text>
{body}<text x="16" y="{footnote_y}" class="note">{footnote}</text>
</svg>
"##
    ))
}

/// Returns `true` if more of this unit is better.
pub fn is_rate(unit: &str) -> bool {
    unit.ends_with("/s")
}

/// Returns the cells of each table row in a Markdown text, including headers and their rules.
pub fn rows(text: &str) -> impl Iterator<Item = Vec<&str>> {
    text.lines().filter_map(|line| Some(line.strip_prefix('|')?.split('|').map(str::trim).collect()))
}

fn draw_row(svg: &mut String, label: &str, medians: [Median; 2], unit: &str, y: u32) -> anyhow::Result<()> {
    let (middle, [ottla, kafka]) = (y + 19, medians.map(|median| median.value));
    writeln!(svg, r#"<text x="16" y="{middle}">{label}</text>"#)?;
    for (class, Median { value, spread }, y) in [("ottla", medians[0], y + 1), ("kafka", medians[1], y + 16)]
    {
        let spread = if spread.is_finite() { format!(" ±{spread}%") } else { String::new() };
        let length = (value / ottla.max(kafka) * BAR_LENGTH_MAX).max(1.0);
        let (label_x, label_y) = (BARS_LEFT + length + 6.0, y + 11);
        writeln!(svg, r#"<rect x="{BARS_LEFT}" y="{y}" width="{length:.0}" height="13" class="{class}"/>"#)?;
        writeln!(svg, r#"<text x="{label_x:.0}" y="{label_y}" class="note">{value} {unit}{spread}</text>"#)?;
    }
    let right = WIDTH - 16;
    if medians[0].overlaps(medians[1]) {
        return Ok(writeln!(svg, r#"<text x="{right}" y="{middle}" text-anchor="end">about equal</text>"#)?);
    }
    let factor = ottla.max(kafka) / ottla.min(kafka);
    // A small difference must not be shown as a factor of 1.0.
    let decimals = usize::from(factor < 10.0) + usize::from(factor < 1.1);
    let (class, word) = match is_rate(unit) {
        true if ottla < kafka => ("worse", "slower"),
        true => ("better", "faster"),
        false if ottla > kafka => ("worse", "more"),
        false => ("better", "less"),
    };
    writeln!(
        svg,
        r#"<text x="{right}" y="{middle}" text-anchor="end" class="{class}">{factor:.decimals$}× {word}</text>"#
    )?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chart_is_up_to_date() {
        let read = |path| fs::read_to_string(root().join(path)).unwrap();
        assert!(draw(&read(RESULTS)).unwrap() == read(CHART), "run `cargo xtask docs`");
    }

    #[test]
    fn summary_rows_are_drawn_as_wins_or_losses_by_their_unit() {
        let results = "# Results\n\n## Summary\n\n| case | Ottla | Kafka | unit |\n|---|---|---|---|\n\
                       | a | 30 | 1 | ms |\n| b | 1 | 2 | ms |\n| c | 100 | 104 | MB/s |\n| d | 3 | 1 | MB/s |\n\n\
                       ## Other\n\n| e | 1 | 2 | ms |\n";
        let chart = draw(results).unwrap();
        let factors =
            chart.lines().filter_map(|line| line.split_once("\"end\" class=")?.1.strip_suffix("</text>"));
        let expected = [
            r#""worse">1.04× slower"#,
            r#""better">3.0× faster"#,
            r#""worse">30× more"#,
            r#""better">2.0× less"#,
        ];
        assert_eq!(factors.collect::<Vec<_>>(), expected);
    }
}
