//! The effect of memory on a Fetch response: its budget, its size, and the partitions it may omit.

use std::collections::BTreeMap;

use bytes::Bytes;
use trialog_base::config::memory::Budget;
use trialog_log::format::names::LOG;
use trialog_sim_base::Invariant;
use trialog_sim_base::net::MachineId;
use trialog_sim_model::exemptions::Exemption;
use trialog_sim_model::ledger::Debtor;
use trialog_sim_model::{Log, Model, NodeView};
use trialog_wire::ids::ConnId;
use trialog_wire::wire::batch::BatchHeader;
use trialog_wire::wire::{Parts, batch};

use super::{BATCH_MAX, FetchParams, PartitionParams};
use crate::responses::memory::{Content, Limit, violate};
use crate::responses::{InFlight, Responses};

/// Records may keep alive a block of this many times their size.
const BLOCK_FACTOR: u64 = 8;

/// What earlier responses have shown.
#[derive(Clone, Debug, Default)]
pub struct FetchHistory {
    pub omissions: BTreeMap<ConnId, BTreeMap<Log, Omissions>>,
    /// The batches that consumers have received, by their last offsets.
    batches: BTreeMap<(MachineId, Log), BTreeMap<i64, Batch>>,
}

/// The short responses in a row that have omitted a partition.
#[derive(Clone, Copy, Debug, Default)]
pub struct Omissions {
    count: usize,
    /// The most partitions that one of their fetches had. A list can shrink while it is served in
    /// order: a follower with a full disk drops each partition whose records it cannot write.
    partitions_max: usize,
}

impl Omissions {
    /// Adds a response to a fetch of so many `partitions`. One that has timed out serves none.
    fn add(mut self, partitions: usize, shortage: Option<Shortage>) -> Omissions {
        self.count += usize::from(shortage != Some(Shortage::TimedOut));
        self.partitions_max = self.partitions_max.max(partitions);
        self
    }

    /// Each short response serves a partition, so each partition gets its turn within one round. A
    /// second round allows for a change of the client's list.
    fn is_starvation(self) -> bool {
        self.count > 2 * self.partitions_max
    }
}

/// A fetch and its response.
pub(super) struct Exchange<'a> {
    pub request: &'a InFlight,
    pub params: &'a FetchParams,
    pub partitions: &'a BTreeMap<Log, PartitionParams>,
    /// `partitions` lacks a topic of the response, which may have been deleted during the fetch.
    pub has_unknown_topic: bool,
    pub batches: &'a [Batch],
    pub node_view: &'a NodeView<'a>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Batch {
    log: Log,
    base_offset: i64,
    last_offset: i64,
    bytes: u64,
}

/// Why a response may omit records that its client has requested.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Shortage {
    /// Its other records may have used up the least grant.
    Spent,
    /// It has other records, so a batch above this least grant may not fit.
    BatchAbove(u64),
    /// It has waited for memory until its deadline. `assumptions` says what a client may get then.
    TimedOut,
}

pub(super) fn batches_of(log: Log, records: &Parts) -> Vec<Batch> {
    let bytes = records.to_bytes();
    let batches = batch::batches(&bytes).map_while(Result::ok);
    Vec::from_iter(batches.map(|batch| Batch {
        log,
        base_offset: batch.header.base_offset.0,
        last_offset: batch.header.last_offset().0,
        bytes: batch.bytes.len() as u64,
    }))
}

