//! Checks that a replica which may be incomplete leads only after a comparison with a witness.
//!
//! A skipped comparison loses records only if that very replica is damaged, and few settings promise
//! to survive that. So this checker needs no damage, and covers every minimum ISR. It follows from the
//! metadata which incarnations a leader has had in its ISR. The election of any other begins a
//! `Wait`, which collects the fetches that reach the elected broker. When that broker begins to
//! lead, the wait must have ended for a reason that `docs/recovery-reference.md` gives.

mod wait;

use std::collections::BTreeMap;

use trialog_base::io::{Effect, Input};
use trialog_coordinator::TraceEvent;
use trialog_core::node::Node;
use trialog_group::Groups;
use trialog_metadata::{Image, Partition};
use trialog_sim_base::Invariant;
use trialog_sim_base::net::{ConnRole, MachineId, conn_role};
use trialog_sim_machine::{Machine, machine_of, node_id};
use trialog_sim_model::exemptions::Exemption;
use trialog_sim_model::observation::{Check, Step};
use trialog_sim_model::traffic::Call;
use trialog_sim_model::{Log, Model};
use trialog_wire::ids::{NodeId, Offset, PartitionIndex, Uuid};
use trialog_wire::wire::{ElectLeadersRequest, FetchRequest};

use wait::Wait;

/// The `election_type` of an unclean election.
const UNCLEAN: i8 = 1;

/// The checker of restarted leaders.
#[derive(Clone, Debug, Default)]
pub struct Witnesses {
    /// The offset of the newest metadata.
    metadata_offset: Option<Offset>,
    /// The partitions in the newest metadata.
    partitions: BTreeMap<Log, Known>,
    /// The elected replicas that have not led yet.
    waits: BTreeMap<MachineId, BTreeMap<Log, Wait>>,
}

#[derive(Clone, Debug)]
struct Known {
    state: Partition,
    /// The last incarnation of each replica's broker that has led, or has been in a leader's ISR.
    complete: BTreeMap<i32, Uuid>,
}

impl Check for Witnesses {
    fn on_metadata(&mut self, image: &Image, _: &[Machine], model: &mut Model) {
        if self.metadata_offset >= Some(image.offset) {
            return;
        }
        self.metadata_offset = Some(image.offset);
        let exists = |log: &Log| image.topics.by_id(log.topic).is_some();
        self.partitions.retain(|log, _| exists(log));
        for (machine, waits) in &mut self.waits {
            waits.retain(|log, _| exists(log));
            for (log, wait) in waits {
                if let Some(state) = image.topics.partition(log.topic, log.index) {
                    let previous = &self.partitions[log].state;
                    wait.on_metadata(node_id(*machine), previous, state, image);
                }
            }
        }
        for (topic, index, state) in image.topics.partitions_after(None) {
            self.on_state(Log { topic, index }, state, image, model.now);
        }
    }

    fn on_input(&mut self, step: &Step<'_>, input: &Input, _: &mut Model) {
        if let Some(waits) = self.waits.get_mut(&step.machine)
            && !waits.is_empty()
            && let Input::Frame { conn, frame } = input
            && conn_role(*conn) != ConnRole::Outbound
            && let Some(node) = step.machines[step.machine].node()
            && let Some(call) = Call::parse(*conn, frame.clone(), step.now)
        {
            note_fetch(waits, node, &call);
            note_election(waits, node.image(), &call);
        }
    }

    fn on_step(
        &mut self,
        step: &Step<'_>,
        _: &[Effect],
        _: &mut Vec<TraceEvent<Groups>>,
        model: &mut Model,
    ) {
        let Some(node) = step.machines[step.machine].node() else {
            return;
        };
        // The checkers get a new image only after the step that has applied it, but the replica can
        // begin to lead in that step: for example, because its last witness has left the ELR.
        if self
            .waits
            .get(&step.machine)
            .is_some_and(|waits| !waits.is_empty())
        {
            self.on_metadata(node.image(), step.machines, model);
        }
        let Some(waits) = self.waits.get_mut(&step.machine) else {
            return;
        };
        waits.retain(|log, wait| {
            let Some(replica) = node.partitions().find(log.topic, PartitionIndex(log.index)) else {
                return true;
            };
            wait.on_step(step, node, replica);
            if !(replica.leads() && replica.is_open()) {
                return true;
            }
            let checked = wait.check(step, node, replica);
            if checked.is_err() && model.clocks.has_leapt() {
                model.exempt(Exemption::EarlyTimeouts);
            } else if let Err(problem) = checked {
                let (id, epoch) = (node_id(step.machine), replica.assignment().leader_epoch);
                let dir = format!("{}-{}", replica.topic, replica.index);
                let message = format!(
                    "{dir}: broker {id} begins to lead in epoch {epoch}, although its log may lack committed records: it has not been in sync since its start. {problem}"
                );
                let subject = model.topics.subject_of_dir(&dir, None);
                model.violate_of(subject, Invariant::Election, message);
            }
            if let Some(known) = self.partitions.get_mut(log) {
                (known.complete).insert(node_id(step.machine), wait.incarnation);
            }
            false
        });
    }

