//! The effect of memory on a Fetch response: its budget, and the bound on its size.

use trialog_base::config::memory::Budget;
use trialog_sim_base::Invariant;
use trialog_sim_model::ledger::Debtor;
use trialog_sim_model::{Log, Model};
use trialog_wire::wire::{Parts, batch};

use super::Exchange;
use crate::responses::Responses;
use crate::responses::memory::{Content, Limit, violate};

/// Records may keep alive a block of this many times their size.
const BLOCK_FACTOR: u64 = 8;

#[derive(Clone, Copy, Debug)]
pub(super) struct Batch {
    log: Log,
    last_offset: i64,
    bytes: u64,
}

pub(super) fn batches_of(log: Log, records: &Parts) -> Vec<Batch> {
    let bytes = records.to_bytes();
    let batches = batch::batches(&bytes).map_while(Result::ok);
    Vec::from_iter(batches.map(|batch| Batch {
        log,
        last_offset: batch.header.last_offset().0,
        bytes: batch.bytes.len() as u64,
    }))
}

impl Batch {
    fn has_records(&self) -> bool {
        self.bytes > batch::HEADER_LEN as u64
    }
}

impl Exchange<'_> {
    /// Whether the response has more than empty batches of `log`.
    pub(super) fn has_records(&self, log: Log) -> bool {
        (self.batches.iter()).any(|batch| batch.log == log && batch.has_records())
    }

    fn bytes(&self) -> u64 {
        self.batches.iter().map(|batch| batch.bytes).sum()
    }

    pub(super) fn is_compacted(&self, log: Log, model: &Model) -> bool {
        let topics = &model.topics;
        topics.rules_in(self.node_view.image, log.topic).compact
            || topics.was_compacted(&self.node_view.name(log))
    }

    /// A fetch reads until its grant is spent, and its last partition may take one more grant. The
    /// grant of a slow reader is less than it reads in a second. A consumer without a session may
    /// get one batch of its first partition and one of the partition whose turn it is.
    fn check_size(&self, limit: Limit, model: &mut Model) {
        let rate = self.request.memory.bytes_per_second.unwrap_or(u64::MAX);
        let grant = rate.clamp(limit.small_bytes(), limit.grant_max());
        let largest = self.batches.iter().map(|batch| batch.bytes).max();
        let may_rotate = self.params.follower.is_none() && self.params.epoch <= 0;
        let first = self.batches.first().filter(|_| may_rotate);
        let bytes_max = grant.max(first.map_or(0, |batch| batch.bytes))
            + grant.max(largest.unwrap_or(0))
            + limit.small_bytes();
        if self.bytes() > bytes_max {
            let problem = format!(
                "gets {} bytes of records, but its budget and its rate allow {bytes_max}",
                self.bytes()
            );
            violate(self.request.conn, &problem, model);
        }
    }
}

impl Responses {
    pub(super) fn check_fetch_memory(&mut self, fetch: &Exchange<'_>, model: &mut Model) {
        let request = fetch.request;
        let Some(memory) = self.memory.get_mut(&request.machine) else {
            return;
        };
        let limit = memory.limit(request.memory.budget.unwrap_or(Budget::TailFetches));
        let contents = fetch
            .batches
            .iter()
            .map(|batch| (Content::Batch(batch.log, batch.last_offset), batch.bytes));
        let largest_budget = match fetch.params.follower {
            Some(_) => Budget::ReplicaFetches,
            None => Budget::BacklogFetches,
        };
        memory.check_admission(
            request.conn,
            request.correlation,
            largest_budget,
            contents.collect(),
            model,
        );
        memory.check_charge(request.conn, request.correlation, 1 + BLOCK_FACTOR, model);
        fetch.check_size(limit, model);
        self.check_budget(fetch, limit, model);
        if fetch.params.follower.is_none() {
            // A consumer gets an empty batch only while that ends the log (`Read::skips_empty`). To
            // later fetches, the node is a Kafka whose log has never had it.
            for batch in fetch.batches.iter().filter(|batch| batch.has_records()) {
                let known = self.fetches.batches.entry((request.machine, batch.log));
                known.or_default().insert(batch.last_offset, batch.bytes);
            }
            self.check_min_bytes(fetch, model);
        }
    }

