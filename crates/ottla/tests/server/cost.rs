//! The CPU time of an operation on one topic does not grow with the number of topics.

use std::time::Duration;

use ottla_client::{Client, ConfigChange, ConfigResource, NewTopic, Producer, Record};

use crate::harness::{Server, eventually};

const TOPIC_COUNT: usize = 4_000;
const ROUNDS: usize = 10;
const RUNS: usize = 4;

/// Creates, configures and deletes topics and writes synced records. Returns the server's CPU time for that.
async fn operations(server: &Server, client: &Client, prefix: &str) -> Duration {
    let admin = client.admin();
    let producer = Producer::builder(client).start();
    let before = server.cpu_time();
    for round in 0..ROUNDS {
        let name = format!("{prefix}-{round}");
        admin.create_topic(&NewTopic::new(&name)).await.unwrap();
        let change = ConfigChange::set("retention.ms", "3600000");
        admin.alter_configs(&ConfigResource::Topic(name.clone()), &[change]).await.unwrap();
        producer.send(Record::new(name.as_str()).value("a")).await.unwrap().await.unwrap();
        admin.delete_topics(&[&name]).await.unwrap();
    }
    producer.close().await;
    server.cpu_time() - before
}

/// Returns the lowest CPU time of several runs. Periodic tasks visit every partition, and may coincide with
/// any single run.
async fn cost(server: &Server, client: &Client, prefix: &str) -> Duration {
    let mut least = Duration::MAX;
    for run in 0..RUNS {
        least = least.min(operations(server, client, &format!("{prefix}-{run}")).await);
    }
    least
}

#[tokio::test]
async fn operations_on_one_topic_cost_the_same_among_thousands() {
    // The periodic checkpoint visits every partition, so it must not run during the measurement.
    // The reuse of a deleted topic's name causes one too, so the producer must not create that topic again.
    let mut server = Server::new(1)
        .set("auto.create.topics.enable", "false")
        .set("replica.high.watermark.checkpoint.interval.ms", "600000")
        .set("log.flush.offset.checkpoint.interval.ms", "600000")
        .set("log.flush.start.offset.checkpoint.interval.ms", "600000")
        .set("log.segment.delete.delay.ms", "3600000");
    server.start().await;
    let client = server.client().await;
    let alone = cost(&server, &client, "alone").await;

    let topics: Vec<_> = (0..TOPIC_COUNT).map(|index| NewTopic::new(format!("other-{index}"))).collect();
    for topics in topics.chunks(500) {
        client.admin().create_topics(topics).await.unwrap();
    }
    eventually("all logs are created", async || {
        (std::fs::read_dir(server.path("data")).unwrap().count() > TOPIC_COUNT + ROUNDS * RUNS).then_some(())
    })
    .await;
    // The first syncs of the new logs take a while, so the runs are repeated until the server is idle. If an
    // operation visits every topic, no run is cheap.
    let mut run = 0;
    eventually("a run among many topics costs about as much as one alone", async || {
        run += 1;
        let among_many = operations(&server, &client, &format!("crowded-{run}")).await;
        println!("{alone:?} alone, {among_many:?} among many");
        (among_many < alone * 2 + Duration::from_millis(100)).then_some(())
    })
    .await;
}
