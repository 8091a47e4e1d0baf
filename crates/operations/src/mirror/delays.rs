//! The delay topics among the copies of a mirror (docs/design/copies.md#mirrored-queues).

use anyhow::{Context, ensure};
use ottla_client::ApiError;
use ottla_metadata::config::queues::DELAY_TARGET;
use ottla_metadata::image::ConfigResourceType;
use ottla_protocol::messages::describe_configs_request::{DescribeConfigsRequest, DescribeConfigsResource};
use ottla_reports::format::list_partitions;
use ottla_reports::mirrors::{Mirror, Status};

use super::{Control, TOPICS_MAX, select};

impl Control<'_> {
    /// Checks that `pattern` selects each delay topic of `mirror` together with its target. Otherwise both
    /// clusters would release the delay topic's pending records.
    ///
    /// Errors: it selects only one of them, or their configs cannot be read.
    pub async fn check_links(&self, mirror: &Mirror, pattern: Option<&str>) -> anyhow::Result<()> {
        let selected = select(mirror, pattern)?;
        if selected.len() == mirror.topics.len() {
            return Ok(());
        }

        let is_selected = |name: &str| selected.iter().any(|topic| topic.name == name);
        let is_copy = |name: &str| {
            mirror.topics.iter().any(|topic| topic.name == name && topic.status != Status::Stopping)
        };
        for (topic, target) in self.delay_links(mirror).await? {
            ensure!(
                is_selected(&topic) == is_selected(&target) || !is_copy(&topic) || !is_copy(&target),
                "the delay topic {topic} and its target {target} must be promoted together: select both with --topic"
            );
        }
        Ok(())
    }

    /// Describes the releases that a forced promotion of the topics that match `pattern` may repeat.
    pub async fn repeated_releases(&self, mirror: &Mirror, pattern: Option<&str>) -> Option<String> {
        let selected = select(mirror, pattern).ok()?;
        let links = match self.delay_links(mirror).await {
            Ok(links) => links,
            Err(error) => {
                return Some(format!("it is unknown whether delayed records are repeated: {error:#}"));
            }
        };

        let mut names: Vec<_> = links.into_iter().map(|(name, _)| name).collect();
        names.retain(|name| selected.iter().any(|topic| topic.name == *name));
        if names.is_empty() {
            return None;
        }

        let text = "delay topics repeat the source's releases that the copy of their target lacks";
        Some(format!("{text}: {}", list_partitions(&names)))
    }

    /// Returns each delay topic of `mirror` with its target.
    pub(super) async fn delay_links(&self, mirror: &Mirror) -> anyhow::Result<Vec<(String, String)>> {
        let mut links = Vec::new();
        for topics in mirror.topics.chunks(TOPICS_MAX) {
            let resources = topics.iter().map(|topic| DescribeConfigsResource {
                resource_type: ConfigResourceType::Topic.id(),
                resource_name: topic.name.clone(),
                configuration_keys: Some(vec![DELAY_TARGET.to_owned()]),
            });
            let request = DescribeConfigsRequest { resources: resources.collect(), ..Default::default() };

            for result in self.cluster.client().send_to_any(&request).await?.results {
                let topic = result.resource_name;
                ApiError::check(result.error_code, result.error_message)
                    .with_context(|| format!("cannot describe the configs of {topic}"))?;
                let target = result.configs.into_iter().find_map(|config| config.value);
                links.extend(target.filter(|target| !target.is_empty()).map(|target| (topic, target)));
            }
        }
        Ok(links)
    }
}
