//! The counters and histograms of a shard.
//!
//! They are plain fields that only the shard's thread writes, and they never decrease. The host copies them
//! between two rounds and adds up the copies of all shards. No key is a name that a client chooses, so their
//! size is bounded by the APIs, the listeners and the topics of the metadata image.
//! The table of [`failures`] has such names, and a bound of its own.

pub mod failures;
mod histogram;
mod requests;
mod topics;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ottla_protocol::time::Monotonic;

pub use histogram::Histogram;
pub use requests::{ApiMetrics, RequestKind, RequestMetrics};
pub(crate) use topics::TopicMetrics;
pub use topics::{OperationCounters, RemoteCounters, TopicCounters};

/// The metrics of one shard, except those of single topics.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ShardMetrics {
    /// The requests on the shard's connections.
    pub requests: RequestMetrics,
    /// The requests of clients that had an error.
    pub failures: failures::FailureCounters,
    /// The traffic of all topics, including deleted ones.
    pub traffic: TopicCounters,
    /// The traffic between leaders and followers.
    pub replication: ReplicationCounters,
    /// Produced batches with a wrong checksum.
    pub invalid_crc_batches: u64,
    /// Produced batches whose condition did not hold.
    pub append_conflicts: u64,
    /// Produced batches with a record that lacks a registered schema, or does not match it.
    pub schema_rejections: u64,
    /// Records of share groups that have begun a retry backoff.
    pub backed_off_records: u64,
    /// Records of share groups that have expired.
    pub expired_records: u64,
    /// Records that share groups have given up without a dead letter.
    pub dropped_records: u64,
    /// Corrupt ranges that were replaced with the batches of another replica.
    pub repaired_ranges: u64,
    /// Bytes of batches that the scrubber has found intact.
    pub scrubbed_bytes: u64,
    /// Segments that the scrubber has found corrupt, shortened or removed.
    pub scrubber_corrupt_segments: u64,
    /// ISR changes that the controller has rejected, or that have timed out.
    pub failed_isr_updates: u64,
    /// The time from the start of a flush job to its result.
    pub flush_time: Histogram,
    /// Messages sent to the broker's other shards.
    pub shard_messages: u64,
    /// Bytes of produced records that were copied because their partitions belong to other shards.
    pub shard_copied_bytes: u64,
    /// The connections of each listener that has had any.
    pub listeners: BTreeMap<Arc<str>, ListenerCounters>,
    /// The delayed operations at the time of the copy.
    pub purgatory: PurgatorySizes,
    /// The start of the oldest request of each kind that has no response at the time of the copy. Requests
    /// that have waited for a quota or a budget do not count.
    pub waiting_since: BTreeMap<RequestKind, Monotonic>,
    /// The longest recent time for which the shard's thread worked without interruption. The host sets it
    /// before the copy.
    pub longest_step: Duration,
}

/// Bytes of records between leaders and followers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReplicationCounters {
    /// Bytes appended as a follower.
    pub bytes_in: u64,
    /// Bytes sent to followers.
    pub bytes_out: u64,
    /// The part of `bytes_in` for replicas that a reassignment adds.
    pub reassignment_bytes_in: u64,
    /// The part of `bytes_out` for replicas that a reassignment adds.
    pub reassignment_bytes_out: u64,
}

/// The connections of one listener on one shard.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ListenerCounters {
    /// Connections that were opened.
    pub opened: u64,
    /// Connections that were closed.
    pub closed: u64,
    /// SASL logins that have failed.
    pub failed_logins: u64,
}

/// The number of clients' requests in the purgatory, by API.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PurgatorySizes {
    /// Produce requests.
    pub produce: u64,
    /// Fetch requests.
    pub fetch: u64,
    /// ShareFetch and ShareAcknowledge requests.
    pub share_fetch: u64,
    /// DeleteRecords requests.
    pub delete_records: u64,
}

impl ShardMetrics {
    /// Returns the counters of a listener. The host counts the connections that it opens and closes.
    pub fn listener_mut(&mut self, name: &Arc<str>) -> &mut ListenerCounters {
        self.listeners.entry(Arc::clone(name)).or_default()
    }

    /// Adds the metrics of another shard.
    pub fn add(&mut self, other: &Self) {
        self.requests.add(&other.requests);
        self.failures.add(&other.failures);
        self.traffic.add(&other.traffic);

        self.replication.bytes_in += other.replication.bytes_in;
        self.replication.bytes_out += other.replication.bytes_out;
        self.replication.reassignment_bytes_in += other.replication.reassignment_bytes_in;
        self.replication.reassignment_bytes_out += other.replication.reassignment_bytes_out;

        self.invalid_crc_batches += other.invalid_crc_batches;
        self.append_conflicts += other.append_conflicts;
        self.schema_rejections += other.schema_rejections;
        self.backed_off_records += other.backed_off_records;
        self.expired_records += other.expired_records;
        self.dropped_records += other.dropped_records;
        self.repaired_ranges += other.repaired_ranges;
        self.scrubbed_bytes += other.scrubbed_bytes;
        self.scrubber_corrupt_segments += other.scrubber_corrupt_segments;
        self.failed_isr_updates += other.failed_isr_updates;
        self.flush_time.add(&other.flush_time);
        self.shard_messages += other.shard_messages;
        self.shard_copied_bytes += other.shard_copied_bytes;

        for (name, other) in &other.listeners {
            let own = self.listener_mut(name);
            own.opened += other.opened;
            own.closed += other.closed;
            own.failed_logins += other.failed_logins;
        }

        self.purgatory.produce += other.purgatory.produce;
        self.purgatory.fetch += other.purgatory.fetch;
        self.purgatory.share_fetch += other.purgatory.share_fetch;
        self.purgatory.delete_records += other.purgatory.delete_records;

        for (kind, since) in &other.waiting_since {
            let oldest = self.waiting_since.entry(*kind).or_insert(*since);
            *oldest = (*oldest).min(*since);
        }
        self.longest_step = self.longest_step.max(other.longest_step);
    }
}

impl ListenerCounters {
    /// Returns the number of open connections.
    #[must_use]
    pub fn open_count(&self) -> u64 {
        self.opened - self.closed
    }
}
