//! A consumer that fetches from any replica. Committed records must be the same on all replicas and never
//! change.

use std::ops::Range;

use ottla_protocol::types::Offset;

use super::audited_topics;
use super::fetch::{Isolation, Source, fetch_batches, fetch_from, values};
use crate::client::Client;
use crate::history::{ClientContext, TopicPartition};
use crate::kernel::{MS, SECOND};
use crate::network::ADMIN_USER;

/// Follows a partition until the workload ends, occasionally restarting from offset 0.
pub async fn run(context: ClientContext, topic: &'static str, partition: i32) {
    let sim = context.sim.clone();
    let topic_partition = (topic.to_owned(), partition);
    let mut client = Client::new(&context, format!("witness-{topic}-{partition}"));
    let mut next = 0;
    while sim.is_working() {
        let (topic_id, _) = client.leader(topic, partition).await;
        let from = Source { topic_id, node: client.any_node(), leader_epoch: -1 };
        // A follower may not have reached this offset.
        let response = fetch_from(&mut client, &topic_partition, from, next, Isolation::Uncommitted).await;
        if let Ok(Some(fetched)) = response {
            let mut history = context.history();
            for read in &fetched.records {
                history.record_replica_read(&topic_partition, read.offset, read.value);
            }
            next = fetched.next_offset;
        }

        if sim.chance(20) {
            next = 0;
        }
        sim.think(10 * MS, SECOND).await;
    }
    client.disconnect_all();
}

/// Fetches a few times from one replica of any topic, at or near `offsets`.
pub async fn probe(
    context: ClientContext,
    topic_partition: TopicPartition,
    from: Source,
    offsets: Range<Offset>,
) {
    let sim = context.sim.clone();
    let mut client = Client::with_user(&context, "probe", ADMIN_USER);
    let is_audited = audited_topics(&sim).iter().any(|(topic, _)| *topic == topic_partition.0);

    for attempt in 0..6 {
        sim.sleep(sim.range(0, 2 * SECOND)).await;
        // The first offsets may be below the log start offset.
        let near = (offsets.start.0 + [0, 1, -1, -20][sim.index(4)]).max(0);
        let offset = if attempt == 2 { offsets.end.0 - 1 } else { near };

        let result = fetch_batches(&mut client, &topic_partition, from, offset, Isolation::Uncommitted).await;
        let result = result.map(|partition| partition.and_then(|partition| partition.records));
        let size = result.as_ref().map(|records| records.as_ref().map(|records| records.len()));
        sim.log(|| {
            format!("probe: {topic_partition:?} at {offset} on node {}: {size:?} bytes", from.node + 1)
        });

        if is_audited && let Ok(Some(records)) = result {
            for (offset, value) in values(records) {
                context.history().record_replica_read(&topic_partition, offset, value);
            }
        }
    }
    client.disconnect_all();
}
