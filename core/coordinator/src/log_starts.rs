//! Passes the machines' requests for log start offsets to the node, and keeps the results for
//! their later calls.

use std::collections::BTreeSet;

use trialog_metadata::Image;
use trialog_wire::ids::Uuid;

use super::{Coordinator, LogStart, Machine, TraceEvent};

impl<M: Machine> Coordinator<M> {
    /// Whether a machine has requested a log start since [`Coordinator::take_requested_log_starts`].
    #[must_use]
    pub fn has_requested_log_starts(&self) -> bool {
        !self.requested_log_starts.is_empty()
    }

    /// The partitions whose log start the machines have requested. The node need not retry: a
    /// machine repeats its request for as long as it needs the result.
    pub fn take_requested_log_starts(&mut self) -> BTreeSet<(Uuid, i32)> {
        std::mem::take(&mut self.requested_log_starts)
    }

    /// Takes the log start that the leader of `partition` has reported.
    pub fn on_log_start(&mut self, partition: (Uuid, i32), start: LogStart) {
        if self.log_starts.insert(partition, start) != Some(start) {
            self.trace.push(|| TraceEvent::LogStart(partition, start));
        }
    }

    pub(super) fn forget_deleted_log_starts(&mut self, image: &Image) {
        (self.log_starts).retain(|(topic, _), _| image.topics.by_id(*topic).is_some());
    }
}
