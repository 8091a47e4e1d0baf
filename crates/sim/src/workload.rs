//! What the clients do: topics, and who writes to and reads from them.

use std::rc::Rc;

use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::create_topics_request::{
    CreatableTopic, CreatableTopicConfig, CreateTopicsRequest,
};

use crate::client::Client;
use crate::history::{Promise, Scene};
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
mod transactions;
mod watcher;
mod witness;

/// Written by plain and idempotent producers.
pub const EVENTS: &str = "events";
/// Written in transactions over its partitions.
pub const TRANSFERS: &str = "transfers";
/// The input of the pipeline.
pub const ORDERS: &str = "orders";
/// The output of the pipeline.
pub const INVOICES: &str = "invoices";
/// Under which name the pipeline commits its offsets.
pub const PIPELINE_GROUP: &str = "pipeline";

/// Name and partitions of every topic that is audited.
pub const TOPICS: [(&str, i32); 4] = [(EVENTS, 4), (TRANSFERS, 3), (ORDERS, 2), (INVOICES, 2)];

/// Begins everybody's work.
pub fn begin(scene: &Scene) {
    let sim = Rc::clone(&scene.sim);
    let own = scene.clone();
    let kinds = choose_clients(&sim);
    sim.spawn("setup", async move {
        create_topics(&own).await;
        for kind in kinds {
            let part = Part::Clients(kind);
            if own.sim.admits(part) {
                own.sim.take_part(part, &format!("clients begin: {part}"));
                start_clients(&own, kind);
            }
        }
    });
}

/// Reads every log.
pub fn audit(scene: &Scene) {
    scene.sim.spawn("auditor", auditor::run(scene.clone(), &TOPICS));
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

/// The kinds of clients of a seed.
fn choose_clients(_sim: &Kernel) -> Vec<Clients> {
    Clients::ALL.into_iter().filter(|kind| !matches!(kind, Clients::Share | Clients::Streams)).collect()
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
        Clients::Consumer => start_members(scene, "consumer", consumer_member::run),
        Clients::Share | Clients::Streams => {}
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
    for partition in 0..4 {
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
    for partition in (0..4).filter(|_| sim.nodes() > 1) {
        sim.spawn(format!("witness {partition}"), witness::run(scene.clone(), EVENTS, partition));
    }
}
