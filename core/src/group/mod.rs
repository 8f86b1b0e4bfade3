//! Groups of consumers: who is a member, who reads which partition, and how far each group has read.
//!
//! [`Groups`] is the state machine of one partition of `__consumer_offsets`. Everything that must outlive the node is in the records
//! that it writes; replaying them gives the same persistent state. KIP-62, KIP-345, KIP-848.

mod admin;
pub mod classic;
pub mod consumer;
mod foreign;
mod gauges;
mod limits;
pub mod offsets;
mod reads;
pub mod refused;

use std::collections::BTreeMap;
use std::ops::Bound;

use bytes::Bytes;

use crate::coordinator::{IdMap, Machine, Record, Timers, Waiter};
use crate::ids::ProducerId;
use crate::metadata::{OFFSETS_TOPIC, Resource};
use crate::mutant::Mutant;
use crate::time::Instant;
use crate::wire::consumer_group_describe_response::DescribedGroup as DescribedConsumerGroup;
use crate::wire::delete_groups_response::DeletableGroupResult;
use crate::wire::describe_groups_response::DescribedGroup;
use crate::wire::list_groups_response::ListedGroup;
use crate::wire::offset_fetch_request::OffsetFetchRequestGroup;
use crate::wire::offset_fetch_response::OffsetFetchResponseGroup;
use crate::wire::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, DecodeErrorKind, ErrorCode,
    GroupMetadataKey, GroupRecordKey, GroupRecordValue, HeartbeatRequest, HeartbeatResponse,
    JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest, LeaveGroupResponse, OffsetCommitKey,
    OffsetCommitRequest, OffsetCommitResponse, OffsetCommitValue, OffsetDeleteRequest,
    OffsetDeleteResponse, Str, SyncGroupRequest, SyncGroupResponse,
};

use classic::ClassicGroup;
use consumer::ConsumerGroup;
use offsets::Offsets;

/// One turn of the machine.
pub type Turn<'a> = crate::coordinator::Turn<'a, Response>;

/// Who asks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Asked {
    /// Whom to answer.
    pub waiter: Waiter,
    /// The version of the request.
    pub version: i16,
    /// `client.id`; empty if it has none.
    pub client_id: Str,
    /// The client's address as Kafka writes it: `/127.0.0.1`.
    pub client_host: Str,
    /// The name of the client's principal.
    pub user: Str,
}

/// What is asked of one group. The connection's frame is not kept: what outlives the request is detached from it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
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
    /// One group of an OffsetFetch of any version, in the form that version 8 brought.
    OffsetFetch {
        /// Which.
        group: OffsetFetchRequestGroup,
        /// Offsets of open transactions are an error.
        require_stable: bool,
    },
    /// Forget offsets.
    OffsetDelete(OffsetDeleteRequest),
    /// One group of DescribeGroups.
    DescribeGroup(Str),
    /// One group of ConsumerGroupDescribe.
    ConsumerGroupDescribe(Str),
    /// One group of DeleteGroups.
    DeleteGroup(Str),
    /// Every group of this partition that passes both filters; an empty one lets everything pass.
    ListGroups {
        /// States, as Kafka writes them, in any case.
        states: Vec<Str>,
        /// Types, as Kafka writes them, in any case.
        types: Vec<Str>,
    },
}

/// The answer to a [`Request`] of the same name.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "as the requests")]
pub enum Response {
    JoinGroup(JoinGroupResponse),
    SyncGroup(SyncGroupResponse),
    Heartbeat(HeartbeatResponse),
    LeaveGroup(LeaveGroupResponse),
    ConsumerGroupHeartbeat(ConsumerGroupHeartbeatResponse),
    OffsetCommit(OffsetCommitResponse),
    OffsetFetch(OffsetFetchResponseGroup),
    OffsetDelete(OffsetDeleteResponse),
    DescribeGroup(DescribedGroup),
    ConsumerGroupDescribe(DescribedConsumerGroup),
    DeleteGroup(DeletableGroupResult),
    ListGroups(Result<Vec<ListedGroup>, ErrorCode>),
}

/// A group of any type.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Group {
    /// JoinGroup and SyncGroup, or nothing but offsets.
    Classic(ClassicGroup),
    /// KIP-848.
    Consumer(ConsumerGroup),
}

/// What is due.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Timer {
    /// Of a classic group.
    Classic(classic::Timer),
    /// Of a consumer group.
    Consumer(consumer::Timer),
    /// Offsets are looked through for those that have expired.
    ExpireOffsets,
}

/// The groups of one partition of `__consumer_offsets`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Groups {
    groups: IdMap<Group>,
    offsets: Offsets,
    timers: Timers<Timer>,
    /// Records of group types that this release does not know, as they are: whoever does finds them again.
    foreign: BTreeMap<Bytes, Bytes>,
}

