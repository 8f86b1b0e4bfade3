//! A transactional producer: a source, or a copier with its consume-transform-produce loop.
//!
//! It plans each transaction as a list of requests. Sometimes it aborts, stalls until the transaction times out, or has a request arrive
//! late on a connection that it has given up.
//!
//! It avoids two anomalies that Kafka has too:
//! - Before transaction version 2, a late request can act on the next transaction (KIP-890). So after a request without a response, the
//!   writer takes a new epoch before it begins another transaction.
//! - A deposed group coordinator serves OffsetFetch from its old state (`GroupCoordinatorService.fetchOffsets` appends nothing). So the
//!   writer first has the same broker commit an offset.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use trialog_sim_base::Invariant;
use trialog_sim_base::clock::{MILLISECOND, SECOND};
use trialog_sim_base::net::ToClient;
use trialog_sim_base::text::plain;
use trialog_sim_check::{Checker, Consumed, Stream, TxnNo, TxnRecord};
use trialog_wire::wire::{
    DescribeTransactionsRequest, EndTxnRequest, ErrorCode, InitProducerIdRequest,
    OffsetFetchRequest, ProduceRequest,
};

use super::requests::{Sender, Step, error_of};
use super::routing::{Link, decode, is_retriable};
use super::{Member, Pipeline, Role, records};
use crate::{Client, Cx, Line, NetAction, sequence_after};

const NO_PRODUCER: (i64, i16) = (-1, -1);

/// See the module documentation.
#[derive(Clone, Debug)]
pub struct Writer {
    pipeline: Pipeline,
    settings: Member,
    transactional_id: String,
    /// Idle producers expire during the run, and partitions then reject their next sequence.
    can_expire: bool,
    link: Link,
    late: Option<LateRequest>,
    /// The partitions that may know each of its producer ids.
    used_partitions: BTreeSet<(i64, Stream)>,
    phase: Phase,
    process: Process,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Running,
    /// A source completes one more transaction, and the first copier the rest of the input.
    WindingDown,
    Stopped,
}

/// The state that a restart loses.
#[derive(Clone, Debug, Default)]
struct Process {
    producer: Option<(i64, i16)>,
    /// The next sequence for each partition.
    sequences: BTreeMap<Stream, i32>,
    /// The offset of the last acknowledged batch in each partition.
    last_batches: BTreeMap<Stream, i64>,
    /// The next input offsets; `None` until they are fetched.
    positions: Option<BTreeMap<Stream, i64>>,
    /// The lowest offsets that the OffsetFetch in flight may return.
    min_positions: BTreeMap<Stream, i64>,
    steps: VecDeque<Step>,
    transaction: Option<(TxnNo, Option<Consumed>)>,
    /// The first step was sent before, and may have taken effect.
    is_retry: bool,
    /// A request of this epoch had no definite result.
    is_in_doubt: bool,
}

/// A request that the network delivers late.
#[derive(Clone, Debug)]
struct LateRequest {
    broker: Option<i32>,
    frame: Bytes,
    /// When to connect, and after that when to close.
    at: u64,
    is_started: bool,
}

impl Writer {
    /// A writer that has not initialized its transactional id.
    #[must_use]
    pub fn new(
        pipeline: &Pipeline,
        settings: Member,
        can_expire: bool,
        checker: &mut Checker,
    ) -> Writer {
        let is_source = settings.role == Role::Source;
        checker.set_writer(pipeline.id, is_source, settings.id, true);
        pipeline.declare(can_expire, checker);
        Writer {
            transactional_id: match is_source {
                true => format!("pipeline-{}-source-{}", pipeline.id, settings.id),
                false => format!("pipeline-{}-copier", pipeline.id),
            },
            can_expire,
            link: Link::new(settings.connection, pipeline),
            late: None,
            used_partitions: BTreeSet::new(),
            phase: Phase::Running,
            process: Process::default(),
            pipeline: pipeline.clone(),
            settings,
        }
    }

    fn bumps_epoch(&self) -> bool {
        self.settings.transaction_version >= 2
    }

    fn misbehaves(&self, cx: &mut Cx<'_>, factor: u64) -> bool {
        let rarity = self.settings.rarity;
        self.phase == Phase::Running && rarity > 0 && cx.below(rarity * factor, 1) == 0
    }

