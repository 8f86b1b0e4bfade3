//! Checks what real clients assume of a response because Kafka always does it, although the protocol
//! would allow otherwise. `responses::fetch` does the same for Fetch.
//!
//! The simulated clients tolerate more than real ones, so no history shows such a fault. Each rule
//! names a client that breaks without it. The rules hold for every response, whatever the faults,
//! ACLs and memory. Those about the list of results skip a request that repeats an entry, which no
//! real client sends.

mod groups;
mod metadata;
mod offsets;
mod produce;
mod results;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use trialog_base::io::{Effect, Input};
use trialog_coordinator::TraceEvent;
use trialog_group::Groups;
use trialog_metadata::Image;
use trialog_sim_base::net::{ConnRole, MachineId, conn_role};
use trialog_sim_base::{Invariant, Subject};
use trialog_sim_machine::node_id;
use trialog_sim_model::Model;
use trialog_sim_model::observation::{Check, Step};
use trialog_sim_model::traffic::{Packet, Reply, Traffic};
use trialog_wire::ids::Offset;
use trialog_wire::wire::{ApiKey, Request};

/// The error says what is wrong with a response.
type Checked = Result<(), String>;

/// What a rule knows besides the request and the response.
#[derive(Clone, Copy)]
struct Context<'a> {
    version: i16,
    /// The node's metadata, unless it has changed since the request arrived.
    image: Option<&'a Image>,
}

/// The checker of the clients' assumptions.
#[derive(Clone, Debug, Default)]
pub(crate) struct Assumptions {
    processes: BTreeMap<MachineId, Process>,
}

/// One incarnation of a node.
#[derive(Clone, Debug, Default)]
struct Process {
    /// The requests of clients, including probes.
    traffic: Traffic,
    image_offset: Option<Offset>,
    image_changed_at: u64,
}

macro_rules! ensure {
    ($condition:expr, $($message:tt)+) => {
        let holds: bool = $condition;
        if !holds {
            return Err(format!($($message)+));
        }
    };
}
use ensure;

impl Check for Assumptions {
    fn on_input(&mut self, step: &Step<'_>, input: &Input, _: &mut Model) {
        if let Input::Frame { conn, .. } | Input::Closed { conn, .. } = input
            && conn_role(*conn) == ConnRole::ServesClient
        {
            let process = self.processes.entry(step.machine).or_default();
            process.traffic.receive(input, step.now);
        }
    }

    fn on_step(
        &mut self,
        step: &Step<'_>,
        effects: &[Effect],
        _: &mut Vec<TraceEvent<Groups>>,
        model: &mut Model,
    ) {
        let Some(node) = step.machines[step.machine].node() else {
            return;
        };
        let image = node.image();
        let process = self.processes.entry(step.machine).or_default();
        if process.image_offset.replace(image.offset) != Some(image.offset) {
            process.image_changed_at = step.now;
        }
        for effect in effects {
            if let Effect::Send { conn, .. } = effect
                && !process.traffic.is_idle(*conn)
                && let Some(Packet::Response(reply)) = process.traffic.send(effect, step.now)
            {
                let cx = Context {
                    version: reply.call.version,
                    image: (process.image_changed_at < reply.call.at).then_some(image),
                };
                if let Err(fault) = check(&reply, cx) {
                    let (node, api) = (node_id(step.machine), reply.call.api.name());
                    let message =
                        format!("the {api} v{} response of node {node} {fault}", cx.version);
                    model.violate_of(Subject::Conn(*conn), Invariant::Protocol, message);
                }
            }
        }
    }

    fn on_process_end(&mut self, machine: MachineId, _: &mut Model) {
        self.processes.remove(&machine);
    }
}

fn check(reply: &Reply, cx: Context<'_>) -> Checked {
    match reply.call.api {
        ApiKey::Produce => apply(produce::produce, reply, cx),
        ApiKey::ListOffsets => apply(offsets::list_offsets, reply, cx),
        ApiKey::OffsetForLeaderEpoch => apply(offsets::offset_for_leader_epoch, reply, cx),
        ApiKey::OffsetFetch => apply(offsets::offset_fetch, reply, cx),
        ApiKey::OffsetCommit => apply(offsets::offset_commit, reply, cx),
        ApiKey::TxnOffsetCommit => apply(offsets::txn_offset_commit, reply, cx),
        ApiKey::Metadata => apply(metadata::metadata, reply, cx),
        ApiKey::FindCoordinator => apply(metadata::find_coordinator, reply, cx),
        ApiKey::JoinGroup => apply(groups::join_group, reply, cx),
        ApiKey::SyncGroup => apply(groups::sync_group, reply, cx),
        ApiKey::LeaveGroup => apply(groups::leave_group, reply, cx),
        ApiKey::ConsumerGroupHeartbeat => apply(groups::consumer_group_heartbeat, reply, cx),
        ApiKey::DescribeGroups => apply(groups::describe_groups, reply, cx),
        ApiKey::ConsumerGroupDescribe => apply(groups::consumer_group_describe, reply, cx),
        ApiKey::DeleteGroups => apply(groups::delete_groups, reply, cx),
        _ => Ok(()),
    }
}

fn apply<R: Request>(
    rules: fn(&R, &R::Response, Context<'_>) -> Checked,
    reply: &Reply,
    cx: Context<'_>,
) -> Checked {
    let Some(request) = reply.call.decode::<R>() else {
        return Ok(());
    };
    let response = reply.decode::<R>().ok_or("is malformed")?;
    rules(&request, &response, cx)
}
