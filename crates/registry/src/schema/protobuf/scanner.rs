//! The tokens of `.proto` text. A token is accepted if either `protoc` or Square's Wire accepts it.

use std::fmt;

use crate::schema::Fault;

/// The keywords that a full name may follow without a blank, as in `repeated.shop.Line`. Any other word
/// before a dot starts a name, such as `stream.Event`.
const KEYWORDS_BEFORE_NAMES: [&str; 4] = ["optional", "required", "repeated", "extend"];

/// A position in a text.
#[derive(Clone, Copy)]
pub(super) struct Scanner<'a> {
    text: &'a str,
    /// The text from the next token on.
    rest: &'a str,
}

impl<'a> Scanner<'a> {
    pub fn new(text: &'a str) -> Self {
        let mut scanner = Self { text, rest: text.trim_start_matches('\u{feff}') };
        scanner.advance(0);
        scanner
    }

    /// Returns the first character of the next token.
    pub fn peek(&self) -> Option<char> {
        self.rest.chars().next()
    }

    pub fn is_at_string(&self) -> bool {
        self.rest.starts_with(['"', '\''])
    }

    /// Consumes `symbol` and returns `true`, if it is the next token.
    pub fn accept(&mut self, symbol: char) -> bool {
        let is_next = self.rest.starts_with(symbol);
        if is_next {
            self.advance(symbol.len_utf8());
        }
        is_next
    }

    /// Consumes `keyword` and returns `true`, if it is the next token.
    pub fn accept_keyword(&mut self, keyword: &str) -> bool {
        let Some(after) = self.rest.strip_prefix(keyword) else { return false };
        let starts_name = after.starts_with('.') && !KEYWORDS_BEFORE_NAMES.contains(&keyword);
        if starts_name || after.starts_with(is_word_character) {
            return false;
        }

        self.advance(keyword.len());
        true
    }

    pub fn require(&mut self, symbol: char) -> Result<(), Fault> {
        if self.accept(symbol) { Ok(()) } else { Err(self.expected(&format!("`{symbol}`"))) }
    }

    /// Skips empty statements. Returns `false` after it has consumed the brace that ends a block.
    pub fn next_statement(&mut self) -> bool {
        while self.accept(';') {}
        !self.accept('}')
    }

    /// Reads a name without dots.
    pub fn word(&mut self) -> Result<&'a str, Fault> {
        match self.rest.find(|character| !is_word_character(character)).unwrap_or(self.rest.len()) {
            0 => Err(self.expected("a name")),
            size => Ok(self.advance(size)),
        }
    }

    /// Reads a name that may have dots, also at its start.
    pub fn dotted_name(&mut self) -> Result<String, Fault> {
        let mut name = String::new();
        if self.peek() != Some('.') {
            name += self.word()?;
        }
        while self.accept('.') {
            name.push('.');
            name += self.word()?;
        }
        Ok(name)
    }

    /// Reads a number or a named value, with its sign.
    pub fn literal(&mut self) -> Result<String, Fault> {
        self.accept('+');
        let sign = if self.accept('-') { "-" } else { "" };

        let is_part = |character| is_word_character(character) || matches!(character, '.' | '+');
        match self.rest.find(|character| !is_part(character)).unwrap_or(self.rest.len()) {
            0 => Err(self.expected("a value")),
            size => Ok(format!("{sign}{}", self.advance(size))),
        }
    }

    pub fn integer(&mut self) -> Result<i32, Fault> {
        let start = *self;
        decimal(&self.literal()?).parse().map_err(|_| start.expected("an integer of 32 bits"))
    }

    /// Reads adjacent string literals as one.
    pub fn bytes(&mut self) -> Result<Vec<u8>, Fault> {
        if !self.is_at_string() {
            return Err(self.expected("a string"));
        }

        let mut bytes = Vec::new();
        while self.is_at_string() {
            // The literal ends at the quote that has opened it, unless that is escaped.
            let source = self.rest.as_bytes();
            let mut end = 1;
            loop {
                match source.get(end) {
                    None => return Err(self.fault("a string has no end")),
                    Some(b'\\') => end += 2,
                    Some(byte) if *byte == source[0] => break,
                    Some(_) => end += 1,
                }
            }

            bytes.extend(unescape(&source[1..end]));
            self.advance(end + 1);
        }
        Ok(bytes)
    }

    pub fn string(&mut self) -> Result<String, Fault> {
        self.bytes().map(into_string)
    }

    pub fn expected(&self, what: &str) -> Fault {
        match self.rest.split_whitespace().next() {
            Some(found) => self.fault(format!("expected {what}, but found `{found}`")),
            None => self.fault(format!("expected {what}, but the text ends")),
        }
    }

    /// Returns a fault in the line of the next token.
    pub fn fault(&self, reason: impl fmt::Display) -> Fault {
        let consumed = &self.text[..self.text.len() - self.rest.len()];
        Fault::new(format!("line {}: {reason}", consumed.matches('\n').count() + 1))
    }

    /// Returns the next `size` bytes, and skips the blanks and comments after them.
    fn advance(&mut self, size: usize) -> &'a str {
        let (token, mut rest) = self.rest.split_at(size);
        loop {
            rest = rest.trim_start();
            if rest.starts_with("//") || rest.starts_with('#') {
                rest = rest.split_once('\n').map_or("", |(_, after)| after);
            } else if let Some((_, after)) = rest.strip_prefix("/*").and_then(|body| body.split_once("*/")) {
                rest = after;
            } else {
                break;
            }
        }

        self.rest = rest;
        token
    }
}

