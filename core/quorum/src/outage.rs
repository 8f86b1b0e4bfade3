//! Reports that the quorum has been without a leader for longer than an election takes, and why.

use std::time::Duration;

use trialog_base::event::{ClusterEvent, Event};
use trialog_base::io::Cx;
use trialog_base::time::Instant;
use trialog_log::LogStore;
use trialog_wire::ids::{NodeId, Offset};

use super::membership::Membership;
use super::{Phase, Quorum, QuorumConfig, Role};

const FIRST_REPORT: Duration = Duration::from_secs(5);
const REPORT_INTERVAL: Duration = Duration::from_secs(30);

/// The start of the current outage, and the time of its next report.
#[derive(Clone, Debug, Default)]
pub struct Outage(Option<(Instant, Instant)>);

impl Outage {
    /// Reports an outage while the quorum has no responsive leader.
    pub fn observe(&mut self, cx: &mut Cx, quorum: &Quorum, store: &LogStore) {
        // A node that cannot write does not fetch, so it cannot know whether the quorum has a leader.
        if store.is_metadata_dir_stalled() {
            return;
        }
        let now = cx.now.mono;
        // A voter that loses a pre-vote follows its old leader again, so knowing a leader is not enough.
        let has_leader = match &quorum.role {
            Role::Leader(_) => true,
            Role::Follower(following) => {
                following.has_responded
                    && now.since(following.last_contact_at) < quorum.config.fetch_timeout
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
            let cause = quorum.outage_cause();
            cx.out
                .event(Event::Cluster(ClusterEvent::QuorumUnavailable {
                    seconds,
                    cause,
                }));
        }
    }

    /// When the next report is due, or the leader will have been silent for too long.
    #[must_use]
    pub fn next_check(&self, quorum: &Quorum, store: &LogStore) -> Option<Instant> {
        match (self.0, &quorum.role) {
            _ if quorum.phase != Phase::Voting || store.is_metadata_dir_stalled() => None,
            (Some((_, report_at)), _) => Some(report_at),
            (None, Role::Follower(following)) => {
                Some(following.last_contact_at + quorum.config.fetch_timeout)
            }
            (None, Role::Leader(_) | Role::Unattached { .. } | Role::Candidate(_)) => None,
        }
    }
}

impl Quorum {
    /// The visible cause of an outage and the advice for the operator, in complete sentences.
    fn outage_cause(&self) -> String {
        let mut sentences = Vec::from_iter(describe_moved_address(&self.config, &self.membership));
        let mut missing = 0;
        for voter in self.membership.other_voters() {
            let problem = self.describe_missing_voter(voter.id);
            missing += usize::from(problem.is_some());
            sentences.extend(problem);
        }
        let (all, needed) = (self.voters().len(), self.voters().majority());
        if self.is_majority_blank() && self.reports.has_records() {
            sentences.push("A majority of the voters has no metadata, so they elect no leader. If they have lost their disks, stop all nodes and run `trialog recover` on the one with the longest metadata log. To add controllers to a cluster, use `trialog cluster upgrade-quorum` and `trialog cluster add-controller`.".to_owned());
        } else if self.log.end() == Offset(0) {
            sentences.push("This node has no metadata yet. If it has a new disk, it cannot vote until it has caught up with an active controller. Start the other voters. If they cannot return, stop all nodes and run `trialog recover` on the one with the longest metadata log.".to_owned());
        } else if all > 0 && all - missing < needed {
            sentences.push(format!(
                "An election needs {needed} of the {all} voters, with their disks and at these addresses. If they cannot return, stop all nodes and run `trialog recover` on the one with the longest metadata log; this node's ends at offset {}.",
                self.log.end()
            ));
        } else if self.is_surveying() && self.is_voter() {
            let voters = Vec::from_iter(
                self.reports
                    .unreported(&self.membership)
                    .iter()
                    .map(NodeId::to_string),
            );
            sentences.push(format!(
                "This node was restored or has lost quorum-state, and votes again only when all other voters run; it waits for {}. If a voter cannot return, stop all nodes and run `trialog recover` on the one with the longest metadata log.",
                voters.join(", ")
            ));
        } else if self.is_voter() && !self.reports.awaited(&self.membership).is_empty() {
            sentences.push("This node has restarted, and waits up to trialog.leader.verification.timeout.ms to compare its metadata log with those of the other voters.".to_owned());
        } else {
            sentences.push(
                "Check that a majority of the controllers is running, and read their logs: a restored voter waits for all others."
                    .to_owned(),
            );
        }
        sentences.join(" ")
    }

    /// Why another voter cannot take part in an election, if this node knows a reason.
    fn describe_missing_voter(&self, voter: NodeId) -> Option<String> {
        let has_lost_log = self.log.end() > Offset(0) && self.reports.has_empty_log(voter);
        let problem = self.contacts.problem(voter, has_lost_log)?;
        let (host, port) = self.address(voter).unwrap_or_default();
        Some(format!("Voter {voter} at {host}:{port} {problem}."))
    }
}

/// Reports if the other voters have an outdated address for this one.
fn describe_moved_address(config: &QuorumConfig, membership: &Membership) -> Option<String> {
    let is_recorded = membership.kraft_version() > 0 && config.static_voters.is_empty();
    let voter = membership.voters().get(config.node_id);
    let voter = voter.filter(|_| is_recorded && membership.is_voter())?;
    let recorded = voter.endpoints.get(&config.listener)?;
    let local = membership.local_endpoints(config);
    let current = local.get(&config.listener)?;
    (recorded != current).then(|| {
            format!(
                "This node's address has changed from {}:{} to {}:{}, and only an active controller can record that in the voter set.",
                recorded.0, recorded.1, current.0, current.1
            )
        })
}
