//! Topics that come and go under one name: no record of one is in the next.

use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::delete_topics_request::{DeleteTopicState, DeleteTopicsRequest};
use ottla_protocol::types::Uuid;

use super::create;
use super::producer::{Sender, batch, produce, produced};
use super::reading::{Isolation, fetch};
use crate::client::Client;
use crate::history::{Promise, Scene, Value};
use crate::kernel::{MS, Phase, SECOND};

const NAME: &str = "fleeting";
/// How long records may be hidden when nothing goes wrong: a leader that has just started knows what is committed when its followers
/// have fetched, and there are enough of them.
const HIDDEN: u64 = 40 * SECOND;

/// Creates, fills, reads and deletes the topic until the work is over.
pub async fn run(scene: Scene) {
    let sim = scene.sim.clone();
    let mut client = Client::new(&scene, "churn");
    while sim.is_working() {
        let partitions = 1 + sim.index(3) as i32;
        let request = create(NAME, partitions, &[]);
        settle(
            &mut client,
            |code| matches!(code, ErrorCode::NONE | ErrorCode::TOPIC_ALREADY_EXISTS),
            &request,
            |answer| answer.topics.first().map_or(-1, |topic| topic.error_code),
        )
        .await;
        scene.history().count("topics created", 1);
        client.refresh();
        let producer = scene.history().new_producer(Promise::AtLeastOnce);
        let topic_id = fill(&scene, &mut client, producer, 0).await;
        sim.doze(0, 3 * SECOND).await;
        look_through(&scene, &mut client, producer, topic_id).await;
        // By its id: a request that comes late must not take the next topic of the name.
        let topic = DeleteTopicState { topic_id, ..Default::default() };
        let request = DeleteTopicsRequest { topics: vec![topic], timeout_ms: 20_000, ..Default::default() };
        settle(
            &mut client,
            |code| matches!(code, ErrorCode::NONE | ErrorCode::UNKNOWN_TOPIC_ID),
            &request,
            |answer| answer.responses.first().map_or(-1, |topic| topic.error_code),
        )
        .await;
        client.refresh();
        sim.doze(0, 5 * SECOND).await;
    }
    client.disconnect_all();
}

/// Asks until it is done, by this request or an earlier one.
async fn settle<R: ottla_protocol::message::Request>(
    client: &mut Client,
    is_done: impl Fn(ErrorCode) -> bool,
    request: &R,
    code: impl Fn(&R::Response) -> i16,
) {
    loop {
        let node = client.any_node();
        if let Ok(answer) = client.ask_for(node, request, 25 * SECOND).await
            && is_done(ErrorCode(code(&answer)))
        {
            return;
        }
        client.pause().await;
    }
}

/// Writes a few records. Returns the id of the topic that has the last of them.
async fn fill(scene: &Scene, client: &mut Client, producer: u32, partition: i32) -> Uuid {
    let place = (NAME.to_owned(), partition);
    let mut filled = Uuid::default();
    for number in 0..1 + client.sim.index(5) as u32 {
        let value = Value { producer, number };
        scene.history().send(value, &place, None);
        let sender =
            Sender { producer_id: -1, producer_epoch: -1, base_sequence: -1, is_transactional: false };
        let records = batch(&client.sim, sender, &[(None, value)]);
        loop {
            let (topic_id, node) = client.leader(NAME, partition).await;
            let request = produce(&place, topic_id, -1, records.clone());
            let answer = client.ask(node, &request).await;
            if matches!(answer.as_ref().map(produced), Ok((ErrorCode::NONE, _))) {
                filled = topic_id;
                break;
            }
            client.refresh();
            client.pause().await;
        }
        client.sim.doze(0, 100 * MS).await;
    }
    filled
}

async fn look_through(scene: &Scene, client: &mut Client, producer: u32, topic_id: Uuid) {
    let place = (NAME.to_owned(), 0);
    let (mut next, mut found) = (0, 0);
    // Since when nothing has gone wrong and the leader answers.
    let mut answers_since = None;
    loop {
        if client.leader(NAME, 0).await.0 != topic_id {
            // A node that is cut off still tells of the former topic of this name.
            client.refresh();
            client.pause().await;
            continue;
        }
        match fetch(client, &place, next, Isolation::Uncommitted).await {
            Ok(Some(fetched)) => {
                for read in &fetched.records {
                    scene.history().read(&place, read.offset, read.value);
                    if read.value.producer != producer {
                        let detail = format!("{} is in the topic of p{producer}", read.value);
                        scene.history().fail("a new topic is empty", detail);
                    }
                    found += 1;
                }
                let has_ended = fetched.next_offset == next;
                next = fetched.next_offset;
                let now = client.sim.now();
                let since = *answers_since.get_or_insert(now);
                if client.sim.phase() == Phase::Trouble {
                    answers_since = None;
                }
                if has_ended && (found > 0 || now > since + HIDDEN) {
                    break;
                }
                if has_ended {
                    client.pause().await;
                }
            }
            Ok(None) => {
                answers_since = None;
                client.pause().await;
            }
            Err(error) => {
                let detail = format!("at {next}: {}", error.name());
                return scene.history().fail("a topic can be read from its beginning", detail);
            }
        }
    }
    if found == 0 {
        scene.history().fail("lost write", format!("nothing of p{producer} is in its topic"));
    }
}
