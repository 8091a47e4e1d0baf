//! The path and the query of an HTTP request, as parts that are escaped only when they are written.
//!
//! Source: RFC 3986 sections 2.3, 3.3 and 5.2.4.

use std::fmt;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

/// The characters that are escaped: all that have a meaning in any part of a URL.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');
/// Maximum number of segments that are parsed.
const SEGMENT_COUNT_MAX: usize = 16;
/// Maximum number of parameters that are parsed.
const PARAMETER_COUNT_MAX: usize = 100;

/// A path with a query. Its `Display` form starts with `/`, and no part can end early or start another.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequestPath {
    /// The segments, without escapes.
    pub segments: Vec<String>,
    /// The names and the values of the query, without escapes.
    pub parameters: Vec<(String, String)>,
}

impl RequestPath {
    /// Creates a path without a query.
    #[must_use]
    pub fn new(segments: &[&str]) -> Self {
        Self { segments: segments.iter().copied().map(str::to_owned).collect(), parameters: Vec::new() }
    }

    /// Parses an escaped path with its query. It keeps the first 16 segments and the first 100 parameters.
    #[must_use]
    pub fn parse(text: &str) -> Self {
        let (path, query) = text.split_once('?').unwrap_or((text, ""));
        let segments = path.trim_matches('/').split_terminator('/');
        let parameters = query.split('&').filter(|parameter| !parameter.is_empty());

        Self {
            segments: segments.take(SEGMENT_COUNT_MAX).map(unescape).collect(),
            parameters: parameters.take(PARAMETER_COUNT_MAX).map(parse_parameter).collect(),
        }
    }

    /// Appends a parameter to the query.
    #[must_use]
    pub fn with(mut self, name: &str, value: impl fmt::Display) -> Self {
        self.parameters.push((name.to_owned(), format!("{value}")));
        self
    }

    /// Returns `true` if a server could normalize the path to another one, which no escape prevents: a
    /// segment is empty, `.` or `..`. Some proxies first unescape slashes, so `a/..` counts too.
    #[must_use]
    pub fn is_ambiguous(&self) -> bool {
        let has_dots = |segment: &str| segment.split(['/', '\\', ';']).any(|part| matches!(part, "." | ".."));
        self.segments.iter().any(|segment| segment.is_empty() || has_dots(segment))
    }
}

impl fmt::Display for RequestPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.segments.is_empty() {
            f.write_str("/")?;
        }
        for segment in &self.segments {
            write!(f, "/{}", utf8_percent_encode(segment, ESCAPED))?;
        }

        for (index, (name, value)) in self.parameters.iter().enumerate() {
            f.write_str(if index == 0 { "?" } else { "&" })?;
            write!(f, "{}={}", utf8_percent_encode(name, ESCAPED), utf8_percent_encode(value, ESCAPED))?;
        }
        Ok(())
    }
}

fn parse_parameter(text: &str) -> (String, String) {
    let text = text.replace('+', " ");
    let (name, value) = text.split_once('=').unwrap_or((&text, ""));
    (unescape(name), unescape(value))
}

fn unescape(text: &str) -> String {
    percent_decode_str(text).decode_utf8_lossy().into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delimiters_in_parts_are_escaped_and_parsed_back() {
        let path = RequestPath::new(&["@h:1", "a/b?#;%2F"]).with("k", "&x=+ \r\n");
        assert_eq!(path.to_string(), "/%40h%3A1/a%2Fb%3F%23%3B%252F?k=%26x%3D%2B%20%0D%0A");
        assert_eq!(RequestPath::parse(&path.to_string()), path);
    }

    #[test]
    fn empty_and_dot_segments_are_ambiguous() {
        for text in ["/a//b", "/a/./b", "/a/%2e%2E", "/a/b%2F..%2Fc", "/a/..;x/b"] {
            assert!(RequestPath::parse(text).is_ambiguous(), "{text}");
        }
        assert!(!RequestPath::parse("/a..b/https:%2F%2Fh%2Fc.json/").is_ambiguous());
    }
}
