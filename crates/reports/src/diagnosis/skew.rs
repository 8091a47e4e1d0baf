//! The rule for a partition that receives far more records than the others of its topic.
//!
//! The partitions of a topic are on several nodes, so this rule runs in the console. It first collects the
//! topics with each node's busiest partitions, and then every node's load of those topics.

use std::collections::BTreeMap;

use ottla_protocol::collect::CollectTree;

use crate::cluster::Cluster;
use crate::format::{percent, plural, rate};
use crate::report::{Finding, Severity, Subject, TopicLoad, TopicLoadQuery};

/// Minimum records per second of a skewed partition. Below that, skew is chance and does no harm.
const RATE_MIN: f64 = 100.0;
/// Minimum ratio of its rate to the mean rate of the other partitions.
const RATIO_MIN: f64 = 5.0;
/// Maximum number of findings.
const FINDINGS_MAX: usize = 10;

/// Returns the findings for the most skewed topics. There are none while a node is unavailable, which the
/// caller's own queries report.
pub(super) async fn findings(cluster: &Cluster) -> Vec<Finding> {
    let busiest = loads(cluster, Vec::new()).await.into_iter();
    let candidates = busiest.filter(|load| load.busiest_rate >= RATE_MIN && load.partition_count > 1);
    let topics = candidates.map(|load| load.topic).collect_set();
    if topics.is_empty() {
        return Vec::new();
    }

    skewed(loads(cluster, Vec::from_iter(topics)).await)
}

/// Returns the loads of all nodes, or none if a node is missing: a second query would wait for it again.
async fn loads(cluster: &Cluster, topics: Vec<String>) -> Vec<TopicLoad> {
    match cluster.query_all(&TopicLoadQuery { topics }).await {
        Ok(all) if all.unavailable.is_empty() => {
            all.results.into_iter().flat_map(|(_, loads)| loads).collect()
        }
        _ => Vec::new(),
    }
}

/// Returns the findings for the skewed topics, busiest first. Each of `shares` is one node's part of a topic.
fn skewed(shares: Vec<TopicLoad>) -> Vec<Finding> {
    // The counts and the rates of a topic are added up. Its other fields describe the busiest partition, so
    // they come from the node that has it.
    let mut topics = BTreeMap::<String, TopicLoad>::new();
    for share in shares {
        let sum = topics.entry(share.topic.clone()).or_default();
        let measured_count = sum.measured_count.saturating_add(share.measured_count);
        let total_rate = sum.total_rate + share.total_rate;
        if share.busiest_rate >= sum.busiest_rate {
            *sum = share;
        }
        sum.measured_count = measured_count;
        sum.total_rate = total_rate;
    }

    let mut topics = Vec::from_iter(topics.into_values());
    topics.sort_by(|a, b| b.busiest_rate.total_cmp(&a.busiest_rate));
    topics.iter().filter_map(finding).take(FINDINGS_MAX).collect()
}

/// Returns the finding for a topic whose busiest partition is far above the mean of the others.
fn finding(load: &TopicLoad) -> Option<Finding> {
    let TopicLoad { topic, busiest_partition, busiest_mean_rate, .. } = load;

    // An unmeasured partition would lower the mean of the others.
    if load.partition_count <= 1 || load.measured_count != load.partition_count {
        return None;
    }

    // The rates are measured in two windows. `busiest_mean_rate` is the mean of both, like the rates in
    // `total_rate`. `busiest_rate` is the lower of the two, so a burst in one window causes no finding.
    let other_count = load.partition_count - 1;
    let other_rate = (load.total_rate - busiest_mean_rate).max(0.0) / other_count as f64;
    let is_skewed = load.busiest_rate >= RATE_MIN.max(RATIO_MIN * other_rate);
    if !is_skewed {
        return None;
    }

    Some(Finding {
        kind: "skewed_partition".to_owned(),
        severity: Severity::Warning,
        subject: Subject::Topic(topic.clone()),
        summary: format!(
            "Partition {busiest_partition} receives {} of the records of {topic}.",
            percent(busiest_mean_rate / load.total_rate)
        ),
        evidence: vec![
            format!("{topic}-{busiest_partition} receives records at {}.", rate(*busiest_mean_rate)),
            format!("The mean of {} is {}.", plural(other_count, "other partition"), rate(other_rate)),
        ],
        remedy: format!(
            "One broker and one consumer carry this load, and more partitions will not spread it. Look for a \
             frequent key with `ottla topic keys {topic} --partition {busiest_partition}`, and \
             choose a key with more distinct values, or none if the order does not matter."
        ),
        record: None,
        related: Vec::new(),
        effects: Vec::new(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the summaries for a topic of `partition_count` partitions, of which each node leads one.
    fn check(partition_count: usize, rates: &[f64]) -> Vec<String> {
        let share = |(busiest_partition, &rate): (i32, &f64)| TopicLoad {
            topic: "t".to_owned(),
            partition_count,
            measured_count: 1,
            total_rate: rate,
            busiest_partition,
            busiest_rate: rate,
            busiest_mean_rate: rate,
        };
        skewed((0..).zip(rates).map(share).collect()).into_iter().map(|it| it.summary).collect()
    }

    #[test]
    fn busy_partition_is_skewed_only_if_all_others_are_known_to_be_much_slower() {
        let summaries = check(3, &[50.0, 900.0, 50.0]);
        assert!(summaries.len() == 1 && summaries[0].starts_with("Partition 1 receives 90"), "{summaries:?}");
        assert!(check(3, &[300.0, 900.0, 300.0]).is_empty());
        assert!(check(3, &[0.0, 90.0, 0.0]).is_empty(), "little traffic");
        assert!(check(3, &[50.0, 900.0]).is_empty(), "a node is missing");
        assert!(check(1, &[900.0]).is_empty());
    }
}
