//! The rules about the configs and the feature levels of a running cluster, without I/O.

use std::collections::BTreeMap;

use ottla_config::problem::Problem;
use ottla_metadata::config::{ConfigType, StaticConfig, Status, broker_def};
use ottla_migration::review;
use ottla_operations::migrate::program::{Program, Release};
use ottla_operations::migrate::survey::Survey;
use ottla_protocol::collect::CollectTree;
use ottla_protocol::types::BrokerId;
use ottla_server::preflight::{self, ReportedValues};

use super::abbreviated;
use super::inventory::{Inventory, NodeConfigs};

/// The prefixes of the keys that have no effect while a feature is at level 0.
const FEATURE_PREFIXES: [(&str, &str); 4] = [
    ("group.consumer.", "group.version"),
    ("group.share.", "share.version"),
    ("group.streams.", "streams.version"),
    ("share.", "share.version"),
];

/// The parts of the cluster that were checked at their source, which shows more than DescribeConfigs.
#[derive(Clone, Copy, Default)]
pub struct Known<'a> {
    /// The local node and its file. The node may still run with an older version of the file.
    pub file: Option<(BrokerId, &'a StaticConfig)>,
    /// Whether the import has checked the dynamic configs and the topic configs.
    pub has_znodes: bool,
}

/// Returns every setting and feature level that Ottla would reject or ignore. A problem that several nodes or
/// topics have is returned once.
pub fn problems(survey: &Survey, inventory: &Inventory, known: Known<'_>) -> Vec<Problem> {
    let mut of_nodes: BTreeMap<Problem, Vec<BrokerId>> = BTreeMap::new();
    for (&id, configs) in &inventory.nodes {
        // A node that runs Ottla has passed these checks.
        let program = survey.nodes.get(&id).and_then(|node| node.program.as_ref());
        if program.is_some_and(Program::is_ottla) {
            continue;
        }

        let mut found = node_problems(id, configs, survey, known);
        if let Some(Program::Kafka(release)) = program {
            found.extend(release_problems(*release, configs, survey.is_zookeeper_mode));
        }
        for problem in found {
            of_nodes.entry(problem).or_default().push(id);
        }
    }

    let mut of_topics: BTreeMap<Problem, Vec<&str>> = BTreeMap::new();
    let has_remote_storage =
        inventory.nodes.iter().all(|(&id, configs)| can_serve_tiered_topics(&file_of(id, configs, known)));
    // The import has checked the topic configs already, if it could read the znodes.
    let unchecked_topics = if known.has_znodes { &BTreeMap::new() } else { &inventory.topics };
    for (name, configs) in unchecked_topics {
        let review = |(key, value): (&String, &String)| {
            if review::is_tiering(key, value) && !has_remote_storage {
                return Some(Problem::blocker(key, review::NO_REMOTE_STORAGE));
            }
            review::topic_config(key, value, survey.is_zookeeper_mode)
        };
        for problem in configs.overrides.iter().filter_map(review) {
            of_topics.entry(problem).or_default().push(name);
        }
    }

    let mut problems = if survey.is_zookeeper_mode { Vec::new() } else { review::features(&survey.features) };
    problems.extend(of_nodes.into_iter().map(|(problem, ids)| located(problem, "node", &ids)));
    problems.extend(of_topics.into_iter().map(|(problem, names)| located(problem, "topic", &names)));
    if !inventory.network_acls.is_empty() {
        let reason = "a host with a slash matches no client before Kafka 4.4, but would match a whole \
                      network in Ottla. Remove the ACLs of";
        problems.push(Problem::blocker("ACLs", format!("{reason} {}", abbreviated(&inventory.network_acls))));
    }
    problems
}

/// Returns the problems that follow from the `release` of Kafka that a node runs.
fn release_problems(
    release: Option<Release>,
    configs: &NodeConfigs,
    is_zookeeper_mode: bool,
) -> Vec<Problem> {
    const PROTOCOLS: &str = "group.coordinator.rebalance.protocols";
    let is_before = |other| release.is_some_and(|release| release < other);
    let mut problems = Vec::new();

    if is_zookeeper_mode {
        if release.is_none() {
            problems.push(Problem::blocker("Kafka", "the release is older than 2.4: upgrade Kafka first"));
        }
        return problems;
    }

    if is_before(Release(3, 9)) {
        problems.push(Problem::warning(
            "Kafka",
            "a roll from a release before 3.9 is untested: upgrade Kafka first",
        ));
    }
    if is_before(Release(4, 0))
        && configs.value(PROTOCOLS).is_some_and(|protocols| protocols.to_lowercase().contains("consumer"))
    {
        let reason = "the preview of the consumer protocol is enabled, but Ottla serves that protocol only \
                      from group.version 1: move its clients to group.protocol=classic, and remove the key";
        problems.push(Problem::blocker(PROTOCOLS, reason));
    }
    problems
}

