//! The share coordinator: the state machine of one partition of `__share_group_state`.
//!
//! It stores the start offset and the record states of share partitions, and fences their former leaders. It knows nothing of members
//! or locks.

pub mod messages;
mod pruning;
pub mod ranges;
mod records;

use std::collections::BTreeMap;
use std::ops::Bound;

use trialog_base::config::Config;
use trialog_base::config::memory::Budget;
use trialog_base::mutate;
use trialog_base::time::Instant;
use trialog_coordinator::{ContextOf, Growth, Machine, Record, Waiter};
use trialog_metadata::Image;
use trialog_wire::ids::{Offset, ProducerId};
use trialog_wire::{ErrorCode, Str};

use crate::{Mutant, ShareKey};
use ranges::StateRange;

/// The value of a start offset that the leader has yet to choose.
pub const NO_START: i64 = -1;
/// A stored update with this leader epoch keeps the previous one.
const SAME_EPOCH: i32 = -1;

type Context<'a> = ContextOf<'a, ShareStates>;

/// The stored state of a share partition, or a change to it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct State {
    /// The group epoch at the last initialization or reset.
    pub state_epoch: i32,
    /// The epoch of the last leader that has read the state.
    pub leader_epoch: i32,
    /// The delivery of all earlier offsets is complete.
    pub start: i64,
    /// The number of later offsets whose delivery is complete; -1 if unknown.
    pub completed: i32,
    /// An offset from `start` on that is in no range is available, and has never been delivered.
    pub ranges: Vec<StateRange>,
}

impl Default for State {
    fn default() -> State {
        State {
            state_epoch: 0,
            leader_epoch: 0,
            start: NO_START,
            completed: -1,
            ranges: Vec::new(),
        }
    }
}

impl State {
    /// The offset that the group would have reached if it completed records in order. Its lag is the distance from there to the end.
    #[must_use]
    pub fn progress(&self) -> Option<i64> {
        (self.start >= 0 && self.completed >= 0)
            .then(|| self.start.saturating_add(self.completed.into()))
    }

    fn apply(&mut self, change: State) {
        if change.start != NO_START {
            self.start = change.start;
        }
        if change.leader_epoch != SAME_EPOCH {
            self.leader_epoch = change.leader_epoch;
        }
        self.completed = change.completed;
        ranges::merge(&mut self.ranges, change.ranges, self.start);
    }

    fn without_ranges(&self) -> State {
        State {
            ranges: Vec::new(),
            ..*self
        }
    }
}

/// A request for one share partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Operation {
    /// Creates or resets the state.
    Initialize {
        /// The group's epoch.
        state_epoch: i32,
        /// The start offset, or [`NO_START`].
        start: i64,
    },
    /// Returns the state to the leader of this epoch, and fences earlier leaders.
    Read(i32),
    /// Stores a change.
    Write(State),
    /// Deletes the state.
    Delete,
    /// Returns the committed state without its ranges.
    Summarize,
}

impl Operation {
    /// Before Kafka 4.4, an epoch of -1 bypassed the fencing (KAFKA-20743).
    fn has_negative_epoch(&self) -> bool {
        match self {
            Operation::Initialize { state_epoch, .. } => *state_epoch < 0,
            Operation::Read(leader_epoch) => *leader_epoch < 0,
            Operation::Write(change) => change.state_epoch < 0 || change.leader_epoch < 0,
            Operation::Delete | Operation::Summarize => false,
        }
    }
}

/// The result of an [`Operation`]. One that returns no state has the default.
pub type Outcome = Result<State, ErrorCode>;

/// The share partitions of one partition of `__share_group_state`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ShareStates {
    entries: BTreeMap<ShareKey, Entry>,
    /// The number of entries of each group. Their keys share this copy of its id, which may be long.
    groups: BTreeMap<trialog_wire::Str, usize>,
    /// A lower bound on the offset of the record that is being applied.
    position: Offset,
    /// The position of the last record that did more than repeat a snapshot.
    last_change: Offset,
    /// `None` until the load is complete.
    pruning: Option<pruning::Scan>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Entry {
    state: State,
    snapshot_epoch: i32,
    /// The position of the last snapshot. A load needs the records from there on.
    snapshot_position: Offset,
    /// When the last snapshot was first written, and when it was last repeated, in ms.
    created_at: i64,
    written_at: i64,
    /// The number of updates since the last snapshot.
    updates: i64,
}

impl ShareStates {
    /// The first share partition after `after`, for metrics.
    #[must_use]
    pub fn state_after(&self, after: Option<&ShareKey>) -> Option<(&ShareKey, &State)> {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        let (key, entry) = self.entries.range((from, Bound::Unbounded)).next()?;
        Some((key, &entry.state))
    }

