//! Online migration. A classic group is upgraded when the first member of the consumer protocol joins, and downgraded when the last one leaves.
//! `group.consumer.migration.policy` enables each direction.

use std::collections::BTreeMap;

use bytes::Bytes;
use trialog_wire::consumer_group_member_metadata_value::{ClassicMemberMetadata, ClassicProtocol};
use trialog_wire::group_metadata_value::MemberMetadata;
use trialog_wire::{ErrorCode, GroupMetadataKey, GroupMetadataValue, GroupRecordKey, Str};

use super::member::{CurrentAssignment, Member, Subscription};
use super::timers::stop_awaiting_all;
use super::{ConsumerGroup, Target, embedded};
use crate::classic::{ClassicGroup, Member as ClassicMember, Protocol};
use crate::epochs::{EpochMember, MemberState, Rejection, reject};
use crate::instrumentation::Mark;
use crate::{CoordinatorContext, Group, Groups, encode, record_bytes_max};

/// An upper estimate of the batch and record overhead, beyond the key and value.
const BATCH_BYTES: usize = 128;

/// `group.consumer.migration.policy`.
pub(super) struct Policy {
    pub(super) upgrade: bool,
    pub(super) downgrade: bool,
}

impl Policy {
    pub(super) fn of(ctx: &CoordinatorContext) -> Policy {
        let policy = ctx.config.group_consumer_migration_policy();
        let is = |name| policy.eq_ignore_ascii_case(name);
        Policy {
            upgrade: is("bidirectional") || is("upgrade"),
            downgrade: is("bidirectional") || is("downgrade"),
        }
    }
}

/// Converts a classic group to a consumer group. Each member keeps the assignment that the leader last gave it.
pub(super) fn upgraded(
    ctx: &CoordinatorContext,
    group: &ClassicGroup,
) -> Result<ConsumerGroup, Rejection> {
    if group.is_empty() {
        return Ok(ConsumerGroup::default());
    }
    let rejected = |message: &str| {
        let message = format!("The classic group cannot become a consumer group: {message}.");
        Err(reject(ErrorCode::GROUP_ID_NOT_FOUND, message))
    };
    let max = usize::try_from(ctx.config.group_consumer_max_size()).unwrap_or(0);
    if !Policy::of(ctx).upgrade {
        return rejected("group.consumer.migration.policy does not allow it");
    }
    if !group.has_consumers() {
        return rejected("its members do not use the consumer protocol");
    }
    if group.members().len() > max {
        return rejected("it has more members than group.consumer.max.size");
    }
    // The generation is 0 before the first rebalance completes, but member epoch 0 means that a member is joining.
    let epoch = group.generation().max(1);
    let mut upgraded = ConsumerGroup {
        epoch,
        assignment_epoch: epoch,
        ..ConsumerGroup::default()
    };
    for (id, member) in group.members() {
        let Some(target) = embedded::assignment(&member.assignment, ctx.image) else {
            return rejected("its assignor puts user data in the assignments");
        };
        let Some(subscription) = subscription(member, group.protocol()) else {
            return rejected("the subscription of a member cannot be read");
        };
        upgraded.subscribe(id, subscription);
        let current = CurrentAssignment {
            epoch,
            previous_epoch: epoch,
            state: MemberState::Stable,
            assigned: target.iter().map(|partition| (*partition, epoch)).collect(),
            revoking: BTreeMap::new(),
        };
        upgraded.set_current_assignment(id, current);
        upgraded.targets.insert(id.clone(), target);
    }
    // The classic leader may have assigned from stale metadata. A zero hash makes the next heartbeat trigger a new assignment.
    upgraded.metadata_hash = 0;
    Ok(upgraded)
}

