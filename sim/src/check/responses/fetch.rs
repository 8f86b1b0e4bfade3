//! The rules about the answer to a fetch: its size, what it leaves out, and when it comes.

use std::collections::{BTreeMap, BTreeSet};

use trialog_core::ids::NodeId;
use trialog_core::wire::{ErrorCode, FetchRequest, FetchResponse, Parts, Str, batch};

use super::followers::Fetched;
use super::{Checker, Log, Named, Sight, Waiting};
use crate::check::Invariant;
use crate::client::MILLISECOND;

/// No batch of a run is larger.
const BATCH_MAX: i64 = 64 << 10;

/// What a client wants of a partition.
#[derive(Clone, Copy, Debug)]
pub(super) struct Want {
    offset: i64,
    max_bytes: i32,
    /// The last request named it; otherwise only its session has it.
    is_named: bool,
}

/// A request.
#[derive(Clone, Debug)]
pub(super) struct Ask {
    /// The node id and broker epoch of a follower.
    follower: Option<(i32, i64)>,
    /// `read_committed`: an open transaction may hold back committed records.
    is_isolated: bool,
    rack: Str,
    session: i32,
    epoch: i32,
    max_wait: i32,
    min_bytes: i32,
    max_bytes: i32,
    wanted: Vec<(Named, i32, Want)>,
    forgotten: Vec<(Named, i32)>,
}

/// What an answer brought.
#[derive(Debug, Default)]
struct Answered<'a> {
    bytes: i64,
    /// What was asked for where something was brought.
    reserved: i64,
    /// Some partition was answered by an error, or by records that nobody knows to be asked for.
    failed: bool,
    records: Vec<&'a Parts>,
}

/// What the node remembers of each session, by its id.
pub(super) type Sessions = BTreeMap<i32, BTreeMap<Log, Want>>;

impl Ask {
    pub(super) fn of(body: &FetchRequest) -> Ask {
        let wanted = body.topics.iter().flat_map(|topic| {
            let named = (topic.topic.clone(), topic.topic_id);
            topic.partitions.iter().map(move |asked| {
                let want = Want {
                    offset: asked.fetch_offset,
                    max_bytes: asked.partition_max_bytes,
                    is_named: true,
                };
                (named.clone(), asked.partition, want)
            })
        });
        let forgotten = body.forgotten_topics_data.iter().flat_map(|topic| {
            let named = (topic.topic.clone(), topic.topic_id);
            let partitions = topic.partitions.iter();
            partitions.map(move |index| (named.clone(), *index))
        });
        let node = body.replica_id.max(body.replica_state.replica_id);
        Ask {
            follower: (node >= 0).then_some((node, body.replica_state.replica_epoch)),
            is_isolated: body.isolation_level == 1,
            rack: body.rack_id.clone(),
            session: body.session_id,
            epoch: body.session_epoch,
            max_wait: body.max_wait_ms,
            min_bytes: body.min_bytes,
            max_bytes: body.max_bytes,
            wanted: wanted.collect(),
            forgotten: forgotten.collect(),
        }
    }

    /// `max_wait_ms`, in nanoseconds.
    pub(super) fn max_wait(&self) -> u64 {
        u64::try_from(self.max_wait).unwrap_or(0) * MILLISECOND
    }

    /// Everything that is asked for, with what the session has from before.
    fn all(
        &self,
        sessions: &mut Sessions,
        log: impl Fn(&Named, i32) -> Option<Log>,
    ) -> BTreeMap<Log, Want> {
        let mut all = match self.epoch > 0 {
            true => sessions.remove(&self.session).unwrap_or_default(),
            false => BTreeMap::new(),
        };
        for want in all.values_mut() {
            want.is_named = false;
        }
        let wanted = self.wanted.iter();
        all.extend(wanted.filter_map(|(named, index, want)| Some((log(named, *index)?, *want))));
        // Who asks for a partition and forgets it in one request has forgotten it, as with Kafka.
        for (named, index) in &self.forgotten {
            if let Some(log) = log(named, *index) {
                all.remove(&log);
            }
        }
        all
    }
}