    /// Decides what to do between two transactions.
    fn plan(&mut self, cx: &mut Cx<'_>) {
        let is_source = self.settings.role == Role::Source;
        let mut members = self.pipeline.members.iter();
        let first_copier = members.find(|member| member.role == Role::Copier);
        let is_first_copier = first_copier.is_some_and(|first| first.id == self.settings.id);
        if self.phase == Phase::WindingDown
            && !is_source
            && (!is_first_copier || cx.checker.is_input_copied(self.pipeline.streams(false)))
        {
            return self.stop(cx);
        }
        let process = &mut self.process;
        if process.producer.is_none()
            || (process.is_in_doubt && self.settings.transaction_version < 2)
        {
            process.steps.push_back(Step::Init);
        } else if is_source {
            let count = 1 + cx.below(6, 2) as usize;
            self.begin(cx, count, None);
        } else if process.positions.is_none() {
            self.plan_offset_fetch(cx);
        } else {
            let input = self.choose_input(cx);
            self.process.steps.push_back(Step::FetchInput(input));
        }
    }

    /// At the end, a copier fetches only from the partitions that still have records for it.
    fn choose_input(&self, cx: &mut Cx<'_>) -> Stream {
        let mut inputs = Vec::from_iter(self.pipeline.streams(false));
        if self.phase == Phase::WindingDown {
            inputs.retain(|input| !cx.checker.is_input_copied([*input]));
        }
        inputs[cx.below(1 << 16, 3) as usize % inputs.len()]
    }

    fn plan_offset_fetch(&mut self, cx: &mut Cx<'_>) {
        let inputs = self.pipeline.streams(false);
        let min_positions = inputs.map(|input| (input, cx.checker.committed_position(input)));
        self.process.min_positions = min_positions.collect();
        self.process.steps = [Step::PlainCommit, Step::FetchOffsets].into();
    }

    /// Plans a transaction of `count` records.
    fn begin(&mut self, cx: &mut Cx<'_>, count: usize, consumed: Option<Consumed>) {
        let transaction = cx.checker.begin_transaction(cx.me, consumed.clone());
        let written = (0..count as u32).map(|nth| TxnRecord { transaction, nth });
        let batch_size = count.div_ceil(1 + cx.below(3, 4) as usize).clamp(1, 30);
        let (mut steps, mut added) = (VecDeque::new(), Vec::new());
        for batch in Vec::from_iter(written).chunks(batch_size) {
            let stream = self
                .pipeline
                .stream(consumed.is_some(), cx.below(1 << 16, 5));
            if !self.bumps_epoch() && !added.contains(&stream) {
                added.push(stream);
                steps.push_back(Step::AddPartition(stream));
                self.choose_first_sequence(stream);
            }
            steps.push_back(Step::Produce(stream, batch.to_vec()));
        }
        if let Some(Consumed { input, next, .. }) = consumed {
            steps.extend((!self.bumps_epoch()).then_some(Step::AddOffsets));
            // This offset competes with a plain commit. The model of the group coordinator knows which must win.
            if cx.below(4, 6) == 0 {
                let unused = self.pipeline.stream(true, 0);
                steps.push_back(Step::CommitOffset(unused, next, transaction));
                steps.extend((cx.below(2, 6) == 0).then_some(Step::PlainCommit));
            }
            steps.push_back(Step::CommitOffset(input, next, transaction));
        }
        steps.extend((cx.below(8, 7) == 0).then_some(Step::Describe));
        let commit = !self.misbehaves(cx, 1);
        steps.push_back(Step::End { commit });
        self.process.steps = steps;
        self.process.transaction = Some((transaction, consumed));
    }

    /// A partition accepts any sequence from a producer that it does not know, as after its expiry
    /// (Kafka's `ProducerAppendInfo.checkSequence`). A new epoch of a known one must begin with 0.
    fn choose_first_sequence(&mut self, stream: Stream) {
        if let Some((first, (id, _))) = self.settings.first_sequence.zip(self.process.producer)
            && self.used_partitions.insert((id, stream))
        {
            self.process.sequences.insert(stream, first);
        }
    }

