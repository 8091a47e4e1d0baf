//! The read side: the state of all accounts, rebuilt from the topics.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use ottla_client::{
    Client, Consumer, ConsumerRecord, IsolationLevel, Offset, OffsetReset, OffsetSpec, Record, StartOffset,
    TopicPartition,
};

use crate::account::Account;

/// Maximum time that a read waits without receiving a record.
const READ_TIMEOUT: Duration = Duration::from_secs(60);

/// The names of the two topics.
#[derive(Clone, Debug)]
pub struct Topics {
    /// The events, keyed by account.
    pub events: String,
    /// The compacted snapshots, keyed by `account/NAME` or `position/PARTITION`.
    pub snapshots: String,
}

/// All accounts, as of a position in the events topic.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct State {
    /// The accounts by name.
    pub accounts: BTreeMap<String, Account>,
    /// The first offset that was not read, by partition.
    positions: BTreeMap<i32, Offset>,
}

impl State {
    /// Loads the latest snapshot. The state is empty if there is none.
    pub async fn from_snapshot(client: &Client, topics: &Topics) -> anyhow::Result<Self> {
        let mut state = Self::default();
        // Until compaction removes them, older values of a key precede the latest, which overwrites them.
        let load = |record: &ConsumerRecord| {
            let (key, value) = key_and_value(record)?;
            match key.split_once('/') {
                Some(("account", name)) => _ = state.accounts.insert(name.to_owned(), value.parse()?),
                Some(("position", index)) => {
                    _ = state.positions.insert(index.parse()?, Offset(value.parse()?))
                }
                _ => bail!("invalid snapshot key `{key}`"),
            }
            Ok(())
        };
        read_to_end(client, &topics.snapshots, &mut BTreeMap::new(), IsolationLevel::ReadCommitted, load)
            .await?;
        Ok(state)
    }

    /// Returns the records of a snapshot. They are consistent only together, so write them in a transaction.
    pub fn to_snapshot(&self, topics: &Topics) -> Vec<Record> {
        let record =
            |key: String, value: String| Record::new(topics.snapshots.as_str()).key(key).value(value);
        let accounts =
            self.accounts.iter().map(|(name, it)| record(format!("account/{name}"), it.to_string()));
        let positions =
            self.positions.iter().map(|(index, it)| record(format!("position/{index}"), it.to_string()));
        accounts.chain(positions).collect()
    }

    /// Applies the committed events after this state's position, and returns their number. For an empty state
    /// this is a full replay.
    pub async fn catch_up(&mut self, client: &Client, topics: &Topics) -> anyhow::Result<usize> {
        let apply = |record: &ConsumerRecord| {
            let (name, event) = key_and_value(record)?;
            self.accounts.entry(name.to_owned()).or_default().apply(event.parse()?)
        };
        read_to_end(client, &topics.events, &mut self.positions, IsolationLevel::ReadCommitted, apply).await
    }

    /// Returns the first offset of `partition` that this state does not reflect.
    pub fn position(&self, partition: i32) -> Offset {
        self.positions.get(&partition).copied().unwrap_or_default()
    }
}

/// Passes the records of `topic` to `handle`, from the offsets in `positions` (or else the beginning) to the
/// current end, and advances those. Returns their number.
pub async fn read_to_end(
    client: &Client,
    topic: &str,
    positions: &mut BTreeMap<i32, Offset>,
    isolation_level: IsolationLevel,
    mut handle: impl FnMut(&ConsumerRecord) -> anyhow::Result<()>,
) -> anyhow::Result<usize> {
    let mut consumer =
        Consumer::builder(client).isolation_level(isolation_level).offset_reset(OffsetReset::Fail).build();
    let mut ends = Vec::new();
    for index in 0..client.topic(topic).await?.partition_count() {
        let partition = TopicPartition::new(topic, index);
        // The end is the high watermark. The last stable offset can still be below a transaction that has
        // just committed, because its markers are written after the commit returns.
        let end = client
            .admin()
            .list_offset(&partition, OffsetSpec::Latest, IsolationLevel::ReadUncommitted)
            .await?;
        consumer.assign(
            partition.clone(),
            positions.get(&index).copied().map_or(StartOffset::Earliest, StartOffset::At),
        );
        ends.push((partition, end.offset));
    }
    let mut count = 0;
    let mut last_progress = Instant::now();
    while ends.iter().any(|(partition, end)| consumer.position(partition) < *end) {
        ensure!(last_progress.elapsed() < READ_TIMEOUT, "timed out reading {topic} after {count} records");
        for record in consumer.poll(Duration::from_millis(50)).await? {
            handle(&record).with_context(|| format!("{topic}-{} at {}", record.partition, record.offset))?;
            count += 1;
            last_progress = Instant::now();
        }
    }
    positions.extend(ends.iter().filter_map(|(it, _)| Some((it.partition, consumer.position(it)?))));
    consumer.close().await;
    Ok(count)
}

fn key_and_value(record: &ConsumerRecord) -> anyhow::Result<(&str, &str)> {
    let (key, value) = record.key.as_ref().zip(record.value.as_ref()).context("null key or value")?;
    Ok((str::from_utf8(key)?, str::from_utf8(value)?))
}
