//! Clean shutdowns and crashes of a single node.

use ottla_client::{Consumer, NewTopic, Producer, Record, StartOffset};
use rustix::process::Signal;

use crate::harness::{Server, TIMEOUT};

#[tokio::test]
async fn acknowledged_records_survive_crash_and_clean_shutdown() {
    let mut server = Server::new(3);
    server.start().await;
    let client = server.client().await;
    client.admin().create_topic(&NewTopic::new("orders").partitions(4)).await.unwrap();
    let producer = Producer::builder(&client).start();
    producer.send(Record::new("orders").value("first")).await.unwrap().await.unwrap();
    producer.close().await;

    for signal in [Signal::KILL, Signal::TERM] {
        assert_eq!(server.stop(signal).await.success(), signal == Signal::TERM);
        server.start().await;
        let mut consumer = Consumer::builder(&server.client().await).build();
        consumer.assign_topic("orders", StartOffset::Earliest).await.unwrap();
        let records = consumer.poll(TIMEOUT).await.unwrap();
        let values: Vec<_> = records.iter().map(|record| record.value.as_deref()).collect();
        assert_eq!(values, [Some(&b"first"[..])]);
    }
}