    fn send_next(&mut self, cx: &mut Cx<'_>) {
        let Some(step) = self.process.steps.front().cloned() else {
            return;
        };
        let target = step.target(&self.pipeline, &self.transactional_id);
        if !self.link.reach(cx, target) {
            return;
        }
        if let (Step::End { commit }, Some((number, _))) = (&step, &self.process.transaction) {
            // Only the timeout ends the last transaction of such a source.
            let is_last = self.phase == Phase::WindingDown && self.settings.role == Role::Source;
            if is_last && !self.process.is_retry && self.settings.rarity > 0 && cx.below(2, 8) == 0
            {
                return self.stop(cx);
            }
            match commit {
                true => cx.checker.request_commit(*number),
                false => cx
                    .checker
                    .transaction_aborted(*number, || "its producer has aborted it".to_owned()),
            }
        }
        let is_late = step.is_transactional() && self.late.is_none() && self.misbehaves(cx, 2);
        let process = &self.process;
        let mut frame = Bytes::new();
        let mut sender = Sender {
            link: &mut self.link,
            pipeline: &self.pipeline,
            transactional_id: &self.transactional_id,
            producer: process.producer.unwrap_or(NO_PRODUCER),
            bumps_epoch: self.settings.transaction_version >= 2,
            timeout_ms: self.settings.transaction_timeout_ms,
            backdate_ms: self.settings.backdate_ms.unwrap_or(0),
            held_back: is_late.then_some(&mut frame),
        };
        let number = match &step {
            Step::Produce(stream, _) => process.sequences.get(stream).map_or(0, |n| (*n).into()),
            Step::FetchInput(stream) => process.position(*stream),
            _ => 0,
        };
        sender.request(cx, &step, number);
        if is_late {
            return self.hold_back(cx, frame);
        }
        // Two batches for one partition are in flight together.
        if let (Step::Produce(stream, first), Some(second @ Step::Produce(other, _))) =
            (&step, process.steps.get(1))
            && stream == other
        {
            sender.request(
                cx,
                second,
                sequence_after(number as i32, first.len()).into(),
            );
        }
    }

    /// The request seems lost, and arrives after a while.
    fn hold_back(&mut self, cx: &mut Cx<'_>, frame: Bytes) {
        let max_delays = [
            5 * MILLISECOND,
            100 * MILLISECOND,
            4 * self.settings.interval.0,
        ];
        let max_delay = max_delays[cx.below(3, 10) as usize];
        self.late = Some(LateRequest {
            broker: self.link.broker(),
            frame,
            at: cx.now + cx.below(max_delay, 11),
            is_started: false,
        });
        self.on_lost(cx);
    }

    fn deliver_late(&mut self, cx: &mut Cx<'_>, event: Option<&ToClient>) {
        let Some(late) = &mut self.late else {
            return;
        };
        match event {
            Some(ToClient::Connected) => cx
                .actions
                .push(NetAction::Send(Line::Second, late.frame.clone())),
            None if cx.now < late.at => {}
            None if !late.is_started => {
                (late.is_started, late.at) = (true, cx.now + 5 * SECOND);
                cx.actions
                    .push(NetAction::Connect(Line::Second, late.broker));
            }
            None | Some(ToClient::Bytes(_) | ToClient::Failed | ToClient::Closed) => {
                cx.actions.push(NetAction::Close(Line::Second));
                self.late = None;
            }
        }
    }

    /// A request has no response. The writer retries it, or gives up on the transaction. Returns false.
    fn on_lost(&mut self, cx: &mut Cx<'_>) -> bool {
        let step = self.process.steps.front();
        let is_write =
            step.is_some_and(|step| step.is_transactional() && !matches!(step, Step::End { .. }));
        self.process.is_in_doubt |= step.is_some_and(Step::is_transactional);
        match is_write && self.phase == Phase::Running && cx.below(2, 12) == 0 {
            true => self.abort(),
            false => self.repeat(cx),
        }
        false
    }

    fn repeat(&mut self, cx: &mut Cx<'_>) {
        self.process.is_retry = true;
        if matches!(self.process.steps.front(), Some(Step::FetchOffsets)) {
            self.plan_offset_fetch(cx);
        } else if matches!(self.process.steps.front(), Some(Step::FetchInput(_))) {
            self.process.steps.clear();
        }
    }

