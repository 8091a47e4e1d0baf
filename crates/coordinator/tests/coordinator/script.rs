//! The text format of scenarios.
//!
//! Each line is `command => expected output`, with outputs separated by `;`. `#` starts a comment, and a line
//! that starts with `=>` continues the previous one.

use ottla_protocol::error::ErrorCode;

use crate::host::{Coordinator, Host, LogMode};

/// Passes each command of the scenario to `run`, compares all output with the expected output, and returns
/// the transcript.
#[track_caller]
pub fn compare(scenario: &str, mut run: impl FnMut(&str) -> Vec<String>) -> String {
    let mut transcript = String::new();
    let mut is_as_expected = true;
    for (command, expected) in lines(scenario) {
        let got = run(&command);
        transcript += &format!("{command}\n    => {}\n", got.join("\n    => "));
        if got != expected {
            is_as_expected = false;
            transcript += &format!("    EXPECTED\n    => {}\n", expected.join("\n    => "));
        }
    }
    assert!(is_as_expected, "\n{transcript}");
    transcript
}

fn lines(scenario: &str) -> Vec<(String, Vec<String>)> {
    let mut lines: Vec<(String, Vec<String>)> = Vec::new();
    for line in scenario.lines() {
        let line = line.split(" #").next().unwrap_or_default().trim();
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let (command, expected) = line.split_once("=>").unwrap_or((line, ""));
        let expected = expected.split(';').map(words).filter(|expected| !expected.is_empty());
        if command.trim().is_empty() {
            lines.last_mut().expect("the first line has a command").1.extend(expected);
        } else {
            lines.push((words(command), expected.collect()));
        }
    }
    lines
}

pub fn words(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// The arguments of a command, split into plain words and `key=value` pairs.
pub struct Words<'a> {
    pub plain: Vec<&'a str>,
    pub keyed: Vec<(&'a str, &'a str)>,
}

impl<'a> Words<'a> {
    pub fn of(command: &'a str) -> Self {
        let mut plain = Vec::new();
        let mut keyed = Vec::new();
        for word in command.split(' ').skip(1) {
            match word.split_once('=') {
                Some(pair) => keyed.push(pair),
                None => plain.push(word),
            }
        }
        Self { plain, keyed }
    }

    pub fn get(&self, key: &str) -> Option<&'a str> {
        self.keyed.iter().find(|(k, _)| *k == key).map(|(_, value)| *value)
    }

    pub fn number<T: std::str::FromStr>(&self, key: &str, default: T) -> T {
        self.get(key).map_or(default, |text| text.parse().ok().unwrap_or_else(|| panic!("number: {text}")))
    }

    pub fn version(&self, newest: i16) -> i16 {
        let version = self.plain.iter().find_map(|word| word.strip_prefix('v')?.parse().ok());
        version.unwrap_or(newest)
    }

    pub fn has(&self, word: &str) -> bool {
        self.plain.contains(&word)
    }

    /// Returns the words that name a partition, such as `t-0`.
    pub fn partitions(&self) -> Vec<(String, i32)> {
        let words = self.plain.iter().filter_map(|word| {
            let (topic, partition) = word.rsplit_once('-')?;
            Some((topic.to_owned(), partition.parse().ok()?))
        });
        words.collect()
    }
}

pub fn millis(text: &str) -> i64 {
    let digits = text.trim_end_matches(char::is_alphabetic);
    let unit = match &text[digits.len()..] {
        "ms" => 1,
        "s" => 1_000,
        "m" => 60_000,
        "h" => 3_600_000,
        "d" => 86_400_000,
        unit => panic!("unit of time: {unit}"),
    };
    digits.parse::<i64>().unwrap() * unit
}

pub fn error_of(name: &str) -> ErrorCode {
    ErrorCode::all().find(|code| code.name() == name).unwrap_or_else(|| panic!("error: {name}"))
}

/// Runs `log auto|hold|slow`, `log takes`, `log commits` or `log fails ERROR`.
pub fn log_command<C: Coordinator>(host: &mut Host<C>, words: &Words<'_>) {
    match words.plain[0] {
        "auto" => host.log_mode = LogMode::Auto,
        "hold" => host.log_mode = LogMode::Hold,
        "slow" => host.log_mode = LogMode::Slow,
        "takes" => host.complete_append(),
        "commits" => host.commit(),
        "fails" => host.fail_append(error_of(words.plain[1])),
        word => panic!("log {word}"),
    }
}
