//! Parsing of JSON into a [`Value`].
//!
//! The `Deserialize` of `Value` is not safe for untrusted input. With the feature `raw_value`, which
//! dependencies enable, it takes an object whose first key is `$serde_json::private::RawValue` for JSON in a
//! string, and parses that with a new recursion limit. So a text can overflow the stack, or pass for another
//! document. Here, that key is like any other. `cargo xtask tidy` rejects the other ways to parse a `Value`.

use std::fmt;

use serde::de::{Deserialize, Deserializer, Error as _, MapAccess, SeqAccess, Visitor};
use serde_json::{Error, Map, Value};

/// Parses a text. Each value takes up to 700 bytes, in addition to its strings.
///
/// Errors: as for [`parse_unbounded`] and [`check_value_count`].
pub fn parse(text: &[u8], value_count_max: usize) -> Result<Value, Error> {
    check_value_count(text, value_count_max)?;
    parse_unbounded(text)
}

/// Parses a text into a tree that can be 130 times as large. It is meant for schema workers and commands.
///
/// Errors: the text is not JSON, or has 128 levels or more.
pub fn parse_unbounded(text: &[u8]) -> Result<Value, Error> {
    serde_json::from_slice(text).map(|Tree(value)| value)
}

/// Reads a field, for `#[serde(deserialize_with)]`. The caller must [bound](check_value_count) the whole
/// text.
pub fn field<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Value, D::Error> {
    deserializer.deserialize_any(TreeVisitor)
}

/// Like [`field`], but returns `None` for null. A field that may be missing also needs `#[serde(default)]`.
pub fn optional_field<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Box<Value>>, D::Error> {
    let value = field(deserializer)?;
    Ok(if value.is_null() { None } else { Some(Box::new(value)) })
}

/// Counts the values within the objects and lists of a text, without allocating. An empty one counts as one
/// value.
///
/// Errors: there are more than `value_count_max`.
pub fn check_value_count(text: &[u8], value_count_max: usize) -> Result<(), Error> {
    let mut count = 0;
    let mut is_in_string = false;
    let mut is_escaped = false;

    // Each value in an object or a list follows an opening bracket or a comma, so those are counted.
    for byte in text {
        match byte {
            _ if is_escaped => is_escaped = false,
            b'\\' => is_escaped = true,
            b'"' => is_in_string = !is_in_string,
            b'{' | b'[' | b',' if !is_in_string => count += 1,
            _ => {}
        }
    }

    if count > value_count_max {
        return Err(Error::custom(format!("it has more than {value_count_max} JSON values")));
    }
    Ok(())
}

struct Tree(Value);

impl<'de> Deserialize<'de> for Tree {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        field(deserializer).map(Self)
    }
}

struct TreeVisitor;

impl<'de> Visitor<'de> for TreeVisitor {
    type Value = Value;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a JSON value")
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_i64<E>(self, value: i64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_u64<E>(self, value: u64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_f64<E>(self, value: f64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_str<E>(self, value: &str) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut access: A) -> Result<Value, A::Error> {
        let mut items = Vec::new();
        while let Some(Tree(item)) = access.next_element()? {
            items.push(item);
        }
        Ok(Value::Array(items))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut access: A) -> Result<Value, A::Error> {
        let mut members = Map::new();
        while let Some((name, Tree(value))) = access.next_entry()? {
            members.insert(name, value);
        }
        Ok(Value::Object(members))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn every_kind_of_value_round_trips() {
        let value = json!({ "a": [null, true, -1, u64::MAX, 0.5, "\n", {}, []] });
        assert_eq!(parse_unbounded(value.to_string().as_bytes()).unwrap(), value);
    }

    #[test]
    fn private_key_is_ordinary_in_each_spelling() {
        for dollar in ["$", r"\u0024"] {
            let text = format!(r#"[{{"{dollar}serde_json::private::RawValue":"1"}}]"#);
            assert_eq!(
                parse(text.as_bytes(), 2).unwrap(),
                json!([{ "$serde_json::private::RawValue": "1" }])
            );
        }
    }

    #[test]
    fn depth_and_values_outside_of_strings_are_bounded() {
        let text = br#"["\",[{","\\",1]"#;
        assert!(parse(text, 3).is_ok());
        assert!(parse(text, 2).is_err());

        let deep = ["[".repeat(128), "]".repeat(128)].concat();
        assert!(parse_unbounded(deep.as_bytes()).is_err());
    }
}
