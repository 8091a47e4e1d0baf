//! Converts input to records: splits it at delimiters, and then parses headers, key and value.

use std::sync::Arc;

use anyhow::{Context, ensure};
use bytes::{Bytes, BytesMut};
use ottla_client::{Header, Record};
use ottla_protocol::text::{Encoding, MARK, decode, has_byte_order_mark};

use super::topic_of;
use crate::cli::{InputFormat, ProduceOptions};
use crate::commands::json_record::from_json;

/// A splitter of input into records at each delimiter. Input after the last delimiter is a record only if it
/// is not empty.
#[derive(Debug)]
pub struct Splitter {
    delimiter: Vec<u8>,
    /// `true` if the records are lines of text, whose last carriage return belongs to the line end.
    has_text_lines: bool,
    /// `true` if a carriage return alone also ends a line of text, as in Kafka's console producer.
    splits_at_carriage_return: bool,
    buffer: BytesMut,
    /// Position in `buffer` before which no delimiter starts.
    searched: usize,
}

impl Splitter {
    /// Creates a splitter for the delimiter of `options`. JSON input is always split at newlines.
    pub fn new(options: &ProduceOptions) -> Self {
        let format = options.input_format();
        let delimiter = match &options.delimiter {
            Some(delimiter) if format != InputFormat::Json => delimiter.0.clone(),
            _ => b"\n".to_vec(),
        };
        let has_text_lines = format != InputFormat::Binary && delimiter == b"\n";
        let splits_at_carriage_return = has_text_lines && options.delimiter.is_none();
        Self { delimiter, has_text_lines, splits_at_carriage_return, buffer: BytesMut::new(), searched: 0 }
    }

    /// Appends a chunk of input, and returns the records that it completes.
    pub fn add(&mut self, chunk: &[u8]) -> Vec<Bytes> {
        self.buffer.extend_from_slice(chunk);

        let mut records = Vec::new();
        while let Some(part) = self.next_part() {
            self.push_records(part, &mut records);
        }
        records
    }

    /// Returns the records after the last delimiter of a file.
    pub fn finish(&mut self) -> Vec<Bytes> {
        self.searched = 0;
        let rest = self.buffer.split().freeze();

        let mut records = Vec::new();
        if !rest.is_empty() {
            self.push_records(rest, &mut records);
        }
        records
    }

    /// Returns the input up to the next delimiter.
    fn next_part(&mut self) -> Option<Bytes> {
        let Some(at) = find(&self.buffer[self.searched..], &self.delimiter) else {
            // The last bytes may be the start of a delimiter that the next chunk completes, so they will be
            // searched again.
            self.searched = self.buffer.len().saturating_sub(self.delimiter.len() - 1).max(self.searched);
            return None;
        };

        let part = self.buffer.split_to(self.searched + at).freeze();
        let _delimiter = self.buffer.split_to(self.delimiter.len());
        self.searched = 0;
        Some(part)
    }

    /// Adds the records of `part`, which is the input between two delimiters.
    fn push_records(&self, mut part: Bytes, records: &mut Vec<Bytes>) {
        if self.has_text_lines && part.ends_with(b"\r") {
            part.truncate(part.len() - 1);
        }

        if self.splits_at_carriage_return && part.contains(&b'\r') && !is_binary(&part) {
            records.extend(part.split(|&byte| byte == b'\r').map(|line| part.slice_ref(line)));
        } else {
            records.push(part);
        }
    }
}

/// Returns `true` if `bytes` have a control character that text does not have, such as the zero byte with
/// which a value with a schema starts.
fn is_binary(bytes: &[u8]) -> bool {
    bytes.iter().any(|byte| byte.is_ascii_control() && !byte.is_ascii_whitespace())
}

/// Removes the byte order mark with which an appended file starts, if the input itself has none.
///
/// Errors: the mark is that of UTF-16.
fn without_mark(text: &Bytes) -> anyhow::Result<Bytes> {
    let rest = text.strip_prefix(MARK.as_bytes()).unwrap_or(text);
    ensure!(
        !has_byte_order_mark(rest),
        "it starts with a byte order mark, as if a file in another encoding had been appended: pass each \
         file with --file, or add `--input binary` to keep every byte"
    );
    Ok(text.slice_ref(rest))
}

/// Returns the position of `needle`, which must not be empty, in `bytes`.
fn find(bytes: &[u8], needle: &[u8]) -> Option<usize> {
    if let [byte] = needle {
        return bytes.iter().position(|b| b == byte);
    }
    bytes.windows(needle.len()).position(|window| window == needle)
}

