//! The model of online migration: upgrades, downgrades, and classic members of a consumer group.

use trialog_base::config::broker_key;
use trialog_group::RequestContext;
use trialog_wire::wire::{ErrorCode, HeartbeatRequest, JoinGroupRequest, Str, SyncGroupRequest};

use super::classic::{self, Classic, State};
use super::consumer::{Consumer, Member, MemberState, Position};
use super::context::{Context, require};
use super::embedded::{self, Protocols};
use super::outcome::{Joined, Outcome, client_of, flatten};

/// The consumer group that a classic group becomes, if it may.
pub(super) fn upgrade(cx: &Context, group: &Classic) -> Option<Consumer> {
    let is_allowed = cx.allows("upgrade")
        && group.has_consumers()
        && group.members.len() <= cx.limit(broker_key::GROUP_CONSUMER_MAX_SIZE);
    if group.state != State::Empty && !is_allowed {
        return None;
    }
    let epoch = if group.members.is_empty() {
        1
    } else {
        group.generation.max(1)
    };
    let mut upgraded = Consumer::new(epoch);
    for (id, member) in &group.members {
        let metadata = match group.protocol.is_empty() {
            true => member.protocols.first().1,
            false => member.protocols.metadata(&group.protocol),
        };
        let target = embedded::decode_assignment(member.assignment.clone(), cx.image)?;
        let subscription = embedded::subscription(metadata)?;
        let member = Member {
            instance: member.instance.clone(),
            client: member.client.clone(),
            rack: subscription.rack_id.filter(|rack| !rack.is_empty()),
            topics: subscription.topics.into_iter().collect(),
            rebalance_timeout_ms: member.rebalance_timeout_ms,
            classic: Some((member.session_timeout_ms, member.protocols.clone())),
            position: Position {
                epoch,
                previous_epoch: epoch,
                assigned: target.iter().map(|partition| (*partition, epoch)).collect(),
                ..Position::default()
            },
            target,
            ..Member::default()
        };
        upgraded.members.insert(id.clone(), member);
    }
    upgraded.resume(cx);
    Some(upgraded)
}

impl Consumer {
    fn offers(&self) -> Vec<&Protocols> {
        self.members
            .values()
            .filter_map(|member| Some(&member.classic.as_ref()?.1))
            .collect()
    }

    pub(super) fn must_downgrade(&self, cx: &Context) -> bool {
        let size = self.members.len();
        cx.allows("downgrade")
            && self.offers().len() == size
            && (1..=cx.limit(broker_key::GROUP_MAX_SIZE)).contains(&size)
    }

    pub(super) fn downgrade(&self, cx: &mut Context, leader: Option<Str>) -> Classic {
        let offers = self.offers();
        let candidates = offers.iter().filter_map(|offer| offer.vote(&offers));
        let protocol = candidates.max_by_key(|name| (embedded::votes(name, &offers), *name));
        let protocol = protocol.cloned().unwrap_or_default();
        let members = self.members.iter().map(|(id, member)| {
            let (session_timeout_ms, protocols) = member.classic.clone().unwrap_or_default();
            let member = classic::Member {
                instance: member.instance.clone(),
                client: member.client.clone(),
                session_timeout_ms,
                rebalance_timeout_ms: member.rebalance_timeout_ms,
                assignment: embedded::encode_assignment(
                    &member.owned(),
                    protocols.metadata(&protocol),
                    cx.image,
                ),
                protocols,
                ..Default::default()
            };
            (id.clone(), member)
        });
        let members = members.collect();
        Classic::downgraded(cx, self.epoch, protocol, leader, members)
    }

