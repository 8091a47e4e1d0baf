//! What the clients do: topics, and who writes to and reads from them.

use std::rc::Rc;

use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::consumer_group_heartbeat_request::ConsumerGroupHeartbeatRequest;
use ottla_protocol::messages::create_topics_request::{
    CreatableTopic, CreatableTopicConfig, CreateTopicsRequest,
};
use ottla_protocol::messages::streams_group_heartbeat_request::StreamsGroupHeartbeatRequest;
use ottla_protocol::types::Uuid;

use crate::client::Client;
use crate::history::{Place, Promise, Scene};
use crate::kernel::{Kernel, SECOND};
use crate::parts::{Clients, Part};

mod admin;
mod auditor;
mod churn;
mod classic_member;
mod consumer;
mod consumer_member;
mod operator;
mod pipeline;
mod producer;
mod reading;
mod share_member;
mod share_session;
mod streams_member;
mod transactions;
mod watcher;
mod witness;

/// Written by plain and idempotent producers.
pub const EVENTS: &str = "events";
const EVENTS_PARTITIONS: i32 = 4;
/// Written in transactions over its partitions.
pub const TRANSFERS: &str = "transfers";
/// The input of the pipeline.
pub const ORDERS: &str = "orders";
/// The output of the pipeline.
pub const INVOICES: &str = "invoices";
/// Under which name the pipeline commits its offsets.
pub const PIPELINE_GROUP: &str = "pipeline";

/// Name and partitions of every topic that is audited.
pub const TOPICS: [(&str, i32); 4] =
    [(EVENTS, EVENTS_PARTITIONS), (TRANSFERS, 3), (ORDERS, 2), (INVOICES, 2)];

/// Begins everybody's work.
pub fn begin(scene: &Scene) {
    let sim = Rc::clone(&scene.sim);
    let own = scene.clone();
    let mut kinds = choose_clients(&sim);
    kinds.retain(|kind| sim.admits(Part::Clients(*kind)));
    let terms = share_member::choose_terms(&sim);
    sim.spawn("setup", async move {
        if kinds.contains(&Clients::Share) {
            share_member::configure(&own, terms).await;
        }
        create_topics(&own).await;
        for kind in kinds {
            let part = Part::Clients(kind);
            own.sim.take_part(part, &format!("clients begin: {part}"));
            start_clients(&own, kind);
        }
    });
}

/// Reads every log, and sees that the share group gets what is in them.
pub fn audit(scene: &Scene) {
    let own = scene.clone();
    scene.sim.spawn("auditor", async move {
        auditor::run(own.clone(), &TOPICS).await;
        share_member::drain(&own).await;
    });
}

/// A name that a member gives itself.
fn member_id(sim: &Kernel) -> String {
    let bits = sim.random(|random| (u128::from(random.next_u64()) << 64) | u128::from(random.next_u64()));
    Uuid::from_u128(bits).to_string()
}

/// Reads from one node around an offset.
pub fn probe(scene: &Scene, place: Place, node: usize, offset: i64) {
    scene.sim.spawn("probe", witness::probe(scene.clone(), place, node, offset));
}

async fn create_topics(scene: &Scene) {
    let mut client = Client::new(scene, "admin");
    let roll = scene.sim.range(4_000, 40_000).to_string();
    for (name, partitions) in TOPICS {
        let request = create(name, partitions, &[("segment.ms", &roll)]);
        loop {
            let node = client.any_node();
            let answer = client.ask_for(node, &request, 30 * SECOND).await;
            let code = answer.ok().and_then(|answer| Some(answer.topics.first()?.error_code));
            if matches!(code.map(ErrorCode), Some(ErrorCode::NONE | ErrorCode::TOPIC_ALREADY_EXISTS)) {
                break;
            }
            client.pause().await;
        }
    }
}

