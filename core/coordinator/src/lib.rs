//! The coordinator runtime: one state machine for each partition of an internal topic, whose state is the replay of that partition.
//!
//! Loads a machine when this node becomes the partition's leader, and unloads it when the node loses leadership. Appends its records, holds its
//! responses until those are committed, and reloads it if an append is lost. The work in one step is bounded. The runtime knows nothing of a
//! machine's logic: groups, transactions and share state all use it.
//!
//! A held response fails after `offsets.commit.timeout.ms`. Its records stay in the log and may still be committed. Reads never wait: they use
//! the committed state.
#![forbid(unsafe_code)]

mod applicant;
mod budgets;
mod committed;
mod eviction;
mod instrumentation;
mod invariants;
mod leadership;
mod ledger;
mod load;
mod log_starts;
mod oversized;
mod rejections;
mod reserve;
mod state_limit;
mod stem;
mod trace;
mod writes;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt::Debug;
use std::time::Duration;

use trialog_base::event::{AuditEvent, Event, Level, Requester};
use trialog_base::io::{Component, Cx, Wake};
use trialog_base::mutate;
use trialog_base::pending::Pending;
use trialog_base::time::Instant;
use trialog_base::trigger::Trigger;
use trialog_log::ReadId;
use trialog_partition::{LocalLogs, Partition};
use trialog_wire::ids::{LeaderEpoch, LogId, Offset, PartitionIndex, Uuid};
use trialog_wire::{ErrorCode, Str};

use committed::Committed;
use eviction::Eviction;
use ledger::Ledger;
use load::Load;
use oversized::Oversized;
use state_limit::{Admission, Full};
use writes::Held;

pub use applicant::{Applicant, Owner};
pub use instrumentation::{Mark, Mutant};
pub use rejections::{Blame, Rejections};
pub use trace::{Cause, Trace, TraceEvent};
pub use trialog_machine::{
    ContextOf, CoordinatorContext, Footprint, Growth, GrowthKind, IdMap, LimitDecision, LogStart,
    LogStarts, Machine, Record, ReserveAccess, Timers, Usage, Waiter,
};

/// The most timers that a machine handles in one step.
const TIMERS_PER_STEP: usize = 100;
/// The delay of the timers of a partition that has too many uncommitted writes.
const CONGESTION_BACKOFF: Duration = Duration::from_millis(100);
/// The delay before a failed load is retried.
const LOAD_RETRY_BACKOFF: Duration = Duration::from_secs(1);

/// The state machines of all partitions of one internal topic that this node leads.
#[derive(Clone, Debug)]
pub struct Coordinator<M: Machine> {
    topic: &'static str,
    component: Component,
    shards: BTreeMap<PartitionIndex, Shard<M>>,
    by_log: BTreeMap<LogId, PartitionIndex>,
    reads: BTreeMap<ReadId, PartitionIndex>,
    /// The unpack jobs in flight.
    jobs: Pending<LogId>,
    /// Shards whose load can continue now.
    loading: BTreeSet<PartitionIndex>,
    timers: Timers<PartitionIndex>,
    /// The deadline of the oldest held response of each shard.
    write_timeouts: Timers<PartitionIndex>,
    trace: Trace<M>,
    /// Responses that are ready to be sent.
    responses: VecDeque<(Waiter, M::Response)>,
    /// The memory of the responses that were ready at once, since `responses` was last empty.
    ready_bytes: usize,
    /// The state of the node's other coordinators, at the last step of a load.
    sibling_bytes: usize,
    /// Actions whose records are committed, with the partition and leader epoch of their machine.
    actions: VecDeque<((PartitionIndex, LeaderEpoch), M::Action)>,
    /// At most one entry for each partition of the cluster.
    log_starts: LogStarts,
    /// The partitions whose log start a machine has requested, until the node takes them.
    requested_log_starts: BTreeSet<(Uuid, i32)>,
    /// `None` while the state is below its limit.
    full: Option<Full>,
    /// The rejections at the limit of the state.
    rejections: Rejections,
    /// The number of random ids generated so far.
    ids_generated: u64,
    /// Set if leadership may have changed since the shards were last reconciled with the partitions.
    needs_reconcile: bool,
    stopped: bool,
}

/// What the limits need to know about the sender of a request.
#[derive(Clone, Copy, Debug, Default)]
pub struct Submitter<'a> {
    /// `None` if a broker makes the request on behalf of a client.
    pub client: Option<&'a Requester>,
    /// Whether it may create an id beyond the limit on their number.
    pub reserve: ReserveAccess,
}

