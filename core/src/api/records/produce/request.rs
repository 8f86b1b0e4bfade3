//! The state of one Produce request, with a slot for each of its partitions.

use std::collections::BTreeMap;

use bytes::Bytes;
use trialog_base::io::{Cx, Effect};
use trialog_base::mutate;
use trialog_base::pending::Pending;
use trialog_base::time::Instant;
use trialog_base::work::{Job, needs_copy};
use trialog_controller::is_internal_topic;
use trialog_extension::import;
use trialog_partition::{Acks, LocalLogs, Waiter, Watch};
use trialog_txn::verification::{Guard, Verification};
use trialog_wire::batch::{BatchHeader, Compression};
use trialog_wire::ids::{LogId, Offset, PartitionIndex, RequestId, Uuid};
use trialog_wire::{ErrorCode, ProduceRequest, Str};

use super::append::{Outcome, State, append_batch};
use super::import::ordinary_write_rejection;
use super::phase::ProducePhase;
use super::producer_limits::ProducerLimits;
use super::transactional::Transaction;
use crate::api::context::RequestContext;
use crate::api::delayed::{NEW_LOG_TIMEOUT, millis};
use crate::api::id_reserve::IdReserve;
use crate::api::records::sync_wait::DISK_TIMEOUT_MIN;
use crate::instrumentation::Mutant;

/// The client id whose holder may write to internal topics.
const ADMIN_CLIENT: &str = "__admin_client";
/// The first version in which a batch may be compressed with zstd. KIP-110.
const ZSTD_SINCE: i16 = 7;
/// The first version that names topics by id. KIP-516.
pub const TOPIC_IDS_SINCE: i16 = 13;

#[derive(Clone, Debug)]
pub(super) struct PendingProduce {
    pub ctx: RequestContext,
    pub acks: Acks,
    pub phase: ProducePhase,
    /// The end of its timeout.
    pub acks_deadline: Instant,
    /// The end of its wait for the partitions that need only this node's sync.
    pub sync_deadline: Instant,
    /// The end of its wait for new logs: at most half of its timeout, so that its other partitions are acknowledged before the producer
    /// retries them.
    pub logs_deadline: Instant,
    /// Set if the request has a transactional id.
    pub transaction: Option<Transaction>,
    pub topics: Vec<Topic>,
    pub slots: Vec<Slot>,
    /// The number of slots that wait for their acks.
    awaiting: usize,
    /// The index of each slot that has a log, sorted.
    by_log: Vec<(LogId, usize)>,
}

/// A topic as the request named it, which the response repeats.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Topic {
    pub name: Str,
    pub id: Uuid,
}

/// One partition of the request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Slot {
    /// An index into [`PendingProduce::topics`].
    pub topic: usize,
    pub index: PartitionIndex,
    pub log: Option<LogId>,
    pub state: State,
    /// Set when the verification of a transactional batch begins.
    pub guard: Option<Guard>,
    /// Set while it waits for its acks.
    watch: Option<Watch>,
}

/// The slot that a validation job belongs to.
#[derive(Clone, Debug)]
pub(super) struct Validation {
    pub request: RequestId,
    pub slot: usize,
    /// The batches, if the job scans an import.
    pub imported: Option<Bytes>,
}

