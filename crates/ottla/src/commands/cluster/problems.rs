//! The rules with which `ottla cluster` finds problems, without I/O. They use only Kafka's APIs, unlike those
//! of `ottla diagnose`.

use ottla_client::{Error, RequestError, TopicPartition};
use ottla_monitor::format::{ids, list_partitions, plural};
use ottla_monitor::health::MIN_ISR;
use ottla_protocol::error::ErrorCode;

use super::features::level_of;
use super::status::{Snapshot, loads};
use super::{elections, voters};
use crate::commands::broker::optional_bytes;
use crate::commands::broker::status::{BrokerState, BrokerStatus};

/// A topic that brokers create with a replication factor from their configs.
struct ImplicitTopic {
    /// The name, or `None` for the topics that clients create without a factor.
    name: Option<&'static str>,
    /// The feature that fails without the topic.
    users: &'static str,
    /// The feature without which the topic is never created.
    feature: Option<&'static str>,
    factor_key: &'static str,
    min_isr_key: &'static str,
}

const IMPLICIT_TOPICS: [ImplicitTopic; 4] = [
    ImplicitTopic {
        name: Some("__consumer_offsets"),
        users: "groups",
        feature: None,
        factor_key: "offsets.topic.replication.factor",
        min_isr_key: MIN_ISR,
    },
    ImplicitTopic {
        name: Some("__transaction_state"),
        users: "transactions",
        feature: None,
        factor_key: "transaction.state.log.replication.factor",
        min_isr_key: "transaction.state.log.min.isr",
    },
    ImplicitTopic {
        name: Some("__share_group_state"),
        users: "share groups",
        feature: Some("share.version"),
        factor_key: "share.coordinator.state.topic.replication.factor",
        min_isr_key: "share.coordinator.state.topic.min.isr",
    },
    ImplicitTopic {
        name: None,
        users: "their clients",
        feature: None,
        factor_key: "default.replication.factor",
        min_isr_key: MIN_ISR,
    },
];

/// A state that needs the attention of an operator.
pub struct Problem {
    /// A stable identifier for scripts.
    pub kind: &'static str,
    /// `true` if the state may be intended, and so does not change the exit code.
    pub is_warning: bool,
    /// The state and its consequence.
    pub summary: String,
    /// The next step, as full sentences.
    pub remedy: String,
}

impl Problem {
    fn new(kind: &'static str, summary: String, remedy: impl Into<String>) -> Self {
        Self { kind, is_warning: false, summary, remedy: remedy.into() }
    }

    fn warning_if(self, is_warning: bool) -> Self {
        Self { is_warning, ..self }
    }

    /// Returns `problem` or `warning`.
    pub fn severity(&self) -> &'static str {
        if self.is_warning { "warning" } else { "problem" }
    }
}

/// Returns the problems of a cluster, followed by its warnings.
pub fn find(cluster: &Snapshot) -> Vec<Problem> {
    let open = cluster.brokers.iter().filter(|broker| broker.state() == BrokerState::Up).count();
    let mut problems = Vec::from_iter(of_quorum(cluster));
    problems.extend(of_brokers(cluster, open));
    problems.extend(cluster.brokers.iter().flat_map(of_log_dirs));
    problems.extend(of_availability(cluster));
    problems.extend(of_redundancy(cluster, open));
    for topic in &IMPLICIT_TOPICS {
        // Any broker may create the topic, with its own configs.
        problems.extend(
            cluster.brokers.iter().find_map(|broker| of_implicit_topic(cluster, broker, topic, open)),
        );
    }
    problems.sort_by_key(|problem| problem.is_warning);
    problems
}

fn of_quorum(cluster: &Snapshot) -> Option<Problem> {
    let quorum = match &cluster.quorum {
        Ok(quorum) => quorum,
        // Kafka with ZooKeeper has no quorum.
        Err(Error::Request(RequestError::UnsupportedVersion { .. })) => return None,
        Err(error @ Error::TimedOut { .. }) => {
            let remedy = "Start the stopped controllers. If a majority runs, check the network between them.";
            return Some(Problem::new(
                "no_controller",
                format!("there is no active controller: {error}"),
                remedy,
            ));
        }
        Err(error) => {
            let is_denied = error.code() == Some(ErrorCode::CLUSTER_AUTHORIZATION_FAILED);
            let remedy = match is_denied {
                true => {
                    "For a complete check, use a principal with Describe and DescribeConfigs on the cluster."
                }
                false => "Check the logs of the controllers.",
            };
            let summary = format!("the quorum was not checked: {error}");
            return Some(Problem::new("quorum_unknown", summary, remedy).warning_if(is_denied));
        }
    };
    let tolerance = voters::fault_tolerance(quorum);
    for (label, affected) in [("away", voters::unavailable(quorum)), ("lagging", voters::lagging(quorum))] {
        if !affected.is_empty() {
            let (noun, verb) = if affected.len() == 1 { ("voter", "is") } else { ("voters", "are") };
            let summary = format!("{noun} {} {verb} {label}; {tolerance}", ids(&affected));
            return Some(Problem::new("unhealthy_voters", summary, voters::REMEDY));
        }
    }
    let is_small = quorum.voters.len() < voters::TARGET_VOTER_COUNT && cluster.brokers.len() > 1;
    is_small.then(|| Problem::new("small_quorum", tolerance, "Use three voters.").warning_if(true))
}

