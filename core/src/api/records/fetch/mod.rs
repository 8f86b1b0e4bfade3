//! Fetch, versions 4 to 18, for consumers and followers.
//!
//! A fetch with too little data waits, and is woken only by its own partitions. One without memory
//! for its records waits its turn, in `reading`. Neither holds records meanwhile. A fetch of many
//! partitions waits only if the request budget covers it. `first_partition` has the rule for a
//! fetch whose wait ends without records.

mod allowance;
mod decisions;
mod first_partition;
mod operation;
mod permission;
mod phase;
mod reader;
mod reading;
mod request;
mod response;
mod slot;
mod throttling;
mod waiting;

use std::collections::BTreeMap;

use trialog_base::acl::{AclCache, Operation};
use trialog_base::config::Config;
use trialog_base::config::memory::Budget;
use trialog_base::decision;
use trialog_base::decision::Subject;
use trialog_base::io::{Cx, Wake};
use trialog_base::mutate;
use trialog_base::time::Instant;
use trialog_base::trigger::Trigger;
use trialog_partition::fetch::session::{FetchContext, NO_SESSION, Sessions};
use trialog_partition::fetch::{FetchKey, FetchResult};
use trialog_partition::{LocalLogs, Waiter, Watch};
use trialog_wire::FetchRequest;
use trialog_wire::ids::{ConnId, RequestId};

use first_partition::Obstacle;
use permission::ReadPermission;
use reader::Reader;
use reading::Hints;
use slot::Slot;
use throttling::LeaderThrottle;

use crate::api::authorization::{DENIED_ENTRIES_MAX, TooManyErrors};
use crate::api::connection::{Connections, FetchAllowance};
use crate::api::context::RequestContext;
use crate::api::delayed::DelayedOperations;
use crate::instrumentation::{Mark, Mutant};

pub use request::PendingFetch;

/// The fetch sessions and the leader's replication throttle.
#[derive(Clone, Debug)]
pub struct Fetches {
    sessions: Sessions,
    /// The fetch that waits in each session.
    session_waits: BTreeMap<i32, RequestId>,
    /// Long polls that end later in this step.
    satisfied: Vec<RequestId>,
    /// The sessions of the last [`Fetches::mark_sessions`], each with its key of the partition.
    marked: Vec<(i32, FetchKey)>,
    /// The hints of each open connection whose last fetch has left any.
    hints: BTreeMap<ConnId, Hints>,
    throttling: LeaderThrottle,
    acl_cache: AclCache,
    /// Consumers are sent to followers in their rack, so followers must learn each new high watermark at once.
    selects_by_rack: bool,
}

impl Fetches {
    pub fn new(config: &Config) -> Fetches {
        let slots = config.max_incremental_fetch_session_cache_slots();
        Fetches {
            sessions: Sessions::new(
                usize::try_from(slots).unwrap_or(0),
                config.budget(Budget::FetchSessions) as usize,
            ),
            session_waits: BTreeMap::new(),
            satisfied: Vec::new(),
            marked: Vec::new(),
            hints: BTreeMap::new(),
            throttling: LeaderThrottle::new(config),
            acl_cache: AclCache::default(),
            selects_by_rack: config.selects_replicas_by_rack(),
        }
    }

