//! The model of one offsets partition on its leader: applies each coordinator operation to the groups, and compares the result with the
//! coordinator's.

use std::collections::BTreeSet;

use trialog_base::config::broker_key;
use trialog_base::config::limits::Limit;
use trialog_base::time::Instant;
use trialog_coordinator::Cause;
use trialog_group::{Request, RequestContext, Response};
use trialog_metadata::OFFSETS_TOPIC;
use trialog_sim_model::exemptions::Exemption;
use trialog_wire::ids::{LeaderEpoch, LogId, Offset, ProducerId};
use trialog_wire::wire::{ErrorCode, Str};

use super::classic::Classic;
use super::context::{Context, described_group, require};
use super::group::{Group, Kind};
use super::history::{Groups, History, Version};
use super::offsets::Expiry;
use super::outcome::{Description, Outcome};
use super::streams::STREAMS;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Phase {
    Loading,
    Serving,
    /// Loading again after a failed append. Reads continue.
    Reloading,
}

#[derive(Clone, Debug)]
pub(super) struct Shard {
    pub log: LogId,
    pub epoch: LeaderEpoch,
    /// Its replica waits for the others, and does not lead yet.
    pub is_read_only: bool,
    pub phase: Phase,
    /// The log end offset, which the high watermark must reach before a response is sent.
    pub end: Offset,
    /// Deleted topics whose offsets the next operation must remove.
    pub deleted_topics: BTreeSet<Str>,
    /// Groups that expired in this step.
    pub expired: Vec<Str>,
    groups: Groups,
    version: Version,
    /// Groups that the last operation may have changed.
    touched: Vec<Str>,
    next_expiry: Instant,
    /// A time in the future counts from no earlier than this.
    pub loaded_at: Instant,
    /// The groups with offsets that Kafka would have expired at the last check or load.
    evictable: BTreeSet<Str>,
}

impl Shard {
    pub(super) fn new(log: LogId, epoch: LeaderEpoch, is_read_only: bool) -> Shard {
        Shard {
            log,
            epoch,
            is_read_only,
            phase: Phase::Loading,
            end: Offset(0),
            deleted_topics: BTreeSet::new(),
            expired: Vec::new(),
            groups: Groups::new(),
            version: None,
            touched: Vec::new(),
            next_expiry: Instant(0),
            loaded_at: Instant(0),
            evictable: BTreeSet::new(),
        }
    }

    pub(super) fn load(&mut self, history: &History, version: Version, end: Offset) {
        let groups = history.groups(version).into_iter();
        self.groups = groups
            .map(|(name, group)| (name.clone(), group.clone()))
            .collect();
        (self.phase, self.version, self.end) = (Phase::Serving, version, end);
    }

    pub(super) fn appended(&mut self, history: &mut History, end: Offset) {
        let changed = self.touched.drain(..).map(|name| {
            let group = self.groups[&name].clone();
            (name, group)
        });
        self.version = history.append(self.version, self.epoch, end, changed.collect());
        self.end = end;
    }

    /// A marker was appended, which gave the log this version.
    pub(super) fn marked(
        &mut self,
        version: Version,
        end: Offset,
        producer: ProducerId,
        commit: bool,
    ) {
        if self.phase == Phase::Loading {
            return;
        }
        (self.version, self.end) = (version, end);
        for group in self.groups.values_mut() {
            group.end_transaction(producer, commit);
        }
    }

    pub(super) fn append_failed(&mut self, history: &History, from: Offset) {
        self.version = history.rewind(self.version, from);
        if self.phase == Phase::Serving {
            self.phase = Phase::Reloading;
        }
    }

    /// The next timeout, and its group unless it is the expiry of offsets.
    pub(super) fn next_deadline(&self) -> Option<(Instant, Option<&Str>)> {
        let groups = self
            .groups
            .iter()
            .filter_map(|(name, group)| Some((group.next_deadline()?, Some(name))));
        groups
            .chain([(self.next_expiry, None)])
            .min()
            .filter(|_| self.phase == Phase::Serving)
    }

    /// Whether the group of the request is new, and does not fit this partition's share of the limits.
    fn is_at_limit(&self, cx: &Context) -> bool {
        let exists = self.groups.get(&cx.group);
        !exists.is_some_and(|group| !matches!(group.kind, Kind::Absent))
            && self.lacks_space_for(cx, &cx.group)
    }

