//! The group coordinator: membership, partition assignment and committed offsets.
//!
//! [`Groups`] is the state machine of one partition of `__consumer_offsets`. All state that must survive a restart is in the records that it
//! writes; replaying them gives the same persistent state. KIP-62, KIP-345, KIP-848, KIP-1071.
//!
//! [`Groups`] routes requests, applies the limits, and creates, converts and deletes groups. The
//! protocol of each group type is in the methods of a context, which borrows the state for one call
//! and can reach neither the offsets nor a group of another type.
#![forbid(unsafe_code)]

mod admin;
pub mod classic;
pub mod consumer;
mod decisions;
mod epochs;
pub mod errors;
mod features;
mod footprint;
mod gauges;
mod growth;
mod instrumentation;
mod limits;
pub mod offsets;
mod reads;
pub mod share;
pub mod streams;

pub use instrumentation::{Mark, Mutant};

use std::collections::BTreeMap;
use std::ops::{Bound, RangeInclusive};

use bytes::Bytes;
use trialog_base::config::limits::Limit;
use trialog_base::config::memory::Budget;
use trialog_base::config::{Config, topic_key};
use trialog_base::event::Requester;
use trialog_base::mutate;
use trialog_base::time::Instant;
use trialog_machine::{Footprint, Growth, IdMap, Machine, Record, Timers, Waiter};
use trialog_metadata::{Image, OFFSETS_TOPIC, Resource};
use trialog_wire::consumer_group_describe_response::DescribedGroup as DescribedConsumerGroup;
use trialog_wire::delete_groups_response::DeletableGroupResult;
use trialog_wire::describe_groups_response::DescribedGroup;
use trialog_wire::ids::ProducerId;
use trialog_wire::list_groups_response::ListedGroup;
use trialog_wire::offset_fetch_request::OffsetFetchRequestGroup;
use trialog_wire::offset_fetch_response::OffsetFetchResponseGroup;
use trialog_wire::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, DecodeErrorKind, ErrorCode,
    GroupMetadataKey, GroupRecordKey, GroupRecordValue, HeartbeatRequest, HeartbeatResponse,
    JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest, LeaveGroupResponse, OffsetCommitKey,
    OffsetCommitRequest, OffsetCommitResponse, OffsetCommitValue, OffsetDeleteRequest,
    OffsetDeleteResponse, Str, SyncGroupRequest, SyncGroupResponse,
};

use classic::ClassicGroup;
use consumer::ConsumerGroup;
use offsets::Offsets;
use streams::StreamsGroup;

/// The value of an offset without metadata is shorter than this.
const SHORT_VALUE_BYTES: usize = 64;

/// The coordinator context for one call of the group state machine.
pub type CoordinatorContext<'a> =
    trialog_machine::CoordinatorContext<'a, Response, share::StateCall>;

/// The client and version of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequestContext {
    /// Identifies the request, or the part of it, to respond to.
    pub waiter: Waiter,
    /// The version of the request.
    pub version: i16,
    /// `client.id`; empty if it has none.
    pub client_id: Str,
    /// The client's address as Kafka writes it: `/127.0.0.1`.
    pub client_host: Str,
    /// The name of the client's principal.
    pub user: Str,
    /// The wall times between which its connection has sent earlier OffsetCommit requests.
    pub earlier_commits_ms: Option<RangeInclusive<i64>>,
}

impl RequestContext {
    /// The client's identity, for the audit trail.
    fn requester(&self) -> Requester {
        Requester {
            user: self.user.clone(),
            client_id: self.client_id.clone(),
            address: self.client_host.trim_start_matches('/').to_owned().into(),
        }
    }
}

