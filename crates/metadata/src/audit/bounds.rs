//! The size limits of an audit event.

use super::{Change, Event, Resource, Value};

/// Maximum [`Event::size`] of a bounded event in bytes. Escapes can make its JSON larger.
pub const EVENT_SIZE_MAX: usize = 64 * 1024;
/// Maximum size in bytes of a principal, a name, a key or a detail in a bounded event.
pub const NAME_SIZE_MAX: usize = 1024;
/// Maximum size in bytes of a value in a bounded event.
pub const VALUE_SIZE_MAX: usize = 16 * 1024;
/// Maximum size in bytes of a client id, which each event of a request repeats.
pub(super) const CLIENT_ID_SIZE_MAX: usize = 128;
/// Maximum size in bytes of a value in an event whose changes do not all fit.
const CROWDED_VALUE_SIZE_MAX: usize = 256;

/// Upper bound for the encoded size of an event without its strings and changes.
const EVENT_OVERHEAD: usize = 192;
/// Upper bound for the encoded size of a change without its strings.
const CHANGE_OVERHEAD: usize = 32;

impl Event {
    /// Returns an upper bound for the event's size in the metadata log in bytes. It also estimates its
    /// memory.
    #[must_use]
    pub fn size(&self) -> usize {
        let author_size = self.author.principal.len() + self.author.client_id.as_ref().map_or(0, String::len);
        let detail_size = self.detail.as_ref().map_or(0, String::len);
        let changes_size: usize = self.changes.iter().map(Change::size).sum();
        EVENT_OVERHEAD + author_size + self.resource.name().len() + detail_size + changes_size
    }

    /// Returns the event within [`EVENT_SIZE_MAX`], [`NAME_SIZE_MAX`] and [`VALUE_SIZE_MAX`].
    #[must_use]
    pub fn bounded(self) -> Self {
        self.bounded_to(EVENT_SIZE_MAX)
    }

    /// Splits the changes into events that each fit [`EVENT_SIZE_MAX`], so that each part can be undone. The
    /// details end with `part 1`, `part 2` and so on. An event that fits is returned as it is.
    #[must_use]
    pub fn split(mut self) -> Vec<Self> {
        if self.size() <= EVENT_SIZE_MAX || self.changes.len() < 2 {
            return vec![self];
        }

        let changes = std::mem::take(&mut self.changes);
        let mut parts: Vec<Self> = Vec::new();
        let mut size = usize::MAX;
        for change in changes {
            if size.saturating_add(change.size()) > EVENT_SIZE_MAX {
                let prefix = self.detail.as_ref().map_or(String::new(), |detail| format!("{detail}; "));
                let part = Self { detail: Some(format!("{prefix}part {}", parts.len() + 1)), ..self.clone() };
                size = part.size();
                parts.push(part);
            }
            size += change.size();
            parts.last_mut().expect("the first change begins a part").changes.push(change);
        }
        parts
    }

    /// Like [`Self::bounded`], but keeps only the changes with which the size is at most `size_max` bytes.
    #[must_use]
    pub fn bounded_to(mut self, size_max: usize) -> Self {
        // An undo needs neither the author nor the detail, so they do not mark the event as truncated.
        shorten(&mut self.author.principal);
        if let Some(detail) = &mut self.detail {
            shorten(detail);
        }
        if let Some(client_id) = &mut self.author.client_id {
            shorten_to(client_id, CLIENT_ID_SIZE_MAX);
        }

        for name in names_of(&mut self.resource) {
            self.is_truncated |= shorten(name);
        }

        let changes = std::mem::take(&mut self.changes);
        let mut size = self.size();

        // If not all changes fit, large values are hidden to make room. Otherwise a client could conceal one
        // change by putting changes with large values before it.
        let is_crowded = size + changes.iter().map(Change::size).sum::<usize>() > size_max;
        let value_size_max = if is_crowded { CROWDED_VALUE_SIZE_MAX } else { VALUE_SIZE_MAX };

        for mut change in changes {
            self.is_truncated |= shorten(&mut change.key);
            self.is_truncated |= hide_if_large(&mut change.before, value_size_max);
            self.is_truncated |= hide_if_large(&mut change.after, value_size_max);

            size += change.size();
            if size > size_max {
                self.is_truncated = true;
                break;
            }
            self.changes.push(change);
        }
        self
    }
}

