//! The text with which the commands show tables.

use std::io::{self, Write};

use ottla_reports::format::{self, UNKNOWN, bytes, count, duration, millis, optional, plural};
use ottla_reports::report::{ErrorRow, TableStop};
use ottla_reports::tables::{Table, Tables, resume_command};

use crate::commands::output::{self, align_right, print_table};
use crate::commands::terminal::{self, printable};

/// Prints one line for each table, followed by their problems.
pub(super) fn print_list(all: &Tables) -> io::Result<()> {
    if all.tables.is_empty() {
        match &all.warehouse {
            Ok(_) => eprintln!("note: there is no table; `ottla table start TOPIC` starts one"),
            Err(reason) => eprintln!("note: there is no table, and none can start: {}", printable(reason)),
        }
        return Ok(());
    }

    let mut rows = output::table(&["TOPIC", "MODE", "STATE", "LAG", "ROWS", "ERRORS", "LAST COMMIT"]);
    for table in &all.tables {
        rows.add_row([
            table.report.topic.clone(),
            table.report.mode.clone(),
            table.state.name().to_owned(),
            optional(table.report.lag, count),
            optional(table.row_count(), count),
            optional(table.error_row_count(), count),
            last_commit(table),
        ]);
    }
    align_right(&mut rows, &[3, 4, 5]);
    print_table(&rows)?;

    let mut out = terminal::stdout();
    all.tables.iter().try_for_each(|table| write_problems(&mut out, table))
}

/// Prints the figures of `table`, and then its problems or the queries that read it.
pub(super) fn print_details(all: &Tables, table: &Table) -> io::Result<()> {
    let mut out = terminal::stdout();
    for (label, value) in facts(table) {
        writeln!(out, "{label:<17}{}", printable(&value))?;
    }

    if let Some(queries) = all.queries(table)
        && !table.state.is_problem()
    {
        // Python rejects indented lines, so the queries start at the margin.
        writeln!(out, "\n-- DuckDB\n{}", queries.duckdb)?;
        if table.error_row_count().is_some_and(|count| count > 0) {
            writeln!(out, "{}", queries.duckdb_errors)?;
        }
        writeln!(out, "\n# pyiceberg\n{}", queries.pyiceberg)?;
    }

    write_problems(&mut out, table)
}

/// Returns the state and the main figures of `table` in one line.
pub fn summary(table: &Table) -> String {
    let mut parts = vec![table.state.name().to_owned()];
    parts.extend(table.row_count().map(|count| plural(count, "row")));
    parts.extend(table.report.lag.map(|lag| format!("lag {}", count(lag))));
    parts.extend(
        table
            .report
            .contents
            .as_ref()
            .and_then(|contents| Some(format!("in {}", contents.visible_location()?))),
    );
    parts.join(", ")
}

/// Returns the commands that resume a table, each followed by its effect, without a final line break.
pub(super) fn choices(topic: &str, stop: &TableStop) -> String {
    let mut lines = Vec::new();
    for option in &stop.options {
        lines.push(format!("  {}", resume_command(topic, option)));
        lines.push(format!("      {}", printable(&option.effect)));
    }
    lines.join("\n")
}

/// Returns the labels and the values of the details of `table`, in the order in which they are printed.
fn facts(table: &Table) -> Vec<(&'static str, String)> {
    let report = &table.report;

    let mut state = table.state.name().to_owned();
    if let Some(broker) = table.broker {
        state += &format!(", on broker {broker}");
    }
    if report.is_throttled {
        state += ", throttled by the quota of the user who has started it";
    }
    let mut facts = vec![("topic", report.topic.clone()), ("state", state), ("mode", report.mode.clone())];

    if let Some(contents) = &report.contents {
        let files = contents.file_count.zip(contents.size_bytes);
        facts.extend(contents.visible_location().map(|location| ("location", location.to_owned())));
        facts.push(("rows", optional(contents.row_count, count)));
        facts.push(("error rows", count(contents.error_row_count)));
        facts.push((
            "size",
            optional(files, |(count, size)| format!("{} in {}", bytes(size), plural(count, "file"))),
        ));
    }
    facts.extend(report.last_error_row.as_ref().map(|row| ("last error row", error_row(row))));

    let mut lag = optional(report.lag, count);
    if report.pending_row_count > 0 {
        lag += &format!(", with {} read for the next commit", plural(report.pending_row_count, "row"));
    }
    facts.push(("lag", lag));

    facts.push(("last commit", last_commit(table)));
    facts.extend(
        report.next_commit_at.map(|at| ("next commit", format!("in {}", whole_seconds(at - format::now())))),
    );
    facts.push(("commit interval", millis(table.commit_interval_ms as f64)));
    facts
}

fn error_row(row: &ErrorRow) -> String {
    let place = format!("offset {} of partition {}", row.offset, row.partition);
    if row.reason.is_empty() { place } else { format!("{place}: {}", row.reason) }
}

fn last_commit(table: &Table) -> String {
    match (table.last_commit_at(), &table.report.contents) {
        (Some(at), _) => format!("{} ago", whole_seconds(format::now() - at)),
        (None, Some(_)) => "none".to_owned(),
        (None, None) => UNKNOWN.to_owned(),
    }
}

/// Formats a difference between two clocks, which may be negative.
fn whole_seconds(milliseconds: i64) -> String {
    duration((milliseconds.max(0) / 1_000) as f64)
}

fn write_problems(out: &mut impl Write, table: &Table) -> io::Result<()> {
    let topic = &table.report.topic;

    if let Some(problem) = table.problem() {
        writeln!(out, "\nproblem: the table of {topic} is {}: {}", table.state.name(), printable(&problem))?;
    }
    if let Some(stop) = &table.report.stop {
        writeln!(out, "remedy: choose how it continues:\n{}", choices(topic, stop))?;
    }
    if let Some(risk) = &table.report.retention_risk {
        writeln!(
            out,
            "\nproblem: retention may soon delete records that the table of {topic} lacks. {}",
            printable(risk)
        )?;
    }
    Ok(())
}