/// The machine of one partition.
#[derive(Clone, Debug, PartialEq)]
struct Shard<M: Machine> {
    log: LogId,
    /// The leader epoch in which this node leads the partition.
    epoch: LeaderEpoch,
    /// The replica is elected but only serves reads, so every append fails. Its log may change
    /// before it leads, and the state is then loaded again.
    is_read_only: bool,
    /// The stage of the load; `None` once the machine serves requests.
    load: Option<Load>,
    /// When the last load ended. Other nodes may have written its records until then.
    loaded_at: Instant,
    machine: M,
    /// `None` until the first load ends. Serves reads during a reload, which may wait for replication.
    committed: Option<Committed<M>>,
    /// The offset after the last record that `machine` has applied.
    end: Offset,
    /// Responses that wait for the high watermark, in offset order.
    held: VecDeque<Held<M::Response>>,
    /// Actions that wait for the high watermark to reach their offset, in offset order. They never time out.
    held_actions: VecDeque<(Offset, M::Action)>,
    /// Administrative changes that wait in the same way.
    held_audit: VecDeque<(Offset, AuditEvent)>,
    /// Topics that were deleted during the load.
    removed: Vec<Str>,
    /// The memory of `machine` and `committed`.
    ledger: Ledger,
    /// Set if the state does not fit into memory. `machine` is then empty.
    oversized: Option<Oversized>,
    /// The machine's timers wait until then, because they may write.
    timers_paused_until: Instant,
}

impl<M: Machine> Shard<M> {
    fn next_timer(&self) -> Option<Instant> {
        Some(self.machine.next_timer()?.max(self.timers_paused_until))
    }
}

impl<M: Machine> Coordinator<M> {
    /// A coordinator for `topic` that leads no partition yet. Completions of its reads and jobs are routed to `component`.
    #[must_use]
    pub fn new(topic: &'static str, component: Component) -> Coordinator<M> {
        Coordinator {
            topic,
            component,
            shards: BTreeMap::new(),
            by_log: BTreeMap::new(),
            reads: BTreeMap::new(),
            jobs: Pending::new(component),
            loading: BTreeSet::new(),
            timers: Timers::default(),
            write_timeouts: Timers::default(),
            trace: Trace::default(),
            responses: VecDeque::new(),
            ready_bytes: 0,
            sibling_bytes: 0,
            actions: VecDeque::new(),
            log_starts: LogStarts::new(),
            requested_log_starts: BTreeSet::new(),
            full: None,
            rejections: Rejections::default(),
            ids_generated: 0,
            needs_reconcile: false,
            stopped: false,
        }
    }

    /// Passes a broker's request to the machine of a partition. [`Coordinator::next_response`] returns the response.
    pub fn submit(
        &mut self,
        cx: &mut Cx,
        world: &mut LocalLogs,
        target: (PartitionIndex, Waiter),
        context: M::RequestContext,
        request: M::Request,
    ) {
        self.submit_with(cx, world, target, context, request, Submitter::default());
    }

    /// As `submit`, but for a client's request. If the request meets a limit on the number of ids,
    /// the caller must report the returned decision.
    pub fn submit_with(
        &mut self,
        cx: &mut Cx,
        world: &mut LocalLogs,
        (partition, waiter): (PartitionIndex, Waiter),
        context: M::RequestContext,
        request: M::Request,
        Submitter { client, reserve }: Submitter,
    ) -> Option<LimitDecision> {
        cx.wake(self.component.trigger());
        let eviction = self.evict_for(cx, world, partition, &context, &request);
        let shard = self.shards.get_mut(&partition);
        let replica = shard
            .as_ref()
            .and_then(|shard| world.partitions.of(shard.log));
        let high_watermark = replica.map_or(Offset(0), Partition::high_watermark);
        self.trace.push_image(world.image);
        self.trace.push(|| TraceEvent::Request {
            partition,
            high_watermark,
            context: context.clone(),
            request: request.clone(),
            has_reserve: reserve == ReserveAccess::Open,
        });
        let is_read = M::is_read(&request);
        mutate!(cx.mutants, Mutant::HoldGroupReads
            if shard.as_ref().is_some_and(|shard| {
                shard.committed.is_some() && shard.end > high_watermark
            })
            => let is_read = false);
        if let Some(shard) = shard
            && let Some(committed) = &mut shard.committed
            && is_read
        {
            mutate!(cx.mutants, Mutant::ReadUncommittedGroups => let high_watermark = shard.end);
            committed.advance(high_watermark);
            let latest = match shard.load {
                None => &shard.machine,
                Some(_) => &committed.machine,
            };
            let mut ctx = CoordinatorContext::new(
                cx.now,
                world.image,
                world.config,
                cx.mutants,
                cx.out,
                cx.rng,
                &mut self.ids_generated,
            );
            ctx.expiry = cx.expiry;
            committed.machine.read(latest, &mut ctx, context, request);
            let replies = ctx.replies;
            self.respond_now(replies);
            return None;
        }
        let error = match self.shards.get(&partition) {
            Some(shard) if shard.load.is_none() => None,
            Some(_) => Some(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS),
            None => Some(ErrorCode::NOT_COORDINATOR),
        };
        mutate!(cx.mutants, Mutant::ServeWhileLoading if self.shards.contains_key(&partition)
            => let error = None);
        mutate!(cx.mutants, Mutant::DenyCoordinatorWhileWriting
            if self.component == Component::Transaction
                && self.shards.get(&partition).is_some_and(|shard| !shard.held.is_empty())
            => let error = Some(ErrorCode::NOT_COORDINATOR));
        if let Some(error) = error {
            self.responses
                .push_back((waiter, M::reject(&request, error)));
            return None;
        }
        if eviction == Eviction::Unfinished || self.is_congested(world.config, partition) {
            // Clients retry, as after a write that was not committed in time.
            let response = M::reject(&request, ErrorCode::COORDINATOR_NOT_AVAILABLE);
            self.responses.push_back((waiter, M::time_out(response)));
            return None;
        }
        let admission = self.admit(cx, world, partition, client, &context, &request);
        if matches!(admission, Admission::Rejected) {
            self.trace.push(|| TraceEvent::StateFull(waiter));
            let response = M::reject(&request, ErrorCode::POLICY_VIOLATION);
            self.responses.push_back((waiter, response));
            return None;
        }
        let mut decision = None;
        self.run_machine(cx, world, partition, Cause::Request, |machine, ctx| {
            ctx.reserve = reserve;
            machine.handle(ctx, context, request);
            decision = ctx.limit_decision.take();
        });
        if let Admission::FromReserve(id, loan) = admission {
            self.lend(&id, loan);
        }
        decision
    }