/// A request to one group. Data that outlives the request must be copied out of its frame.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    /// KIP-932.
    Share(share::Request),
    /// Versions 0 to 9.
    JoinGroup(JoinGroupRequest),
    /// Versions 0 to 5.
    SyncGroup(SyncGroupRequest),
    /// Versions 0 to 4.
    Heartbeat(HeartbeatRequest),
    /// Versions 0 to 5.
    LeaveGroup(LeaveGroupRequest),
    /// KIP-848.
    ConsumerGroupHeartbeat(ConsumerGroupHeartbeatRequest),
    /// Versions 2 to 10.
    OffsetCommit(OffsetCommitRequest),
    /// Versions 0 to 6, in the form of an OffsetCommit, whose response it gets. Its transaction has been verified.
    TxnOffsetCommit {
        /// The member and the offsets.
        commit: OffsetCommitRequest,
        /// The producer id and epoch.
        producer: (ProducerId, i16),
    },
    /// One group of an OffsetFetch of any version, in the form of version 8.
    OffsetFetch {
        /// The group and its requested partitions.
        group: OffsetFetchRequestGroup,
        /// Return UNSTABLE_OFFSET_COMMIT for partitions with pending transactional offsets.
        require_stable: bool,
    },
    /// KIP-1071.
    StreamsGroupHeartbeat(Box<trialog_wire::StreamsGroupHeartbeatRequest>),
    /// One group of StreamsGroupDescribe.
    StreamsGroupDescribe(Str),
    /// Deletes committed offsets.
    OffsetDelete(OffsetDeleteRequest),
    /// One group of DescribeGroups.
    DescribeGroup(Str),
    /// One group of ConsumerGroupDescribe.
    ConsumerGroupDescribe(Str),
    /// One group of DeleteGroups.
    DeleteGroup(Str),
    /// Lists the groups of this partition that match both filters. An empty filter matches every group.
    ListGroups {
        /// Kafka's state names, case-insensitive.
        states: Vec<Str>,
        /// Kafka's type names, case-insensitive.
        types: Vec<Str>,
    },
}

/// The response to the [`Request`] of the same name.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "as the requests")]
pub enum Response {
    Share(share::Response),
    JoinGroup(JoinGroupResponse),
    SyncGroup(SyncGroupResponse),
    Heartbeat(HeartbeatResponse),
    LeaveGroup(LeaveGroupResponse),
    ConsumerGroupHeartbeat(ConsumerGroupHeartbeatResponse),
    OffsetCommit(OffsetCommitResponse),
    OffsetFetch(OffsetFetchResponseGroup),
    StreamsGroupHeartbeat(Box<streams::HeartbeatResult>),
    StreamsGroupDescribe(trialog_wire::streams_group_describe_response::DescribedGroup),
    OffsetDelete(OffsetDeleteResponse),
    DescribeGroup(DescribedGroup),
    ConsumerGroupDescribe(DescribedConsumerGroup),
    DeleteGroup(DeletableGroupResult),
    ListGroups(Result<Vec<ListedGroup>, ErrorCode>),
}

/// A group of any type.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Group {
    /// A group that uses JoinGroup and SyncGroup, or a simple group, which only has offsets.
    Classic(ClassicGroup),
    /// KIP-848.
    Consumer(ConsumerGroup),
    /// KIP-1071.
    Streams(Box<StreamsGroup>),
}

/// A timer of the group coordinator.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Timer {
    /// A timer of a classic group.
    Classic(classic::Timer),
    /// A timer of a consumer group.
    Consumer(consumer::Timer),
    /// A timer of a streams group.
    Streams(streams::Timer),
    /// The next scan for expired offsets and offsets of deleted topics.
    ExpireOffsets,
    /// A timer of a share group.
    Share(share::Timer),
}

/// The groups of one partition of `__consumer_offsets`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Groups {
    groups: IdMap<Group>,
    share: share::ShareGroups,
    offsets: Offsets,
    timers: Timers<Timer>,
    /// Records of unknown types, kept unchanged for a later release.
    unknown: BTreeMap<Bytes, Bytes>,
}

impl Groups {
    /// Handles a request. A JoinGroup or SyncGroup may get its response in a later call.
    pub fn handle(
        &mut self,
        ctx: &mut CoordinatorContext,
        request_ctx: RequestContext,
        request: Request,
    ) {
        self.free_id_of_disabled_share_group(ctx, &request);
        if let Some(error) = self.share_group_conflict(&request) {
            return ctx.reply(request_ctx.waiter, request.error_response(error));
        }
        match request {
            Request::Share(request) => self.handle_share(ctx, &request_ctx, &request),
            Request::DeleteGroup(id) if self.share.contains(&id) => {
                self.share(ctx, &id.detached()).delete(&request_ctx)
            }
            Request::JoinGroup(request) => self.join_group(ctx, request_ctx, request),
            Request::SyncGroup(request) => self.sync_group(ctx, request_ctx, request),
            Request::Heartbeat(request) => self.heartbeat(ctx, request_ctx, request),
            Request::LeaveGroup(request) => self.leave_group(ctx, request_ctx, request),
            Request::ConsumerGroupHeartbeat(request) => {
                self.consumer_group_heartbeat(ctx, request_ctx, request);
            }
            Request::OffsetCommit(request) => self.commit_offsets(ctx, request_ctx, request),
            Request::TxnOffsetCommit { commit, producer } => {
                self.commit_transactional_offsets(ctx, request_ctx, commit, producer);
            }
            Request::StreamsGroupHeartbeat(request) => {
                self.streams_group_heartbeat(ctx, &request_ctx, &request)
            }
            Request::OffsetDelete(request) => self.delete_offsets(ctx, request_ctx, request),
            Request::DeleteGroup(group) => self.delete_group(ctx, request_ctx, group),
            Request::OffsetFetch { .. }
            | Request::StreamsGroupDescribe(_)
            | Request::DescribeGroup(_)
            | Request::ConsumerGroupDescribe(_)
            | Request::ListGroups { .. } => self.read(self, ctx, request_ctx, request),
        }
    }
}

