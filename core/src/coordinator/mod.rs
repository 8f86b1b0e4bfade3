//! The frame around a coordinator: one state machine for each partition of an internal topic, whose state is the replay of that partition.
//!
//! Owns the life of each machine: it is loaded when this node begins to lead the partition and released when it no longer does; its
//! records are appended, its answers are held until they are committed, and it is loaded anew if an append is lost. Goes on in
//! bounded pieces. Knows nothing of what a machine decides on: groups and transactions use it.
//!
//! A held response fails after `offsets.commit.timeout.ms`. Its records stay in the log and may still be committed. Reads never wait:
//! they use the committed state.

mod committed;
mod id_map;
mod invariants;
mod load;
mod timers;
mod trace;
mod turn;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt::Debug;
use std::time::Duration;

use crate::event::{Event, Level};
use crate::ids::{LeaderEpoch, LogId, Offset, PartitionIndex, ProducerId};
use crate::io::{Cx, Room, Wake};
use crate::log::{AppendError, Origin, ReadId};
use crate::mutant::Mutant;
use crate::partition::append::{Refusal, append};
use crate::partition::{Acks, LocalLogs, Partition};
use crate::pending::Pending;
use crate::time::Instant;
use crate::wire::batch::{ATTRIBUTE_TRANSACTIONAL, BatchOptions, RecordToWrite, encode_batch};
use crate::wire::{ErrorCode, Str};
use crate::work::ValidBatch;

use committed::{Committed, Write};
pub(crate) use id_map::IdMap;
pub use id_map::Usage;
use load::Load;
pub use timers::Timers;
pub use trace::{Cause, Trace, TraceEvent};
pub use turn::{Record, Turn, Waiter};

/// So many things that are due a machine does in one step.
const DUE_AT_ONCE: usize = 100;
/// A partition that cannot be read is tried again after so long.
const TRY_AGAIN: Duration = Duration::from_secs(1);

/// The context of one call of the machine `M`.
pub type TurnOf<'a, M> = Turn<'a, <M as Machine>::Response, <M as Machine>::Action>;

/// What decides: the state of one partition, and what is asked of it.
pub trait Machine: Clone + Debug + Default + PartialEq {
    /// What is asked.
    type Request: Clone + Debug;
    /// Who asks.
    type Asked: Clone + Debug;
    /// What is answered.
    type Response: Clone + Debug + PartialEq;
    /// What the node does for the machine after a commit. See [`Turn::actions`].
    type Action: Clone + Debug + PartialEq;

    /// Answers a request, at once or in a later turn.
    fn handle(&mut self, turn: &mut TurnOf<Self>, asked: Self::Asked, request: Self::Request);
    /// Whether [`Machine::read`] serves the request.
    fn is_read(request: &Self::Request) -> bool;
    /// Responds at once from `self`, the committed state. `latest` also has the uncommitted writes, and state that is never written.
    fn read(
        &self,
        latest: &Self,
        turn: &mut TurnOf<Self>,
        asked: Self::Asked,
        request: Self::Request,
    );
    /// For the trace: responses that describe the state that `request` is about, or all state.
    fn inspect(&self, turn: &TurnOf<Self>, request: Option<&Self::Request>) -> Vec<Self::Response>;
    /// Panics if an invariant of the state is violated.
    fn check(&self);
    /// Replaces a response whose records were not committed in time.
    fn time_out(response: Self::Response) -> Self::Response;
    /// The answer that says `error` and nothing else.
    fn refuse(request: &Self::Request, error: ErrorCode) -> Self::Response;
    /// What became of an answer whose records are lost.
    fn fail(response: Self::Response, error: ErrorCode) -> Self::Response;
    /// Brings a record of the partition into the state; one of a transaction counts when that is committed.
    ///
    /// # Errors
    /// It cannot be read; the sentence says why.
    fn replay(&mut self, record: &Record, producer: Option<ProducerId>) -> Result<(), String>;
    /// A transaction has ended in the partition.
    fn end_transaction(&mut self, producer: ProducerId, commit: bool);
    /// The state is loaded: from now on the machine is asked.
    fn resume(&mut self, turn: &mut TurnOf<Self>);
    /// The machine ends here: whoever waits for an answer gets `error`.
    fn release(&mut self, turn: &mut TurnOf<Self>, error: ErrorCode);
    /// When something is due.
    fn next_timer(&self) -> Option<Instant>;
    /// Does the next thing that is due; false if nothing is.
    fn on_timer(&mut self, turn: &mut TurnOf<Self>) -> bool;
    /// Committed metadata has topics that are new or changed, and others that are gone.
    fn on_topics(&mut self, turn: &mut TurnOf<Self>, changed: &[Str], removed: &[Str]);
}