    /// The next response that is ready to be sent.
    pub fn next_response(&mut self) -> Option<(Waiter, M::Response)> {
        let Some((waiter, response)) = self.responses.pop_front() else {
            // A request for very many groups must not leave its memory behind.
            self.responses.shrink_to(1024);
            self.ready_bytes = 0;
            return None;
        };
        self.trace
            .push(|| TraceEvent::Response(waiter, response.clone()));
        Some((waiter, response))
    }

    /// The next action to carry out, with the partition and leader epoch of its machine.
    pub fn next_action(&mut self) -> Option<((PartitionIndex, LeaderEpoch), M::Action)> {
        self.actions.pop_front()
    }

    /// Runs the machine of a partition with the result of an action, unless it is being loaded.
    pub fn act(
        &mut self,
        cx: &mut Cx,
        world: &mut LocalLogs,
        index: PartitionIndex,
        act: impl FnOnce(&mut M, &mut ContextOf<M>),
    ) {
        if self.is_serving(index) {
            self.run_machine(cx, world, index, Cause::Action, act);
        }
    }

    /// The epoch in which this node leads a partition, if it does.
    #[must_use]
    pub fn epoch(&self, index: PartitionIndex) -> Option<LeaderEpoch> {
        Some(self.shards.get(&index)?.epoch)
    }

    /// True if this node leads the partition and has loaded it.
    #[must_use]
    pub fn is_serving(&self, index: PartitionIndex) -> bool {
        let shard = self.shards.get(&index);
        shard.is_some_and(|shard| shard.load.is_none())
    }

    /// The trace, which is off until the simulator enables it.
    pub fn trace(&mut self) -> &mut Trace<M> {
        &mut self.trace
    }

    /// The partitions that are loaded or loading.
    pub fn partitions(&self) -> impl Iterator<Item = PartitionIndex> {
        self.shards.keys().copied()
    }

    /// The loaded machines, each with its partition and the offset after the last record that it has applied.
    pub fn machines(&self) -> impl Iterator<Item = (PartitionIndex, Offset, &M)> {
        let serving = self.shards.iter().filter(|(_, shard)| shard.load.is_none());
        serving.map(|(index, shard)| (*index, shard.end, &shard.machine))
    }

    /// Whether any partition is loading, or has responses that wait for a commit.
    #[must_use]
    pub fn is_busy(&self) -> bool {
        let mut shards = self.shards.values();
        shards.any(|shard| shard.load.is_some() || !shard.held.is_empty())
    }

