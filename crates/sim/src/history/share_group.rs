//! Share group checks: every record is delivered, and none is delivered again after it was accepted.

use std::collections::{BTreeMap, BTreeSet};

use super::{History, Logs, TopicPartition, Value};

/// The dynamic configs of the share group that the checks depend on.
#[derive(Clone, Copy, Debug, Default)]
pub struct ShareGroupOverrides {
    /// `share.isolation.level` is `read_committed`.
    pub is_committed: bool,
    /// `share.delivery.count.limit`
    pub delivery_count_max: i16,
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
    /// The offset.
    pub offset: i64,
    /// Its record; `None` for a marker.
    pub value: Option<Value>,
    /// The delivery count, including this delivery.
    pub count: i16,
    /// Whether the record survives any crash. A single node serves records before they are synced
    /// (docs/decisions/0003).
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
    /// Offsets for which a member has sent a final acknowledgement, whether or not it arrived.
    finished: BTreeSet<i64>,
    /// The finished offsets whose acknowledgement the broker confirmed.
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
                .collect(),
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
        let shared = self.shared(topic_partition);
        shared.deliveries.entry(offset).or_default().push((delivery, fetch.sent_at));
        let confirmed = shared.confirmed.get(&offset).copied();
        if let Some(confirmed) = confirmed.filter(|confirmed| shared.must_know(fetch, *confirmed)) {
            let (node, by) = (fetch.node + 1, confirmed.node + 1);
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
    pub fn finish_delivery(&mut self, topic_partition: &TopicPartition, offset: i64) {
        self.shared(topic_partition).finished.insert(offset);
    }

    /// Records that the broker confirmed that acknowledgement.
    pub fn confirm_delivery(&mut self, topic_partition: &TopicPartition, offset: i64, exchange: Exchange) {
        self.count("shared records acknowledged", 1);
        self.shared(topic_partition).confirmed.entry(offset).or_insert(exchange);
    }

    /// Describes an audited record that still has to be delivered or redelivered, if there is one.
    #[must_use]
    pub fn undelivered_record(&self) -> Option<String> {
        let ShareGroupOverrides { is_committed, delivery_count_max } = self.sharing.group_config;
        self.sharing.partitions.iter().find_map(|(topic_partition, shared)| {
            let mut records = self.logs.get(topic_partition)?[usize::from(is_committed)].iter();
            let (offset, value, _) =
                records.find(|(offset, ..)| shared.is_undelivered(*offset, delivery_count_max))?;
            Some(format!("{value} at {topic_partition:?} {offset}"))
        })
    }

    /// Checks that every delivered record matches the log.
    pub(super) fn check_deliveries(&mut self, logs: &Logs) {
        let Sharing { group_config, partitions } = std::mem::take(&mut self.sharing);
        for (topic_partition, shared) in &partitions {
            let Some(log) = logs.get(topic_partition) else { continue };
            for (Delivery { offset, value, is_durable, .. }, _) in shared.deliveries.values().flatten() {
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

    /// Returns `true` if no member has finished an offset and it cannot have reached the delivery limit.
    fn is_undelivered(&self, offset: i64, delivery_count_max: i16) -> bool {
        let may_be_exhausted = |count: i16, since: u64| {
            let unseen = self.lost_fetches.iter().filter(|at| **at >= since).count();
            count as usize + unseen >= delivery_count_max as usize
        };
        !self.finished.contains(&offset)
            && !match self.deliveries.get(&offset) {
                Some(seen) => {
                    seen.iter().any(|(delivery, sent_at)| may_be_exhausted(delivery.count, *sent_at))
                }
                None => may_be_exhausted(0, 0),
            }
    }
}
