//! Rejects the batch of an idempotent producer that is new to its partition, if the partition or the broker has too many producer ids.
//!
//! The error is not retriable, so the application learns at once that the batch was not written.

use std::time::Duration;

use trialog_base::config::limits::Limit;
use trialog_base::event::Event;
use trialog_base::io::Cx;
use trialog_base::mutate;
use trialog_base::time::Instant;
use trialog_partition::LocalLogs;
use trialog_wire::ErrorCode;
use trialog_wire::batch::BatchHeader;
use trialog_wire::ids::LogId;

use super::append::Outcome;
use crate::instrumentation::Mutant;

/// Counting visits every log, so a count is used for this long.
const RECOUNT_INTERVAL: Duration = Duration::from_secs(1);

/// The number of producer ids on this broker.
#[derive(Clone, Debug, Default)]
pub(super) struct ProducerLimits {
    /// The sum over all logs at the last count, plus the producers that were admitted since.
    total: usize,
    recount_at: Instant,
}

impl ProducerLimits {
    /// Admits a batch that is about to be appended to `log`.
    pub fn admit(
        &mut self,
        cx: &mut Cx,
        logs: &LocalLogs,
        log: LogId,
        header: &BatchHeader,
    ) -> Result<(), Box<Outcome>> {
        let id = header.producer_id;
        if id.0 < 0 {
            return Ok(());
        }
        let is_known = logs.store.producer(log, id).is_some();
        mutate!(cx.mutants, Mutant::RejectKnownProducerAtLimit => let is_known = false);
        // Rejecting a verified batch saves nothing, because the abort marker adds the producer too. The limit on transactional ids applies.
        let is_verified =
            || header.is_transactional() && logs.config.transaction_partition_verification_enable();
        if is_known || is_verified() {
            return Ok(());
        }
        // The append fails with a retriable error if this broker cannot lead the partition now.
        let partition = logs
            .partitions
            .of(log)
            .filter(|partition| partition.usable(None).is_ok());
        let Some(view) = partition
            .and(logs.store.view(log))
            .filter(|view| view.online)
        else {
            return Ok(());
        };
        if cx.now.mono >= self.recount_at {
            // An import brings the producers of weeks at once. They must not lock out other topics.
            let writable = logs.store.logs().filter(|log| !logs.is_importing(*log));
            let views = writable.filter_map(|log| logs.store.view(log));
            self.total = views.map(|view| view.producers).sum();
            self.recount_at = cx.now.mono + RECOUNT_INTERVAL;
        }
        let reached = [
            (Limit::PartitionProducerIds, view.producers),
            (Limit::ProducerIds, self.total),
        ]
        .into_iter()
        .find(|(limit, used)| *used >= logs.config.limit(*limit));
        mutate!(cx.mutants, Mutant::ExceedProducerIdLimit => let reached = None);
        let Some((limit, _)) = reached else {
            self.total += 1;
            return Ok(());
        };
        let (property, value) = (limit.property(), logs.config.limit(limit));
        let partition = format!("{}-{}", view.topic, view.partition.0);
        let why = format!(
            "{partition} accepts no new producer id, because the broker has reached {property}={value}"
        );
        cx.out.event(Event::LimitReached {
            property,
            resource: partition.into(),
        });
        Err(Box::new(Outcome::because(ErrorCode::POLICY_VIOLATION, why)))
    }
}
