//! Matching of transactional ids against the pattern of a ListTransactions request.

use ottla_metadata::pattern::{JOB_STEPS_MAX, Pattern};
use ottla_protocol::budget::Reservation;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::list_transactions_response::{ListTransactionsResponse, TransactionState};

use crate::request::RequestOrigin;

/// A ListTransactions response whose transactional ids a job matches against the request's pattern.
#[derive(Debug)]
pub struct TransactionListing {
    pub(crate) origin: RequestOrigin,
    pub(crate) pattern: String,
    pub(crate) response: ListTransactionsResponse,
    pub(crate) _memory: Option<Reservation>,
}

impl TransactionListing {
    /// Keeps the transactions whose id matches. A pattern that is invalid or too expensive fails the request.
    pub(crate) fn apply_pattern(&mut self) {
        let listed = std::mem::take(&mut self.response.transaction_states);
        match matching(&self.pattern, listed) {
            Some(matching) => self.response.transaction_states = matching,
            None => self.response = failed(ErrorCode::INVALID_REGULAR_EXPRESSION),
        }
    }
}

/// Returns the transactions whose id matches, or `None` if the expression is invalid or too expensive.
fn matching(expression: &str, listed: Vec<TransactionState>) -> Option<Vec<TransactionState>> {
    let pattern = Pattern::new(expression).ok()?;
    let mut matcher = pattern.matcher(JOB_STEPS_MAX);

    let mut matching = Vec::new();
    for transaction in listed {
        if matcher.matches(&transaction.transactional_id).ok()? {
            matching.push(transaction);
        }
    }
    Some(matching)
}

pub(crate) fn failed(error: ErrorCode) -> ListTransactionsResponse {
    ListTransactionsResponse { error_code: error.into(), ..Default::default() }
}
