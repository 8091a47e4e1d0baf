//! One transactional id, with its latest transaction.

use std::collections::BTreeMap;

use axum::Json;
use axum::extract::Query;
use maud::{Markup, html};
use ottla_protocol::types::TopicPartition;
use ottla_reports::json::{Transaction, TransactionListing};
use serde::Deserialize;

use super::{is_open, state_badge};
use crate::view::{
    Icon, ListParams, Page, Section, Table, card, empty_state, format, link, live, tile, tiles, topic_url,
};
use crate::{HttpError, Session};

#[derive(Deserialize)]
pub(super) struct Selection {
    id: String,
}

pub(super) async fn json(
    session: Session,
    Query(selection): Query<Selection>,
) -> Result<Json<Transaction>, HttpError> {
    load(&session, &selection.id).await.map(Json)
}

pub(super) async fn page(
    session: Session,
    Query(selection): Query<Selection>,
    params: ListParams,
) -> Result<Markup, HttpError> {
    let transaction = load(&session, &selection.id).await?;
    let Transaction { listing, producer_epoch, partitions, .. } = &transaction;
    let TransactionListing { transactional_id: id, state, producer_id, coordinator } = listing;
    let timeout = format!("The timeout is {}.", format::millis(transaction.timeout_ms as f64));

    let topics = Vec::from_iter(by_topic(partitions));
    let columns = Table::<(&str, Vec<i32>)>::new("topic").text("Topic", "topic", |topic| topic.0).ranked(
        "Partitions",
        "partitions",
        |topic| topic.1.len(),
    );
    let table = columns.show(&params, &topics, |(topic, indexes)| {
        html! {
            tr {
                td { (link(&topic_url(topic), topic)) }
                td.wrap { (indexes.iter().map(i32::to_string).collect::<Vec<_>>().join(", ")) }
            }
        }
    });

    let content = html! {
        (tiles(html! {
            @match transaction.started {
                Some(at) if is_open(state) => {
                    @let age_ms = format::now().saturating_sub(at).max(0);
                    (tile("Open for", format::millis(age_ms as f64), timeout))
                }
                Some(at) => (tile("Last started", format::ago(at), timeout)),
                None => (tile("Last started", "Never", timeout)),
            }
            (tile("Producer id", producer_id, format!("Epoch {producer_epoch}")))
            (tile("Coordinator", format!("Broker {coordinator}"), ""))
        }))
        (card("Partitions", html! {
            @if partitions.is_empty() {
                (empty_state(Icon::Check, "No partition waits for this producer", html! {
                    "While a transaction is open, " code { "read_committed" } " consumers of its partitions "
                    "stop at its first record."
                }))
            } @else {
                (table)
            }
        }))
    };

    let page = Page::detail(&session, Section::Transactions, id).subtitle(state_badge(state));
    Ok(page.render(live("transaction", content)))
}

async fn load(session: &Session, id: &str) -> Result<Transaction, HttpError> {
    if session.cluster.lacks_internal_topic(|topics| topics.has_transaction_state).await {
        return Err(HttpError::not_found("the cluster has no transactions yet (TRANSACTIONAL_ID_NOT_FOUND)"));
    }
    Ok(Transaction::from(&session.cluster.admin().describe_transaction(id).await?))
}

/// Returns the indexes of `partitions` by topic.
fn by_topic(partitions: &[TopicPartition]) -> BTreeMap<&str, Vec<i32>> {
    let mut topics = BTreeMap::<_, Vec<_>>::new();
    for TopicPartition { topic, partition } in partitions {
        topics.entry(&**topic).or_default().push(*partition);
    }
    topics
}
