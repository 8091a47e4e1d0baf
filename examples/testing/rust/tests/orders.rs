//! A test with its own broker, which runs in the test's process.

use std::time::Duration;

use ottla_client::{Client, Consumer, Producer, Record, StartOffset};
use ottla_server::EmbeddedBroker;

#[tokio::test]
async fn produced_order_is_consumed() -> anyhow::Result<()> {
    let broker = EmbeddedBroker::ephemeral(&["orders:3"])?;
    let client = Client::connect(&broker.address().to_string()).await?;

    let producer = Producer::builder(&client).start();
    producer.send(Record::new("orders").key("alice").value("3 apples")).await?.await?;

    let mut consumer = Consumer::builder(&client).build();
    consumer.assign_topic("orders", StartOffset::Earliest).await?;
    let records = consumer.poll(Duration::from_secs(30)).await?;
    assert_eq!(records[0].value.as_deref(), Some(&b"3 apples"[..]));
    Ok(())
}
