//! The recent writes to the topics that this node leads in part, for the rule `stopped_writes`.
//!
//! The producers come from the usage counts, and the rates from the sample of the replicas, so a request
//! does no work for this history.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use ottla_broker::usage::{Direction, Sender};
use ottla_metadata::image::TopicImage;
use ottla_protocol::types::{BrokerId, LeaderEpoch};
use ottla_reports::report::{TopicWrites, WriterActivity, WritesQuery};

use crate::partitions::replicas::Replicas;

/// Number of samples in a history, which is an hour by default. A finding ends when its start has left it.
const HISTORY_SAMPLES: usize = 720;
/// Maximum number of topics. Each takes up to 12 KiB.
const TOPICS_MAX: usize = 1000;
/// Maximum number of writers of a topic.
const WRITERS_MAX: usize = 8;
/// Number of samples without a write after which a writer of a busy topic makes room for others.
const IDLE_SAMPLES_MAX: usize = 24;
/// Number of samples without a write after which the requests of the writer's host are new ones. A fetch that
/// was waiting when the host was cut off is counted a little later.
const IN_FLIGHT_SAMPLES: usize = 2;
/// Maximum number of topics in the result of a query without names.
const STOPPED_TOPICS_MAX: usize = 32;

#[derive(Default)]
pub(super) struct RecentWrites {
    topics: BTreeMap<Arc<str>, Topic>,
    /// The writers of each topic in the sample in progress.
    current_writers: BTreeMap<Arc<str>, BTreeSet<WriterKey>>,
    /// The hosts that have read or written in the sample in progress.
    current_hosts: BTreeSet<IpAddr>,
}

/// The part of a topic that this node leads.
pub(super) struct Share {
    /// The indexes and leader epochs of the partitions.
    partitions: Vec<(i32, LeaderEpoch)>,
    /// Their records per second in the latest sample.
    rate: f32,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct WriterKey {
    client: String,
    host: IpAddr,
}

/// The history of a [`Share`], newest sample first.
#[derive(Default)]
struct Topic {
    partitions: Vec<(i32, LeaderEpoch)>,
    rates: VecDeque<f32>,
    writers: BTreeMap<WriterKey, Writer>,
}

#[derive(Default)]
struct Writer {
    has_written: VecDeque<bool>,
    has_host_returned: bool,
}

impl Share {
    /// Returns `None` if `node` leads no partition of `topic` or all of them, so that no broker compares.
    pub fn of(topic: &TopicImage, node: BrokerId, replicas: &Replicas) -> Option<Self> {
        let mut share = Self { partitions: Vec::new(), rate: 0.0 };
        for (index, partition) in topic.partitions.iter().filter(|(_, partition)| partition.leader == node) {
            share.partitions.push((*index, partition.leader_epoch));
            share.rate += replicas.get(topic, *index).map_or(0.0, |replica| replica.records_in_rate);
        }

        (1..topic.partitions.len()).contains(&share.partitions.len()).then_some(share)
    }
}

impl RecentWrites {
    /// Adds a read or a write to the sample in progress.
    pub fn observe(&mut self, sender: &Sender, topic: &Arc<str>, direction: Direction) {
        let Some(address) = sender.address else { return };
        let host = address.to_canonical();
        self.current_hosts.insert(host);

        if direction == Direction::In {
            let writers = self.current_writers.entry(Arc::clone(topic)).or_default();
            writers.insert(WriterKey { client: sender.client.clone(), host });
        }
    }

    /// Completes the sample in progress. `share_of` returns the present share of a topic.
    pub fn end_sample(&mut self, share_of: impl Fn(&str) -> Option<Share>) {
        let mut writers = std::mem::take(&mut self.current_writers);
        let hosts = std::mem::take(&mut self.current_hosts);

        for name in writers.keys() {
            if self.topics.len() < TOPICS_MAX && !self.topics.contains_key(name) && share_of(name).is_some() {
                self.topics.insert(Arc::clone(name), Topic::default());
            }
        }

        self.topics.retain(|name, topic| {
            let Some(share) = share_of(name) else { return false };
            topic.push(share, &writers.remove(name).unwrap_or_default(), &hosts);
            !topic.writers.is_empty()
        });
    }