    /// Is it about to write records or offsets as `producer`, or waiting for the response?
    pub fn is_writing(&self, producer: (i64, i16)) -> bool {
        let step = self.process.steps.front();
        self.phase == Phase::Running
            && self.process.producer == Some(producer)
            && matches!(step, Some(Step::Produce(..) | Step::CommitOffset(..)))
    }

    /// Gives up on its write, as after a request timeout, and aborts the transaction.
    pub fn time_out(&mut self, cx: &mut Cx<'_>) {
        self.link.restart(cx);
        self.abort();
    }

    fn abort(&mut self) {
        self.process.steps = [Step::End { commit: false }].into();
        (self.process.is_retry, self.process.is_in_doubt) = (false, true);
    }

    /// False if later responses on the connection no longer count.
    fn on_response(&mut self, cx: &mut Cx<'_>, version: i16, frame: Bytes) -> bool {
        let Some(step) = self.process.steps.pop_front() else {
            return false;
        };
        let error = self.apply(cx, &step, version, frame);
        // A response without the expected entries is retried.
        let error = error.unwrap_or(ErrorCode::REQUEST_TIMED_OUT);
        if error == ErrorCode::NONE {
            self.process.is_retry = false;
            if step.is_transactional() && !self.process.steps.is_empty() && self.misbehaves(cx, 8) {
                let timeout = u64::from(self.settings.transaction_timeout_ms.unsigned_abs());
                let stall = cx.below(3 * timeout * MILLISECOND, 13);
                self.link.pause_at_least(cx.now, stall);
            }
            return true;
        }
        let is_fenced = matches!(
            error,
            ErrorCode::PRODUCER_FENCED
                | ErrorCode::INVALID_PRODUCER_EPOCH
                | ErrorCode::INVALID_PRODUCER_ID_MAPPING
                | ErrorCode::INVALID_TXN_STATE
                | ErrorCode::TRANSACTION_ABORTABLE
        );
        // An isolated former leader lacks the producer's later batches, and Kafka's
        // `ProducerAppendInfo.checkSequence` rejects the next one there too. The Java client never
        // returns to an earlier leader epoch; this one does, to reach such leaders.
        let is_misrouted = matches!(step, Step::Produce(stream, _)
            if self.link.has_outdated_leader((self.link.topic_id(stream), stream.index)));
        // A leader that has started over as a follower lacks the producer's deleted batches
        // (`UnifiedLog.truncateFullyAndStartAt`).
        let is_deleted = matches!(step, Step::Produce(stream, _)
            if cx.nodes > 1 && self.process.last_batch(stream) < cx.checker.highest_start_of_dir(&stream.to_string()));
        let lacks_state = error == ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER
            && (self.can_expire || is_misrouted || is_deleted);
        // A pipelined batch may still be appended.
        self.process.is_in_doubt |= matches!(step, Step::Produce(..));
        self.link.retry(cx);
        match step {
            _ if is_retriable(error) => {
                self.process.steps.push_front(step);
                self.repeat(cx);
            }
            Step::Init | Step::End { .. } if is_fenced => self.on_fenced(cx, error),
            _ if step.is_transactional() && (is_fenced || lacks_state) => self.abort(),
            _ => {
                let message = format!("{} got {error} for {step}", self.name());
                cx.violate(Invariant::Protocol, message);
            }
        }
        false
    }

    /// The application ends, and is started again after a while.
    fn on_fenced(&mut self, cx: &mut Cx<'_>, error: ErrorCode) {
        if let Some((number, _)) = self.process.transaction.take()
            && !self.process.is_retry
        {
            cx.checker
                .transaction_aborted(number, || format!("its only EndTxn failed with {error}"));
        }
        self.process = Process::default();
        if self.settings.role == Role::Copier && self.phase == Phase::Running {
            let pause = cx.below(10 * SECOND, 14);
            self.link.pause_at_least(cx.now, pause);
        }
    }

