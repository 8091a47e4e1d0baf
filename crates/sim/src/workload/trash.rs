//! An operator who deletes, recreates, restores and purges topics of one name, while clients write to them.
//!
//! Any request may take effect long after it has timed out. So the operator keeps no state of its own: it
//! chooses each step from the newest metadata, and each check applies only while that agrees with it.

use std::sync::Arc;

use ottla_metadata::image::TopicImage;
use ottla_metadata::trash::{REPLACE_KEY, RESTORE_KEY, bypass_name_of, name_of};
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::create_topics_request::CreateTopicsRequest;
use ottla_protocol::messages::delete_topics_request::{DeleteTopicState, DeleteTopicsRequest};
use ottla_protocol::types::{PartitionId, TopicId};

use self::inspection::{Depth, check_looks_deleted, inspect};
use self::writers::Writers;
use super::create;
use super::fetch::Source;
use crate::client::Client;
use crate::history::ClientContext;
use crate::kernel::{Kernel, MS, SECOND};
use crate::tiering::Retention;
use crate::trash::has_topic;

mod inspection;
mod writers;

/// The name of the topics.
pub const NAME: &str = "drafts";
/// The group that commits offsets in them.
const GROUP: &str = "editors";
/// Number of topics in the trash from which the operator purges one instead of creating another.
const TRASHED_MAX: usize = 3;
/// Maximum time for which the controller may delay its response, in milliseconds.
const CONTROLLER_TIMEOUT_MS: i32 = 5_000;

/// Changes the topics until the workload ends. Then restores and checks each one that is left.
pub async fn run(context: ClientContext) {
    let sim = context.sim.clone();
    let mut client = Client::new(&context, "trash-operator");
    let writers = Writers::new(&context);
    while sim.is_working() {
        if let Some(topic) = live_topic(&sim) {
            writers.start(&topic);
        }

        // After a short pause, the next step meets the writes and the previous step in progress.
        let pause_max = [30 * MS, 2 * SECOND, 8 * SECOND][sim.index(3)];
        sim.sleep(sim.range(0, pause_max)).await;
        take_step(&mut client).await;
    }

    while writers.is_busy() {
        client.backoff().await;
    }
    check_remaining(&mut client).await;
    client.disconnect_all();
}

/// Draws one step: purges or restores a topic in the trash, or creates, erases, deletes or inspects the live
/// one.
async fn take_step(client: &mut Client) {
    let sim = client.sim.clone();
    let trashed = trashed_ids(&sim);
    let entry = if trashed.is_empty() { None } else { Some(trashed[sim.index(trashed.len())]) };

    match (live_topic(&sim), entry, sim.index(20)) {
        (_, Some(id), draw) if draw == 0 || trashed.len() > TRASHED_MAX => purge(client, id).await,
        (None, Some(id), 1..14) | (Some(_), Some(id), 1..5) => restore(client, id).await,
        (None, ..) => create_new(client).await,
        (Some(topic), _, 5) => erase(client, topic.id, bypass_name_of(topic.id)).await,
        (Some(topic), _, 6..14) => delete(client, topic.id).await,
        (Some(topic), ..) => _ = inspect(client, &topic, Depth::Brief).await,
    }
}

/// Checks the live topic and each one in the trash completely, and purges some of them.
async fn check_remaining(client: &mut Client) {
    let sim = client.sim.clone();
    let ids: Vec<_> = live_topic(&sim).map(|topic| topic.id).into_iter().chain(trashed_ids(&sim)).collect();
    let exists = |id| has_topic(&sim.image.borrow(), id);

    for id in ids {
        let mut is_checked = false;
        while !is_checked && exists(id) {
            match live_topic(&sim).filter(|topic| topic.id == id) {
                Some(topic) => is_checked = inspect(client, &topic, Depth::Complete).await,
                None => restore(client, id).await,
            }
        }

        // A topic that has lost its eligible replicas would keep the cluster from becoming healthy.
        let must_go = client.context.history().trash.is_beyond_budget(id) || sim.chance(300);
        while must_go && exists(id) {
            if sim.image.borrow().trash.contains(id) {
                purge(client, id).await;
            } else {
                delete(client, id).await;
            }
        }
    }
}

