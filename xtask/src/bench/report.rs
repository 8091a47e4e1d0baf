//! One suite's section of the results, in Markdown. It is saved after every change, so that a failure loses
//! nothing.
//!
//! ```text
//! report.text("Each figure is the median of three rounds.");
//! report.table(&["operation", "10 segments, µs", "50,000 segments, µs", "ratio"]);
//! let ratio = many / few;
//! report.row("produce", &[few.into(), many.into(), ratio.into()]);
//! ```

use std::fs::{self, OpenOptions};
use std::io::Write as _;
use std::path::PathBuf;

use super::figures::{Figures, Median};

/// The mark of a figure in which Ottla is worse than the other broker.
pub const LOSS_MARK: &str = "▼";

/// The text of one cell of a table. Numbers and strings convert into it.
pub struct Cell(String);

impl Cell {
    /// Formats `OTTLA / OTHER` for figures of which more is better, and marks a loss.
    pub fn rates(ottla: Median, other: Median) -> Self {
        Self::pair(ottla, other, ottla.value < other.value)
    }

    /// Formats `OTTLA / OTHER` for figures of which less is better, and marks a loss.
    pub fn costs(ottla: Median, other: Median) -> Self {
        Self::pair(ottla, other, ottla.value > other.value)
    }

    fn pair(ottla: Median, other: Median, is_loss: bool) -> Self {
        let text = format!("{ottla} / {other}");
        Self(if is_loss { format!("**{text}** {LOSS_MARK}") } else { text })
    }
}

impl From<f64> for Cell {
    fn from(value: f64) -> Self {
        Self(short(value))
    }
}

impl From<Median> for Cell {
    fn from(median: Median) -> Self {
        Self(median.to_string())
    }
}

impl From<u64> for Cell {
    fn from(count: u64) -> Self {
        Self(count.to_string())
    }
}

impl From<&str> for Cell {
    fn from(text: &str) -> Self {
        Self(text.to_owned())
    }
}

/// The paragraphs and tables of one suite.
pub struct Report {
    path: PathBuf,
    body: String,
    /// The header of the current table, until its first row. A table without rows is omitted.
    pending_header: String,
    column_count: usize,
    /// One paragraph per failure. They follow the body, so that they do not split a table.
    failures: String,
}

impl Report {
    /// Starts a section that is saved at `path`. The rounds are appended to a `.log` file next to it.
    pub fn new(path: PathBuf, title: &str) -> Self {
        let (pending_header, column_count, failures) = Default::default();
        Self { path, body: format!("## {title}\n"), pending_header, column_count, failures }
    }

    /// Adds a paragraph. It ends the current table.
    pub fn text(&mut self, paragraph: &str) {
        self.body += &format!("\n{paragraph}\n");
        self.save();
    }

    /// Adds a picture, which is saved beside the section. A suite has at most one.
    pub fn picture(&mut self, description: &str, svg: &str) -> anyhow::Result<()> {
        let path = self.path.with_extension("svg");
        fs::write(&path, svg)?;
        self.text(&format!("![{description}]({})", path.file_name().unwrap_or_default().display()));
        Ok(())
    }

    /// Starts a table. The first column holds the labels of the rows.
    pub fn table(&mut self, columns: &[&str]) {
        self.pending_header = format!("\n| {} |\n|{}\n", columns.join(" | "), "---|".repeat(columns.len()));
        self.column_count = columns.len();
    }

    /// Adds a row to the current table. Missing cells at its end stay empty.
    pub fn row(&mut self, label: &str, cells: &[Cell]) {
        assert!(cells.len() < self.column_count, "the row `{label}` has more cells than its table");
        let mut texts = vec![label];
        texts.extend(cells.iter().map(|cell| cell.0.as_str()));
        texts.resize(self.column_count, "");
        self.body += &std::mem::take(&mut self.pending_header);
        self.body += &format!("| {} |\n", texts.join(" | "));
        self.save();
    }

    /// Prints and logs the raw figures of one round. They do not appear in the section.
    pub fn round(&self, label: &str, figures: &Figures) {
        println!("{label}: {figures}");
        let log = OpenOptions::new().create(true).append(true).open(self.path.with_extension("log"));
        if let Err(error) = log.and_then(|mut log| writeln!(log, "{label}: {figures}")) {
            eprintln!("failed to log a round: {error}");
        }
    }

    /// Records that `subject` failed. The suite then does not count as complete.
    pub fn fail(&mut self, subject: &str, error: &anyhow::Error) {
        eprintln!("{subject} failed: {error:#}");
        self.failures += &format!("\n**{subject} failed:**\n```text\n{error:#}\n```\n");
        self.save();
    }

    /// Returns `true` if a failure was recorded.
    pub fn has_failed(&self) -> bool {
        !self.failures.is_empty()
    }

    /// Returns the section, with its heading.
    pub fn markdown(&self) -> String {
        format!("{}{}", self.body, self.failures)
    }

    fn save(&self) {
        // The next change writes the whole section again, and the suite prints it at its end.
        if let Err(error) = fs::write(&self.path, self.markdown()) {
            eprintln!("failed to write {}: {error}", self.path.display());
        }
    }
}

/// Formats a value with about three significant digits, or NaN as a dash.
pub fn short(value: f64) -> String {
    match value.abs() {
        size if size.is_nan() => "–".to_owned(),
        size if size >= 100.0 => format!("{value:.0}"),
        size if size >= 10.0 => format!("{value:.1}"),
        size if size >= 1.0 => format!("{value:.2}"),
        _ => format!("{value:.3}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn figures_have_about_three_digits() {
        assert_eq!([1234.5, 12.34, 1.234, 0.1234].map(short), ["1234", "12.3", "1.23", "0.123"]);
    }

    #[test]
    fn lower_rate_and_higher_cost_are_marked_as_losses() {
        let [one, two, none] = [1.0, 2.0, f64::NAN].map(Median::from);
        let cells = [Cell::rates(one, two), Cell::rates(two, one), Cell::costs(two, one)];
        assert_eq!(cells.map(|cell| cell.0), ["**1.00 / 2.00** ▼", "2.00 / 1.00", "**2.00 / 1.00** ▼"]);
        let cells = [Cell::costs(one, two), Cell::costs(one, none)];
        assert_eq!(cells.map(|cell| cell.0), ["1.00 / 2.00", "1.00 / –"]);
    }

    #[test]
    fn failed_case_keeps_rows_before_and_after_it() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("suite.md");
        let mut report = Report::new(path.clone(), "Title");
        report.table(&["empty"]);
        report.table(&["case", "x", "y"]);
        report.row("one", &[1_u64.into()]);
        report.fail("Two", &anyhow::anyhow!("timeout"));
        report.row("three", &[3.0.into(), "none".into()]);
        let expected = "## Title\n\n| case | x | y |\n|---|---|---|\n| one | 1 |  |\n\
                        | three | 3.00 | none |\n\n**Two failed:**\n```text\ntimeout\n```\n";
        assert_eq!(fs::read_to_string(path).unwrap(), expected);
        assert!(report.has_failed());
    }
}
