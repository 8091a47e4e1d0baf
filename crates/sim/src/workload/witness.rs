//! A reader that asks any replica: what is committed on one is the same on all, and stays.

use super::reading::{Isolation, Source, fetch_from};
use crate::client::Client;
use crate::history::{Place, Scene};
use crate::kernel::{MS, SECOND};

/// Follows a partition until the work is over, now and then from its beginning.
pub async fn run(scene: Scene, topic: &'static str, partition: i32) {
    let sim = scene.sim.clone();
    let place = (topic.to_owned(), partition);
    let mut client = Client::new(&scene, format!("witness-{topic}-{partition}"));
    let mut next = 0;
    while sim.is_working() {
        let (topic_id, _) = client.leader(topic, partition).await;
        let from = Source { topic_id, node: client.any_node(), leader_epoch: -1 };
        // A follower may not have come so far.
        let answer = fetch_from(&mut client, &place, from, next, Isolation::Uncommitted).await;
        if let Ok(Some(fetched)) = answer {
            let mut history = scene.history();
            fetched.records.iter().for_each(|read| history.testify(&place, read.offset, read.value));
            next = fetched.next_offset;
        }
        if sim.chance(20) {
            next = 0;
        }
        sim.doze(10 * MS, SECOND).await;
    }
    client.disconnect_all();
}

/// Asks one replica a few times for what it has at an offset, or near it.
pub async fn probe(scene: Scene, place: Place, node: usize, offset: i64) {
    let sim = scene.sim.clone();
    let mut client = Client::new(&scene, "probe");
    let from = Source { topic_id: client.topic(&place.0).await.id, node, leader_epoch: -1 };
    for _ in 0..6 {
        sim.sleep(sim.range(0, 4 * SECOND)).await;
        let offset = (offset + [0, 1, -1, -20][sim.index(4)]).max(0);
        if let Ok(Some(fetched)) = fetch_from(&mut client, &place, from, offset, Isolation::Uncommitted).await
        {
            let mut history = scene.history();
            fetched.records.iter().for_each(|read| history.testify(&place, read.offset, read.value));
        }
    }
    client.disconnect_all();
}
