//! The choice of the next action and its target, and the actions of a single step.

use trialog_sim_base::clock::{MILLISECOND, SECOND};
use trialog_sim_base::faults::Fault;
use trialog_sim_base::net::{MachineId, Outcome};
use trialog_sim_base::text::Nanos;
use trialog_sim_env::inject::inject;
use trialog_sim_env::inject::network::mark_unreachable;
use trialog_sim_env::plan::{NodeTarget, PlannedFault, When};
use trialog_sim_machine::node_id;
use trialog_sim_model::traffic::Call;
use trialog_sim_trace::Injection;
use trialog_wire::wire::ApiKey;

use crate::world::World;

/// No ordinary fault lasts longer. It exceeds the session of a broker.
pub const FAULT_MAX: u64 = 3 * SECOND;

/// It gets the node to act on, and gives up with `None` if the cluster is in the wrong state.
pub type Action = fn(&mut World, MachineId) -> Option<()>;

/// See [`trialog_sim_harness::enabled_actions`].
pub const TABLE: &[(Action, usize, u64)] = &[
    (|world, _| world.retry(), 2, 1),
    (|world, _| world.recover(), 2, 1),
    (World::elect_follower, 4, 1),
    (World::move_replicas, 3, 2),
    (|world, _| world.reassign(None), 1, 2),
    (World::change_min_isr, 2, 3),
    (World::delete_committed, 3, 2),
    (|world, node| world.fault(Fault::PowerCut, node), 2, 2),
    (|world, node| world.fault(Fault::ProcessCrash, node), 2, 2),
    (|world, node| world.fault(Fault::CleanRestart, node), 2, 2),
    (|world, node| world.fault(Fault::Isolation, node), 3, 2),
    (|world, node| world.fault(Fault::LinkClog, node), 4, 2),
    (|world, node| world.fault(Fault::Pause, node), 2, 3),
    (|world, node| world.fault(Fault::SlowDisk, node), 2, 2),
    (|world, node| world.fault(Fault::SlowWork, node), 2, 3),
    (|world, node| world.fault(Fault::DiskFull, node), 1, 4),
    (World::delay_next_request, 4, 2),
    (World::lag_metadata, 2, 2),
    (World::delay_last_fetch, 1, 2),
    (World::elect_twice, 2, 2),
    (World::disturb_expansion, 4, 2),
    (World::delete_past_old_leader, 1, 2),
    (World::lower_min_isr, 1, 3),
    (World::cancel_late, 1, 3),
    (World::damage_broker, 2, 2),
    (
        |world, node| world.fault(Fault::FirewallRejects, node),
        1,
        3,
    ),
    (World::suspect_live_leader, 2, 2),
    (World::restart_alone, 1, 4),
    (World::leave_stray, 3, 2),
    (World::elect_lagging_follower, 2, 1),
    (World::add_throttled_replica, 2, 3),
    (World::elect_during_read, 2, 2),
    (World::restart_before_witnesses, 2, 3),
    (World::restart_all_unclean, 1, 3),
    (World::remove_segment, 2, 2),
    (World::remove_log, 1, 3),
    (World::roll_back_witness, 1, 3),
    (World::delay_witnesses, 1, 3),
    (World::fill_replica_disk, 1, 3),
    (World::elect_during_request, 2, 2),
    (World::skip_states, 2, 2),
    (World::skip_state_before_election, 3, 2),
];

impl World {
    /// Takes some steps, often up to a change of a role, writes, and then takes one of `actions`.
    pub fn act(&mut self, actions: &[Action]) {
        let action = self.draws.pick(actions);
        self.partition = self.draws.index(self.setup.partitions as usize) as i32;
        let before = self.env.host.last_change;
        match self.draws.below(4) {
            0 => self.run_until(FAULT_MAX / 2, |world| world.env.host.last_change != before),
            1 => None,
            _ => self.run_until(FAULT_MAX, |world| world.leader().is_some()),
        };
        for _ in 0..self.draws.below(3) {
            self.produce();
            self.take_steps();
        }
        let any = self.draws.index(self.env.machines.len());
        let node = match self.draws.below(4) {
            0 => self.env.host.last_change.1,
            1 => self.leader().unwrap_or(any),
            _ => any,
        };
        if !self.is_violated() {
            action(self, node);
        }
    }

    pub fn take_steps(&mut self) {
        let last_step = self.env.queue.popped() + self.draws.pick(&[1, 3, 8, 20, 50]);
        self.run_until(SECOND, |world| world.env.queue.popped() >= last_step);
    }