/// Before its first rebalance completes, a group has no protocol. The member's first choice is used then.
fn subscription(member: &ClassicMember, protocol: Option<&Str>) -> Option<Subscription> {
    let first = member.protocols.first().map(|protocol| &protocol.name);
    let decoded = embedded::subscription(&member.metadata(protocol.or(first)))?;
    let protocols = member.protocols.iter().map(|protocol| ClassicProtocol {
        name: protocol.name.clone(),
        metadata: protocol.metadata.clone(),
        ..Default::default()
    });
    let mut subscription = Subscription {
        instance: member.instance.clone(),
        rack: decoded.rack_id.filter(|rack| !rack.is_empty()),
        client_id: member.client_id.clone(),
        client_host: member.client_host.clone(),
        rebalance_timeout_ms: member.rebalance_timeout_ms,
        classic: Some(ClassicMemberMetadata {
            session_timeout_ms: member.session_timeout_ms,
            supported_protocols: protocols.collect(),
            ..Default::default()
        }),
        ..Subscription::default()
    };
    subscription.set_topics(decoded.topics);
    Some(subscription)
}

impl Groups {
    /// Replaces a classic group of this id, if there is one, with `upgraded`.
    pub(super) fn upgrade(
        &mut self,
        ctx: &mut CoordinatorContext,
        name: &Str,
        upgraded: Option<ConsumerGroup>,
    ) {
        let Some(Group::Classic(group)) = self.groups.get(name) else {
            return;
        };
        let is_written = group.record().is_some();
        // Members with pending requests rejoin, and find the consumer group.
        self.release_classic(ctx, name, ErrorCode::REBALANCE_IN_PROGRESS);
        if is_written {
            self.put(ctx, classic_key(name), None);
        }
        let upgraded = upgraded.filter(|group| !group.members.is_empty());
        if let Some(group) = upgraded {
            ctx.mark(Mark::GroupUpgraded);
            for (key, value) in group.records(name) {
                self.put(ctx, key, Some(value));
            }
            for member in group.members.keys() {
                self.consumer(ctx, name).await_heartbeat(member);
            }
        }
    }

    /// Downgrades the group if all its members use the classic protocol. They must then rejoin. Returns false if it was not downgraded.
    pub(super) fn downgrade_if_due(&mut self, ctx: &mut CoordinatorContext, name: &Str) -> bool {
        let group = self.consumer_group(name);
        let is_due = group.is_some_and(|group| group.can_downgrade(ctx));
        is_due && self.downgrade(ctx, name, None)
    }

    /// Converts the group to a classic one. If `leader` is given and the group is stable, the members keep their assignments. Otherwise they
    /// must rejoin, or a member that waits for unreleased partitions would wait forever. Returns false if the group does not fit in one record.
    pub(super) fn downgrade(
        &mut self,
        ctx: &mut CoordinatorContext,
        name: &Str,
        leader: Option<&Str>,
    ) -> bool {
        let Some(group) = self.consumer_group(name) else {
            return false;
        };
        let leader = leader.filter(|_| group.state() == "Stable");
        let classic = ClassicGroup::restored(group.to_classic(ctx, leader));
        let Some((value, version)) = classic.record() else {
            return false;
        };
        let (key, value) = (classic_key(name), (value.into(), version));
        let record = encode(&key, Some(&value));
        let bytes = record.key.len() + record.value.map_or(0, |value| value.len());
        let max = record_bytes_max(ctx);
        if bytes + BATCH_BYTES > max {
            return false;
        }
        let members = group.members.iter();
        let members: Vec<(Str, Vec<Protocol>)> = members
            .map(|(id, member)| (id.clone(), protocols(member)))
            .collect();
        for (key, _) in group.records(name).into_iter().rev() {
            self.put(ctx, key, None);
        }
        self.put(ctx, key, Some(value));
        for (member, protocols) in members {
            stop_awaiting_all(&mut self.timers, name, &member);
            if let Some(Group::Classic(group)) = self.groups.get_mut(name) {
                group.set_protocols(&member, protocols);
            }
        }
        self.resume_classic(ctx, name);
        ctx.mark(Mark::GroupDowngraded);
        true
    }
}

