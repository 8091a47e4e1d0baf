//! The workload: the topics, and the clients that write and read them.

use std::ops::Range;
use std::rc::Rc;

use ottla_metadata::image::ConfigResource;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::consumer_group_heartbeat_request::ConsumerGroupHeartbeatRequest;
use ottla_protocol::messages::create_topics_request::{
    CreatableTopic, CreatableTopicConfig, CreateTopicsRequest,
};
use ottla_protocol::messages::streams_group_heartbeat_request::StreamsGroupHeartbeatRequest;
use ottla_protocol::types::{Offset, PartitionId, Uuid};

use crate::client::Client;
use crate::history::{ClientContext, Guarantee};
use crate::kernel::{Kernel, SECOND};
use crate::parts::{Clients, Part};
use crate::tiering::Retention;

mod access;
mod admin;
mod archive;
pub mod audit_log;
mod auditor;
mod balancer;
mod briefs;
mod churn;
mod classic_member;
mod compacted;
mod consumer;
mod consumer_member;
mod dead_letters;
pub mod drain;
mod fetch;
pub mod mirror;
mod operator;
mod pipeline;
mod producer;
mod queues;
pub mod recovered;
mod replay;
mod share_member;
mod share_session;
mod streams_member;
pub mod table;
mod tail;
mod transactions;
mod trash;
mod watcher;
mod witness;

pub use fetch::values;
pub use producer::ZEROS_SIZE;

/// Written by plain and idempotent producers.
pub const EVENTS: &str = "events";
const EVENTS_PARTITIONS: i32 = 4;
/// Written by transactions that span its partitions.
pub const TRANSFERS: &str = "transfers";
/// The input of the pipeline.
pub const ORDERS: &str = "orders";
/// The output of the pipeline.
pub const INVOICES: &str = "invoices";
/// Loses old records, in a run with tiered storage. It has as many partitions as [`TRANSFERS`].
pub const ARCHIVE: &str = "archive";
/// Has two replicas, in a run with moves, so that a third node can take one.
pub const PARCELS: &str = "parcels";
const PARCELS_PARTITIONS: i32 = 3;
/// Is compacted.
pub const PROFILES: &str = compacted::TOPIC;
/// Is created and deleted repeatedly.
pub const CHURNED: &str = churn::NAME;
/// Is deleted, restored and created again repeatedly.
pub const DRAFTS: &str = trash::NAME;
const ARCHIVE_PARTITIONS: i32 = 3;
/// Written after the audit, while the object store is down.
const TAIL: &str = "tail";
/// The name of the task that grants the workload its rights, and creates its topics.
const SETUP_TASK: &str = "setup";
/// The group in which the pipeline commits its offsets.
pub const PIPELINE_GROUP: &str = "pipeline";

/// Name and partition count of the audited topics of every run.
pub const TOPICS: [(&str, i32); 4] =
    [(EVENTS, EVENTS_PARTITIONS), (TRANSFERS, 3), (ORDERS, 2), (INVOICES, 2)];

/// Returns [`TOPICS`], or in the small profile only [`EVENTS`].
pub fn standard_topics(sim: &Kernel) -> &'static [(&'static str, i32)] {
    if sim.is_small { &TOPICS[..1] } else { &TOPICS }
}

/// Returns the name and partition count of the audited topics that must keep all their records. The target of
/// a mirror has none: its topics are compared with their sources instead.
pub fn permanent_topics(sim: &Kernel) -> Vec<(&'static str, i32)> {
    if sim.has_mirror {
        return Vec::new();
    }

    let mut topics = standard_topics(sim).to_vec();
    if sim.scenario.has_moves {
        topics.push((PARCELS, PARCELS_PARTITIONS));
    }
    topics
}

/// Returns the name and partition count of every audited topic of this run.
pub fn audited_topics(sim: &Kernel) -> Vec<(&'static str, i32)> {
    let mut topics = permanent_topics(sim);
    if sim.tiering.is_some() && !sim.has_mirror {
        topics.push((ARCHIVE, ARCHIVE_PARTITIONS));
    }
    topics
}