    pub fn inject(&mut self, kind: Fault, node: MachineId, duration: u64) {
        if self.lasting.dead.contains(&node) {
            return;
        }
        let nodes = self.env.machines.len();
        let peer = (node + 1 + self.draws.index(nodes - 1)) % nodes;
        let fault = PlannedFault {
            node: Some(NodeTarget::Id(node + 1)),
            peer: Some(NodeTarget::Id(peer + 1)),
            duration: Some(Nanos(duration)),
            ..PlannedFault::new(self.draws.word(), kind, When::At(0))
        };
        inject(&mut self.env, &fault);
    }

    /// Injects a fault of a random duration.
    pub fn fault(&mut self, kind: Fault, node: MachineId) -> Option<()> {
        let duration = self.draw_duration();
        self.inject(kind, node, duration);
        Some(())
    }

    /// Runs until a node sends such a request. Returns the sender too.
    pub fn await_request(&mut self, api: ApiKey) -> Option<(MachineId, Call)> {
        self.run_to(FAULT_MAX / 2, |world| {
            world
                .env
                .host
                .sent
                .iter()
                .find(|(_, call)| call.api == api)
                .cloned()
        })
    }

    /// Delays a request that is in flight.
    pub fn delay(&mut self, sender: MachineId, call: &Call, duration_ns: u64) -> Option<()> {
        let until = self.env.now + duration_ns;
        let receiver = self.env.net.delay_requests(call.conn, until)?;
        mark_unreachable(&mut self.env, [sender, receiver], until);
        self.env.emit_fault(sender, || Injection::LateRequest {
            api: call.api.name(),
            peer: node_id(receiver),
            duration_ns,
        });
        Some(())
    }

    /// The sender of a request gets a reset after `delay` instead of the response.
    pub fn lose_response(&mut self, sender: MachineId, call: &Call, delay: u64) {
        self.env.emit_fault(sender, || Injection::ConnectionReset {
            connection: call.conn.0,
            silent: false,
        });
        let mut out = Outcome::default();
        self.env
            .net
            .reset_opener(call.conn, self.env.now + delay, &mut out);
        self.env.deliver(out);
    }

    /// Delays the controllers' responses to a broker, except on the connection of `spared`.
    pub fn delay_metadata(&mut self, broker: MachineId, spared: &Call, duration: u64) {
        let (until, fault) = (self.env.now + duration, "late metadata");
        self.env.emit_fault(broker, || Injection::Begin { fault });
        for conn in self.env.net.controller_connections(broker) {
            if conn != spared.conn {
                self.env.net.delay_incoming(conn, until);
            }
        }
        mark_unreachable(&mut self.env, [broker], until);
    }

    fn draw_duration(&mut self) -> u64 {
        let max = FAULT_MAX / self.draws.pick(&[1, 1, 3, 10, 100]);
        self.draws.between(MILLISECOND, max)
    }

    /// A request arrives after its retry.
    fn delay_next_request(&mut self, _: MachineId) -> Option<()> {
        let api = self.draws.pick(&[
            ApiKey::Fetch,
            ApiKey::Fetch,
            ApiKey::AlterPartition,
            ApiKey::BrokerHeartbeat,
        ]);
        self.produce();
        let (sender, call) = self.await_request(api)?;
        let duration = self.draw_duration();
        self.delay(sender, &call, duration)?;
        self.lose_response(sender, &call, 0);
        Some(())
    }

    /// A broker keeps its session, or begins a new one, but receives no metadata.
    fn lag_metadata(&mut self, node: MachineId) -> Option<()> {
        let api = self
            .draws
            .pick(&[ApiKey::BrokerHeartbeat, ApiKey::BrokerRegistration]);
        if api == ApiKey::BrokerRegistration {
            self.inject(Fault::ProcessCrash, node, MILLISECOND);
        }
        let (broker, call) = self.await_request(api)?;
        let duration = self.draw_duration();
        self.delay_metadata(broker, &call, duration);
        Some(())
    }

    pub fn elect_follower(&mut self, _: MachineId) -> Option<()> {
        let follower = self.draws.choose(self.followers())?;
        self.elect(follower)
    }

    pub fn move_replicas(&mut self, first: MachineId) -> Option<()> {
        let (brokers, count) = (self.env.brokers, self.draws.pick(&[2, 3, 3]));
        self.reassign(Some(
            (first..first + count)
                .map(|broker| broker % brokers)
                .collect(),
        ))
    }

    fn change_min_isr(&mut self, _: MachineId) -> Option<()> {
        let min_isr = self.draws.pick(&[1, 2, 2, 3]);
        self.set_min_isr(min_isr)
    }

    fn delete_committed(&mut self, _: MachineId) -> Option<()> {
        let end = self.replica(self.leader()?)?.high_watermark().0;
        let kept = self.draws.pick(&[0, 0, 1, 4]);
        self.delete_records((end - kept).max(0))
    }
}
