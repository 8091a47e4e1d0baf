//! Share group checks: every record is delivered, and none is delivered again after it was accepted.
//! With a dead-letter queue (KIP-1191), every record is accepted or becomes a dead letter.

use std::collections::{BTreeMap, BTreeSet};

use ottla_protocol::collect::CollectTree;

use super::{History, Logs, TopicPartition, Value};

/// The shortest `share.record.lock.duration.ms` of any run, in nanoseconds.
const LOCK_MIN: u64 = 3 * crate::kernel::SECOND;

/// The dynamic configs of the share group that the checks depend on.
#[derive(Clone, Copy, Debug, Default)]
pub struct ShareGroupOverrides {
    /// `share.isolation.level` is `read_committed`.
    pub is_committed: bool,
    /// `share.delivery.count.limit`
    pub delivery_count_max: i16,
    /// The group's dead-letter queue, if it has one.
    pub dead_letter_queue: Option<DeadLetterQueue>,
}

/// The setup of the share group's dead-letter queue.
#[derive(Clone, Copy, Debug)]
pub struct DeadLetterQueue {
    /// `errors.deadletterqueue.copy.record.enable`
    pub copies_records: bool,
    /// The brokers create the topic. Otherwise it is missing until a client creates it, late in the run.
    pub is_auto_created: bool,
}

/// A record of the dead-letter topic.
#[derive(Clone, Debug)]
pub struct DeadLetter {
    /// The partition of the original record.
    pub source: TopicPartition,
    /// The offset of the original record.
    pub offset: i64,
    /// The copied value, if any.
    pub value: Option<Value>,
}

/// The destination and timing of one request and its response.
#[derive(Clone, Copy, Debug)]
pub struct Exchange {
    /// The node that received the request.
    pub node: usize,
    /// Time at which the request was sent, in virtual nanoseconds.
    pub sent_at: u64,
    /// Time at which the response arrived.
    pub received_at: u64,
}

/// An offset that a member has acquired.
#[derive(Clone, Copy, Debug)]
pub struct Delivery {
    /// The offset of the record or marker in its partition.
    pub offset: i64,
    /// Its record; `None` for a marker.
    pub value: Option<Value>,
    /// The delivery count, including this delivery.
    pub count: i16,
    /// Whether the record survives any crash. A single node serves records before they are synced
    /// (docs/design/durability.md#acknowledgements).
    pub is_durable: bool,
}

/// The history of the share group.
#[derive(Default)]
pub(super) struct Sharing {
    group_config: ShareGroupOverrides,
    partitions: BTreeMap<TopicPartition, PartitionHistory>,
}

#[derive(Default)]
struct PartitionHistory {
    /// Deliveries by offset, each with the time at which its fetch was sent.
    deliveries: BTreeMap<i64, Vec<(Delivery, u64)>>,
    /// Offsets that a member has accepted or reported as a gap, whether or not the request arrived.
    accepted: BTreeSet<i64>,
    /// Offsets that a member has rejected, whether or not the request arrived.
    rejected: BTreeSet<i64>,
    /// Offsets that were found in the dead-letter topic.
    dead_letters: BTreeSet<i64>,
    /// The accepted and rejected offsets whose acknowledgement the broker confirmed.
    confirmed: BTreeMap<i64, Exchange>,
    /// Times at which fetches failed without a response. Each may have been an unobserved delivery.
    lost_fetches: Vec<u64>,
    /// The leader of each epoch, and the time at which it became leader.
    leaders: BTreeMap<i32, (usize, u64)>,
}

impl History {
    /// Registers the share group, which reads these partitions from the beginning.
    pub fn share(
        &mut self,
        group_config: ShareGroupOverrides,
        topic_partitions: impl Iterator<Item = TopicPartition>,
    ) {
        self.sharing = Sharing {
            group_config,
            partitions: topic_partitions
                .map(|topic_partition| (topic_partition, PartitionHistory::default()))
                .collect_map(),
        };
    }

    /// Records that a node has become the leader of a partition.
    pub fn lead(&mut self, topic_partition: &TopicPartition, leader_epoch: i32, node: usize, now: u64) {
        if let Some(shared) = self.sharing.partitions.get_mut(topic_partition) {
            shared.leaders.entry(leader_epoch).or_insert((node, now));
        }
    }