fn of_brokers(cluster: &Snapshot, open: usize) -> Vec<Problem> {
    let loads = loads(&cluster.topics);
    let mut problems = Vec::new();
    let mut down: Vec<_> =
        loads.keys().copied().filter(|id| cluster.brokers.iter().all(|it| it.id != *id)).collect();
    for broker in &cluster.brokers {
        let id = broker.id;
        match (broker.state(), &broker.error) {
            (BrokerState::Fenced, _) => down.push(id),
            (BrokerState::Unreachable, Some(error)) => problems.push(Problem::new(
                "unreachable_broker",
                format!("broker {id} does not respond: {error}"),
                format!(
                    "Start it, or correct its advertised.listeners if clients cannot reach {}.",
                    broker.address
                ),
            )),
            (BrokerState::Cordoned, _) => {
                let summary = format!("broker {id} is cordoned, and gets no new replicas");
                let remedy = format!(
                    "Run `ottla cluster uncordon {id}`, or drain it, stop it and run `ottla cluster remove \
                     {id}`."
                );
                problems.push(Problem::new("cordoned_broker", summary, remedy).warning_if(open > 0));
            }
            _ => {}
        }
    }
    problems.extend(down.into_iter().map(|id| {
        let drain =
            if loads.contains_key(&id) { format!("`ottla cluster drain {id}` and ") } else { String::new() };
        let remedy = format!("Start it. If it is gone for good, run {drain}`ottla cluster remove {id}`.");
        Problem::new("fenced_broker", format!("broker {id} is down"), remedy)
    }));
    problems
}

fn of_log_dirs(broker: &BrokerStatus) -> impl Iterator<Item = Problem> {
    broker.dirs.iter().flatten().filter_map(|dir| {
        let name = format!("log directory {} of broker {}", dir.path, broker.id);
        if dir.error.is_some() {
            let remedy = "Repair or replace the disk, and restart the broker.";
            return Some(Problem::new("offline_log_dir", format!("{name} is offline"), remedy));
        }
        // Ottla rejects writes within its reserve, which is at most 5% of the disk. Kafka has none.
        let reserve = broker.value::<i64>("ottla.disk.reserve.bytes").unwrap_or(0).min(dir.total_bytes? / 20);
        (dir.usable_bytes? <= reserve).then(|| {
            let summary = format!("{name} is full: {} are free", optional_bytes(dir.usable_bytes));
            Problem::new("full_log_dir", summary, "Enlarge the disk, or run `ottla topic delete-records`.")
        })
    })
}

fn of_availability(cluster: &Snapshot) -> impl Iterator<Item = Problem> {
    let below_min_isr = cluster.select(|topic, partition, replicas| {
        partition.leader.is_some() && partition.isr.len() < min_isr(cluster, &topic.name).min(replicas.len())
    });
    let electable = elections::not_preferred(&cluster.topics).filter(elections::can_elect_preferred);
    let electable: Vec<_> = electable.map(|step| step.partition).collect();
    let catch_up =
        "Start the brokers that are down. If a running broker does not catch up, run `ottla diagnose`.";
    let problems = [
        about(
            "offline",
            "partitions without a leader",
            &cluster.offline(),
            "Start their brokers. If those are lost, see `ottla cluster elect-leaders --unclean --dry-run`.",
        ),
        about("below_min_isr", "partitions that reject writes with acks=all", &below_min_isr, catch_up),
        about(
            "under_replicated",
            "partitions with replicas out of sync",
            &cluster.under_replicated(),
            catch_up,
        ),
        about(
            "not_preferred",
            "partitions led by another replica",
            &electable,
            "Run `ottla cluster elect-leaders`.",
        )
        .map(|problem| problem.warning_if(true)),
    ];
    problems.into_iter().flatten()
}

