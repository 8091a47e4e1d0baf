//! The limits of topics, which Metadata lacks and the decision to stop a broker needs.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Context;
use ottla_protocol::messages::describe_log_dirs_request::DescribeLogDirsRequest;
use ottla_reports::health::MIN_ISR;

use crate::migrate::survey::{Survey, Surveyor, TOPIC_RESOURCE, configs_request, resource};

/// The limits of all topics.
#[derive(Debug, Default)]
pub struct Limits {
    /// `min.insync.replicas` by topic. Its default can differ between brokers, so this is the highest value.
    pub min_isrs: BTreeMap<String, usize>,
    /// The topics whose partitions or configs are unknown. The user may not describe them, or they were just
    /// created or deleted.
    pub hidden_topics: BTreeSet<String>,
}

impl Limits {
    /// Reads the limits from every broker of `survey` that is up.
    ///
    /// Errors: one of them does not respond.
    pub async fn fetch(surveyor: &Surveyor, survey: &Survey) -> anyhow::Result<Self> {
        let mut limits = Self::default();
        let topics = survey.topics();
        let request =
            configs_request(topics.iter().map(|topic| resource(TOPIC_RESOURCE, topic, &[MIN_ISR])).collect());

        for broker in survey.nodes.values().filter(|node| node.is_broker && node.is_up()) {
            let context = || format!("broker {} has not described its topics", broker.id);
            for result in surveyor.send(broker, &request).await.with_context(context)?.results {
                if let Some(value) =
                    result.configs.first().and_then(|config| config.value.as_ref()?.parse().ok())
                {
                    let highest = limits.min_isrs.entry(result.resource_name).or_insert(value);
                    *highest = value.max(*highest);
                }
            }

            // Metadata omits the topics that the user may not describe, but the log directories list them.
            let dirs = surveyor.send(broker, &DescribeLogDirsRequest { topics: None }).await;
            let stored = dirs.with_context(context)?.results.into_iter().flat_map(|dir| dir.topics);
            let stored = stored.filter(|topic| !topic.partitions.is_empty()).map(|topic| topic.name);
            limits.hidden_topics.extend(stored.filter(|topic| !topics.contains(topic.as_str())));
        }

        let without_config = topics.into_iter().filter(|topic| !limits.min_isrs.contains_key(*topic));
        limits.hidden_topics.extend(without_config.map(str::to_owned).collect::<Vec<_>>());
        Ok(limits)
    }

    /// Returns `min.insync.replicas` of `topic`, or 1 for a hidden topic.
    pub fn min_isr(&self, topic: &str) -> usize {
        self.min_isrs.get(topic).copied().unwrap_or(1).max(1)
    }
}
