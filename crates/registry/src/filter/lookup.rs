//! The lookup of one field in JSON text, in a single pass. The text of a number is kept, with all its digits.

use std::borrow::Cow;
use std::fmt;

use serde::Deserialize;
use serde::de::{DeserializeSeed, Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;

/// Returns the field to which `steps` lead. Without steps, `document` need not be JSON.
pub(crate) fn find<'a>(document: &'a [u8], steps: &[String]) -> Option<Cow<'a, [u8]>> {
    let mut field = document;
    if !steps.is_empty() {
        let mut deserializer = serde_json::Deserializer::from_slice(document);
        field = Lookup(steps).deserialize(&mut deserializer).ok()??.get().as_bytes();
        if field == b"null" || deserializer.end().is_err() {
            return None;
        }
    }

    // A JSON string loses its quotes and escapes.
    if field.starts_with(b"\"")
        && let Ok(string) = serde_json::from_slice::<String>(field)
    {
        return Some(string.into_bytes().into());
    }
    Some(Cow::Borrowed(field))
}

/// The remaining steps of a lookup. They bound its recursion, because `serde_json` skips values iteratively.
struct Lookup<'a>(&'a [String]);

/// A visitor of the object or array in which `step` selects a member.
struct Container<'a> {
    step: &'a str,
    rest: &'a [String],
}

/// The name of a member, which is copied only if it has escapes.
#[derive(Deserialize)]
struct Name<'a>(#[serde(borrow)] Cow<'a, str>);

impl<'de> DeserializeSeed<'de> for Lookup<'_> {
    type Value = Option<&'de RawValue>;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Self::Value, D::Error> {
        match self.0.split_first() {
            Some((step, rest)) => deserializer.deserialize_any(Container { step, rest }),
            None => <&RawValue>::deserialize(deserializer).map(Some),
        }
    }
}

impl<'de> Visitor<'de> for Container<'_> {
    type Value = Option<&'de RawValue>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an object or an array")
    }

    /// The default error quotes the whole string, in up to six times its size.
    fn visit_str<E: serde::de::Error>(self, _: &str) -> Result<Self::Value, E> {
        Err(E::custom("a string has no fields"))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<Self::Value, A::Error> {
        let mut found = None;
        while let Some(Name(name)) = members.next_key()? {
            if name == self.step {
                found = members.next_value_seed(Lookup(self.rest))?;
            } else {
                members.next_value::<IgnoredAny>()?;
            }
        }
        Ok(found)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut elements: A) -> Result<Self::Value, A::Error> {
        // A step that is no index skips all elements.
        for _ in 0..self.step.parse().unwrap_or(usize::MAX) {
            if elements.next_element::<IgnoredAny>()?.is_none() {
                return Ok(None);
            }
        }

        let Some(found) = elements.next_element_seed(Lookup(self.rest))? else { return Ok(None) };

        // The deserializer reports an error unless the array is read to its end.
        while elements.next_element::<IgnoredAny>()?.is_some() {}
        Ok(found)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn step_into_a_string_does_not_quote_it() {
        let mut deserializer = serde_json::Deserializer::from_str(r#""content""#);
        let error = Lookup(&["a".to_owned()]).deserialize(&mut deserializer).unwrap_err();
        assert!(!error.to_string().contains("content"), "{error}");
    }
}
