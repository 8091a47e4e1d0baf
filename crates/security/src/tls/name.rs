//! Distinguished names in the text form that Java gives them, and that existing ACLs therefore contain.
//!
//! Source: RFC 2253; the JDK's `AVA.toRFC2253String`.

use std::collections::BTreeSet;

use unicode_normalization::UnicodeNormalization;

use super::der::Element;

/// The attribute types that Java writes as keywords. Other types are written as OIDs.
const KEYWORDS: [(&str, &str); 9] = [
    ("2.5.4.3", "CN"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.9", "STREET"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("0.9.2342.19200300.100.1.1", "UID"),
    ("0.9.2342.19200300.100.1.25", "DC"),
];

/// A distinguished name in the form in which names are compared: without regard to case, white space, Unicode
/// forms and string types. Source: RFC 5280 section 7.1.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct CanonicalName(Vec<BTreeSet<(Vec<u8>, Value)>>);

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Value {
    Text(String),
    Encoded(Vec<u8>),
}

impl CanonicalName {
    /// Returns `None` if the DER-encoded `name` is malformed.
    pub fn parse(name: &[u8]) -> Option<Self> {
        let attribute = |attribute: &Element<'_>| {
            let oid = attribute.child(0)?;
            let value = attribute.child(1)?;
            let text = decode_string(&value).map(|text| {
                let text = text.nfkd().collect::<String>().to_uppercase().to_lowercase();
                let words = text.split(|character| character <= ' ').filter(|word| !word.is_empty());
                Value::Text(words.collect::<Vec<_>>().join(" "))
            });
            Some((oid.content.to_vec(), text.unwrap_or_else(|| Value::Encoded(value.encoded.to_vec()))))
        };

        let rdns = Element::parse(name)?.children()?;
        rdns.iter()
            .map(|rdn| rdn.children()?.iter().map(attribute).collect())
            .collect::<Option<_>>()
            .map(Self)
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns `true` if this name is in the subtree of `base`.
    pub fn starts_with(&self, base: &Self) -> bool {
        self.0.starts_with(&base.0)
    }
}

/// Formats the DER-encoded `name`, last RDN first. Returns `None` if it is malformed.
pub(super) fn rfc2253(name: &[u8]) -> Option<String> {
    let format_rdn = |rdn: &Element<'_>| {
        Some(rdn.children()?.iter().map(format_attribute).collect::<Option<Vec<_>>>()?.join("+"))
    };
    let rdns = Element::parse(name)?.children()?;
    Some(rdns.iter().rev().map(format_rdn).collect::<Option<Vec<_>>>()?.join(","))
}

/// Formats one attribute as `CN=text`. Unless its type has a keyword and its value is valid text, the value
/// is written as `#` and the hexadecimal digits of its encoding.
fn format_attribute(attribute: &Element<'_>) -> Option<String> {
    let oid = attribute.child(0)?.oid();
    let value = attribute.child(1)?;
    let keyword = KEYWORDS.iter().find(|(known, _)| *known == oid).map(|(_, keyword)| *keyword);
    Some(match keyword.zip(decode_string(&value)) {
        Some((keyword, text)) => format!("{keyword}={}", escape(&text)),
        None => format!("{}=#{}", keyword.unwrap_or(&oid), hex::encode(value.encoded)),
    })
}

/// Returns `None` for other types and for invalid text. Replacing invalid bytes would give different
/// subjects the same name.
fn decode_string(value: &Element<'_>) -> Option<String> {
    const UTF8: u8 = 12;
    const PRINTABLE: u8 = 19;
    const TELETEX: u8 = 20;
    const IA5: u8 = 22;
    const GENERAL: u8 = 27;
    const BMP: u8 = 30;

    match value.tag {
        UTF8 | PRINTABLE | IA5 | GENERAL => String::from_utf8(value.content.to_vec()).ok(),
        TELETEX => Some(value.content.iter().copied().map(char::from).collect()),
        BMP => {
            let (units, []) = value.content.as_chunks::<2>() else { return None };
            char::decode_utf16(units.iter().copied().map(u16::from_be_bytes)).collect::<Result<_, _>>().ok()
        }
        _ => None,
    }
}

/// Escapes the special characters of RFC 2253, and the blanks at both ends of `text`.
fn escape(text: &str) -> String {
    let blanks = [' ', '\r'];
    let inner = text.len() - text.trim_start_matches(blanks).len()..text.trim_end_matches(blanks).len();

    let mut escaped = String::new();
    for (index, character) in text.char_indices() {
        if character == '\0' {
            escaped.push_str("\\00");
            continue;
        }
        if ",=+<>#;\"\\".contains(character) || !inner.contains(&index) {
            escaped.push('\\');
        }
        escaped.push(character);
    }
    escaped
}