/// Returns the configuration file with which node `id` would start.
fn file_of(id: BrokerId, configs: &NodeConfigs, known: Known<'_>) -> ReportedValues {
    match known.file.filter(|(local, _)| *local == id) {
        Some((_, file)) => file.iter().map(|(key, value)| (key.into(), Some(value.into()))).collect_map(),
        None => configs.file.clone(),
    }
}

/// Returns `true` if a node has remote storage or needs none. The review of its file reports a plug-in that
/// Ottla cannot replace.
fn can_serve_tiered_topics(file: &ReportedValues) -> bool {
    let value = |key: &str| file.get(key).and_then(Option::as_deref).map(str::trim);
    file.contains_key("ottla.remote.storage.url")
        || value("remote.log.storage.system.enable").is_some_and(|text| text.eq_ignore_ascii_case("true"))
        || value("process.roles") == Some("controller")
}

fn node_problems(id: BrokerId, configs: &NodeConfigs, survey: &Survey, known: Known<'_>) -> Vec<Problem> {
    let is_zookeeper_mode = survey.is_zookeeper_mode;
    let file = file_of(id, configs, known);

    // The local node's file was checked at its source, with its hidden values.
    let is_local = known.file.is_some_and(|(local, _)| local == id);
    let mut problems = if is_local { Vec::new() } else { preflight::review_file(&file) };

    if !known.has_znodes {
        for (values, is_per_broker) in [(&configs.cluster_default, false), (&configs.per_broker, true)] {
            problems.extend(preflight::review_dynamic(&file, values, is_per_broker, is_zookeeper_mode));
        }
    }
    if !is_zookeeper_mode {
        problems.extend(preflight::missing_at_start(&file, configs.per_broker.keys().map(String::as_str)));
    }

    // Only a KRaft node can get other defaults, because a configuration with ZooKeeper keeps those of Kafka
    // 3.9.
    if !is_zookeeper_mode {
        let unset =
            configs.defaults.iter().filter(|(key, _)| !file.contains_key(*key) && is_in_use(key, survey));
        problems.extend(unset.filter_map(|(key, value)| changed_default(key, value)));
    }

    problems.sort();
    problems.dedup();
    problems
}

/// Returns `false` if `key` belongs to a feature that is disabled.
fn is_in_use(key: &str, survey: &Survey) -> bool {
    let feature = FEATURE_PREFIXES.iter().find(|(prefix, _)| key.starts_with(prefix));
    feature.is_none_or(|(_, name)| survey.features.get(*name).is_some_and(|level| *level > 0))
}

/// Returns a warning if Ottla has another default than the node's `value` for a number or a switch.
fn changed_default(key: &str, value: &str) -> Option<Problem> {
    let def = broker_def(key).filter(|def| def.status == Status::Implemented)?;
    let is_scalar = matches!(def.value_type, ConfigType::Boolean | ConfigType::Int | ConfigType::Long);
    let default = def.default_text().filter(|default| is_scalar && def.parse(default) != def.parse(value))?;
    let reason = format!("the default changes from {value} to {default}: set the key to keep its value");
    Some(Problem::warning(key, reason))
}

fn located(problem: Problem, noun: &str, places: &[impl std::fmt::Display]) -> Problem {
    let plural = if places.len() == 1 { "" } else { "s" };
    Problem { subject: format!("{} ({noun}{plural} {})", problem.subject, abbreviated(places)), ..problem }
}

#[cfg(test)]
mod tests {
    use ottla_operations::migrate::survey::example::{cluster, node};

    use super::super::inventory::TopicConfigs;
    use super::*;

    fn values(text: &str) -> ReportedValues {
        let pairs = text.split_whitespace().map(|item| item.split_once('=').unwrap());
        pairs.map(|(key, value)| (key.to_owned(), (value != "hidden").then(|| value.to_owned()))).collect()
    }

    fn inventory(nodes: &[NodeConfigs]) -> Inventory {
        Inventory { nodes: (1..).map(BrokerId).zip(nodes.iter().cloned()).collect(), ..Inventory::default() }
    }

