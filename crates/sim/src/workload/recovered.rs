//! The clients of a cluster that was restored and recovered.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;

use bytes::Bytes;
use ottla_metadata::topic_name::REMOTE_LOG_METADATA;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::record::{BatchBuilder, BatchOptions};
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::BrokerId;
use ottla_storage::remote::record::{SegmentEvent, metadata_partition};

use super::fetch::{Isolation, fetch};
use super::producer::{Sender, batch, produce, produced};
use super::replay::{EARLIEST, list_offset};
use crate::client::Client;
use crate::history::{ClientContext, Guarantee, TopicPartition, Value};
use crate::machine::EPOCH;
use crate::network::ADMIN_USER;

/// Records that were read, with their offsets.
pub type Served = Rc<RefCell<BTreeSet<(i64, Value)>>>;

/// Writes the records of segments, as `ottla remote adopt` does.
pub async fn adopt(context: ClientContext, events: Vec<SegmentEvent>) {
    let mut client = Client::with_user(&context, "adopt", ADMIN_USER);
    let count = client.topic(REMOTE_LOG_METADATA).await.leaders.len() as i32;
    for index in 0..count {
        let own: Vec<_> =
            events.iter().filter(|event| metadata_partition(event.target().0.id, count) == index).collect();
        for events in own.chunks(40) {
            let mut builder = BatchBuilder::new(BatchOptions::default());
            for event in events {
                let now = Timestamp(EPOCH);
                let value = event.encode(BrokerId::NONE, Timestamp(EPOCH));
                builder.append(now, None, Some(&value), &[]).expect("a small record fits");
            }
            append(&mut client, &(REMOTE_LOG_METADATA.to_owned(), index), builder.build().into()).await;
        }
    }

    client.disconnect_all();
}

/// Appends a record to a partition, and reads the whole partition up to that record into `served`.
pub async fn write_and_read(context: ClientContext, topic_partition: TopicPartition, served: Served) {
    let mut client = Client::with_user(&context, "recovered", ADMIN_USER);
    let value = Value { producer: context.history().new_producer(Guarantee::AtLeastOnce), number: 0 };
    let sender = Sender { producer_id: -1, producer_epoch: -1, base_sequence: -1, is_transactional: false };
    let offset = append(&mut client, &topic_partition, batch(&context.sim, sender, &[(None, value)])).await;

    let mut next = loop {
        match list_offset(&mut client, &topic_partition, EARLIEST).await {
            Some(start) => break start,
            None => client.backoff().await,
        }
    };
    while next <= offset {
        match fetch(&mut client, &topic_partition, next, Isolation::Uncommitted).await {
            Ok(Some(fetched)) => {
                served.borrow_mut().extend(fetched.records.iter().map(|read| (read.offset, read.value)));
                next = fetched.next_offset;
            }
            Ok(None) => client.backoff().await,
            Err(error) => {
                let detail = format!("{topic_partition:?} at {next}: {}", error.name());
                return context.history().fail("every log can be read from its beginning", detail);
            }
        }
    }

    if !served.borrow().contains(&(offset, value)) {
        context.history().fail("lost write", format!("{value} at {topic_partition:?} {offset}"));
    }
    client.disconnect_all();
}

/// Produces a batch until it is acknowledged, and returns its offset.
async fn append(client: &mut Client, topic_partition: &TopicPartition, records: Bytes) -> i64 {
    loop {
        let (topic_id, node) = client.leader(&topic_partition.0, topic_partition.1).await;
        let response = client.call(node, &produce(topic_partition, topic_id, -1, records.clone())).await;
        if let Ok((ErrorCode::NONE, offset)) = response.as_ref().map(produced) {
            return offset;
        }
        client.refresh();
        client.backoff().await;
    }
}