    fn lacks_space_for(&self, cx: &Context, new: &Str) -> bool {
        let exists = |group: &Group| !matches!(group.kind, Kind::Absent);
        let topic = cx.image.topics.by_name(OFFSETS_TOPIC);
        let partitions = topic.map_or(1, |topic| topic.partitions.len());
        let weight = |id: &Str| id.len().div_ceil(256).max(1);
        let (mut groups, mut offsets) = (weight(new), weight(new));
        for (id, group) in self.groups.iter().filter(|(_, group)| exists(group)) {
            groups += weight(id);
            offsets += group.offsets.len();
        }
        let capacity = |key| {
            let share = cx.limit(key).div_ceil(partitions);
            share + if cx.has_reserve { share / 4 } else { 0 }
        };
        groups > capacity(broker_key::TRIALOG_MAX_GROUPS)
            || offsets > capacity(broker_key::TRIALOG_MAX_COMMITTED_OFFSETS)
    }

    pub(super) fn handle(&mut self, cx: &mut Context, from: &RequestContext, request: &Request) {
        // The coordinator has had to evict them first.
        cx.is_at_limit =
            self.is_at_limit(cx) && !self.evictable.iter().any(|id| self.is_evictable(cx, id));
        self.touched = vec![cx.group.clone()];
        let group = self.groups.entry(cx.group.clone()).or_default();
        if let Err(error) = group.handle(cx, from, request) {
            cx.respond(from.waiter, Outcome::Code(error));
        }
    }

    fn is_evictable(&self, cx: &Context, name: &Str) -> bool {
        let group = self.groups.get(name).filter(|_| Expiry::is_extended(cx));
        group.is_some_and(|group| !group.expired_offsets(cx, Expiry::Kafka).is_empty())
    }

    /// The coordinator chooses the group. The model does not estimate memory, so under a limit on
    /// that it permits any eviction.
    pub(super) fn evict(&mut self, cx: &mut Context) {
        cx.has_reserve = false;
        let is_full = self.lacks_space_for(cx, &Str::EMPTY)
            || cx.config.is_limit_set(Limit::CoordinatorBytes);
        for (name, group) in &mut self.groups {
            let mut records = cx.decision.records.iter();
            if !records.any(|record| record.id() == Some(name.as_bytes())) {
                continue;
            }
            cx.group = name.clone();
            if !is_full || !Expiry::is_extended(cx) {
                cx.invalid_choice = Some("the group is evicted without need".to_owned());
            }
            group.expire_offsets(cx, Expiry::Kafka);
            if matches!(group.kind, Kind::Absent) {
                self.expired.push(name.clone());
            }
        }
        let mut evictable = std::mem::take(&mut self.evictable);
        evictable.retain(|name| self.is_evictable(cx, name));
        self.evictable = evictable;
        self.touched = self.groups.keys().cloned().collect();
    }

    /// Applies an operation that no request caused.
    pub(super) fn advance(&mut self, cx: &mut Context, history: &mut History, cause: Cause) {
        let deleted = std::mem::take(&mut self.deleted_topics);
        let next_expiry = cx.after(cx.config.offsets_retention_check_interval_ms());
        if cause == Cause::Loaded {
            self.next_expiry = next_expiry;
            self.follow_compaction(cx, history);
        }
        let now = cx.now.mono;
        let expires = self.next_expiry <= now && (cause == Cause::Timer || !deleted.is_empty());
        if expires || cause == Cause::Loaded {
            self.evictable.clear();
        }
        for (name, group) in &mut self.groups {
            cx.group = name.clone();
            group
                .offsets
                .retain(|(topic, _), _| !deleted.contains(topic));
            group
                .pending
                .retain(|pending| !deleted.contains(&pending.key.0));
            match cause {
                Cause::Loaded => group.resume(cx),
                Cause::Timer => {
                    group.adopt_regexes(cx);
                    group.time_out(cx, now.min(self.next_expiry));
                }
                Cause::Topics => {
                    if let Kind::Consumer(group) = &mut group.kind {
                        group.racks.may_rehash = true;
                    }
                }
                Cause::Request | Cause::Action | Cause::Eviction => {}
            }
            if expires && !matches!(group.kind, Kind::Absent) {
                group.expire_offsets(cx, Expiry::WithTopic);
                if matches!(group.kind, Kind::Absent) {
                    self.expired.push(name.clone());
                }
            }
            if (expires || cause == Cause::Loaded)
                && !group.expired_offsets(cx, Expiry::Kafka).is_empty()
            {
                self.evictable.insert(name.clone());
            }
            if cause == Cause::Timer {
                group.time_out(cx, now);
            }
        }
        if expires {
            self.next_expiry = next_expiry;
        }
        self.touched = self.groups.keys().cloned().collect();
    }