impl PendingProduce {
    /// Resolves the partitions of a request, and starts a validation job for each batch that needs one.
    pub fn start(
        cx: &mut Cx,
        logs: &LocalLogs,
        validations: &mut Pending<Validation>,
        ctx: RequestContext,
        request: ProduceRequest,
    ) -> PendingProduce {
        let (version, internal_allowed) = (ctx.version, ctx.client.id == ADMIN_CLIENT);
        let is_import = request.acks == import::ACKS;
        let acks = Acks::from_wire(request.acks).or(is_import.then_some(Acks::All));
        let timeout = millis(request.timeout_ms);
        let partitions = request
            .topic_data
            .iter()
            .map(|topic| topic.partition_data.len());
        let mut produce = PendingProduce {
            ctx,
            acks: acks.unwrap_or(Acks::Leader),
            phase: ProducePhase::new(0),
            acks_deadline: cx.now.mono + timeout,
            sync_deadline: cx.now.mono + timeout.max(DISK_TIMEOUT_MIN),
            logs_deadline: cx.now.mono + NEW_LOG_TIMEOUT.min(timeout / 2),
            transaction: (request.transactional_id.clone()).map(|id| Transaction::new(id, version)),
            topics: Vec::with_capacity(request.topic_data.len()),
            slots: Vec::with_capacity(partitions.sum()),
            awaiting: 0,
            by_log: Vec::new(),
        };
        let unnamed_transaction =
            !is_import && request.transactional_id.is_none() && has_transactions(&request);
        let mut repeated = repeated(&request);
        let mut positions: BTreeMap<Topic, usize> = BTreeMap::new();
        let has_one_topic = request.topic_data.len() == 1;
        let mut jobs = 0;
        for topic in request.topic_data {
            let (name, id) = (topic.name, topic.topic_id);
            let (topic, partitions) = (Topic { name, id }, topic.partition_data);
            if partitions.is_empty() {
                continue;
            }
            // A repeated topic is merged into its first entry.
            let position = match has_one_topic {
                true => 0,
                false => *positions
                    .entry(topic.clone())
                    .or_insert(produce.topics.len()),
            };
            let known = target_topic(logs, version, &topic, internal_allowed);
            if position == produce.topics.len() {
                produce.topics.push(topic);
            }
            for partition in partitions {
                let index = PartitionIndex(partition.index);
                if occurs_again(&mut repeated, &produce.topics[position], index) {
                    continue;
                }
                let target = known.and_then(|id| logs.log_by_id(id, index));
                let target = match acks {
                    // Kafka fails the entire request if a transactional batch comes without a transactional id.
                    _ if unnamed_transaction => {
                        Err(ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED)
                    }
                    Some(_) => target,
                    None => target.and(Err(ErrorCode::INVALID_REQUIRED_ACKS)),
                };
                mutate!(cx.mutants, Mutant::CheckPromotionOnArrival
                    if is_import && target.is_ok_and(|log| !logs.is_importing(log))
                    => let target = Err(ErrorCode::POLICY_VIOLATION));
                let state = if is_import && target.is_ok() {
                    produce.scan(cx, validations, partition.records.unwrap_or_default())
                } else {
                    produce.validate(cx, logs, validations, target, partition.records)
                };
                jobs += usize::from(matches!(state, State::Checking(_)));
                produce.slots.push(Slot {
                    topic: position,
                    index,
                    log: target.ok(),
                    state,
                    guard: None,
                    watch: None,
                });
            }
        }
        if jobs > 0 {
            produce.phase = ProducePhase::new(jobs);
        }
        let slots = produce.slots.iter().enumerate();
        produce.by_log.reserve_exact(slots.len());
        produce
            .by_log
            .extend(slots.filter_map(|(index, slot)| Some((slot.log?, index))));
        produce.by_log.sort_unstable();
        produce
    }

    /// Starts the job that lists the imported batches of the next slot.
    fn scan(&self, cx: &mut Cx, validations: &mut Pending<Validation>, block: Bytes) -> State {
        let token = validations.wait(Validation {
            request: self.ctx.id,
            slot: self.slots.len(),
            imported: Some(block.clone()),
        });
        let job = Job::Scan { block };
        cx.out.push(Effect::Work { token, job });
        State::Checking(token)
    }

    /// Starts the validation of the next slot, or decides at once.
    fn validate(
        &self,
        cx: &mut Cx,
        logs: &LocalLogs,
        validations: &mut Pending<Validation>,
        target: Result<LogId, ErrorCode>,
        records: Option<Bytes>,
    ) -> State {
        match (target, records) {
            (Err(error), _) => State::Done(Outcome::failed(error)),
            // An import never starts on an existing topic, so the append need not check again.
            (Ok(log), _) if let Some(outcome) = ordinary_write_rejection(cx, logs, log) => {
                State::Done(outcome)
            }
            (Ok(_), None) => State::Done(Outcome::because(
                ErrorCode::INVALID_RECORD,
                "a produce request must have one record batch per partition",
            )),
            (Ok(_), Some(records)) if is_early_zstd(self.ctx.version, &records) => {
                State::Done(Outcome::because(
                    ErrorCode::UNSUPPORTED_COMPRESSION_TYPE,
                    "produce requests before version 7 may not use zstd",
                ))
            }
            (Ok(log), Some(records)) => match logs.view(log) {
                Ok(view) => {
                    let mut rules = view.config.rules(cx.now.wall);
                    if let Some(summary) = self.ctx.records
                        && let Some(batch) = summary.accept(&records, &rules)
                    {
                        return State::Checked(Ok(batch));
                    }
                    let (request, slot) = (self.ctx.id, self.slots.len());
                    let token = validations.wait(Validation {
                        request,
                        slot,
                        imported: None,
                    });
                    // The partitions of a request share the limit on record errors.
                    rules.record_errors_max = (rules.record_errors_max / (slot + 1)).max(3);
                    rules.detach = needs_copy(records.len(), self.ctx.size_bytes as usize);
                    let job = Job::Validate { records, rules };
                    cx.out.push(Effect::Work { token, job });
                    State::Checking(token)
                }
                Err(error) => State::Done(Outcome::failed(error)),
            },
        }
    }

