//! The members of a classic group and the selection of its protocol. Bookkeeping only: no records, responses or timers.

use std::collections::BTreeMap;
use std::time::Duration;

use trialog_base::time::WallMs;
use trialog_wire::join_group_request::JoinGroupRequestProtocol;
use trialog_wire::{ErrorCode, JoinGroupRequest, Str};

use super::member::{self, PendingJoin};
use super::{ClassicGroup, Member, Protocol, State, millis};

/// The memory that a pending member uses besides its id.
const PENDING_BYTES: usize = 64;

impl ClassicGroup {
    pub(super) fn enter(&mut self, state: State, now: WallMs) {
        self.state = state;
        self.since = Some(now);
    }

    /// Checks that the member exists, and that it holds `instance` if one is given.
    pub(super) fn check_member(&self, id: &str, instance: Option<&str>) -> Result<(), ErrorCode> {
        if let Some(instance) = instance {
            match self.instances.get(instance) {
                None => return Err(ErrorCode::UNKNOWN_MEMBER_ID),
                Some(owner) if *owner != *id => return Err(ErrorCode::FENCED_INSTANCE_ID),
                Some(_) => {}
            }
        }
        if self.members.contains_key(id) {
            Ok(())
        } else {
            Err(ErrorCode::UNKNOWN_MEMBER_ID)
        }
    }

    /// Whether every member has joined and no member is pending.
    pub(super) fn all_joined(&self) -> bool {
        self.joined == self.members.len() && self.pending.is_empty()
    }

    /// The largest rebalance timeout of any member.
    pub(super) fn rebalance_timeout(&self) -> Duration {
        let timeouts = self
            .members
            .values()
            .map(|member| member.rebalance_timeout_ms);
        millis(timeouts.max().unwrap_or(0))
    }

    /// Whether a member with these protocols can join. At least one of them must be supported by every current member.
    pub(super) fn supports(
        &self,
        protocol_type: &Str,
        protocols: &[JoinGroupRequestProtocol],
    ) -> bool {
        match self.state {
            State::Empty => !protocol_type.is_empty() && !protocols.is_empty(),
            State::PreparingRebalance | State::CompletingRebalance | State::Stable => {
                self.protocol_type.as_ref() == Some(protocol_type)
                    && protocols
                        .iter()
                        .any(|protocol| self.is_common(&protocol.name))
            }
        }
    }

    fn is_common(&self, protocol: &Str) -> bool {
        self.supporters.get(protocol).copied().unwrap_or(0) == self.members.len()
    }

    /// Selects the protocol. Each member votes for its first protocol that all members support; the leader's preference breaks ties.
    pub(super) fn voted_protocol(&self) -> Option<Str> {
        let mut votes: BTreeMap<&Str, usize> = BTreeMap::new();
        for member in self.members.values() {
            let mut names = member.protocols.iter().map(|protocol| &protocol.name);
            if let Some(vote) = names.find(|name| self.is_common(name)) {
                *votes.entry(vote).or_default() += 1;
            }
        }
        let leader = self.members.get(self.leader.as_ref()?)?;
        let known = leader.protocols.iter().rev().map(|protocol| &protocol.name);
        let with_votes = known.filter_map(|name| Some((votes.get(name)?, name)));
        // `max_by_key` returns the last maximum, which in reverse order is the leader's first choice.
        let winner = with_votes.max_by_key(|(votes, _)| **votes);
        winner.map(|(_, name)| name.clone())
    }

    pub(super) fn add_pending(&mut self, id: Str) {
        self.held_bytes += PENDING_BYTES + id.len();
        self.pending.insert(id);
    }

    pub(super) fn remove_pending(&mut self, id: &str) -> bool {
        let was_pending = self.pending.remove(id);
        if was_pending {
            self.held_bytes -= PENDING_BYTES + id.len();
        }
        was_pending
    }

    pub(super) fn add(&mut self, id: Str, member: Member) {
        self.remove_pending(&id);
        self.name_bytes += member.name_bytes(&id);
        if let Some(instance) = &member.instance {
            self.instances.insert(instance.clone(), id.clone());
        }
        if self.leader.is_none() {
            self.leader = Some(id.clone());
        }
        self.count(&member);
        self.members.insert(id, member);
    }