    fn initialize(
        &mut self,
        ctx: &mut Context,
        key: &ShareKey,
        state_epoch: i32,
        start: i64,
    ) -> Outcome {
        if let Some(Entry { state, .. }) = self.entries.get(key) {
            check_epoch(
                state_epoch,
                state.state_epoch,
                ErrorCode::FENCED_STATE_EPOCH,
            )?;
            // A late duplicate would erase acknowledgements. Before Kafka 4.4 a reset did not raise the epoch (KAFKA-20910), so
            // its duplicates are recognizable only once no such broker can be in the cluster.
            let is_duplicate =
                start == NO_START || (ctx.image.share_version() >= 2 && start <= state.start);
            mutate!(ctx.mutants, Mutant::RepeatShareInitialization
                if state_epoch == state.state_epoch
                => let is_duplicate = false);
            if state_epoch == state.state_epoch && is_duplicate {
                return Ok(State::default());
            }
        }
        check_partition(ctx, key)?;
        let completed = if start == NO_START { -1 } else { 0 };
        let state = State {
            state_epoch,
            start,
            completed,
            ..State::default()
        };
        self.put_snapshot(ctx, key, &state, ctx.now.wall.0);
        Ok(State::default())
    }

    /// The state, if the leader of `leader_epoch` may use it.
    fn state_for(
        &self,
        ctx: &Context,
        key: &ShareKey,
        leader_epoch: i32,
    ) -> Result<&State, ErrorCode> {
        let state = &self
            .entries
            .get(key)
            .ok_or(ErrorCode::INVALID_REQUEST)?
            .state;
        check_epoch(
            leader_epoch,
            state.leader_epoch,
            ErrorCode::FENCED_LEADER_EPOCH,
        )?;
        check_partition(ctx, key)?;
        Ok(state)
    }

    fn read_and_fence(&mut self, ctx: &mut Context, key: &ShareKey, leader_epoch: i32) -> Outcome {
        let state = self.state_for(ctx, key, leader_epoch)?.clone();
        if leader_epoch > state.leader_epoch {
            mutate!(ctx.mutants, Mutant::ReadShareStateWithoutFencing => return Ok(state));
            self.put_change(
                ctx,
                key,
                State {
                    leader_epoch,
                    ..state.without_ranges()
                },
            );
        }
        Ok(state)
    }

    fn write(&mut self, ctx: &mut Context, key: &ShareKey, mut change: State) -> Outcome {
        let state = self.state_for(ctx, key, change.leader_epoch)?;
        check_epoch(
            change.state_epoch,
            state.state_epoch,
            ErrorCode::FENCED_STATE_EPOCH,
        )?;
        change.leader_epoch = state.leader_epoch;
        // A late write must not move the start back: the states below it are gone, so their records would be available again.
        if change.start < state.start {
            (change.start, change.completed) = (state.start, state.completed);
        } else if change.start == state.start {
            change.completed = change.completed.max(state.completed);
        }
        let updates = std::mem::take(&mut change.ranges);
        ranges::merge(&mut change.ranges, updates, change.start);
        mutate!(ctx.mutants, Mutant::PreferLaterShareWrite if !change.ranges.is_empty() => {
            let is_covered = |old: &StateRange| {
                change.ranges.iter().any(|new| new.first <= old.first && old.end <= new.end)
            };
            if let Some(entry) = self.entries.get_mut(key) {
                entry.state.ranges.retain(|old| !is_covered(old));
            }
        });
        self.put_change(ctx, key, change);
        Ok(State::default())
    }

    fn delete(&mut self, ctx: &mut Context, key: &ShareKey) -> Outcome {
        check_partition(ctx, key)?;
        if self.entries.contains_key(key) {
            self.put_tombstone(ctx, key);
        }
        Ok(State::default())
    }

    fn summarize(&self, ctx: &Context, key: &ShareKey) -> Outcome {
        check_partition(ctx, key)?;
        Ok(self
            .entries
            .get(key)
            .map(|entry| entry.state.without_ranges())
            .unwrap_or_default())
    }
}

fn check_epoch(requested: i32, stored: i32, error: ErrorCode) -> Result<(), ErrorCode> {
    if requested >= stored {
        Ok(())
    } else {
        Err(error)
    }
}

fn check_partition(ctx: &Context, key: &ShareKey) -> Result<(), ErrorCode> {
    match ctx.image.topics.partition(key.topic, key.partition) {
        Some(_) => Ok(()),
        None if key.partition < 0 => Err(ErrorCode::INVALID_REQUEST),
        None => Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION),
    }
}