/// Every machine of one internal topic whose partition this node leads.
#[derive(Clone, Debug)]
pub struct Coordinator<M: Machine> {
    topic: &'static str,
    room: Room,
    shards: BTreeMap<PartitionIndex, Shard<M>>,
    by_log: BTreeMap<LogId, PartitionIndex>,
    reads: BTreeMap<ReadId, PartitionIndex>,
    /// Records that are being unpacked.
    jobs: Pending<LogId>,
    /// Shards that can go on loading now.
    loading: BTreeSet<PartitionIndex>,
    timers: Timers<PartitionIndex>,
    /// The deadline of the oldest held response of each shard.
    write_timeouts: Timers<PartitionIndex>,
    trace: Trace<M>,
    /// Answers that may leave.
    answers: VecDeque<(Waiter, M::Response)>,
    /// Actions whose records are committed, with the partition and leader epoch of their machine.
    actions: VecDeque<((PartitionIndex, LeaderEpoch), M::Action)>,
    /// How many random ids were drawn.
    drawn: u64,
    /// Partitions may have changed hands since they were last compared with the shards.
    compare: bool,
    stopped: bool,
}

/// The machine of one partition.
#[derive(Clone, Debug, PartialEq)]
struct Shard<M: Machine> {
    log: LogId,
    /// The epoch in which this node leads.
    epoch: LeaderEpoch,
    /// How far it is loaded; `None`: it serves.
    load: Option<Load>,
    machine: M,
    /// `None` until the first load ends. Serves reads during a reload, which may wait for replication.
    committed: Option<Committed<M>>,
    /// One past the last record that the state holds.
    end: Offset,
    /// Answers that wait until everything below an offset is committed, in that order.
    held: VecDeque<Held<M::Response>>,
    /// Actions that wait until everything below an offset is committed, in that order. They never time out.
    held_actions: VecDeque<(Offset, M::Action)>,
    /// Topics that went while the state was loading.
    removed: Vec<Str>,
}

/// The responses of one turn, which wait until the high watermark reaches `end`.
#[derive(Clone, Debug, PartialEq)]
struct Held<R> {
    end: Offset,
    deadline: Instant,
    replies: Vec<(Waiter, R)>,
}

impl<M: Machine> Coordinator<M> {
    /// No partition of `topic` is led yet; `room` is where completions go.
    #[must_use]
    pub fn new(topic: &'static str, room: Room) -> Coordinator<M> {
        Coordinator {
            topic,
            room,
            shards: BTreeMap::new(),
            by_log: BTreeMap::new(),
            reads: BTreeMap::new(),
            jobs: Pending::new(room),
            loading: BTreeSet::new(),
            timers: Timers::default(),
            write_timeouts: Timers::default(),
            trace: Trace::default(),
            answers: VecDeque::new(),
            actions: VecDeque::new(),
            drawn: 0,
            compare: false,
            stopped: false,
        }
    }

