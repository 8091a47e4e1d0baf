//! A consumer that fetches from any replica. Committed records must be the same on all replicas and never
//! change.

use super::fetch::{Isolation, Source, fetch_from};
use crate::client::Client;
use crate::history::{ClientContext, TopicPartition};
use crate::kernel::{MS, SECOND};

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
            fetched
                .records
                .iter()
                .for_each(|read| history.record_replica_read(&topic_partition, read.offset, read.value));
            next = fetched.next_offset;
        }
        if sim.chance(20) {
            next = 0;
        }
        sim.think(10 * MS, SECOND).await;
    }
    client.disconnect_all();
}

/// Fetches a few times from one replica, at or near `offset`.
pub async fn probe(context: ClientContext, topic_partition: TopicPartition, node: usize, offset: i64) {
    let sim = context.sim.clone();
    let mut client = Client::new(&context, "probe");
    let from = Source { topic_id: client.topic(&topic_partition.0).await.id, node, leader_epoch: -1 };
    for attempt in 0..6 {
        sim.sleep(sim.range(0, 2 * SECOND)).await;
        let offset = if attempt == 2 { offset } else { (offset + [0, 1, -1, -20][sim.index(4)]).max(0) };
        if let Ok(Some(fetched)) =
            fetch_from(&mut client, &topic_partition, from, offset, Isolation::Uncommitted).await
        {
            let mut history = context.history();
            fetched
                .records
                .iter()
                .for_each(|read| history.record_replica_read(&topic_partition, read.offset, read.value));
        }
    }
    client.disconnect_all();
}
