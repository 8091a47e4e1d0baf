//! The encoding of user names, client ids and principals in znodes. Source: Kafka `Sanitizer`.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

use super::ZnodeError;

/// The name of the znode of a default entity. An entity with this name is sanitized, and so differs from it.
pub const DEFAULT_ENTITY: &str = "<default>";

const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'.').remove(b'-').remove(b'_');

/// Percent-encodes every byte of `name` except for ASCII letters, digits, `.`, `-` and `_`.
#[must_use]
pub fn sanitize(name: &str) -> String {
    utf8_percent_encode(name, ENCODED).to_string()
}

/// Reverses [`sanitize`]. As in Java's `URLDecoder`, `+` is a space.
///
/// Errors: a `%` is not followed by two hexadecimal digits, or the result is not UTF-8.
pub fn desanitize(sanitized: &str) -> Result<String, ZnodeError> {
    let is_escape =
        |rest: &str| rest.as_bytes().get(..2).is_some_and(|digits| digits.iter().all(u8::is_ascii_hexdigit));
    let is_valid = sanitized.split('%').skip(1).all(is_escape);

    match String::from_utf8(percent_decode_str(&sanitized.replace('+', " ")).collect()) {
        Ok(name) if is_valid => Ok(name),
        _ => Err(ZnodeError::Malformed("a name is not percent-encoded UTF-8".into())),
    }
}

/// Returns the entity name for the name of a znode, or `None` for the default entity.
///
/// Errors: those of [`desanitize`].
pub fn entity_name(znode_name: &str) -> Result<Option<String>, ZnodeError> {
    if znode_name == DEFAULT_ENTITY { Ok(None) } else { desanitize(znode_name).map(Some) }
}

/// Reverses [`entity_name`].
#[must_use]
pub fn entity_znode_name(name: Option<&str>) -> String {
    name.map_or_else(|| DEFAULT_ENTITY.to_owned(), sanitize)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entity_names_round_trip() {
        for (name, znode) in [
            (Some("CN=ann,O=a b/c*"), "CN%3Dann%2CO%3Da%20b%2Fc%2A"),
            (Some("a.b-c_D9~+%ä"), "a.b-c_D9%7E%2B%25%C3%A4"),
            (Some("<default>"), "%3Cdefault%3E"),
            (None, "<default>"),
        ] {
            assert_eq!(entity_znode_name(name), znode);
            assert_eq!(entity_name(znode).unwrap().as_deref(), name);
        }
        assert_eq!(desanitize("a+b%2b").unwrap(), "a b+");
    }

    #[test]
    fn invalid_escapes_are_rejected() {
        for sanitized in ["%", "a%2", "%zz", "%ä", "%FF", "%%41"] {
            assert!(desanitize(sanitized).is_err(), "{sanitized}");
        }
    }
}
