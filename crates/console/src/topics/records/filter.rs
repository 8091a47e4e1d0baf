//! The filter of a scan. Its cost is linear in the size of a record.

use memchr::memmem::Finder;
use ottla_protocol::record::RecordHeader;
use ottla_registry::filter::FieldFilter;

use super::decoding::Decoding;
use super::record::Entry;

/// The conditions that a record must all meet. Searches for text ignore the case of ASCII letters.
pub(super) struct Filter {
    /// The bytes of the whole key.
    pub exact_key: Option<Vec<u8>>,
    pub fields: Option<FieldFilter>,
    key: Option<Needle>,
    /// The name of a header, and text that its value must contain.
    header: Option<(String, Option<Needle>)>,
    text: Option<Needle>,
}

struct Needle(Finder<'static>);

impl Filter {
    /// Creates a filter from text in the key, a header as `NAME` or `NAME=TEXT`, and text in any field. An
    /// empty argument is no condition.
    pub fn new(key: &str, header: &str, text: &str) -> Self {
        let (name, value) = header.split_once('=').unwrap_or((header, ""));
        Self {
            exact_key: None,
            fields: None,
            key: Needle::new(key),
            header: (!header.is_empty()).then(|| (name.to_owned(), Needle::new(value))),
            text: Needle::new(text),
        }
    }

    pub fn is_empty(&self) -> bool {
        !self.searches_text() && self.header.is_none() && self.exact_key.is_none() && self.fields.is_none()
    }

    /// Returns `true` if the filter searches for text in keys or values, which may need decoding.
    pub fn searches_text(&self) -> bool {
        self.key.is_some() || self.text.is_some()
    }

    /// Returns `true` if `entry` meets all conditions. `buffer` is scratch space.
    pub fn matches(
        &self,
        partition: i32,
        entry: &Entry<'_>,
        decoding: &Decoding,
        buffer: &mut Vec<u8>,
    ) -> bool {
        if self.exact_key.is_some() && self.exact_key.as_deref() != entry.key {
            return false;
        }

        // Decoding is slow, so it is skipped if the raw bytes decide the result.
        let is_in_bytes = self.has_needles(entry, buffer);
        if is_in_bytes && self.fields.is_none() {
            return true;
        }

        // Text may occur in the raw bytes or in the decoded JSON. The field filter sees only the decoded
        // form.
        let decoded = decoding.decode(entry);
        let is_decoded = decoded.iter().any(|field| matches!(field, Ok(Some(_))));
        let entry = entry.decoded(&decoded);
        let has_needles = is_in_bytes || (is_decoded && self.has_needles(&entry, buffer));
        if !has_needles {
            return false;
        }
        self.fields
            .as_ref()
            .is_none_or(|filter| entry.with_fields(partition, |fields| filter.matches(fields)))
    }

    /// Returns `true` if `entry` meets the conditions on its key, on a header, and on text in any field.
    fn has_needles(&self, entry: &Entry<'_>, buffer: &mut Vec<u8>) -> bool {
        let headers = || entry.headers.into_iter().flatten();
        let has_key = self.key.as_ref().is_none_or(|key| key.is_in(entry.key, buffer));

        let has_header = self.header.as_ref().is_none_or(|(name, value)| {
            let has_name = |header: &RecordHeader<'_>| header.key.eq_ignore_ascii_case(name.as_bytes());
            let mut named = headers().filter(has_name);
            named.any(|header| value.as_ref().is_none_or(|value| value.is_in(header.value, buffer)))
        });

        let has_text = |text: &Needle| {
            let in_headers = headers().flat_map(|header| [Some(header.key), header.value]);
            [entry.key, entry.value].into_iter().chain(in_headers).any(|field| text.is_in(field, buffer))
        };
        has_key && has_header && self.text.as_ref().is_none_or(has_text)
    }
}

impl Needle {
    fn new(text: &str) -> Option<Self> {
        (!text.is_empty()).then(|| Self(Finder::new(&text.to_ascii_lowercase()).into_owned()))
    }

    fn is_in(&self, field: Option<&[u8]>, buffer: &mut Vec<u8>) -> bool {
        buffer.clear();
        buffer.extend_from_slice(field.unwrap_or_default());
        buffer.make_ascii_lowercase();
        self.0.find(buffer).is_some()
    }
}
