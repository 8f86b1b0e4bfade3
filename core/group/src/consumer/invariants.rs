//! The invariants of a consumer group: its epochs are ordered, and its indexes match its members.

use trialog_wire::Str;

use super::ConsumerGroup;

impl ConsumerGroup {
    /// Panics if an invariant is violated.
    pub(crate) fn check(&self, name: &Str) {
        let require = |holds: bool, what: &str| assert!(holds, "group {name}: {what}: {self:?}");
        require(
            self.assignment_epoch <= self.epoch,
            "the assignment is ahead of the group",
        );
        require(
            self.targets.keys().all(|id| self.members.contains_key(id)),
            "a former member has a target assignment",
        );
        let (mut owned, mut static_members) = (0, 0);
        for (id, member) in &self.members {
            let current = &member.current;
            require(
                current.epoch <= self.assignment_epoch,
                "a member is ahead of the assignment",
            );
            require(
                !current
                    .revoking
                    .keys()
                    .any(|partition| current.assigned.contains_key(partition)),
                "a partition is both assigned and being revoked",
            );
            // A classic leader may have given one partition to several members before an upgrade; the index names one of them.
            owned += current
                .owned()
                .filter(|partition| self.owners.get(partition) == Some(id))
                .count();
            if let Some(instance) = &member.subscription.instance {
                static_members += 1;
                require(
                    self.static_members.get(instance) == Some(id),
                    "an instance id maps to the wrong member",
                );
            }
        }
        require(
            owned == self.owners.len(),
            "a released partition still has an owner",
        );
        require(
            static_members == self.static_members.len(),
            "an instance id has no member",
        );
    }
}