/// A parser for the text of one record.
#[derive(Debug)]
pub struct Parser {
    topic: Arc<str>,
    input: InputFormat,
    /// `true` if the values are JSON for a schema.
    has_schema: bool,
    partition: Option<i32>,
    key: Option<Bytes>,
    key_separator: Option<Vec<u8>>,
    header_separator: Option<Vec<u8>>,
    headers: Vec<Header>,
    null: Option<Vec<u8>>,
}

impl Parser {
    /// Creates a parser from the options.
    pub fn of(options: &ProduceOptions) -> Self {
        let header = |header: &crate::cli::KeyValue| Header::new(header.key.as_str(), header.value.clone());
        Self {
            topic: topic_of(options),
            input: options.input_format(),
            has_schema: options.schema.is_some(),
            partition: options.partition,
            key: options.key.clone().map(Bytes::from),
            key_separator: options.key_separator.clone().map(|separator| separator.0),
            header_separator: options.header_separator.clone().map(|separator| separator.0),
            headers: options.header.iter().map(header).collect(),
            null: options.null.clone().map(String::into_bytes),
        }
    }

    /// Parses `text` as a record. Returns `None` for a blank line that cannot be one.
    pub fn parse(&self, text: Bytes) -> anyhow::Result<Option<Record>> {
        let text = if self.input == InputFormat::Binary { text } else { without_mark(&text)? };
        if self.skips_blank_lines() && text.trim_ascii().is_empty() && !self.has_separator(&text) {
            return Ok(None);
        }

        let mut record = match self.input {
            InputFormat::Json => from_json(&text, &self.topic)?,
            InputFormat::Lines | InputFormat::Binary => self.parse_line(text)?,
        };

        record.partition = self.partition;
        if self.key.is_some() {
            record.key.clone_from(&self.key);
        }
        record.headers.extend(self.headers.iter().cloned());
        Ok(Some(record))
    }

    /// Returns `true` if a record is JSON or has several fields. Otherwise a blank line is a value, as in
    /// Kafka's console producer.
    fn skips_blank_lines(&self) -> bool {
        let has_fields = self.key_separator.is_some() || self.header_separator.is_some();
        match self.input {
            InputFormat::Json => true,
            InputFormat::Lines => self.has_schema || has_fields,
            InputFormat::Binary => self.has_schema,
        }
    }

    /// Returns `true` if `text` has a separator, which may be white space, such as a tab.
    fn has_separator(&self, text: &[u8]) -> bool {
        self.key_separator
            .iter()
            .chain(&self.header_separator)
            .any(|separator| find(text, separator).is_some())
    }

    fn parse_line(&self, mut text: Bytes) -> anyhow::Result<Record> {
        let mut record = Record::new(Arc::clone(&self.topic));

        if let Some(separator) = &self.header_separator {
            let at = find(&text, separator).context("no header separator")?;
            record.headers = headers(&text.split_to(at))?;
            let _separator = text.split_to(separator.len());
        }

        if let Some(separator) = &self.key_separator
            && let Some(at) = find(&text, separator)
        {
            record.key = self.unless_null(text.split_to(at));
            let _separator = text.split_to(separator.len());
        }

        // The JSON parser would reject such a value too, but without naming its encoding as the cause.
        if self.has_schema {
            decode(&text, Encoding::Utf8)?;
        }

        record.value = self.unless_null(text);
        Ok(record)
    }

    fn unless_null(&self, bytes: Bytes) -> Option<Bytes> {
        Some(bytes).filter(|bytes| self.null.as_deref() != Some(bytes))
    }
}

