//! `late-expansion`: a request to expand an ISR reaches the controller late, and the joining broker restarts meanwhile.

use trialog_core::wire::{AlterPartitionRequest, ApiKey, Message, Parts, Reader, RequestHeader};

use super::{Active, Done, Signal, Targeted};
use crate::faults::Fault;
use crate::machine::machine_of;
use crate::net::MachineId;
use crate::trace::{Injection, node_id};
use crate::world::World;

#[derive(Debug)]
struct LateExpansion;

pub(in crate::world::inject) fn arm(world: &mut World, fault: Active) {
    world.arm(fault, LateExpansion);
}

impl Targeted for LateExpansion {
    fn observe(
        &mut self,
        world: &mut World,
        fault: &mut Active,
        machine: MachineId,
        signal: &mut Signal<'_>,
    ) -> Option<Done> {
        let Signal::PeerRequest(_, request) = signal else {
            return None;
        };
        let [controller, joiner] = expansion(world, machine, request)?;
        world.emit_fault(machine, || Injection::LateIsrExpansion {
            peer: node_id(joiner),
            duration_ns: fault.duration,
        });
        world.clog(&[(machine, controller)], fault.duration);
        let restart = fault
            .draws
            .pick(&[Fault::CleanRestart, Fault::ProcessCrash]);
        world.inject_after(0, fault.step(restart, joiner));
        world.injector.count(fault.name());
        Some(Done)
    }
}

/// The machines of the active controller and of a joining broker, if `request` expands an ISR.
fn expansion(world: &World, leader: MachineId, request: &Parts) -> Option<[MachineId; 2]> {
    let mut reader = Reader::new(request.to_bytes().slice(size_of::<u32>()..));
    let header = RequestHeader::decode(&mut reader).ok();
    let header = header.filter(|header| header.api == ApiKey::AlterPartition)?;
    let request = AlterPartitionRequest::decode(&mut reader, header.version).ok()?;
    let node = world.machines[leader].node()?;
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
