//! A classic group becomes a consumer group when the first member of the consumer protocol joins, and a classic one again when the last of them
//! has gone. `group.consumer.migration.policy` allows each way.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::admission::{Refused, refuse};
use super::member::{Member, MemberState, Position, Subscription};
use super::{ConsumerGroup, Target, embedded};
use crate::group::classic::{ClassicGroup, Member as ClassicMember, Protocol};
use crate::group::{Group, Groups, Turn, encode, record_bytes_max};
use crate::wire::consumer_group_member_metadata_value::{ClassicMemberMetadata, ClassicProtocol};
use crate::wire::group_metadata_value::MemberMetadata;
use crate::wire::{ErrorCode, GroupMetadataKey, GroupMetadataValue, GroupRecordKey, Str};

/// What a batch and a record are longer than key and value, generously.
const BATCH_BYTES: usize = 128;

/// `group.consumer.migration.policy`.
pub(super) struct Policy {
    pub(super) upgrade: bool,
    pub(super) downgrade: bool,
}

impl Policy {
    pub(super) fn of(turn: &Turn) -> Policy {
        let policy = turn.config.text("group.consumer.migration.policy");
        let is = |name| policy.eq_ignore_ascii_case(name);
        Policy {
            upgrade: is("bidirectional") || is("upgrade"),
            downgrade: is("bidirectional") || is("downgrade"),
        }
    }
}

/// What a classic group is as a consumer group: everybody has what the leader assigned last.
pub(super) fn upgraded(turn: &Turn, group: &ClassicGroup) -> Result<ConsumerGroup, Refused> {
    if group.is_empty() {
        return Ok(ConsumerGroup::default());
    }
    let refused = |why: &str| {
        let why = format!("The classic group cannot become a consumer group: {why}.");
        Err(refuse(ErrorCode::GROUP_ID_NOT_FOUND, why))
    };
    let most = usize::try_from(turn.config.int("group.consumer.max.size")).unwrap_or(0);
    if !Policy::of(turn).upgrade {
        return refused("group.consumer.migration.policy does not allow it");
    }
    if !group.has_consumers() {
        return refused("its members do not use the consumer protocol");
    }
    if group.members().len() > most {
        return refused("it has more members than group.consumer.max.size");
    }
    // A group whose first generation is not complete; a member in epoch 0 would be one that joins.
    let epoch = group.generation().max(1);
    let mut upgraded = ConsumerGroup {
        epoch,
        assignment_epoch: epoch,
        ..ConsumerGroup::default()
    };
    for (id, member) in group.members() {
        let Some(target) = embedded::assignment(&member.assignment, turn.image) else {
            return refused("its assignor puts user data in the assignments");
        };
        let Some(subscription) = subscription(member, group.protocol()) else {
            return refused("the subscription of a member cannot be read");
        };
        upgraded.subscribe(id, subscription);
        let position = Position {
            epoch,
            previous_epoch: epoch,
            state: MemberState::Stable,
            assigned: target.iter().map(|own| (*own, epoch)).collect(),
            revoking: BTreeMap::new(),
        };
        upgraded.place(id, position);
        upgraded.targets.insert(id.clone(), target);
    }
    // The member that assigned may have known other partitions than there are: the next heartbeat asks for an assignment.
    upgraded.metadata_hash = 0;
    Ok(upgraded)
}