    /// A target log that is still being created. One in a full log directory is not worth the wait,
    /// because it would reject the batch.
    pub fn opening(&self, logs: &LocalLogs) -> Option<LogId> {
        let targets = self.slots.iter().filter_map(|slot| slot.log);
        let partitions = targets.filter_map(|log| logs.partitions.of(log));
        let opening = partitions.filter(|partition| partition.is_opening());
        opening
            .map(|partition| partition.log)
            .find(|log| !logs.store.is_in_full_directory(*log))
    }

    /// When its current phase expires. With `acks=0`, no client waits for a response.
    pub fn deadline(&self) -> Option<Instant> {
        match self.phase {
            ProducePhase::Validating { .. }
            | ProducePhase::Queued { .. }
            | ProducePhase::Appending { .. } => None,
            ProducePhase::AwaitingLog(_) => Some(self.logs_deadline),
            ProducePhase::Verifying { deadline, .. } | ProducePhase::AwaitingAcks { deadline } => {
                (self.acks != Acks::None).then_some(deadline)
            }
        }
    }

    /// As in Kafka, `acks=1` waits for a slow disk: the batch is appended, so a retry would duplicate it. But a full disk
    /// may stay full.
    pub fn may_time_out(&self, logs: &LocalLogs) -> bool {
        let mut awaited = self.watches().filter_map(|(log, _)| logs.store.view(log));
        self.acks == Acks::All || awaited.any(|log| logs.store.is_full(log.dir))
    }

    /// The logs whose acks it waits for, in order.
    pub fn watches(&self) -> impl Iterator<Item = (LogId, Watch)> {
        let slots = self.by_log.iter();
        let watches = slots.filter_map(|(log, index)| Some((*log, self.slots[*index].watch?)));
        watches.take(self.awaiting)
    }

    pub fn is_complete(&self) -> bool {
        self.awaiting == 0 && matches!(self.phase, ProducePhase::AwaitingAcks { .. })
    }

    /// Ends the wait of the slot for `log` if `outcome` returns one, given the append's end offset and result. True if that completes
    /// the request.
    pub fn resolve(
        &mut self,
        log: LogId,
        outcome: impl FnOnce(Offset, &Outcome) -> Option<Outcome>,
    ) -> bool {
        if let Ok(position) = self.by_log.binary_search_by_key(&log, |(log, _)| *log)
            && let slot = &mut self.slots[self.by_log[position].1]
            && slot.watch.is_some()
            && let State::Appended { end, result } = &slot.state
            && let Some(outcome) = outcome(*end, result)
        {
            slot.state = State::Done(outcome);
            slot.watch = None;
            self.awaiting -= 1;
        }
        self.is_complete()
    }

    /// Appends the batches of up to `limit` further slots, and enters the next phase. Stops at a
    /// slot that needs a verification, and returns that.
    pub fn append_chunk(
        &mut self,
        cx: &mut Cx,
        logs: &mut LocalLogs,
        producer_limits: &mut ProducerLimits,
        reserve: &mut IdReserve,
        limit: usize,
    ) -> Option<(trialog_coordinator::Waiter, Verification)> {
        let ProducePhase::Queued { mut next } = self.phase else {
            unreachable!("{:?} cannot append", self.phase);
        };
        let mut left = limit;
        while left > 0 && next < self.slots.len() {
            if let Some(verification) = self.verify(cx, logs, next) {
                return Some(verification);
            }
            let slot = &mut self.slots[next];
            next += 1;
            let Some(log) = slot.log else { continue };
            let placeholder = State::Done(Outcome::failed(ErrorCode::UNKNOWN_SERVER_ERROR));
            slot.state = match std::mem::replace(&mut slot.state, placeholder) {
                State::Checked(checked) => {
                    left -= 1;
                    let sender = (
                        &self.ctx.client,
                        self.transaction.as_ref().map(Transaction::id),
                    );
                    if let Ok(batch) = &checked
                        && let Err(outcome) =
                            producer_limits.admit(cx, logs, reserve, sender, log, &batch.header)
                    {
                        State::Done(*outcome)
                    } else {
                        append_batch(cx, logs, log, checked, self.acks)
                    }
                }
                State::Scanned(import) => {
                    left = left.saturating_sub(import.scanned.batches.len().max(1));
                    import.append(cx, logs, log)
                }
                rejected => rejected,
            };
            if let State::Appended { end, .. } = slot.state
                && let Some(partition) = logs.partitions.of_mut(log)
                && let Some(watch) = partition.watch_for_acks(self.acks, end, cx.mutants)
            {
                partition
                    .watchers
                    .insert(watch, Waiter::Request(self.ctx.id));
                slot.watch = Some(watch);
                self.awaiting += 1;
            } else if let State::Appended { result, .. } = &slot.state {
                slot.state = State::Done(result.clone());
            }
        }
        self.phase = if next < self.slots.len() {
            ProducePhase::Appending { next }
        } else {
            let deadline = self.acks_deadline;
            ProducePhase::AwaitingAcks { deadline }
        };
        None
    }
}

