//! Rejects the batch of a producer that is new to its partition, if the partition or the broker has too many producer ids.
//!
//! The error is not retriable, so the application learns at once that the batch was not written. Two kinds of producer continue beyond
//! the broker's limit: those of a partition with few ids, and those that [`IdReserve`] admits.

use std::time::Duration;

use trialog_base::config::limits::{Limit, RESERVE_DIVISOR};
use trialog_base::io::Cx;
use trialog_base::mutate;
use trialog_base::time::Instant;
use trialog_coordinator::{LimitDecision, ReserveAccess, Usage};
use trialog_log::LogView;
use trialog_partition::LocalLogs;
use trialog_wire::ErrorCode;
use trialog_wire::batch::BatchHeader;
use trialog_wire::ids::LogId;

use super::append::Outcome;
use crate::api::context::Client;
use crate::api::id_reserve::{IdKind, IdRequest, IdReserve};
use crate::instrumentation::Mutant;

/// Counting visits every log, so a count is used for this long.
const RECOUNT_INTERVAL: Duration = Duration::from_secs(1);

/// The number of producer ids on this broker.
#[derive(Clone, Debug, Default)]
pub(super) struct ProducerLimits {
    /// The sum over all logs at the last count, plus the producers that were admitted since.
    total: usize,
    /// The number of logs at the last count.
    logs: usize,
    recount_at: Instant,
}

/// The sender of a batch, with the transactional id of its request.
pub(super) type Sender<'a> = (&'a Client, Option<&'a str>);

impl ProducerLimits {
    /// Admits a batch that is about to be appended to `log`.
    pub fn admit(
        &mut self,
        cx: &mut Cx,
        logs: &LocalLogs,
        reserve: &mut IdReserve,
        (client, transactional_id): Sender,
        log: LogId,
        header: &BatchHeader,
    ) -> Result<(), Box<Outcome>> {
        let (id, config) = (header.producer_id, logs.config);
        if id.0 < 0 {
            return Ok(());
        }
        let is_known = logs.store.producer(log, id).is_some();
        mutate!(cx.mutants, Mutant::RejectKnownProducerAtLimit => let is_known = false);
        if is_known {
            return Ok(());
        }
        // The append fails with a retriable error if this broker cannot lead the partition now.
        let partition = logs
            .partitions
            .of(log)
            .filter(|partition| partition.usable(None).is_ok());
        let Some(view) = partition
            .and(logs.store.view(log))
            .filter(|view| view.health.is_online())
        else {
            return Ok(());
        };
        self.recount(cx.now.mono, logs);
        let is_verified =
            header.is_transactional() && config.transaction_partition_verification_enable();
        let reached = self.reached(logs, &view, is_verified);
        mutate!(cx.mutants, Mutant::ExceedProducerIdLimit if !reached.is_empty() => return Ok(()));
        let Some(&(first, usage)) = reached.first() else {
            self.total += 1;
            return Ok(());
        };

        let id_request = IdRequest {
            kind: IdKind::Producer,
            client: &client.requester(),
            name: transactional_id.unwrap_or(view.topic),
            limit: usage.capacity,
        };
        let spent = (reached.iter()).find(|(_, usage)| usage.used >= usage.with_reserve().capacity);
        let is_admitted =
            spent.is_none() && reserve.access(cx, config, id_request) == ReserveAccess::Open;
        let decision = LimitDecision {
            limit: spent.map_or(first, |(limit, _)| *limit),
            id: format!("{}-{}", view.topic, view.partition.0).into(),
            is_admitted,
        };
        reserve.record(cx, id_request, &decision);
        if is_admitted {
            self.total += 1;
            return Ok(());
        }
        let LimitDecision { limit, id, .. } = decision;
        if is_verified {
            reserve.bar(cx.now.mono, config, id_request, limit);
        }
        let (property, value) = (limit.property(), config.limit(limit));
        let why = format!(
            "{id} accepts no new producer id, because the broker has reached {property}={value}"
        );
        Err(Box::new(Outcome::because(ErrorCode::POLICY_VIOLATION, why)))
    }

    fn recount(&mut self, now: Instant, logs: &LocalLogs) {
        if now < self.recount_at {
            return;
        }
        // An import brings the producers of weeks at once. They must not lock out other topics.
        let writable = logs.store.logs().filter(|log| !logs.is_importing(*log));
        (self.total, self.logs) = (0, 0);
        for view in writable.filter_map(|log| logs.store.view(log)) {
            self.total += view.producer_usage(logs.config, Limit::ProducerIds);
            self.logs += 1;
        }
        self.recount_at = now + RECOUNT_INTERVAL;
    }

    /// The limits that a new producer of this log would exceed.
    fn reached(&self, logs: &LocalLogs, view: &LogView, is_verified: bool) -> Vec<(Limit, Usage)> {
        let config = logs.config;
        let small = config.limit(Limit::ProducerIds) / RESERVE_DIVISOR / self.logs.max(1);
        let is_small = view.producer_usage(config, Limit::ProducerIds) < small;
        let own = view.producer_usage(config, Limit::PartitionProducerIds);
        let usages = [
            Some((Limit::PartitionProducerIds, own)),
            (!is_small).then_some((Limit::ProducerIds, self.total)),
        ];
        let usages = usages.into_iter().flatten().map(|(limit, used)| {
            let capacity = if is_verified {
                config.limit_for_transactions(limit)
            } else {
                config.limit(limit)
            };
            (limit, Usage { used, capacity })
        });
        Vec::from_iter(usages.filter(|(_, usage)| usage.used >= usage.capacity))
    }
}
