//! Checks that a fetch delivers the records that its partitions have.
//!
//! No rule predicts what one response holds, or how soon a node wakes a fetch. Instead:
//!
//! - A fetch does not sleep until its timeout while a record is available.
//! - No partition starves. With up to `n` partitions in a fetch, at most `2n` responses in a row
//!   lack the same one, unless the client's own size limits explain that.

use std::collections::BTreeMap;

use trialog_sim_base::Invariant;
use trialog_sim_model::ledger::{Debtor, Overdue};
use trialog_sim_model::{Log, Model};
use trialog_wire::ids::Offset;

use super::{Exchange, FetchParams};
use crate::responses::{InFlight, Responses};

/// The responses in a row that have lacked the records of a partition.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::responses) struct Omissions {
    count: usize,
    /// The most partitions that one of their fetches had. A list can shrink while it is served in
    /// order: a follower with a full disk drops each partition whose records it cannot write.
    partitions_max: usize,
}

impl Omissions {
    /// Adds a response to a fetch of so many `partitions`.
    fn add(&mut self, partitions: usize) {
        self.count += 1;
        self.partitions_max = self.partitions_max.max(partitions);
    }

    /// Each response serves a partition, so each partition gets its turn within one round. A second
    /// round allows for a change of the client's list.
    fn is_starvation(self) -> bool {
        self.count > 2 * self.partitions_max
    }
}

impl Responses {
    /// `Some` if the fetch has timed out, although it has had a reason to respond `since` then.
    pub(in crate::responses) fn overslept(
        &self,
        request: &InFlight,
        params: &FetchParams,
        since: u64,
        model: &Model,
    ) -> Option<Overdue> {
        // A node's clock drifts by less than a thousandth.
        let has_timed_out = model.now - request.arrived >= params.max_wait() / 1000 * 999;
        let wakeup = Debtor::Wakeup(request.machine).owes_since(since.max(request.arrived));
        let wakeup = self.once_unblocked(request, request.after_memory_wait(wakeup));
        model
            .overdue(wakeup)
            .filter(|_| has_timed_out && params.max_wait > 0)
    }

    /// `served` got records. `omitted` got neither records nor an error, although the request's
    /// limits left space.
    pub(super) fn check_delivery(
        &mut self,
        fetch: &Exchange<'_>,
        served: &[Log],
        omitted: &[Log],
        model: &mut Model,
    ) {
        let (request, node_view) = (fetch.request, fetch.node_view);
        let earlier = self.fetches.omissions.remove(&request.conn);
        let mut current = BTreeMap::new();
        // A fetch that gives up its wait for memory serves no partition.
        let has_given_up = served.is_empty() && request.memory.waited_until > 0;
        for &log in served.iter().chain(omitted) {
            let Some(since) = self.available_since(fetch, log, model) else {
                continue;
            };
            let from = fetch.partitions[&log].offset;
            // A client that would get only the empty batches at the end of a log is made to wait.
            if !served.contains(&log) || fetch.has_records(log) {
                self.check_wait(fetch, log, model);
            }
            if since < request.arrived && !served.contains(&log) {
                let known = earlier.as_ref().and_then(|earlier| earlier.get(&log));
                let mut omissions = known.copied().unwrap_or_default();
                if !has_given_up {
                    omissions.add(fetch.partitions.len());
                }
                current.insert(log, omissions);
                if omissions.is_starvation() {
                    let count = omissions.count;
                    let message =
                        format!("a fetch starves: {count} responses in a row lack {from}");
                    self.violate_at(log, from, Invariant::Late, &message, node_view, model);
                }
            }
        }
        self.fetches.omissions.insert(request.conn, current);
    }

    /// A fetch must not sleep until its timeout while `log` has a record for it.
    pub(super) fn check_wait(&mut self, fetch: &Exchange<'_>, log: Log, model: &mut Model) {
        if fetch.params.min_bytes <= 1
            && let Some(since) = self.available_since(fetch, log, model)
            && let Some(overdue) = self.overslept(fetch.request, fetch.params, since, model)
        {
            let from = fetch.partitions[&log].offset;
            let message = format!(
                "a fetch slept until its timeout, although {from} was available: {overdue}"
            );
            self.violate_at(log, from, Invariant::Late, &message, fetch.node_view, model);
        }
    }

    /// Since when the record at the fetch offset is known to be readable and local. A download has
    /// only the deadline of its request.
    fn available_since(&self, fetch: &Exchange<'_>, log: Log, model: &Model) -> Option<u64> {
        let offset = fetch.partitions[&log].offset;
        let view = fetch.node_view.view(log);
        let is_remote =
            view.is_some_and(|view| view.config.may_be_tiered && Offset(offset) < view.start);
        self.readable_since(fetch, log, offset, model)
            .filter(|_| !is_remote)
    }

    /// Since when the reader of `fetch` is known to be allowed to read `offset`.
    pub(super) fn readable_since(
        &self,
        fetch: &Exchange<'_>,
        log: Log,
        offset: i64,
        model: &Model,
    ) -> Option<u64> {
        let (request, node_view) = (fetch.request, fetch.node_view);
        let term = self.term(request, log, node_view);
        if fetch.params.follower.is_some() {
            let is_held = self.may_be_held(request, log, offset, node_view, model);
            return term.filter(|_| !is_held)?.written.passed(offset);
        }
        let committed = self.committed_since(fetch, log, offset)?;
        let stable = match term {
            _ if !fetch.params.is_isolated => return Some(committed),
            Some(term) => &term.stable,
            None if self.has_transactions(log.topic, node_view.image) => &self.logs[&log].stable,
            None => return Some(committed),
        };
        Some(committed.max(stable.passed(offset)?))
    }

    /// Since when the high watermark of the responding node is known to be above `offset`.
    pub(super) fn committed_since(
        &self,
        fetch: &Exchange<'_>,
        log: Log,
        offset: i64,
    ) -> Option<u64> {
        match self.term(fetch.request, log, fetch.node_view) {
            Some(term) => term.committed.passed(offset),
            // A new leader starts from the high watermark that it had as a follower (Kafka's
            // `Partition.makeLeader`).
            None if self.replicated.contains(&log.topic) => None,
            None => self.logs.get(&log)?.ends.passed(offset),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn starves(lists: impl IntoIterator<Item = usize>) -> bool {
        let mut omissions = Omissions::default();
        lists.into_iter().any(|partitions| {
            omissions.add(partitions);
            omissions.is_starvation()
        })
    }

    #[test]
    fn the_last_partition_of_a_shrinking_list_waits_one_round_of_the_whole_list() {
        assert!(!starves([9, 7, 6, 5, 3, 2]));
        assert!(!starves([2; 4]));
        assert!(starves([2; 5]));
        assert!(starves([3, 2, 2, 2, 2, 2, 2]));
    }
}