/// Returns `true` if a topic is tiered at the end of a run with tiered storage.
pub fn is_tiered(sim: &Kernel, topic: &str) -> bool {
    if sim.has_mirror {
        let configs = sim.image.borrow().configs.get_or_empty(&ConfigResource::topic(topic));
        return configs.get("remote.storage.enable").is_some_and(|value| &**value == "true");
    }

    [ARCHIVE, PARCELS, TAIL, CHURNED, DRAFTS].contains(&topic)
        || TOPICS.iter().any(|(name, _)| *name == topic)
}

/// Returns `true` if an intact log of a topic can lack offsets: it is compacted, or it is the mirror of a
/// topic whose records expire.
pub fn may_have_gaps(sim: &Kernel, topic: &str) -> bool {
    if topic == PROFILES || (sim.has_mirror && mirror::EXPIRING.contains(&topic)) {
        return true;
    }

    let image = sim.image.borrow();
    let configs = image.configs.get_or_empty(&ConfigResource::topic(topic));
    configs.get("cleanup.policy").is_some_and(|policy| policy.contains("compact"))
}

/// Starts the client that checks that an outage of the object store leaves the end of a log usable.
pub fn write_during_outage(context: &ClientContext) {
    context.sim.spawn("tail", tail::run(context.clone()));
}

/// Creates the topics and starts all clients.
pub fn begin(context: &ClientContext) {
    let sim = Rc::clone(&context.sim);
    let own = context.clone();

    let mut kinds = choose_clients(&sim);
    kinds.retain(|kind| sim.is_enabled(Part::Clients(*kind)));
    kinds.retain(|kind| *kind != Clients::Trash || sim.trash.has_restores);
    kinds.retain(|kind| *kind != Clients::Guests || sim.has_authorizer);
    kinds.retain(|kind| *kind != Clients::AuditLog || sim.has_audit_log);
    kinds.retain(|kind| *kind != Clients::Table || sim.has_table);
    kinds.retain(|kind| !matches!(kind, Clients::Archive | Clients::Replay) || sim.tiering.is_some());

    let group_config = share_member::choose_config(&sim);
    sim.spawn(SETUP_TASK, async move {
        if own.sim.has_authorizer {
            access::grant_workload(&own).await;
        }

        if kinds.contains(&Clients::Share) {
            share_member::configure(&own, group_config).await;
            if group_config.dead_letter_queue.is_some_and(|queue| !queue.is_auto_created) {
                own.sim.spawn("dead-letter-admin", dead_letters::create_late(own.clone()));
            }
        }

        create_topics(&own).await;
        for kind in kinds {
            let part = Part::Clients(kind);
            own.sim.record_part(part, &format!("clients begin: {part}"));
            start_clients(&own, kind);
        }
    });
}

/// Reads every log, and then checks that the share group receives all remaining records.
pub fn audit(context: &ClientContext) {
    if context.sim.has_audit_log {
        context.sim.spawn("audit log check", audit_log::audit(context.clone()));
    }

    // The operator of the mirror has checked the copies.
    if context.sim.has_mirror {
        return;
    }

    let own = context.clone();
    context.sim.spawn("auditor", async move {
        auditor::run(own.clone(), &audited_topics(&own.sim)).await;
        table::audit(&own).await;
        share_member::drain(&own).await;
    });
}

/// Generates a member id.
fn member_id(sim: &Kernel) -> String {
    let bits = sim.random(|random| (u128::from(random.next_u64()) << 64) | u128::from(random.next_u64()));
    Uuid::from_u128(bits).to_string()
}

/// Starts a client that reads from one node around `offsets`.
pub fn probe(context: &ClientContext, topic: &str, id: PartitionId, node: usize, offsets: Range<Offset>) {
    let from = fetch::Source { topic_id: id.topic_id.0, node, leader_epoch: -1 };
    let topic_partition = (topic.to_owned(), id.partition);
    context.sim.spawn("probe", witness::probe(context.clone(), topic_partition, from, offsets));
}

