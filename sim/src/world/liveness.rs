//! The liveness phases. They follow the random faults, while the clients' load continues and before any node is restarted.
//!
//! First the cluster must recover on its own. Then a tolerable set of nodes fails and stays that way until the others have taken over.
//! After the repair the cluster must recover again. Each phase has two [`Goal`]s with deadlines, and ends as soon as both are reached.

mod bounds;
mod goals;
mod outage;

use trialog_core::ids::{LeaderEpoch, Offset};
use trialog_core::wire::batch::Compression;

use super::clients::FIRST_PROBE;
use super::node::newest;
use super::transactions::Unstable;
use super::{Event, Stage, World};
use crate::check::{Invariant, Subject};
use crate::client::probe::{Probe, Targets};
use crate::client::{Client, MILLISECOND, SECOND};
use crate::faults::Fault;
use crate::machine::Machine;
use crate::net::MachineId;
use crate::plan::{PlannedFault, When};
use crate::trace::Phase;
use outage::removes_node;

/// How often the current goal is checked, in nanoseconds.
const CHECK_INTERVAL: u64 = 50 * MILLISECOND;
/// The load may exceed what throttled followers can fetch. After this long with a backlog the remaining phases are skipped. The followers
/// must then catch up when the load ends, still without a restart.
const BACKLOG_TIME_MAX: u64 = 20 * SECOND;

/// After this long behind a replication throttle in one phase, the throttles are removed: the load may exceed their rate.
const THROTTLED_TIME_MAX: u64 = 5 * SECOND;
/// Their removal may take this long. After that, a throttle no longer extends a deadline.
const THROTTLE_REMOVAL: u64 = 90 * SECOND;

/// The state that the cluster must reach.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Goal {
    /// There is an active controller, the nodes have its metadata, and leaders and ISRs match the set of working brokers.
    Converge,
    /// Every partition that has enough working replicas serves a write and a read, or an offset commit. Open transactions
    /// end, unless one of the partitions that they may depend on lacks replicas.
    Serve,
}

/// The current phase and goal.
#[derive(Debug)]
pub(super) struct Liveness {
    /// `None` during a recovery.
    outage: Option<Fault>,
    victims: Vec<MachineId>,
    goal: Goal,
    next_goal: Option<Goal>,
    /// When the goal's time began to count.
    since: u64,
    /// How long throttled followers have had a backlog in this phase.
    backlog_time: u64,
    /// How long a replication throttle may have delayed this phase.
    throttled_time: u64,
    /// The quorum epoch when the phase began.
    epoch: Option<LeaderEpoch>,
    /// The active controller's epoch, and the end of its log when it was first seen. The nodes must see that offset committed.
    metadata_end: Option<(LeaderEpoch, Offset)>,
    /// The nodes have done their part of [`Goal::Converge`], and the partitions remain.
    nodes_converged: bool,
    /// Partitions that have not reached the goal. It only shrinks, so an admin's later changes add no demand.
    pending: Targets,
    /// The partitions that had an open transaction when [`Goal::Serve`] began.
    unstable: Unstable,
}

impl World {
    pub(super) fn begin_liveness(&mut self) {
        for (id, broker) in (FIRST_PROBE..).zip(1..).take(self.brokers) {
            let producer = self.checker.add_producer(false, false, Compression::None);
            self.add_client(id, Client::Probe(Probe::new(broker, producer)));
        }
        self.phases.stage = Stage::Liveness;
        self.begin_phase(None);
    }

    fn begin_phase(&mut self, fault: Option<PlannedFault>) {
        let epoch = self
            .active_controller()
            .map(|(_, node)| node.quorum().epoch());
        let (outage, victims) = fault
            .map(|fault| (fault.kind, self.begin_outage(&fault)))
            .unzip();
        // A broker notices a full or stalled disk only when it writes.
        let (goal, next_goal) = match outage {
            Some(
                Fault::LastingDiskFull
                | Fault::LastingReserveGone
                | Fault::LastingDiskFreeze
                | Fault::LastingDiskHang,
            ) => (Goal::Serve, Goal::Converge),
            _ => (Goal::Converge, Goal::Serve),
        };
        self.begin_goal(Liveness {
            outage,
            victims: victims.unwrap_or_default(),
            goal,
            next_goal: Some(next_goal),
            since: self.now,
            backlog_time: 0,
            throttled_time: 0,
            epoch,
            metadata_end: None,
            nodes_converged: false,
            pending: Targets::new(),
            unstable: Unstable::new(),
        });
    }

    fn begin_goal(&mut self, mut state: Liveness) {
        self.emit_phase(|| Phase::Liveness {
            goal: format!("{:?}", state.goal),
            situation: state.situation(),
        });
        state.since = self.now;
        state.unstable.clear();
        if state.goal == Goal::Serve {
            state.pending = self.all_partitions();
            state.unstable = self.unstable_partitions();
            self.assign_probes(&state);
        }
        self.keep_checking(state);
    }

    fn keep_checking(&mut self, state: Liveness) {
        self.phases.liveness = Some(state);
        self.schedule(self.now + CHECK_INTERVAL, Event::CheckProgress);
    }

