//! Output formatting for the commands: tables, JSON and sizes.

use std::fmt;
use std::io::{self, ErrorKind, IsTerminal, Write};
use std::process::ExitCode;

use comfy_table::{CellAlignment, presets};
use ottla_protocol::error::ErrorCode;
pub use ottla_reports::format::bytes;
use ottla_reports::format::config_in_units;
use serde_json::{Value, json};

use crate::commands::terminal;

/// Prints one JSON value: pretty-printed on a terminal, and otherwise on one line.
pub fn print_json(value: &Value) -> io::Result<()> {
    let mut out = terminal::stdout();
    if io::stdout().is_terminal() {
        serde_json::to_writer_pretty(&mut out, value)?;
    } else {
        serde_json::to_writer(&mut out, value)?;
    }
    writeln!(out)
}

/// A borderless table, in which each row is one line.
pub struct Table(comfy_table::Table);

impl Table {
    /// Appends a row.
    pub fn add_row(&mut self, cells: impl IntoIterator<Item: ToString>) {
        self.0.add_row(cells.into_iter().map(|cell| terminal::printable(&cell.to_string()).into_owned()));
    }

    /// Returns the lines, without trailing spaces.
    pub fn lines(&self) -> impl Iterator<Item = String> {
        self.0.lines().map(|line| line.trim_end().to_owned())
    }
}

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Creates a table with this header.
pub fn table(header: &[&str]) -> Table {
    let mut table = comfy_table::Table::new();
    table.load_style(presets::NOTHING);
    table.set_header(header.iter().copied());
    for column in table.column_iter_mut() {
        column.set_padding((0, 2));
    }
    Table(table)
}

/// Right-aligns the given columns.
pub fn align_right(table: &mut Table, columns: &[usize]) {
    for &column in columns {
        if let Some(column) = table.0.column_mut(column) {
            column.set_cell_alignment(CellAlignment::Right);
        }
    }
}

/// Prints a table without trailing spaces.
pub fn print_table(table: &Table) -> io::Result<()> {
    let mut out = terminal::stdout();
    table.lines().try_for_each(|line| writeln!(out, "{line}"))
}

/// Prints preformatted text.
pub fn print(text: &impl fmt::Display) -> io::Result<()> {
    write!(terminal::stdout(), "{text}")
}

/// Treats a broken pipe as success, because it only means that the reader has exited (`ottla consume t |
/// head`). This is only for commands whose whole purpose is a long or endless output. All others print to
/// [`terminal::stdout`], which does not return this error.
pub fn or_broken_pipe(result: anyhow::Result<ExitCode>) -> anyhow::Result<ExitCode> {
    match result {
        Err(error) if is_broken_pipe(&error) => Ok(ExitCode::SUCCESS),
        result => result,
    }
}

/// Returns `true` if the cause is that the reader of the output has exited.
pub fn is_broken_pipe(error: &anyhow::Error) -> bool {
    error
        .chain()
        .filter_map(|cause| cause.downcast_ref::<io::Error>())
        .any(|error| error.kind() == ErrorKind::BrokenPipe)
}

/// Formats the value of a config, followed by its meaning if the key has a unit: `604800000 (7 d)`.
pub fn config_value(key: &str, value: &str) -> String {
    config_in_units(key, value).map_or_else(|| value.to_owned(), |units| format!("{value} ({units})"))
}

/// Prints one name per line.
pub fn print_names<'a>(mut names: impl Iterator<Item = &'a str>) -> io::Result<()> {
    let mut out = terminal::stdout();
    names.try_for_each(|name| writeln!(out, "{}", terminal::printable(name)))
}

/// Returns the `error` field of an item that has failed.
pub fn error_json(error: &ottla_client::Error) -> Value {
    json!({ "code": error.code().map(ErrorCode::name), "message": error.to_string() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_broken_pipe_counts_as_success() {
        let pipe = anyhow::Error::from(io::Error::from(ErrorKind::BrokenPipe)).context("cannot print");
        assert!(or_broken_pipe(Err(pipe)).is_ok());
        assert!(or_broken_pipe(Err(io::Error::from(ErrorKind::NotFound).into())).is_err());
    }
}