    /// Asks the machine of a partition. The answer comes from [`Coordinator::next_answer`].
    pub fn ask(
        &mut self,
        cx: &mut Cx,
        world: &mut LocalLogs,
        (partition, waiter): (PartitionIndex, Waiter),
        asked: M::Asked,
        request: M::Request,
    ) {
        let shard = self.shards.get_mut(&partition);
        let replica = shard
            .as_ref()
            .and_then(|shard| world.partitions.of(shard.log));
        let high_watermark = replica.map_or(Offset(0), Partition::high_watermark);
        self.trace.push_image(world.image);
        self.trace.push(|| TraceEvent::Request {
            partition,
            high_watermark,
            context: asked.clone(),
            request: request.clone(),
        });
        if let Some(shard) = shard
            && let Some(committed) = &mut shard.committed
            && M::is_read(&request)
            && (shard.end <= high_watermark || !cx.mutants.has(Mutant::HoldGroupReads))
        {
            let visible = cx
                .mutants
                .instead(Mutant::ReadUncommittedGroups, high_watermark, || shard.end);
            committed.advance(visible);
            let latest = match shard.load {
                None => &shard.machine,
                Some(_) => &committed.machine,
            };
            let mut turn = Turn::new(
                cx.now,
                world.image,
                world.config,
                cx.mutants,
                cx.out,
                cx.rng,
                &mut self.drawn,
            );
            committed.machine.read(latest, &mut turn, asked, request);
            return self.answers.extend(turn.replies);
        }
        let error = match self.shards.get(&partition) {
            Some(shard) if shard.load.is_none() => None,
            Some(_) if cx.mutants.has(Mutant::ServeWhileLoading) => None,
            Some(_) => Some(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS),
            None => Some(ErrorCode::NOT_COORDINATOR),
        };
        match error {
            Some(error) => self.answers.push_back((waiter, M::refuse(&request, error))),
            None => self.turn(cx, world, partition, Cause::Request, |machine, turn| {
                machine.handle(turn, asked, request);
            }),
        }
    }