    /// Takes the results out of a response, and returns its error code.
    fn apply(
        &mut self,
        cx: &mut Cx<'_>,
        step: &Step,
        version: i16,
        frame: Bytes,
    ) -> Option<ErrorCode> {
        match step {
            Step::Init => {
                let response = decode::<InitProducerIdRequest>(cx, version, frame)?;
                if response.error_code == ErrorCode::NONE {
                    self.process = Process::default();
                    self.process.producer = Some((response.producer_id, response.producer_epoch));
                }
                Some(response.error_code)
            }
            Step::FetchOffsets => self.on_offsets(cx, version, frame),
            Step::FetchInput(input) => {
                let from = self.process.position(*input);
                let fetched = records::fetched(cx, *input, from, false, frame)?;
                self.on_input(cx, *input, fetched);
                Some(ErrorCode::NONE)
            }
            Step::Produce(stream, written) => {
                let response = decode::<ProduceRequest>(cx, version, frame)?;
                let result = response.responses.first()?.partition_responses.first()?;
                if result.error_code == ErrorCode::NONE {
                    let sequence = self.process.sequences.entry(*stream).or_default();
                    *sequence = sequence_after(*sequence, written.len());
                    self.process
                        .last_batches
                        .insert(*stream, result.base_offset);
                    for (offset, record) in (result.base_offset..).zip(written) {
                        cx.checker.transactional_ack(*stream, offset, *record);
                    }
                }
                Some(result.error_code)
            }
            Step::Describe => {
                let response = decode::<DescribeTransactionsRequest>(cx, version, frame)?;
                let state = response.transaction_states.first()?;
                let is_same_producer =
                    Some((state.producer_id, state.producer_epoch)) == self.process.producer;
                // A deposed coordinator may describe an earlier state.
                if is_same_producer && cx.nodes == 1 && state.transaction_state != "Ongoing" {
                    let (name, state) = (self.name(), &state.transaction_state);
                    let message =
                        format!("{name} has an open transaction, but its state is {state}");
                    cx.violate(Invariant::Protocol, message);
                }
                Some(ErrorCode::NONE)
            }
            Step::End { commit } => {
                let response = decode::<EndTxnRequest>(cx, version, frame)?;
                if response.error_code == ErrorCode::NONE {
                    self.on_ended(cx, *commit, (response.producer_id, response.producer_epoch));
                }
                Some(response.error_code)
            }
            Step::PlainCommit
            | Step::AddPartition(_)
            | Step::AddOffsets
            | Step::CommitOffset(..) => error_of(cx, step, version, frame),
        }
    }

    fn on_offsets(&mut self, cx: &mut Cx<'_>, version: i16, frame: Bytes) -> Option<ErrorCode> {
        let response = decode::<OffsetFetchRequest>(cx, version, frame)?;
        let partitions = || response.topics.iter().flat_map(|topic| &topic.partitions);
        let errors = partitions().map(|partition| partition.error_code);
        let mut errors = errors.chain([response.error_code]);
        if let Some(error) = errors.find(|error| *error != ErrorCode::NONE) {
            return Some(error);
        }
        let mut positions = BTreeMap::new();
        for partition in partitions() {
            let index = partition.partition_index.unsigned_abs().into();
            let (input, offset) = (
                self.pipeline.stream(false, index),
                partition.committed_offset.max(0),
            );
            let transaction = partition
                .metadata
                .as_ref()
                .and_then(|text| text.parse().ok());
            let min_position = self.process.min_positions[&input];
            cx.checker
                .position_fetched(input, offset, transaction, min_position);
            positions.insert(input, offset);
        }
        self.process.positions = Some(positions);
        Some(ErrorCode::NONE)
    }

    /// A copier skips aborted records and those of a fleet. At the end, it commits its position even
    /// if it has nothing to copy. Otherwise its idle transactional id could expire during a long run
    /// of such records, and it would start before them again and again.
    fn on_input(&mut self, cx: &mut Cx<'_>, input: Stream, fetched: records::Fetched) {
        let commits_position =
            self.phase == Phase::WindingDown && fetched.next > self.process.position(input);
        if fetched.records.is_empty() && !commits_position {
            let positions = self.process.positions.get_or_insert_default();
            // At the end, a broker that returns nothing may have lost the leadership.
            if positions.insert(input, fetched.next) == Some(fetched.next) {
                match self.phase {
                    Phase::Running => self.pause(cx),
                    Phase::WindingDown | Phase::Stopped => self.link.retry(cx),
                }
            }
            return;
        }
        let consumed = Consumed {
            input,
            records: fetched.records.keys().copied().collect(),
            next: fetched.next,
        };
        self.begin(cx, fetched.records.len(), Some(consumed));
    }