/// Finds partitions with too few replicas. For other than internal topics, that may be intended.
fn of_redundancy(cluster: &Snapshot, open: usize) -> Vec<Problem> {
    let mut problems = Vec::new();
    for (is_internal, subject) in [(true, "partitions of internal topics"), (false, "partitions")] {
        let select = |applies: &dyn Fn(usize, usize) -> bool| {
            cluster.select(|topic, _, replicas| {
                topic.is_internal == is_internal && applies(replicas.len(), min_isr(cluster, &topic.name))
            })
        };
        let mut add = |kind, text: &str, partitions: Vec<TopicPartition>, remedy: &dyn Fn(&str) -> String| {
            let Some(first) = partitions.first() else { return };
            let found = about(kind, &format!("{subject} {text}"), &partitions, &remedy(&first.topic));
            problems.extend(found.map(|problem| problem.warning_if(!is_internal)));
        };
        let factor = open.min(3);
        add(
            "single_replica",
            "with only one replica",
            select(&|replicas, _| replicas == 1 && open > 1),
            &|topic| {
                format!(
                    "One lost disk loses them. Run `ottla topic alter {topic} --replication-factor \
                     {factor}`, or for all topics `ottla cluster rebalance --replicas {factor}`."
                )
            },
        );
        let text = format!("with fewer replicas than {MIN_ISR}");
        add("min_isr_above_replicas", &text, select(&|replicas, min_isr| replicas < min_isr), &|topic| {
            format!(
                "Their records have fewer copies than required. Run `ottla topic alter {topic}` with \
                 --replication-factor {}, or with a lower --set {MIN_ISR}=N.",
                min_isr(cluster, topic)
            )
        });
    }
    let no_spare = cluster
        .select(|topic, _, replicas| replicas.len() > 1 && replicas.len() == min_isr(cluster, &topic.name));
    let remedy =
        format!("Use one replica more than {MIN_ISR}: `ottla topic alter TOPIC --replication-factor N`.");
    let found =
        about("no_spare_replica", "partitions that reject writes if one broker stops", &no_spare, &remedy);
    problems.extend(found.map(|problem| problem.warning_if(true)));
    problems
}

/// Finds configs with which `broker` cannot create `topic`, or would create it with too few replicas.
fn of_implicit_topic(
    cluster: &Snapshot,
    broker: &BrokerStatus,
    topic: &ImplicitTopic,
    open: usize,
) -> Option<Problem> {
    let ImplicitTopic { name, users, feature, factor_key, min_isr_key } = *topic;
    let is_disabled = cluster.features.as_ref().zip(feature).is_some_and(|(all, it)| level_of(all, it) == 0);
    if is_disabled || cluster.topics.iter().any(|topic| Some(&*topic.name) == name) {
        return None;
    }
    let automatic = broker.automatic_factor(factor_key, &cluster.brokers);
    let factor = automatic.or_else(|| broker.value(factor_key))?;
    let (subject, min_isr) = (name.unwrap_or("new topics"), broker.value(min_isr_key).unwrap_or(1));
    let restart = "in the configuration of the brokers, and restart them";
    if automatic.is_none() && factor > open {
        let summary = format!(
            "{subject} cannot be created, so {users} fail: {factor_key} is {factor}, and only {} can hold a \
             replica",
            plural(open, "broker")
        );
        let remedy = format!("Start more brokers, or set {factor_key}={} {restart}.", open.max(1));
        return Some(Problem::new("cannot_create_topic", summary, remedy));
    }
    let replicas = plural(factor, "replica");
    let problem = if min_isr > factor {
        let summary = format!("{subject} would have {replicas}, fewer than {min_isr_key}={min_isr}");
        let remedy = match min_isr_key {
            MIN_ISR => {
                format!("Use more replicas, or run `ottla broker alter --all --set {MIN_ISR}={factor}`.")
            }
            _ => format!("Use more replicas, or set {min_isr_key}={factor} {restart}."),
        };
        Problem::new("min_isr_above_replicas", summary, remedy)
    } else if factor == 1 && open > 1 && automatic.is_none() {
        let summary = format!("{subject} would have only one replica");
        Problem::new("single_replica", summary, format!("Set {factor_key}={} {restart}.", open.min(3)))
    } else {
        return None;
    };
    Some(problem.warning_if(name.is_none()))
}

fn min_isr(cluster: &Snapshot, topic: &str) -> usize {
    cluster.min_isrs.get(topic).copied().unwrap_or(1)
}

/// Returns a problem that lists `partitions`, unless there are none.
fn about(kind: &'static str, label: &str, partitions: &[TopicPartition], remedy: &str) -> Option<Problem> {
    let names: Vec<String> = partitions.iter().map(ToString::to_string).collect();
    (!names.is_empty()).then(|| Problem::new(kind, format!("{label}: {}", list_partitions(&names)), remedy))
}
