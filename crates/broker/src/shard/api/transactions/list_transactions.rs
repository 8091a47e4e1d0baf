//! ListTransactions. The request is copied for every coordinator, so filters that can be large are applied
//! here, once.
//! Source: Kafka `TransactionStateManager.listTransactionStates`.

use std::collections::BTreeSet;

use ottla_coordinator::transaction::{TransactionRequest, TransactionResponse, empty_list_response};
use ottla_metadata::topic_name::TRANSACTION_STATE;
use ottla_protocol::collect::CollectTree;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::list_transactions_request::ListTransactionsRequest;
use ottla_protocol::messages::list_transactions_response::{ListTransactionsResponse, TransactionState};
use ottla_protocol::time::Now;

use super::MergeState;
use crate::request::RequestOrigin;
use crate::security::authorizer::ResourceType;
use crate::security::operations::AclOperation;
use crate::shard::api::{Apis, coordinators};
use crate::shard::context::ShardContext;
use crate::shard::job::Job;
use crate::shard::job::list_transactions::{TransactionListing, failed};
use crate::shard::rpc::ShardEffect;

/// Estimated bytes of a pattern job without its transactions. It bounds the number of jobs in flight.
const JOB_SIZE: usize = 1 << 20;

/// The filters of a request that the coordinators do not apply. An empty one selects everything.
pub(crate) struct Filters {
    producer_ids: BTreeSet<i64>,
    states: BTreeSet<String>,
    unknown_states: Vec<String>,
    pattern: String,
}

/// Sends a ListTransactions, with only its duration filter, to every transaction coordinator on this broker.
pub(super) fn list(apis: &mut Apis<'_>, origin: RequestOrigin, request: ListTransactionsRequest, now: Now) {
    let part = ListTransactionsRequest { duration_filter: request.duration_filter, ..Default::default() };
    let partitions = apis.cx.led_partitions(TRANSACTION_STATE).into_iter();
    let requests =
        partitions.map(|index| (Ok(index), TransactionRequest::ListTransactions(part.clone()))).collect();

    let filters = Filters {
        unknown_states: empty_list_response(&request).unknown_state_filters,
        producer_ids: request.producer_id_filters.into_iter().collect_set(),
        states: request.state_filters.into_iter().collect_set(),
        pattern: request.transactional_id_pattern.unwrap_or_default(),
    };
    coordinators::send_to_transactions(apis, origin, MergeState::List(filters), requests, now);
}

/// Combines the coordinators' lists. A partition that has moved to another broker lists nothing; any other
/// error is the error of the whole response.
pub(super) fn finish(
    cx: &mut ShardContext,
    origin: &RequestOrigin,
    filters: Filters,
    parts: Vec<TransactionResponse>,
) {
    let Filters { producer_ids, states, unknown_states, pattern } = filters;
    let access = cx.access(&origin.context);
    let is_selected = |transaction: &TransactionState| {
        (producer_ids.is_empty() || producer_ids.contains(&transaction.producer_id))
            && (states.is_empty() || states.contains(&transaction.transaction_state))
            && access.allows(
                AclOperation::Describe,
                ResourceType::TransactionalId,
                &transaction.transactional_id,
            )
    };

    let mut response =
        ListTransactionsResponse { unknown_state_filters: unknown_states, ..Default::default() };
    for part in parts {
        let TransactionResponse::ListTransactions(part) = part else { continue };
        match ErrorCode::from(part.error_code) {
            ErrorCode::NONE => {
                response.transaction_states.extend(part.transaction_states.into_iter().filter(is_selected))
            }
            ErrorCode::NOT_COORDINATOR => {}
            error => return cx.respond_with(origin, &failed(error)),
        }
    }

    if pattern.is_empty() {
        return cx.respond_with(origin, &response);
    }

    // Matching a client's regular expression can take long, so a job does it.
    let sizes = response
        .transaction_states
        .iter()
        .map(|transaction| size_of_val(transaction) + transaction.transactional_id.len());
    match cx.reserve_response(&cx.tenant(&origin.context), JOB_SIZE + sizes.sum::<usize>()) {
        Ok(_memory) => {
            let listing = TransactionListing { origin: origin.clone(), pattern, response, _memory };
            cx.rpc.push(ShardEffect::Run(Job::FilterTransactions(Box::new(listing))));
        }
        Err(error) => cx.respond_with(origin, &failed(error)),
    }
}