async fn create_new(client: &mut Client) {
    let sim = client.sim.clone();
    // The random value tells the configs of the topics apart.
    let mut configs = vec![("delete.retention.ms", sim.range(1, 1_000_000).to_string())];
    match &sim.tiering {
        Some(tiering) if sim.chance(700) => {
            configs.extend(tiering.config.topic_configs(Retention::Unlimited))
        }
        _ => configs.extend([
            ("remote.storage.enable", false.to_string()),
            ("segment.ms", sim.range(1_000, 20_000).to_string()),
        ]),
    }

    let configs: Vec<_> = configs.iter().map(|(key, value)| (*key, value.as_str())).collect();
    send_creation(client, create(NAME, 1 + sim.index(2) as i32, &configs)).await;
}

/// Restores a topic. If another one has the name, that goes to the trash.
async fn restore(client: &mut Client, id: TopicId) {
    let restored = id.to_string();
    let replaced = live_topic(&client.sim).map(|topic| topic.id.to_string());
    let mut configs = vec![(RESTORE_KEY, restored.as_str())];
    configs.extend(replaced.as_deref().map(|id| (REPLACE_KEY, id)));

    if send_creation(client, create(NAME, -1, &configs)).await && replaced.is_some() {
        client.context.history().count("topics replaced by a restore", 1);
    }
}

/// Deletes a topic by its id, so that a delayed request cannot delete the next topic of this name.
async fn delete(client: &mut Client, id: TopicId) {
    if send_deletion(client, DeleteTopicState { topic_id: id.0, ..Default::default() }).await {
        check_looks_deleted(client, id).await;
    }
}

async fn purge(client: &mut Client, id: TopicId) {
    erase(client, id, name_of(id)).await;
}

/// Deletes one of the names that erase the topic `id`.
async fn erase(client: &mut Client, id: TopicId, name: String) {
    client.context.history().trash.purges.insert(id);
    send_deletion(client, DeleteTopicState { name: Some(name), ..Default::default() }).await;
}

/// Sends a request once. Returns `true` if it has succeeded.
async fn send_creation(client: &mut Client, request: CreateTopicsRequest) -> bool {
    let request = CreateTopicsRequest { timeout_ms: CONTROLLER_TIMEOUT_MS, ..request };
    let response = client.call(client.any_node(), &request).await.ok();
    let code = response.and_then(|response| Some(response.topics.first()?.error_code));
    on_result(client, format!("{:?}", request.topics[0].configs), code).await
}

/// Sends a request once. Returns `true` if it has succeeded.
async fn send_deletion(client: &mut Client, topic: DeleteTopicState) -> bool {
    let request =
        DeleteTopicsRequest { topics: vec![topic], timeout_ms: CONTROLLER_TIMEOUT_MS, ..Default::default() };
    let response = client.call(client.any_node(), &request).await.ok();
    let code = response.and_then(|response| Some(response.responses.first()?.error_code));
    on_result(client, format!("{:?}", request.topics[0]), code).await
}

/// Logs the error code of a request, and backs off unless it is a success. Returns `true` for a success.
async fn on_result(client: &Client, request: String, code: Option<i16>) -> bool {
    let error = code.map(ErrorCode);
    client.sim.log(|| format!("{}: {request}: {:?}", client.name, error.map(ErrorCode::name)));

    let is_success = error == Some(ErrorCode::NONE);
    if !is_success {
        pause(&client.sim).await;
    }
    is_success
}

/// Waits before a retry. The think time factor does not apply, because a topic lives only for seconds.
async fn pause(sim: &crate::kernel::Sim) {
    sim.sleep(sim.range(50 * MS, 600 * MS)).await;
}

fn live_topic(sim: &Kernel) -> Option<Arc<TopicImage>> {
    sim.image.borrow().topics.by_name(NAME).cloned()
}

fn trashed_ids(sim: &Kernel) -> Vec<TopicId> {
    let image = sim.image.borrow();
    let topics = image.trash.entries().map(|entry| &entry.topic);
    topics.filter(|topic| &*topic.name == NAME).map(|topic| topic.id).collect()
}

/// Returns the leader of a partition, or `None` if it has none or its topic is not live.
fn leader(sim: &Kernel, id: PartitionId) -> Option<Source> {
    let image = sim.image.borrow();
    let partition = image.topics.partition(id)?;
    let node = usize::try_from(partition.leader.0 - 1).ok()?;
    Some(Source { topic_id: id.topic_id.0, node, leader_epoch: partition.leader_epoch.0 })
}
