//! The directory of one run, and the page that is made from its sections.
//!
//! ```text
//! bench/.cache/runs/NAME/
//!     crates                  the Git tree ID of the measured code
//!     machine.md              the date, the commit, the machine and the programs
//!     SUITE.md, SUITE.log     a suite's section, and the figures of each round
//!     SUITE.svg               a suite's picture, if it has one; published with its section
//!     SUITE.complete          exists if all standard cases of the suite succeeded
//!     RESULTS.md, chart.svg   copied to bench/ once all suites are complete; see `Publish`
//! ```

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};

use super::figures::Median;
use super::machine::{self, stdout_of};
use super::report::{LOSS_MARK, Report};
use super::{Options, SUITES, Suite};
use crate::chart;

/// The part of a run that replaces the published results.
#[derive(Clone, Copy, PartialEq)]
pub enum Publish {
    /// The whole page, if all suites are complete; otherwise nothing.
    CompleteRun,
    /// The section of each completed suite.
    Sections,
}

/// The results of one or more commands that measured the same code.
pub struct Run {
    dir: PathBuf,
    /// The date and the commit of this command's measurements.
    origin: String,
}

impl Run {
    /// Starts or resumes the run that the options name.
    ///
    /// Errors: there is no run to resume, or it measured other code.
    pub fn open(options: &Options) -> anyhow::Result<Self> {
        let default_name = if options.is_experiment() { "experiment" } else { "results" };
        let dir =
            crate::root().join("bench/.cache/runs").join(options.name.as_deref().unwrap_or(default_name));

        let crates = stdout_of("git", &["rev-parse", "HEAD:crates"]).unwrap_or_default();
        if options.resume {
            Self::resume(dir, &crates, origin(options))
        } else {
            Self::create(dir, &crates, origin(options), &machine::description())
        }
    }

    fn create(dir: PathBuf, crates: &str, origin: String, machine: &str) -> anyhow::Result<Self> {
        if dir.exists() {
            // A forgotten `--resume` must not delete a run.
            let previous = dir.with_added_extension("previous");
            let _ = fs::remove_dir_all(&previous);
            fs::rename(&dir, previous)?;
        }

        fs::create_dir_all(&dir)?;
        fs::write(dir.join("crates"), crates)?;
        fs::write(dir.join("machine.md"), origin_line(&origin) + machine)?;
        Ok(Self { dir, origin })
    }

    fn resume(dir: PathBuf, crates: &str, origin: String) -> anyhow::Result<Self> {
        let measured = fs::read_to_string(dir.join("crates"));
        let measured = measured.with_context(|| format!("no run to resume in {}", dir.display()))?;
        ensure!(measured == crates, "cannot resume the run: a commit has changed crates/ since it began");
        Ok(Self { dir, origin })
    }

    /// Discards the run's results of a suite, and returns a new report for it.
    pub fn begin(&self, suite: &Suite) -> anyhow::Result<Report> {
        for path in ["complete", "md", "log", "svg"].map(|extension| self.path(suite.name, extension)) {
            if path.exists() {
                fs::remove_file(path)?;
            }
        }

        let mut report = Report::new(self.path(suite.name, "md"), suite.title);

        // The page states the origin of the run. A run that is resumed on another day has a second one.
        if !fs::read_to_string(self.dir.join("machine.md"))?.starts_with(&origin_line(&self.origin)) {
            report.text(&self.origin);
        }
        Ok(report)
    }

    /// Records that all standard cases of a suite succeeded.
    pub fn complete(&self, suite: &Suite) -> anyhow::Result<()> {
        Ok(fs::write(self.path(suite.name, "complete"), "")?)
    }

    /// Returns `true` if all standard cases of a suite succeeded.
    pub fn has_completed(&self, suite: &Suite) -> bool {
        self.path(suite.name, "complete").exists()
    }

    /// Writes the page and its chart to the run's directory, and updates those in `published`.
    pub fn write_page(&self, published: &Path, publish: Publish) -> anyhow::Result<()> {
        let machine = fs::read_to_string(self.dir.join("machine.md"))?;
        let page = Self::page(&machine, |suite| self.section(suite));
        write_page_and_chart(&self.dir, &page)?;

        // A complete run replaces the published page. An incomplete one changes it only with `--publish`, and
        // then only the sections that it has completed.
        let missing: Vec<_> =
            SUITES.iter().filter(|suite| !self.has_completed(suite)).map(|suite| suite.name).collect();
        if missing.is_empty() {
            self.publish_pictures(published)?;
            write_page_and_chart(published, &page)
        } else if publish == Publish::Sections {
            self.publish_pictures(published)?;
            let old = fs::read_to_string(published.join("RESULTS.md"))?;
            write_page_and_chart(published, &self.updated_page(&old, &machine))
        } else {
            println!("bench/RESULTS.md is unchanged: no complete standard run of {}", missing.join(", "));
            Ok(())
        }
    }