    /// Opens the session and reads the partitions; `None` if the request was rejected. The caller applies a follower's progress
    /// ([`PendingFetch::next_progress`]), which may complete other requests, and then calls [`Fetches::respond_or_wait`].
    pub fn start(
        &mut self,
        cx: &mut Cx,
        conns: &mut Connections,
        logs: &mut LocalLogs,
        delayed: &DelayedOperations,
        mut ctx: RequestContext,
        request: &FetchRequest,
    ) -> Option<PendingFetch> {
        cx.wake(Trigger::Fetches);
        // Replicas are exempt from quotas and take precedence for sessions, so a replica id alone must not count.
        let is_node = || {
            ctx.client
                .access(logs.config, Some(&logs.image.acls))
                .allows_on_cluster(Operation::ClusterAction)
        };
        let reader = Reader::of(&ctx, request, is_node);
        ctx.from_replica = reader.is_follower() && is_node();
        // Without an authorizer everyone has ClusterAction, so a check also needs a broker epoch.
        ctx.checks_stray = reader.checks_stray() && request.replica_state.replica_epoch >= 0;
        mutate!(cx.mutants, Mutant::ThrottleCheckOfStray if ctx.checks_stray
            => ctx.checks_stray = false);
        let has_precedence = ctx.from_replica;
        mutate!(cx.mutants, Mutant::NoFollowerPrecedence => let has_precedence = false);
        let may_redirect =
            self.selects_by_rack && reader.takes_any_replica() && !request.rack_id.is_empty();
        let skips_at_end = !reader.is_follower() && !may_redirect;
        let session = request::session_request(ctx.version, request, has_precedence, skips_at_end);
        // The client has given up on its previous fetch, so the partitions of that fetch are due
        // again.
        if let Some(earlier) = self
            .session_waits
            .get(&session.id)
            .and_then(|id| delayed.get::<PendingFetch>(*id))
        {
            self.sessions.restore_due(earlier.session, earlier.keys());
        }
        let (session, positions) = match self.sessions.open(cx.now.mono, session, cx.mutants) {
            Ok(opened) => opened,
            Err(error) => {
                decision!(
                    cx.out,
                    Subject::Connection(ctx.conn),
                    "rejects a fetch session",
                    "its cache has no such session in that epoch",
                    error,
                    session = request.session_id,
                    session_epoch = request.session_epoch,
                    cached_partitions = self.sessions.partitions_of(request.session_id).0
                );
                conns.respond(cx, &ctx, &response::failed(error, NO_SESSION));
                return None;
            }
        };
        decisions::report_skipped(cx, logs, (&ctx, request), session, &positions);
        let quota_bytes = match conns.fetch_allowance(cx.now.mono, &ctx) {
            FetchAllowance::Bytes(bytes) => bytes,
            FetchAllowance::Throttled(millis) => {
                decision!(
                    cx.out,
                    Subject::Connection(ctx.conn),
                    "throttles a fetch",
                    "its client's quota is spent",
                    throttle_ms = millis,
                    due_partitions = positions.len()
                );
                conns.respond(cx, &ctx, &response::throttled(session.session(), millis));
                mutate!(cx.mutants, Mutant::ForgetThrottledPartitions => return None);
                // The session has advanced, and its client learns nothing, so the partitions stay due.
                self.sessions
                    .restore_due(session, positions.iter().map(|(key, _)| key));
                return None;
            }
        };
        let max_bytes = quota_bytes.min(logs.config.fetch_max_bytes());
        let mut fetch = PendingFetch::new(cx.now.mono, max_bytes, ctx, session, reader, request);
        fetch.delays_heartbeats = conns.has_joined_group(fetch.ctx.conn);
        if may_redirect {
            fetch.rack = Some(request.rack_id.detached());
            mutate!(cx.mutants, Mutant::IgnoreClientRack => fetch.rack = None);
        }
        // A follower that replaces its session may have missed a high watermark meanwhile.
        let replaces_session = request.session_id != NO_SESSION && session.session().is_none();
        fetch.may_wait &= !(self.selects_by_rack && reader.is_follower() && replaces_session);
        fetch.slots.reserve_exact(positions.len());
        let mut rejected = Vec::new();
        let mut permission = ReadPermission::new(
            cx,
            &fetch.ctx,
            logs.config,
            logs.image,
            &mut self.acl_cache,
            reader,
        );
        let mut previous_topic = None;
        for (key, position) in positions {
            let name = || self.sessions.name_of(session, &key);
            let permitted = permission.check(&key.topic, name);
            mutate!(cx.mutants, Mutant::KeepReadInSession if session.session().is_some()
                => let permitted = Ok(()));
            let target =
                permitted.and_then(|()| slot::target_log(logs, &key, &mut previous_topic, name));
            let target = target.and_then(|log| reader.check(logs, log, position));
            match target {
                Ok(log) => {
                    let partition = logs.partitions.of_mut(log);
                    if let (Some(id), Some(partition)) = (session.session(), partition) {
                        let watch = Watch::of_reader(reader.is_follower());
                        partition.watchers.insert(watch, Waiter::Session(id));
                    }
                    fetch.slots.push(Slot::new(key, position, Ok(log)));
                }
                Err(error) => rejected.push((key, position, error)),
            }
        }
        let denied = rejected
            .iter()
            .filter(|(.., error)| permission.is_denial(*error))
            .count();
        permission.report(cx);
        // Only a full fetch has that many partitions, so there is no session to give them back to.
        if denied > DENIED_ENTRIES_MAX {
            conns.complete(cx, &fetch.ctx, TooManyErrors.response());
            return None;
        }
        let has_partitions = !fetch.slots.is_empty();
        for (key, position, error) in rejected {
            fetch.slots.push(Slot::new(key, position, Err(error)));
        }
        if !super::is_isolation_level(request.isolation_level)
            && fetch.slots.iter().any(|slot| !slot.is_unknown_or_denied())
        {
            self.sessions.restore_due(session, fetch.keys());
            conns.respond(
                cx,
                &fetch.ctx,
                &response::unknown_isolation_level(fetch.ctx.version, request),
            );
            return None;
        }
        // The session's other partitions are unchanged, or are due in the next fetch.
        let (all, due) = session
            .session()
            .map_or((0, 0), |id| self.sessions.partitions_of(id));
        fetch.may_wait &= (has_partitions || all > fetch.slots.len()) && due == 0;
        self.plan_memory(cx, conns, logs, &mut fetch);
        self.read_all(cx, conns, logs, &mut fetch, false);
        if due == 0 {
            fetch.allow_remote_wait(cx.now.mono, logs);
        }
        fetch.pause_at_empty_batches(cx, logs);
        Some(fetch)
    }