    /// Removes a member. The caller must respond to its pending requests.
    pub(super) fn remove(&mut self, id: &str) -> Option<Member> {
        let member = self.members.remove(id)?;
        self.name_bytes -= member.name_bytes(id);
        self.discount(&member);
        self.unsynced.remove(id);
        if let Some(instance) = &member.instance
            && self
                .instances
                .get(instance)
                .is_some_and(|owner| **owner == *id)
        {
            self.instances.remove(instance);
        }
        if self.leader.as_ref().is_some_and(|leader| **leader == *id) {
            self.leader = self.members.keys().next().cloned();
        }
        Some(member)
    }

    /// Gives a static member a new id. It keeps everything except its pending requests. Returns the old member.
    pub(super) fn replace(&mut self, old: &str, id: Str) -> Option<Member> {
        let was_leader = self.leader.as_ref().is_some_and(|leader| **leader == *old);
        let was_unsynced = self.unsynced.contains(old);
        let member = self.remove(old)?;
        let renamed = Member {
            join: None,
            sync: None,
            is_new: false,
            ..member.clone()
        };
        self.add(id.clone(), renamed);
        if was_unsynced {
            self.unsynced.insert(id.clone());
        }
        if was_leader {
            self.leader = Some(id);
        }
        Some(member)
    }

    fn count(&mut self, member: &Member) {
        self.joined += usize::from(member.join.is_some());
        self.held_bytes += member.held_bytes();
        for protocol in &member.protocols {
            *self.supporters.entry(protocol.name.clone()).or_default() += 1;
        }
    }

    fn discount(&mut self, member: &Member) {
        self.joined -= usize::from(member.join.is_some());
        self.held_bytes -= member.held_bytes();
        for protocol in &member.protocols {
            if let Some(count) = self.supporters.get_mut(&protocol.name) {
                *count -= 1;
                if *count == 0 {
                    self.supporters.remove(&protocol.name);
                }
            }
        }
    }

    /// Updates the protocols and timeouts of a member that rejoins. Returns its previous JoinGroup, if that is still pending.
    pub(super) fn update(
        &mut self,
        id: &str,
        request: &JoinGroupRequest,
        pending: Option<PendingJoin>,
    ) -> Option<PendingJoin> {
        let (id, mut member) = self.members.remove_entry(id)?;
        self.discount(&member);
        member.protocols = member::detached(&request.protocols);
        member.rebalance_timeout_ms = request.rebalance_timeout_ms;
        member.session_timeout_ms = request.session_timeout_ms;
        let older = std::mem::replace(&mut member.join, pending);
        self.count(&member);
        self.members.insert(id, member);
        older
    }

    /// Restores all protocols that a member supports. The group's record has only the metadata of the selected one.
    pub fn set_protocols(&mut self, id: &str, protocols: Vec<Protocol>) {
        if let Some((id, mut member)) = self.members.remove_entry(id) {
            self.discount(&member);
            member.protocols = protocols;
            self.count(&member);
            self.members.insert(id, member);
        }
    }

    /// Removes a member's pending JoinGroup. The caller must respond to it.
    pub(super) fn take_join(&mut self, id: &str) -> Option<PendingJoin> {
        let join = self.members.get_mut(id)?.join.take();
        self.joined -= usize::from(join.is_some());
        join
    }

    /// Ensures that the leader is a member that has joined. Returns false if no member has.
    pub(super) fn elect_joined_leader(&mut self) -> bool {
        let has_joined = |id| {
            self.members
                .get(id)
                .is_some_and(|member: &Member| member.join.is_some())
        };
        if self.leader.as_ref().is_some_and(has_joined) {
            return true;
        }
        let mut joined = self
            .members
            .iter()
            .filter(|(_, member)| member.join.is_some());
        let Some((id, _)) = joined.next() else {
            return false;
        };
        self.leader = Some(id.clone());
        true
    }

    /// Whether the request has the member's current protocols, with the same metadata and in the same order.
    pub(super) fn has_same_protocols(&self, id: &str, request: &JoinGroupRequest) -> bool {
        let is_same = |old: &Protocol, new: &JoinGroupRequestProtocol| {
            old.name == new.name && old.metadata == new.metadata
        };
        self.members.get(id).is_some_and(|member| {
            let mut old = member.protocols.iter();
            let mut new = member::distinct(&request.protocols);
            loop {
                match (old.next(), new.next()) {
                    (None, None) => return true,
                    (Some(old), Some(new)) if is_same(old, new) => {}
                    _ => return false,
                }
            }
        })
    }
}
