//! The invariants of a classic group: its counters and indexes match its members, and every wait has a timeout.

use trialog_machine::Timers;
use trialog_wire::Str;

use super::{ClassicGroup, State, Timer};

impl ClassicGroup {
    /// Panics if an invariant is violated.
    pub(crate) fn check(&self, name: &Str, timers: &Timers<crate::Timer>) {
        let require = |holds: bool, what: &str| {
            let (generation, members) = (self.generation, self.members.len());
            assert!(
                holds,
                "group {name}, with {members} members in generation {generation}: {what}"
            );
        };
        let is_set = |timer| timers.when(&crate::Timer::Classic(timer)).is_some();
        let is_preparing = self.state == State::PreparingRebalance;
        let members = || self.members.values();

        require(
            is_preparing || self.members.is_empty() == (self.state == State::Empty),
            "the state does not match the members",
        );
        require(
            self.members.is_empty()
                || self
                    .leader
                    .as_ref()
                    .is_some_and(|id| self.members.contains_key(id)),
            "the leader is not a member",
        );
        require(
            self.joined == members().filter(|member| member.join.is_some()).count(),
            "wrong count of joined members",
        );
        require(
            is_preparing || self.joined == 0,
            "a JoinGroup waits outside a rebalance",
        );
        require(
            self.state == State::CompletingRebalance
                || members().all(|member| member.sync.is_none()),
            "a SyncGroup waits although no assignment is due",
        );
        require(
            self.supporters.values().sum::<usize>()
                == members()
                    .map(|member| member.protocols.len())
                    .sum::<usize>(),
            "wrong count of supported protocols",
        );
        for (instance, id) in &self.instances {
            let actual = self
                .members
                .get(id)
                .and_then(|member| member.instance.as_ref());
            require(
                actual == Some(instance),
                "an instance id maps to the wrong member",
            );
        }
        require(
            self.unsynced.iter().all(|id| self.members.contains_key(id)),
            "a SyncGroup is expected from a former member",
        );
        require(
            !self.pending.iter().any(|id| self.members.contains_key(id)),
            "a member is also pending",
        );
        require(
            !is_preparing
                || is_set(Timer::Join {
                    group: name.clone(),
                }),
            "the rebalance has no timeout",
        );
        require(
            self.unsynced.is_empty()
                || is_set(Timer::Sync {
                    group: name.clone(),
                }),
            "the wait for SyncGroup has no timeout",
        );
    }
}