impl Groups {
    /// Answers a request, at once or later.
    pub fn handle(&mut self, turn: &mut Turn, asked: Asked, request: Request) {
        if let Request::JoinGroup(JoinGroupRequest { group_id, .. })
        | Request::ConsumerGroupHeartbeat(ConsumerGroupHeartbeatRequest { group_id, .. }) =
            &request
        {
            self.replace_foreign_group(turn, group_id);
        }
        match request {
            Request::JoinGroup(request) => self.join_group(turn, asked, request),
            Request::SyncGroup(request) => self.sync_group(turn, asked, request),
            Request::Heartbeat(request) => self.heartbeat(turn, asked, request),
            Request::LeaveGroup(request) => self.leave_group(turn, asked, request),
            Request::ConsumerGroupHeartbeat(request) => {
                self.consumer_group_heartbeat(turn, asked, request);
            }
            Request::OffsetCommit(request) => self.commit_offsets(turn, asked, request),
            Request::TxnOffsetCommit { commit, producer } => {
                self.commit_transactional_offsets(turn, asked, commit, producer);
            }
            Request::OffsetDelete(request) => self.delete_offsets(turn, asked, request),
            Request::DeleteGroup(group) => self.delete_group(turn, asked, group),
            Request::OffsetFetch { .. }
            | Request::DescribeGroup(_)
            | Request::ConsumerGroupDescribe(_)
            | Request::ListGroups { .. } => self.read(self, turn, asked, request),
        }
    }
}

/// Persistent state.
impl Groups {
    /// Replays a record of the partition. `producer` wrote it within a transaction, whose end decides whether it counts.
    ///
    /// # Errors
    /// The record cannot be read; the sentence says why. Records of types that this release does not know are kept as they are.
    pub fn replay(&mut self, record: &Record, producer: Option<ProducerId>) -> Result<(), String> {
        let unreadable = |error| format!("a record of a group cannot be read: {error}");
        let key = match GroupRecordKey::decode(record.key.clone()) {
            Ok(key) => key,
            Err(error) if error.kind == DecodeErrorKind::UnknownRecord => {
                self.keep_foreign(record);
                return Ok(());
            }
            Err(error) => return Err(unreadable(error)),
        };
        let value = match record.value.clone() {
            Some(value) => Some(key.decode_value(value).map_err(unreadable)?.0),
            None => None,
        };
        match Family::of(&key) {
            Family::Ours => self.apply(key, value, producer),
            Family::Foreign => self.keep_foreign(record),
        }
        Ok(())
    }

    fn keep_foreign(&mut self, record: &Record) {
        match &record.value {
            Some(value) => self.foreign.insert(record.key.clone(), value.clone()),
            None => self.foreign.remove(&record.key),
        };
    }

    /// Brings a record into the state.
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
        // A client that manages its partitions by itself commits without being a member: its group is one of offsets alone.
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