/// The request for one topic, with as many replicas as there are nodes, up to three.
fn create(name: &str, partitions: i32, configs: &[(&str, &str)]) -> CreateTopicsRequest {
    let configs = configs.iter().map(|(name, value)| CreatableTopicConfig {
        name: (*name).to_owned(),
        value: Some((*value).to_owned()),
    });
    let topic = CreatableTopic {
        name: name.to_owned(),
        num_partitions: partitions,
        replication_factor: -1,
        configs: configs.collect(),
        ..Default::default()
    };
    CreateTopicsRequest { topics: vec![topic], timeout_ms: 20_000, ..Default::default() }
}

/// The kinds of clients of a seed. Of the types of groups it has one or two: each makes it dearer.
fn choose_clients(sim: &Kernel) -> Vec<Clients> {
    const GROUPS: [Clients; 4] = [Clients::Classic, Clients::Consumer, Clients::Share, Clients::Streams];
    let chosen = [GROUPS[sim.index(GROUPS.len())], GROUPS[sim.index(GROUPS.len())]];
    Clients::ALL.into_iter().filter(|kind| !GROUPS.contains(kind) || chosen.contains(kind)).collect()
}

fn start_clients(scene: &Scene, kind: Clients) {
    let sim = &scene.sim;
    match kind {
        Clients::Producers => start_producers(scene),
        Clients::Pipeline => start_pipeline(scene),
        Clients::Transactions => {
            for index in 0..4 {
                // Two of them have the same name, and fence each other.
                let id = format!("transfer-{}", index / 2 * 2 + index % 2 * usize::from(index < 2));
                sim.spawn(format!("transfers {index} as {id}"), transactions::run(scene.clone(), id));
            }
        }
        Clients::Classic => start_members(scene, "classic", classic_member::run),
        Clients::Consumer => {
            start_members(scene, "consumer", consumer_member::run::<ConsumerGroupHeartbeatRequest>)
        }
        Clients::Share => start_members(scene, "share", share_member::run),
        Clients::Streams => {
            start_members(scene, "streams", consumer_member::run::<StreamsGroupHeartbeatRequest>)
        }
        Clients::Readers => start_readers(scene),
        Clients::Churn => sim.spawn("churn", churn::run(scene.clone())),
        Clients::Admin if sim.nodes() > 1 => sim.spawn("administrator", admin::run(scene.clone())),
        Clients::Admin => sim.spawn("operator", operator::run(scene.clone())),
    }
}

fn start_members<F: Future<Output = ()> + 'static>(scene: &Scene, group: &str, run: fn(Scene, usize) -> F) {
    for index in 0..3 {
        scene.sim.spawn(format!("{group} member {index}"), run(scene.clone(), index));
    }
}

fn start_producers(scene: &Scene) {
    let sim = &scene.sim;
    for partition in 0..EVENTS_PARTITIONS {
        let promise = [Promise::ExactlyOnce, Promise::AtLeastOnce, Promise::ExactlyOnce, Promise::Nothing];
        for index in 0..2 {
            let promise = promise[(partition as usize + index) % 4];
            sim.spawn(
                format!("producer {partition}.{index}"),
                producer::run(scene.clone(), promise, EVENTS, partition),
            );
        }
    }
}

fn start_pipeline(scene: &Scene) {
    let sim = &scene.sim;
    for partition in 0..2 {
        sim.spawn(
            format!("orders {partition}"),
            producer::run(scene.clone(), Promise::ExactlyOnce, ORDERS, partition),
        );
        for instance in 0..2 {
            sim.spawn(
                format!("pipeline {partition}.{instance}"),
                pipeline::run(scene.clone(), partition, instance),
            );
        }
    }
}

fn start_readers(scene: &Scene) {
    let sim = &scene.sim;
    for (topic, partition) in [(TRANSFERS, 0), (TRANSFERS, 1), (TRANSFERS, 2), (INVOICES, 0)] {
        sim.spawn(format!("watcher {topic} {partition}"), watcher::run(scene.clone(), topic, partition));
    }
    // With one node, readers see records before they are on the disk (docs/decisions/0003).
    for partition in (0..EVENTS_PARTITIONS).filter(|_| sim.nodes() > 1) {
        sim.spawn(format!("witness {partition}"), witness::run(scene.clone(), EVENTS, partition));
    }
}