    /// Records and checks a delivery.
    pub fn deliver(&mut self, topic_partition: &TopicPartition, delivery: Delivery, fetch: Exchange) {
        let Delivery { offset, count, .. } = delivery;
        self.count(if count == 1 { "shared records delivered" } else { "shared records redelivered" }, 1);
        if !(1..=self.sharing.group_config.delivery_count_max).contains(&count) {
            self.fail(
                "the delivery limit holds",
                format!("{topic_partition:?} {offset} is delivered {count} times"),
            );
        }

        let count_max = self.sharing.group_config.delivery_count_max;
        let shared = self.shared(topic_partition);
        shared.deliveries.entry(offset).or_default().push((delivery, fetch.sent_at));
        let confirmed = shared.confirmed.get(&offset).copied();

        // The expiry of its last lock archives a record before that is written. As in Kafka, a later
        // acknowledgement then succeeds without a write.
        let may_be_archived = |confirmed: &Exchange| {
            let deliveries = shared.deliveries[&offset].iter();
            let mut earlier = deliveries.filter(|(_, sent_at)| *sent_at < confirmed.sent_at);
            earlier.any(|(earlier, sent_at)| {
                earlier.count == count_max && confirmed.received_at >= sent_at + LOCK_MIN
            })
        };

        if let Some(confirmed) = confirmed
            && shared.must_know(fetch, confirmed)
            && !may_be_archived(&confirmed)
        {
            let node = fetch.node + 1;
            let by = confirmed.node + 1;
            let detail =
                format!("node {node} delivers {topic_partition:?} {offset}, which node {by} has confirmed");
            self.fail("accepted records are not redelivered", detail);
        }
    }

    /// Records a fetch that got no response.
    pub fn miss_delivery(&mut self, topic_partition: &TopicPartition, now: u64) {
        self.shared(topic_partition).lost_fetches.push(now);
    }

    /// Records that a member is about to accept or reject a record.
    pub fn finish_delivery(&mut self, topic_partition: &TopicPartition, offset: i64, is_rejected: bool) {
        let shared = self.shared(topic_partition);
        let offsets = if is_rejected { &mut shared.rejected } else { &mut shared.accepted };
        offsets.insert(offset);
    }

    /// Returns the share group's dead-letter queue, if it has one.
    #[must_use]
    pub fn dead_letter_queue(&self) -> Option<DeadLetterQueue> {
        self.sharing.group_config.dead_letter_queue
    }

    /// Records and checks a dead letter. The logs must be audited.
    pub fn find_dead_letter(&mut self, DeadLetter { source, offset, value }: &DeadLetter) {
        self.count("dead letters", 1);
        let ShareGroupOverrides { delivery_count_max, dead_letter_queue, .. } = self.sharing.group_config;

        // The dead letter has the value of the original record only if the queue copies records.
        let log = self.logs.get(source).map_or(&[][..], |log| &log[0]);
        let logged = log.binary_search_by_key(offset, |record| record.0).ok().map(|index| log[index].1);
        let copies_records = dead_letter_queue.is_some_and(|queue| queue.copies_records);
        let expected = if copies_records { logged } else { None };

        let shared = self.shared(source);
        shared.dead_letters.insert(*offset);
        let is_justified =
            shared.rejected.contains(offset) || shared.may_be_exhausted(*offset, delivery_count_max);

        // A crash can replace a record that was delivered before its sync, and a lost fetch may hide that.
        let is_durable = shared
            .deliveries
            .get(offset)
            .is_some_and(|seen| seen.iter().all(|(delivery, _)| delivery.is_durable));
        let is_comparable = is_durable && shared.rejected.contains(offset);

        if !is_justified {
            self.fail("dead letters are rejected or exhausted records", format!("{source:?} {offset}"));
        }
        if is_comparable && *value != expected {
            self.fail(
                "dead letters match their records",
                format!("{source:?} {offset} is {logged:?}, not {value:?}"),
            );
        }
    }

    /// Describes a record whose rejection was confirmed but that has no dead letter yet, if there is one.
    #[must_use]
    pub fn missing_dead_letter(&self) -> Option<String> {
        self.sharing.partitions.iter().find_map(|(topic_partition, shared)| {
            // The rejection of a record that another member has accepted is confirmed, but has no effect.
            let mut rejected = shared.confirmed.keys().filter(|offset| !shared.accepted.contains(offset));
            let offset = rejected.find(|offset| !shared.dead_letters.contains(offset))?;
            Some(format!("{topic_partition:?} {offset}"))
        })
    }

    /// Records that the broker confirmed the acceptance or the rejection of an offset.
    pub fn confirm_delivery(&mut self, topic_partition: &TopicPartition, offset: i64, exchange: Exchange) {
        self.count("shared records acknowledged", 1);
        self.shared(topic_partition).confirmed.entry(offset).or_insert(exchange);
    }

