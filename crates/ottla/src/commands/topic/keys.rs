//! `ottla topic keys`: finds the most frequent keys among the latest records.
//!
//! The command reads as an ordinary consumer without a group, so it reveals keys only to a user who may read
//! the topic.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use ottla_client::{Consumer, IsolationLevel, Offset, OffsetSpec, StartOffset, TopicPartition};
use ottla_reports::format::{counted, percent};
use serde::Serialize;
use serde_json::json;

use super::Topics;
use crate::commands::lookup;
use crate::commands::output::{align_right, print, print_json, print_table, table};

/// Maximum number of bytes that are kept and shown of a key.
const SHOWN_SIZE_MAX: usize = 100;
/// Maximum time to wait for records that are known to exist.
const READ_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum time of one poll.
const POLL_WAIT: Duration = Duration::from_millis(200);

/// The keys of the records that were read.
#[derive(Default)]
struct Tally {
    record_count: u32,
    hasher: RandomState,
    /// The counts by a hash of the whole key, so that large keys take no more memory than small ones.
    by_hash: BTreeMap<u64, KeyCount>,
}

#[derive(Serialize)]
struct KeyCount {
    /// The start of the key as text, or `None` for the records without a key.
    key: Option<String>,
    records: u32,
    /// The size of the records' keys and values, uncompressed.
    bytes: usize,
}

impl Topics {
    /// Prints the `top` most frequent keys in the `last` offsets of a partition.
    pub(super) async fn keys(
        &self,
        topic: &str,
        index: i32,
        last: u32,
        top: usize,
    ) -> anyhow::Result<ExitCode> {
        let partitions = lookup::partitions(self.admin.client(), topic, &[index]).await?;
        let partition = partitions.first().context("the topic has no such partition")?;

        let tally = self.read_keys(partition, last).await?;
        let keys = tally.most_frequent(top);

        if self.is_json {
            print_json(
                &json!({ "records": tally.record_count, "distinct_keys": tally.by_hash.len(), "keys": keys }),
            )?;
            return Ok(ExitCode::SUCCESS);
        }

        let mut table = table(&["RECORDS", "SHARE", "SIZE", "KEY"]);
        for count in keys {
            table.add_row([
                count.records.to_string(),
                percent(f64::from(count.records) / f64::from(tally.record_count)),
                ottla_reports::format::bytes(count.bytes as u64),
                count.key.as_deref().unwrap_or("(no key)").to_owned(),
            ]);
        }
        align_right(&mut table, &[0, 1, 2]);
        print_table(&table)?;

        let distinct = counted(tally.by_hash.len(), "distinct key");
        let records = counted(tally.record_count, "record");
        print(&format_args!("{distinct} in the last {records} of {partition}\n"))?;
        Ok(ExitCode::SUCCESS)
    }

    /// Counts the keys in the `last` offsets before the current end of `partition`.
    async fn read_keys(&self, partition: &TopicPartition, last: u32) -> anyhow::Result<Tally> {
        let end = self.offset_at(partition, OffsetSpec::Latest).await?;
        let log_start = self.offset_at(partition, OffsetSpec::Earliest).await?;
        let mut position = log_start.max(Offset(end.0 - i64::from(last)));

        let mut consumer = Consumer::builder(self.admin.client()).build();
        consumer.assign(partition.clone(), StartOffset::At(position));

        let mut tally = Tally::default();
        let mut moved_at = Instant::now();
        while position < end {
            let records = consumer.poll(POLL_WAIT).await?;
            for record in records.iter().filter(|record| record.offset < end) {
                tally.add(record.key.as_deref(), record.value.as_deref().unwrap_or_default().len());
            }

            // Progress is measured by the position, because it also advances over offsets that have no record
            // to return, such as transaction markers.
            if let Some(next) = consumer.position(partition)
                && next > position
            {
                position = next;
                moved_at = Instant::now();
            } else if moved_at.elapsed() > READ_TIMEOUT {
                bail!("cannot read {partition} at offset {position}; `ottla diagnose` may show the cause");
            }
        }

        consumer.close().await;
        Ok(tally)
    }

    async fn offset_at(&self, partition: &TopicPartition, spec: OffsetSpec) -> anyhow::Result<Offset> {
        let listed = self.admin.list_offset(partition, spec, IsolationLevel::ReadUncommitted).await?;
        listed.offset.with_context(|| format!("the leader of {partition} has returned no offset"))
    }
}

impl Tally {
    fn add(&mut self, key: Option<&[u8]>, value_size: usize) {
        let entry = self.by_hash.entry(self.hasher.hash_one(key));
        let count = entry.or_insert_with(|| KeyCount { key: key.map(key_text), records: 0, bytes: 0 });

        count.records += 1;
        count.bytes += key.unwrap_or_default().len() + value_size;
        self.record_count += 1;
    }

    fn most_frequent(&self, top: usize) -> Vec<&KeyCount> {
        let mut counts: Vec<_> = self.by_hash.values().collect();
        counts.sort_by_key(|count| (Reverse(count.records), &count.key));
        counts.truncate(top);
        counts
    }
}

/// Returns the start of a key, with escapes such as `\x00` unless it is printable text.
fn key_text(key: &[u8]) -> String {
    let shown = &key[..key.len().min(SHOWN_SIZE_MAX)];
    let text = match std::str::from_utf8(shown) {
        Ok(text) if !text.contains(char::is_control) => text.to_owned(),
        _ => shown.escape_ascii().to_string(),
    };

    if shown.len() < key.len() { text + "..." } else { text }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_compared_whole_and_a_missing_key_is_not_an_empty_one() {
        let mut tally = Tally::default();
        tally.add(None, 1);
        for key in [&b"\0\xff"[..], b"\0\xff", b"", &[b'a'; 200], &[b'a'; 201]] {
            tally.add(Some(key), 1);
        }

        let top: Vec<_> =
            tally.most_frequent(3).iter().map(|count| (count.key.as_deref(), count.records)).collect();
        assert_eq!(top, [(Some(r"\x00\xff"), 2), (None, 1), (Some(""), 1)]);
        assert_eq!(tally.by_hash.len(), 5);
    }
}