    pub(super) fn check_liveness(&mut self) {
        let Some(mut state) = self.phases.liveness.take() else {
            return;
        };
        // The last faults take their time: a machine is still off, paused or stopping.
        let is_held = |machine: &Machine| {
            !machine.runs() || machine.stopping || machine.paused_until > self.now
        };
        if state.outage.is_none()
            && (self.machines.iter().any(is_held) || self.awaits_voter_changes())
        {
            state.since = self.now;
            return self.keep_checking(state);
        }
        let unmet = self.unmet(&mut state);
        let hanging = self.open_transaction(&state.unstable);
        let hanging =
            hanging.filter(|_| unmet.is_none() && self.can_end_transactions(&state.victims));
        let extra_time = hanging.as_ref().map_or(0, |_| self.transaction_bound());
        let hanging =
            hanging.map(|transaction| (Subject::Node, format!("{transaction} has not ended")));
        let Some((subject, unmet)) = unmet.or(hanging) else {
            return self.goal_reached(state);
        };
        let needs_replication = state.goal == Goal::Serve || state.outage.is_none();
        let has_work = !state.pending.is_empty() || extra_time > 0;
        if needs_replication && has_work && self.waits_for_throttle(&mut state) {
            state.since += CHECK_INTERVAL;
        } else if needs_replication && has_work && self.has_throttled_backlog(&state) {
            // No timeout bounds the time to catch up, so it does not count.
            state.since += CHECK_INTERVAL;
            state.backlog_time += CHECK_INTERVAL;
        }
        if state.backlog_time >= BACKLOG_TIME_MAX {
            self.emit_phase(|| Phase::Undecided { unmet });
            state.pending.clear();
            self.assign_probes(&state);
            self.end_outage(&state);
            return self.end_liveness(false);
        }
        let bound = self.bound(&state) + extra_time;
        if self.now < state.since + bound {
            return self.keep_checking(state);
        }
        let (ms, situation) = (bound / MILLISECOND, state.situation());
        let message = format!("timed out after {ms} ms {situation}: {unmet}");
        self.checker
            .violate_of(subject, Invariant::Progress, message);
    }

    /// The time for a goal does not count while a throttle has no credit to spare for a lagging replica.
    fn waits_for_throttle(&mut self, state: &mut Liveness) -> bool {
        if !self.monitors.is_throttling(&self.machines, self.now) {
            return false;
        }
        state.throttled_time += CHECK_INTERVAL;
        if state.throttled_time == THROTTLED_TIME_MAX {
            let clients = self.clients.iter();
            let admins =
                clients.filter(|(_, client)| matches!(client, Client::ReplicationAdmin(_)));
            for admin in Vec::from_iter(admins.map(|(id, _)| id)) {
                self.clients[admin].wind_down(self.now);
                self.wake_client(admin, 0);
            }
        }
        state.throttled_time < THROTTLED_TIME_MAX + THROTTLE_REMOVAL
    }

    fn goal_reached(&mut self, mut state: Liveness) {
        self.assign_probes(&state);
        if let Some(goal) = state.next_goal.take() {
            state.goal = goal;
            return self.begin_goal(state);
        }
        self.end_outage(&state);
        if state.outage.is_some() {
            return self.begin_phase(None);
        }
        match self.phases.next_fault(|fault| fault.at == When::Failover) {
            Some(fault) if fault.kind == Fault::QuickReboot => {
                self.begin_outage(&fault);
                self.begin_phase(None);
            }
            Some(outage) => self.begin_phase(Some(outage)),
            None => self.end_liveness(true),
        }
    }

    /// Gives the pending partitions to the probes of all brokers that may serve.
    fn assign_probes(&mut self, state: &Liveness) {
        let timeout = self.write_bound(state);
        for (machine, client) in (0..self.brokers).zip(FIRST_PROBE..) {
            let targets = match state.is_absent(machine) {
                true => Targets::new(),
                false => state.pending.clone(),
            };
            let ((), acts) = self.with_client(client, |client, cx| {
                if let Client::Probe(probe) = client {
                    probe.assign(cx, targets, timeout);
                }
            });
            self.act(client, acts, false);
            self.wake_client(client, 0);
        }
    }

    /// The partitions of the clients' topics and of the offsets topic.
    fn all_partitions(&self) -> Targets {
        let mut all = Targets::new();
        for topic in newest(&self.machines)
            .into_iter()
            .flat_map(|image| image.topics.iter())
        {
            for index in topic.partitions.keys() {
                let dir = format!("{}-{index}", topic.name);
                if let Subject::Partition(tp, _) = self.checker.subject_of_dir(&dir, None) {
                    all.insert((topic.id, *index), Some(tp));
                } else if topic.name.as_str() == trialog_core::metadata::OFFSETS_TOPIC {
                    all.insert((topic.id, *index), None);
                }
            }
        }
        all
    }
}

impl Liveness {
    /// Is the machine out of the other nodes' reach?
    fn is_absent(&self, machine: MachineId) -> bool {
        self.victims.contains(&machine) && self.outage.is_some_and(removes_node)
    }

    fn situation(&self) -> String {
        let nodes: Vec<usize> = self.victims.iter().map(|machine| machine + 1).collect();
        match self.outage {
            Some(outage) => format!("with {} on nodes {nodes:?}", outage.name()),
            None => "without faults".to_owned(),
        }
    }
}