    fn on_ended(&mut self, cx: &mut Cx<'_>, commit: bool, next_producer: (i64, i16)) {
        if self.bumps_epoch() {
            self.process.producer = Some(next_producer);
            self.process.sequences.clear();
        }
        if let Some((number, consumed)) = self.process.transaction.take().filter(|_| commit) {
            cx.checker
                .transaction_committed(number, || "EndTxn has succeeded".to_owned());
            match consumed.zip(self.process.positions.as_mut()) {
                Some((consumed, positions)) => _ = positions.insert(consumed.input, consumed.next),
                None if self.phase == Phase::WindingDown => return self.stop(cx),
                None => {}
            }
        }
        // An abort may have succeeded because another copier fenced this one, which has then moved the offsets.
        if !commit {
            self.process.positions = None;
        }
        // Half of the transactions begin while the markers of the previous one are still on their way.
        if self.phase == Phase::Running && cx.below(2, 15) == 0 {
            self.pause(cx);
        }
    }

    fn pause(&mut self, cx: &mut Cx<'_>) {
        let pause = cx.below(4 * self.settings.interval.0, 16);
        self.link.pause_at_least(cx.now, cx.paced(pause));
    }

    fn stop(&mut self, cx: &mut Cx<'_>) {
        self.phase = Phase::Stopped;
        let is_source = self.settings.role == Role::Source;
        cx.checker
            .set_writer(self.pipeline.id, is_source, self.settings.id, false);
        self.link.restart(cx);
    }
}

impl Client for Writer {
    fn name(&self) -> String {
        format!("producer {} ({})", self.settings.id, self.transactional_id)
    }

    fn on_event(&mut self, cx: &mut Cx<'_>, event: Option<ToClient>) {
        self.deliver_late(cx, event.as_ref().filter(|_| cx.line == Line::Second));
        if self.phase == Phase::Stopped {
            return;
        }
        for reply in self.link.on_event(cx, event) {
            let continues = match reply.response {
                Some((version, frame)) => self.on_response(cx, version, frame),
                None => self.on_lost(cx),
            };
            if !continues {
                break;
            }
        }
        if self.process.steps.is_empty() && self.link.is_idle(cx.now) {
            self.plan(cx);
        }
        if self.phase != Phase::Stopped && self.link.is_idle(cx.now) {
            self.send_next(cx);
        }
    }

    fn next_wake(&self) -> u64 {
        let late = self.late.as_ref().map_or(u64::MAX, |late| late.at);
        match self.phase {
            Phase::Stopped => late,
            Phase::Running | Phase::WindingDown => late.min(self.link.next_wake()),
        }
    }

    fn restart(&mut self, cx: &mut Cx<'_>) {
        self.link.restart(cx);
        self.process = Process::default();
    }

    fn wind_down(&mut self, _now: u64) {
        if self.phase == Phase::Running {
            self.phase = Phase::WindingDown;
        }
    }

    fn is_done(&self, _checker: &Checker) -> bool {
        self.phase == Phase::Stopped
    }

    fn describe_wait(&self) -> String {
        let Process {
            steps, positions, ..
        } = &self.process;
        let positions = positions.iter().flatten();
        let positions = positions.map(|(stream, position)| format!(", {stream} at {position}"));
        format!(
            "next request: {}{}",
            plain(&steps.front().map(Step::to_string)),
            String::from_iter(positions)
        )
    }
}

impl Process {
    fn last_batch(&self, stream: Stream) -> i64 {
        self.last_batches.get(&stream).copied().unwrap_or(0)
    }

    fn position(&self, input: Stream) -> i64 {
        let positions = self.positions.as_ref();
        positions
            .and_then(|positions| positions.get(&input).copied())
            .unwrap_or(0)
    }
}
