//! ShareFetch and ShareAcknowledge, versions 1 and 2.
//!
//! Acknowledgements are applied at once, and the response waits for their commit. Records are acquired last, in the step that sends
//! them, so a fetch that is throttled, superseded or disconnected locks nothing.

use std::collections::BTreeMap;
use std::time::Duration;

use trialog_base::acl::Operation::Read;
use trialog_base::config::memory::Budget;
use trialog_base::event::{Event, Flow};
use trialog_base::io::Cx;
use trialog_base::time::Instant;
use trialog_metadata::Image;
use trialog_partition::Watch;
use trialog_share::leader::{Fetch, Receipt};
use trialog_share::sessions::{CLOSE, Member, OPEN};
use trialog_share::window::Acknowledgement;
use trialog_share::{ShareKey, TopicPartition};
use trialog_wire::ids::{LogId, PartitionIndex, RequestId};
use trialog_wire::share_fetch_response::PartitionData;
use trialog_wire::{ApiKey, ErrorCode, ShareAcknowledgeRequest, ShareFetchRequest};

use super::request::{Limits, ShareRequest};
use super::response;
use crate::api::authorization::Gate;
use crate::api::connection::{FetchAllowance, Response};
use crate::api::context::RequestContext;
use crate::api::delayed::{DelayedOperation, DelayedOperations, Key, Progress};
use crate::api::env::Env;
use crate::api::response_memory::FETCH_WAIT;

/// How long a response waits for its acknowledgements to be committed. They may still be committed afterwards.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(15);
/// How long a load or a read delays a fetch that has no records, even beyond `max_wait_ms`.
const BUSY_TIMEOUT: Duration = Duration::from_secs(2);
/// How long it delays a fetch that has the records of other partitions.
const BUSY_GRACE: Duration = Duration::from_millis(100);

#[derive(Clone, Debug)]
struct PendingFetch {
    ctx: RequestContext,
    started_at: Instant,
    member: Member,
    limits: Limits,
    throttle_time_ms: i32,
    /// How long a busy partition delays the records of others.
    grace: Duration,
    acknowledged: Vec<(ShareKey, Result<Receipt, ErrorCode>)>,
    /// In the order in which they get to fill the response.
    slots: Vec<Slot>,
    /// The size of the records that the last poll found.
    ready_bytes: u64,
}

/// A partition to fetch.
#[derive(Clone, Debug)]
struct Slot {
    key: ShareKey,
    log: Option<LogId>,
    error: Option<ErrorCode>,
}

/// Delays SHARE_SESSION_LIMIT_REACHED for the fetch's `max_wait_ms`, because clients retry at once.
#[derive(Clone, Debug)]
struct SessionLimit(RequestContext);

pub fn fetch(
    cx: &mut Cx,
    env: &mut Env,
    delayed: &mut DelayedOperations,
    ctx: RequestContext,
    request: ShareFetchRequest,
) {
    handle(cx, env, delayed, ctx, &ShareRequest::of_fetch(request));
}

pub fn acknowledge(
    cx: &mut Cx,
    env: &mut Env,
    delayed: &mut DelayedOperations,
    ctx: RequestContext,
    request: ShareAcknowledgeRequest,
) {
    handle(
        cx,
        env,
        delayed,
        ctx,
        &ShareRequest::of_acknowledge(request),
    );
}

/// Checks a woken request again.
pub fn resume(cx: &mut Cx, env: &mut Env, delayed: &mut DelayedOperations, id: RequestId) {
    let Some(pending) = delayed.get_mut::<PendingFetch>(id) else {
        return;
    };
    if let Some(deadline) = pending.poll(cx, env) {
        delayed.set_deadline(cx, id, Some(deadline));
    } else if let Some(pending) = delayed.take::<PendingFetch>(cx, env.logs.partitions, id) {
        pending.respond(cx, env);
    }
}

