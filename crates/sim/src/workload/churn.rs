//! A client that repeatedly creates and deletes a topic of one name. No record may leak into the next topic.

use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::delete_topics_request::{DeleteTopicState, DeleteTopicsRequest};
use ottla_protocol::types::Uuid;

use super::create;
use super::fetch::{Isolation, fetch};
use super::producer::{Sender, batch, produce, produced};
use crate::client::Client;
use crate::history::{ClientContext, Guarantee, Value};
use crate::kernel::{MS, Phase, SECOND};

/// The topic's name.
pub const NAME: &str = "fleeting";
/// Its configs in a run with tiered storage. Nearly every record closes a segment.
const TIERED: [(&str, &str); 3] =
    [("remote.storage.enable", "true"), ("segment.ms", "1"), ("local.retention.bytes", "1")];
/// Maximum time for which records may be invisible without faults. A new leader learns the high watermark
/// only after enough followers have fetched.
const VISIBILITY_TIMEOUT: u64 = 40 * SECOND;

/// Creates, fills, reads and deletes the topic until the workload ends.
pub async fn run(context: ClientContext) {
    let sim = context.sim.clone();
    let mut client = Client::new(&context, "churn");
    while sim.is_working() {
        let partitions = 1 + sim.index(3) as i32;
        let request = create(NAME, partitions, if sim.tiering.is_some() { &TIERED } else { &[] });
        retry_until_done(
            &mut client,
            |code| matches!(code, ErrorCode::NONE | ErrorCode::TOPIC_ALREADY_EXISTS),
            &request,
            |response| response.topics.first().map_or(-1, |topic| topic.error_code),
        )
        .await;
        context.history().count("topics created", 1);

        client.refresh();
        let producer = context.history().new_producer(Guarantee::AtLeastOnce);
        let topic_id = fill(&context, &mut client, producer, 0).await;
        sim.think(0, 3 * SECOND).await;
        verify_records(&context, &mut client, producer, topic_id).await;

        // Delete by id, so that a delayed request cannot delete the next topic of this name.
        let topic = DeleteTopicState { topic_id, ..Default::default() };
        let request = DeleteTopicsRequest { topics: vec![topic], timeout_ms: 20_000, ..Default::default() };
        retry_until_done(
            &mut client,
            |code| matches!(code, ErrorCode::NONE | ErrorCode::UNKNOWN_TOPIC_ID),
            &request,
            |response| response.responses.first().map_or(-1, |topic| topic.error_code),
        )
        .await;

        client.refresh();
        sim.think(0, 5 * SECOND).await;
    }
    client.disconnect_all();
}

/// Repeats a request until it, or an earlier attempt, has taken effect.
async fn retry_until_done<R: ottla_protocol::message::Request>(
    client: &mut Client,
    is_done: impl Fn(ErrorCode) -> bool,
    request: &R,
    code: impl Fn(&R::Response) -> i16,
) {
    loop {
        let node = client.any_node();
        if let Ok(response) = client.call_with_timeout(node, request, 25 * SECOND).await
            && is_done(ErrorCode(code(&response)))
        {
            return;
        }
        client.backoff().await;
    }
}

/// Writes a few records. Returns the id of the topic that has the last of them.
async fn fill(context: &ClientContext, client: &mut Client, producer: u32, partition: i32) -> Uuid {
    let topic_partition = (NAME.to_owned(), partition);
    let mut filled = Uuid::default();
    for number in 0..1 + client.sim.index(5) as u32 {
        let value = Value { producer, number };
        context.history().send(value, &topic_partition, None);
        let sender =
            Sender { producer_id: -1, producer_epoch: -1, base_sequence: -1, is_transactional: false };
        let records = batch(&client.sim, sender, &[(None, value)]);

        loop {
            let (topic_id, node) = client.leader(NAME, partition).await;
            let request = produce(&topic_partition, topic_id, -1, records.clone());
            let response = client.call(node, &request).await;
            if matches!(response.as_ref().map(produced), Ok((ErrorCode::NONE, _))) {
                filled = topic_id;
                break;
            }
            client.refresh();
            client.backoff().await;
        }
        client.sim.think(0, 100 * MS).await;
    }
    filled
}

/// Reads partition 0 of the topic `topic_id`, and checks that it has records of `producer`, and no others.
async fn verify_records(context: &ClientContext, client: &mut Client, producer: u32, topic_id: Uuid) {
    let topic_partition = (NAME.to_owned(), 0);
    let mut next = 0;
    let mut found = 0;
    // Start of the current period in which there are no faults and the leader responds.
    let mut responsive_since = None;
    loop {
        if client.leader(NAME, 0).await.0 != topic_id {
            // An isolated node still reports the previous topic of this name.
            client.refresh();
            client.backoff().await;
            continue;
        }
        match fetch(client, &topic_partition, next, Isolation::Uncommitted).await {
            Ok(Some(fetched)) => {
                for read in &fetched.records {
                    context.history().read(&topic_partition, read.offset, read.value);
                    if read.value.producer != producer {
                        let detail = format!("{} is in the topic of p{producer}", read.value);
                        context.history().fail("a new topic is empty", detail);
                    }
                    found += 1;
                }

                let has_ended = fetched.next_offset == next;
                next = fetched.next_offset;

                // The timeout counts only while there are no faults.
                let now = client.sim.now();
                let since = *responsive_since.get_or_insert(now);
                if client.sim.phase() == Phase::Faults {
                    responsive_since = None;
                }

                if has_ended && (found > 0 || now > since + VISIBILITY_TIMEOUT) {
                    break;
                }
                if has_ended {
                    client.backoff().await;
                }
            }
            Ok(None) => {
                responsive_since = None;
                client.backoff().await;
            }
            Err(error) => {
                let detail = format!("at {next}: {}", error.name());
                return context.history().fail("a topic can be read from its beginning", detail);
            }
        }
    }

    if found == 0 {
        context.history().fail("lost write", format!("no record of p{producer} is in its topic"));
    }
}