/// Parses headers of the form `name=value,name=value`. An empty text has no headers.
fn headers(text: &Bytes) -> anyhow::Result<Vec<Header>> {
    let pairs = text.split(|&byte| byte == b',').filter(|pair| !pair.is_empty());
    pairs
        .map(|pair| {
            let at = find(pair, b"=").context("a header is not name=value")?;
            let name = std::str::from_utf8(&pair[..at]).context("a header's name is not UTF-8")?;
            Ok(Header { name: name.into(), value: Some(text.slice_ref(&pair[at + 1..])) })
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::{Cli, Command};
    use clap::Parser as _;

    fn options(arguments: &[&str]) -> ProduceOptions {
        let arguments = ["ottla", "produce", "t"].iter().chain(arguments);
        let Command::Produce(options) = Cli::parse_from(arguments).into_command() else {
            panic!("expected the produce command")
        };
        options
    }

    fn split(arguments: &[&str], chunks: &[&str]) -> Vec<Bytes> {
        let mut splitter = Splitter::new(&options(arguments));
        let mut records = Vec::new();
        for chunk in chunks {
            records.extend(splitter.add(chunk.as_bytes()));
        }
        records.extend(splitter.finish());
        records
    }

    #[test]
    fn records_end_at_delimiters_regardless_of_chunk_boundaries() {
        assert_eq!(split(&[], &["a\nb", "c\n", "\nd"]), ["a", "bc", "", "d"]);
        assert_eq!(split(&[], &["a\n"]), ["a"]);
        let text = "one::two:three::::four:";
        for position in 0..=text.len() {
            let records = split(&["--delimiter", "::"], &[&text[..position], &text[position..]]);
            assert_eq!(records, ["one", "two:three", "", "four:"], "split at {position}");
        }
    }

    #[test]
    fn carriage_return_ends_a_line_of_text_but_stays_in_binary_input() {
        let chunks = ["a\r", "\n\r\nb\rc\r"];
        assert_eq!(split(&[], &chunks), ["a", "", "b", "c"]);
        assert_eq!(split(&[], &["a\r\rb\r", "\r\n"]), ["a", "", "b", ""]);
        assert_eq!(split(&[], &["\0\0\0\0\rb\n"]), ["\0\0\0\0\rb"]);
        assert_eq!(split(&["--input", "binary"], &chunks), ["a\r", "\r", "b\rc\r"]);
        assert_eq!(split(&["--delimiter", "\\n"], &chunks), ["a", "", "b\rc"]);
    }

    #[test]
    fn mark_of_an_appended_file_is_not_part_of_a_record() {
        let record = |arguments: &[&str]| parse(arguments, "\u{feff}a:1").unwrap().unwrap();
        assert_eq!(record(&["-K", ":"]), Record::new("t").key("a").value("1"));
        assert_eq!(record(&["-i", "binary"]), Record::new("t").value("\u{feff}a:1"));

        let error = Parser::of(&options(&[])).parse(Bytes::from_static(b"\xff\xfea\0")).unwrap_err();
        assert!(error.to_string().contains("another encoding"), "{error}");
    }

    #[test]
    fn blank_line_is_a_record_only_if_lines_are_plain_values() {
        assert_eq!(parse(&[], "").unwrap(), Some(Record::new("t").value("")));
        assert_eq!(parse(&["--schema"], " ").unwrap(), None);
        assert_eq!(parse(&["-K", "\\t"], "").unwrap(), None);
        assert_eq!(parse(&["-K", "\\t"], "\t").unwrap(), Some(Record::new("t").key("").value("")));
    }

    fn parse(arguments: &[&str], text: &'static str) -> anyhow::Result<Option<Record>> {
        Parser::of(&options(arguments)).parse(Bytes::from_static(text.as_bytes()))
    }

    #[test]
    fn keys_headers_and_nulls_are_parsed() {
        let record = |arguments: &[&str], text| parse(arguments, text).unwrap().unwrap();
        assert_eq!(record(&[], "a:b"), Record::new("t").value("a:b"));
        assert_eq!(record(&["-K", ":"], "a:b:c"), Record::new("t").key("a").value("b:c"));
        assert_eq!(record(&["-K", ":"], "abc"), Record::new("t").value("abc"));
        assert_eq!(record(&["-K", ":", "--null", "NULL"], "a:NULL"), Record::new("t").key("a"));
        let with_headers = ["--header-separator", "\\t", "-K", "\\t", "-H", "all=x"];
        let expected =
            Record::new("t").key("k").value("v").header("h", "1=2").header("i", "").header("all", "x");
        assert_eq!(record(&with_headers, "h=1=2,i=\tk\tv"), expected);
        assert_eq!(record(&["-k", "k", "-p", "3"], "v"), Record::new("t").key("k").value("v").partition(3));
    }

    #[test]
    fn json_lines_are_records_and_empty_ones_are_not() {
        let expected = Record::new("t").key("k").value("v");
        assert_eq!(parse(&["-i", "json"], r#"{"key":"k","value":"v"}"#).unwrap(), Some(expected));
        assert_eq!(parse(&["-i", "json"], " ").unwrap(), None);
        assert!(parse(&["-i", "json"], "x").is_err());
        assert!(parse(&["--header-separator", "\\t"], "no tab").is_err());
    }
}