fn handle(
    cx: &mut Cx,
    env: &mut Env,
    delayed: &mut DelayedOperations,
    ctx: RequestContext,
    request: &ShareRequest,
) {
    let member = match enter_session(cx, env, &ctx, request) {
        Ok(member) => member,
        Err(ErrorCode::SHARE_SESSION_LIMIT_REACHED) => {
            let deadline = cx.now.mono + request.limits.max_wait.min(BUSY_TIMEOUT);
            return delayed.insert(
                cx,
                env.logs.partitions,
                ctx.id,
                Box::new(SessionLimit(ctx)),
                Some(deadline),
            );
        }
        Err(error) => return response::reject(cx, env, &ctx, error),
    };
    let mut gate = Gate::new(&ctx, env.logs.config, env.logs.image);
    let mut pending = Box::new(PendingFetch {
        ctx: ctx.clone(),
        started_at: cx.now.mono,
        member,
        limits: request.limits,
        throttle_time_ms: 0,
        // As in Kafka, a new session gets the first partition that is loaded, and waits for no other.
        grace: if request.epoch == OPEN {
            Duration::ZERO
        } else {
            BUSY_GRACE
        },
        acknowledged: Vec::new(),
        slots: Vec::new(),
        ready_bytes: 0,
    });
    if ctx.api == ApiKey::ShareAcknowledge || request.has_acknowledgements() {
        pending.acknowledge(cx, env, &mut gate, request);
    }
    if request.epoch == CLOSE {
        env.handlers.share.close_session(cx, &pending.member);
    } else if ctx.api == ApiKey::ShareFetch && !request.is_renewal && !env.conns.is_gone(&ctx) {
        pending.add_slots(env, &mut gate, request.epoch);
    }
    gate.report(cx);
    pending.complete(cx, env, delayed);
}

/// Validates the request, and opens or advances its session.
fn enter_session(
    cx: &mut Cx,
    env: &mut Env,
    ctx: &RequestContext,
    request: &ShareRequest,
) -> Result<Member, ErrorCode> {
    if env.logs.image.share_version() == 0 {
        return Err(ErrorCode::UNSUPPORTED_VERSION);
    }
    let (member, share) = (request.validate()?, &mut env.handlers.share);
    match (ctx.api, request.epoch) {
        // A connection that has closed already would never end its session.
        (ApiKey::ShareFetch, OPEN) if !env.conns.is_gone(ctx) => {
            share.sessions.open(
                &member,
                ctx.conn,
                ctx.id,
                env.logs.config.group_share_max_share_sessions(),
                cx.mutants,
            )?;
        }
        (_, OPEN) => return Err(ErrorCode::INVALID_SHARE_SESSION_EPOCH),
        (_, epoch) => share.sessions.resume(&member, epoch, ctx.id)?,
    }
    if ctx.api == ApiKey::ShareFetch && request.epoch != CLOSE {
        for partition in share.sessions.update(
            &member,
            request.partitions.keys().copied(),
            request.forgotten.iter().copied(),
        )? {
            share
                .leaders
                .on_joined(cx, &ShareKey::new(&member.group, partition));
        }
    }
    Ok(member)
}

/// A session outlives changes of the ACLs, so each request checks all of its topics.
fn authorize(
    gate: &mut Gate,
    image: &Image,
    (topic, index): TopicPartition,
) -> Result<(), ErrorCode> {
    let topic = image
        .topics
        .by_id(topic)
        .ok_or(ErrorCode::UNKNOWN_TOPIC_ID)?;
    gate.topic(Read, &topic.name)?;
    topic
        .partitions
        .contains_key(&index)
        .then_some(())
        .ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)
}

impl PendingFetch {
    fn acknowledge(&mut self, cx: &mut Cx, env: &mut Env, gate: &mut Gate, request: &ShareRequest) {
        for (partition, batches) in &request.partitions {
            let key = ShareKey::new(&self.member.group, *partition);
            let result = match authorize(gate, env.logs.image, *partition) {
                Err(ErrorCode::UNKNOWN_TOPIC_ID) => Err(ErrorCode::UNKNOWN_TOPIC_ID),
                _ if !Acknowledgement::are_valid(batches, request.is_renewal) => {
                    Err(ErrorCode::INVALID_REQUEST)
                }
                Err(error) => Err(error),
                Ok(()) if batches.is_empty() => Ok(Receipt::NOTHING),
                Ok(()) => env.handlers.share.leaders.acknowledge(
                    cx,
                    &env.logs,
                    &key,
                    &self.member.id,
                    batches,
                    self.ctx.id,
                ),
            };
            self.acknowledged.push((key, result));
        }
    }