    /// Returns the topics that `query` selects, and for which `is_visible` holds.
    pub fn report(
        &self,
        query: &WritesQuery,
        interval: Duration,
        is_visible: impl Fn(&str) -> bool,
    ) -> Vec<TopicWrites> {
        let visible = self.topics.iter().filter(|(name, _)| is_visible(name));
        if !query.topics.is_empty() {
            let names: BTreeSet<&str> = query.topics.iter().take(TOPICS_MAX).map(String::as_str).collect();
            let named = visible.filter(|(name, _)| names.contains(&***name));
            return named.map(|(name, topic)| topic.report(name, interval)).collect();
        }

        let all = visible.map(|(name, topic)| topic.report(name, interval));
        let mut stopped: Vec<_> = all.filter(|writes| writes.stop().is_some()).collect();
        stopped.sort_by_key(|writes| writes.stop().map(|stop| stop.age));
        stopped.truncate(STOPPED_TOPICS_MAX);
        stopped
    }
}

impl Topic {
    /// Adds a sample in which `writers` wrote to the topic, and `hosts` read or wrote any topic.
    fn push(&mut self, share: Share, writers: &BTreeSet<WriterKey>, hosts: &BTreeSet<IpAddr>) {
        // The writes of a partition move with its leadership, so the earlier samples do not compare.
        if self.partitions != share.partitions {
            *self = Self { partitions: share.partitions, ..Self::default() };
        }
        push_newest(&mut self.rates, share.rate);

        // Every broker keeps the first writers by name, so that they have the same ones.
        for key in writers.iter().take(WRITERS_MAX) {
            self.writers.entry(key.clone()).or_default();
        }
        while self.writers.len() > WRITERS_MAX {
            self.writers.pop_last();
        }

        self.writers.retain(|key, writer| {
            push_newest(&mut writer.has_written, writers.contains(key));
            let Some(idle_count) = writer.has_written.iter().position(|has_written| *has_written) else {
                return false;
            };

            if idle_count < IN_FLIGHT_SAMPLES {
                writer.has_host_returned = false;
            } else if hosts.contains(&key.host) {
                writer.has_host_returned = true;
            }

            writers.is_empty() || idle_count <= IDLE_SAMPLES_MAX
        });
    }

    fn report(&self, name: &str, interval: Duration) -> TopicWrites {
        let activity = |(key, writer): (&WriterKey, &Writer)| WriterActivity {
            client: key.client.clone(),
            host: key.host.to_string(),
            has_written: writer.has_written.iter().copied().collect(),
            has_host_returned: writer.has_host_returned,
        };
        TopicWrites {
            topic: name.to_owned(),
            partitions: self.partitions.iter().map(|(index, _)| *index).collect(),
            interval_ms: interval.as_secs_f64() * 1e3,
            rates: self.rates.iter().copied().collect(),
            writers: self.writers.iter().map(activity).collect(),
        }
    }
}

fn push_newest<T>(history: &mut VecDeque<T>, value: T) {
    history.truncate(HISTORY_SAMPLES - 1);
    history.push_front(value);
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs a sample for each character, and returns `has_host_returned` if the topic has stopped. In a
    /// sample, the host writes (`w`), reads (`r`) or is absent (`-`). At `e` the leader epoch rises, and at
    /// `f` the node is a follower.
    fn check(samples: &str) -> Option<bool> {
        let address = Some([10, 0, 0, 7].into());
        let sender = Sender { client: "shop".to_owned(), address, ..Sender::default() };
        let mut writes = RecentWrites::default();
        let mut epoch = LeaderEpoch(0);

        for sample in samples.chars() {
            match sample {
                'w' => writes.observe(&sender, &"orders".into(), Direction::In),
                'r' => writes.observe(&sender, &"prices".into(), Direction::Out),
                'e' => epoch.0 += 1,
                _ => {}
            }
            let rate = if sample == 'w' { 3.0 } else { 0.0 };
            writes.end_sample(|_| (sample != 'f').then(|| Share { partitions: vec![(0, epoch)], rate }));
        }

        let stopped = writes.report(&WritesQuery::default(), Duration::from_secs(5), |_| true);
        stopped.first().map(|topic| topic.writers[0].has_host_returned)
    }

    #[test]
    fn stop_is_reported_until_the_writes_resume_or_the_history_ends() {
        assert_eq!(check("wwwww--------"), Some(false));
        assert_eq!(check("wwwww--------w"), None);

        assert_eq!(check(&format!("wwwww{}", "-".repeat(HISTORY_SAMPLES - 5))), Some(false));
        assert_eq!(check(&format!("wwwww{}", "-".repeat(HISTORY_SAMPLES))), None);
    }

    #[test]
    fn leader_change_or_rolling_restart_is_no_stop() {
        assert_eq!(check("wwwwwe--------"), None);
        assert_eq!(check("wwwwwfff--------"), None);
    }

    #[test]
    fn host_has_returned_only_with_a_request_that_was_not_in_flight() {
        assert_eq!(check("wwwwwr-------"), Some(false));
        assert_eq!(check("wwwww--r-----"), Some(true));
        assert_eq!(check("w--rwwwww--------"), Some(false));
    }
}
