//! The rule for a broker that producers no longer reach, although it runs and leads their partitions.
//!
//! No node sees the failed attempts, so the rule compares the brokers. It first collects the topics whose
//! steady writes have stopped on a node, and then every node's writes of those topics. Each further condition
//! excludes an ordinary reason for the stop:
//!
//! | condition | excludes |
//! |---|---|
//! | a producer wrote to this broker and to another one at the same time | a sticky partitioner |
//! | it still writes to the other one | an application that has stopped |
//! | its host has neither read nor written on this broker since | keys that are no longer used |
//! | the other brokers have not taken over the records | several sticky producers on one host |

use std::collections::BTreeMap;
use std::ops::Range;

use ottla_protocol::collect::CollectTree;
use ottla_protocol::types::BrokerId;

use crate::cluster::Cluster;
use crate::format::{list_partitions, millis, rate};
use crate::report::{Finding, Severity, Subject, TopicWrites, WriteStop, WriterActivity, WritesQuery};

/// The positions of the samples that show the present state.
const RECENT_SAMPLES: Range<usize> = 0..WriteStop::AGE_MIN;
/// Maximum number of topics in the evidence of a finding.
const LISTED_TOPICS_MAX: usize = 3;
const REMEDY: &str = "The broker runs, but these clients seem unable to reach it, so their writes to its \
    partitions time out. From their hosts, test a connection to its advertised address, and check firewalls, \
    routes, load balancers and DNS. If the application has only stopped using these partitions, do nothing.";

/// Returns one finding for each such broker. There are none while a node is unavailable, which the caller's
/// own queries report.
pub(super) async fn findings(cluster: &Cluster) -> Vec<Finding> {
    let stopped = query(cluster, Vec::new()).await;
    let topics = stopped.into_iter().flat_map(|(_, topics)| topics).map(|writes| writes.topic).collect_set();
    if topics.is_empty() {
        return Vec::new();
    }

    diagnose(&query(cluster, Vec::from_iter(topics)).await)
}

/// Returns the writes of all nodes, or none if a node is missing: it may have taken over the records.
async fn query(cluster: &Cluster, topics: Vec<String>) -> Vec<(BrokerId, Vec<TopicWrites>)> {
    match cluster.query_all(&WritesQuery { topics }).await {
        Ok(all) if all.unavailable.is_empty() => all.results,
        _ => Vec::new(),
    }
}

/// A topic whose producers have lost one broker.
struct Loss<'a> {
    writes: &'a TopicWrites,
    stop: WriteStop,
    /// The producers, each as in `checkout at 10.0.0.7`. There is at least one.
    clients: Vec<String>,
    /// The recent records per second on the other brokers.
    remaining_rate: f32,
}

fn diagnose(nodes: &[(BrokerId, Vec<TopicWrites>)]) -> Vec<Finding> {
    let mut by_topic = BTreeMap::<&str, Vec<(BrokerId, &TopicWrites)>>::new();
    for (node, topics) in nodes {
        for writes in topics {
            by_topic.entry(&writes.topic).or_default().push((*node, writes));
        }
    }

    let mut losses = BTreeMap::<BrokerId, Vec<Loss<'_>>>::new();
    for shares in by_topic.values() {
        for (node, writes) in shares {
            let others = shares.iter().filter(|(other, _)| other != node).map(|(_, writes)| *writes);
            if let Some(loss) = loss(writes, &Vec::from_iter(others)) {
                losses.entry(*node).or_default().push(loss);
            }
        }
    }

    losses.iter().map(|(node, losses)| finding(*node, losses)).collect()
}

/// Compares one broker's `writes` of a topic with those of the `others`. Returns `None` unless all conditions
/// in the module's table hold.
fn loss<'a>(writes: &'a TopicWrites, others: &[&TopicWrites]) -> Option<Loss<'a>> {
    let stop = writes.stop()?;

    // If the others have gained half of the lost rate, the records have moved to them, and are not lost.
    let remaining_rate = mean_rate(others, RECENT_SAMPLES);
    let gained_rate = remaining_rate - mean_rate(others, stop.steady_samples());
    if gained_rate >= stop.rate / 2.0 {
        return None;
    }

    let mut clients = Vec::new();
    for writer in writes.writers.iter().filter(|writer| has_stopped(writer, stop)) {
        let elsewhere = others.iter().flat_map(|other| &other.writers);
        let mut same = elsewhere.filter(|other| other.client == writer.client && other.host == writer.host);
        if same.any(|other| has_continued(other, stop)) {
            // Clients choose their ids, and findings are printed to terminals.
            clients.push(format!("{} at {}", writer.client.escape_debug(), writer.host));
        }
    }

    if clients.is_empty() {
        return None;
    }
    Some(Loss { writes, stop, clients, remaining_rate })
}

fn has_stopped(writer: &WriterActivity, stop: WriteStop) -> bool {
    // The last few records may be in the sample after the last steady one.
    let is_silent = write_count(writer, 0..stop.age - 1) == 0;
    was_steady(writer, stop) && is_silent && !writer.has_host_returned
}

fn has_continued(writer: &WriterActivity, stop: WriteStop) -> bool {
    was_steady(writer, stop) && write_count(writer, RECENT_SAMPLES) > RECENT_SAMPLES.len() / 2
}

