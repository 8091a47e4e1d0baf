//! Hanging transactions: open in a partition, but unknown to every coordinator.
//!
//! A search describes the producers of every partition, so its page is not refreshed automatically.
//!
//! Source: KIP-664.

use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::extract::Query;
use axum::http::StatusCode;
use maud::{Markup, html};
use ottla_client::{Admin, HangingTransaction, Offset, TopicPartition};
use ottla_reports::json::OpenTransaction;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::tabs;
use crate::view::{
    Action, Confirmation, Icon, ListParams, Page, Paged, Section, Table, Tone, card, empty_state, format,
    link, notice, pager, topic_url,
};
use crate::{HttpError, Session};

/// The default of `transaction.max.timeout.ms`, after which every coordinator has ended a transaction.
const OLDER_THAN_SECONDS_DEFAULT: u64 = 900;
/// The choices for `older_than` on the page.
const AGES: [(u64, &str); 3] = [(900, "Idle for 15 minutes"), (60, "Idle for 1 minute"), (0, "Any age")];
/// Maximum number of partitions in a request, so that no step of a search takes long.
const BATCH_PARTITIONS_MAX: usize = 2000;
/// Maximum time to wait for the leaders of one batch.
const BATCH_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Deserialize)]
pub(super) struct Options {
    /// Minimum number of seconds since the transaction's last record.
    older_than: Option<u64>,
}