    /// Copies the pictures of the completed suites to `published`.
    fn publish_pictures(&self, published: &Path) -> anyhow::Result<()> {
        for suite in SUITES.iter().filter(|suite| self.has_completed(suite)) {
            let picture = self.path(suite.name, "svg");
            if picture.exists() {
                fs::copy(picture, published.join(suite.name).with_extension("svg"))?;
            }
        }
        Ok(())
    }

    /// Returns the page `old` with the sections of the completed suites. Such a section ends with `machine`
    /// if that differs from the page's.
    fn updated_page(&self, old: &str, machine: &str) -> String {
        let introduction = old.split_inclusive('\n').take_while(|line| !line.starts_with("## "));
        let old_machine: String = introduction.filter(|line| line.starts_with("* **")).collect();
        let difference = if machine == old_machine { String::new() } else { format!("\n{machine}") };
        Self::page(&old_machine, |suite| {
            if self.has_completed(suite) {
                self.section(suite) + &difference
            } else {
                section_of_page(old, suite.title).to_owned()
            }
        })
    }

    /// Returns the whole page: the introduction with `machine`, and the text that `section` returns for each
    /// suite.
    fn page(machine: &str, section: impl Fn(&Suite) -> String) -> String {
        let sections: String = SUITES.iter().map(section).collect();
        let loss_count =
            sections.lines().filter(|line| line.starts_with('|') && line.contains(LOSS_MARK)).count();
        format!(
            "# Benchmark results\n\n\
             <!-- Generated by `cargo xtask bench`: do not edit. -->\n\n\
             Each section describes its load, and [README.md](README.md) describes the method that all share.\n\n\
             {machine}\
             * The brokers and the load share the machine's cores and its disk, whose speed can vary from\n  \
             minute to minute. Compare figures only within a row.\n\n\
             **A cell `A / B` is Ottla / Apache Kafka.** {LOSS_MARK} marks a figure in which Ottla is worse, and {loss_count}\n\
             rows have such a figure. A dash means not measured.\n\
             A figure is the median of its rounds, and `±` is half of their range.\n\
             {sections}"
        )
    }

    /// Returns a suite's section after an empty line, or nothing if the suite has not run.
    fn section(&self, suite: &Suite) -> String {
        fs::read_to_string(self.path(suite.name, "md")).map(|text| format!("\n{text}")).unwrap_or_default()
    }

    fn path(&self, suite: &str, extension: &str) -> PathBuf {
        self.dir.join(suite).with_extension(extension)
    }
}

fn write_page_and_chart(dir: &Path, page: &str) -> anyhow::Result<()> {
    fs::write(dir.join("RESULTS.md"), page)?;
    fs::write(dir.join("chart.svg"), chart::draw(page)?)?;
    println!("wrote RESULTS.md and chart.svg in {}", dir.display());
    Ok(())
}

/// Returns a section of a page after its empty line, or nothing if the page has no such heading.
fn section_of_page<'a>(page: &'a str, title: &str) -> &'a str {
    let rest = page.find(&format!("\n## {title}\n")).map_or("", |start| &page[start..]);
    rest.match_indices("\n## ").nth(1).map_or(rest, |(end, _)| &rest[..end])
}

/// Returns the line of the page's introduction that states `origin`.
fn origin_line(origin: &str) -> String {
    format!("* **Run:** {origin}\n")
}

/// Returns a sentence with the date and the commit of the measurements.
fn origin(options: &Options) -> String {
    let date = stdout_of("date", &["-u", "+%Y-%m-%d"]).unwrap_or_default();
    let commit = stdout_of("git", &["rev-parse", "--short", "HEAD"]).unwrap_or_default();
    let is_clean = stdout_of("git", &["status", "--porcelain", "crates"]).is_some_and(|text| text.is_empty());
    let changes = if is_clean { "" } else { " with uncommitted changes" };
    let experiment =
        if options.is_experiment() { " **It is an experiment, not the standard run.**" } else { "" };
    let scale = if options.scale == 1.0 {
        String::new()
    } else {
        format!(" All sizes and durations below are scaled by {}.", options.scale)
    };
    let build = if options.release { ", without link-time optimization" } else { "" };

    format!("Measured on {date}, at commit `{commit}`{changes}{build}.{experiment}{scale}")
}

