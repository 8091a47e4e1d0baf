//! The stores, a broker that copies segments at once, and a tiered topic with known records.

use std::collections::BTreeSet;
use std::path::Path;

use bytes::Bytes;
use ottla_client::{Consumer, NewTopic, Producer, Record, StartOffset};
use ottla_seaweedfs::SeaweedFs;
use tempfile::TempDir;

use crate::harness::{Server, TIMEOUT, eventually};

/// Size in bytes of the value of each record.
const VALUE_SIZE: usize = 100_000;
/// Number of records that fill a segment of one mebibyte, and begin the next.
pub const RECORDS_PER_MIB: usize = 11;

/// An empty store.
pub enum Store {
    Directory(TempDir),
    S3(SeaweedFs),
}

impl Store {
    pub fn directory() -> Self {
        Self::Directory(TempDir::new().unwrap())
    }

    pub fn s3() -> Self {
        Self::S3(SeaweedFs::start().unwrap())
    }

    pub fn url(&self) -> String {
        match self {
            Self::Directory(dir) => format!("file://{}", dir.path().display()),
            Self::S3(s3) => s3.url(""),
        }
    }

    /// Returns the keys of all objects and of the parts of unfinished uploads, without Ottla's client.
    pub fn keys(&self) -> BTreeSet<String> {
        match self {
            Self::Directory(dir) => files(dir.path(), "").into_iter().collect(),
            Self::S3(s3) => s3.keys().unwrap(),
        }
    }
}

fn files(dir: &Path, prefix: &str) -> Vec<String> {
    let of_entry = |entry: std::fs::DirEntry| {
        let name = format!("{prefix}{}", entry.file_name().display());
        if entry.path().is_dir() { files(&entry.path(), &format!("{name}/")) } else { vec![name] }
    };
    dir.read_dir().into_iter().flatten().flatten().flat_map(of_entry).collect()
}

/// Returns `size` bytes that depend on `seed` and on their positions.
pub fn pattern(seed: usize, size: usize) -> Bytes {
    // The period is a prime, so that parts or blocks in a wrong order do not match.
    let period: Vec<_> =
        (0..1009).map(|index: usize| ((index * index + 7) * (seed + 1) % 1009) as u8).collect();
    let mut bytes = period.repeat(size.div_ceil(period.len()));
    bytes.truncate(size);
    bytes.into()
}

/// Returns a broker with three shards, short intervals and the S3 server's key, but without a store.
pub fn broker() -> Server {
    let mut server = Server::new(3)
        .set("remote.log.manager.task.interval.ms", "100")
        .set("remote.log.manager.task.retry.backoff.max.ms", "500")
        .set("rlmm.config.remote.log.metadata.topic.num.partitions", "2")
        .set("log.initial.task.delay.ms", "0")
        .set("log.retention.check.interval.ms", "100")
        .set("log.segment.delete.delay.ms", "0");
    // The developer's own account must not be used. An empty variable counts as unset.
    let inherited = std::env::vars().filter(|(name, _)| name.starts_with("AWS_"));
    server.environment.extend(inherited.map(|(name, _)| (name, String::new())));
    server.environment.extend(SeaweedFs::credentials());
    server
}

/// Like [`broker`], with the store at `url`.
pub fn broker_at(url: &str) -> Server {
    broker().set("ottla.remote.storage.url", url)
}

/// The tiered topic `orders`, whose records are determined by their partitions and offsets.
pub struct Topic {
    partition_count: usize,
    /// Number of records in each partition.
    record_count: usize,
}

impl Topic {
    pub async fn create(server: &Server, partition_count: usize, segment_mib: usize) -> Self {
        let topic = NewTopic::new("orders")
            .partitions(partition_count as i32)
            .config("remote.storage.enable", "true")
            .config("segment.bytes", (segment_mib << 20).to_string())
            .config("local.retention.bytes", "1");
        server.client().await.admin().create_topic(&topic).await.unwrap();
        Self { partition_count, record_count: 0 }
    }

    /// Appends `count` records to each partition.
    pub async fn produce(&mut self, server: &Server, count: usize) {
        let producer = Producer::builder(&server.client().await).start();
        for offset in self.record_count..self.record_count + count {
            let mut deliveries = Vec::new();
            for partition in 0..self.partition_count {
                let record =
                    Record::new("orders").partition(partition as i32).value(self.value(partition, offset));
                deliveries.push(producer.send(record).await.unwrap());
            }
            for delivery in deliveries {
                delivery.await.unwrap();
            }
        }
        producer.close().await;
        self.record_count += count;
    }

    /// Records that each partition has lost its last `count` records.
    pub fn forget_last(&mut self, count: usize) {
        self.record_count -= count;
    }

    /// Returns the base offset of the first local segment of each partition.
    pub fn local_start_offsets(&self, server: &Server) -> Vec<usize> {
        let first = |partition| {
            let names = files(&server.path(&format!("data/orders-{partition}")), "");
            names.iter().filter_map(|name| name.strip_suffix(".log")?.parse().ok()).min().unwrap_or(0)
        };
        (0..self.partition_count).map(first).collect()
    }

    /// Waits until no partition has `offset` on the local disk.
    pub async fn wait_until_only_remote(&self, server: &Server, offset: usize) {
        let is_deleted =
            async || self.local_start_offsets(server).iter().all(|it| *it > offset).then_some(());
        eventually(&format!("offset {offset} is deleted locally"), is_deleted).await;
    }

    /// Consumes every partition from `offset` to its end, and compares the records.
    pub async fn verify_from(&self, server: &Server, offset: usize) {
        let mut consumer = Consumer::builder(&server.client().await).build();
        let start = match offset {
            0 => StartOffset::Earliest,
            _ => StartOffset::At(ottla_protocol::types::Offset(offset as i64)),
        };
        consumer.assign_topic("orders", start).await.unwrap();
        let mut next = vec![offset; self.partition_count];
        while next.iter().any(|next| *next < self.record_count) {
            let records = consumer.poll(TIMEOUT).await.unwrap();
            assert!(!records.is_empty(), "no records at the offsets {next:?}");
            for record in records {
                let partition = record.partition as usize;
                assert_eq!(record.offset.0, next[partition] as i64);
                assert!(record.value == Some(self.value(partition, next[partition])), "{partition} {next:?}");
                next[partition] += 1;
            }
        }
    }

    fn value(&self, partition: usize, offset: usize) -> Bytes {
        pattern(offset * self.partition_count + partition, VALUE_SIZE)
    }
}