fn classic_key(group: &Str) -> GroupRecordKey {
    let key = GroupMetadataKey {
        group: group.clone(),
        ..Default::default()
    };
    key.into()
}

impl ConsumerGroup {
    /// Whether all members use the classic protocol, and the policy and `group.max.size` allow a downgrade.
    pub(super) fn can_downgrade(&self, ctx: &CoordinatorContext) -> bool {
        let max = usize::try_from(ctx.config.group_max_size()).unwrap_or(0);
        Policy::of(ctx).downgrade
            && (1..=max).contains(&self.members.len())
            && self.members.values().all(Member::is_classic)
    }

    fn to_classic(&self, ctx: &CoordinatorContext, leader: Option<&Str>) -> GroupMetadataValue {
        let protocol = self.voted_protocol();
        let members = self.members.iter().filter_map(|(id, member)| {
            let subscription = &member.subscription;
            let classic = subscription.classic.as_ref()?;
            let metadata = metadata(classic, protocol.as_ref());
            // Store the owned partitions, not the target. If the group is upgraded again before all members have rejoined, the others must
            // wait for this member to revoke them.
            let owned: Target = member.current.owned().copied().collect();
            Some(MemberMetadata {
                member_id: id.clone(),
                group_instance_id: subscription.instance.clone(),
                client_id: subscription.client_id.clone(),
                client_host: subscription.client_host.clone(),
                rebalance_timeout: subscription.rebalance_timeout_ms,
                session_timeout: classic.session_timeout_ms,
                assignment: embedded::assigned(owned.into_iter(), &metadata, ctx.image),
                subscription: metadata,
                ..Default::default()
            })
        });
        GroupMetadataValue {
            protocol_type: Str::from_static("consumer"),
            generation: self.epoch,
            protocol: protocol.clone(),
            leader: leader.cloned(),
            current_state_timestamp: ctx.now.wall.0,
            members: members.collect(),
            ..Default::default()
        }
    }

    /// Selects the protocol. Each member votes for its first protocol that all members support.
    fn voted_protocol(&self) -> Option<Str> {
        let supporters = self.classic_protocols();
        let mut votes: BTreeMap<&Str, usize> = BTreeMap::new();
        for classic in self.classic_members() {
            let mut names = classic
                .supported_protocols
                .iter()
                .map(|protocol| &protocol.name);
            let is_common = |name: &&Str| supporters.get(name) == Some(&self.members.len());
            if let Some(name) = names.find(is_common) {
                *votes.entry(name).or_default() += 1;
            }
        }
        let winner = votes.into_iter().max_by_key(|(_, votes)| *votes);
        winner.map(|(name, _)| name.clone())
    }

    /// The metadata of the members that use the classic protocol.
    pub(super) fn classic_members(&self) -> impl Iterator<Item = &ClassicMemberMetadata> {
        let members = self.members.values();
        members.filter_map(|member| member.subscription.classic.as_ref())
    }

    /// The number of classic members that support each protocol.
    pub(super) fn classic_protocols(&self) -> BTreeMap<&Str, usize> {
        let mut supporters = BTreeMap::new();
        for classic in self.classic_members() {
            for protocol in &classic.supported_protocols {
                *supporters.entry(&protocol.name).or_default() += 1;
            }
        }
        supporters
    }
}

fn protocols(member: &Member) -> Vec<Protocol> {
    let classic = member.subscription.classic.iter();
    let all = classic.flat_map(|classic| &classic.supported_protocols);
    all.map(|protocol| Protocol {
        name: protocol.name.clone(),
        metadata: protocol.metadata.clone(),
    })
    .collect()
}

fn metadata(classic: &ClassicMemberMetadata, protocol: Option<&Str>) -> Bytes {
    let mut protocols = classic.supported_protocols.iter();
    let supported = protocols.find(|supported| Some(&supported.name) == protocol);
    supported.map_or_else(Bytes::new, |supported| supported.metadata.clone())
}
