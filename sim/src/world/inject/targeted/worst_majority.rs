//! `worst-majority`: only two nodes get the next metadata change. One loses power before its sync, and the other is isolated.

use super::{Active, Done, Signal, Targeted};
use crate::client::SECOND;
use crate::faults::Fault;
use crate::machine::Target;
use crate::net::MachineId;
use crate::trace::{Injection, node_id};
use crate::world::World;

#[derive(Debug)]
struct WorstMajority;

pub(in crate::world::inject) fn arm(world: &mut World, fault: Active) {
    world.arm(fault, WorstMajority);
}

impl Targeted for WorstMajority {
    fn observe(
        &mut self,
        world: &mut World,
        fault: &mut Active,
        machine: MachineId,
        signal: &mut Signal<'_>,
    ) -> Option<Done> {
        let Signal::ForwardedRequest = signal else {
            return None;
        };
        let others = (0..world.machines.len()).filter(|other| *other != machine);
        let follower = fault.draws.choose(others.clone())?;
        let (unsynced, isolated) = fault
            .draws
            .pick(&[(machine, follower), (follower, machine)]);
        world.emit_fault(unsynced, || Injection::MinimalMajority {
            peer: node_id(isolated),
        });
        for behind in others.filter(|other| *other != follower) {
            for ahead in [machine, follower] {
                world.clog(&[(ahead, behind), (behind, ahead)], SECOND);
            }
        }
        let host = &mut world.machines[unsynced];
        host.slow_until = host.slow_until.max(world.now + SECOND);
        host.held = Some(Target {
            what: "sync".to_owned(),
            root: Some(0),
        });
        let delay = fault.draws.millis(100, 1000);
        world.inject_after(delay, fault.step(Fault::PowerCut, unsynced));
        world.inject_after(delay, fault.step(Fault::Isolation, isolated));
        world.injector.count(fault.name());
        Some(Done)
    }
}
