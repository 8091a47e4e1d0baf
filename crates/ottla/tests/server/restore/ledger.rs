//! The records that a test has written to the topic `orders`, and their verification.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use ottla_client::{Client, Consumer, Delivery, IsolationLevel, OffsetSpec, Producer, Record, StartOffset};

use crate::harness::{TIMEOUT, eventually};

/// Size in bytes of a value of which only one fits into a segment.
const LARGE_SIZE: usize = 600_000;

/// The end of a transaction.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    Commit,
    Abort,
    Open,
    /// The marker is in a segment that is not copied, so a restore must abort the transaction.
    CommitInNextSegment,
}

pub struct Ledger {
    /// For each partition and offset the value, and `true` if a `read_committed` consumer must receive it.
    partitions: Vec<BTreeMap<i64, (Bytes, bool)>>,
    record_count: usize,
}

impl Ledger {
    pub fn new(partition_count: usize) -> Self {
        Self { partitions: vec![BTreeMap::new(); partition_count], record_count: 0 }
    }

    /// Writes plain, idempotent, committed and aborted records to every partition, and then a large one.
    /// Returns the offsets of the large ones, which begin new segments unless they are the first.
    pub async fn write_all_kinds(&mut self, client: &Client) -> Vec<i64> {
        let all: Vec<_> = (0..self.partitions.len()).collect();
        for producer in
            [Producer::builder(client).not_idempotent().start(), Producer::builder(client).start()]
        {
            for partition in all.repeat(5) {
                let record = self.record(partition, 0);
                self.add(producer.send(record.clone()).await.unwrap(), record, true).await;
            }
        }
        self.write_transaction(client, "committed", &all, Outcome::Commit).await;
        self.write_transaction(client, "aborted", &all, Outcome::Abort).await;
        self.write_large(client).await
    }

    /// Writes a transaction. For [`Outcome::CommitInNextSegment`], returns the base offsets of the new
    /// segments.
    pub async fn write_transaction(
        &mut self,
        client: &Client,
        id: &str,
        partitions: &[usize],
        outcome: Outcome,
    ) -> Vec<i64> {
        let mut producer = Producer::builder(client).start_transactional(id, TIMEOUT * 10).await.unwrap();
        let mut transaction = producer.begin().await.unwrap();
        let mut offsets = Vec::new();
        for partition in partitions.repeat(3) {
            let record = self.record(partition, 0);
            self.add(transaction.send(record.clone()).await.unwrap(), record, outcome == Outcome::Commit)
                .await;
        }
        if outcome == Outcome::CommitInNextSegment {
            offsets = self.write_large(client).await;
        }
        match outcome {
            Outcome::Commit | Outcome::CommitInNextSegment => transaction.commit().await.unwrap(),
            Outcome::Abort => transaction.abort().await.unwrap(),
            Outcome::Open => return offsets,
        }
        // The markers follow the response, and must not slip into a later segment.
        let is_complete = async || client.admin().describe_transaction(id).await.ok()?.state.find("Complete");
        eventually("the markers are written", is_complete).await;
        offsets
    }

    /// Forgets the records outside the start and the end of each partition.
    pub fn truncate(&mut self, ranges: &[(i64, i64)]) {
        for (records, (start, end)) in self.partitions.iter_mut().zip(ranges) {
            records.retain(|offset, _| (start..end).contains(&offset));
        }
    }

    /// Checks that consumers of both isolation levels receive exactly the expected records, and reach the
    /// high watermark.
    pub async fn verify(&self, client: &Client) {
        for (index, records) in (0..).zip(&self.partitions) {
            let partition = ("orders", index).into();
            let end =
                client.admin().list_offset(&partition, OffsetSpec::Latest, IsolationLevel::default()).await;
            let end = end.unwrap().offset;
            for level in [IsolationLevel::ReadUncommitted, IsolationLevel::ReadCommitted] {
                let mut consumer = Consumer::builder(client).isolation_level(level).build();
                consumer.assign(partition.clone(), StartOffset::Earliest);
                let mut received = Vec::new();
                eventually(&format!("{level:?} reaches {end:?} in {partition}"), async || {
                    let polled = consumer.poll(Duration::from_millis(50)).await.unwrap();
                    received.extend(polled.into_iter().map(|it| (it.offset.0, it.value.unwrap())));
                    (consumer.position(&partition) >= end).then_some(())
                })
                .await;
                let expected =
                    records.iter().filter(|(_, it)| it.1 || level == IsolationLevel::ReadUncommitted);
                let expected: Vec<_> =
                    expected.map(|(offset, (value, _))| (*offset, value.clone())).collect();
                let offsets = |records: &[(i64, Bytes)]| records.iter().map(|it| it.0).collect::<Vec<_>>();
                assert_eq!(offsets(&received), offsets(&expected), "{partition} {level:?}");
                assert!(received == expected, "the values of {partition} differ");
            }
        }
    }

    async fn write_large(&mut self, client: &Client) -> Vec<i64> {
        let producer = Producer::builder(client).start();
        let mut offsets = Vec::new();
        for partition in 0..self.partitions.len() {
            let record = self.record(partition, LARGE_SIZE);
            offsets.push(self.add(producer.send(record.clone()).await.unwrap(), record, true).await);
        }
        offsets
    }

    /// Returns a record with a unique value of at least `size` bytes.
    fn record(&mut self, partition: usize, size: usize) -> Record {
        self.record_count += 1;
        let value = format!("{:09},", self.record_count).repeat(1 + size / 10);
        Record::new("orders").partition(partition as i32).value(value)
    }

    async fn add(&mut self, delivery: Delivery, record: Record, is_committed: bool) -> i64 {
        let partition = record.partition.unwrap();
        let offset = delivery.await.unwrap().offset.unwrap().0;
        self.partitions[partition as usize].insert(offset, (record.value.unwrap(), is_committed));
        offset
    }
}
