//! The recent log lines of this process, from level INFO up. A line that repeats is kept once, with its
//! count.

use std::cmp::Reverse;
use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};

use ottla_broker::node::CLUSTER_EVENT_TARGET;
use tracing::Level;

use crate::log_line::{Line, Value};

/// Number of lines in each ring.
const LINES_MAX: usize = 300;
/// Maximum number of lines about clients with the same message. A client can vary its names without end.
const VARIANTS_MAX: usize = 10;
/// The fields that mark a line as one about a client.
const CLIENT_FIELDS: [&str; 4] = ["client_id", "peer", "principal", "remote_addr"];
/// The field with the number of occurrences that a rate limit has omitted.
const SUPPRESSED: &str = "suppressed";

/// Changes of the cluster, warnings, and other lines. Each has a ring, so that a flood of one kind does not
/// evict the others.
static RINGS: Mutex<[VecDeque<Entry>; 3]> = Mutex::new([const { VecDeque::new() }; 3]);

/// The latest occurrence of a line.
#[derive(Clone)]
pub(crate) struct Entry {
    pub line: Arc<Line>,
    /// Number of earlier lines that this one has replaced.
    pub repeat_count: u64,
}

/// Keeps `line`, and evicts the oldest line of its kind if there are too many.
pub fn push(line: Line) {
    let mut rings = RINGS.lock().unwrap_or_else(PoisonError::into_inner);
    let [cluster, warnings, others] = &mut *rings;
    let ring = match line.level {
        _ if line.target == CLUSTER_EVENT_TARGET => cluster,
        Level::ERROR | Level::WARN => warnings,
        _ => others,
    };
    push_to(ring, line);
}

/// Returns the entries, newest first. There are none in a program that has its own subscriber.
pub(crate) fn entries() -> Vec<Entry> {
    let rings = RINGS.lock().unwrap_or_else(PoisonError::into_inner);
    let mut entries: Vec<_> = rings.iter().flatten().cloned().collect();
    drop(rings);
    entries.sort_by_key(|entry| Reverse(entry.line.at));
    entries
}

/// Returns the lines of [`entries`].
pub(crate) fn lines() -> Vec<Arc<Line>> {
    entries().into_iter().map(|entry| entry.line).collect()
}

/// Returns the warnings and errors from the Unix time `since` on, in milliseconds, newest first. Returns
/// `None` if one with an event may have been evicted.
pub(crate) fn warnings_since(since: i64) -> Option<Vec<Arc<Line>>> {
    let rings = RINGS.lock().unwrap_or_else(PoisonError::into_inner);
    let [_, warnings, _] = &*rings;
    lines_since(warnings, since)
}

fn lines_since(ring: &VecDeque<Entry>, since: i64) -> Option<Vec<Arc<Line>>> {
    let recent = ring.iter().filter(|entry| entry.line.at.as_millisecond() >= since);
    let lines: Vec<_> = recent.map(|entry| Arc::clone(&entry.line)).collect();

    // A ring evicts its oldest line, so a recent one is gone only if the ring is full of recent ones.
    (lines.len() < LINES_MAX).then_some(lines)
}

fn push_to(ring: &mut VecDeque<Entry>, mut line: Line) {
    // The order of the cluster's changes matters, and the diagnosis reads each line that has an event.
    let may_merge = line.target != CLUSTER_EVENT_TARGET && line.event.is_none();
    let mut repeat_count = 0;
    if may_merge && let Some(earlier) = remove_similar(ring, &line) {
        repeat_count = earlier.repeat_count + 1;
        add_suppressed(&mut line, &earlier.line);
    }

    ring.truncate(LINES_MAX - 1);
    ring.push_front(Entry { line: Arc::new(line), repeat_count });
}