async fn create_topics(context: &ClientContext) {
    let mut client = Client::new(context, "admin");
    if let Some(tiering) = &context.sim.tiering {
        for (name, partitions) in audited_topics(&context.sim).into_iter().chain([(TAIL, 1)]) {
            let retention = if name == ARCHIVE { tiering.config.retention } else { Retention::Unlimited };
            let configs = tiering.config.topic_configs(retention);
            let configs: Vec<_> = configs.iter().map(|(key, value)| (*key, value.as_str())).collect();
            create_topic(&mut client, name, partitions, &configs).await;
        }
        return;
    }

    // A hole, which a lost segment leaves, needs a log of at least three segments. So they roll sooner in a
    // run with corruption.
    let roll_max = if context.sim.scenario.has_corruption { 10_000 } else { 40_000 };
    let roll = context.sim.range(4_000, roll_max);
    let roll = if context.sim.is_small { roll / 20 } else { roll }.to_string();
    for (name, partitions) in permanent_topics(&context.sim) {
        create_topic(&mut client, name, partitions, &[("segment.ms", &roll)]).await;
    }
}

/// Creates a topic, and retries until it exists.
async fn create_topic(client: &mut Client, name: &str, partitions: i32, configs: &[(&str, &str)]) {
    let request = create(name, partitions, configs);
    loop {
        let node = client.any_node();
        let response = client.call_with_timeout(node, &request, 30 * SECOND).await;
        let code = response.ok().and_then(|response| Some(response.topics.first()?.error_code));
        if matches!(code.map(ErrorCode), Some(ErrorCode::NONE | ErrorCode::TOPIC_ALREADY_EXISTS)) {
            break;
        }
        client.backoff().await;
    }
}

/// Builds a CreateTopics request for one topic, with one replica per node, up to three. [`PARCELS`] gets
/// two.
fn create(name: &str, partitions: i32, configs: &[(&str, &str)]) -> CreateTopicsRequest {
    let configs = configs.iter().map(|(name, value)| CreatableTopicConfig {
        name: (*name).to_owned(),
        value: Some((*value).to_owned()),
    });
    let topic = CreatableTopic {
        name: name.to_owned(),
        num_partitions: partitions,
        replication_factor: if name == PARCELS { 2 } else { -1 },
        configs: configs.collect(),
        ..Default::default()
    };
    CreateTopicsRequest { topics: vec![topic], timeout_ms: 20_000, ..Default::default() }
}

/// Draws the client kinds of a seed. It gets only one or two group types, because each one slows the
/// run. Without a combination, it also gets only one queue feature.
fn choose_clients(sim: &Kernel) -> Vec<Clients> {
    const GROUPS: [Clients; 4] = [Clients::Classic, Clients::Consumer, Clients::Share, Clients::Streams];
    const QUEUES: [Clients; 3] = [Clients::Delays, Clients::Ordered, Clients::Conditions];

    // The topics of a scenario take the place of the second group.
    let group_count = if sim.scenario.has_moves || sim.scenario.has_corruption { 1 } else { 2 };
    let chosen: Vec<_> = (0..group_count).map(|_| GROUPS[sim.index(GROUPS.len())]).collect();

    // The operator's mistakes can lose records, which only the audited topics account for.
    let drawn_queue = QUEUES[sim.index(QUEUES.len())];
    let queue = if sim.has_operator { None } else { Some(drawn_queue) };

    let is_optional =
        |kind: &Clients| GROUPS.contains(kind) || (QUEUES.contains(kind) && !sim.has_combination);
    Clients::ALL
        .into_iter()
        .filter(|kind| !is_optional(kind) || chosen.contains(kind) || queue == Some(*kind))
        .collect()
}

