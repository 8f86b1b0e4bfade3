//! The invariants of a voter or observer, as assertions.

use super::{Phase, Quorum, Role};

impl Quorum {
    /// Asserts the invariants of a node that has finished its startup.
    ///
    /// # Panics
    /// If one is broken, which is a bug of the node.
    pub fn check(&self) {
        if self.phase != Phase::Voting {
            return;
        }
        let (applied, committed, synced, end) = (
            self.applier.applied(),
            self.log.high_watermark(),
            self.log.synced(),
            self.log.end(),
        );
        // A single voter applies its entire log before it commits the first record of its epoch.
        assert!(
            (applied <= committed || self.is_alone()) && committed <= end && synced <= end,
            "the metadata log is applied to {applied}, committed to {committed}, synced to {synced} and ends at {end}"
        );
        self.state.check();
        assert!(
            self.voters_offset() < Some(end),
            "the voters in force are from offset {:?}, but the metadata log ends at {end}",
            self.voters_offset()
        );
        let (me, state) = (self.config.node_id, self.state.current());
        match &self.role {
            Role::Leader(leading) => {
                assert!(
                    state.leader == me,
                    "node {me} leads, but its quorum-state names the leader {}",
                    state.leader
                );
                for (replica, progress) in leading.replicas.iter() {
                    assert!(replica.id != me, "node {me} counts itself twice");
                    assert!(
                        progress.end <= end,
                        "replica {replica} counts as synced to {}, beyond the leader's end {end}",
                        progress.end
                    );
                }
            }
            Role::Follower(_) => assert!(state.leader != me, "node {me} follows itself"),
            Role::Candidate(_) => assert!(
                self.config.is_controller,
                "node {me} is a candidate but not a controller"
            ),
            Role::Unattached { .. } => {}
        }
    }
}