/// Adds the suppressed occurrences of `earlier` to those of `line`. They do not count as repeats, because
/// they may be about other clients or partitions.
fn add_suppressed(line: &mut Line, earlier: &Line) {
    let Some(earlier_count) = suppressed_count(earlier) else { return };
    let total = earlier_count.saturating_add(suppressed_count(line).unwrap_or(0));

    line.fields.retain(|(name, _)| *name != SUPPRESSED);
    line.fields.push((SUPPRESSED, Value { text: total.to_string(), is_string: false }));
}

fn suppressed_count(line: &Line) -> Option<u64> {
    let (_, value) = line.fields.iter().find(|(name, _)| *name == SUPPRESSED)?;
    value.text.parse().ok()
}

/// Removes and returns the entry that `line` repeats. Otherwise makes room for another variant of the
/// message.
fn remove_similar(ring: &mut VecDeque<Entry>, line: &Line) -> Option<Entry> {
    let is_variant = |other: &Line| other.level == line.level && other.message == line.message;
    let variants: Vec<usize> = (0..ring.len()).filter(|index| is_variant(&ring[*index].line)).collect();

    let repeated = variants.iter().find(|index| identity(&ring[**index].line).eq(identity(line)));
    if let Some(earlier) = repeated.and_then(|index| ring.remove(*index)) {
        return Some(earlier);
    }

    if is_about_client(line)
        && let Some(oldest) = variants.get(VARIANTS_MAX - 1)
    {
        ring.remove(*oldest);
    }
    None
}

/// Returns the fields that distinguish `line` from other lines with its message.
fn identity(line: &Line) -> impl Iterator<Item = (&'static str, &str)> {
    // A client has another port in each connection, but the nodes on one host differ only in their ports.
    let ignores_ports = is_about_client(line);
    let fields = line.fields.iter().filter(|(name, _)| *name != SUPPRESSED);
    fields.map(move |(name, value)| match value.text.rsplit_once(':') {
        Some((host, _)) if ignores_ports && value.text.parse::<SocketAddr>().is_ok() => (*name, host),
        _ => (*name, value.text.as_str()),
    })
}

fn is_about_client(line: &Line) -> bool {
    line.fields.iter().any(|(name, _)| CLIENT_FIELDS.contains(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(message: &str, client_id: &str, port: u16) -> Line {
        let value = |text| Value { text, is_string: true };
        Line {
            at: jiff::Timestamp::UNIX_EPOCH,
            level: Level::WARN,
            target: "ottla",
            message: message.to_owned(),
            fields: vec![
                ("client_id", value(client_id.to_owned())),
                ("address", value(format!("10.0.0.1:{port}"))),
                (SUPPRESSED, value(port.to_string())),
            ],
            event: None,
        }
    }

    #[test]
    fn lines_since_a_time_are_unknown_once_they_fill_the_ring() {
        let mut ring = VecDeque::new();
        for number in 1..LINES_MAX {
            push_to(&mut ring, line(&number.to_string(), "a", 1));
        }
        assert_eq!(lines_since(&ring, 0).map(|lines| lines.len()), Some(LINES_MAX - 1));

        push_to(&mut ring, line("last", "a", 1));
        assert!(lines_since(&ring, 0).is_none());
        assert_eq!(lines_since(&ring, 1).map(|lines| lines.len()), Some(0));
    }

    #[test]
    fn client_cannot_evict_other_lines_by_repeating_or_by_varying_its_id() {
        let mut ring = VecDeque::new();
        push_to(&mut ring, line("rare", "a", 1));
        (0..1_000).for_each(|port| push_to(&mut ring, line("frequent", "b", port)));
        assert_eq!(ring.iter().map(|entry| entry.repeat_count).collect::<Vec<_>>(), [999, 0]);
        assert_eq!(suppressed_count(&ring[0].line), Some(499_500));

        (0..1_000).for_each(|id| push_to(&mut ring, line("frequent", &id.to_string(), 1)));
        assert_eq!(ring.len(), VARIANTS_MAX + 1);
        assert_eq!(ring[VARIANTS_MAX].line.message, "rare");
    }
}
