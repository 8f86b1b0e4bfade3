//! Reports why a partition rejects a request, as a decision.
//!
//! These functions are cold and take no argument that the accepting path would have to keep.

use trialog_base::decision;
use trialog_base::decision::Subject;
use trialog_base::io::Cx;
use trialog_wire::ErrorCode;
use trialog_wire::ids::LogId;

use crate::fetch::FetchPosition;
use crate::{LocalLogs, Partition};

impl Partition {
    #[cold]
    pub(crate) fn report_rejected_append(&self, cx: &mut Cx, error: ErrorCode) {
        decision!(
            cx.out,
            Subject::partition(&self.topic, self.index),
            "rejects an append",
            self.reason_of(error),
            error,
            leader = self.assignment().leader,
            leader_epoch = self.assignment().leader_epoch,
            isr = self.assignment().isr,
            min_isr = self.effective_min_isr()
        );
    }

    fn reason_of(&self, error: ErrorCode) -> &'static str {
        match error {
            ErrorCode::KAFKA_STORAGE_ERROR => "its log is offline or unreadable",
            ErrorCode::FENCED_LEADER_EPOCH => "the sender's leader epoch has ended",
            ErrorCode::UNKNOWN_LEADER_EPOCH => "it does not know the sender's leader epoch yet",
            ErrorCode::NOT_ENOUGH_REPLICAS => "the ISR is too small",
            ErrorCode::OFFSET_OUT_OF_RANGE => "the offset is out of range",
            ErrorCode::OFFSET_MOVED_TO_TIERED_STORAGE => "only the remote tier has the offset",
            ErrorCode::LEADER_NOT_AVAILABLE => "its high watermark is still that of an old epoch",
            ErrorCode::NOT_LEADER_OR_FOLLOWER if !self.is_open() => "its log is not open yet",
            ErrorCode::NOT_LEADER_OR_FOLLOWER if self.is_truncating() => "it is truncating",
            ErrorCode::NOT_LEADER_OR_FOLLOWER if self.is_verifying() => {
                "it has not compared its log since its restart"
            }
            ErrorCode::NOT_LEADER_OR_FOLLOWER => "it does not lead",
            _ => "the request is invalid for this log",
        }
    }
}

impl LocalLogs<'_> {
    /// Reports that a fetch at `position` gets `error`.
    #[cold]
    pub fn report_rejected_fetch(
        &self,
        cx: &mut Cx,
        log: LogId,
        position: &FetchPosition,
        error: ErrorCode,
    ) {
        if cx.out.decisions.is_enabled()
            && let Some((partition, view)) = self.partitions.of(log).zip(self.store.view(log))
        {
            decision!(
                cx.out,
                Subject::partition(&partition.topic, partition.index),
                "rejects a fetch",
                partition.reason_of(error),
                error,
                offset = position.offset,
                log_start = view.log_start,
                end = view.end,
                last_fetched_epoch = position.last_fetched_epoch,
                fetch_epoch = position.current_leader_epoch,
                leader_epoch = partition.assignment().leader_epoch
            );
        }
    }

    /// Reports that a DeleteRecords request for the records `below` an offset gets `error`.
    #[cold]
    pub fn report_rejected_deletion(&self, cx: &mut Cx, log: LogId, below: i64, error: ErrorCode) {
        if let Some(partition) = self.partitions.of(log) {
            decision!(
                cx.out,
                Subject::partition(&partition.topic, partition.index),
                "rejects a deletion of records",
                partition.reason_of(error),
                error,
                below,
                high_watermark = partition.high_watermark(),
                epoch_start = partition.epoch_start()
            );
        }
    }
}
