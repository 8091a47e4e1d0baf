//! A client that writes and reads the end of a tiered log while the object store is down.

use ottla_protocol::error::ErrorCode;

use super::fetch::{Isolation, fetch};
use super::producer::{Sender, batch, produce, produced};
use super::{EVENTS, TAIL};
use crate::client::Client;
use crate::history::{ClientContext, Guarantee, Value};
use crate::kernel::{MS, SECOND};

/// Duration of the outage. It is longer than the store's timeout.
const DURATION: u64 = 15 * SECOND;
/// Maximum time to write a record and read it. It is shorter than the store's timeout.
const LATENCY_MAX: u64 = 5 * SECOND;

/// Writes records and reads each back, while another client keeps remote reads pending.
pub async fn run(context: ClientContext) {
    let sim = context.sim.clone();
    let until = sim.now() + DURATION;
    sim.spawn("remote reader", read_remote(context.clone(), until));

    let mut client = Client::new(&context, "tail");
    let producer = context.history().new_producer(Guarantee::AtLeastOnce);
    let mut number = 0;
    while sim.now() < until {
        let value = Value { producer, number };
        let deadline = sim.now() + LATENCY_MAX;
        while !write_and_read(&mut client, value).await && sim.now() <= deadline {
            client.refresh();
            client.backoff().await;
        }

        if sim.now() > deadline {
            let detail = format!("{value} was not written and read in time");
            return context.history().fail("an outage of the store does not affect the tail", detail);
        }
        context.history().count("records written and read without the store", 1);
        number += 1;
        sim.sleep(sim.range(100 * MS, SECOND)).await;
    }

    client.disconnect_all();
}

async fn write_and_read(client: &mut Client, value: Value) -> bool {
    let topic_partition = (TAIL.to_owned(), 0);
    let sender = Sender { producer_id: -1, producer_epoch: -1, base_sequence: -1, is_transactional: false };
    let (topic_id, node) = client.leader(TAIL, 0).await;
    let request = produce(&topic_partition, topic_id, -1, batch(&client.sim, sender, &[(None, value)]));
    let response = client.call(node, &request).await;
    let Ok((ErrorCode::NONE, offset)) = response.as_ref().map(produced) else { return false };

    let fetched = fetch(client, &topic_partition, offset, Isolation::Committed).await;
    matches!(fetched, Ok(Some(fetched)) if fetched.records.first().is_some_and(|read| read.value == value))
}

async fn read_remote(context: ClientContext, until: u64) {
    let mut client = Client::new(&context, "remote-reader");
    while client.sim.now() < until {
        let topic_partition = (EVENTS.to_owned(), client.sim.index(super::EVENTS_PARTITIONS as usize) as i32);
        if let Err(error) = fetch(&mut client, &topic_partition, 0, Isolation::Committed).await {
            let detail = format!("{topic_partition:?}: {}", error.name());
            context.history().fail("an outage of the store causes only retriable errors", detail);
        }
        client.backoff().await;
    }
    client.disconnect_all();
}