    /// Responds to a started fetch, unless it has to wait for data or for the disk.
    pub fn respond_or_wait(
        &mut self,
        cx: &mut Cx,
        conns: &mut Connections,
        logs: &mut LocalLogs,
        delayed: &mut DelayedOperations,
        fetch: PendingFetch,
    ) {
        // A late fetch from an abandoned connection sets the follower's progress back. Its current session reports only partitions that are
        // due, so the high watermark and ISR changes would wait for the next write.
        if fetch.has_regressed {
            self.sessions.make_all_due();
        }

        if fetch.may_wait
            && fetch.phase.is_running()
            && !fetch.is_satisfied(cx)
            && !self.owes_high_watermark(&fetch)
            && !self.throttling.holds_in_vain(cx, logs, &fetch)
            && fetch.can_wait(conns)
        {
            self.await_data(cx, conns, logs, delayed, fetch);
        } else {
            self.respond_after_reads(cx, conns, logs, delayed, fetch);
        }
    }

    /// How many partitions of the session of `fetch` have changed, and wait for the next fetch.
    fn due_partitions(&self, fetch: &PendingFetch) -> usize {
        let session = fetch.session.session();
        session.map_or(0, |id| self.sessions.partitions_of(id).1)
    }

    /// True if a follower that serves consumers does not know one of the high watermarks in `fetch`.
    fn owes_high_watermark(&self, fetch: &PendingFetch) -> bool {
        let mut results = fetch.slots.iter().map(|slot| &slot.result);
        self.selects_by_rack
            && fetch.reader.is_follower()
            && match fetch.session.session() {
                Some(id) => results.any(|result| self.sessions.is_high_watermark_new(id, result)),
                None => fetch.has_committed,
            }
    }

    fn respond_after_reads(
        &mut self,
        cx: &mut Cx,
        conns: &mut Connections,
        logs: &mut LocalLogs,
        delayed: &mut DelayedOperations,
        mut fetch: PendingFetch,
    ) {
        cx.wake(Trigger::Fetches);
        if fetch.phase.has_reads() {
            return fetch.wait(cx, logs, delayed);
        }
        if fetch.needs_grant() && fetch.can_wait(conns) {
            return self.await_grant(cx, conns, logs, delayed, fetch);
        }
        fetch
            .slots
            .iter_mut()
            .for_each(|slot| slot.report_remote_failure(logs));
        match fetch.obstacle(cx, logs) {
            Some(Obstacle::Download) if fetch.can_wait(conns) => {
                return self.await_download(cx, conns, logs, delayed, fetch);
            }
            Some(Obstacle::Download | Obstacle::Memory) => return self.withhold(cx, conns, &fetch),
            None => {}
        }
        fetch.report_results(cx, logs);
        self.throttling.settle(cx, logs, &mut fetch);
        self.throttling.forget_request(&fetch);
        self.save_hints(conns, &fetch);
        let payload = fetch.payload();
        let ctx = fetch.ctx;
        let all = fetch.slots.len();
        let mut results: Vec<FetchResult> =
            fetch.slots.into_iter().map(|slot| slot.result).collect();
        let in_session = self
            .sessions
            .partitions_of(fetch.session.session().unwrap_or(NO_SESSION))
            .0;
        let session = self.sessions.complete(
            cx.now.mono,
            cx.rng,
            fetch.session,
            &logs.image.topics,
            &mut results,
        );
        let session_id = match session {
            Ok(id) => id,
            Err(error) => {
                let keys = results.iter().map(|result| &result.key);
                self.sessions.restore_due(fetch.session, keys);
                let id = match fetch.session {
                    FetchContext::Incremental { id, .. } => id,
                    FetchContext::Sessionless | FetchContext::Full { .. } => NO_SESSION,
                };
                return conns.respond(cx, &ctx, &response::failed(error, id));
            }
        };
        if results.len() < all.max(in_session) {
            cx.out.mark(Mark::IncrementalFetch);
        }
        let response = response::build(cx, logs, &ctx, fetch.reader, session_id, results);
        conns.respond_with_records(cx, &ctx, &response, payload);
    }

    /// Each session checks all its partitions in its next fetch, including those without new records.
    pub fn on_acls_changed(&mut self) {
        self.sessions.make_all_due();
    }

    /// When [`Fetches::resume_held`] is due.
    pub fn next_wakeup(&self) -> Option<(Instant, Wake)> {
        Some((self.throttling.next_wakeup()?, Wake::DelayedOperation))
    }

    pub fn session_bytes(&self) -> u64 {
        self.sessions.bytes() as u64
    }

    pub fn check(&self) {
        self.sessions.check();
    }
}
