//! The model of a streams group (KIP-1071): its members, their deadlines, and who owns which task.
//!
//! It predicts errors, statuses, endpoints and evictions. It reads the epochs and assignments from the coordinator's decision, and validates
//! them by the rules in `ownership` and `targets`.

mod heartbeat;
mod messages;
mod ownership;
mod targets;
mod topology;

use std::collections::{BTreeMap, BTreeSet};

use trialog_base::config::broker_key;
use trialog_base::time::Instant;
use trialog_coordinator::Record;
use trialog_wire::wire::streams_group_heartbeat_request::Topology;
use trialog_wire::wire::{ErrorCode, GroupRecordKey, OffsetCommitRequest, Str};

pub(super) use messages::{DescribedMember, Reply, described};

use super::consumer::STATIC_LEAVE_EPOCH;
use super::context::{Context, require};
use super::outcome::{Description, MemberDescription};
use messages::{Endpoint, Endpoints, Task, Tasks};

/// The type and protocol type of these groups.
pub(super) const STREAMS: &str = "streams";

#[derive(Clone, Debug, Default)]
pub(super) struct Streams {
    topology: Box<Topology>,
    epoch: i32,
    assignment_epoch: i32,
    /// The wall clock at the last assignment, unless the group has been empty since.
    assigned_at_ms: Option<i64>,
    /// The topics suited the topology at the last heartbeat.
    is_ready: bool,
    members: BTreeMap<Str, Member>,
    /// A load forgets this field and the next.
    initial_delay_end: Option<Instant>,
    is_shutting_down: bool,
}

#[derive(Clone, Debug, Default)]
struct Member {
    instance: Option<Str>,
    process: Str,
    endpoint: Option<Endpoint>,
    topology_epoch: i32,
    rebalance_timeout_ms: i32,
    epoch: i32,
    previous_epoch: i32,
    /// It had all of its target when it last moved.
    is_settled: bool,
    target: Tasks,
    assigned: Tasks,
    /// The assigned tasks, and those that it has lost and may still run, each with the epoch in which it got them.
    owned: BTreeMap<Task, i32>,
    session_deadline: Option<Instant>,
    revocation_deadline: Option<Instant>,
    /// What this coordinator last sent to it, with the endpoint epoch.
    sent_endpoints: Option<(i32, Endpoints)>,
}

impl Member {
    fn is_revoking(&self) -> bool {
        self.owned.len() > self.assigned.len()
    }

    fn renew_session(&mut self, cx: &Context) {
        self.session_deadline =
            Some(cx.after(cx.setting(broker_key::GROUP_STREAMS_SESSION_TIMEOUT_MS)));
    }

    fn restart_revocation(&mut self, cx: &Context) {
        self.revocation_deadline = self
            .is_revoking()
            .then(|| cx.after(self.rebalance_timeout_ms));
    }
}

impl Streams {
    pub(super) fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    pub(super) fn is_subscribed(&self, topic: &Str) -> bool {
        !self.is_empty() && topology::reader(&self.topology, topic).is_some()
    }

    pub(super) fn check_epoch(&self, id: Option<&Str>, epoch: i32) -> Result<(), ErrorCode> {
        let member = id
            .and_then(|id| self.members.get(id))
            .ok_or(ErrorCode::UNKNOWN_MEMBER_ID)?;
        require(member.epoch == epoch, ErrorCode::STALE_MEMBER_EPOCH)
    }