/// Persistent state.
impl Groups {
    /// Replays a record of the partition. `producer` is set for a transactional record, which takes effect only if the transaction commits.
    ///
    /// # Errors
    /// The record cannot be decoded; the message says why. An unknown record type is not an error: such records are kept unchanged.
    pub fn replay(&mut self, record: &Record, producer: Option<ProducerId>) -> Result<(), String> {
        let unreadable = |error| format!("a record of a group cannot be read: {error}");
        let key = match GroupRecordKey::decode(record.key.clone()) {
            Ok(key) => key,
            Err(error) if error.kind == DecodeErrorKind::UnknownRecord => {
                self.keep_unknown(record);
                return Ok(());
            }
            Err(error) => return Err(unreadable(error)),
        };
        if streams::is_streams_key(&key) {
            return self
                .replay_streams(&key, record.value.as_deref())
                .map_err(unreadable);
        }
        let value = match record.value.clone() {
            Some(value) => Some(key.decode_value(value).map_err(unreadable)?.0),
            None => None,
        };
        if let Some(id) = share::group_id_of(&key) {
            self.share.replay(id, &key, value);
            return Ok(());
        }
        self.apply(key, value, producer);
        Ok(())
    }

    fn keep_unknown(&mut self, record: &Record) {
        match &record.value {
            Some(value) => self.unknown.insert(record.key.clone(), value.clone()),
            None => self.unknown.remove(&record.key),
        };
    }

    /// Applies a decoded record to the state.
    fn apply(
        &mut self,
        key: GroupRecordKey,
        value: Option<GroupRecordValue>,
        producer: Option<ProducerId>,
    ) {
        match (key, value) {
            (GroupRecordKey::OffsetCommit(key), value) => {
                let value = match value {
                    Some(GroupRecordValue::OffsetCommit(value)) => Some(value),
                    Some(_) | None => None,
                };
                self.apply_offset(key, value, producer);
            }
            (GroupRecordKey::LegacyOffsetCommit(key), value) => {
                let key = OffsetCommitKey {
                    group: key.group,
                    topic: key.topic,
                    partition: key.partition,
                    ..Default::default()
                };
                let value = match value {
                    Some(GroupRecordValue::LegacyOffsetCommit(value)) => Some(OffsetCommitValue {
                        offset: value.offset,
                        metadata: value.metadata,
                        commit_timestamp: value.commit_timestamp,
                        ..Default::default()
                    }),
                    Some(_) | None => None,
                };
                self.apply_offset(key, value, producer);
            }
            (GroupRecordKey::GroupMetadata(key), Some(GroupRecordValue::GroupMetadata(value))) => {
                let group = Group::Classic(ClassicGroup::restored(value));
                self.groups.insert(key.group.detached(), group);
            }
            (GroupRecordKey::GroupMetadata(key), _) => {
                if matches!(self.groups.get(&key.group), Some(Group::Classic(_))) {
                    self.groups.remove(&key.group);
                }
            }
            (key, value) => self.replay_consumer(key, value),
        }
    }

    fn apply_offset(
        &mut self,
        key: OffsetCommitKey,
        value: Option<OffsetCommitValue>,
        producer: Option<ProducerId>,
    ) {
        // A client that assigns its partitions manually commits without being a member. This creates a simple group.
        if value.is_some() && !self.groups.contains_key(&key.group) {
            let group = Group::Classic(ClassicGroup::default());
            self.groups.insert(key.group.detached(), group);
        }
        self.offsets.replay(key, value, producer);
    }