    /// Describes an audited record that still has to be delivered or redelivered, if there is one.
    #[must_use]
    pub fn undelivered_record(&self) -> Option<String> {
        let group_config = self.sharing.group_config;
        self.sharing.partitions.iter().find_map(|(topic_partition, shared)| {
            let mut records = self.logs.get(topic_partition)?[usize::from(group_config.is_committed)].iter();
            let (offset, value, _) =
                records.find(|(offset, ..)| shared.is_undelivered(*offset, group_config))?;
            Some(format!("{value} at {topic_partition:?} {offset}"))
        })
    }

    /// Returns the number of deliveries to the share group. The delivery limit bounds it.
    pub fn delivery_count(&self) -> usize {
        self.sharing.partitions.values().flat_map(|shared| shared.deliveries.values()).map(Vec::len).sum()
    }

    /// Checks that every delivered record matches the log.
    pub(super) fn check_deliveries(&mut self, logs: &Logs) {
        let Sharing { group_config, partitions } = std::mem::take(&mut self.sharing);
        for (topic_partition, shared) in &partitions {
            let Some(log) = logs.get(topic_partition) else { continue };
            for (Delivery { offset, value, is_durable, .. }, _) in shared.deliveries.values().flatten() {
                // Look the offset up in the `read_uncommitted` log and in the `read_committed` log.
                let [logged, committed] = log.each_ref().map(|records| {
                    records.binary_search_by_key(offset, |record| record.0).ok().map(|index| records[index].1)
                });

                let is_stray = value.is_some_and(|value| {
                    self.sent.get(&value).is_none_or(|sent| sent.topic_partition != *topic_partition)
                });

                if is_stray || (*is_durable && logged != *value) {
                    let detail =
                        format!("{topic_partition:?} {offset} is {logged:?}, and {value:?} was delivered");
                    self.fail("delivered records are in the log", detail);
                }

                if group_config.is_committed && logged == *value && committed != *value {
                    self.fail(
                        "aborted read",
                        format!("{topic_partition:?} {offset} was delivered to the share group"),
                    );
                }
            }
        }
    }

    fn shared(&mut self, topic_partition: &TopicPartition) -> &mut PartitionHistory {
        self.sharing.partitions.get_mut(topic_partition).expect("members fetch only subscribed partitions")
    }
}

impl PartitionHistory {
    /// Returns `true` if the node that served `fetch` must know of the confirmation. A deposed leader that is
    /// unaware of its successor need not: acquiring writes nothing, so nothing fences it, and KIP-932
    /// guarantees only at-least-once delivery.
    fn must_know(&self, fetch: Exchange, confirmed: Exchange) -> bool {
        let epoch = |node: usize, time: u64| {
            let mut led = self.leaders.iter().rev();
            led.find(|(_, (leader, since))| *leader == node && *since <= time).map(|(epoch, _)| *epoch)
        };
        confirmed.received_at <= fetch.sent_at
            && epoch(fetch.node, fetch.sent_at) >= epoch(confirmed.node, confirmed.received_at)
    }

    /// Returns `true` if the delivery of an offset cannot be complete.
    fn is_undelivered(&self, offset: i64, group_config: ShareGroupOverrides) -> bool {
        let may_be_archived = match group_config.dead_letter_queue {
            Some(_) => self.dead_letters.contains(&offset),
            None => {
                self.rejected.contains(&offset)
                    || self.may_be_exhausted(offset, group_config.delivery_count_max)
            }
        };
        !self.accepted.contains(&offset) && !may_be_archived
    }

    /// Returns `true` if an offset may have reached the delivery limit, counting unobserved deliveries.
    fn may_be_exhausted(&self, offset: i64, delivery_count_max: i16) -> bool {
        // Each fetch that was lost after a known delivery may have delivered the record once more. For
        // example, with a limit of 5, a delivery with count 3 and two later lost fetches may have exhausted
        // it.
        let may_reach_limit = |count: i16, since: u64| {
            let unseen = self.lost_fetches.iter().filter(|at| **at >= since).count();
            count as usize + unseen >= delivery_count_max as usize
        };

        // The record may even have reached the limit without any known delivery.
        let mut deliveries = self.deliveries.get(&offset).into_iter().flatten();
        may_reach_limit(0, 0)
            || deliveries.any(|(delivery, sent_at)| may_reach_limit(delivery.count, *sent_at))
    }
}