    fn add_slots(&mut self, env: &Env, gate: &mut Gate, epoch: i32) {
        let allowed = match env.conns.fetch_allowance(self.started_at, &self.ctx) {
            FetchAllowance::Bytes(bytes) => bytes.min(env.logs.config.fetch_max_bytes()),
            FetchAllowance::Throttled(ms) => return self.throttle_time_ms = ms,
        };
        let Limits {
            demand, min_bytes, ..
        } = &mut self.limits;
        demand.bytes = demand.bytes.min(usize::try_from(allowed).unwrap_or(0));
        *min_bytes = demand.bytes.min(*min_bytes);
        let slots = env
            .handlers
            .share
            .sessions
            .partitions(&self.member)
            .map(|partition| Slot {
                key: ShareKey::new(&self.member.group, partition),
                log: env
                    .logs
                    .log_by_id(partition.0, PartitionIndex(partition.1))
                    .ok(),
                error: authorize(gate, env.logs.image, partition).err(),
            });
        self.slots = slots.collect();
        // Otherwise a busy partition would starve those after it.
        let first = (epoch as usize).checked_rem(self.slots.len());
        self.slots.rotate_left(first.unwrap_or(0));
    }

    /// The time until which the request waits unless it is woken; `None` if it must respond now.
    fn poll(&mut self, cx: &mut Cx, env: &mut Env) -> Option<Instant> {
        let for_records = self.poll_records(cx, env);
        let leaders = &env.handlers.share.leaders;
        let is_writing = self
            .acknowledged
            .iter()
            .any(|(_, result)| result.is_ok_and(|receipt| leaders.outcome(receipt).is_none()));
        let for_commit = is_writing.then(|| self.started_at + COMMIT_TIMEOUT);
        let deadline = for_records.max(for_commit);
        if deadline > Some(cx.now.mono) {
            env.conns.memory.release(cx, self.ctx.conn);
            return deadline;
        }
        self.poll_memory(cx, env)
    }

    /// Queues a fetch that is otherwise complete, if its records need a grant and get none.
    fn poll_memory(&self, cx: &mut Cx, env: &mut Env) -> Option<Instant> {
        let (memory, budget) = (&mut env.conns.memory, Budget::ShareFetches);
        let deadline = self.started_at + self.limits.max_wait + FETCH_WAIT;
        if self.ready_bytes <= memory.small_bytes(budget)
            || memory.grant(self.ctx.conn, budget).is_some()
            || deadline <= cx.now.mono
        {
            return None;
        }
        memory.wait(cx, &self.ctx, budget, self.ready_bytes);
        Some(deadline)
    }

    fn poll_records(&mut self, cx: &mut Cx, env: &mut Env) -> Option<Instant> {
        let share = &mut env.handlers.share;
        self.ready_bytes = 0;
        if !share.sessions.is_current(&self.member, self.ctx.id) {
            return None;
        }
        let Limits {
            max_wait,
            min_bytes,
            demand,
        } = self.limits;
        let mut fetch = Fetch {
            request: self.ctx.id,
            received_at: self.started_at,
            min_bytes,
            demand,
        };
        let (mut bytes, mut busy_since) = (0, None);
        for slot in self.slots.iter_mut().filter(|slot| slot.error.is_none()) {
            match share.leaders.poll(cx, &env.logs, &slot.key, fetch) {
                Ok(available) => {
                    // The records of a slow disk must not keep the other partitions from being read.
                    if available
                        .busy_since
                        .is_none_or(|since| cx.now.mono < since + BUSY_GRACE)
                    {
                        fetch.demand.records -= available.records;
                    }
                    bytes += available.bytes;
                    busy_since = busy_since.max(available.busy_since);
                }
                Err(error) => slot.error = Some(error),
            }
        }
        if self.slots.iter().all(|slot| slot.error.is_some()) {
            return None;
        }
        self.ready_bytes = bytes as u64;
        let deadline = self.started_at + max_wait;
        let for_busy = busy_since.map(|since: Instant| {
            since.min(deadline) + if bytes > 0 { self.grace } else { BUSY_TIMEOUT }
        });
        (bytes < min_bytes).then_some(deadline).max(for_busy)
    }

