//! Loads a share partition from the share coordinator, chooses its first start offset, and writes its changes.
//!
//! One call is in flight at a time, so the changes that accumulate meanwhile share a write. A write is repeated until it is committed or
//! the coordinator fences this leader.

use std::time::Duration;

use trialog_base::config::offset_reset::OffsetReset;
use trialog_base::decision;
use trialog_base::decision::Subject;
use trialog_base::event::{Event, ShareEvent};
use trialog_base::io::Cx;
use trialog_base::time::Instant;
use trialog_base::work::TimestampTarget;
use trialog_log::{FoundTimestamp, LookupOutcome, ReadError, TimestampQuery};
use trialog_partition::LocalLogs;
use trialog_wire::ErrorCode;
use trialog_wire::ids::Offset;

use super::{Resources, SharePartition, latest_offset, led};
use crate::client::{Caller, Query, StateClient};
use crate::state::{NO_START, Operation, Outcome, State};
use crate::window::Window;

const RETRY_BACKOFF: Duration = Duration::from_millis(250);
/// How long a failed share partition stays in memory, for its waiting requests to see the error.
const FAILURE_RETENTION: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Loading,
    /// The stored state has no start offset.
    Resolving,
    /// A lookup searches for a timestamp below this high watermark.
    LookingUp(Offset),
    /// The start offset is being written. Kafka keeps it in memory, so its next load at `latest` skips the records in between.
    Starting,
    Active,
    Failed(ErrorCode, Instant),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Call {
    /// A read that serves the need that arose at this time.
    Read(Instant),
    /// A write with this start offset.
    Write(i64),
}

/// The exchange of one share partition with the share coordinator.
#[derive(Clone, Debug)]
pub(super) struct Storing {
    stage: Stage,
    state_epoch: i32,
    /// The coordinator has this start offset or a later one, unless the state was reset.
    stored_start: i64,
    in_flight: Option<Call>,
    needs_read: bool,
    /// A read has just ended, so the next write needs no other.
    is_verified: bool,
    /// When the last need for a read arose.
    requested_at: Instant,
    pub retry_at: Option<Instant>,
}

impl Storing {
    pub fn new(now: Instant) -> Storing {
        Storing {
            stage: Stage::Loading,
            state_epoch: 0,
            stored_start: NO_START,
            in_flight: None,
            needs_read: true,
            is_verified: false,
            requested_at: now,
            retry_at: None,
        }
    }

    pub fn is_active(&self) -> bool {
        self.stage == Stage::Active
    }

    /// The error for clients, and when it occurred.
    pub fn failure(&self) -> Option<(ErrorCode, Instant)> {
        match self.stage {
            Stage::Failed(error, at) => Some((error, at)),
            _ => None,
        }
    }

    /// Since when deliveries wait for the coordinator, if they do.
    pub fn blocked_since(&self) -> Option<Instant> {
        (self.needs_read || !self.is_active()).then_some(self.requested_at)
    }

    /// Holds deliveries back until the stored state has been compared with the window.
    pub fn verify(&mut self, now: Instant) {
        (self.needs_read, self.requested_at) = (true, now);
    }
}

impl SharePartition {
    /// Starts the next call, if one is due.
    pub(super) fn advance_state(
        &mut self,
        cx: &mut Cx,
        logs: &mut LocalLogs,
        resources: &mut Resources,
        client: &mut StateClient,
    ) {
        if self.storing.in_flight.is_some()
            || self.storing.retry_at.is_some()
            || self.storing.failure().is_some()
        {
            return;
        }
        if self.storing.stage == Stage::Resolving
            && self.resolve_start(cx, logs, resources).is_err()
        {
            self.storing.retry_at = Some(cx.now.mono + RETRY_BACKOFF);
        }
        // If no request waits for a write, the group may have been deleted and created again.
        // Under a Kafka group coordinator, its state epoch would not fence the write.
        if !std::mem::take(&mut self.storing.is_verified)
            && self.waiters.is_empty()
            && !self.window.is_committed(self.window.needed_write())
        {
            self.storing.verify(cx.now.mono);
        }
        let (state_epoch, leader_epoch) = (self.storing.state_epoch, self.leader_epoch.0);
        let (call, operation) = if self.storing.needs_read {
            (
                Call::Read(self.storing.requested_at),
                Operation::Read(leader_epoch),
            )
        } else if let Some(change) = self.window.start_write() {
            self.report_state(
                cx,
                "writes its share state",
                "records have changed",
                &change,
            );
            (
                Call::Write(change.start),
                Operation::Write(State {
                    state_epoch,
                    leader_epoch,
                    ..change
                }),
            )
        } else {
            if self.storing.stage == Stage::Starting {
                self.activate(cx);
            }
            return;
        };
        self.storing.in_flight = Some(call);
        client.call(
            cx,
            Caller::Leader(self.id),
            self.key.clone(),
            Query::State(operation),
        );
    }