impl Exchange<'_> {
    fn bytes(&self) -> u64 {
        self.batches.iter().map(|batch| batch.bytes).sum()
    }

    /// The batches in the segment files of `log`, up to the first unreadable one of each.
    pub(super) fn stored_headers(&self, log: Log) -> Vec<BatchHeader> {
        let Some((root, dir)) = self.node_view.location(log) else {
            return Vec::new();
        };
        let disk = self.node_view.disk;
        let files = disk.list(root, &[&dir]).unwrap_or_default();
        let segments = files.iter().filter(|file| file.ends_with(LOG));
        let batches = segments.flat_map(|file| {
            let content = disk.content(root, &[&dir], file).unwrap_or_default();
            batch::stored_batches(&Bytes::copy_from_slice(content)).flatten()
        });
        batches.map(|batch| batch.header).collect()
    }

    pub(super) fn is_compacted(&self, log: Log, model: &Model) -> bool {
        let topics = &model.topics;
        topics.rules_in(self.node_view.image, log.topic).compact
            || topics.was_compacted(&self.node_view.name(log))
    }

    fn shortage(&self, limit: Limit, now: u64) -> Option<Shortage> {
        let memory = self.request.memory;
        let is_due = now - self.request.arrived >= self.params.max_wait() / 1000 * 999;
        if memory.may_time_out && memory.waited_until == now && is_due {
            return Some(Shortage::TimedOut);
        }
        let grant_min = if memory.was_slow {
            limit.small_bytes()
        } else {
            limit.grant_min()
        };
        let blocks = BLOCK_FACTOR * (self.bytes() + self.batches.len() as u64);
        if self.batches.is_empty() {
            None
        } else if blocks.max(memory.reserved_bytes) >= grant_min {
            Some(Shortage::Spent)
        } else {
            Some(Shortage::BatchAbove(grant_min))
        }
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
    /// Checks the rules of memory, and returns the excuse for omitted partitions, if there is one.
    pub(super) fn check_fetch_memory(
        &mut self,
        fetch: &Exchange<'_>,
        model: &mut Model,
    ) -> Option<Shortage> {
        let request = fetch.request;
        let memory = self.memory.get_mut(&request.machine)?;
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
            let has_records = |batch: &&Batch| batch.bytes > batch::HEADER_LEN as u64;
            for batch in fetch.batches.iter().filter(has_records) {
                let known = self.fetches.batches.entry((request.machine, batch.log));
                known.or_default().insert(batch.last_offset, *batch);
            }
            self.check_min_bytes(fetch, model);
        }
        fetch.shortage(limit, model.now)
    }

    pub(super) fn may_omit(
        &self,
        fetch: &Exchange<'_>,
        log: Log,
        shortage: Shortage,
        model: &Model,
    ) -> bool {
        let Shortage::BatchAbove(grant_min) = shortage else {
            return true;
        };
        let next = self.known_batches(fetch, log).next();
        let next = next.filter(|batch| batch.base_offset <= fetch.partitions[&log].offset);
        // Kafka's `Cleaner` may have removed that batch since, and the one after it can have any size.
        let is_stored = |batch: &&Batch| {
            fetch.stored_headers(log).iter().any(|header| {
                header.last_offset().0 == batch.last_offset && header.size() as u64 == batch.bytes
            })
        };
        let next = next.filter(|batch| !fetch.is_compacted(log, model) || is_stored(batch));
        next.map_or(BATCH_MAX as u64, |batch| batch.bytes) > grant_min
    }

    /// Checks that each of the `omitted` partitions, which would have fit the request, gets its turn.
    pub(super) fn check_starvation(
        &mut self,
        fetch: &Exchange<'_>,
        shortage: Option<Shortage>,
        omitted: &[Log],
        model: &mut Model,
    ) {
        let Exchange {
            request,
            params,
            node_view,
            ..
        } = *fetch;
        let earlier = self
            .fetches
            .omissions
            .remove(&request.conn)
            .unwrap_or_default();
        for &log in omitted {
            let since = self.available_since(
                request,
                params,
                log,
                fetch.partitions[&log],
                node_view,
                model,
            );
            if since.is_none_or(|since| since >= request.arrived) {
                continue;
            }
            model.exempt(Exemption::ShortResponse);
            let omissions = earlier.get(&log).copied().unwrap_or_default();
            let omissions = omissions.add(fetch.partitions.len(), shortage);
            self.fetches
                .omissions
                .entry(request.conn)
                .or_default()
                .insert(log, omissions);
            if omissions.is_starvation() {
                let (count, name) = (omissions.count, node_view.name(log));
                let problem = format!("gets {count} short responses in a row without {name}");
                violate(request.conn, &problem, model);
            }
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

    /// A fetch does not wait if one partition already had its `min_bytes`, however little it gets.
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
        let response = Debtor::Wakeup(request.machine).owes_since(request.arrived);
        let Some(overdue) =
            model.overdue(self.once_unblocked(request, request.after_memory_wait(response)))
        else {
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
        let unread = self.known_batches(fetch, log);
        let old =
            unread.take_while(|batch| self.was_readable(fetch, log, batch.last_offset, model));
        old.map(|batch| batch.bytes as i64).sum()
    }

    /// The known batches from the fetch offset on. There may be others between them.
    fn known_batches(&self, fetch: &Exchange<'_>, log: Log) -> impl Iterator<Item = &Batch> {
        let from = fetch.partitions[&log].offset;
        let known = self.fetches.batches.get(&(fetch.request.machine, log));
        known
            .into_iter()
            .flat_map(move |known| known.range(from..))
            .map(|(_, batch)| batch)
    }

    fn was_readable(&self, fetch: &Exchange<'_>, log: Log, offset: i64, model: &Model) -> bool {
        let Exchange {
            request,
            params,
            node_view,
            ..
        } = *fetch;
        let partition = PartitionParams {
            offset,
            ..fetch.partitions[&log]
        };
        let since = self.readable_since(request, params, log, partition, node_view, model);
        since.is_some_and(|since| since < request.arrived)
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

#[cfg(test)]
mod tests {
    use super::*;

    fn starves(lists: impl IntoIterator<Item = usize>) -> bool {
        let mut omissions = Omissions::default();
        lists.into_iter().any(|partitions| {
            omissions = omissions.add(partitions, Some(Shortage::Spent));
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
