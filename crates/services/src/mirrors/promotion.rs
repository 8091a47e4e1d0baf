//! The end of promotions: a topic becomes writable once each of its partitions has stopped. That needs
//! neither the source nor the mirror's definition.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use anyhow::anyhow;
use ottla_metadata::config::mirrors::group_id;
use ottla_metadata::image::MetadataImage;
use ottla_mirror::promotion;
use ottla_mirror::state::{self, PartitionState};
use ottla_protocol::types::{PartitionId, TopicPartition};
use tokio::time::sleep;

use super::Node;

/// Time between two checks.
const INTERVAL: Duration = Duration::from_millis(100);
/// Maximum number of partitions in one request to the coordinator, and of topics that end together.
const PARTITIONS_MAX: usize = 2_000;
const TOPICS_MAX: usize = 500;

pub(super) async fn run(node: Rc<Node>) {
    let mut images = node.sources().images.clone();
    loop {
        let image = images.borrow_and_update().clone();
        let mut is_stopping = false;
        for name in image.configs.mirrors().into_iter().filter(|_| node.is_synchronizer()) {
            let ended = end_promotions(&node, &image, name).await;
            is_stopping |= ended
                .inspect_err(|error| tracing::debug!(%error, "failed to end a promotion; retrying"))
                .unwrap_or(true);
        }
        sleep(INTERVAL).await;
        if !is_stopping && images.changed().await.is_err() {
            return;
        }
    }
}

/// Returns `false` if the mirror `name` has no topic that is stopping.
async fn end_promotions(node: &Node, image: &MetadataImage, name: &str) -> anyhow::Result<bool> {
    let stopping = promotion::stopping_topics(image, name);
    for topics in stopping.chunks(TOPICS_MAX) {
        let states = load_states(node, name, &promotion::partitions(topics)).await?;
        let Some(request) = promotion::end_request(topics, &states) else { continue };
        let client = node.client().await?;
        let mut ended = Vec::new();
        for result in
            client.send_to_any(&request).await?.responses.into_iter().filter(|it| it.error_code == 0)
        {
            tracing::info!(
                mirror = name,
                topic = result.resource_name,
                "mirror topic is promoted, and writable"
            );
            if let Some(topic) = image.topics.by_name(&result.resource_name) {
                ended.extend(
                    topic.partitions.keys().map(|index| TopicPartition::new(topic.name.clone(), *index)),
                );
            }
        }
        for partitions in ended.chunks(PARTITIONS_MAX) {
            client.admin().delete_group_offsets(&group_id(name), partitions).await?;
        }
    }
    Ok(!stopping.is_empty())
}

/// Returns the states of `partitions` of the mirror `name`.
pub(super) async fn load_states(
    node: &Node,
    name: &str,
    partitions: &[PartitionId],
) -> anyhow::Result<BTreeMap<PartitionId, (PartitionState, i64)>> {
    let group = group_id(name);
    let mut states = BTreeMap::new();
    for partitions in partitions.chunks(PARTITIONS_MAX) {
        let response = node.call_coordinator(&group, &state::load_request(&group, partitions)).await?;
        states.extend(
            state::loaded(&response)
                .map_err(|code| anyhow!("cannot read the group {group}: {}", code.name()))?,
        );
    }
    Ok(states)
}