/// Returns the figures of Ottla and Kafka in a page, or `None` if it lacks one of them.
pub fn published_pair(page: &str, [title, row, column]: [&str; 3]) -> Option<[Median; 2]> {
    pair(section_of_page(page, title), row, column)
}

/// Returns the cells of each table row in a Markdown text, including headers and their rules.
fn rows(text: &str) -> impl Iterator<Item = Vec<&str>> {
    text.lines().filter_map(|line| Some(line.strip_prefix('|')?.split('|').map(str::trim).collect()))
}

/// Returns the figures of a cell `OTTLA / KAFKA` in any table of a section.
fn pair(section: &str, row: &str, column: &str) -> Option<[Median; 2]> {
    section.split("\n\n").find_map(|table| {
        let mut rows = rows(table);
        let index = rows.next()?.iter().position(|name| *name == column)?;
        let cells = rows.find(|cells| cells.first() == Some(&row))?;
        let (ottla, kafka) = cells.get(index)?.trim_end_matches(LOSS_MARK).split_once(" / ")?;
        let parse = |text: &str| text.trim_matches(['*', ' ']).parse().ok();
        Some([parse(ottla)?, parse(kafka)?])
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pair_is_found_by_row_and_column() {
        let section = "## A\n\n| case | x |\n|---|---|\n| one | 1 / 2 |\n\ntext\n\n| case | w | x |\n\
                       | two | **7 ±1% / 8 ±20%** ▼ | 3.5 / – |\n";
        let pair = |section, row, column| pair(section, row, column).map(|it| it.map(|it| it.value));
        assert_eq!(pair(section, "one", "x"), Some([1.0, 2.0]));
        assert_eq!(pair(section, "two", "w"), Some([7.0, 8.0]));
        assert_eq!(pair(section, "two", "x"), None);
        assert_eq!(pair(section, "one", "w"), None);
    }

    #[test]
    fn run_is_not_resumed_after_code_changed() {
        let dir = tempfile::tempdir().unwrap();
        let resume = |crates| Run::resume(dir.path().join("run"), crates, String::new()).is_ok();
        assert!(!resume("a"));
        Run::create(dir.path().join("run"), "a", String::new(), "").unwrap();
        assert_eq!([resume("a"), resume("b")], [true, false]);
    }

    #[test]
    fn page_is_published_only_while_all_suites_are_complete() {
        let dir = tempfile::tempdir().unwrap();
        let run = Run::create(dir.path().join("run"), "", String::new(), "").unwrap();
        let publish = || {
            run.write_page(dir.path(), Publish::CompleteRun).unwrap();
            ["RESULTS.md", "chart.svg"].map(|name| fs::remove_file(dir.path().join(name)).is_ok())
        };
        for suite in SUITES {
            assert_eq!(publish(), [false; 2]);
            run.begin(suite).unwrap().text(suite.name);
            run.complete(suite).unwrap();
        }
        assert_eq!(publish(), [true; 2]);
        let page = fs::read_to_string(run.dir.join("RESULTS.md")).unwrap();
        assert!(page.contains("\n## Many segments\n\nsegments\n"));
        run.begin(&SUITES[0]).unwrap();
        assert_eq!(publish(), [false; 2]);
    }

    #[test]
    fn completed_section_replaces_only_its_own_in_published_page() {
        let dir = tempfile::tempdir().unwrap();
        let old = include_str!("../../../bench/RESULTS.md");
        let path = dir.path().join("RESULTS.md");
        fs::write(&path, old).unwrap();
        let run = Run::create(dir.path().join("run"), "", "Today.".to_owned(), "* **Machine:** b\n").unwrap();
        let publish = || {
            run.write_page(dir.path(), Publish::Sections).unwrap();
            fs::read_to_string(&path).unwrap()
        };
        let suite = SUITES.iter().find(|suite| suite.name == "segments").unwrap();
        run.begin(suite).unwrap().text("New.");
        assert_eq!(publish(), old);
        run.complete(suite).unwrap();
        let [start, end] = ["## Many segments", "## Many partitions"].map(|title| old.find(title).unwrap());
        let new = "## Many segments\n\nNew.\n\n* **Run:** Today.\n* **Machine:** b\n\n";
        assert_eq!(publish(), [&old[..start], new, &old[end..]].concat());
    }
}