fn start_clients(context: &ClientContext, kind: Clients) {
    let sim = &context.sim;
    match kind {
        Clients::Producers => start_producers(context),
        Clients::Pipeline => start_pipeline(context),
        Clients::Transactions => {
            for index in 0..4 {
                // The last two share a transactional id and fence each other.
                let id = format!("transfer-{}", usize::min(index, 2));
                sim.spawn(
                    format!("transfers {index} as {id}"),
                    transactions::run(context.clone(), id, TRANSFERS),
                );
            }
        }
        Clients::Classic => start_members(context, "classic", classic_member::run),
        Clients::Consumer => {
            start_members(context, "consumer", consumer_member::run::<ConsumerGroupHeartbeatRequest>)
        }
        Clients::Share => start_members(context, "share", share_member::run),
        Clients::Streams => {
            start_members(context, "streams", consumer_member::run::<StreamsGroupHeartbeatRequest>)
        }
        Clients::Readers => start_readers(context),
        Clients::Guests => sim.spawn("acl-admin", access::run(context.clone())),
        Clients::Archive => {
            if let Some(tiering) = &sim.tiering {
                archive::start(context, tiering.config);
            }
        }
        Clients::Replay => {
            for isolation in [fetch::Isolation::Uncommitted, fetch::Isolation::Committed] {
                sim.spawn(format!("replay {isolation:?}"), replay::run(context.clone(), isolation));
            }
        }
        Clients::Balancer if sim.nodes() > 1 => sim.spawn("balancer", balancer::run(context.clone())),
        // With one node, workers get records before they are synced
        // (docs/design/durability.md#acknowledgements).
        Clients::Ordered if sim.nodes() > 1 => sim.spawn("ordered", queues::ordered::run(context.clone())),
        Clients::Compacted
            if sim.has_combination
                || sim.nodes() == 1
                || (sim.scenario.has_corruption && !sim.has_operator) =>
        {
            sim.spawn("compacted", compacted::run(context.clone()))
        }
        Clients::Balancer | Clients::Ordered | Clients::Compacted => {}
        Clients::Delays => sim.spawn("delays", queues::delays::run(context.clone())),
        Clients::Conditions => sim.spawn("conditions", queues::conditions::run(context.clone())),
        Clients::AuditLog => sim.spawn("audit log", audit_log::run(context.clone())),
        Clients::Table => table::start(context),
        Clients::Churn => sim.spawn("churn", churn::run(context.clone())),
        Clients::Trash => sim.spawn("trash operator", trash::run(context.clone())),
        Clients::Admin if sim.nodes() > 1 => sim.spawn("administrator", admin::run(context.clone())),
        Clients::Admin => sim.spawn("operator", operator::run(context.clone())),
    }
}

fn start_members<F: Future<Output = ()> + 'static>(
    context: &ClientContext,
    group: &str,
    run: fn(ClientContext, usize) -> F,
) {
    for index in 0..3 {
        context.sim.spawn(format!("{group} member {index}"), run(context.clone(), index));
    }
}

fn start_producers(context: &ClientContext) {
    let sim = &context.sim;
    for partition in 0..EVENTS_PARTITIONS {
        let guarantees =
            [Guarantee::ExactlyOnce, Guarantee::AtLeastOnce, Guarantee::ExactlyOnce, Guarantee::None];
        for index in 0..2 {
            let guarantee = guarantees[(partition as usize + index) % 4];
            sim.spawn(
                format!("producer {partition}.{index}"),
                producer::run(context.clone(), guarantee, EVENTS, partition),
            );
        }
    }

    if sim.is_small {
        sim.spawn("briefs", briefs::run(context.clone()));
    }
    if sim.scenario.has_moves {
        for partition in 0..PARCELS_PARTITIONS {
            let run = producer::run(context.clone(), Guarantee::ExactlyOnce, PARCELS, partition);
            sim.spawn(format!("parcels producer {partition}"), run);
        }
    }
}

fn start_pipeline(context: &ClientContext) {
    let sim = &context.sim;
    for partition in 0..2 {
        sim.spawn(
            format!("orders {partition}"),
            producer::run(context.clone(), Guarantee::ExactlyOnce, ORDERS, partition),
        );
        for instance in 0..2 {
            sim.spawn(
                format!("pipeline {partition}.{instance}"),
                pipeline::run(context.clone(), partition, instance),
            );
        }
    }
}

fn start_readers(context: &ClientContext) {
    let sim = &context.sim;
    for (topic, partition) in [(TRANSFERS, 0), (TRANSFERS, 1), (TRANSFERS, 2), (INVOICES, 0)] {
        sim.spawn(format!("watcher {topic} {partition}"), watcher::run(context.clone(), topic, partition));
    }

    // With one node, consumers see records before they are synced
    // (docs/design/durability.md#acknowledgements).
    if sim.nodes() > 1 {
        for partition in 0..EVENTS_PARTITIONS {
            sim.spawn(format!("witness {partition}"), witness::run(context.clone(), EVENTS, partition));
        }
    }
}
