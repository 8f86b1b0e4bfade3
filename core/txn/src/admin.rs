//! DescribeTransactions and ListTransactions for one partition of `__transaction_state`. KIP-664, KIP-994.

use std::collections::BTreeSet;

use trialog_wire::list_transactions_response::TransactionState;
use trialog_wire::{ErrorCode, Str};

use super::{Reply, Response, State, Transactions};

/// Selects transactional ids. An id must pass every part.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Filter {
    /// The states to list.
    pub states: Vec<State>,
    /// The producer ids to list; empty for all.
    pub producer_ids: BTreeSet<i64>,
    /// The latest transaction must have begun more than this many milliseconds ago; negative for no limit.
    pub older_than_ms: i64,
}

impl Transactions {
    pub(super) fn describe(&self, id: &Str) -> Response {
        let current = self.ids.get(id);
        let current = current.ok_or(ErrorCode::TRANSACTIONAL_ID_NOT_FOUND)?;
        Ok(Reply::Described(Box::new(current.clone())))
    }

    pub(super) fn list(&self, filter: &Filter, now_ms: i64) -> Reply {
        let listed = self.ids.iter().filter(|(_, current)| {
            let (producer_id, age_ms) = (
                current.producer.id.0,
                now_ms.saturating_sub(current.start_ms),
            );
            filter.states.contains(&current.state)
                && (filter.producer_ids.is_empty() || filter.producer_ids.contains(&producer_id))
                && (filter.older_than_ms < 0 || age_ms > filter.older_than_ms)
        });
        let listed = listed.map(|(id, current)| TransactionState {
            transactional_id: id.clone(),
            producer_id: current.producer.id.0,
            transaction_state: Str::from_static(current.state.name()),
            ..Default::default()
        });
        Reply::Listed(listed.collect())
    }
}