    fn subjects(survey: &Survey, inventory: &Inventory, known: Known<'_>) -> Vec<String> {
        let found = problems(survey, inventory, known).into_iter();
        found.map(|it| format!("{} {}", if it.is_blocker() { "!" } else { "?" }, it.subject)).collect()
    }

    #[test]
    fn all_layers_of_all_kafka_nodes_are_reported_once() {
        let node = NodeConfigs {
            file: values("create.topic.policy.class.name=a.Policy num.io.threads=4 confluent.license=hidden"),
            cluster_default: values("metric.reporters=a.Reporter"),
            ..NodeConfigs::default()
        };
        let other = NodeConfigs { per_broker: values("principal.builder.class=a.Builder"), ..node.clone() };
        assert_eq!(
            subjects(&cluster("kko"), &inventory(&[node, other.clone(), other]), Known::default()),
            [
                "! create.topic.policy.class.name (nodes 1, 2)",
                "! principal.builder.class (node 2)",
                "? confluent.license (nodes 1, 2)",
                "? metric.reporters (nodes 1, 2)",
            ]
        );
    }

    #[test]
    fn local_file_replaces_the_one_with_which_the_node_runs() {
        let node = NodeConfigs {
            file: values("authorizer.class.name=a.Authorizer"),
            defaults: [("log.message.timestamp.after.max.ms".into(), i64::MAX.to_string())].into(),
            ..NodeConfigs::default()
        };
        let file = StaticConfig::from_iter([("log.message.timestamp.after.max.ms", "5")]);
        let known = Known { file: Some((BrokerId(1), &file)), has_znodes: false };
        assert_eq!(
            subjects(&cluster("kk"), &inventory(&[node.clone(), node]), known),
            ["! authorizer.class.name (node 2)", "? log.message.timestamp.after.max.ms (node 2)"]
        );
    }

    #[test]
    fn changed_default_of_a_disabled_feature_is_not_reported() {
        let key = "group.share.partition.max.record.locks";
        let node = NodeConfigs { defaults: [(key.into(), "200".into())].into(), ..NodeConfigs::default() };
        let mut survey = cluster("k");
        let inventory = inventory(&[node]);
        assert!(subjects(&survey, &inventory, Known::default()).is_empty());
        survey.features.insert("share.version".into(), 1);
        assert!(subjects(&survey, &inventory, Known::default()).contains(&format!("? {key} (node 1)")));
    }

    #[test]
    fn old_release_and_its_preview_of_the_consumer_protocol_are_reported() {
        let file = values("group.coordinator.rebalance.protocols=classic,consumer");
        let configs = NodeConfigs { file, ..NodeConfigs::default() };
        for (release, is_zookeeper_mode, expected) in [
            (None, true, &["! Kafka (node 1)"][..]),
            (Some(Release(2, 4)), true, &[]),
            (
                Some(Release(3, 8)),
                false,
                &["! group.coordinator.rebalance.protocols (node 1)", "? Kafka (node 1)"],
            ),
            (Some(Release(4, 0)), false, &[]),
            (None, false, &[]),
        ] {
            let mut survey = Survey { is_zookeeper_mode, ..cluster("k") };
            node(&mut survey, 1).program = Some(Program::Kafka(release));
            let inventory = inventory(std::slice::from_ref(&configs));
            assert_eq!(subjects(&survey, &inventory, Known::default()), expected, "{release:?}");
        }
    }

    #[test]
    fn tiered_topic_without_remote_storage_and_unknown_feature_are_blockers() {
        let mut survey = cluster("k");
        let mut inventory = inventory(&[NodeConfigs::default()]);
        survey.features.insert("confluent.metadata.version".into(), 120);
        for (name, value) in [("cold", "true"), ("local", "false")] {
            let overrides = [("remote.storage.enable".to_owned(), value.to_owned())].into();
            inventory.topics.insert(name.into(), TopicConfigs { overrides, min_isr: 1 });
        }
        assert_eq!(
            subjects(&survey, &inventory, Known::default()),
            ["! confluent.metadata.version", "! remote.storage.enable (topic cold)"]
        );
        let file = StaticConfig::from_iter([("ottla.remote.storage.url", "s3://bucket")]);
        let known = Known { file: Some((BrokerId(1), &file)), has_znodes: false };
        assert_eq!(subjects(&survey, &inventory, known), ["! confluent.metadata.version"]);
    }
}
