//! The end of a promotion: a topic becomes writable once all its partitions have stopped.

use std::collections::BTreeMap;

use anyhow::Context;
use ottla_metadata::config::mirrors::group_id;
use ottla_protocol::types::{PartitionId, TopicPartition};

use super::cluster::{Cluster, To};
use super::host::{Host, Refusal, Side};
use super::limits;
use crate::promotion;
use crate::state::{self, PartitionState, Version};

/// Maximum number of partitions in one request to the coordinator.
const PARTITIONS_MAX: usize = 2_000;
/// Maximum number of topics whose promotion one request ends.
const TOPICS_MAX: usize = 500;

/// Makes the stopped topics of the mirror `name` writable. Returns `false` if no topic is stopping.
///
/// Errors: the local cluster has not responded. The source is not needed.
pub async fn end_promotions(host: &dyn Host, name: &str) -> anyhow::Result<bool> {
    let image = host.image();
    let local = Cluster::new(host, Side::Local);
    let stopping = promotion::stopping_topics(&image, name);

    // Retention applies as soon as a topic is promoted, and a round may still wait for the source.
    if !stopping.is_empty() {
        for refusal in limits::raise(host, name).await? {
            tracing::warn!(mirror = name, "a mirror's override was refused: {refusal:#}");
        }
    }

    for topics in stopping.chunks(TOPICS_MAX) {
        let states = load_states(local, name, &promotion::partitions(topics)).await?;
        let Some(request) = promotion::end_request(topics, &states) else { continue };
        let results = local.call(To::Any, request, Ok).await?.responses;

        // The states are the proof that the partitions have stopped, so they are deleted last.
        let mut ended = Vec::new();
        for result in results.into_iter().filter(|result| result.error_code == 0) {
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
            local.delete_offsets(&group_id(name), partitions).await?;
        }
    }
    Ok(!stopping.is_empty())
}

/// Returns the states of `partitions` of the mirror `name`.
pub(super) async fn load_states(
    local: Cluster<'_>,
    name: &str,
    partitions: &[PartitionId],
) -> anyhow::Result<BTreeMap<PartitionId, (PartitionState, Version)>> {
    let group = group_id(name);
    let mut states = BTreeMap::new();
    for partitions in partitions.chunks(PARTITIONS_MAX) {
        let loading =
            local.call(To::Coordinator(&group), state::load_request(&group, partitions), |response| {
                Ok(state::loaded(&response).map_err(|code| Refusal { code, message: None })?)
            });
        states.extend(loading.await.with_context(|| format!("cannot read the group {group}"))?);
    }
    Ok(states)
}
