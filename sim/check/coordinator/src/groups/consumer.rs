//! The model of a consumer group: epochs, fencing, reconciliation and timeouts. KIP-848, KIP-1251.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use trialog_base::config::broker_key;
use trialog_base::time::Instant;
use trialog_group::RequestContext;
use trialog_sim_model::exemptions::Exemption;
use trialog_wire::ids::Uuid;
use trialog_wire::wire::{ConsumerGroupHeartbeatRequest, ErrorCode, OffsetCommitRequest, Str};

use super::assignment::{self, Subscriber};
use super::context::{Context, require};
use super::difference;
use super::embedded::Protocols;
use super::outcome::{
    Client, Description, MemberDescription, Outcome, Partition, Partitions, client_of, flatten,
};
use super::racks::Racks;
use super::regexes::{self, Regexes};

/// The epoch of a static member that has left and may return.
pub(super) const STATIC_LEAVE_EPOCH: i32 = -2;

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) enum MemberState {
    #[default]
    Stable,
    Unrevoked,
    Unreleased,
}

/// A member that misses any of these is evicted. Only classic members join and sync.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Deadlines {
    pub session: Option<Instant>,
    pub revocation: Option<Instant>,
    pub join: Option<Instant>,
    pub sync: Option<Instant>,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Position {
    pub epoch: i32,
    pub previous_epoch: i32,
    pub state: MemberState,
    /// Each partition with the epoch since which the member owns it.
    pub assigned: BTreeMap<Partition, i32>,
    pub revoking: BTreeMap<Partition, i32>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Member {
    pub instance: Option<Str>,
    pub client: Client,
    pub rack: Option<Str>,
    pub topics: BTreeSet<Str>,
    pub regex: Str,
    pub assignor: Option<Str>,
    pub rebalance_timeout_ms: i32,
    /// The session timeout and protocols of a member that uses the classic protocol.
    pub classic: Option<(i32, Protocols)>,
    pub position: Position,
    pub target: Partitions,
    pub deadlines: Deadlines,
}

#[derive(Clone, Debug)]
pub(super) struct Consumer {
    pub epoch: i32,
    pub assignment_epoch: i32,
    pub members: BTreeMap<Str, Member>,
    pub regexes: Regexes,
    pub racks: Racks,
    /// Wall-clock time of the last target assignment.
    assigned_at_ms: Option<i64>,
    /// The partition counts of the subscribed topics when the epoch began.
    epoch_topics: BTreeMap<Uuid, usize>,
}

impl Member {
    pub(super) fn renew_session(&mut self, cx: &Context) {
        self.deadlines.session = Some(match &self.classic {
            Some((session_timeout_ms, _)) => cx.after(*session_timeout_ms),
            None => cx.after(cx.setting(broker_key::GROUP_CONSUMER_SESSION_TIMEOUT_MS)),
        });
    }

    pub(super) fn owned(&self) -> Partitions {
        self.position
            .assigned
            .keys()
            .chain(self.position.revoking.keys())
            .copied()
            .collect()
    }

    pub(super) fn check_epoch(&self, epoch: i32) -> Result<(), ErrorCode> {
        let error = match self.classic {
            Some(_) => ErrorCode::ILLEGAL_GENERATION,
            None => ErrorCode::STALE_MEMBER_EPOCH,
        };
        require(epoch == self.position.epoch, error)
    }

    fn restart_revocation_timeout(&mut self, cx: &Context) {
        let revokes = self.position.state == MemberState::Unrevoked && self.classic.is_none();
        self.deadlines.revocation = revokes.then(|| cx.after(self.rebalance_timeout_ms));
    }
}

/// The checks of a heartbeat that do not depend on the group.
pub(super) fn validate(
    cx: &Context,
    version: i16,
    request: &ConsumerGroupHeartbeatRequest,
) -> Result<(), ErrorCode> {
    let is_complete = match request.member_epoch {
        0 => is_full(request) && request.topic_partitions.as_ref().is_some_and(Vec::is_empty),
        STATIC_LEAVE_EPOCH => request.instance_id.is_some(),
        epoch => epoch >= -1,
    };
    let needs_id = version >= 1 || !matches!(request.member_epoch, 0 | STATIC_LEAVE_EPOCH);
    let names = [
        Some(&request.group_id),
        needs_id.then_some(&request.member_id),
        request.instance_id.as_ref(),
        request.rack_id.as_ref(),
    ];
    require(
        is_complete
            && names
                .iter()
                .flatten()
                .all(|name| !name.trim_ascii().is_empty()),
        ErrorCode::INVALID_REQUEST,
    )?;
    let is_offered = |requested: &Str| {
        cx.config
            .group_consumer_assignors()
            .iter()
            .any(|name| name == requested.as_str())
    };
    require(
        request.server_assignor.as_ref().is_none_or(is_offered),
        ErrorCode::UNSUPPORTED_ASSIGNOR,
    )
}

fn is_full(request: &ConsumerGroupHeartbeatRequest) -> bool {
    request.rebalance_timeout_ms != -1
        && request.topic_partitions.is_some()
        && (request.subscribed_topic_names.is_some() || request.subscribed_topic_regex.is_some())
}

/// Requests.
impl Consumer {
    pub(super) fn new(epoch: i32) -> Consumer {
        Consumer {
            epoch,
            assignment_epoch: epoch,
            members: BTreeMap::new(),
            regexes: Regexes::default(),
            racks: Racks::default(),
            assigned_at_ms: None,
            epoch_topics: BTreeMap::new(),
        }
    }

    /// A heartbeat of a member that joins or stays. An error changes nothing.
    pub(super) fn heartbeat(
        &mut self,
        cx: &mut Context,
        from: &RequestContext,
        request: &ConsumerGroupHeartbeatRequest,
    ) -> Result<Outcome, ErrorCode> {
        let id = self.id_for(cx, from, &request.member_id);
        let instance = request.instance_id.as_ref();
        let owned = request.topic_partitions.as_ref();
        let owned = owned.map(|topics| {
            flatten(
                topics
                    .iter()
                    .map(|topic| (topic.topic_id, &topic.partitions)),
            )
        });
        self.check_size(cx, &id, instance)?;
        let replaced = self
            .holder_of(instance)
            .filter(|_| request.member_epoch == 0);
        if let Some(holder) = replaced.as_ref().map(|id| &self.members[id]) {
            require(
                holder.position.epoch == STATIC_LEAVE_EPOCH || holder.classic.is_some(),
                ErrorCode::UNRELEASED_INSTANCE_ID,
            )?;
        }
        if request.member_epoch != 0 {
            let position = &self.identify(&id, instance)?.position;
            let lost_response = request.member_epoch == position.previous_epoch
                && request.member_epoch < position.epoch
                && owned.as_ref().is_some_and(|owned| {
                    owned
                        .iter()
                        .all(|partition| position.assigned.contains_key(partition))
                });
            require(
                request.member_epoch == position.epoch || lost_response,
                ErrorCode::FENCED_MEMBER_EPOCH,
            )?;
        }
        require(
            request
                .subscribed_topic_regex
                .as_deref()
                .is_none_or(regexes::is_valid),
            ErrorCode::INVALID_REGULAR_EXPRESSION,
        )?;

        self.replace(replaced, &id);
        let resubscribed = self.update(cx, &id, |member| {
            member.client = client_of(from);
            member.rack = request.rack_id.clone().or(member.rack.take());
            member.classic = None;
            member.instance = instance.cloned().or(member.instance.take());
            member.assignor = request.server_assignor.clone().or(member.assignor.take());
            if request.rebalance_timeout_ms != -1 {
                member.rebalance_timeout_ms = request.rebalance_timeout_ms;
            }
            if let Some(topics) = &request.subscribed_topic_names {
                member.topics = topics.iter().cloned().collect();
            }
            if let Some(regex) = &request.subscribed_topic_regex {
                member.regex = regex.clone();
            }
        });
        self.assign(cx);
        let before = self.members[&id].position.assigned.clone();
        self.reconcile(cx, &id, resubscribed, owned.as_ref());
        let member = self.identify(&id, None)?;
        member.renew_session(cx);
        let assigned = &member.position.assigned;
        Ok(Outcome::Heartbeat {
            epoch: member.position.epoch,
            interval_ms: cx.setting(broker_key::GROUP_CONSUMER_HEARTBEAT_INTERVAL_MS),
            assignment: (is_full(request) || *assigned != before)
                .then(|| assigned.keys().copied().collect()),
            member: id,
        })
    }

    /// A static member keeps its partitions for its next incarnation, until its session expires.
    pub(super) fn suspend(member: &mut Member) {
        member.position.epoch = STATIC_LEAVE_EPOCH;
        member.position.revoking.clear();
        member
            .position
            .assigned
            .values_mut()
            .for_each(|since| *since = 0);
        member.deadlines.revocation = None;
    }

    /// A stale epoch is accepted for partitions that the member has owned since that epoch.
    pub(super) fn admit_commit(
        &self,
        version: i16,
        request: &OffsetCommitRequest,
        partitions: &Partitions,
    ) -> Result<(), ErrorCode> {
        let epoch = request.generation_id_or_member_epoch;
        if epoch < 0 && self.members.is_empty() {
            return Ok(());
        }
        let member = self
            .members
            .get(&request.member_id)
            .ok_or(ErrorCode::UNKNOWN_MEMBER_ID)?;
        require(
            version >= 9 || member.classic.is_some(),
            ErrorCode::UNSUPPORTED_VERSION,
        )?;
        let position = &member.position;
        let still_owned = |partition| {
            let since = position
                .assigned
                .get(partition)
                .or(position.revoking.get(partition));
            since.is_some_and(|since| (*since..position.epoch).contains(&epoch))
        };
        match partitions.iter().all(still_owned) {
            true => Ok(()),
            false => member.check_epoch(epoch),
        }
    }

    pub(super) fn id_for(&self, cx: &Context, from: &RequestContext, sent: &Str) -> Str {
        match sent.is_empty() {
            true => cx.new_member_id(from.waiter, |id| self.members.contains_key(id)),
            false => sent.clone(),
        }
    }

    pub(super) fn check_size(
        &self,
        cx: &Context,
        id: &Str,
        instance: Option<&Str>,
    ) -> Result<(), ErrorCode> {
        let is_known = self.members.contains_key(id) || self.holder_of(instance).is_some();
        require(
            is_known || self.members.len() < cx.limit(broker_key::GROUP_CONSUMER_MAX_SIZE),
            ErrorCode::GROUP_MAX_SIZE_REACHED,
        )
    }

    pub(super) fn holder_of(&self, instance: Option<&Str>) -> Option<Str> {
        let instance = instance?;
        let holder = self
            .members
            .iter()
            .find(|(_, member)| member.instance.as_ref() == Some(instance));
        holder.map(|(id, _)| id.clone())
    }

    pub(super) fn identify(
        &mut self,
        id: &Str,
        instance: Option<&Str>,
    ) -> Result<&mut Member, ErrorCode> {
        if instance.is_some() {
            let holder = self
                .holder_of(instance)
                .ok_or(ErrorCode::UNKNOWN_MEMBER_ID)?;
            require(holder == *id, ErrorCode::FENCED_INSTANCE_ID)?;
        }
        self.members.get_mut(id).ok_or(ErrorCode::UNKNOWN_MEMBER_ID)
    }

    /// Gives the state of a static member to its next incarnation.
    pub(super) fn replace(&mut self, previous: Option<Str>, id: &Str) {
        if let Some(mut member) = previous.and_then(|previous| self.members.remove(&previous)) {
            member.position.epoch = 0;
            member.position.previous_epoch = 0;
            member.deadlines = Deadlines::default();
            self.members.insert(id.clone(), member);
        }
    }
}

/// Epochs and assignments.
impl Consumer {
    /// Adds or changes a member, and starts an epoch if the assignment is outdated. Returns whether the subscription changed.
    pub(super) fn update(
        &mut self,
        cx: &mut Context,
        id: &Str,
        change: impl FnOnce(&mut Member),
    ) -> bool {
        let assignor = self.assignor(cx);
        let member = self.members.entry(id.clone()).or_default();
        let before = (member.topics.clone(), member.regex.clone());
        change(member);
        let (new_topics, new_regex) = (member.topics != before.0, member.regex != before.1);
        let regex = member.regex.clone();
        let lost_matches = new_regex
            && self
                .regexes
                .topics(&before.1)
                .is_some_and(|topics| !topics.is_empty());
        let used = self.used_regexes();
        self.regexes.retain(&used);
        let new_matches = !used.is_empty() && self.regexes.adopt(cx);
        self.regexes.expect_refresh(cx, &used);
        let counts = self.partition_counts(cx);
        self.racks.observe(cx.image, counts.keys());
        let new_racks = self.racks.allow_epoch() && cx.started_epoch(self.epoch + 1);
        cx.exemptions
            .extend(new_racks.then_some(Exemption::ChangedRacks));
        if new_topics
            || new_racks
            || new_matches
            || lost_matches
            || (new_regex && (regex.is_empty() || self.regexes.topics(&regex).is_some()))
            || assignor != self.assignor(cx)
            || self.epoch_topics != counts
        {
            self.next_epoch(cx);
        }
        new_topics || new_regex
    }

    fn used_regexes(&self) -> BTreeSet<Str> {
        self.members
            .values()
            .map(|member| member.regex.clone())
            .filter(|regex| !regex.is_empty())
            .collect()
    }

    pub(super) fn next_epoch(&mut self, cx: &mut Context) {
        cx.must_write = true;
        self.regexes.retain(&self.used_regexes());
        self.epoch += 1;
        self.epoch_topics = self.partition_counts(cx);
        self.racks.observe(cx.image, self.epoch_topics.keys());
        if self.members.is_empty() {
            self.assignment_epoch = self.epoch;
            self.assigned_at_ms = None;
        }
    }

    fn topics_of<'a>(&'a self, member: &'a Member) -> impl Iterator<Item = &'a Str> {
        member
            .topics
            .iter()
            .chain(self.regexes.topics(&member.regex).into_iter().flatten())
    }

    fn topic_ids_of(&self, cx: &Context, member: &Member) -> BTreeSet<Uuid> {
        self.topics_of(member)
            .filter_map(|name| cx.image.topics.id(name))
            .collect()
    }

    pub(super) fn topics(&self) -> impl Iterator<Item = &Str> {
        self.members
            .values()
            .flat_map(|member| self.topics_of(member))
    }

    fn partition_counts(&self, cx: &Context) -> BTreeMap<Uuid, usize> {
        let topics = self
            .topics()
            .filter_map(|name| cx.image.topics.by_name(name));
        topics
            .map(|topic| (topic.id, topic.partitions.len()))
            .collect()
    }

    /// The assignor with the most votes. The broker's order breaks a tie.
    fn assignor<'a>(&self, cx: &Context<'a>) -> &'a str {
        let votes = |name: &str| {
            self.members
                .values()
                .filter(|member| member.assignor.as_deref() == Some(name))
                .count()
        };
        let offered = cx.config.group_consumer_assignors().iter();
        offered
            .min_by_key(|name| Reverse(votes(name)))
            .map_or("", |name| name)
    }

    /// If a target assignment is due, validates the coordinator's and adopts it.
    pub(super) fn assign(&mut self, cx: &mut Context) {
        if !self.is_assignment_due(cx) {
            return;
        }
        let subscribers = self.members.iter().map(|(id, member)| Subscriber {
            id,
            instance: member.instance.as_ref(),
            topics: self.topic_ids_of(cx, member),
            before: &member.target,
            target: cx.target_of(id),
        });
        let subscribers: Vec<_> = subscribers.collect();
        let assignor = self.assignor(cx);
        if let Err(reason) =
            assignment::validate(assignor, &subscribers, &self.partition_counts(cx))
        {
            let moves = subscribers.iter().map(|member| {
                format!(
                    "{} → {}",
                    difference::partitions(member.before),
                    difference::partitions(&member.target)
                )
            });
            cx.invalid_choice = Some(format!(
                "the {assignor} assignment for epoch {} {reason}; the members' targets are {}",
                self.epoch,
                moves.collect::<Vec<_>>().join(", ")
            ));
        }
        for (id, member) in &mut self.members {
            member.target = cx.target_of(id);
        }
        self.assignment_epoch = self.epoch;
        self.assigned_at_ms = Some(cx.now.wall.0);
    }

    pub(super) fn is_assignment_due(&self, cx: &Context) -> bool {
        let is_recent = |at_ms| {
            (0..cx.setting(broker_key::GROUP_CONSUMER_ASSIGNMENT_INTERVAL_MS))
                .contains(&(cx.now.wall.0 - at_ms))
        };
        self.assignment_epoch != self.epoch && !self.assigned_at_ms.is_some_and(is_recent)
    }

    /// The partitions that members other than `id` have not released.
    pub(super) fn owned_by_others(&self, id: &Str) -> Partitions {
        let others = self.members.iter().filter(|(other, _)| *other != id);
        others.flat_map(|(_, member)| member.owned()).collect()
    }

    /// A member first revokes what it loses. Only then does it enter the new epoch, and get the partitions that are free.
    pub(super) fn reconcile(
        &mut self,
        cx: &mut Context,
        id: &Str,
        resubscribed: bool,
        owned: Option<&Partitions>,
    ) {
        let member = &self.members[id];
        let before = &member.position;
        let reports_any = |partitions: &BTreeMap<Partition, i32>| {
            partitions
                .keys()
                .any(|partition| owned.is_none_or(|owned| owned.contains(partition)))
        };
        let advances = match before.state {
            MemberState::Stable => before.epoch != self.assignment_epoch,
            MemberState::Unrevoked => !reports_any(&before.revoking),
            MemberState::Unreleased => true,
        };
        if !advances && !resubscribed {
            return;
        }
        let topics = self.topic_ids_of(cx, member);
        let keeps = |partition: &Partition| {
            topics.contains(&partition.0) && (!advances || member.target.contains(partition))
        };
        let (kept, mut lost): (BTreeMap<_, _>, BTreeMap<_, _>) = before
            .assigned
            .clone()
            .into_iter()
            .partition(|(partition, _)| keeps(partition));
        if !advances {
            if lost.is_empty() {
                return;
            }
            lost.extend(&before.revoking);
        }
        let mut next = Position {
            previous_epoch: before.epoch,
            assigned: kept,
            revoking: BTreeMap::new(),
            ..*before
        };
        if reports_any(&lost) {
            next.state = MemberState::Unrevoked;
            next.revoking = lost;
        } else if advances {
            next.epoch = self.assignment_epoch;
            next.state = MemberState::Stable;
            let taken = self.owned_by_others(id);
            for partition in member.target.iter().filter(|partition| keeps(partition)) {
                if taken.contains(partition) {
                    next.state = MemberState::Unreleased;
                } else {
                    next.assigned.entry(*partition).or_insert(next.epoch);
                }
            }
        }
        if let Some(member) = self
            .members
            .get_mut(id)
            .filter(|member| member.position != next)
        {
            cx.must_write = true;
            member.position = next;
            member.restart_revocation_timeout(cx);
        }
    }
}