    /// Followers, consumers at the log end and consumers with a backlog use different budgets, so
    /// none of them can wait for another kind.
    fn check_budget(&self, fetch: &Exchange<'_>, limit: Limit, model: &mut Model) {
        let Some(budget) = fetch.request.memory.budget else {
            return;
        };
        let (reader, is_allowed) = if fetch.params.follower.is_some() {
            ("a follower", budget == Budget::ReplicaFetches)
        } else if budget == Budget::TailFetches {
            let old = fetch
                .batches
                .iter()
                .filter(|batch| self.was_readable(fetch, batch.log, batch.last_offset, model));
            let backlog: u64 = old.map(|batch| batch.bytes).sum();
            ("a consumer with a backlog", backlog <= limit.tail_bytes())
        } else if self.began_at_end(fetch, model) {
            ("a consumer at the log end", false)
        } else {
            (
                "a consumer",
                matches!(budget, Budget::BacklogFetches | Budget::SlowFetches),
            )
        };
        if !is_allowed {
            let problem = format!("is from {reader}, but uses {}", budget.name());
            violate(fetch.request.conn, &problem, model);
        }
    }

    /// A fetch does not time out if one partition already had its `min_bytes`, however little it gets.
    fn check_min_bytes(&mut self, fetch: &Exchange<'_>, model: &mut Model) {
        let Exchange {
            request,
            params,
            node_view,
            ..
        } = *fetch;
        let max_bytes = i64::from(params.max_bytes).min(node_view.fetch_max_bytes);
        if !(2..=max_bytes).contains(&i64::from(params.min_bytes)) || self.quotas.may_limit(request)
        {
            return;
        }
        let Some(overdue) = self.overslept(request, params, request.arrived, model) else {
            return;
        };
        for (&log, partition) in fetch.partitions {
            // The request's name of a deleted topic has no id any more, so its offset here is outdated.
            if node_view.image.topics.by_id(log.topic).is_none() {
                continue;
            }
            let backlog = self.known_backlog(fetch, log, model);
            if backlog.min(partition.max_bytes.into()) >= i64::from(params.min_bytes) {
                let message = format!(
                    "a fetch waited for {} bytes, although it lagged by {backlog}: {overdue}",
                    params.min_bytes
                );
                self.violate_at(
                    log,
                    partition.offset,
                    Invariant::Late,
                    &message,
                    node_view,
                    model,
                );
            }
        }
    }

    /// A lower bound of the local bytes that a fetch could read when it arrived.
    fn known_backlog(&self, fetch: &Exchange<'_>, log: Log, model: &Model) -> i64 {
        let (name, from) = (fetch.node_view.name(log), fetch.partitions[&log].offset);
        // A tiered log that has lost its start seeks even records without a copy in the object
        // store. Kafka's `ReplicaManager.handleOffsetOutOfRangeError` also reads remotely whatever
        // lies between the log start and the local start.
        let view = fetch.node_view.view(log);
        let is_remote = from < model.tiers.copied_end(&name)
            || view.is_some_and(|view| view.config.tiering.is_some() && from < view.start.0);
        if fetch.is_compacted(log, model) || is_remote {
            return 0;
        }
        // There may be other batches between the known ones.
        let known = self.fetches.batches.get(&(fetch.request.machine, log));
        let unread = known.into_iter().flat_map(|known| known.range(from..));
        let old = unread.take_while(|(last, _)| self.was_readable(fetch, log, **last, model));
        old.map(|(_, bytes)| *bytes as i64).sum()
    }

    fn was_readable(&self, fetch: &Exchange<'_>, log: Log, offset: i64, model: &Model) -> bool {
        let since = self.readable_since(fetch, log, offset, model);
        since.is_some_and(|since| since < fetch.request.arrived)
    }

    /// Whether the fetch got records, but must have begun before any of its partitions had one.
    fn began_at_end(&self, fetch: &Exchange<'_>, model: &Model) -> bool {
        let request = fetch.request;
        let start = Debtor::Wakeup(request.machine).owes_since(request.arrived);
        let start = self.once_unblocked(request, start);
        !fetch.batches.is_empty()
            && !fetch.has_unknown_topic
            && fetch.partitions.iter().all(|(log, partition)| {
                self.term(request, *log, fetch.node_view)
                    .is_some_and(|term| {
                        let committed_at = term.committed.passed(partition.offset);
                        committed_at.is_none_or(|at| model.ledger.overdue(start, at).is_some())
                    })
            })
    }
}
