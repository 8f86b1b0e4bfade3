//! `late-expansion`: a request to expand an ISR reaches the controller late, and the joining broker restarts meanwhile.

use trialog_sim_base::faults::Fault;
use trialog_sim_base::net::MachineId;
use trialog_sim_env::Signal;
use trialog_sim_env::inject::inject_after;
use trialog_sim_env::inject::network::clog;
use trialog_sim_machine::{machine_of, node_id};
use trialog_sim_trace::Injection;
use trialog_wire::wire::{AlterPartitionRequest, ApiKey, Message, Parts, Reader, RequestHeader};

use super::{Active, Done, Targeted};
use crate::world::host::Env;

#[derive(Clone, Debug)]
struct LateExpansion;

pub fn arm(env: &mut Env, fault: Active) {
    super::arm(env, fault, LateExpansion);
}

impl Targeted for LateExpansion {
    fn observe(
        &mut self,
        env: &mut Env,
        fault: &mut Active,
        machine: MachineId,
        signal: &mut Signal<'_>,
    ) -> Option<Done> {
        let Signal::PeerRequest(_, request) = signal else {
            return None;
        };
        let (controller, joiners) = expansion(env, machine, request)?;
        // A restart of the controller would end the connection.
        let joiner = joiners.into_iter().find(|joiner| *joiner != controller)?;
        env.emit_fault(machine, || Injection::LateIsrExpansion {
            peer: node_id(joiner),
            duration_ns: fault.duration,
        });
        clog(env, &[(machine, controller)], fault.duration);
        let restart = fault
            .draws
            .pick(&[Fault::CleanRestart, Fault::ProcessCrash]);
        inject_after(env, 0, fault.step(restart, joiner));
        env.count(fault.name());
        Some(Done)
    }
}

/// The machines of the active controller and of the joining brokers, if `request` expands an ISR.
pub(super) fn expansion(
    env: &Env,
    leader: MachineId,
    request: &Parts,
) -> Option<(MachineId, Vec<MachineId>)> {
    let mut reader = Reader::new(request.to_bytes().slice(size_of::<u32>()..));
    let header = RequestHeader::decode(&mut reader).ok();
    let header = header.filter(|header| header.api == ApiKey::AlterPartition)?;
    let request = AlterPartitionRequest::decode(&mut reader, header.version).ok()?;
    let node = env.machines[leader].node()?;
    let controller = node.quorum().leader()?.0;
    let topic = request.topics.first()?;
    let proposal = topic.partitions.first()?;
    let known = node
        .image()
        .topics
        .partition(topic.topic_id, proposal.partition_index)?;
    let members = proposal
        .new_isr_with_epochs
        .iter()
        .map(|member| member.broker_id);
    let joiners = members.filter(|id| !known.isr.contains(id));
    let joiners = Vec::from_iter(joiners.filter_map(machine_of));
    (!joiners.is_empty()).then_some((machine_of(controller)?, joiners))
}