fn was_steady(writer: &WriterActivity, stop: WriteStop) -> bool {
    write_count(writer, stop.steady_samples()) == WriteStop::STEADY_SAMPLES
}

/// Returns the number of `samples` in which `writer` wrote.
fn write_count(writer: &WriterActivity, samples: Range<usize>) -> usize {
    samples.filter(|index| writer.has_written.get(*index) == Some(&true)).count()
}

/// Returns the records per second of all `shares` together during `samples`.
fn mean_rate(shares: &[&TopicWrites], samples: Range<usize>) -> f32 {
    let rates = shares.iter().flat_map(|writes| writes.rates.iter().take(samples.end).skip(samples.start));
    rates.sum::<f32>() / samples.len() as f32
}

/// Returns the finding for a broker. `losses` is not empty.
fn finding(node: BrokerId, losses: &[Loss<'_>]) -> Finding {
    let client = &losses[0].clients[0];
    let summary = format!("Broker {node} no longer receives the writes of client {client}.");

    let mut evidence = Vec::new();
    for Loss { writes, stop, clients, remaining_rate } in losses.iter().take(LISTED_TOPICS_MAX) {
        let topic = &writes.topic;
        let partitions = Vec::from_iter(writes.partitions.iter().map(|index| format!("{topic}-{index}")));
        evidence.push(format!(
            "Its writes to {topic} stopped {} ago, from {}. Partitions that it still leads: {}.",
            millis(stop.age as f64 * writes.interval_ms),
            rate(stop.rate.into()),
            list_partitions(&partitions),
        ));
        evidence.push(format!(
            "The other brokers still receive records of {topic} at {}, including those of {}.",
            rate((*remaining_rate).into()),
            clients.join(", "),
        ));
    }

    let topics = losses.iter().map(|loss| Subject::Topic(loss.writes.topic.clone()));
    Finding::new("stopped_writes", Severity::Warning, Subject::Broker(node.0), summary, evidence, REMEDY)
        .involving(topics)
}

#[cfg(test)]
mod tests {
    use super::*;

    const STEADY: &str = "3333333333333";
    const STOPPED: &str = "3333300000000";

    /// Returns the writes of one producer to brokers 1, 2 and so on. Each digit of a history is the rate of a
    /// sample, oldest first, and `.` is a sample with a single record.
    fn nodes(histories: &[&str]) -> Vec<(BrokerId, Vec<TopicWrites>)> {
        let node = |(id, history): (i32, &&str)| {
            let rate = |digit: char| digit.to_digit(10).map_or(0.2, |rate| rate as f32);
            let rates = Vec::from_iter(history.chars().rev().map(rate));
            let writer = WriterActivity {
                client: "shop".to_owned(),
                host: "10.0.0.7".to_owned(),
                has_written: rates.iter().map(|rate| *rate > 0.0).collect(),
                has_host_returned: false,
            };
            let topic = "orders".to_owned();
            let writes =
                TopicWrites { topic, partitions: vec![id], interval_ms: 5e3, rates, writers: vec![writer] };
            (BrokerId(id), vec![writes])
        };
        (1..).zip(histories).map(node).collect()
    }

    #[test]
    fn broker_whose_writes_stop_alone_is_named_with_its_client() {
        for stopped in [STOPPED, "33333.0000000"] {
            let findings = diagnose(&nodes(&[STEADY, STEADY, stopped]));

            let summaries = Vec::from_iter(findings.iter().map(|finding| &finding.summary));
            assert_eq!(summaries, ["Broker 3 no longer receives the writes of client shop at 10.0.0.7."]);
        }
        assert_eq!(diagnose(&nodes(&[STEADY, STOPPED, STOPPED])).len(), 2);
    }

    #[test]
    fn ordinary_traffic_is_no_finding() {
        let cases: [(&str, &[&str]); 11] = [
            ("the application stops", &[STOPPED, "3333330000000", STOPPED]),
            ("a short pause", &[STEADY, "3333330000000"]),
            ("the writes resume", &[STEADY, "33333000000003"]),
            ("a leader change or a restart ends the history", &[STEADY, "00000000"]),
            ("one partition", &[STOPPED]),
            ("light keys", &[STEADY, ".....00000000"]),
            ("keys that become rare", &[STEADY, "33333000.0000"]),
            ("bursts", &[STEADY, "9090900000000"]),
            ("a sticky producer moves on", &["0000033333333", STOPPED]),
            ("it moves on and slows down", &["0000011111111", STOPPED]),
            ("one of two sticky producers on a host moves on", &[STEADY, "0000033333333", STOPPED]),
        ];
        for (name, histories) in cases {
            assert_eq!(diagnose(&nodes(histories)), [], "{name}");
        }
    }

    #[test]
    fn producer_must_be_the_same_and_its_host_must_be_absent() {
        let changes: [fn(&mut WriterActivity); 3] = [
            |writer| writer.client = "billing".to_owned(),
            |writer| writer.host = "10.0.0.8".to_owned(),
            |writer| writer.has_host_returned = true,
        ];
        for change in changes {
            let mut nodes = nodes(&[STOPPED, STEADY]);
            change(&mut nodes[0].1[0].writers[0]);

            assert_eq!(diagnose(&nodes), []);
        }
    }
}
