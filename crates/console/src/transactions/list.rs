//! The list of the transactional ids of all coordinators.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::Json;
use axum::extract::Query;
use futures_util::future::join_all;
use maud::{Markup, html};
use ottla_protocol::collect::CollectTree;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::message::Request;
use ottla_protocol::messages::describe_transactions_request::DescribeTransactionsRequest;
use ottla_protocol::messages::list_transactions_request::ListTransactionsRequest;
use ottla_protocol::types::BrokerId;
use ottla_reports::json::TransactionListing;
use ottla_reports::{QueryError, Unavailable};
use serde::{Deserialize, Serialize};

use super::{OPEN_STATES, is_open, state_badge, tabs};
use crate::view::{
    Icon, ListParams, Page, Paged, Section, Table, card, empty_state, encode, filter_box_with, format, link,
    live, pager, unavailable,
};
use crate::{HttpError, Session};

/// Maximum time to wait for one coordinator, so that a frozen node delays the page only briefly.
const TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum number of ids that are described at once.
const DESCRIBED_COUNT_MAX: usize = 5_000;

#[derive(Deserialize)]
pub(super) struct Options {
    /// `true` to list only ids with an open transaction.
    #[serde(default)]
    open: bool,
}

#[derive(Serialize)]
pub(super) struct Transactions {
    #[serde(flatten)]
    list: Paged<Transaction>,
    unavailable: Vec<Unavailable>,
}

/// A transactional id. The optional fields are `None` if its coordinator did not describe it.
#[derive(Serialize)]
struct Transaction {
    #[serde(flatten)]
    listing: TransactionListing,
    /// Start of its latest transaction.
    started: Option<i64>,
    partition_count: Option<usize>,
}

pub(super) async fn json(
    session: Session,
    params: ListParams,
    Query(options): Query<Options>,
) -> Result<Json<Transactions>, HttpError> {
    load(&session, &params, &options).await.map(Json)
}

pub(super) async fn page(
    session: Session,
    params: ListParams,
    Query(options): Query<Options>,
) -> Result<Markup, HttpError> {
    let Transactions { list, unavailable: missing } = load(&session, &params, &options).await?;

    let open = html! {
        label.check {
            input type="checkbox" name="open" value="true" checked[options.open];
            "Only open transactions"
        }
    };
    Ok(Page::new(&session, Section::Transactions, "Transactions").render(html! {
        (tabs("Transactional ids"))
        (filter_box_with(&params, "Filter by transactional id", open))
        (live("transactions", html! {
            (unavailable(&missing))
            (card("", html! {
                @if list.total > 0 {
                    (rows(&params, &list.items))
                    (pager(&params, list.total))
                } @else if params.filter.is_empty() && !options.open {
                    (empty_state(Icon::Arrows, "No transactional producers yet", html! {
                        "A producer with a " code { "transactional.id" } " appears here when it starts."
                    }))
                } @else {
                    (empty_state(Icon::Search, "No transaction matches the filter", ""))
                }
            }))
        }))
    }))
}

