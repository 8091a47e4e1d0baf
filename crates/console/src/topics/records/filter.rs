//! The filter of a scan. It searches for plain text, so its cost is linear in the size of a record.

use memchr::memmem::Finder;
use ottla_protocol::record::RecordHeader;

use super::record::Entry;

/// The conditions that a record must all meet. The case of ASCII letters is ignored.
#[derive(Default)]
pub(super) struct Filter {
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
            key: Needle::new(key),
            header: (!header.is_empty()).then(|| (name.to_owned(), Needle::new(value))),
            text: Needle::new(text),
        }
    }

    pub fn is_empty(&self) -> bool {
        self.key.is_none() && self.header.is_none() && self.text.is_none()
    }

    /// Returns `true` if `entry` meets all conditions. `buffer` is scratch space.
    pub fn matches(&self, entry: &Entry<'_>, buffer: &mut Vec<u8>) -> bool {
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
