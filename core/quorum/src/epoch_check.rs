//! Keeps a voter without a record of its votes from helping a deposed leader to commit.
//!
//! A vote is also a promise to fetch from no leader of an earlier epoch. Suppose that A leads epoch
//! 3, B elects C in epoch 4, and B then loses that vote. If B fetched from A, the two would commit
//! records that C lacks, and C's later epoch would win the next election.
//!
//! So B fetches only after every other voter has reported the leader's epoch as its own: a
//! candidate that had B's vote would report a later one. A voter may stay down, so the check also
//! ends when a deposed leader must have resigned for lack of fetches.
//!
//! In a dynamic quorum, B may have voted for a new voter that its own log does not list yet. That
//! voter has every record of A before its addition, so B may confirm those. B therefore repeats the
//! check before each fetch, with the voters of every set that it does not know to be superseded. A
//! node that none of those sets lists needs no check, so a new controller fetches at once.

use std::collections::BTreeMap;
use std::time::Duration;

use trialog_base::io::Cx;
use trialog_base::mutate;
use trialog_base::time::Instant;
use trialog_wire::ids::{LeaderEpoch, NodeId, Offset};

use super::membership::Membership;
use crate::instrumentation::Mutant;

/// A deposed leader resigns within this many fetch timeouts.
const RESIGNATION_TIMEOUTS: u32 = 2;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct EpochCheck {
    /// Since when this node has withheld its fetches.
    started_at: Option<Instant>,
    /// The last epoch that each node has reported to this process.
    reported: BTreeMap<NodeId, LeaderEpoch>,
    is_over: bool,
}

impl EpochCheck {
    pub fn is_over(&self) -> bool {
        self.is_over
    }

    pub fn on_report(&mut self, node: NodeId, epoch: LeaderEpoch) {
        self.reported.insert(node, epoch);
    }

    /// Whether this node may send its next Fetch to `leader`.
    pub fn permits_fetch(
        &mut self,
        cx: &mut Cx,
        fetch_timeout: Duration,
        membership: &Membership,
        high_watermark: Offset,
        (epoch, leader): (LeaderEpoch, NodeId),
    ) -> bool {
        let now = cx.now.mono;
        let waited = now.since(*self.started_at.get_or_insert(now));
        self.is_over = waited >= fetch_timeout * RESIGNATION_TIMEOUTS;
        let is_confirmed = !membership.may_campaign(high_watermark)
            || membership
                .other_voters_since(high_watermark)
                .all(|id| id == leader || self.reported.get(&id) == Some(&epoch));
        mutate!(cx.mutants, Mutant::ConfirmEpochWithListedVoters
            if is_confirmed && !self.is_over && membership.kraft_version() > 0
            => self.is_over = true);
        if is_confirmed {
            // The fetch keeps the leader in office.
            self.started_at = None;
        }
        is_confirmed || self.is_over
    }
}