/// Returns a number in a decimal form that both parsers read alike, and any other literal unchanged. Wire
/// knows neither octal numbers nor the `+` of an exponent.
pub(super) fn decimal(literal: &str) -> String {
    let (sign, digits) = literal.split_at(usize::from(literal.starts_with('-')));
    if !digits.starts_with(|first: char| first.is_ascii_digit() || first == '.') {
        return literal.to_owned();
    }

    // A leading zero means octal, unless a digit such as 9 follows.
    let integer = match digits.as_bytes() {
        [b'0', b'x' | b'X', ..] => u64::from_str_radix(&digits[2..], 16),
        [b'0', ..] => u64::from_str_radix(digits, 8).or_else(|_| digits.parse()),
        _ => digits.parse(),
    };
    if let Ok(integer) = integer {
        return format!("{sign}{integer}");
    }

    match digits.trim_end_matches(['f', 'F']).parse::<f64>() {
        Ok(float) => format!("{sign}{float:?}"),
        Err(_) => literal.to_owned(),
    }
}

/// Returns the text of a string literal. Bytes that are not UTF-8 are Latin-1, as in Wire.
pub(super) fn into_string(bytes: Vec<u8>) -> String {
    String::from_utf8(bytes).unwrap_or_else(|error| error.into_bytes().into_iter().map(char::from).collect())
}

/// Returns a string literal. It leaves UTF-8 as it is, because Wire reads each escape as one character.
pub(super) fn quoted(bytes: &[u8]) -> String {
    let mut text = String::from('"');
    for chunk in bytes.utf8_chunks() {
        for character in chunk.valid().chars() {
            if character.is_ascii() {
                text += &escape(&[character as u8]);
            } else {
                text.push(character);
            }
        }
        text += &escape(chunk.invalid());
    }
    text + "\""
}

/// Returns the content of a string literal, in ASCII.
pub(super) fn escape(bytes: &[u8]) -> String {
    let mut text = String::new();
    for &byte in bytes {
        match byte {
            b'"' | b'\\' => text.extend(['\\', char::from(byte)]),
            b' '..=b'~' => text.push(char::from(byte)),
            _ => text += &format!("\\{byte:03o}"),
        }
    }
    text
}

/// Returns the bytes for the content of a string literal. An unknown escape is its character, as in Wire.
pub(super) fn unescape(mut source: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::new();
    while let Some(&byte) = source.split_off_first() {
        if byte != b'\\' {
            bytes.push(byte);
            continue;
        }

        // An escape with up to three octal digits is one byte.
        if let Some(code) = take_digits(&mut source, 8, 3) {
            bytes.push(code as u8);
            continue;
        }

        let Some(&letter) = source.split_off_first() else { break };
        match letter {
            b'a' => bytes.push(0x07),
            b'b' => bytes.push(0x08),
            b'f' => bytes.push(0x0c),
            b'n' => bytes.push(b'\n'),
            b'r' => bytes.push(b'\r'),
            b't' => bytes.push(b'\t'),
            b'v' => bytes.push(0x0b),
            b'x' | b'X' => bytes.push(take_digits(&mut source, 16, 2).map_or(letter, |code| code as u8)),
            b'u' | b'U' => {
                let digit_count = if letter == b'u' { 4 } else { 8 };
                let character = take_character(&mut source, digit_count).unwrap_or(char::from(letter));
                bytes.extend(character.to_string().bytes());
            }
            _ => bytes.push(letter),
        }
    }
    bytes
}

/// Consumes the digits of a Unicode escape, and the second half of a surrogate pair, if they are valid.
fn take_character(source: &mut &[u8], digit_count: usize) -> Option<char> {
    let mut rest = *source;
    let code = take_digits(&mut rest, 16, digit_count)?;
    if source.len() - rest.len() < digit_count {
        return None;
    }

    // The first half of a surrogate pair is no character by itself.
    let mut character = char::from_u32(code);
    if character.is_none() {
        rest = rest.strip_prefix(b"\\u")?;
        let pair = [u16::try_from(code).ok()?, u16::try_from(take_digits(&mut rest, 16, 4)?).ok()?];
        character = Some(char::decode_utf16(pair).next()?.ok()?);
    }

    *source = rest;
    character
}

/// Consumes up to `count_max` digits. Returns `None` if there is none.
fn take_digits(source: &mut &[u8], radix: u32, count_max: usize) -> Option<u32> {
    let count = source.iter().take(count_max).take_while(|byte| char::from(**byte).is_digit(radix)).count();
    let digits = source.split_off(..count)?;
    u32::from_str_radix(str::from_utf8(digits).ok()?, radix).ok()
}

const fn is_word_character(character: char) -> bool {
    character.is_ascii_alphanumeric() || matches!(character, '_' | '-')
}
