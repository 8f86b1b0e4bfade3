//! The requests that a coordinator has not responded to yet: when each response may be sent, when it must be, and when it may fail.

use trialog_base::time::Instant;
use trialog_group::Request;
use trialog_wire::ids::{Offset, PartitionIndex};
use trialog_wire::wire::{ApiKey, ErrorCode, Str};

use super::outcome::Outcome;

#[derive(Clone, Debug)]
pub(super) struct OpenRequest {
    pub api: ApiKey,
    pub group: Str,
    pub partition: PartitionIndex,
    pub stage: Stage,
}

#[derive(Clone, Debug)]
pub(super) enum Stage {
    /// A JoinGroup or SyncGroup that waits for other members.
    Undecided,
    /// A read, whose response must be sent at once.
    Ready(Outcome),
    /// The node cannot serve the request, and must reject it at once.
    Rejected(ErrorCode),
    /// The response must be sent when the high watermark reaches `end`, or fail at `deadline`.
    Held {
        outcome: Outcome,
        end: Offset,
        deadline: Instant,
    },
    /// The coordinator resigned or lost an append. The request must fail at once, unless it was committed just before.
    Aborted(Option<(Outcome, Offset)>),
}

impl OpenRequest {
    pub(super) fn abort(&mut self) {
        self.stage = match &self.stage {
            Stage::Undecided => Stage::Aborted(None),
            Stage::Held { outcome, end, .. } => Stage::Aborted(Some((outcome.clone(), *end))),
            Stage::Ready(_) | Stage::Rejected(_) | Stage::Aborted(_) => return,
        };
    }

    /// Checks a response as it is sent. `high_watermark` is `None` if the node no longer has the partition.
    pub(super) fn check_response(
        &self,
        actual: Outcome,
        now: Instant,
        high_watermark: Option<Offset>,
    ) -> Result<(), String> {
        let timeout_error = match self.api {
            ApiKey::OffsetFetch | ApiKey::JoinGroup => ErrorCode::NOT_COORDINATOR,
            _ => ErrorCode::COORDINATOR_NOT_AVAILABLE,
        };
        // An OffsetCommit whose partitions were all rejected looks the same after a failure.
        let fails = |error, decided: &Outcome| {
            actual.failed_with(error)
                || (actual == *decided
                    && matches!(decided, Outcome::PartitionCodes(codes) if codes.values().all(|code| *code != ErrorCode::NONE)))
        };
        let is_abort = |decided| {
            fails(ErrorCode::NOT_COORDINATOR, decided)
                || fails(ErrorCode::COORDINATOR_NOT_AVAILABLE, decided)
        };
        let expected = match &self.stage {
            Stage::Undecided => {
                return Err(format!("expected the request to wait, found {actual}"));
            }
            Stage::Ready(outcome) => outcome.clone(),
            Stage::Rejected(error) if actual.failed_with(*error) => return Ok(()),
            Stage::Rejected(error) => Outcome::Code(*error),
            Stage::Aborted(None) => Outcome::Code(ErrorCode::NOT_COORDINATOR),
            Stage::Aborted(Some((outcome, _))) if is_abort(outcome) => return Ok(()),
            Stage::Held {
                outcome, deadline, ..
            } if *deadline <= now && fails(timeout_error, outcome) => return Ok(()),
            Stage::Held { outcome, end, .. } | Stage::Aborted(Some((outcome, end))) => {
                if high_watermark.is_some_and(|committed| committed < *end) {
                    return Err(format!(
                        "the response {actual} was sent before the records that it depends on were committed"
                    ));
                }
                outcome.clone()
            }
        };
        expected.difference(&actual).map_or(Ok(()), Err)
    }

    /// Checks that the request may keep waiting while the node sleeps until `wakeup`.
    pub(super) fn check_wait(
        &self,
        wakeup: Instant,
        high_watermark: Option<Offset>,
    ) -> Result<(), &'static str> {
        match &self.stage {
            Stage::Undecided if matches!(self.api, ApiKey::JoinGroup | ApiKey::SyncGroup) => Ok(()),
            Stage::Held { end, .. } if high_watermark >= Some(*end) => {
                Err("is committed, but has no response")
            }
            Stage::Held { deadline, .. } if *deadline < wakeup => {
                Err("waits for longer than offsets.commit.timeout.ms")
            }
            Stage::Held { .. } => Ok(()),
            _ => Err("has nothing to wait for, but has no response"),
        }
    }
}

/// The API of a request, and whether Kafka's `GroupCoordinatorService` schedules it as a read operation.
pub(super) fn classify(request: &Request) -> (ApiKey, bool) {
    match request {
        Request::Share(_) => unreachable!("share groups have their own checker"),
        Request::JoinGroup(_) => (ApiKey::JoinGroup, false),
        Request::SyncGroup(_) => (ApiKey::SyncGroup, false),
        Request::Heartbeat(_) => (ApiKey::Heartbeat, false),
        Request::LeaveGroup(_) => (ApiKey::LeaveGroup, false),
        Request::ConsumerGroupHeartbeat(_) => (ApiKey::ConsumerGroupHeartbeat, false),
        Request::OffsetCommit(_) => (ApiKey::OffsetCommit, false),
        Request::TxnOffsetCommit { .. } => (ApiKey::TxnOffsetCommit, false),
        Request::StreamsGroupHeartbeat(_) => (ApiKey::StreamsGroupHeartbeat, false),
        Request::StreamsGroupDescribe(_) => (ApiKey::StreamsGroupDescribe, true),
        Request::OffsetDelete(_) => (ApiKey::OffsetDelete, false),
        Request::DeleteGroup(_) => (ApiKey::DeleteGroups, false),
        Request::OffsetFetch { require_stable, .. } => (ApiKey::OffsetFetch, !require_stable),
        Request::DescribeGroup(_) => (ApiKey::DescribeGroups, true),
        Request::ConsumerGroupDescribe(_) => (ApiKey::ConsumerGroupDescribe, true),
        Request::ListGroups { .. } => (ApiKey::ListGroups, true),
    }
}