/// Bytes of the first batch, which is told whatever its size. KIP-74.
fn first_batch(records: &Parts) -> i64 {
    let first = batch::batches(&records.to_bytes()).next();
    first
        .and_then(Result::ok)
        .map_or(0, |first| first.bytes.len() as i64)
}

impl Checker {
    pub(super) fn fetch_leaves(
        &mut self,
        asked: &Waiting,
        ask: &Ask,
        answer: &FetchResponse,
        sight: &Sight<'_>,
    ) {
        if answer.error_code != ErrorCode::NONE {
            return;
        }
        let mut sessions = self
            .door
            .sessions
            .remove(&sight.machine)
            .unwrap_or_default();
        let log = |named: &Named, index| self.log(asked.arrived, named, index, sight);
        let all = ask.all(&mut sessions, log);
        let mut told_of = BTreeSet::new();
        let mut rejected = BTreeSet::new();
        let mut answered = Answered::default();
        for topic in &answer.responses {
            let named = (topic.topic.clone(), topic.topic_id);
            for told in &topic.partitions {
                let log = self.log(asked.arrived, &named, told.partition_index, sight);
                let preferred = NodeId(told.preferred_read_replica);
                if let Some(log) = log.filter(|_| preferred.0 >= 0) {
                    self.check_redirect(asked, log, (&ask.rack, preferred), sight);
                }
                let has_failed = told.error_code != ErrorCode::NONE
                    || told.diverging_epoch.epoch >= 0
                    || preferred.0 >= 0;
                match log {
                    Some(log) if has_failed => {
                        rejected.insert(log);
                    }
                    Some(log) => {
                        self.check_high_watermark(asked, log, told.high_watermark, sight);
                        if ask.follower.is_none() {
                            self.is_committed(
                                "a high watermark",
                                Some(log),
                                told.high_watermark,
                                sight,
                            );
                            let known = self.door.logs.entry(log).or_default();
                            known.stable.advance(self.now, told.last_stable_offset);
                        }
                    }
                    None => {}
                }
                let records = told.records.as_ref().filter(|records| !records.is_empty());
                let is_served = has_failed || records.is_some();
                answered.failed |= told.error_code != ErrorCode::NONE;
                let served = log.filter(|_| is_served);
                let asked_for = served.and_then(|log| Some((log, *all.get(&log)?)));
                let Some((log, want)) = asked_for.filter(|(log, _)| told_of.insert(*log)) else {
                    // Its topic was made anew meanwhile: what it was asked for is not known.
                    answered.failed |= is_served;
                    continue;
                };
                if let Some(records) = records {
                    self.is_due(asked, ask, log, want, sight);
                    self.check_no_redirect(asked, log, (&ask.rack, want.offset), sight);
                    let (bytes, most) = (records.len() as i64, i64::from(want.max_bytes));
                    if bytes > most && bytes > first_batch(records) {
                        self.is_too_much("one partition", bytes, most);
                    }
                    answered.bytes += bytes;
                    answered.reserved += bytes.max(most);
                    answered.records.push(records);
                }
            }
        }
        let most = i64::from(ask.max_bytes).min(sight.fetch_max_bytes);
        if answered.bytes > most {
            let first = answered.records.iter().map(|records| first_batch(records));
            if answered.bytes - first.max().unwrap_or(0) > most {
                self.is_too_much("a fetch", answered.bytes, most);
            }
        }
        // Who reads from disk reserves what was asked for, and may bring less, or nothing if that fails.
        let has_quota = ask.follower.is_none() && self.door.quotas.may_limit(asked);
        let is_throttled = has_quota && answer.throttle_time_ms > 0 && answer.responses.is_empty();
        answered.failed |= is_throttled;
        let room = match answered.failed || has_quota {
            true => 0,
            false => most - answered.reserved,
        };
        let has_room = |want: &Want| {
            (answered.bytes == 0 && !answered.failed)
                || room.min(i64::from(want.max_bytes)) >= BATCH_MAX
        };
        for (log, want) in &all {
            let is_there = || sight.image.topics.by_id(log.topic).is_some();
            if has_room(want) && !told_of.contains(log) && is_there() {
                self.is_due(asked, ask, *log, *want, sight);
                self.is_left_out(asked, ask, *log, *want, sight);
            }
            if ask.follower.is_some() {
                let waits = has_room(want) && !want.is_named && !told_of.contains(log);
                self.check_throttle_resumes(asked, *log, waits.then_some(want.offset), sight);
            }
            if let Some((node, broker_epoch)) = ask.follower.filter(|_| !rejected.contains(log)) {
                let fetched = Fetched {
                    node,
                    broker_epoch,
                    offset: want.offset,
                    is_named: want.is_named,
                };
                if ask.epoch > 0 && answered.bytes == 0 && sight.selects_by_rack() {
                    self.check_high_watermark_is_prompt(asked, *log, node, sight);
                }
                self.follower_fetched(asked, *log, fetched, sight);
            }
        }
        if answer.session_id != 0 {
            sessions.insert(answer.session_id, all);
        }
        self.door.sessions.insert(sight.machine, sessions);
    }

