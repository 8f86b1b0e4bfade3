//! The invariants of a consumer group: its epochs are ordered, and its indexes match its members.

use trialog_wire::Str;

use super::ConsumerGroup;

impl ConsumerGroup {
    /// Panics if an invariant is violated.
    pub(crate) fn check(&self, name: &Str) {
        let require = |holds: bool, what: &str| {
            let (epoch, members) = (self.roster().epoch, self.members.len());
            assert!(
                holds,
                "group {name}, with {members} members in epoch {epoch}: {what}"
            );
        };
        self.roster().check(self.targets.keys(), require);
        // A classic leader may have given one partition to several members before an upgrade; the index names one of them.
        let indexed = self.members.iter().flat_map(|(id, member)| {
            let owned = member.current.owned();
            owned.filter(move |partition| self.owners.get(partition) == Some(id))
        });
        require(
            indexed.count() == self.owners.len(),
            "a released partition still has an owner",
        );
    }
}