    fn respond(self, cx: &mut Cx, env: &mut Env) {
        self.unwatch(env);
        let mut results = BTreeMap::new();
        // Records that no response can deliver would use up one of their attempts.
        let is_current = env
            .handlers
            .share
            .sessions
            .is_current(&self.member, self.ctx.id);
        if is_current && env.conns.is_open(&self.ctx) {
            results = self.acquire(cx, env);
        }
        for (key, result) in &self.acknowledged {
            let outcome =
                result.map_or_else(Some, |receipt| env.handlers.share.leaders.outcome(receipt));
            results
                .entry((key.topic, key.partition))
                .or_default()
                .acknowledge_error_code = outcome.unwrap_or(ErrorCode::REQUEST_TIMED_OUT);
        }
        response::respond(
            cx,
            env,
            &self.ctx,
            &self.member.group,
            self.throttle_time_ms,
            results,
        );
    }

    fn acquire(&self, cx: &mut Cx, env: &mut Env) -> BTreeMap<TopicPartition, PartitionData> {
        let (share, mut demand, mut results) =
            (&mut env.handlers.share, self.limits.demand, BTreeMap::new());
        let grant = env.conns.memory.grant(self.ctx.conn, Budget::ShareFetches);
        let small_bytes = env.conns.memory.small_bytes(Budget::ShareFetches);
        demand.bytes = demand.bytes.min(grant.unwrap_or(small_bytes) as usize);
        demand.at_least_one &= grant.is_some() || self.ready_bytes <= small_bytes;
        for Slot { key, error, .. } in &self.slots {
            let mut result = PartitionData::default();
            match error.map_or_else(
                || {
                    share
                        .leaders
                        .acquire(cx, &env.logs, key, &self.member.id, demand)
                },
                Err,
            ) {
                Ok(acquired) => (result.records, result.acquired_records) = acquired,
                Err(error) => result.error_code = error,
            }
            let bytes = result.records.len();
            if bytes > 0
                && let Some(topic) = env.logs.image.topics.by_id(key.topic)
            {
                demand.records -= result
                    .acquired_records
                    .iter()
                    .map(|range| range.last_offset - range.first_offset + 1)
                    .sum::<i64>();
                (demand.bytes, demand.at_least_one) = (demand.bytes.saturating_sub(bytes), false);
                let index = PartitionIndex(key.partition);
                if let Some(local) = env.logs.partitions.find_mut(key.topic, index) {
                    local.counters.count_fetch(bytes as u64);
                }
                cx.out.event(Event::Traffic {
                    topic: topic.name.clone(),
                    flow: Flow::Consumed,
                    bytes: bytes as u64,
                    records: 0,
                });
            }
            let partition = (key.topic, key.partition);
            if share.sessions.must_report(
                &self.member,
                partition,
                result.error_code != ErrorCode::NONE,
            ) || bytes > 0
            {
                results.insert(partition, result);
            }
        }
        results
    }

    fn unwatch(&self, env: &mut Env) {
        let acknowledged = self.acknowledged.iter().map(|(key, _)| key);
        for key in self.slots.iter().map(|slot| &slot.key).chain(acknowledged) {
            env.handlers.share.leaders.unwatch(key, self.ctx.id);
        }
    }
}

impl DelayedOperation for PendingFetch {
    fn for_each_key(&self, visit: &mut dyn FnMut(Key)) {
        for log in self.slots.iter().filter_map(|slot| slot.log) {
            visit(Key::Partition(log, Watch::Commits));
        }
    }

    fn try_complete(&mut self, cx: &mut Cx, env: &mut Env, _: Progress) -> bool {
        env.handlers.share.leaders.wake(cx, self.ctx.id);
        false
    }

    fn complete(mut self: Box<Self>, cx: &mut Cx, env: &mut Env, delayed: &mut DelayedOperations) {
        match self.poll(cx, env) {
            Some(deadline) => {
                delayed.insert(cx, env.logs.partitions, self.ctx.id, self, Some(deadline))
            }
            None => self.respond(cx, env),
        }
    }

    /// Its acknowledgements are written regardless.
    fn is_cancellable(&self) -> bool {
        true
    }

    fn cancel(self: Box<Self>, cx: &mut Cx, env: &mut Env) {
        self.unwatch(env);
        env.conns.complete(cx, &self.ctx, Response::None);
    }
}

impl DelayedOperation for SessionLimit {
    fn complete(self: Box<Self>, cx: &mut Cx, env: &mut Env, _: &mut DelayedOperations) {
        response::reject(cx, env, &self.0, ErrorCode::SHARE_SESSION_LIMIT_REACHED);
    }
}