    fn is_too_much(&mut self, what: &str, bytes: i64, most: i64) {
        self.violate(
            Invariant::Oversized,
            format!("{what} returned {bytes} bytes in several batches, above the requested maximum of {most}"),
        );
    }

    /// A fetch that one record satisfies is answered as soon as there is one.
    fn is_due(&mut self, asked: &Waiting, ask: &Ask, log: Log, want: Want, sight: &Sight<'_>) {
        let Some(since) = self
            .readable_since(asked, ask, log, want, sight)
            .filter(|_| ask.min_bytes <= 1)
        else {
            return;
        };
        // What was there before may have to come from the disk.
        let waited = self.now.saturating_sub(since.max(sight.local_calm_since));
        if since > asked.arrived && waited > sight.local_prompt() {
            let (name, from) = (sight.name(log), want.offset);
            self.violate_of(
                self.about_dir(&name, Some(from)),
                Invariant::Late,
                format!(
                    "a fetch of {name} from {from} waited another {} ms after a record became available",
                    waited / MILLISECOND
                ),
            );
        }
    }

    /// Nothing was told of a partition, and there was room.
    fn is_left_out(&mut self, asked: &Waiting, ask: &Ask, log: Log, want: Want, sight: &Sight<'_>) {
        let since = self.readable_since(asked, ask, log, want, sight);
        if since.is_some_and(|since| since < asked.arrived) {
            let (name, from) = (sight.name(log), want.offset);
            self.violate_of(
                self.about_dir(&name, Some(from)),
                Invariant::Late,
                format!("a fetch of {name} from {from} returned no records, although one was available and fit in the response"),
            );
        }
    }

    /// Since when a record is known to be there that was asked for.
    fn readable_since(
        &self,
        request: &Waiting,
        ask: &Ask,
        log: Log,
        want: Want,
        sight: &Sight<'_>,
    ) -> Option<u64> {
        if let Some(term) = self.term(request, log, sight) {
            return match ask.follower {
                Some(_) if self.may_be_held(request, log, want.offset, sight) => None,
                Some(_) => term.written.passed(want.offset),
                None if ask.is_isolated => term.stable.passed(want.offset),
                None => term.committed.passed(want.offset),
            };
        }
        // A new leader starts from the high watermark that it had as a follower (Kafka's `Partition.makeLeader`).
        if self.door.replicated.contains(&log.topic) {
            return None;
        }
        let known = self.door.logs.get(&log)?;
        let committed = known.ends.passed(want.offset)?;
        let topic = sight.image.topics.by_id(log.topic);
        let has_transactions = topic.is_some_and(|topic| topic.name.starts_with("pipeline-"));
        match ask.is_isolated && has_transactions {
            true => Some(committed.max(known.stable.passed(want.offset)?)),
            false => Some(committed),
        }
    }
}
