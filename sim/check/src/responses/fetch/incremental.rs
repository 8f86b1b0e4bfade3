//! Checks that an incremental response has the partitions with a change, and no others (KIP-227).
//!
//! A client does not notice a needless entry, but sessions exist to save them. Without a needed
//! one, a consumer shows a wrong lag, and a follower keeps records or takes over with an old high
//! watermark.

use trialog_sim_base::Invariant;
use trialog_sim_model::{Log, Model, NodeView};
use trialog_wire::wire::fetch_response::PartitionData;

use super::{Exchange, PartitionParams};
use crate::responses::Responses;

/// The offsets of a partition in the last response of its session that had it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Reported {
    high_watermark: i64,
    log_start: i64,
}

impl Reported {
    /// `data` is a successful entry.
    pub(super) fn of(data: &PartitionData) -> Reported {
        Reported {
            high_watermark: data.high_watermark,
            log_start: data.log_start_offset,
        }
    }
}

impl PartitionParams {
    /// Whether such an entry only repeats the previous one, although no request has named it since.
    pub(super) fn is_repeated_by(&self, data: &PartitionData) -> bool {
        !self.is_named
            && self.reported == Some(Reported::of(data))
            && (data.records.as_ref()).is_none_or(|records| records.is_empty())
    }
}

impl Responses {
    /// A read can return a new log start before it is durable, but only then must sessions report it.
    pub(super) fn note_log_start(&mut self, log: Log, node_view: &NodeView<'_>, model: &Model) {
        if let Some(view) = node_view.view(log) {
            let starts = self.fetches.log_starts.entry((node_view.machine, log));
            starts.or_default().advance(model.now, view.durable_start.0);
        }
    }

    /// Checks a partition that has no entry in the response. A fetch that times out also reports a
    /// high watermark or log start that has moved during its wait, like Kafka's
    /// `DelayedFetch.onComplete`.
    pub(super) fn check_unchanged(&mut self, fetch: &Exchange<'_>, log: Log, model: &mut Model) {
        let (request, node_view) = (fetch.request, fetch.node_view);
        let Some(reported) = fetch.partitions[&log].reported else {
            return;
        };
        let starts = self.fetches.log_starts.get(&(request.machine, log));
        let has_later_start =
            (node_view.view(log)).is_some_and(|view| view.log_start.0 > reported.log_start);
        let start_moved_at = (starts.filter(|_| has_later_start))
            .and_then(|starts| starts.passed(reported.log_start));
        let committed_at = self.committed_since(fetch, log, reported.high_watermark);
        let is_due = |at: u64| {
            at < request.arrived || self.overslept(request, fetch.params, at, model).is_some()
        };
        let (name, offset) = if committed_at.is_some_and(is_due) {
            ("high watermark", reported.high_watermark)
        } else if start_moved_at.is_some_and(is_due) {
            ("log start", reported.log_start)
        } else {
            return;
        };
        let message = format!("a fetch session omits that the {name} has passed {offset}");
        self.violate_at(log, offset, Invariant::Protocol, &message, node_view, model);
    }
}