    /// Calls `act` on a machine, then appends its records and holds its responses until they are committed.
    fn run_machine(
        &mut self,
        cx: &mut Cx,
        world: &mut LocalLogs,
        index: PartitionIndex,
        cause: Cause,
        act: impl FnOnce(&mut M, &mut ContextOf<M>),
    ) {
        cx.wake(self.component.trigger());
        let Some(shard) = self.shards.get_mut(&index) else {
            return;
        };
        let mut ctx = CoordinatorContext::new(
            cx.now,
            world.image,
            world.config,
            cx.mutants,
            cx.out,
            cx.rng,
            &mut self.ids_generated,
        );
        ctx.chunks = cx.chunks;
        ctx.expiry = cx.expiry.known_for(cx.now.mono.since(shard.loaded_at));
        ctx.log_starts = &self.log_starts;
        shard.machine.on_position(shard.end);
        act(&mut shard.machine, &mut ctx);
        let requests_log_starts = !ctx.requested_log_starts.is_empty();
        (self.requested_log_starts).extend(ctx.requested_log_starts.drain(..));
        for (id, bytes) in &ctx.unstored_bytes {
            shard.ledger.charge_unstored(id, *bytes);
        }
        self.trace
            .push_decision(index, cause, &shard.machine, &mut ctx);
        let (write, replies) = ((ctx.records, ctx.producer), ctx.replies);
        let after_commit = (ctx.actions, ctx.audit);
        if requests_log_starts {
            cx.wake(Trigger::LeaderOffsets);
        }
        match shard.next_timer() {
            Some(due) => self.timers.set(index, due),
            None => {
                self.timers.cancel(&index);
            }
        }
        self.commit(cx, world, index, write, replies, after_commit);
    }

    /// Notifies the machines of the topics that committed metadata has changed or removed.
    pub fn on_topics(
        &mut self,
        cx: &mut Cx,
        world: &mut LocalLogs,
        changed: &[Str],
        removed: &[Str],
    ) {
        if !removed.is_empty() {
            self.forget_deleted_log_starts(world.image);
        }
        let all: Vec<PartitionIndex> = self.partitions().collect();
        if !all.is_empty() && !removed.is_empty() {
            self.trace
                .push(|| TraceEvent::TopicsDeleted(removed.to_vec()));
        }
        for index in all {
            match self.shards.get_mut(&index) {
                Some(shard) if shard.load.is_some() => shard.removed.extend_from_slice(removed),
                Some(_) => self.run_machine(cx, world, index, Cause::Topics, |machine, ctx| {
                    machine.on_topics(ctx, changed, removed);
                }),
                None => {}
            }
        }
    }

    /// When [`Coordinator::on_wakeup`] is due.
    #[must_use]
    pub fn next_wakeup(&self) -> Option<(Instant, Wake)> {
        let due = self
            .timers
            .next()
            .into_iter()
            .chain(self.write_timeouts.next());
        due.min().map(|due| (due, Wake::Groups))
    }

    /// Times out held responses, retries failed loads, and runs the machines' expired timers.
    pub fn on_wakeup(&mut self, cx: &mut Cx, world: &mut LocalLogs) {
        self.time_out_writes(cx);
        while let Some(index) = self.timers.take_due(cx.now.mono) {
            if let Some(delay) = self.review_oversized(cx, world.config, index) {
                self.timers.set(index, cx.now.mono + delay);
                continue;
            }
            let is_congested = self.is_congested(world.config, index);
            match self.shards.get_mut(&index) {
                Some(shard) if shard.load == Some(Load::Failed) => {
                    shard.load = Some(Load::First);
                    shard.machine = M::default();
                    self.loading.insert(index);
                    cx.wake(Trigger::Loading);
                }
                Some(shard) if shard.load.is_none() && is_congested => {
                    shard.timers_paused_until = cx.now.mono + CONGESTION_BACKOFF;
                    self.timers.set(index, shard.timers_paused_until);
                }
                Some(shard) if shard.load.is_none() => {
                    self.run_machine(cx, world, index, Cause::Timer, |machine, ctx| {
                        let mut left = TIMERS_PER_STEP;
                        while left > 0 && machine.on_timer(ctx) {
                            left -= 1;
                        }
                    });
                    // More timers have expired than one step may handle: the next step continues.
                    if self
                        .timers
                        .when(&index)
                        .is_some_and(|due| due <= cx.now.mono)
                    {
                        return;
                    }
                }
                Some(_) | None => {}
            }
        }
    }
}

/// The partition of an internal topic that owns `key`. As in Kafka, it follows from Java's `String.hashCode`.
#[must_use]
pub fn partition_for(key: &str, partitions: usize) -> PartitionIndex {
    let hash = key.encode_utf16().fold(0_i32, |hash, unit| {
        hash.wrapping_mul(31).wrapping_add(i32::from(unit))
    });
    let partitions = i32::try_from(partitions).unwrap_or(i32::MAX).max(1);
    PartitionIndex(hash.checked_abs().unwrap_or(0) % partitions)
}

fn log_error(cx: &mut Cx, message: String) {
    let level = Level::Error;
    cx.out.event(Event::Note { level, message });
}

#[cfg(test)]
mod tests;