    fn on_process_end(&mut self, machine: MachineId, _: &mut Model) {
        self.waits.remove(&machine);
    }
}

impl Witnesses {
    fn on_state(&mut self, log: Log, state: &Partition, image: &Image, now: u64) {
        let known = self.partitions.get(&log);
        if known.is_some_and(|known| known.state == *state) {
            return;
        }
        let known = self.partitions.remove(&log);
        let (previous, complete) = known.map(|known| (known.state, known.complete)).unzip();
        let mut complete = complete.unwrap_or_default();
        complete.retain(|id, _| state.replicas.contains(id));
        for id in &state.replicas {
            let (Some(broker), Some(machine)) = (image.brokers.get(id), machine_of(*id)) else {
                continue;
            };
            let (waits, incarnation) = (
                self.waits.entry(machine).or_default(),
                broker.incarnation_id,
            );
            if !broker.fenced && may_have_joined(*id, previous.as_ref(), state) {
                complete.insert(*id, incarnation);
                waits.remove(&log);
            } else if let Some(previous) = &previous
                && state.leader == NodeId(*id)
                && previous.leader != state.leader
                && complete.get(id) != Some(&incarnation)
            {
                let earlier = waits.remove(&log);
                let earlier = earlier.filter(|wait| wait.incarnation == incarnation);
                let wait = earlier.unwrap_or_else(|| Wait::new(incarnation, now));
                waits.insert(log, wait.elected(previous, state, image));
            }
        }
        let state = state.clone();
        self.partitions.insert(log, Known { state, complete });
    }
}

/// Whether a leader has the replica `id` in its ISR, or may have had it since the `previous` state.
/// A new partition has no record to lose.
fn may_have_joined(id: i32, previous: Option<&Partition>, state: &Partition) -> bool {
    let Some(previous) = previous else {
        return true;
    };
    let has_leader = state.leader != NodeId::NONE;
    let is_same_epoch = state.leader_epoch == previous.leader_epoch;
    // One image can hold several changes.
    let has_hidden_states = state.partition_epoch > previous.partition_epoch + 1;
    if state.leader != NodeId(id) {
        return (has_leader && state.isr.contains(&id))
            || (has_hidden_states && (has_leader || !is_same_epoch));
    }
    // The ISR change that completes a reassignment can remove the leader that has requested it. An
    // election from the ELR leaves its winner alone in the ISR.
    let completes_move = previous.leader != NodeId::NONE
        && !state.replicas.contains(&previous.leader.0)
        && (state.isr.len() > 1 || !previous.elr.contains(&id));
    completes_move || (has_hidden_states && !is_same_epoch)
}

fn note_fetch(waits: &mut BTreeMap<Log, Wait>, node: &Node, call: &Call) {
    let Some(request) = call.decode::<FetchRequest>() else {
        return;
    };
    for topic in &request.topics {
        for position in &topic.partitions {
            let (topic, index) = (topic.topic_id, position.partition);
            if let Some(wait) = waits.get_mut(&Log { topic, index }) {
                let replica = node.partitions().find(topic, PartitionIndex(index));
                let committed = replica.map_or(0, |replica| replica.high_watermark().0);
                wait.on_fetch(&request.replica_state, position, committed, call.at);
            }
        }
    }
}

fn note_election(waits: &mut BTreeMap<Log, Wait>, image: &Image, call: &Call) -> Option<()> {
    let request = call.decode::<ElectLeadersRequest>()?;
    (request.election_type == UNCLEAN).then_some(())?;
    for named in request.topic_partitions? {
        let topic = image.topics.id(&named.topic);
        for (log, wait) in waits.iter_mut() {
            wait.is_ended_by_operator |=
                Some(log.topic) == topic && named.partitions.contains(&log.index);
        }
    }
    Some(())
}
