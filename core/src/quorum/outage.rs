//! Reports that the quorum has been without a leader for longer than an election takes.

use std::time::Duration;

use super::{Phase, Quorum, Role};
use crate::event::{ClusterEvent, Event};
use crate::io::Cx;
use crate::time::Instant;

const FIRST_REPORT: Duration = Duration::from_secs(5);
const REPORT_INTERVAL: Duration = Duration::from_secs(30);

/// The start of the current outage, and the time of its next report. It needs no timer, because the search for a leader keeps the node
/// stepping.
#[derive(Clone, Debug, Default)]
pub(crate) struct Outage(Option<(Instant, Instant)>);

impl Outage {
    pub fn observe(&mut self, cx: &mut Cx, quorum: &Quorum) {
        let now = cx.now.mono;
        // A voter that loses a pre-vote follows its old leader again, so knowing a leader is not enough.
        let has_leader = match &quorum.role {
            Role::Leader(_) => true,
            Role::Follower(following) => {
                following.answers && now.since(following.heard_at) < quorum.config.fetch_timeout
            }
            Role::Unattached { .. } | Role::Candidate(_) => false,
        };
        if has_leader || quorum.phase != Phase::Voting {
            self.0 = None;
            return;
        }
        let (since, report_at) = self.0.get_or_insert((now, now + FIRST_REPORT));
        if *report_at <= now {
            *report_at = now + REPORT_INTERVAL;
            let seconds = now.since(*since).as_secs();
            cx.out
                .event(Event::Cluster(ClusterEvent::QuorumUnavailable { seconds }));
        }
    }
}
