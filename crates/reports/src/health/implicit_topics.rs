//! The rules for topics that do not exist yet, and that the brokers' configs would create badly or not at
//! all.

use super::{Broker, MIN_ISR, Snapshot};
use crate::format::plural;
use crate::report::{Finding, Severity, Subject};

const FACTOR_MAX: &str = "ottla.replication.factor.max";

/// The broker configs that the rules read.
pub const CONFIG_KEYS: [&str; 8] = [
    FACTOR_MAX,
    MIN_ISR,
    IMPLICIT_TOPICS[0].factor_key,
    IMPLICIT_TOPICS[1].factor_key,
    IMPLICIT_TOPICS[1].min_isr_key,
    IMPLICIT_TOPICS[2].factor_key,
    IMPLICIT_TOPICS[2].min_isr_key,
    IMPLICIT_TOPICS[3].factor_key,
];

/// A topic that brokers create with a replication factor from their configs.
struct ImplicitTopic {
    /// The name, or `None` for the topics that clients create without a factor.
    name: Option<&'static str>,
    /// The feature that fails without the topic.
    users: &'static str,
    /// `true` if the topic is never created without share groups.
    needs_share_groups: bool,
    factor_key: &'static str,
    min_isr_key: &'static str,
}

const IMPLICIT_TOPICS: [ImplicitTopic; 4] = [
    ImplicitTopic {
        name: Some("__consumer_offsets"),
        users: "groups",
        needs_share_groups: false,
        factor_key: "offsets.topic.replication.factor",
        min_isr_key: MIN_ISR,
    },
    ImplicitTopic {
        name: Some("__transaction_state"),
        users: "transactions",
        needs_share_groups: false,
        factor_key: "transaction.state.log.replication.factor",
        min_isr_key: "transaction.state.log.min.isr",
    },
    ImplicitTopic {
        name: Some("__share_group_state"),
        users: "share groups",
        needs_share_groups: true,
        factor_key: "share.coordinator.state.topic.replication.factor",
        min_isr_key: "share.coordinator.state.topic.min.isr",
    },
    ImplicitTopic {
        name: None,
        users: "their clients",
        needs_share_groups: false,
        factor_key: "default.replication.factor",
        min_isr_key: MIN_ISR,
    },
];

/// Returns at most one finding for each topic. Any broker may create it, with its own configs.
pub(super) fn findings(cluster: &Snapshot<'_>) -> Vec<Finding> {
    let missing = IMPLICIT_TOPICS.iter().filter(|topic| {
        (cluster.has_share_groups || !topic.needs_share_groups)
            && cluster.topics.iter().all(|existing| Some(existing.name) != topic.name)
    });
    missing
        .filter_map(|topic| cluster.brokers.values().find_map(|broker| of_broker(cluster, broker, topic)))
        .collect()
}

/// Returns the finding if `__consumer_offsets` cannot be created, which every consumer notices. The other
/// findings would reveal the brokers' configs.
pub(super) fn no_offsets_topic(cluster: &Snapshot<'_>) -> Option<Finding> {
    let offsets = &IMPLICIT_TOPICS[0];
    if cluster.topics.iter().any(|topic| Some(topic.name) == offsets.name) {
        return None;
    }

    let mut findings = cluster.brokers.values().filter_map(|broker| of_broker(cluster, broker, offsets));
    findings.find(|finding| finding.kind == "cannot_create_topic")
}

/// Finds configs with which `broker` cannot create `topic`, or would create it with too few replicas.
fn of_broker(cluster: &Snapshot<'_>, broker: &Broker, topic: &ImplicitTopic) -> Option<Finding> {
    const RESTART: &str = "in the configuration of the brokers, and restart them";
    let ImplicitTopic { name, users, factor_key, min_isr_key, .. } = *topic;
    let configured = broker.configs.get(factor_key)?;

    // A factor that the operator has not set adapts to the cluster: it is the number of uncordoned brokers,
    // up to `ottla.replication.factor.max`. So only a fixed factor, for which `factor_max` is `None`, can be
    // too high or needlessly low.
    let factor_max = broker.configs.get(FACTOR_MAX).filter(|max| max.value > 0 && configured.is_default);
    let uncordoned_count = cluster.brokers.values().filter(|other| !other.is_cordoned).count();
    let factor = factor_max.map_or(configured.value, |max| uncordoned_count.clamp(1, max.value));
    let min_isr = broker.configs.get(min_isr_key).map_or(1, |config| config.value);
    let open_count = cluster.open_broker_count();

    let subject = name.unwrap_or("New topics");
    let finding = |kind, severity, summary: String, evidence: String, remedy: String| {
        Some(Finding::new(kind, severity, Subject::Cluster, summary, vec![evidence], remedy))
    };
    let severity = if name.is_some() { Severity::Warning } else { Severity::Notice };

    if factor_max.is_none() && factor > open_count {
        finding(
            "cannot_create_topic",
            Severity::Warning,
            format!("{subject} cannot be created, so {users} fail."),
            format!(
                "`{factor_key}` is {factor}, and only {} can hold a replica.",
                plural(open_count, "broker")
            ),
            format!("Start more brokers, or set `{factor_key}={}` {RESTART}.", open_count.max(1)),
        )
    } else if min_isr > factor {
        finding(
            "min_isr_above_replicas",
            severity,
            format!("{subject} would have fewer replicas than {min_isr_key}."),
            format!("The replication factor is {factor}, and the minimum is {min_isr}."),
            match min_isr_key {
                MIN_ISR => {
                    format!("Use more replicas, or run `ottla broker alter --all --set {MIN_ISR}={factor}`.")
                }
                _ => format!("Use more replicas, or set `{min_isr_key}={factor}` {RESTART}."),
            },
        )
    } else if factor == 1 && open_count > 1 && factor_max.is_none() {
        finding(
            "single_replica",
            severity,
            format!("{subject} would have only one replica."),
            format!("`{factor_key}` is 1, although there are {}.", plural(open_count, "broker")),
            format!("Set `{factor_key}={}` {RESTART}.", open_count.min(3)),
        )
    } else {
        None
    }
}