    /// Takes the result of a call. False if the state has been reset, so that it must be loaded again.
    pub(super) fn on_state(&mut self, cx: &mut Cx, outcome: Outcome) -> bool {
        let storing = &mut self.storing;
        match (
            storing.in_flight.take().expect("a result has a call"),
            outcome,
        ) {
            (_, Err(ErrorCode::FENCED_STATE_EPOCH)) => return false,
            (_, Err(error)) => self.on_state_error(cx, error),
            (Call::Write(start), Ok(_)) => {
                storing.stored_start = start;
                self.window.on_written();
            }
            (Call::Read(requested_at), Ok(state)) => {
                storing.needs_read = requested_at < storing.requested_at;
                storing.is_verified = true;
                if storing.stage != Stage::Loading {
                    // A group that was deleted and created again may have its former epoch.
                    let expected = storing.stored_start..=self.window.start();
                    return state.state_epoch == storing.state_epoch
                        && expected.contains(&state.start);
                }
                (storing.state_epoch, storing.stored_start) = (state.state_epoch, state.start);
                if state.start < 0 {
                    storing.stage = Stage::Resolving;
                } else {
                    self.report_state(cx, "loads its share state", "it has begun to lead", &state);
                    self.window = Window::restored(cx, &self.settings, state);
                    self.activate(cx);
                }
            }
        }
        true
    }

    fn report_state(&self, cx: &mut Cx, action: &'static str, reason: &'static str, state: &State) {
        decision!(
            cx.out,
            Subject::Group(self.key.group.clone()),
            action,
            reason,
            partition = self.log_name(),
            start = state.start,
            ranges = Vec::from_iter(state.ranges.iter().map(|range| {
                let (first, last, count) = (range.first, range.end - 1, range.count);
                format!(
                    "{first}-{last} in state {} after {count} deliveries",
                    range.state
                )
            })),
            state_epoch = self.storing.state_epoch,
            leader_epoch = self.leader_epoch
        );
    }

    fn on_state_error(&mut self, cx: &mut Cx, error: ErrorCode) {
        let now = cx.now.mono;
        cx.out.event(Event::Share(ShareEvent::StateUnavailable {
            group: self.key.group.clone(),
            log: self.log_name(),
            error,
        }));
        let reported = match error {
            ErrorCode::FENCED_LEADER_EPOCH => ErrorCode::NOT_LEADER_OR_FOLLOWER,
            // The group has no state for the partition. Clients retry after Kafka's code for that.
            ErrorCode::INVALID_REQUEST => ErrorCode::UNKNOWN_SERVER_ERROR,
            _ => {
                self.storing.retry_at = Some(now + RETRY_BACKOFF);
                return;
            }
        };
        self.storing.stage = Stage::Failed(reported, now);
        self.idle_at = now + FAILURE_RETENTION;
    }

    /// Applies `share.auto.offset.reset`.
    fn resolve_start(
        &mut self,
        cx: &mut Cx,
        logs: &mut LocalLogs,
        resources: &mut Resources,
    ) -> Result<(), ErrorCode> {
        let latest = led(logs, &self.key).and_then(latest_offset);
        match self.settings.offset_reset {
            OffsetReset::Earliest => self.start_at(cx, logs.view(self.log)?.log_start),
            OffsetReset::Latest => self.start_at(cx, latest?),
            OffsetReset::ByDuration(age_ms) => {
                let target = TimestampTarget::AtLeast(cx.now.wall.0.saturating_sub(age_ms).max(0));
                let below = latest?;
                self.storing.stage = Stage::LookingUp(below);
                match logs.store.lookup_in_both_tiers(
                    cx,
                    self.log,
                    TimestampQuery { target, below },
                ) {
                    Ok(LookupOutcome::Later(read)) => _ = resources.lookups.insert(read, self.id),
                    Ok(LookupOutcome::Ready(found)) => self.on_lookup(cx, Ok(found)),
                    Err(error) => self.on_lookup(cx, Err(error)),
                }
            }
        }
        Ok(())
    }

    pub(super) fn on_lookup(
        &mut self,
        cx: &mut Cx,
        outcome: Result<Option<FoundTimestamp>, ReadError>,
    ) {
        let Stage::LookingUp(latest) = self.storing.stage else {
            return;
        };
        match outcome {
            Ok(found) => self.start_at(cx, found.map_or(latest, |found| found.offset)),
            Err(_) => {
                self.storing.stage = Stage::Resolving;
                self.storing.retry_at = Some(cx.now.mono + RETRY_BACKOFF);
            }
        }
    }

    fn start_at(&mut self, cx: &mut Cx, start: Offset) {
        self.window = Window::starting_at(cx, start.0);
        self.storing.stage = Stage::Starting;
    }

    fn activate(&mut self, cx: &mut Cx) {
        self.storing.stage = Stage::Active;
        cx.out.event(Event::Share(ShareEvent::Loaded {
            group: self.key.group.clone(),
            log: self.log_name(),
            start: self.window.start(),
        }));
    }
}
