//! ListTransactions, versions 0 to 2: the transactions that this broker coordinates (KIP-664, KIP-994, KIP-1152).
//!
//! The list is empty, because there is no transaction coordinator. Tools therefore report every open transaction as hanging, which it is.

use crate::group::consumer::is_expression;
use crate::wire::{ErrorCode, ListTransactionsRequest, ListTransactionsResponse};

/// The states of a transaction, as Kafka names them.
const STATES: [&str; 8] = [
    "Empty",
    "Ongoing",
    "PrepareCommit",
    "PrepareAbort",
    "CompleteCommit",
    "CompleteAbort",
    "Dead",
    "PrepareEpochFence",
];

pub fn handle(request: ListTransactionsRequest) -> ListTransactionsResponse {
    let filters = request.state_filters.into_iter();
    let unknown = filters.filter(|name| !STATES.contains(&&**name));
    let pattern = request.transactional_id_pattern.as_deref();
    ListTransactionsResponse {
        error_code: match pattern {
            Some(pattern) if !is_expression(pattern) => ErrorCode::INVALID_REGULAR_EXPRESSION,
            Some(_) | None => ErrorCode::NONE,
        },
        unknown_state_filters: unknown.collect(),
        ..Default::default()
    }
}