    /// The next answer that may leave.
    pub fn next_answer(&mut self) -> Option<(Waiter, M::Response)> {
        let Some((waiter, response)) = self.answers.pop_front() else {
            // A request for very many groups must not leave its memory behind.
            self.answers.shrink_to(1024);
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
        act: impl FnOnce(&mut M, &mut TurnOf<M>),
    ) {
        if self.is_serving(index) {
            self.turn(cx, world, index, Cause::Action, act);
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

    /// The partitions whose machines serve or load.
    pub fn partitions(&self) -> impl Iterator<Item = PartitionIndex> {
        self.shards.keys().copied()
    }

    /// The machines that serve, each with its partition and one past the last record that its state holds.
    pub fn machines(&self) -> impl Iterator<Item = (PartitionIndex, Offset, &M)> {
        let serving = self.shards.iter().filter(|(_, shard)| shard.load.is_none());
        serving.map(|(index, shard)| (*index, shard.end, &shard.machine))
    }

    /// Does a machine wait for a commit, or is one being loaded?
    #[must_use]
    pub fn is_busy(&self) -> bool {
        let mut shards = self.shards.values();
        shards.any(|shard| shard.load.is_some() || !shard.held.is_empty())
    }

    /// Lets a machine decide, then appends its records and holds its answers.
    fn turn(
        &mut self,
        cx: &mut Cx,
        world: &mut LocalLogs,
        index: PartitionIndex,
        cause: Cause,
        act: impl FnOnce(&mut M, &mut TurnOf<M>),
    ) {
        let Some(shard) = self.shards.get_mut(&index) else {
            return;
        };
        let mut turn = Turn::new(
            cx.now,
            world.image,
            world.config,
            cx.mutants,
            cx.out,
            cx.rng,
            &mut self.drawn,
        );
        act(&mut shard.machine, &mut turn);
        self.trace
            .push_decision(index, cause, &shard.machine, &mut turn);
        let (write, replies, actions) = ((turn.records, turn.producer), turn.replies, turn.actions);
        match shard.machine.next_timer() {
            Some(due) => self.timers.set(index, due),
            None => {
                self.timers.cancel(&index);
            }
        }
        self.commit(cx, world, index, write, replies, actions);
    }

    fn commit(
        &mut self,
        cx: &mut Cx,
        world: &mut LocalLogs,
        index: PartitionIndex,
        (records, producer): (Vec<Record>, Option<(ProducerId, i16)>),
        replies: Vec<(Waiter, M::Response)>,
        actions: Vec<M::Action>,
    ) {
        let Some(shard) = self.shards.get_mut(&index) else {
            return;
        };
        if !records.is_empty() {
            let batch = Ok::<_, Never>(batch(&records, producer, cx.now.wall.0));
            let (store, partitions) = (&mut *world.store, &*world.partitions);
            // All transactional batches have sequence 0, so the log must not take one for a retry.
            let origin = match producer {
                Some(_) if cx.mutants.has(Mutant::DeduplicateOffsetBatches) => Origin::Client,
                Some(_) | None => Origin::Coordinator,
            };
            match append(cx, store, partitions, shard.log, Acks::All, origin, batch) {
                Ok(appended) => {
                    let end = appended.last.next();
                    shard.end = end;
                    if let Some(committed) = &mut shard.committed {
                        let producer = producer.map(|(id, _)| id);
                        committed.appended(end, Write::Records(records, producer));
                    }
                    self.trace.push(|| TraceEvent::Appended {
                        partition: index,
                        end,
                    });
                }
                Err(refusal) => {
                    self.trace.push(|| TraceEvent::AppendFailed {
                        partition: index,
                        from: shard.end,
                    });
                    let error = refused(&refusal);
                    let replies = replies.into_iter();
                    let failed = replies.map(|(waiter, own)| (waiter, M::fail(own, error)));
                    self.answers.extend(failed);
                    if !cx.mutants.has(Mutant::KeepRefusedState) {
                        self.load_anew(cx, world, index);
                    }
                    return;
                }
            }
        }
        let partition = world.partitions.of_mut(shard.log);
        let waits = partition.is_some_and(|partition| {
            let waiter = crate::partition::Waiter::Coordinator;
            partition.await_acks(Acks::All, shard.end, waiter, cx.mutants)
        });
        for action in actions {
            match waits && !cx.mutants.has(Mutant::ActBeforeCommit) {
                true => shard.held_actions.push_back((shard.end, action)),
                false => self.actions.push_back(((index, shard.epoch), action)),
            }
        }
        if replies.is_empty() {
            // Nobody waits.
        } else if waits && !cx.mutants.has(Mutant::AnswerBeforeCommit) {
            let timeout_ms = world.config.int("offsets.commit.timeout.ms");
            let deadline = cx.now.mono + Duration::from_millis(timeout_ms.unsigned_abs());
            shard.held.push_back(Held {
                end: shard.end,
                deadline,
                replies,
            });
            self.schedule_write_timeout(index);
        } else {
            self.answers.extend(replies);
        }
    }

    fn schedule_write_timeout(&mut self, index: PartitionIndex) {
        match self.shards.get(&index).and_then(|shard| shard.held.front()) {
            Some(oldest) => self.write_timeouts.set(index, oldest.deadline),
            None => {
                self.write_timeouts.cancel(&index);
            }
        }
    }

    /// Fails the responses that have waited for `offsets.commit.timeout.ms`.
    fn time_out_writes(&mut self, cx: &mut Cx) {
        while let Some(index) = self.write_timeouts.take_due(cx.now.mono) {
            let Some(shard) = self.shards.get_mut(&index) else {
                continue;
            };
            if cx.mutants.has(Mutant::NeverTimeOutGroupWrites) {
                for held in &mut shard.held {
                    held.deadline = cx.now.mono + Duration::from_secs(3600);
                }
            } else if let Some(held) = shard.held.pop_front() {
                let replies = held.replies.into_iter();
                self.answers
                    .extend(replies.map(|(waiter, response)| (waiter, M::time_out(response))));
            }
            self.schedule_write_timeout(index);
        }
    }

    /// The marker of a transaction was appended to a log, which ends at `end` now. A machine that is being loaded comes to it by itself.
    pub fn transaction_ended(
        &mut self,
        cx: &mut Cx,
        world: &mut LocalLogs,
        (log, end): (LogId, Offset),
        producer: ProducerId,
        commit: bool,
    ) {
        let replica = world.partitions.of_mut(log);
        let Some(replica) = replica.filter(|replica| replica.topic == self.topic) else {
            return;
        };
        self.trace.push(|| TraceEvent::Marker {
            partition: replica.index,
            previous_epoch: world.store.epoch_at(log, Offset(end.0 - 2)),
            epoch: replica.assignment().leader_epoch,
            end,
            producer,
            commit,
        });
        // The state must follow the log if the marker is lost.
        let waiter = crate::partition::Waiter::Coordinator;
        replica.await_acks(Acks::All, end, waiter, cx.mutants);
        let Some(index) = self.by_log.get(&log).copied() else {
            return;
        };
        let Some(shard) = self.shards.get_mut(&index) else {
            return;
        };
        if let Some(committed) = &mut shard.committed {
            committed.appended(end, Write::Marker { producer, commit });
        }
        if shard.load.is_none() {
            shard.machine.end_transaction(producer, commit);
            shard.end = end;
        }
    }

    /// The high watermark of a log has moved: answers that waited for it may leave, and loading may go on.
    pub fn on_committed(&mut self, cx: &mut Cx, partition: &Partition) {
        let Some(index) = self.by_log.get(&partition.log) else {
            return;
        };
        let Some(shard) = self.shards.get_mut(index) else {
            return;
        };
        if let Some(committed) = &mut shard.committed {
            committed.advance(partition.high_watermark());
        }
        while let Some(held) = shard.held.pop_front() {
            if !partition.is_acknowledged(Acks::All, held.end, cx.mutants) {
                shard.held.push_front(held);
                break;
            }
            self.answers.extend(held.replies);
            let next = shard.held.front();
            let may_leave = next.is_some_and(|held| held.end <= partition.high_watermark());
            if may_leave && cx.mutants.has(Mutant::AnswerOneAtATime) {
                break;
            }
        }
        let is_committed = |(end, _): &mut (Offset, _)| {
            *end <= partition.high_watermark() && partition.usable(Some(shard.epoch)).is_ok()
        };
        while let Some((_, action)) = shard.held_actions.pop_front_if(is_committed) {
            self.actions.push_back(((*index, shard.epoch), action));
        }
        if shard.load == Some(Load::AwaitingCommit) {
            shard.load = Some(Load::Next);
            self.loading.insert(*index);
        }
        self.schedule_write_timeout(*index);
    }

    /// Appends to a log from `from` on are lost: their answers fail, and the state is what the log says.
    pub fn on_lost(&mut self, cx: &mut Cx, world: &mut LocalLogs, log: LogId, from: Offset) {
        let Some(index) = self.by_log.get(&log).copied() else {
            return;
        };
        let Some(shard) = self.shards.get_mut(&index) else {
            return;
        };
        self.trace.push(|| TraceEvent::AppendFailed {
            partition: index,
            from,
        });
        if let Some(committed) = &mut shard.committed {
            committed.truncate(from);
        }
        let lost = shard.held.partition_point(|held| held.end <= from);
        let lost = shard.held.split_off(lost);
        self.schedule_write_timeout(index);
        let error = ErrorCode::COORDINATOR_NOT_AVAILABLE;
        let failed = lost.into_iter().flat_map(|held| held.replies);
        self.answers
            .extend(failed.map(|(waiter, own)| (waiter, M::fail(own, error))));
        self.load_anew(cx, world, index);
    }

    /// The machine ends, and begins again with what the log holds.
    fn load_anew(&mut self, cx: &mut Cx, world: &mut LocalLogs, index: PartitionIndex) {
        self.release(cx, world, index, ErrorCode::NOT_COORDINATOR);
        if let Some(shard) = self.shards.get_mut(&index) {
            shard.machine = M::default();
            shard.held_actions.clear();
            shard.load = Some(Load::First);
            self.loading.insert(index);
        }
    }

    /// Whoever waits for a decision of this machine is sent away.
    fn release(
        &mut self,
        cx: &mut Cx,
        world: &mut LocalLogs,
        index: PartitionIndex,
        error: ErrorCode,
    ) {
        self.timers.cancel(&index);
        let Some(shard) = self.shards.get_mut(&index) else {
            return;
        };
        let mut turn = Turn::new(
            cx.now,
            world.image,
            world.config,
            cx.mutants,
            cx.out,
            cx.rng,
            &mut self.drawn,
        );
        shard.machine.release(&mut turn, error);
        self.answers.extend(turn.replies);
    }

    /// A partition may have another leader, or a log that is open or gone.
    pub fn note(&mut self) {
        self.compare = true;
    }

    /// Begins and ends machines as this node leads their partitions. Returns true if anything changed.
    pub fn follow(&mut self, cx: &mut Cx, world: &mut LocalLogs) -> bool {
        if !std::mem::take(&mut self.compare) || self.stopped {
            return false;
        }
        let topic = world.image.topics.by_name(self.topic);
        let mut led = BTreeMap::new();
        for index in topic.iter().flat_map(|topic| topic.partitions.keys()) {
            let index = PartitionIndex(*index);
            let partition = topic.and_then(|topic| world.partitions.find(topic.id, index));
            if let Some(partition) = partition.filter(|own| own.usable(None).is_ok()) {
                led.insert(index, (partition.log, partition.assignment().leader_epoch));
            }
        }
        let ended = self.shards.iter().filter(|(index, shard)| {
            let now = led.get(index);
            now != Some(&(shard.log, shard.epoch))
        });
        let ended: Vec<PartitionIndex> = ended.map(|(index, _)| *index).collect();
        let mut changed = !ended.is_empty();
        for index in ended {
            self.end(cx, world, index);
        }
        for (index, (log, epoch)) in led {
            if self.shards.contains_key(&index) {
                continue;
            }
            changed = true;
            let shard = Shard {
                log,
                epoch,
                load: Some(Load::First),
                machine: M::default(),
                committed: None,
                end: Offset(0),
                held: VecDeque::new(),
                held_actions: VecDeque::new(),
                removed: Vec::new(),
            };
            self.trace.push_image(world.image);
            self.trace.push(|| TraceEvent::Elected {
                partition: index,
                log,
                epoch,
            });
            self.shards.insert(index, shard);
            self.by_log.insert(log, index);
            self.loading.insert(index);
        }
        changed
    }

    /// This node no longer leads the partition: everybody who waits is sent to find out who does.
    fn end(&mut self, cx: &mut Cx, world: &mut LocalLogs, index: PartitionIndex) {
        let error = ErrorCode::NOT_COORDINATOR;
        self.release(cx, world, index, error);
        self.loading.remove(&index);
        self.write_timeouts.cancel(&index);
        self.trace
            .push(|| TraceEvent::Resigned { partition: index });
        if let Some(shard) = self.shards.remove(&index) {
            self.by_log.remove(&shard.log);
            let held = shard.held.into_iter().flat_map(|held| held.replies);
            self.answers
                .extend(held.map(|(waiter, own)| (waiter, M::fail(own, error))));
        }
    }

    /// The node stops: nobody is asked any more.
    pub fn stop(&mut self, cx: &mut Cx, world: &mut LocalLogs) {
        self.stopped = true;
        while let Some(index) = self.shards.keys().next().copied() {
            self.end(cx, world, index);
        }
    }

    /// Committed metadata has changed.
    pub fn on_topics(
        &mut self,
        cx: &mut Cx,
        world: &mut LocalLogs,
        changed: &[Str],
        removed: &[Str],
    ) {
        let all: Vec<PartitionIndex> = self.partitions().collect();
        if !all.is_empty() && !removed.is_empty() {
            self.trace
                .push(|| TraceEvent::TopicsDeleted(removed.to_vec()));
        }
        for index in all {
            match self.shards.get_mut(&index) {
                Some(shard) if shard.load.is_some() => shard.removed.extend_from_slice(removed),
                Some(_) => self.turn(cx, world, index, Cause::Topics, |machine, turn| {
                    machine.on_topics(turn, changed, removed);
                }),
                None => {}
            }
        }
    }

    /// When a machine wants to be woken.
    #[must_use]
    pub fn next_wakeup(&self) -> Option<(Instant, Wake)> {
        // A shutdown fails the waiting requests at the very end of a step.
        if !self.answers.is_empty() || !self.actions.is_empty() {
            return Some((Instant(0), Wake::Groups));
        }
        let due = self
            .timers
            .next()
            .into_iter()
            .chain(self.write_timeouts.next());
        due.min().map(|due| (due, Wake::Groups))
    }

    /// Lets machines do what is due.
    pub fn on_wakeup(&mut self, cx: &mut Cx, world: &mut LocalLogs) {
        self.time_out_writes(cx);
        while let Some(index) = self.timers.take_due(cx.now.mono) {
            match self.shards.get_mut(&index) {
                Some(shard) if shard.load == Some(Load::Failed) => {
                    shard.load = Some(Load::First);
                    shard.machine = M::default();
                    self.loading.insert(index);
                }
                Some(shard) if shard.load.is_none() => {
                    self.turn(cx, world, index, Cause::Timer, |machine, turn| {
                        let mut left = DUE_AT_ONCE;
                        while left > 0 && machine.on_timer(turn) {
                            left -= 1;
                        }
                    });
                    // What is left is due at once: the next step goes on.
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

/// Which partition of an internal topic is responsible for `key`: Kafka goes by the hash of Java's strings.
#[must_use]
pub fn partition_for(key: &str, partitions: usize) -> PartitionIndex {
    let hash = key.encode_utf16().fold(0_i32, |hash, unit| {
        hash.wrapping_mul(31).wrapping_add(i32::from(unit))
    });
    let partitions = i32::try_from(partitions).unwrap_or(i32::MAX).max(1);
    PartitionIndex(hash.checked_abs().unwrap_or(0) % partitions)
}

fn batch(records: &[Record], producer: Option<(ProducerId, i16)>, timestamp: i64) -> ValidBatch {
    let records = records.iter().cloned().map(|record| RecordToWrite {
        timestamp,
        key: Some(record.key),
        value: record.value,
        headers: Vec::new(),
    });
    let records: Vec<RecordToWrite> = records.collect();
    let options = match producer {
        Some((producer_id, producer_epoch)) => BatchOptions {
            attributes: ATTRIBUTE_TRANSACTIONAL,
            producer_id,
            producer_epoch,
            base_sequence: 0,
        },
        None => BatchOptions::default(),
    };
    let batch = encode_batch(options, &records);
    ValidBatch::trusted(&batch).unwrap_or_else(|| panic!("our own batch cannot be read"))
}

/// What cannot be: a batch of our own needs no check that could fail.
enum Never {}

/// What Kafka says of records that could not be appended.
fn refused(refusal: &Refusal<Never>) -> ErrorCode {
    match refusal {
        Refusal::Unusable(_) => ErrorCode::NOT_COORDINATOR,
        // Whoever tries again gets nowhere.
        Refusal::Log(AppendError::TooLarge { .. }) => ErrorCode::UNKNOWN_SERVER_ERROR,
        Refusal::TooFewReplicas | Refusal::Log(_) => ErrorCode::COORDINATOR_NOT_AVAILABLE,
        Refusal::Batch(never) => match *never {},
    }
}

fn note(cx: &mut Cx, message: String) {
    let level = Level::Error;
    cx.out.event(Event::Note { level, message });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_go_where_kafka_looks_for_them() {
        // Java: "group".hashCode() = 98629247.
        assert_eq!(partition_for("group", 50), PartitionIndex(47));
        assert_eq!(partition_for("", 50), PartitionIndex(0));
        // Java: "polygenelubricants".hashCode() is the least int, which has no positive counterpart.
        assert_eq!(partition_for("polygenelubricants", 50), PartitionIndex(0));
    }
}