    /// The transaction of `producer` has ended in this partition.
    pub fn end_transaction(&mut self, producer: ProducerId, commit: bool) {
        self.offsets.end_transaction(producer, commit);
    }

    /// The next group after `after`, by id, and the records whose replay rebuilds it. Unknown records are returned with the first group, or
    /// alone if there is none.
    #[must_use]
    pub fn records_after(&self, after: Option<&Str>) -> Option<(Str, Vec<Record>)> {
        let after_bound = after.map_or(Bound::Unbounded, Bound::Excluded);
        let groups = self.groups.range::<Str, _>((after_bound, Bound::Unbounded));
        let next_group = groups.map(|(name, _)| name).next();
        let name = next_group
            .into_iter()
            .chain(self.offsets.next_group(after))
            .chain(self.share_group_after(after).map(|(id, _)| id))
            .min();
        let name = match name {
            Some(name) => name.clone(),
            None if after.is_none() && !self.unknown.is_empty() => Str::EMPTY,
            None => return None,
        };
        let mut records = Vec::new();
        if after.is_none() {
            records.extend(self.unknown.iter().map(|(key, value)| Record {
                key: key.clone(),
                value: Some(value.clone()),
            }));
        }
        match self.groups.get(&name) {
            Some(Group::Classic(group)) => {
                if let Some((value, version)) = group.record() {
                    let key = GroupRecordKey::from(GroupMetadataKey {
                        group: name.clone(),
                        ..Default::default()
                    });
                    records.push(encode(&key, Some(&(value.into(), version))));
                }
            }
            Some(Group::Streams(group)) => {
                let entries = group.records(&name).into_iter();
                records.extend(entries.map(|(key, value)| encode(&key, Some(&value))));
            }
            Some(Group::Consumer(group)) => {
                let entries = group.records(&name).into_iter();
                records.extend(entries.map(|(key, value)| encode(&key, Some(&value))));
            }
            None => {}
        }
        records.extend(self.offsets.records(&name));
        records.extend(self.share.records(&name));
        Some((name, records))
    }
}

/// Timers, and coordinator load and unload.
impl Groups {
    /// Starts the timers of all groups and of offset expiry, after the partition has loaded.
    pub fn resume(&mut self, ctx: &mut CoordinatorContext) {
        let names: Vec<Str> = self.groups.keys().cloned().collect();
        for name in names {
            match self.groups.get(&name) {
                Some(Group::Classic(_)) => self.resume_classic(ctx, &name),
                Some(Group::Consumer(_)) => self.consumer(ctx, &name).resume(),
                Some(Group::Streams(_)) => self.streams(ctx, &name).resume(),
                None => {}
            }
            self.report_unstored(ctx, name);
        }
        self.share.resume(ctx, &mut self.timers);
        self.find_evictable(ctx);
        self.expire_offsets(ctx);
    }

    /// Fails all pending requests with `error`, before the partition is unloaded.
    pub fn release(&mut self, ctx: &mut CoordinatorContext, error: ErrorCode) {
        self.share.release(ctx, error);
        let names: Vec<Str> = self.groups.keys().cloned().collect();
        for name in names {
            match self.groups.get(&name) {
                Some(Group::Classic(_)) => self.release_classic(ctx, &name, error),
                // Even the classic members of a consumer group get their responses at once.
                Some(Group::Consumer(_) | Group::Streams(_)) | None => {}
            }
        }
    }

    /// The deadline of the earliest timer.
    #[must_use]
    pub fn next_timer(&self) -> Option<Instant> {
        self.timers.next()
    }

    /// Fires the next expired timer. Returns false if there is none.
    pub fn on_timer(&mut self, ctx: &mut CoordinatorContext) -> bool {
        let Some(timer) = self.timers.take_due(ctx.now.mono) else {
            return false;
        };
        match timer {
            Timer::Share(timer) => self.share(ctx, timer.group()).on_timer(&timer),
            Timer::Classic(timer) => {
                let id = timer.group().clone();
                self.on_classic_timer(ctx, timer);
                self.report_unstored(ctx, id);
            }
            Timer::Consumer(timer) => self.on_consumer_timer(ctx, timer),
            Timer::Streams(timer) => self.streams(ctx, timer.group()).on_timer(&timer),
            Timer::ExpireOffsets => self.expire_offsets(ctx),
        }
        true
    }