    /// A group that only ever had offsets exists after a load as long as the log holds one of its outdated records. That differs from
    /// replica to replica, so the model follows the coordinator. In Kafka too, `OffsetMetadataManager.replay` creates the group for any
    /// offset record, and the tombstone of an offset does not remove it.
    fn follow_compaction(&mut self, cx: &mut Context, history: &mut History) {
        let mut changed = Vec::new();
        for (name, group) in &mut self.groups {
            cx.group = name.clone();
            let may_return = group.was_compacted_away && matches!(group.kind, Kind::Absent);
            if group.has_no_records() && cx.description().is_none() {
                (group.kind, group.was_compacted_away) = (Kind::Absent, true);
                changed.push((name.clone(), group.clone()));
            } else if may_return && cx.description().is_some() {
                group.kind = Kind::Classic(Classic::default());
                changed.push((name.clone(), group.clone()));
            }
        }
        if !changed.is_empty() {
            cx.exemptions.push(Exemption::ExpiredGroup);
            self.version = history.amend(self.version, changed);
        }
    }

    /// Compares the members and offsets of the groups after an operation. On an error, `cx.group` is the group that differs.
    pub(super) fn compare(&self, cx: &mut Context) -> Result<(), String> {
        let state = cx.decision.state;
        if let Some(unknown) = state
            .iter()
            .filter_map(described_group)
            .find(|name| !self.groups.contains_key(*name))
        {
            cx.group = unknown.clone();
            return Err("the group exists, but no request created it".to_owned());
        }
        let absent = || Outcome::Code(ErrorCode::GROUP_ID_NOT_FOUND);
        for name in &self.touched {
            cx.group = name.clone();
            let group = &self.groups[name];
            let expected = group.describe(cx).map_or_else(absent, Outcome::Described);
            let difference = expected.difference(&cx.description().map_or_else(absent, Outcome::of)).or_else(|| {
                let offsets = state.iter().find(|response| matches!(response, Response::OffsetFetch(group) if group.group_id == *name))?;
                Outcome::Offsets(group.visible_offsets(cx)).difference(&Outcome::of(offsets))
            });
            if let Some(difference) = difference {
                return Err(difference);
            }
        }
        Ok(())
    }

    /// The response to a read: the state at the high watermark. The members of a classic group are not versioned, as in Kafka's
    /// `ClassicGroup.stateAsString(committedOffset)` and `GroupMetadataManager.describeGroups`.
    pub(super) fn read(
        &self,
        cx: &Context,
        history: &History,
        high_watermark: Offset,
        version: i16,
        request: &Request,
    ) -> Result<Outcome, ErrorCode> {
        let committed = history.groups(history.rewind(self.version, high_watermark));
        let describe = |name: &Str| {
            let group = committed.get(name)?;
            let latest = self
                .groups
                .get(name)
                .filter(|_| self.phase == Phase::Serving);
            match (&group.kind, latest.map(|group| &group.kind)) {
                (Kind::Classic(_), Some(Kind::Classic(latest))) => Some(latest.describe()),
                (Kind::Classic(group), _) => Some(group.restored().describe()),
                _ => group.describe(cx),
            }
        };
        let described = match request {
            Request::OffsetFetch { group: request, .. } => {
                return committed
                    .get(&cx.group)
                    .unwrap_or(&&Group::default())
                    .fetch(cx, version, request);
            }
            Request::ListGroups { states, types } => {
                let states: Vec<Str> = states
                    .iter()
                    .map(|state| state.trim_ascii().to_owned().into())
                    .collect();
                let passes = |filter: &[Str], value: &str| {
                    filter.is_empty()
                        || filter
                            .iter()
                            .any(|requested| requested.eq_ignore_ascii_case(value))
                };
                let rows = committed.keys().filter_map(|name| {
                    let group = describe(name)?;
                    let (kind, protocol_type) = match group.epochs {
                        Some(_) if group.protocol_type == STREAMS => (STREAMS, group.protocol_type),
                        Some(_) => ("consumer", "consumer".into()),
                        None => ("classic", group.protocol_type),
                    };
                    (passes(&states, &group.state) && passes(types, kind))
                        .then(|| [(*name).clone(), kind.into(), protocol_type, group.state])
                });
                return Ok(Outcome::Listed(rows.collect()));
            }
            Request::DescribeGroup(name) => {
                let dead = (version < 6).then(|| Description {
                    state: "Dead".into(),
                    ..Description::default()
                });
                describe(name)
                    .filter(|group| group.epochs.is_none())
                    .or(dead)
            }
            _ => {
                require(!cx.group.is_empty(), ErrorCode::INVALID_GROUP_ID)?;
                let is_streams = matches!(request, Request::StreamsGroupDescribe(_));
                describe(&cx.group).filter(|group| {
                    group.epochs.is_some() && (group.protocol_type == STREAMS) == is_streams
                })
            }
        };
        described
            .map(Outcome::Described)
            .ok_or(ErrorCode::GROUP_ID_NOT_FOUND)
    }
}
