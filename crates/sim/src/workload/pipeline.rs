//! An exactly-once consume-transform-produce pipeline. It writes an invoice for every order and commits the
//! offset in the same transaction.
//!
//! Two instances share each transactional id, so the later one fences the other at an arbitrary point.

use ottla_protocol::error::ErrorCode;

use super::auditor::committed_offset;
use super::fetch::{Isolation, Read, fetch};
use super::transactions::Transactional;
use super::{INVOICES, ORDERS, PIPELINE_GROUP};
use crate::client::Client;
use crate::history::{ClientContext, Guarantee, TopicPartition, TransactionOutcome, Value};
use crate::kernel::{MS, SECOND};

/// Writes invoices for the orders of a partition until the workload ends.
pub async fn run(context: ClientContext, partition: i32, instance: usize) {
    let sim = context.sim.clone();
    let producer = context.history().new_producer(Guarantee::ExactlyOnce);
    let mut client = Client::new(&context, format!("pipeline-{partition}.{instance}"));
    let topic_partition = (ORDERS.to_owned(), partition);
    let mut number = 0;

    sim.think(0, 8 * SECOND).await;
    while sim.is_working() {
        // Each start fences the other instance, and continues from the committed offset.
        let mut transactional =
            Transactional::init(&context, &mut client, &format!("pipeline-{partition}")).await;
        let sent_at = sim.now();
        let committed = committed_offset(&mut client, PIPELINE_GROUP, &topic_partition).await;
        context.history().fetch_committed(PIPELINE_GROUP, &topic_partition, committed, sent_at);
        let mut next = committed.max(0);

        while sim.is_working() {
            let orders = durable_orders(&context, &mut client, &topic_partition, next).await;
            let Some(last) = orders.last().copied() else {
                sim.think(20 * MS, 300 * MS).await;
                continue;
            };

            // The key of each invoice is its order.
            let values: Vec<(Option<Value>, Value)> = orders
                .iter()
                .zip(number..)
                .map(|(order, number)| (Some(order.value), Value { producer, number }))
                .collect();
            number += values.len() as u32;

            for order in &orders {
                context.history().process(PIPELINE_GROUP, &topic_partition, order.offset);
            }

            let transaction = context.history().begin_transaction();
            let result = invoice(
                &context,
                &mut client,
                &mut transactional,
                transaction,
                &topic_partition,
                &values,
                &last,
            );
            let result = result.await;

            let outcome = match result {
                Ok(outcome) => outcome,
                Err(_) if transactional.may_be_committed => TransactionOutcome::Unknown,
                Err(_) => TransactionOutcome::Aborted,
            };
            context.history().end_transaction(transaction, outcome);

            if let Err(error) = result {
                sim.log(|| format!("{}: {}", client.name, error.name()));
                sim.think(SECOND, 12 * SECOND).await;
                break;
            }
            if outcome == TransactionOutcome::Aborted {
                // Rewind to the committed offset, which the aborted transaction did not change.
                next = committed_offset(&mut client, PIPELINE_GROUP, &topic_partition).await.max(0);
                continue;
            }

            next = last.offset + 1;
        }
    }

    client.disconnect_all();
}

/// Returns a few durable orders, starting at offset `from`.
async fn durable_orders(
    context: &ClientContext,
    client: &mut Client,
    topic_partition: &TopicPartition,
    from: i64,
) -> Vec<Read> {
    match fetch(client, topic_partition, from, Isolation::Committed).await {
        Ok(Some(fetched)) => {
            let end = context.history().durable_end(topic_partition);
            let durable = fetched.records.into_iter().take_while(|read| read.offset < end);
            let durable: Vec<Read> = durable.take(1 + client.sim.index(20)).collect();
            for read in &durable {
                context.history().read(topic_partition, read.offset, read.value);
            }
            durable
        }
        Ok(None) => Vec::new(),
        Err(error) => {
            let detail = format!("{topic_partition:?} at {from}: {}", error.name());
            context.history().fail("committed offsets can be read from", detail);
            Vec::new()
        }
    }
}

/// Writes `values` and the offset after the `last` order in one transaction, and commits or aborts that at
/// random. Errors: the error that has ended the producer.
async fn invoice(
    context: &ClientContext,
    client: &mut Client,
    transactional: &mut Transactional,
    transaction: usize,
    orders: &TopicPartition,
    values: &[(Option<Value>, Value)],
    last: &Read,
) -> Result<TransactionOutcome, ErrorCode> {
    // Split the invoices at a random point between the two partitions.
    let half = client.sim.index(values.len() + 1);
    for (values, partition) in [(&values[..half], 0), (&values[half..], 1)] {
        if values.is_empty() {
            continue;
        }

        let topic_partition = (INVOICES.to_owned(), partition);
        for (_, value) in values {
            context.history().send(*value, &topic_partition, Some(transaction));
        }
        let offset = transactional.send(client, &topic_partition, values).await?;
        let values: Vec<Value> = values.iter().map(|(_, value)| *value).collect();
        context.history().acknowledge(&topic_partition, Some(offset), &values);
    }

    transactional.commit_offset(client, PIPELINE_GROUP, orders, last).await?;
    let sent_at = client.sim.now();
    let commits = client.sim.chance(850);
    transactional.end(client, commits).await?;
    if !commits {
        return Ok(TransactionOutcome::Aborted);
    }

    context.history().commit(PIPELINE_GROUP, orders, last.offset + 1, (sent_at, client.sim.now()));
    Ok(TransactionOutcome::Committed)
}
