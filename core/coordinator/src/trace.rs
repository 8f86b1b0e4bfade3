//! An optional trace of everything that enters and leaves a coordinator, which the simulator checks against its model.
//!
//! The wire shows a response only once it is committed. The trace also shows when, and in which order, the coordinator decided. It never
//! changes a decision, and a deployed node does not collect it.

use trialog_metadata::Image;
use trialog_wire::Str;
use trialog_wire::ids::{LeaderEpoch, LogId, Offset, PartitionIndex, ProducerId, Uuid};

use super::{LogStart, Machine, Record, Waiter};

/// One event of a coordinator.
#[derive(Clone, Debug)]
#[expect(missing_docs, reason = "each variant documents its fields")]
pub enum TraceEvent<M: Machine> {
    /// The metadata that the following events are based on.
    Metadata(Box<Image>),
    /// These topics were deleted.
    TopicsDeleted(Vec<Str>),
    /// The leader of the partition with this topic id and index has reported its log start.
    LogStart((Uuid, i32), LogStart),
    /// This node became the leader of a partition, and starts to load it.
    Elected {
        partition: PartitionIndex,
        log: LogId,
        epoch: LeaderEpoch,
        /// The replica does not lead yet, and only serves reads.
        is_read_only: bool,
    },
    /// The partition is loaded. Its log ends at `end`, with a batch of `last_epoch`.
    Loaded {
        partition: PartitionIndex,
        last_epoch: LeaderEpoch,
        end: Offset,
    },
    /// An append failed, and the partition is loaded again. The log has lost the batches at and after `from`.
    AppendFailed {
        partition: PartitionIndex,
        from: Offset,
    },
    /// This node no longer leads the partition.
    Resigned { partition: PartitionIndex },
    /// A request arrived.
    Request {
        partition: PartitionIndex,
        high_watermark: Offset,
        context: M::RequestContext,
        request: M::Request,
        /// Its client may create an id beyond a limit.
        has_reserve: bool,
    },
    /// That request is rejected, because the state has reached its memory limit.
    StateFull(Waiter),
    /// The state machine ran. `state` is the result of [`Machine::inspect`] afterwards.
    Decided {
        partition: PartitionIndex,
        cause: Cause,
        records: Vec<Record>,
        responses: Vec<(Waiter, M::Response)>,
        state: Vec<M::Response>,
    },
    /// A batch was appended, and the log now ends at `end`.
    Appended {
        partition: PartitionIndex,
        end: Offset,
    },
    /// A transaction marker was appended in `epoch`, whether or not the partition is loaded. It follows a batch of `previous_epoch`.
    Marker {
        partition: PartitionIndex,
        previous_epoch: LeaderEpoch,
        epoch: LeaderEpoch,
        end: Offset,
        producer: ProducerId,
        commit: bool,
    },
    /// A response was released for sending.
    Response(Waiter, M::Response),
}

/// Why a state machine runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// To handle the request that arrived last.
    Request,
    /// A timer is due.
    Timer,
    /// Topics have changed.
    Topics,
    /// The partition was just loaded.
    Loaded,
    /// An action has ended.
    Action,
    /// The next request needs space.
    Eviction,
}

/// Collects events once it is enabled.
#[derive(Clone, Debug, Default)]
pub struct Trace<M: Machine> {
    events: Option<Vec<TraceEvent<M>>>,
    /// The offset of the last image in the trace.
    image_offset: Option<Offset>,
}

impl<M: Machine> Trace<M> {
    /// Collects events from now on. The caller must [`take`](Trace::take) them regularly.
    pub fn enable(&mut self) {
        self.events.get_or_insert_default();
    }

    /// The events since the last call.
    pub fn take(&mut self) -> Vec<TraceEvent<M>> {
        self.events.as_mut().map(std::mem::take).unwrap_or_default()
    }

    pub(super) fn push(&mut self, event: impl FnOnce() -> TraceEvent<M>) {
        if let Some(events) = &mut self.events {
            events.push(event());
        }
    }

    /// Adds the image unless the trace already has it.
    pub(super) fn push_image(&mut self, image: &Image) {
        if self.image_offset.replace(image.offset) != Some(image.offset) {
            self.push(|| TraceEvent::Metadata(Box::new(image.clone())));
        }
    }

    /// Adds what `machine` has just decided.
    pub(super) fn push_decision(
        &mut self,
        partition: PartitionIndex,
        cause: Cause,
        machine: &M,
        ctx: &mut super::ContextOf<M>,
    ) {
        self.push_image(ctx.image);
        let Some(events) = &mut self.events else {
            return;
        };
        let request = match events.last() {
            Some(TraceEvent::Request { request, .. }) if cause == Cause::Request => Some(request),
            _ => None,
        };
        let state = machine.inspect(ctx, request);
        events.push(TraceEvent::Decided {
            partition,
            cause,
            records: ctx.records.clone(),
            responses: ctx.replies.clone(),
            state,
        });
    }
}
