//! The tokens of JAAS text. Source: Java `StreamTokenizer`, as Kafka `JaasConfig` sets it up.

use super::JaasError;

pub(super) enum Token {
    /// A bare word, or a quoted string with its escapes undone.
    Text(String),
    /// One of `= ; { }`.
    Symbol(char),
    End,
}

pub(super) struct Lexer<'a> {
    text: &'a str,
    /// The part of `text` after the last token.
    rest: &'a str,
}

impl<'a> Lexer<'a> {
    pub fn new(text: &'a str) -> Self {
        Self { text, rest: text }
    }

    /// Returns an error at the current line.
    pub fn error(&self, reason: &'static str) -> JaasError {
        let consumed = &self.text[..self.text.len() - self.rest.len()];
        JaasError { line: 1 + consumed.matches('\n').count(), reason }
    }

    /// Consumes `symbol`, or fails with `reason`.
    pub fn expect(&mut self, symbol: char, reason: &'static str) -> Result<(), JaasError> {
        match self.next_token()? {
            Token::Symbol(found) if found == symbol => Ok(()),
            _ => Err(self.error(reason)),
        }
    }

    /// Consumes the next token, and the white space and comments before it.
    pub fn next_token(&mut self) -> Result<Token, JaasError> {
        self.skip_space_and_comments()?;
        match self.rest.chars().next() {
            None => Ok(Token::End),
            Some(symbol @ ('=' | ';' | '{' | '}')) => {
                self.rest = &self.rest[1..];
                Ok(Token::Symbol(symbol))
            }
            Some(quote @ ('"' | '\'')) => self.quoted(quote).map(Token::Text),
            Some(first) if is_word_char(first) => {
                let size = self.rest.find(|next| !is_word_char(next)).unwrap_or(self.rest.len());
                let (word, rest) = self.rest.split_at(size);
                self.rest = rest;
                Ok(Token::Text(word.to_owned()))
            }
            Some(_) => Err(self.error("a value with special characters must be quoted")),
        }
    }

    fn skip_space_and_comments(&mut self) -> Result<(), JaasError> {
        loop {
            self.rest = self.rest.trim_start_matches(|next| next <= ' ');
            if let Some(comment) = self.rest.strip_prefix("/*") {
                self.rest = comment.split_once("*/").ok_or_else(|| self.error("a comment is not closed"))?.1;
            } else if self.rest.starts_with("//") {
                self.rest = self.rest.trim_start_matches(|next| next != '\n' && next != '\r');
            } else {
                return Ok(());
            }
        }
    }

    /// Consumes the string at the start of `rest`, which begins with `quote`, and returns its content.
    fn quoted(&mut self, quote: char) -> Result<String, JaasError> {
        let mut chars = self.rest[1..].chars();
        let mut text = String::new();
        loop {
            match chars.next() {
                None | Some('\n' | '\r') => return Err(self.error("a quote is not closed on its line")),
                Some('\\') => text.extend(unescape(&mut chars)),
                Some(next) if next == quote => break,
                Some(next) => text.push(next),
            }
        }

        self.rest = chars.as_str();
        Ok(text)
    }
}

fn is_word_char(next: char) -> bool {
    next.is_ascii_alphanumeric() || matches!(next, '.' | '-' | '_' | '$' | '*') || !next.is_ascii()
}

/// Consumes the characters after a backslash, and returns the character that they stand for.
fn unescape(chars: &mut std::str::Chars<'_>) -> Option<char> {
    Some(match chars.next()? {
        'a' => '\x07',
        'b' => '\x08',
        'f' => '\x0c',
        'n' => '\n',
        'r' => '\r',
        't' => '\t',
        'v' => '\x0b',
        first @ '0'..='7' => {
            // An octal escape has up to three digits, but its value must fit in a byte. So `\377` is one
            // character, while `\477` is `\47` followed by `7`.
            let mut code = first.to_digit(8)?;
            let further_digits_max = if first <= '3' { 2 } else { 1 };
            for _ in 0..further_digits_max {
                let Some(digit) = chars.clone().next().and_then(|next| next.to_digit(8)) else { break };
                code = code * 8 + digit;
                chars.next();
            }
            char::from_u32(code)?
        }
        other => other,
    })
}
