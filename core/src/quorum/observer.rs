//! A broker without the controller role follows the metadata log as an observer: it neither votes nor stands. KIP-595.
//!
//! A new leader announces itself to the voters only. So an observer that has no leader, or whose leader does not answer, sends a Fetch to the
//! other voters, whose responses name the leader.

use std::collections::BTreeSet;
use std::time::Duration;

use super::{Asked, MetadataLog, Quorum, Role};
use crate::ids::{LeaderEpoch, NodeId};
use crate::io::Cx;
use crate::mark::Mark;
use crate::mutant::Mutant;
use crate::time::Instant;
use crate::wire::FetchResponse;

/// The pause between two rounds of asking.
const AGAIN: Duration = Duration::from_millis(100);

/// An observer's search for the leader.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Search {
    /// The next round starts no sooner.
    pub(super) next_at: Instant,
    /// Voters whose response is outstanding.
    asked: BTreeSet<NodeId>,
    /// The voters that were logged as unresponsive.
    reported: BTreeSet<NodeId>,
}

impl Quorum {
    /// Does this node follow the log without a vote?
    pub(super) fn is_observer(&self) -> bool {
        let voters = &self.config.static_voters;
        !voters.is_empty() && !voters.contains_key(&self.config.node_id)
    }

    /// Asks the voters who leads, if a round is due. The observer keeps fetching from its old leader meanwhile.
    pub(super) fn seek_leader<L: MetadataLog>(&mut self, cx: &mut Cx, store: &L) {
        let is_due = self.search.next_at <= cx.now.mono;
        if is_due {
            self.search.next_at = cx.now.mono + AGAIN;
        }
        if let Role::Unattached { stands_at } = &mut self.role {
            *stands_at = self.search.next_at;
        }
        if !is_due || (self.leader().is_some() && cx.mutants.has(Mutant::ObserveDeadLeader)) {
            return;
        }
        for voter in self.others() {
            if Some(voter) != self.leader() && self.search.asked.insert(voter) {
                let request = self.fetch_request(store, 0, 0);
                self.tell(cx, voter, request, Asked::Leader);
            }
        }
    }

    /// A voter has responded to the search, or has failed to.
    pub(super) fn on_leader_named<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &mut L,
        voter: NodeId,
        answer: Option<FetchResponse>,
    ) {
        self.search.asked.remove(&voter);
        let topic = answer.as_ref().and_then(|answer| answer.responses.first());
        if let Some(told) = topic.and_then(|topic| topic.partitions.first()) {
            let current = &told.current_leader;
            let (epoch, leader) = (LeaderEpoch(current.leader_epoch), NodeId(current.leader_id));
            if leader != NodeId::NONE && self.hears(cx, store, epoch, leader) {
                cx.out.mark(Mark::ObserverFoundLeader);
            }
            return;
        }
        if answer.is_none() && self.leader().is_none() && self.search.reported.insert(voter) {
            let (host, port) = self.address(voter).unwrap_or_default();
            let message = format!(
                "Controller {voter} at {host}:{port} does not respond. The broker retries until it finds the active controller."
            );
            super::note(cx, message);
        }
    }
}