impl Machine for ShareStates {
    type Request = (ShareKey, Operation);
    type RequestContext = Waiter;
    type Response = Outcome;
    /// The records below this offset are obsolete, and may be deleted.
    type Action = Offset;

    fn handle(&mut self, ctx: &mut Context, waiter: Waiter, (key, operation): Self::Request) {
        let outcome = match operation {
            _ if operation.has_negative_epoch() => Err(ErrorCode::INVALID_REQUEST),
            Operation::Initialize { state_epoch, start } => {
                self.initialize(ctx, &key, state_epoch, start)
            }
            Operation::Read(leader_epoch) => self.read_and_fence(ctx, &key, leader_epoch),
            Operation::Write(change) => self.write(ctx, &key, change),
            Operation::Delete => self.delete(ctx, &key),
            Operation::Summarize => self.summarize(ctx, &key),
        };
        ctx.reply(waiter, outcome);
    }

    fn is_read((_, operation): &Self::Request) -> bool {
        *operation == Operation::Summarize
    }

    fn read(&self, _: &Self, ctx: &mut Context, waiter: Waiter, (key, _): Self::Request) {
        ctx.reply(waiter, self.summarize(ctx, &key));
    }

    const BUDGET: Budget = Budget::ShareState;

    fn growth<'a>(
        &self,
        _: &Image,
        _: &Self::RequestContext,
        (key, operation): &'a Self::Request,
    ) -> Option<(&'a Str, Growth)> {
        let creates =
            matches!(operation, Operation::Initialize { .. }) && !self.entries.contains_key(key);
        creates.then(|| {
            (
                &key.group,
                Growth::new(records::ENTRY_BYTES + 2 * key.group.len()),
            )
        })
    }

    fn state_bytes(record: &Record) -> usize {
        records::state_bytes(record)
    }

    fn response_bytes(outcome: &Outcome) -> usize {
        outcome
            .as_ref()
            .map_or(0, |state| size_of_val(state.ranges.as_slice()))
    }

    fn inspect(&self, _: &Context, request: Option<&Self::Request>) -> Vec<Outcome> {
        let entries = self
            .entries
            .iter()
            .filter(|(key, _)| request.is_none_or(|(only, _)| only == *key));
        entries.map(|(_, entry)| Ok(entry.state.clone())).collect()
    }

    fn check(&self) {
        for (key, Entry { state, .. }) in &self.entries {
            let bounds = state
                .ranges
                .iter()
                .flat_map(|range| [range.first, range.end]);
            assert!(
                std::iter::once(state.start).chain(bounds).is_sorted(),
                "{key:?}: the ranges overlap each other or the start offset {}",
                state.start
            );
        }
    }

    fn time_out(_: Outcome) -> Outcome {
        Err(ErrorCode::COORDINATOR_NOT_AVAILABLE)
    }

    fn reject(_: &Self::Request, error: ErrorCode) -> Outcome {
        Err(error)
    }

    fn fail(_: Outcome, error: ErrorCode) -> Outcome {
        Err(error)
    }

    fn replay(&mut self, record: &Record, _: Option<ProducerId>) -> Result<(), String> {
        self.apply(record)
            .map_err(|error| format!("a record of a share partition cannot be read: {error}"))
    }

    fn on_position(&mut self, offset: Offset) {
        self.position = offset;
    }

    fn load_buffer_size(config: &Config) -> i64 {
        config.share_coordinator_load_buffer_size()
    }

    fn write_timeout_ms(config: &Config) -> i64 {
        config.share_coordinator_write_timeout_ms()
    }

    // The topic has no transactions, and no request waits inside the machine.
    fn end_transaction(&mut self, _: ProducerId, _: bool) {}
    fn release(&mut self, _: &mut Context, _: ErrorCode) {}

    // The next scan removes the state of deleted topics.
    fn on_topics(&mut self, _: &mut Context, _: &[Str], _: &[Str]) {}

    fn resume(&mut self, ctx: &mut Context) {
        self.pruning = Some(pruning::Scan::after_interval(ctx));
    }

    fn next_timer(&self) -> Option<Instant> {
        self.pruning.as_ref().map(|scan| scan.due)
    }

    fn on_timer(&mut self, ctx: &mut Context) -> bool {
        let Some(scan) = self.pruning.take_if(|scan| scan.due <= ctx.now.mono) else {
            return false;
        };
        self.pruning = Some(self.resume_pruning(ctx, scan));
        true
    }
}

#[cfg(test)]
mod tests;
