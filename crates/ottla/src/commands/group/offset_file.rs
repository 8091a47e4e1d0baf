//! The CSV files of `--export` and `--from-file`, whose lines are `[group,]topic,partition,offset`.
//!
//! `kafka-consumer-groups.sh` reads and writes the same format.

use std::io::Write;
use std::path::Path;

use anyhow::Context;
use csv::{QuoteStyle, ReaderBuilder, StringRecord, WriterBuilder};
use ottla_client::{Offset, TopicPartition};
use ottla_security::text_file;

use crate::commands::terminal;

/// One line of a file.
#[derive(Debug, PartialEq, Eq)]
pub struct Row {
    /// The group, if the line names one.
    pub group: Option<String>,
    pub partition: TopicPartition,
    pub offset: Offset,
}

/// Returns the rows of a file. Errors: it is unreadable, or a line that is not blank is no row.
pub fn read(path: &Path) -> anyhow::Result<Vec<Row>> {
    let text = text_file::read(path).with_context(|| format!("cannot read {}", path.display()))?;
    parse(&text).with_context(|| format!("cannot use {}", path.display()))
}

/// Prints rows of fields to standard output.
pub fn print(
    rows: impl IntoIterator<Item = impl AsRef<[String]>>,
    quote_style: QuoteStyle,
) -> anyhow::Result<()> {
    let mut writer = WriterBuilder::new().quote_style(quote_style).from_writer(Vec::new());
    for row in rows {
        writer.write_record(row.as_ref())?;
    }

    // One write, because the terminal's writer escapes a character that is split between two.
    Ok(terminal::stdout().write_all(&writer.into_inner()?)?)
}

fn parse(text: &str) -> anyhow::Result<Vec<Row>> {
    let mut rows = Vec::new();
    let lines = text.lines().flat_map(|line| line.split('\r'));
    for (index, line) in lines.enumerate().filter(|(_, line)| !line.trim().is_empty()) {
        // Each line is read alone, so that a stray quote cannot swallow the lines after it.
        let mut reader = ReaderBuilder::new().has_headers(false).from_reader(line.as_bytes());
        let row = reader.records().next().and_then(|record| parse_row(&record.ok()?));
        rows.push(
            row.with_context(|| format!("line {} is not [group,]topic,partition,offset: {line}", index + 1))?,
        );
    }
    Ok(rows)
}

fn parse_row(record: &StringRecord) -> Option<Row> {
    let fields: Vec<&str> = record.iter().collect();
    let (group, last) = fields.split_last_chunk()?;

    // CSV takes a quote after a space for text, but these three fields cannot contain one.
    let [topic, partition, offset] = last.map(|field: &str| field.trim().trim_matches('"'));
    let partition = partition.parse().ok().filter(|partition| *partition >= 0)?;
    let offset = offset.parse().ok().filter(|offset| *offset >= 0)?;
    if topic.is_empty() {
        return None;
    }

    // A group whose name has commas and no quotes takes several fields.
    let group = (!group.is_empty()).then(|| group.join(","));
    Some(Row { group, partition: TopicPartition::new(topic, partition), offset: Offset(offset) })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(group: Option<&str>) -> Row {
        Row {
            group: group.map(str::to_owned),
            partition: TopicPartition::new("orders", 3),
            offset: Offset(42),
        }
    }

    #[test]
    fn lines_are_parsed_with_and_without_quotes() {
        for text in ["orders,3,42", "\"orders\",3,42\r\n", "\n \n \"orders\", 3, 42 \n"] {
            assert_eq!(parse(text).unwrap(), [row(None)], "{text}");
        }
        assert_eq!(parse("\"a,\"\"b\"\"\",orders,3,42").unwrap(), [row(Some("a,\"b\""))]);
    }

    #[test]
    fn group_keeps_its_spaces_and_commas() {
        assert_eq!(parse(" a,b, \"orders\", \"3\", 42").unwrap(), [row(Some(" a,b"))]);
    }

    #[test]
    fn every_kind_of_line_break_ends_a_row() {
        for ending in ["\n", "\r\n", "\r"] {
            assert_eq!(parse(&format!("orders,3,42{ending}").repeat(3)).unwrap().len(), 3, "{ending:?}");
        }
    }

    #[test]
    fn error_names_the_line() {
        for line in ["orders,3", "orders,x,1", "orders,1,-2", ",3,42", "\"orders,3,42"] {
            let error = parse(&format!("orders,0,0\n\n{line}\n\"orders\",1,1")).unwrap_err().to_string();
            assert!(error.starts_with("line 3 ") && error.ends_with(line), "{error}");
        }
    }
}
