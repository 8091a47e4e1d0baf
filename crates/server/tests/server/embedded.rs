//! The embedded broker, driven through its public API and `ottla-client`.

use std::net::TcpStream;
use std::time::Duration;

use ottla_client::{Client, Consumer, NewTopic, Producer, Record, StartOffset};
use ottla_config::Options;
use ottla_server::EmbeddedBroker;

async fn assert_record_is_fetched(client: &Client) {
    let mut consumer = Consumer::builder(client).build();
    consumer.assign_topic("orders", StartOffset::Earliest).await.unwrap();
    let records = consumer.poll(Duration::from_secs(60)).await.unwrap();
    let values: Vec<_> = records.iter().map(|record| record.value.as_deref()).collect();
    assert_eq!(values, [Some(&b"first"[..])]);
    consumer.close().await;
}

#[tokio::test]
async fn embedded_broker_serves_records_and_releases_its_port_and_directory_on_shutdown() {
    let dir = tempfile::tempdir().unwrap();
    let options = Options {
        data_dir: Some(dir.path().to_owned()),
        listen: Some("127.0.0.1:0".into()),
        set: vec!["ottla.shard.count=2".into()],
        ..Options::default()
    };
    let broker = EmbeddedBroker::start(options.clone()).unwrap();
    let address = broker.address();
    assert_eq!(broker.http_address(), None);
    let client = Client::connect(&address.to_string()).await.unwrap();
    client.admin().create_topic(&NewTopic::new("orders").partitions(2)).await.unwrap();
    let producer = Producer::builder(&client).start();
    producer.send(Record::new("orders").value("first")).await.unwrap().await.unwrap();
    producer.close().await;
    assert_record_is_fetched(&client).await;
    client.close().await;

    assert!(EmbeddedBroker::start(options.clone()).is_err(), "the directory is locked");
    broker.shutdown().unwrap();
    assert!(TcpStream::connect(address).is_err(), "the listener is closed");

    let restarted =
        EmbeddedBroker::start(Options { http_listen: Some("127.0.0.1:0".into()), ..options }).unwrap();
    let http_address = restarted.http_address().unwrap();
    TcpStream::connect(http_address).unwrap();
    assert_record_is_fetched(&Client::connect(&restarted.address().to_string()).await.unwrap()).await;
    restarted.shutdown().unwrap();
    assert!(TcpStream::connect(http_address).is_err(), "the HTTP listener is closed");
}
