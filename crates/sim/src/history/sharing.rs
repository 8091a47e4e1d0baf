//! What the members of the share group were given, and what they said of it: everything comes, and nothing again that was accepted.

use std::collections::{BTreeMap, BTreeSet};

use super::{History, Logs, Place, Value};

/// What the share group's config promises.
#[derive(Clone, Copy, Debug, Default)]
pub struct ShareTerms {
    /// `share.isolation.level` is `read_committed`.
    pub is_committed: bool,
    /// `share.delivery.count.limit`
    pub delivery_count_max: i16,
}

/// A request of a member, and its answer.
#[derive(Clone, Copy, Debug)]
pub struct Exchange {
    /// Who was asked.
    pub node: usize,
    /// When, in virtual nanoseconds.
    pub asked_at: u64,
    /// When the answer came.
    pub answered_at: u64,
}

/// An offset that a member has acquired.
#[derive(Clone, Copy, Debug)]
pub struct Delivery {
    /// The offset.
    pub offset: i64,
    /// Its record; `None` for a marker.
    pub value: Option<Value>,
    /// How often it has been delivered, this time included.
    pub count: i16,
    /// Whether it outlives any crash. A node that is alone shows records before they are on its disk (docs/decisions/0003).
    pub is_settled: bool,
}

/// All about the share group.
#[derive(Default)]
pub(super) struct Sharing {
    terms: ShareTerms,
    partitions: BTreeMap<Place, Shared>,
}

#[derive(Default)]
struct Shared {
    /// By offset, with the times at which they were asked for.
    deliveries: BTreeMap<i64, Vec<(Delivery, u64)>>,
    /// Offsets of which a member has said that they need not come again, whether that was heard or not.
    finished: BTreeSet<i64>,
    /// Those of them for which it was confirmed.
    confirmed: BTreeMap<i64, Exchange>,
    /// When fetches were given up: each may have been a delivery that nobody saw.
    unanswered: Vec<u64>,
    /// By leader epoch: which node has led, and since when.
    leaders: BTreeMap<i32, (usize, u64)>,
}

impl History {
    /// There is a share group, which reads these partitions from their beginning.
    pub fn share(&mut self, terms: ShareTerms, places: impl Iterator<Item = Place>) {
        self.sharing =
            Sharing { terms, partitions: places.map(|place| (place, Shared::default())).collect() };
    }

    /// A node has begun to lead a partition.
    pub fn lead(&mut self, place: &Place, leader_epoch: i32, node: usize, now: u64) {
        if let Some(shared) = self.sharing.partitions.get_mut(place) {
            shared.leaders.entry(leader_epoch).or_insert((node, now));
        }
    }

    /// A fetch has brought a record.
    pub fn deliver(&mut self, place: &Place, delivery: Delivery, fetch: Exchange) {
        let Delivery { offset, count, .. } = delivery;
        self.count(if count == 1 { "shared records delivered" } else { "shared records delivered again" }, 1);
        if !(1..=self.sharing.terms.delivery_count_max).contains(&count) {
            self.fail("deliveries have a limit", format!("{place:?} {offset} is delivered {count} times"));
        }
        let shared = self.shared(place);
        shared.deliveries.entry(offset).or_default().push((delivery, fetch.asked_at));
        let confirmed = shared.confirmed.get(&offset).copied();
        if let Some(confirmed) = confirmed.filter(|confirmed| shared.must_know(fetch, *confirmed)) {
            let (node, by) = (fetch.node + 1, confirmed.node + 1);
            let detail = format!("node {node} delivers {place:?} {offset}, which node {by} has confirmed");
            self.fail("what was accepted never comes again", detail);
        }
    }

    /// A fetch has got no answer.
    pub fn miss_delivery(&mut self, place: &Place, now: u64) {
        self.shared(place).unanswered.push(now);
    }

    /// A member is about to accept or reject a record.
    pub fn finish_delivery(&mut self, place: &Place, offset: i64) {
        self.shared(place).finished.insert(offset);
    }

    /// It is told that this counts.
    pub fn confirm_delivery(&mut self, place: &Place, offset: i64, exchange: Exchange) {
        self.count("shared records done with", 1);
        self.shared(place).confirmed.entry(offset).or_insert(exchange);
    }

    /// A record that the auditor has found, and that the share group has yet to be given: for the first time, or again.
    #[must_use]
    pub fn owed_delivery(&self) -> Option<String> {
        let ShareTerms { is_committed, delivery_count_max } = self.sharing.terms;
        self.sharing.partitions.iter().find_map(|(place, shared)| {
            let mut records = self.logs.get(place)?[usize::from(is_committed)].iter();
            let (offset, value, _) =
                records.find(|(offset, ..)| shared.is_owed(*offset, delivery_count_max))?;
            Some(format!("{value} at {place:?} {offset}"))
        })
    }

    /// What was delivered is what the logs have.
    pub(super) fn judge_deliveries(&mut self, logs: &Logs) {
        let Sharing { terms, partitions } = std::mem::take(&mut self.sharing);
        for (place, shared) in &partitions {
            let Some(log) = logs.get(place) else { continue };
            for (Delivery { offset, value, is_settled, .. }, _) in shared.deliveries.values().flatten() {
                let [logged, committed] = log.each_ref().map(|records| {
                    records.binary_search_by_key(offset, |record| record.0).ok().map(|index| records[index].1)
                });
                let is_stray =
                    value.is_some_and(|value| self.sent.get(&value).is_none_or(|sent| sent.place != *place));
                if is_stray || (*is_settled && logged != *value) {
                    let detail = format!("{place:?} {offset} is {logged:?}, and {value:?} was delivered");
                    self.fail("what is delivered is in the log", detail);
                }
                if terms.is_committed && logged == *value && committed != *value {
                    self.fail("aborted read", format!("{place:?} {offset} was delivered to the share group"));
                }
            }
        }
    }

    fn shared(&mut self, place: &Place) -> &mut Shared {
        self.sharing.partitions.get_mut(place).expect("members have only what they have subscribed to")
    }
}

impl Shared {
    /// Whether who answers a fetch must know of a confirmation. A leader that was replaced and has not heard of it need not: acquiring
    /// writes nothing, so nothing fences it, and KIP-932 promises no more than delivery at least once.
    fn must_know(&self, fetch: Exchange, confirmed: Exchange) -> bool {
        let epoch = |node: usize, time: u64| {
            let mut led = self.leaders.iter().rev();
            led.find(|(_, (leader, since))| *leader == node && *since <= time).map(|(epoch, _)| *epoch)
        };
        confirmed.answered_at <= fetch.asked_at
            && epoch(fetch.node, fetch.asked_at) >= epoch(confirmed.node, confirmed.answered_at)
    }

    /// Whether nobody is done with an offset, and it cannot have reached the limit of deliveries.
    fn is_owed(&self, offset: i64, delivery_count_max: i16) -> bool {
        let may_be_spent = |count: i16, since: u64| {
            let unseen = self.unanswered.iter().filter(|at| **at >= since).count();
            count as usize + unseen >= delivery_count_max as usize
        };
        !self.finished.contains(&offset)
            && !match self.deliveries.get(&offset) {
                Some(seen) => seen.iter().any(|(delivery, asked_at)| may_be_spent(delivery.count, *asked_at)),
                None => may_be_spent(0, 0),
            }
    }
}