/// Timeouts, failover and descriptions.
impl Consumer {
    pub(super) fn next_eviction(&self) -> Option<(Instant, &Str)> {
        let deadlines = self.members.iter().flat_map(|(id, member)| {
            let Deadlines {
                session,
                revocation,
                join,
                sync,
            } = member.deadlines;
            [session, revocation, join, sync]
                .into_iter()
                .flatten()
                .map(move |deadline| (deadline, id))
        });
        deadlines.min()
    }

    pub(super) fn resume(&mut self, cx: &Context) {
        self.regexes.due = None;
        self.racks.may_rehash = true;
        for member in self.members.values_mut() {
            member.deadlines = Deadlines::default();
            member.renew_session(cx);
            member.restart_revocation_timeout(cx);
        }
    }

    pub(super) fn state(&self) -> &'static str {
        let is_done = |member: &Member| {
            member.position.state == MemberState::Stable && member.position.epoch == self.epoch
        };
        if self.members.is_empty() {
            "Empty"
        } else if self.assignment_epoch < self.epoch {
            "Assigning"
        } else if self.members.values().all(is_done) {
            "Stable"
        } else {
            "Reconciling"
        }
    }

    pub(super) fn describe(&self, cx: &Context) -> Description {
        let existing = |mut partitions: Partitions| {
            partitions.retain(|(topic, _)| cx.image.topics.by_id(*topic).is_some());
            partitions
        };
        let members = self.members.iter().map(|(id, member)| {
            let description = MemberDescription::Consumer {
                instance: member.instance.clone(),
                client: member.client.clone(),
                rack: member.rack.clone(),
                is_classic: member.classic.is_some(),
                epoch: member.position.epoch,
                topics: member.topics.clone(),
                regex: member.regex.clone(),
                owned: existing(member.owned()),
                target: existing(member.target.clone()),
            };
            (id.clone(), description)
        });
        Description {
            state: self.state().into(),
            protocol_type: Str::EMPTY,
            protocol: self.assignor(cx).to_owned().into(),
            epochs: Some((self.epoch, self.assignment_epoch)),
            members: members.collect(),
        }
    }
}