/// Lists the ids, by default with open transactions first. It describes only those on the page, unless the
/// order depends on the descriptions.
async fn load(session: &Session, params: &ListParams, options: &Options) -> Result<Transactions, HttpError> {
    let state_filters = if options.open { OPEN_STATES.map(str::to_owned).into() } else { Vec::new() };
    let request = ListTransactionsRequest { state_filters, duration_filter: -1, ..Default::default() };
    let brokers = session.cluster.brokers().await?;
    let responses = join_all(brokers.iter().map(|broker| send(session, *broker, &request))).await;

    let mut listed = Vec::new();
    let mut unavailable = Vec::new();
    for (BrokerId(node), response) in brokers.into_iter().zip(responses) {
        let states = response.and_then(|response| match ErrorCode(response.error_code) {
            ErrorCode::NONE => Ok(response.transaction_states),
            code => Err(QueryError::Rejected(code)),
        });
        match states {
            Ok(states) => listed.push((node, states)),
            Err(error) => unavailable.push(Unavailable::new(node, error.to_string())),
        }
    }

    // The list grows with the cluster, so it is filtered and sorted on another thread.
    let filter = params.clone();
    let listing = crate::blocking::run(move || {
        let mut all = Vec::new();
        for (coordinator, states) in listed {
            for state in states.into_iter().filter(|state| filter.matches(&state.transactional_id)) {
                let listing = TransactionListing {
                    transactional_id: state.transactional_id,
                    state: state.transaction_state,
                    producer_id: state.producer_id,
                    coordinator,
                };
                all.push(Transaction { listing, started: None, partition_count: None });
            }
        }

        // Open transactions are first, and each part is in the order of the ids.
        all.sort_by(|Transaction { listing: a, .. }, Transaction { listing: b, .. }| {
            (is_open(&b.state), &a.transactional_id).cmp(&(is_open(&a.state), &b.transactional_id))
        });
        all
    });
    let mut all = listing.await?;

    // The start and the partitions take further requests. Unless they decide the order, they are loaded only
    // for the page.
    let params = params.clone();
    let needs_all = matches!(params.sort_column(), "started" | "partition_count");
    if needs_all {
        for transactions in all.chunks_mut(DESCRIBED_COUNT_MAX) {
            describe(session, transactions).await;
        }
    }
    let mut list = crate::blocking::run(move || columns().select(&params, all)).await??;
    if !needs_all {
        describe(session, &mut list.items).await;
    }
    Ok(Transactions { list, unavailable })
}

/// Adds the start and the number of partitions to `transactions`, and updates their states. A transaction
/// stays as it is if its coordinator fails.
async fn describe(session: &Session, transactions: &mut [Transaction]) {
    let mut requests = BTreeMap::<i32, DescribeTransactionsRequest>::new();
    for transaction in &*transactions {
        requests
            .entry(transaction.listing.coordinator)
            .or_default()
            .transactional_ids
            .push(transaction.listing.transactional_id.clone());
    }

    let responses =
        join_all(requests.iter().map(|(node, request)| send(session, BrokerId(*node), request))).await;
    let states = responses.iter().flatten().flat_map(|response| &response.transaction_states);
    let by_id = states
        .filter(|state| state.error_code == 0)
        .map(|state| (&state.transactional_id, state))
        .collect_map();

    for transaction in transactions {
        if let Some(state) = by_id.get(&transaction.listing.transactional_id) {
            transaction.listing.state.clone_from(&state.transaction_state);
            transaction.started = Some(state.transaction_start_time_ms).filter(|at| *at >= 0);
            transaction.partition_count = Some(state.topics.iter().map(|topic| topic.partitions.len()).sum());
        }
    }
}

async fn send<R: Request>(
    session: &Session,
    broker: BrokerId,
    request: &R,
) -> Result<R::Response, QueryError> {
    let sending = session.cluster.client().send_to(broker, request);
    Ok(tokio::time::timeout(TIMEOUT, sending).await.map_err(|_| QueryError::TimedOut)??)
}

fn columns() -> Table<'static, Transaction> {
    Table::<Transaction>::new("")
        .text("Transactional id", "transactional_id", |row| &row.listing.transactional_id)
        .text("State", "state", |row| &row.listing.state)
        .ranked("Started", "started", |row| row.started)
        .number("Partitions", "partition_count", |row| row.partition_count)
        .number("Producer id", "producer_id", |row| row.listing.producer_id)
        .number("Coordinator", "coordinator", |row| row.listing.coordinator)
}

fn rows(params: &ListParams, transactions: &[Transaction]) -> Markup {
    let rows = html! {
        @for transaction in transactions {
            @let id = &transaction.listing.transactional_id;
            tr {
                td { (link(&format!("/transactions/view?id={}", encode(id)), id)) }
                td { (state_badge(&transaction.listing.state)) }
                td {
                    @if let Some(at) = transaction.started { (format::ago(at)) }
                    @else { (format::UNKNOWN) }
                }
                td.num { (format::optional(transaction.partition_count, format::count)) }
                td.num { (transaction.listing.producer_id) }
                td.num { (transaction.listing.coordinator) }
            }
        }
    };
    columns().render(params, rows)
}