    /// Handles a change of the committed metadata: `changed` topics are new or have other partitions, and `removed` topics were deleted.
    pub fn on_topics(&mut self, ctx: &mut CoordinatorContext, changed: &[Str], removed: &[Str]) {
        self.share.on_topics(ctx, &mut self.timers);
        if !removed.is_empty() {
            self.offsets.forget_topics(removed);
            self.expire_offsets(ctx);
        }
        let all = changed.iter().chain(removed).collect();
        for group in self.groups.values_mut() {
            match group {
                Group::Classic(_) => {}
                Group::Consumer(group) => group.on_topics(&all),
                Group::Streams(group) => group.on_topics(&all),
            }
        }
    }

    /// Reports the memory of a classic group's members. Its record lacks the members of a rebalance
    /// in progress, and the protocols that were not selected.
    fn report_unstored(&self, ctx: &mut CoordinatorContext, id: Str) {
        let bytes = match self.groups.get(&id) {
            Some(Group::Classic(group)) => group.member_bytes(),
            Some(Group::Consumer(_) | Group::Streams(_)) | None => 0,
        };
        ctx.unstored_bytes.push((id, bytes));
    }

    /// Writes a record, and applies it by replaying the encoded bytes, so that the state never keeps a request frame in memory.
    fn put(
        &mut self,
        ctx: &mut CoordinatorContext,
        key: impl Into<GroupRecordKey>,
        value: Option<(GroupRecordValue, i16)>,
    ) {
        let mut record = encode(&key.into(), value.as_ref());
        if record
            .value
            .as_ref()
            .is_some_and(|value| value.len() > SHORT_VALUE_BYTES)
        {
            // The state may keep a slice of the value, and the encoder's buffer has spare capacity.
            record.value = record.value.as_deref().map(Bytes::copy_from_slice);
        }
        if let Err(error) = self.replay(&record, ctx.producer.map(|(id, _)| id)) {
            panic!("a record that was just written cannot be replayed: {error}");
        }
        append(ctx, record);
    }
}

impl Machine for Groups {
    type Request = Request;
    type RequestContext = RequestContext;
    type Response = Response;
    type Action = share::StateCall;

    const BUDGET: Budget = Budget::GroupState;

    fn handle(
        &mut self,
        ctx: &mut CoordinatorContext,
        request_ctx: RequestContext,
        request: Request,
    ) {
        let keeps_members = matches!(request, Request::Heartbeat(_) | Request::OffsetCommit(_));
        let id = request.group_id().filter(|_| !keeps_members).cloned();
        Groups::handle(self, ctx, request_ctx, request);
        if let Some(id) = id {
            self.report_unstored(ctx, id);
        }
    }
    fn is_read(request: &Request) -> bool {
        request.is_read()
    }

    fn read(
        &self,
        latest: &Groups,
        ctx: &mut CoordinatorContext,
        request_ctx: RequestContext,
        request: Request,
    ) {
        Groups::read(self, latest, ctx, request_ctx, request);
    }