    /// Returns the classic group that this one becomes when the member replaces its last KIP-848 member.
    pub(super) fn classic_join(
        &mut self,
        cx: &mut Context,
        from: &RequestContext,
        request: &JoinGroupRequest,
    ) -> Result<Option<Classic>, ErrorCode> {
        let inconsistent = ErrorCode::INCONSISTENT_GROUP_PROTOCOL;
        let id = self.id_for(cx, from, &request.member_id);
        let (is_new, instance) = (
            request.member_id.is_empty(),
            request.group_instance_id.as_ref(),
        );
        let protocols = Protocols::of(request);
        require(cx.allows("upgrade") || cx.allows("downgrade"), inconsistent)?;
        self.check_size(cx, &id, instance)?;
        require(
            request.protocol_type == "consumer" && protocols.vote(&self.offers()).is_some(),
            inconsistent,
        )?;
        if is_new && instance.is_none() && from.version >= 4 {
            cx.respond(from.waiter, Outcome::MemberIdRequired(id));
            return Ok(None);
        }
        if !is_new && instance.is_some() {
            self.identify(&id, instance)?;
        }
        let (protocol, metadata) = protocols.first();
        let subscription = embedded::subscription(metadata).ok_or(inconsistent)?;
        let owned = subscription.owned_partitions.iter();
        let owned = flatten(
            owned.filter_map(|topic| Some((cx.image.topics.id(&topic.topic)?, &topic.partitions))),
        );

        let replaced = self.holder_of(instance).filter(|_| is_new);
        let changes_protocol = replaced
            .as_ref()
            .is_some_and(|id| self.members[id].classic.is_none());
        self.replace(replaced, &id);
        let resubscribed = self.update(cx, &id, |member| {
            member.client = client_of(from);
            let rack = subscription.rack_id.filter(|rack| !rack.is_empty());
            member.rack = rack.or(member.rack.take());
            member.instance = instance.cloned().or(member.instance.take());
            member.rebalance_timeout_ms = request.rebalance_timeout_ms;
            member.topics = subscription.topics.into_iter().collect();
            member.regex = Str::EMPTY;
            member.classic = Some((request.session_timeout_ms, protocols));
        });
        let downgrades = changes_protocol && self.must_downgrade(cx);
        if !downgrades {
            self.assign(cx);
        }
        if !downgrades || self.assignment_epoch == self.epoch {
            self.reconcile(cx, &id, resubscribed, Some(&owned));
        }
        let member = self.identify(&id, None)?;
        member.renew_session(cx);
        member.deadlines.join = None;
        member.deadlines.sync = Some(cx.after(member.rebalance_timeout_ms));
        let generation = member.position.epoch;
        let leads = from.version >= 9 && self.state() == "Stable";
        let classic = downgrades.then(|| self.downgrade(cx, leads.then(|| id.clone())));
        let joined = match &classic {
            Some(classic) if leads => Joined {
                skip_assignment: true,
                ..classic.joined(&id)
            },
            _ => Joined {
                member: id,
                generation,
                protocol_type: "consumer".into(),
                protocol,
                ..Joined::default()
            },
        };
        cx.respond(from.waiter, Outcome::Joined(joined));
        Ok(classic)
    }

    pub(super) fn classic_sync(
        &mut self,
        cx: &Context,
        request: &SyncGroupRequest,
    ) -> Result<Outcome, ErrorCode> {
        let is_behind = request.generation_id < self.assignment_epoch;
        let member = self.classic_member(
            &request.member_id,
            request.group_instance_id.as_ref(),
            request.generation_id,
        )?;
        let (protocol, metadata) = member.classic.clone().unwrap_or_default().1.first();
        let is_consistent = request
            .protocol_type
            .as_deref()
            .is_none_or(|sent| sent == "consumer")
            && request
                .protocol_name
                .as_ref()
                .is_none_or(|sent| *sent == protocol);
        require(is_consistent, ErrorCode::INCONSISTENT_GROUP_PROTOCOL)?;
        if is_behind && member.position.state != MemberState::Unrevoked {
            return Err(demand_join(cx, member));
        }
        member.deadlines.sync = None;
        member.renew_session(cx);
        let assigned = member.position.assigned.keys().copied().collect();
        Ok(Outcome::Synced(
            embedded::encode_assignment(&assigned, metadata, cx.image),
            [request.protocol_type.clone(), request.protocol_name.clone()],
        ))
    }

    pub(super) fn classic_heartbeat(
        &mut self,
        cx: &Context,
        request: &HeartbeatRequest,
    ) -> Result<(), ErrorCode> {
        let is_behind = request.generation_id < self.assignment_epoch;
        let needs_join = self.is_assignment_due(cx) && self.offers().len() == self.members.len();
        let taken = self.owned_by_others(&request.member_id);
        let member = self.classic_member(
            &request.member_id,
            request.group_instance_id.as_ref(),
            request.generation_id,
        )?;
        member.renew_session(cx);
        let can_advance = match member.position.state {
            MemberState::Stable => false,
            MemberState::Unrevoked => true,
            MemberState::Unreleased => member.target.is_disjoint(&taken),
        };
        if is_behind || can_advance || needs_join {
            return Err(demand_join(cx, member));
        }
        Ok(())
    }

    fn classic_member(
        &mut self,
        id: &Str,
        instance: Option<&Str>,
        generation: i32,
    ) -> Result<&mut Member, ErrorCode> {
        let member = self.identify(id, instance)?;
        require(member.classic.is_some(), ErrorCode::UNKNOWN_MEMBER_ID)?;
        member.check_epoch(generation).map(|()| member)
    }
}

/// Repeated demands do not extend the member's time to join.
fn demand_join(cx: &Context, member: &mut Member) -> ErrorCode {
    member
        .deadlines
        .join
        .get_or_insert(cx.after(member.rebalance_timeout_ms));
    ErrorCode::REBALANCE_IN_PROGRESS
}