impl Change {
    fn size(&self) -> usize {
        let value_size = |value: &Value| value.text().map_or(0, str::len);
        CHANGE_OVERHEAD + self.key.len() + value_size(&self.before) + value_size(&self.after)
    }
}

/// Returns the strings of `resource` that a client chooses.
fn names_of(resource: &mut Resource) -> Vec<&mut String> {
    match resource {
        Resource::Cluster | Resource::Node(_) => Vec::new(),
        Resource::Topic { name, .. }
        | Resource::Group(name)
        | Resource::TransactionalId(name)
        | Resource::User(name)
        | Resource::ClientMetrics(name)
        | Resource::Mirror(name)
        | Resource::Subject(name) => vec![name],
        Resource::Acl(acl) => vec![&mut acl.resource_name, &mut acl.principal, &mut acl.host],
        Resource::Quota(entity) => entity.entries.values_mut().flatten().collect(),
    }
}

/// Truncates `text` to [`NAME_SIZE_MAX`]. Returns `true` if it was longer.
fn shorten(text: &mut String) -> bool {
    shorten_to(text, NAME_SIZE_MAX)
}

fn shorten_to(text: &mut String, size_max: usize) -> bool {
    if text.len() <= size_max {
        return false;
    }

    let end = (0..=size_max).rfind(|index| text.is_char_boundary(*index)).unwrap_or(0);
    text.truncate(end);
    text.shrink_to_fit();
    true
}

/// Hides a value above `size_max` bytes, since a part of it would look exact. Returns `true` if it did.
fn hide_if_large(value: &mut Value, size_max: usize) -> bool {
    let is_large = value.text().is_some_and(|text| text.len() > size_max);
    if is_large {
        *value = Value::Hidden;
    }
    is_large
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::audit::{Action, Author};

    fn event(group: &str, changes: Vec<Change>) -> Event {
        let resource = Resource::Group(group.to_owned());
        Event { changes, ..Event::new(1, Author::service("test"), Action::ConfigAlter, resource) }
    }

    fn change(value_size: usize) -> Change {
        Change::new("key", Value::Absent, Value::of("x".repeat(value_size)))
    }

    #[test]
    fn event_within_the_limits_is_unchanged() {
        let event = event(&"g".repeat(NAME_SIZE_MAX), vec![change(VALUE_SIZE_MAX)]);
        assert_eq!(event.clone().bounded(), event);
    }

    #[test]
    fn long_name_is_truncated_between_characters() {
        let expected = Event { is_truncated: true, ..event(&"€".repeat(NAME_SIZE_MAX / 3), Vec::new()) };
        assert_eq!(event(&"€".repeat(NAME_SIZE_MAX), Vec::new()).bounded(), expected);
    }

    #[test]
    fn large_value_is_hidden() {
        let hidden = Change::new("key", Value::Absent, Value::Hidden);
        let expected = Event { is_truncated: true, ..event("g", vec![hidden]) };
        assert_eq!(event("g", vec![change(VALUE_SIZE_MAX + 1)]).bounded(), expected);
    }

    #[test]
    fn changes_beyond_the_size_limit_are_dropped() {
        let bounded = event("g", vec![change(100); 1_000]).bounded();
        assert!(bounded.is_truncated && bounded.size() <= EVENT_SIZE_MAX);
        assert_eq!(bounded.changes, vec![change(100); 483]);
    }

    #[test]
    fn parts_of_a_large_event_are_complete() {
        let parts = event("g", vec![change(100); 1_000]).split();
        assert_eq!(parts.iter().map(|part| part.changes.len()).sum::<usize>(), 1_000);
        assert!(parts.into_iter().all(|part| !part.bounded().is_truncated));
    }

    #[test]
    fn large_values_do_not_conceal_a_later_change() {
        let hidden = Change::new("key", Value::Absent, Value::Hidden);
        let changes = [vec![change(VALUE_SIZE_MAX); 9], vec![change(1)]].concat();
        let expected =
            Event { is_truncated: true, ..event("g", [vec![hidden; 9], vec![change(1)]].concat()) };
        assert_eq!(event("g", changes).bounded(), expected);
    }
}
