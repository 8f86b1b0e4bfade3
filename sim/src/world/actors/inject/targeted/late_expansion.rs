//! `late-expansion`: a request to expand an ISR reaches the controller late, and the joining broker restarts meanwhile.

use trialog_core::wire::{AlterPartitionRequest, ApiKey, Message, Parts, Reader, RequestHeader};

use super::{Active, Done, Targeted};
use crate::faults::Fault;
use crate::machine::{machine_of, node_id};
use crate::net::MachineId;
use crate::trace::Injection;
use crate::world::actors::inject::inject_after;
use crate::world::actors::inject::network::clog;
use crate::world::env::{Env, Signal};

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
        let [controller, joiner] = expansion(env, machine, request)?;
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

/// The machines of the active controller and of a joining broker, if `request` expands an ISR.
fn expansion(env: &Env, leader: MachineId, request: &Parts) -> Option<[MachineId; 2]> {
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
    let mut members = proposal
        .new_isr_with_epochs
        .iter()
        .map(|member| member.broker_id);
    let joiner = members.find(|id| !known.isr.contains(id) && *id != controller)?;
    Some([machine_of(controller)?, machine_of(joiner)?])
}