    /// The next group after `after`, by name, and the records from which replay makes it. Records of foreign types belong to no group:
    /// they come with the first, or alone.
    #[must_use]
    pub fn records_after(&self, after: Option<&Str>) -> Option<(Str, Vec<Record>)> {
        let after_bound = after.map_or(Bound::Unbounded, Bound::Excluded);
        let own = self.groups.range::<Str, _>((after_bound, Bound::Unbounded));
        let own = own.map(|(name, _)| name).next();
        let name = own.into_iter().chain(self.offsets.next_group(after)).min();
        let name = match name {
            Some(name) => name.clone(),
            None if after.is_none() && !self.foreign.is_empty() => Str::EMPTY,
            None => return None,
        };
        let mut records = Vec::new();
        if after.is_none() {
            records.extend(self.foreign.iter().map(|(key, value)| Record {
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
            Some(Group::Consumer(group)) => {
                let own = group.records(&name).into_iter();
                records.extend(own.map(|(key, value)| encode(&key, Some(&value))));
            }
            None => {}
        }
        records.extend(self.offsets.records(&name));
        Some((name, records))
    }
}

/// Time, and the life of the coordinator.
impl Groups {
    /// The partition is loaded and the coordinator serves: what is awaited of members is awaited from now on.
    pub fn resume(&mut self, turn: &mut Turn) {
        let names: Vec<Str> = self.groups.keys().cloned().collect();
        for name in names {
            match self.groups.get(&name) {
                Some(Group::Classic(_)) => self.resume_classic(turn, &name),
                Some(Group::Consumer(_)) => self.resume_consumer(turn, &name),
                None => {}
            }
        }
        self.report_foreign_groups(turn);
        self.expire_offsets(turn);
    }

    /// The coordinator ends here: everybody who still waits is answered with `error`.
    pub fn release(&mut self, turn: &mut Turn, error: ErrorCode) {
        let names: Vec<Str> = self.groups.keys().cloned().collect();
        for name in names {
            match self.groups.get(&name) {
                Some(Group::Classic(_)) => self.release_classic(turn, &name, error),
                Some(Group::Consumer(_)) => self.release_consumer(turn, &name, error),
                None => {}
            }
        }
    }

    /// When something is due.
    #[must_use]
    pub fn next_timer(&self) -> Option<Instant> {
        self.timers.next()
    }

    /// Does the next thing that is due; false if nothing is.
    pub fn on_timer(&mut self, turn: &mut Turn) -> bool {
        let Some(timer) = self.timers.take_due(turn.now.mono) else {
            return false;
        };
        match timer {
            Timer::Classic(timer) => self.on_classic_timer(turn, timer),
            Timer::Consumer(timer) => self.on_consumer_timer(turn, timer),
            Timer::ExpireOffsets => self.expire_offsets(turn),
        }
        true
    }

    /// Committed metadata has changed: topics that are new or have other partitions, and topics that are gone.
    pub fn on_topics(&mut self, turn: &mut Turn, changed: &[Str], removed: &[Str]) {
        if !removed.is_empty() {
            self.forget_topics(turn, removed);
        }
        let all: Vec<Str> = changed.iter().chain(removed).cloned().collect();
        self.topics_changed(turn, &all);
    }

    /// Writes a record and brings it into the state by replaying it: so nothing of the state holds a client's frame in memory.
    fn put(
        &mut self,
        turn: &mut Turn,
        key: impl Into<GroupRecordKey>,
        value: Option<(GroupRecordValue, i16)>,
    ) {
        let record = encode(&key.into(), value.as_ref());
        if let Err(error) = self.replay(&record, turn.producer.map(|(id, _)| id)) {
            panic!("a record that was just written cannot be replayed: {error}");
        }
        if value.is_some() || !turn.mutants.has(Mutant::ForgetTombstone) {
            turn.records.push(record);
        }
    }
}

impl Machine for Groups {
    type Request = Request;
    type Asked = Asked;
    type Response = Response;
    type Action = std::convert::Infallible;

    fn handle(&mut self, turn: &mut Turn, asked: Asked, request: Request) {
        Groups::handle(self, turn, asked, request);
    }
    fn is_read(request: &Request) -> bool {
        request.is_read()
    }

    fn read(&self, latest: &Groups, turn: &mut Turn, asked: Asked, request: Request) {
        Groups::read(self, latest, turn, asked, request);
    }

    fn inspect(&self, turn: &Turn, request: Option<&Request>) -> Vec<Response> {
        Groups::inspect(self, turn, request.and_then(Request::group_id))
    }

    fn check(&self) {
        for (name, group) in self.groups.iter() {
            match group {
                Group::Classic(group) => group.check(name, &self.timers),
                Group::Consumer(group) => group.check(name),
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
            Response::OffsetFetch(_) => ErrorCode::NOT_COORDINATOR,
            _ => ErrorCode::COORDINATOR_NOT_AVAILABLE,
        };
        response.fail(error)
    }

    fn refuse(request: &Request, error: ErrorCode) -> Response {
        request.refuse(error)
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
    fn resume(&mut self, turn: &mut Turn) {
        Groups::resume(self, turn);
    }
    fn release(&mut self, turn: &mut Turn, error: ErrorCode) {
        Groups::release(self, turn, error);
    }
    fn next_timer(&self) -> Option<Instant> {
        Groups::next_timer(self)
    }
    fn on_timer(&mut self, turn: &mut Turn) -> bool {
        Groups::on_timer(self, turn)
    }
    fn on_topics(&mut self, turn: &mut Turn, changed: &[Str], removed: &[Str]) {
        Groups::on_topics(self, turn, changed, removed);
    }
}

/// The longest record that the partition takes: operators of large groups raise it for the topic.
fn record_bytes_max(turn: &Turn) -> usize {
    let topic = Resource::topic(OFFSETS_TOPIC.into());
    let own = turn.image.config(&topic).get("max.message.bytes");
    let own = own.and_then(|own| own.trim().parse().ok());
    let most = own.unwrap_or_else(|| turn.config.int("message.max.bytes"));
    usize::try_from(most).unwrap_or(0)
}

/// Whose records are of a type.
enum Family {
    Ours,
    /// Share and streams groups.
    Foreign,
}

impl Family {
    fn of(key: &GroupRecordKey) -> Family {
        match key {
            GroupRecordKey::LegacyOffsetCommit(_)
            | GroupRecordKey::OffsetCommit(_)
            | GroupRecordKey::GroupMetadata(_)
            | GroupRecordKey::ConsumerGroupMetadata(_)
            | GroupRecordKey::ConsumerGroupPartitionMetadata(_)
            | GroupRecordKey::ConsumerGroupMemberMetadata(_)
            | GroupRecordKey::ConsumerGroupTargetAssignmentMetadata(_)
            | GroupRecordKey::ConsumerGroupTargetAssignmentMember(_)
            | GroupRecordKey::ConsumerGroupCurrentMemberAssignment(_)
            | GroupRecordKey::ConsumerGroupRegularExpression(_) => Family::Ours,
            _ => Family::Foreign,
        }
    }
}

/// A record's bytes.
///
/// # Panics
/// If the value does not fit the version that it comes with: a broken rule of ours.
fn encode(key: &GroupRecordKey, value: Option<&(GroupRecordValue, i16)>) -> Record {
    let unwritable = |error| panic!("a group's record cannot be written: {error}; {key:?}");
    Record {
        key: key.encode().unwrap_or_else(unwritable),
        value: value.map(|(value, version)| value.encode(*version).unwrap_or_else(unwritable)),
    }
}

#[cfg(test)]
mod testing;