#[derive(Serialize)]
pub(super) struct Search {
    #[serde(flatten)]
    list: Paged<OpenTransaction>,
    checked_partition_count: usize,
    /// Number of partitions without a leader, or that the user may not read.
    skipped_partition_count: usize,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Abort {
    topic: String,
    partition: i32,
    start_offset: i64,
}

pub(super) async fn json(
    session: Session,
    params: ListParams,
    Query(options): Query<Options>,
) -> Result<Json<Search>, HttpError> {
    search(&session.cluster.admin(), &params, &options).await.map(Json)
}

pub(super) async fn page(
    session: Session,
    params: ListParams,
    Query(options): Query<Options>,
) -> Result<Markup, HttpError> {
    let found = search(&session.cluster.admin(), &params, &options).await?;
    let older_than = options.older_than.unwrap_or(OLDER_THAN_SECONDS_DEFAULT);

    let explanation = html! {
        "A hanging transaction is open in a partition, but unknown to its coordinator. It never ends by "
        "itself, and " code { "read_committed" } " consumers cannot read past it."
    };
    Ok(Page::new(&session, Section::Transactions, "Transactions").render(html! {
        (tabs("Hanging"))
        form.toolbar role="search" {
            input type="search" name="filter" value=(params.filter) placeholder="All topics"
                aria-label="Topic";
            select name="older_than" aria-label="Minimum time since the last record" {
                @for (seconds, label) in AGES {
                    option value=(seconds) selected[seconds == older_than] { (label) }
                }
            }
            input type="hidden" name="sort" value=(params.get("sort"));
            button.button { "Search" }
        }
        @if found.skipped_partition_count > 0 {
            (notice(Tone::Warning, html! {
                "The search skipped " (format::plural(found.skipped_partition_count, "partition"))
                " that you may not read, or whose leader did not respond."
            }))
        }
        @if found.list.total == 0 {
            @let checked = format::plural(found.checked_partition_count, "partition");
            @let title = format!("No hanging transactions in {checked}");
            (card("", empty_state(Icon::Check, &title, explanation)))
        } @else {
            (notice(Tone::Critical, explanation))
            (card("", html! { (rows(&params, &found.list.items)) (pager(&params, found.list.total)) }))
        }
    }))
}

/// Aborts a hanging transaction. Any other is left alone, because a marker in only one of its partitions
/// would break its atomicity.
pub(super) async fn abort(
    session: Session,
    confirmation: Confirmation,
    Json(Abort { topic, partition, start_offset }): Json<Abort>,
) -> Result<Json<OpenTransaction>, HttpError> {
    confirmation.require(&topic)?;

    let admin = session.cluster.admin();
    let start_offset = Offset(start_offset);
    let partitions = [TopicPartition::new(topic.as_str(), partition)];
    let hanging = admin.find_hanging_transactions(&partitions, Duration::ZERO).await?;
    if !hanging.iter().any(|transaction| transaction.start_offset == start_offset) {
        let message = "no hanging transaction starts at this offset; a coordinator ends the others by itself";
        return Err(HttpError::new(StatusCode::CONFLICT, message));
    }

    let producer = admin.abort_transaction(&partitions[0], start_offset).await?;
    let [partition] = partitions;
    Ok(Json(OpenTransaction::from(&HangingTransaction { partition, producer, start_offset })))
}

/// Searches the topics that match the filter for hanging transactions.
async fn search(admin: &Admin, params: &ListParams, options: &Options) -> Result<Search, HttpError> {
    let mut partitions = Vec::new();
    let mut partition_count = 0;
    for topic in admin.list_topics().await?.iter().filter(|topic| params.matches(&topic.name)) {
        let led = topic.partitions.iter().filter(|partition| partition.leader.is_some());
        partitions.extend(led.map(|partition| TopicPartition::new(Arc::clone(&topic.name), partition.index)));
        partition_count += topic.partitions.len();
    }

    // Find the partitions with any open transaction. Only those are then compared with the coordinators.
    let mut open = Vec::new();
    let mut checked_partition_count = 0;
    for batch in partitions.chunks(BATCH_PARTITIONS_MAX) {
        // A leader that does not respond would delay every further batch too.
        let Ok(described) = tokio::time::timeout(BATCH_TIMEOUT, admin.describe_producers(batch)).await else {
            break;
        };
        for (partition, producers) in described {
            let Ok(producers) = producers else { continue };
            checked_partition_count += 1;
            if producers.iter().any(|producer| producer.transaction_start.is_some()) {
                open.push(partition);
            }
        }
    }

    let older_than = Duration::from_secs(options.older_than.unwrap_or(OLDER_THAN_SECONDS_DEFAULT));
    let found = admin.find_hanging_transactions(&open, older_than).await?;
    let list = columns().select(params, found.iter().map(OpenTransaction::from).collect())?;

    let skipped_partition_count = partition_count - checked_partition_count;
    Ok(Search { list, checked_partition_count, skipped_partition_count })
}

fn columns() -> Table<'static, OpenTransaction> {
    Table::<OpenTransaction>::new("topic")
        .text("Topic", "topic", |open| &open.topic)
        .number("Partition", "partition", |open| open.partition)
        .number("Start offset", "start_offset", |open| open.start_offset)
        .number("Producer id", "producer_id", |open| open.producer_id)
        .ranked("Last record", "last_timestamp", |open| open.last_timestamp)
        .actions()
}

fn rows(params: &ListParams, transactions: &[OpenTransaction]) -> Markup {
    let rows = html! {
        @for transaction in transactions {
            @let OpenTransaction { topic, partition, start_offset, producer_id, .. } = transaction;
            @let consequence = format!(
                "The records that producer {producer_id} has written to partition {partition} since offset \
                 {start_offset} are aborted, and read_committed consumers will never see them."
            );
            @let body = json!({ "topic": topic, "partition": partition, "start_offset": start_offset });
            tr {
                td { (link(&topic_url(topic), topic)) }
                td.num { (partition) }
                td.num { (format::count(*start_offset)) }
                td.num { (producer_id) }
                td { (format::ago(transaction.last_timestamp)) }
                td.end.write {
                    (Action::new("Abort", "POST", "/api/v1/transactions/abort")
                        .class("small danger")
                        .body(&body)
                        .confirm_by_typing(&consequence, topic)
                        .done("Aborted the transaction."))
                }
            }
        }
    };
    columns().render(params, rows)
}
