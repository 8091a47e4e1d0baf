//! The guest: a client that tries everything, and checks that it gets no more than its rights allow.

use std::cell::Cell;
use std::rc::Rc;

use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::fetch_request::{FetchPartition, FetchRequest, FetchTopic};
use ottla_protocol::messages::list_groups_request::ListGroupsRequest;
use ottla_protocol::messages::list_transactions_request::ListTransactionsRequest;
use ottla_protocol::messages::metadata_request::{MetadataRequest, MetadataRequestTopic};
use ottla_protocol::messages::produce_request::{PartitionProduceData, ProduceRequest, TopicProduceData};
use ottla_protocol::record::{BatchBuilder, BatchOptions};
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::Uuid;

use super::{HIDDEN, MARKER, VAULT};
use crate::client::Client;
use crate::history::ClientContext;
use crate::kernel::{MS, SECOND};
use crate::machine::EPOCH;
use crate::network::{ADMIN_USER, RequestError};

const NEVER_ALLOWED: &str = "a principal without a right cannot read, write or see a resource";
const REVOKED: &str = "a revocation takes effect";

/// Returns the user name of a round's guest.
pub fn user(round: u32) -> String {
    format!("guest-{round}")
}

/// Visits the leaders of both topics as the guest of the current round, until the workload ends.
pub async fn run(context: ClientContext, round: Rc<Cell<u32>>) {
    let sim = context.sim.clone();
    let mut admin = Client::with_user(&context, "guest-admin", ADMIN_USER);
    let mut guest_round = 0;
    let mut guest = Client::with_user(&context, "guest", &user(0));
    while sim.is_working() {
        if guest_round != round.get() {
            guest.disconnect_all();
            guest_round = round.get();
            guest = Client::with_user(&context, "guest", &user(round.get()));
        }

        admin.refresh();
        // A lost response ends a visit: the next request would use a new connection.
        let (id, node) = admin.leader(VAULT, 0).await;
        let _ = visit_vault(&context, &mut guest, id, node).await;

        let (id, node) = admin.leader(HIDDEN, 0).await;
        let _ = visit_hidden(&context, &mut guest, id, node).await;

        // No write of a guest may have reached the hidden topic.
        if let Ok((ErrorCode::NONE, end @ 1..)) = read(&mut admin, id, node).await {
            context.history().fail(NEVER_ALLOWED, format!("{HIDDEN} has {end} records"));
        }

        sim.sleep(sim.range(300 * MS, 2 * SECOND)).await;
    }

    admin.disconnect_all();
    guest.disconnect_all();
}

/// Writes and reads the vault on `node`, and checks that both are denied if the node has the revocation.
async fn visit_vault(
    context: &ClientContext,
    guest: &mut Client,
    id: Uuid,
    node: usize,
) -> Result<(), RequestError> {
    // The marker is no topic, so a guest that may describe it gets `UNKNOWN_TOPIC_OR_PARTITION`, and not a
    // denial.
    let marker = MetadataRequestTopic { name: Some(MARKER.to_owned()), ..Default::default() };
    let response = guest.call(node, &metadata(Some(marker))).await?;
    let is_revoked =
        response.topics.iter().any(|topic| topic.error_code == ErrorCode::UNKNOWN_TOPIC_OR_PARTITION.0);

    let errors = [write(guest, id, node).await?, read(guest, id, node).await?.0];

    let mut history = context.history();
    if !is_revoked {
        history.count(
            "guest requests allowed",
            errors.iter().filter(|error| **error == ErrorCode::NONE).count() as u64,
        );
    } else if errors.into_iter().all(is_denied) {
        history.count("revocations verified", 1);
    } else {
        history
            .fail(REVOKED, format!("node {} returns {errors:?} to a write and a read of {VAULT}", node + 1));
    }
    Ok(())
}

/// Checks that `node` reveals no resource but the vault to the guest, and denies it the hidden topic.
async fn visit_hidden(
    context: &ClientContext,
    guest: &mut Client,
    id: Uuid,
    node: usize,
) -> Result<(), RequestError> {
    let by_id = MetadataRequestTopic { name: None, topic_id: id };
    let mut topics = guest.call(node, &metadata(Some(by_id))).await?.topics;
    topics.extend(guest.call(node, &metadata(None)).await?.topics);
    let groups = guest.call(node, &ListGroupsRequest::default()).await?.groups;
    let transactions = guest.call(node, &ListTransactionsRequest::default()).await?.transaction_states;

    let names: Vec<String> = (topics.into_iter().filter_map(|topic| topic.name).filter(|name| name != VAULT))
        .chain(groups.into_iter().map(|group| group.group_id))
        .chain(transactions.into_iter().map(|transaction| transaction.transactional_id))
        .collect();

    let errors = [write(guest, id, node).await?, read(guest, id, node).await?.0];
    let mut history = context.history();
    if names.is_empty() && errors.into_iter().all(is_denied) {
        history.count("denials verified", 1);
    } else {
        history.fail(NEVER_ALLOWED, format!("node {} reveals {names:?}, and returns {errors:?}", node + 1));
    }
    Ok(())
}

/// Returns `true` for a denial. A broker that lags may not know the topic's id yet.
fn is_denied(error: ErrorCode) -> bool {
    matches!(error, ErrorCode::TOPIC_AUTHORIZATION_FAILED | ErrorCode::UNKNOWN_TOPIC_ID)
}

/// Returns a Metadata request for one topic, or for all.
fn metadata(topic: Option<MetadataRequestTopic>) -> MetadataRequest {
    let topics = topic.map(|topic| vec![topic]);
    MetadataRequest { topics, allow_auto_topic_creation: false, ..Default::default() }
}

async fn write(client: &mut Client, topic_id: Uuid, node: usize) -> Result<ErrorCode, RequestError> {
    let mut batch = BatchBuilder::new(BatchOptions::default());
    batch.append(Timestamp(EPOCH), None, Some(b"guest"), &[]).expect("one small record fits");
    let partition_data = vec![PartitionProduceData { index: 0, records: Some(batch.build().into()) }];
    let topic_data = vec![TopicProduceData { topic_id, partition_data, ..Default::default() }];
    let request = ProduceRequest { acks: -1, timeout_ms: 2_000, topic_data, ..Default::default() };
    Ok(ErrorCode(client.call(node, &request).await?.responses[0].partition_responses[0].error_code))
}

/// Fetches from the start of a topic. Returns the error and the high watermark.
async fn read(client: &mut Client, topic_id: Uuid, node: usize) -> Result<(ErrorCode, i64), RequestError> {
    let partitions = vec![FetchPartition { partition_max_bytes: 100, ..Default::default() }];
    let topics = vec![FetchTopic { topic_id, partitions, ..Default::default() }];
    let response = client.call(node, &FetchRequest { topics, ..Default::default() }).await?;
    let partition = &response.responses[0].partitions[0];
    Ok((ErrorCode(partition.error_code), partition.high_watermark))
}
