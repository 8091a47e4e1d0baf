//! The findings about the protection of topics, and about topics that violate a policy.

use ottla_metadata::authorizer::{AclOperation, ResourceType};
use ottla_metadata::config::protection::{DELETE_PROTECTION, is_protected};
use ottla_metadata::image::{ConfigResource, ConfigResourceType};
use ottla_metadata::policy::{Policies, Topic};
use ottla_reports::format::counted;
use ottla_reports::report::{Finding, Severity, Subject};

use crate::Sources;
use crate::viewer::Viewer;

/// Maximum number of topics that one finding names.
const LISTED_MAX: usize = 10;

pub(crate) fn findings(sources: &Sources, viewer: &Viewer<'_>) -> Vec<Finding> {
    policy_violations(sources, viewer).into_iter().chain(ignored_protection(viewer)).collect()
}

/// Finds the topics that are older than a policy, or that a mirror or a restore has created.
fn policy_violations(sources: &Sources, viewer: &Viewer<'_>) -> Option<Finding> {
    let image = &viewer.image;
    let layers = sources.config_resolver.layers(image);
    if !Policies::are_set(&layers) {
        return None;
    }

    let policies = Policies::of(&layers);
    let mut checker = policies.checker();
    let mut evidence = Vec::new();
    let mut count = 0_usize;
    for topic in image.topics.iter().filter(|topic| sees_configs(viewer, &topic.name)) {
        let replica_counts = topic.partitions.values().map(|partition| partition.target_replica_count());
        let checked = checker.check_topic(Topic {
            name: &topic.name,
            partition_count: topic.partitions.len(),
            replication_factor: replica_counts.min().unwrap_or(usize::MAX),
            overrides: &image.configs.get_or_empty(&ConfigResource::topic(&topic.name)),
        });
        let Err(rule) = checked else { continue };

        count += 1;
        if evidence.len() < LISTED_MAX {
            evidence.push(rule);
        }
    }
    if count == 0 {
        return None;
    }

    Some(Finding::new(
        "policy_violated",
        Severity::Notice,
        Subject::Cluster,
        format!("The policies of the cluster do not hold for {}.", counted(count, "topic")),
        evidence,
        "Correct a config with `ottla topic alter TOPIC --set KEY=VALUE`, and the replication factor with that \
         command's --replication-factor. A name and a partition count cannot be corrected: add such a topic to \
         ottla.policy.exempt.pattern.",
    ))
}

/// Finds a broker that runs Apache Kafka, and has joined after a topic was protected.
fn ignored_protection(viewer: &Viewer<'_>) -> Option<Finding> {
    let broker = viewer.image.cluster.unfenced_brokers().find(|broker| !broker.is_ottla())?.id;

    let protected = viewer.image.configs.iter().filter(|(resource, configs)| {
        resource.kind == ConfigResourceType::Topic
            && is_protected(configs)
            && sees_configs(viewer, &resource.name)
    });
    let evidence: Vec<_> = protected
        .take(LISTED_MAX)
        .map(|(resource, _)| format!("The topic {} has {DELETE_PROTECTION}.", resource.name))
        .collect();
    if evidence.is_empty() {
        return None;
    }

    Some(Finding::new(
        "protection_ignored",
        Severity::Notice,
        Subject::Broker(broker.0),
        format!("Broker {broker} runs Apache Kafka, which accepts DeleteRecords for protected topics."),
        evidence,
        "Run Ottla on that broker. Until then, deny DELETE on these topics with an ACL.",
    ))
}

fn sees_configs(viewer: &Viewer<'_>, topic: &str) -> bool {
    viewer.is_allowed(AclOperation::DescribeConfigs, ResourceType::Topic, topic)
}