/// The id of a topic of the request, if its client may append to it.
fn target_topic(
    logs: &LocalLogs,
    version: i16,
    topic: &Topic,
    internal_allowed: bool,
) -> Result<Uuid, ErrorCode> {
    let named_by_id = version >= TOPIC_IDS_SINCE;
    let (known, unknown) = if named_by_id {
        let known = logs.image.topics.by_id(topic.id);
        (known, ErrorCode::UNKNOWN_TOPIC_ID)
    } else {
        let known = logs.image.topics.by_name(&topic.name);
        (known, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)
    };
    let known = known.ok_or(unknown)?;
    if is_internal_topic(&known.name) && !internal_allowed {
        return Err(ErrorCode::INVALID_TOPIC_EXCEPTION);
    }
    Ok(known.id)
}

/// How often each partition occurs, if any occurs twice. As in Kafka, only the last occurrence counts.
type Repeated = BTreeMap<(Topic, PartitionIndex), usize>;

/// Duplicates are rare, so this first looks for them without building a key for each partition.
fn repeated(request: &ProduceRequest) -> Repeated {
    if let [only] = &request.topic_data[..]
        && only.partition_data.is_sorted_by(|a, b| a.index < b.index)
    {
        return Repeated::new();
    }
    let mut topics: BTreeMap<(&str, Uuid), usize> = BTreeMap::new();
    let mut named: Vec<(usize, i32)> = Vec::new();
    for topic in &request.topic_data {
        let next = topics.len();
        let position = *topics.entry((&*topic.name, topic.topic_id)).or_insert(next);
        let partitions = topic.partition_data.iter();
        named.extend(partitions.map(|partition| (position, partition.index)));
    }
    named.sort_unstable();
    if named.windows(2).all(|pair| pair[0] != pair[1]) {
        return Repeated::new();
    }
    let mut repeated = Repeated::new();
    for topic in &request.topic_data {
        let (name, id) = (topic.name.clone(), topic.topic_id);
        let topic_key = Topic { name, id };
        for partition in &topic.partition_data {
            let key = (topic_key.clone(), PartitionIndex(partition.index));
            *repeated.entry(key).or_insert(0) += 1;
        }
    }
    repeated
}

/// True if the partition occurs again later in the request.
fn occurs_again(repeated: &mut Repeated, topic: &Topic, index: PartitionIndex) -> bool {
    if repeated.is_empty() {
        return false;
    }
    let left = repeated.get_mut(&(topic.clone(), index));
    left.is_some_and(|left| {
        *left -= 1;
        *left > 0
    })
}

/// Does a partition's first batch belong to a transaction?
pub fn has_transactions(request: &ProduceRequest) -> bool {
    let topics = request.topic_data.iter();
    let mut records = topics
        .flat_map(|topic| &topic.partition_data)
        .filter_map(|partition| partition.records.as_ref());
    records.any(|records| {
        let header = BatchHeader::decode(records);
        header.is_ok_and(|header| header.size() <= records.len() && header.is_transactional())
    })
}

/// True if the batch uses zstd in a version that predates it. This is checked before anything else.
fn is_early_zstd(version: i16, records: &Bytes) -> bool {
    let codec = || BatchHeader::decode(records).ok()?.compression();
    version < ZSTD_SINCE && codec() == Some(Compression::Zstd)
}