    fn growth<'a>(
        &self,
        image: &Image,
        client: &RequestContext,
        request: &'a Request,
    ) -> Option<(&'a Str, Growth)> {
        let id = request.group_id()?;
        Some((id, self.growth_of(image, client, id, request)))
    }

    fn oldest_evictable_ms(&self) -> Option<i64> {
        self.offsets.oldest_evictable_ms()
    }

    fn must_evict_for(
        &self,
        config: &Config,
        image: &Image,
        client: &RequestContext,
        request: &Request,
    ) -> bool {
        self.oldest_evictable_ms().is_some() && self.exceeds_limits(config, image, client, request)
    }

    fn evict_oldest(&mut self, ctx: &mut CoordinatorContext) {
        self.evict_oldest_group(ctx);
    }

    fn id_bytes(&self) -> usize {
        (self.groups.weight() + self.share.weight()) * footprint::EMPTY_GROUP_BYTES
            + self.offsets.plain_bytes()
    }

    fn do_ids_overflow(config: &Config) -> bool {
        let limits = [
            Limit::Groups,
            Limit::CommittedOffsets,
            Limit::CoordinatorBytes,
        ];
        !limits.into_iter().any(|limit| config.is_limit_set(limit))
    }

    fn pending_bytes(&self) -> usize {
        self.offsets.pending_bytes()
    }

    fn footprint(&self, id: &str) -> Footprint {
        let weight = self.groups.weight_of(id) + self.share.weight_of(id);
        let mut size = self.offsets.footprint(id);
        size.id_bytes += weight * footprint::EMPTY_GROUP_BYTES;
        size
    }

    fn shared_state(record: &Record) -> Option<(Vec<u8>, usize)> {
        footprint::of_subscription(record)
    }

    fn state_bytes(record: &Record) -> usize {
        footprint::of_record(record)
    }

    fn response_bytes(response: &Response) -> usize {
        footprint::of_response(response)
    }

    fn inspect(&self, ctx: &CoordinatorContext, request: Option<&Request>) -> Vec<Response> {
        Groups::inspect(self, ctx, request.and_then(Request::group_id))
    }

    fn check(&self) {
        for (name, group) in self.groups.iter() {
            match group {
                Group::Classic(group) => group.check(name, &self.timers),
                Group::Consumer(group) => group.check(name),
                Group::Streams(group) => group.check(name),
            }
        }
        assert!(
            self.timers.when(&Timer::ExpireOffsets).is_some(),
            "offset expiry is not scheduled"
        );
    }

    fn time_out(response: Response) -> Response {
        let error = match response {
            // Consumers before Kafka 3.9 do not retry an OffsetFetch after COORDINATOR_NOT_AVAILABLE.
            // Neither do sarama and KafkaJS retry a JoinGroup, which rarely times out in Kafka.
            Response::OffsetFetch(_) | Response::JoinGroup(_) => ErrorCode::NOT_COORDINATOR,
            _ => ErrorCode::COORDINATOR_NOT_AVAILABLE,
        };
        response.fail(error)
    }

    fn reject(request: &Request, error: ErrorCode) -> Response {
        request.error_response(error)
    }
    fn fail(response: Response, error: ErrorCode) -> Response {
        response.fail(error)
    }
    fn replay(&mut self, record: &Record, producer: Option<ProducerId>) -> Result<(), String> {
        Groups::replay(self, record, producer)
    }
    fn end_transaction(&mut self, producer: ProducerId, commit: bool) {
        Groups::end_transaction(self, producer, commit);
    }
    fn resume(&mut self, ctx: &mut CoordinatorContext) {
        Groups::resume(self, ctx);
    }
    fn release(&mut self, ctx: &mut CoordinatorContext, error: ErrorCode) {
        Groups::release(self, ctx, error);
    }
    fn next_timer(&self) -> Option<Instant> {
        Groups::next_timer(self)
    }
    fn on_timer(&mut self, ctx: &mut CoordinatorContext) -> bool {
        Groups::on_timer(self, ctx)
    }
    fn on_topics(&mut self, ctx: &mut CoordinatorContext, changed: &[Str], removed: &[Str]) {
        Groups::on_topics(self, ctx, changed, removed);
    }
}

/// The largest record that the partition accepts, in bytes. Operators of large groups raise this limit on the topic.
fn record_bytes_max(ctx: &CoordinatorContext) -> usize {
    let topic = Resource::topic(OFFSETS_TOPIC.into());
    let topic_max = ctx
        .image
        .config(&topic)
        .get(topic_key::MAX_MESSAGE_BYTES.name);
    let topic_max = topic_max.and_then(|text| text.trim().parse().ok());
    let max = topic_max.unwrap_or_else(|| ctx.config.message_max_bytes());
    usize::try_from(max).unwrap_or(0)
}

/// Encodes a record.
///
/// # Panics
/// If the value cannot be encoded in its version, which is a bug.
fn encode(key: &GroupRecordKey, value: Option<&(GroupRecordValue, i16)>) -> Record {
    let unwritable = |error| panic!("a group's record cannot be written: {error}; {key:?}");
    Record {
        key: key.encode().unwrap_or_else(unwritable),
        value: value.map(|(value, version)| value.encode(*version).unwrap_or_else(unwritable)),
    }
}

/// Decodes the result of [`encode`]. Unlike its input, that keeps no request frame in memory.
fn decode_written(record: &Record) -> (GroupRecordKey, Option<GroupRecordValue>) {
    let key = GroupRecordKey::decode(record.key.clone()).expect("the key was just encoded");
    let value = record.value.clone().map(|value| key.decode_value(value));
    let value = value.transpose().expect("the value was just encoded");
    (key, value.map(|(value, _)| value))
}

/// Queues a record for the log. The caller has applied it to the state.
fn append(ctx: &mut CoordinatorContext, record: Record) {
    mutate!(ctx.mutants, Mutant::ForgetTombstone if record.value.is_none() => return);
    ctx.records.push(record);
}

#[cfg(test)]
mod testing;
