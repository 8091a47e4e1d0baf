//! One log line, and its text and JSON formats.
//!
//! Any value may come from a client. Both formats escape it, so that it can forge neither a line nor a field.

use std::borrow::Cow;
use std::error::Error;
use std::fmt::{self, Write};

use jiff::Timestamp;
use ottla_broker::log_event::LogEvent;
use serde_json::json;
use tracing::field::{Field, Visit};
use tracing::{Event, Level};

/// Maximum size of a message or a value, in bytes. A longer one is truncated.
const TEXT_SIZE_MAX: usize = 1_000;

/// The contents of an event.
#[derive(Debug)]
pub struct Line {
    /// The time.
    pub at: Timestamp,
    /// The level.
    pub level: Level,
    /// The module or the logger that has emitted the event.
    pub target: &'static str,
    /// The message.
    pub message: String,
    /// The names and values of the other fields.
    pub fields: Vec<(&'static str, Value)>,
    /// The meaning of the line, if programs read it. Neither format prints it.
    pub event: Option<LogEvent>,
}

/// The value of a field.
#[derive(Debug)]
pub struct Value {
    /// The formatted value.
    pub text: String,
    /// `true` if the event had a string, and `false` for a number or another formatted value.
    pub(crate) is_string: bool,
}

impl Line {
    /// Records `event`, at the current time.
    pub fn of(event: &Event<'_>) -> Self {
        let level = *event.metadata().level();
        let target = event.metadata().target();
        let mut line = Self {
            at: Timestamp::now(),
            level,
            target,
            message: String::new(),
            fields: Vec::new(),
            event: None,
        };
        event.record(&mut line);
        line
    }

    /// Formats the line as text, with a final line break.
    pub fn to_text(&self, has_colors: bool) -> String {
        let Self { at, level, target, .. } = self;
        let color = match *level {
            Level::ERROR => 31,
            Level::WARN => 33,
            Level::INFO => 32,
            _ => 34,
        };
        let mut text = if has_colors {
            format!("\x1b[2m{at:.6}\x1b[0m \x1b[{color}m{level:>5}\x1b[0m \x1b[2m{target}:\x1b[0m ")
        } else {
            format!("{at:.6} {level:>5} {target}: ")
        };

        for char in self.message.chars() {
            if char.is_control() { text.extend(char.escape_debug()) } else { text.push(char) }
        }

        // A value that could be taken for several fields is quoted and escaped.
        for (name, Value { text: value, is_string }) in &self.fields {
            let is_plain = |byte: u8| byte.is_ascii_graphic() && !b"\"=\\".contains(&byte);
            let is_bare = !is_string && !value.is_empty() && value.bytes().all(is_plain);
            // Writing to a string cannot fail.
            let _ = if is_bare { write!(text, " {name}={value}") } else { write!(text, " {name}={value:?}") };
        }
        text + "\n"
    }

    /// Formats the line as one JSON object, with a final line break.
    pub fn to_json(&self) -> String {
        let Self { at, level, target, .. } = self;
        let mut text = format!(r#"{{"timestamp":"{at:.6}","level":"{level}","target":{}"#, json!(target));
        let _ = write!(text, r#","message":{},"fields":{{"#, json!(self.message));
        for (index, (name, value)) in self.fields.iter().enumerate() {
            let _ = write!(text, "{}{}:{}", if index == 0 { "" } else { "," }, json!(name), value.to_json());
        }
        text + "}}\n"
    }
}

impl Visit for Line {
    fn record_str(&mut self, field: &Field, value: &str) {
        self.fields.push((field.name(), Value { text: truncated(format_args!("{value}")), is_string: true }));
    }

    fn record_error(&mut self, field: &Field, value: &(dyn Error + 'static)) {
        match value.downcast_ref::<LogEvent>() {
            Some(event) => self.event = Some(event.clone()),
            None => self.record_debug(field, &format_args!("{value}")),
        }
    }

    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        let text = truncated(format_args!("{value:?}"));
        match field.name() {
            "message" => self.message = text,
            name => self.fields.push((name, Value { text, is_string: false })),
        }
    }
}

impl Value {
    /// Offsets, epochs and node ids are formatted values, which a log search must be able to compare.
    fn to_json(&self) -> serde_json::Value {
        match (self.text.parse::<i64>(), self.text.parse::<bool>()) {
            (Ok(number), _) if !self.is_string => json!(number),
            (_, Ok(flag)) if !self.is_string => json!(flag),
            _ => json!(self.text),
        }
    }
}

/// Formats `arguments` without passwords, and with at most `TEXT_SIZE_MAX` bytes.
pub(crate) fn truncated(arguments: fmt::Arguments<'_>) -> String {
    let mut text = arguments.to_string();
    if let Cow::Owned(hidden) = ottla_protocol::passwords::hide_passwords(&text) {
        text = hidden;
    }
    if text.len() <= TEXT_SIZE_MAX {
        return text;
    }
    text.char_indices().take_while(|(at, _)| *at < TEXT_SIZE_MAX).map(|(_, char)| char).chain(['…']).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line() -> Line {
        let value = |text: &str, is_string| Value { text: text.to_owned(), is_string };
        Line {
            at: Timestamp::UNIX_EPOCH,
            level: Level::WARN,
            target: "ottla",
            message: "a\nb".to_owned(),
            fields: vec![
                ("offset", value("7", false)),
                ("group", value("7", true)),
                ("error", value("x y=\"1\"\n\u{1b}\u{2028}", false)),
            ],
            event: Some(LogEvent::NodeStatus),
        }
    }

    #[test]
    fn text_cannot_forge_line_or_field() {
        let expected = r#"a\nb offset=7 group="7" error="x y=\"1\"\n\u{1b}\u{2028}""#;
        assert_eq!(line().to_text(false), format!("1970-01-01T00:00:00.000000Z  WARN ottla: {expected}\n"));
    }

    #[test]
    fn json_keeps_strings_and_numbers_apart() {
        let expected = json!({
            "timestamp": "1970-01-01T00:00:00.000000Z",
            "level": "WARN",
            "target": "ottla",
            "message": "a\nb",
            "fields": { "offset": 7, "group": "7", "error": "x y=\"1\"\n\u{1b}\u{2028}" },
        });
        assert_eq!(serde_json::from_str::<serde_json::Value>(&line().to_json()).unwrap(), expected);
    }

    #[test]
    fn long_value_is_truncated() {
        assert_eq!(truncated(format_args!("{}", "é".repeat(32_000))), "é".repeat(500) + "…");
    }
}
