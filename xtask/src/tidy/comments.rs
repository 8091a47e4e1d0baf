//! Checks of Rust comments: their width, and statistics that detect a drift away from plain technical
//! English.

use std::fmt;

use super::vocabulary::{PRONOUNS, QUESTION_WORDS, SPEECH_VERBS};
use crate::source::{Kind, SourceFile, Token, group_length, tokenize};

/// Maximum width of a line with a comment, in characters. It is rustfmt's `max_width`, which rustfmt does not
/// apply to comments.
const WIDTH_MAX: usize = 110;
/// Exclusive limit for [`PRONOUNS`], per 10,000 comment words.
const PRONOUN_RATE_LIMIT: f64 = 5.0;
/// Exclusive limit for [`SPEECH_VERBS`], per 10,000 comment words.
const SPEECH_RATE_LIMIT: f64 = 15.0;
/// Exclusive limit for type comments that start with one of [`QUESTION_WORDS`], in percent.
const QUESTION_PERCENT_LIMIT: f64 = 5.0;

/// Returns one message for each comment line that is too wide.
pub fn check_width(files: &[SourceFile]) -> Vec<String> {
    let mut violations = Vec::new();
    for file in files.iter().filter(|file| file.is_rust()) {
        let widths: Vec<usize> = file.text.lines().map(|line| line.chars().count()).collect();
        for token in tokenize(&file.text).iter().filter(|token| token.kind == Kind::Comment) {
            let lines = token.line..token.line + token.text.lines().count();
            for line in lines.filter(|line| widths[line - 1] > WIDTH_MAX) {
                violations.push(format!("{}:{line}: wrap this comment at {WIDTH_MAX} columns", file.path));
            }
        }
    }
    violations
}

/// Word counts over all Rust comments.
#[derive(Default)]
pub struct Rates {
    words: usize,
    pronouns: usize,
    speech_verbs: usize,
    type_comments: usize,
    /// Type comments that start with a question word.
    questions: usize,
}

impl Rates {
    /// Counts the comments of the Rust files among `files`, tests included.
    pub fn measure(files: &[SourceFile]) -> Self {
        let mut rates = Self::default();
        let is_doc = |token: &Token<'_>| token.text.starts_with("///");
        for file in files.iter().filter(|file| file.is_rust()) {
            let tokens = tokenize(&file.text);
            for (index, token) in tokens.iter().enumerate().filter(|(_, token)| token.kind == Kind::Comment) {
                let lowercase = token.text.to_lowercase();
                let words = lowercase.split(|character: char| !character.is_alphabetic() && character != '_');
                let words: Vec<&str> = words.filter(|word| !word.is_empty()).collect();

                rates.words += words.len();
                rates.pronouns += words.iter().filter(|word| PRONOUNS.contains(word)).count();
                rates.speech_verbs += words.iter().filter(|word| SPEECH_VERBS.contains(word)).count();

                // Only the first line of a type's doc comment counts for the question words.
                if is_doc(token) && !tokens[..index].last().is_some_and(is_doc) && is_type(&tokens[index..]) {
                    rates.type_comments += 1;
                    rates.questions +=
                        usize::from(words.first().is_some_and(|word| QUESTION_WORDS.contains(word)));
                }
            }
        }
        rates
    }

    fn pronoun_rate(&self) -> f64 {
        10_000.0 * self.pronouns as f64 / self.words.max(1) as f64
    }

    fn speech_rate(&self) -> f64 {
        10_000.0 * self.speech_verbs as f64 / self.words.max(1) as f64
    }

    fn question_percent(&self) -> f64 {
        100.0 * self.questions as f64 / self.type_comments.max(1) as f64
    }

    /// Returns one message for each rate that reaches its limit.
    pub fn check(&self) -> Vec<String> {
        let checks = [
            (self.pronoun_rate() >= PRONOUN_RATE_LIMIT, PRONOUNS, "name the actor"),
            (self.speech_rate() >= SPEECH_RATE_LIMIT, SPEECH_VERBS, "use send, receive, request or report"),
            (
                self.question_percent() >= QUESTION_PERCENT_LIMIT,
                QUESTION_WORDS,
                "start a type's comment with a noun phrase",
            ),
        ];
        let failed = checks.iter().filter(|(is_over, ..)| *is_over);
        failed
            .map(|(_, words, advice)| format!("too many comments use {}: {advice}", words.join(", ")))
            .collect()
    }
}

impl fmt::Display for Rates {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let pronouns = self.pronoun_rate();
        let speech = self.speech_rate();
        let questions = self.question_percent();
        write!(
            formatter,
            "{} comment words; per 10,000: {pronouns:.1} pronouns for actors (limit {PRONOUN_RATE_LIMIT}), \
             {speech:.1} verbs of speech (limit {SPEECH_RATE_LIMIT})\n\
             {} type comments; {questions:.1} % start with a question word (limit {QUESTION_PERCENT_LIMIT} %)",
            self.words, self.type_comments
        )
    }
}

/// Returns `true` if `tokens` declares a type after its comments, attributes and visibility.
fn is_type(mut tokens: &[Token<'_>]) -> bool {
    while let Some(token) = tokens.first() {
        if token.kind != Kind::Comment && !matches!(token.text, "#" | "[" | "pub" | "(") {
            return matches!(token.text, "struct" | "enum" | "trait" | "type");
        }
        tokens = &tokens[group_length(tokens)..];
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    fn style_violations(text: &str) -> Vec<String> {
        Rates::measure(&[SourceFile::new("a.rs", text)]).check()
    }

    #[test]
    fn comment_wider_than_limit_is_rejected() {
        let fits = "─".repeat(WIDTH_MAX - 3);
        let wide = "x".repeat(WIDTH_MAX);
        let text = format!("// {fits}\n// {fits}x\nf(\"// {wide}\");\nf(); // {fits}\n");
        assert_eq!(
            check_width(&[SourceFile::new("a.rs", text)]),
            [2, 4].map(|line| format!("a.rs:{line}: wrap this comment at 110 columns"))
        );
    }

    #[test]
    fn word_rate_at_limit_is_rejected() {
        for (word, limit, advice) in [("Who ", 5, "name the actor"), ("told ", 15, "use send")] {
            let text = |count: usize| format!("// {}{}", word.repeat(count), "log ".repeat(10_000 - count));
            assert_eq!(style_violations(&text(limit - 1)), [""; 0]);
            assert!(style_violations(&text(limit))[0].contains(advice));
        }
    }

    #[test]
    fn five_percent_of_type_comments_as_questions_are_rejected() {
        let question = "/// What it is.\n/// More.\n#[derive(Debug)]\npub(crate) struct A;\n";
        let text =
            |others| question.to_owned() + &"/// A log,\n/// which is one.\nenum B {}\n".repeat(others);
        assert!(style_violations(&text(19))[0].contains("noun phrase"));
        assert_eq!(style_violations(&text(20)), [""; 0]);
        assert_eq!(style_violations("/// When it ends.\nfn f() {}"), [""; 0]);
    }
}
