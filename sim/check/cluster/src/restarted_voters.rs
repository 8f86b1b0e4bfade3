//! Checks that a restarted voter compares its metadata log with the others before it votes.
//!
//! A skipped comparison loses metadata only if that voter is damaged while another one lags. So this
//! checker needs no damage. Until the timeout, or until it fetches from a leader, the voter must have
//! exchanged a Vote request with as many *other* voters as make a majority, or with all of them.

use std::collections::{BTreeMap, BTreeSet};

use trialog_base::io::Effect;
use trialog_coordinator::TraceEvent;
use trialog_group::Groups;
use trialog_sim_base::clock::MILLISECOND;
use trialog_sim_base::net::MachineId;
use trialog_sim_base::text::plain;
use trialog_sim_base::{Invariant, Subject};
use trialog_sim_machine::{machine_of, node_id};
use trialog_sim_model::Model;
use trialog_sim_model::exemptions::Exemption;
use trialog_sim_model::observation::{Check, PeerRequest, Step};
use trialog_sim_model::traffic::body;
use trialog_wire::ids::NodeId;
use trialog_wire::wire::{ApiKey, FetchRequest, VoteRequest};

use crate::verification_timeout;

/// The checker of the first vote after a restart.
#[derive(Clone, Debug, Default)]
pub struct RestartedVoters {
    /// The controllers that have synced metadata. A new one has nothing to lose.
    with_metadata: BTreeSet<MachineId>,
    /// Those that have stopped since they last had a leader, with the voters that each has reached.
    waiting: BTreeMap<MachineId, BTreeSet<i32>>,
    /// The candidate whose Vote request the current step receives, unless the receiver has that vote.
    candidate: Option<NodeId>,
}

impl Check for RestartedVoters {
    fn on_peer_request(&mut self, request: &PeerRequest<'_>, _: &mut Model) {
        let (header, quorum) = (&request.header, request.node.quorum());
        if self.waiting.is_empty() {
            return;
        }
        if header.api == ApiKey::Fetch
            && quorum.is_leading()
            && let Some(fetch) = body::<FetchRequest>(&mut request.body.clone(), header.version)
            && let Some(follower) = machine_of(fetch.replica_state.replica_id)
        {
            self.waiting.remove(&follower);
        } else if header.api == ApiKey::Vote
            && let Some(vote) = body::<VoteRequest>(&mut request.body.clone(), header.version)
            && let Some(vote) = (vote.topics.first()).and_then(|topic| topic.partitions.first())
            && let Some(sender) = machine_of(vote.replica_id)
        {
            // The request has the sender's log end, and a granted pre-vote bounds the receiver's.
            for (voter, other) in [(request.machine, sender), (sender, request.machine)] {
                if let Some(reached) = self.waiting.get_mut(&voter) {
                    reached.insert(node_id(other));
                }
            }
            let candidate = NodeId(vote.replica_id);
            self.candidate = (quorum.status().vote != candidate).then_some(candidate);
        }
    }

    fn on_step(
        &mut self,
        step: &Step<'_>,
        _: &[Effect],
        _: &mut Vec<TraceEvent<Groups>>,
        model: &mut Model,
    ) {
        let (machine, requested) = (&step.machines[step.machine], self.candidate.take());
        let Some(node) = machine.node().filter(|_| machine.roles().controller) else {
            return;
        };
        let (id, status) = (node_id(step.machine), node.quorum().status());
        if status.high_watermark.0 > 0 && node.quorum().is_leading() {
            self.waiting.remove(&step.machine);
        }
        if !self.with_metadata.contains(&step.machine) {
            let log = node.quorum().log().and_then(|log| node.store().view(log));
            let has_metadata = log.is_some_and(|log| log.start < log.durable);
            (self.with_metadata).extend(has_metadata.then_some(step.machine));
        }
        let has_voted = status.state == "candidate" || Some(status.vote) == requested;
        let Some(reached) = self.waiting.get(&step.machine).filter(|_| has_voted) else {
            return;
        };
        let (voters, waited) = (
            model.voters.in_force(machine),
            step.now - machine.started_at,
        );
        let needed = (voters.len() / 2 + 1).min(voters.len().saturating_sub(1));
        // A fault may have taken all its metadata.
        if reached.len() < needed
            && waited < verification_timeout(node)
            && !machine.disk.was_faulty()
        {
            if model.clocks.has_leapt() {
                return model.exempt(Exemption::EarlyTimeouts);
            }
            let message = format!(
                "node {id} votes for node {} in epoch {}, {} ms after its restart. It had to compare its metadata log with those of {needed} other voters first, but has reached only {}",
                status.vote,
                status.epoch,
                waited / MILLISECOND,
                plain(&Vec::from_iter(reached))
            );
            model.violate_of(Subject::Quorum, Invariant::Election, message);
        }
    }

    fn on_process_end(&mut self, machine: MachineId, _: &mut Model) {
        if self.with_metadata.contains(&machine) {
            self.waiting.insert(machine, BTreeSet::new());
        }
    }
}