/// A group whose first generation is not complete has no protocol yet: then the member's first choice tells.
fn subscription(member: &ClassicMember, protocol: Option<&Str>) -> Option<Subscription> {
    let first = member.protocols.first().map(|own| &own.name);
    let told = embedded::subscription(&member.metadata(protocol.or(first)))?;
    let protocols = member.protocols.iter().map(|own| ClassicProtocol {
        name: own.name.clone(),
        metadata: own.metadata.clone(),
        ..Default::default()
    });
    let mut subscription = Subscription {
        instance: member.instance.clone(),
        rack: told.rack_id.filter(|rack| !rack.is_empty()),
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
    subscription.name_topics(told.topics);
    Some(subscription)
}

impl Groups {
    /// A classic group of this name makes room for the consumer group that it becomes. Returns the name without the memory of the request.
    pub(super) fn open_consumer_group(
        &mut self,
        turn: &mut Turn,
        name: &Str,
        upgraded: Option<ConsumerGroup>,
    ) -> Str {
        let Some((name, group)) = self.groups.get_key_value(name) else {
            return name.detached();
        };
        let name = name.clone();
        let Group::Classic(group) = group else {
            return name;
        };
        let is_written = group.record().is_some();
        // Who waits for the others joins anew, and finds the new group.
        self.release_classic(turn, &name, ErrorCode::REBALANCE_IN_PROGRESS);
        if is_written {
            self.put(turn, classic_key(&name), None);
        }
        let upgraded = upgraded.filter(|group| !group.members.is_empty());
        if let Some(group) = upgraded {
            for (key, value) in group.records(&name) {
                self.put(turn, key, Some(value));
            }
            for member in group.members.keys() {
                self.await_heartbeat(turn, &name, member);
            }
        }
        name
    }

    /// Makes a classic group of one whose members all speak the classic protocol. They are to join anew. False if it stays as it is.
    pub(super) fn downgrade_if_due(&mut self, turn: &mut Turn, name: &Str) -> bool {
        let group = self.consumer_group(name);
        let is_due = group.is_some_and(|group| group.may_be_classic(turn));
        is_due && self.downgrade(turn, name, None)
    }

    /// The members go on, and `leader` leads them. Without one, or where somebody has not come to his share yet, they are to join anew: who
    /// still waits for partitions of others would wait for ever. False if the group is too large for one record.
    pub(super) fn downgrade(&mut self, turn: &mut Turn, name: &Str, leader: Option<&Str>) -> bool {
        let Some(group) = self.consumer_group(name) else {
            return false;
        };
        let leader = leader.filter(|_| group.state() == "Stable");
        let classic = ClassicGroup::restored(group.to_classic(turn, leader));
        let Some((value, version)) = classic.record() else {
            return false;
        };
        let (key, value) = (classic_key(name), (value.into(), version));
        let record = encode(&key, Some(&value));
        let bytes = record.key.len() + record.value.map_or(0, |value| value.len());
        let most = record_bytes_max(turn);
        if bytes + BATCH_BYTES > most {
            return false;
        }
        let members = group.members.iter();
        let members: Vec<(Str, Vec<Protocol>)> = members
            .map(|(id, member)| (id.clone(), protocols(member)))
            .collect();
        for (key, _) in group.records(name).into_iter().rev() {
            self.put(turn, key, None);
        }
        self.put(turn, key, Some(value));
        for (member, protocols) in members {
            self.stop_awaiting_all(name, &member);
            if let Some(Group::Classic(group)) = self.groups.get_mut(name) {
                group.set_protocols(&member, protocols);
            }
        }
        self.resume_classic(turn, name);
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
    /// Do all members speak the classic protocol, and may they have a classic group?
    pub(super) fn may_be_classic(&self, turn: &Turn) -> bool {
        let most = usize::try_from(turn.config.int("group.max.size")).unwrap_or(0);
        Policy::of(turn).downgrade
            && (1..=most).contains(&self.members.len())
            && self.members.values().all(Member::is_classic)
    }

    fn to_classic(&self, turn: &Turn, leader: Option<&Str>) -> GroupMetadataValue {
        let protocol = self.voted_protocol();
        let members = self.members.iter().filter_map(|(id, member)| {
            let own = &member.subscription;
            let classic = own.classic.as_ref()?;
            let metadata = metadata(classic, protocol.as_ref());
            // What it owns, not what it shall have: should the group become a consumer group again before everybody has joined, others
            // must wait for it.
            let owned: Target = member.position.owned().copied().collect();
            Some(MemberMetadata {
                member_id: id.clone(),
                group_instance_id: own.instance.clone(),
                client_id: own.client_id.clone(),
                client_host: own.client_host.clone(),
                rebalance_timeout: own.rebalance_timeout_ms,
                session_timeout: classic.session_timeout_ms,
                assignment: embedded::assigned(owned.into_iter(), &metadata, turn.image),
                subscription: metadata,
                ..Default::default()
            })
        });
        GroupMetadataValue {
            protocol_type: Str::from_static("consumer"),
            generation: self.epoch,
            protocol: protocol.clone(),
            leader: leader.cloned(),
            current_state_timestamp: turn.now.wall.0,
            members: members.collect(),
            ..Default::default()
        }
    }

    /// Each member votes for the first of its protocols that all have.
    fn voted_protocol(&self) -> Option<Str> {
        let supporters = self.classic_protocols();
        let mut votes: BTreeMap<&Str, usize> = BTreeMap::new();
        for classic in self.classic_members() {
            let mut names = classic.supported_protocols.iter().map(|own| &own.name);
            let is_common = |name: &&Str| supporters.get(name) == Some(&self.members.len());
            if let Some(name) = names.find(is_common) {
                *votes.entry(name).or_default() += 1;
            }
        }
        let winner = votes.into_iter().max_by_key(|(_, votes)| *votes);
        winner.map(|(name, _)| name.clone())
    }

    /// What the members of the classic protocol tell of themselves.
    pub(super) fn classic_members(&self) -> impl Iterator<Item = &ClassicMemberMetadata> {
        let members = self.members.values();
        members.filter_map(|member| member.subscription.classic.as_ref())
    }

    /// How many members support each way of assigning.
    pub(super) fn classic_protocols(&self) -> BTreeMap<&Str, usize> {
        let mut supporters = BTreeMap::new();
        for classic in self.classic_members() {
            for own in &classic.supported_protocols {
                *supporters.entry(&own.name).or_default() += 1;
            }
        }
        supporters
    }
}

fn protocols(member: &Member) -> Vec<Protocol> {
    let classic = member.subscription.classic.iter();
    let all = classic.flat_map(|classic| &classic.supported_protocols);
    all.map(|own| Protocol {
        name: own.name.clone(),
        metadata: own.metadata.clone(),
    })
    .collect()
}

fn metadata(classic: &ClassicMemberMetadata, protocol: Option<&Str>) -> Bytes {
    let mut own = classic.supported_protocols.iter();
    let own = own.find(|own| Some(&own.name) == protocol);
    own.map_or_else(Bytes::new, |own| own.metadata.clone())
}