    /// An earlier epoch is valid exactly for the active tasks that the member has owned since then.
    pub(super) fn admit_commit<'a>(
        &self,
        version: i16,
        request: &OffsetCommitRequest,
        mut partitions: impl Iterator<Item = &'a (Str, i32)>,
    ) -> Result<(), ErrorCode> {
        let epoch = request.generation_id_or_member_epoch;
        if epoch < 0 && self.is_empty() {
            return Ok(());
        }
        let member = self
            .members
            .get(&request.member_id)
            .ok_or(ErrorCode::UNKNOWN_MEMBER_ID)?;
        require(version >= 9, ErrorCode::UNSUPPORTED_VERSION)?;
        let was_owner = |(topic, partition): &(Str, i32)| {
            let task = topology::reader(&self.topology, topic)
                .map(|subtopology| Task::new(subtopology, *partition, true));
            task.and_then(|task| member.owned.get(&task))
                .is_some_and(|since| (*since..member.epoch).contains(&epoch))
        };
        require(
            epoch == member.epoch || partitions.all(was_owner),
            ErrorCode::STALE_MEMBER_EPOCH,
        )
    }

    pub(super) fn next_eviction(&self) -> Option<(Instant, &Str)> {
        let deadlines = self.members.iter().flat_map(|(id, member)| {
            [member.session_deadline, member.revocation_deadline].map(|at| at.zip(Some(id)))
        });
        deadlines.flatten().min()
    }

    /// Evicts the members whose deadlines are at or before `until`.
    pub(super) fn time_out(&mut self, cx: &mut Context, until: Instant) {
        while let Some((_, id)) = self
            .next_eviction()
            .filter(|(deadline, _)| *deadline <= until)
        {
            self.evict(cx, &id.clone());
        }
    }

    pub(super) fn resume(&mut self, cx: &Context) {
        (self.initial_delay_end, self.is_shutting_down) = (None, false);
        for member in self.members.values_mut() {
            member.sent_endpoints = None;
            member.renew_session(cx);
            member.restart_revocation(cx);
        }
    }

    pub(super) fn describe(&self) -> Description {
        let is_stable =
            |member: &Member| member.is_settled && member.epoch == self.assignment_epoch;
        let state = match () {
            () if self.is_empty() => "Empty",
            () if !self.is_ready => "NotReady",
            () if self.assignment_epoch < self.epoch => "Assigning",
            () if self.members.values().all(is_stable) => "Stable",
            () => "Reconciling",
        };
        let members = self.members.iter().map(|(id, member)| {
            let member = DescribedMember {
                instance: member.instance.clone(),
                process: member.process.clone(),
                epoch: member.epoch,
                assigned: member.assigned.clone(),
                target: member.target.clone(),
            };
            (id.clone(), MemberDescription::Streams(member))
        });
        Description {
            state: state.into(),
            protocol_type: STREAMS.into(),
            protocol: "sticky".into(),
            epochs: Some((self.epoch, self.assignment_epoch)),
            members: members.collect(),
        }
    }

    fn leave(&mut self, cx: &mut Context, id: &Str, epoch: i32) {
        cx.must_write = true;
        let Some(member) = self
            .members
            .get_mut(id)
            .filter(|_| epoch == STATIC_LEAVE_EPOCH)
        else {
            return self.evict(cx, id);
        };
        member.owned = member
            .assigned
            .iter()
            .map(|task| (task.clone(), 0))
            .collect();
        (member.epoch, member.revocation_deadline) = (epoch, None);
        self.is_shutting_down &= self.is_running();
    }

    fn is_running(&self) -> bool {
        self.members
            .values()
            .any(|member| member.epoch != STATIC_LEAVE_EPOCH)
    }

    fn evict(&mut self, cx: &mut Context, id: &Str) {
        self.members.remove(id);
        self.epoch += 1;
        cx.must_write = true;
        if self.is_empty() {
            (self.assignment_epoch, self.assigned_at_ms) = (self.epoch, None);
        }
        self.is_shutting_down &= self.is_running();
    }
}

/// Kafka's `GroupMetadataManager.replay` fails on the tombstone of a member or a group, unless those of its assignments came first.
pub(super) fn check_tombstones(records: &[Record]) -> Result<(), String> {
    let mut deleted = BTreeSet::new();
    for Record { key, .. } in records.iter().filter(|record| record.value.is_none()) {
        let earlier_types: &[u8] = match GroupRecordKey::decode(key.clone()) {
            Ok(GroupRecordKey::StreamsGroupMetadata(_)) => &[20],
            Ok(GroupRecordKey::StreamsGroupMemberMetadata(_)) => &[21, 22],
            _ => &[],
        };
        // A key has its type in two bytes, and then the ids.
        let (record_type, ids) = (key[1], &key[2..]);
        if let Some(missing) = earlier_types
            .iter()
            .find(|earlier| !deleted.contains(&(**earlier, ids)))
        {
            return Err(format!(
                "Kafka cannot load a tombstone of record type {record_type} before that of type {missing}"
            ));
        }
        deleted.insert((record_type, ids));
    }
    Ok(())
}
