//! The liveness phases. They follow the random faults, while the clients' load continues and before any node is restarted.
//!
//! First the cluster must recover on its own. Then a tolerable set of nodes fails and stays that way until the others have taken over.
//! After the repair the cluster must recover again. A phase ends when its [`Goal`]s are reached.
//!
//! The load may exceed what followers can fetch. The producers then pause until the phase ends, and
//! a goal is not overdue while the backlog falls.
//!
//! In each phase, the controller, leaders and ISRs must converge, and every partition must serve a
//! write and a read, or an offset commit. Then every working broker must return a producer id, and
//! validate a new topic with a replica on each broker, including a stopped one. Each goal may take
//! the timeouts that can expire on its way; a violation lists them. A late goal is only a
//! suspicion, until it is so late that it counts as a stall.

mod goals;
mod outage;
mod timeouts;

use std::collections::VecDeque;

use trialog_sim_base::clock::{MILLISECOND, SECOND};
use trialog_sim_base::faults::Fault;
use trialog_sim_base::net::MachineId;
use trialog_sim_base::text::plain;
use trialog_sim_base::{Grade, Invariant, Subject};
use trialog_sim_client::admin::Admin;
use trialog_sim_client::admin::replication::Replication;
use trialog_sim_client::probe::{Probe, Targets};
use trialog_sim_env::{Actor, Stage, newest};
use trialog_sim_machine::Machine;
use trialog_sim_trace::Phase;
use trialog_wire::ids::{LeaderEpoch, Offset};
use trialog_wire::wire::batch::Compression;

use super::ending::Ending;
use super::inject::end_timed_faults;
use super::operator::Operator;
use super::transactions::{Unstable, can_end_transactions, open_transaction, unstable_partitions};
use crate::plan::{Plan, PlannedFault, When};
use crate::world::host::{Env, FIRST_PROBE, Simulation, clients};
use goals::{unmet, update_replication_factor};
use outage::{begin_outage, end_outage, removes_node};
use timeouts::{Timeouts, probe_timeout};

/// How often the current goal is checked, in nanoseconds.
const CHECK_INTERVAL: u64 = 50 * MILLISECOND;

/// A goal that is overdue by this much is a stall that does not end.
const STALL_TIMEOUT: u64 = 120 * SECOND;

/// After this long behind a replication throttle in one phase, the throttles are removed: the load may exceed their rate.
const THROTTLED_TIME_MAX: u64 = 5 * SECOND;
/// Their removal may take this long. After that, a throttle no longer extends a deadline.
const THROTTLE_REMOVAL: u64 = 90 * SECOND;

/// A machine that is off, paused or stopping for so long never returns. A plan's pause is at most 10 minutes.
const HELD_TIME_MAX: u64 = 15 * 60 * SECOND;

/// The state that the cluster must reach.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Goal {
    /// There is an active controller, the nodes have its metadata, and leaders and ISRs match the set of working brokers.
    Converge,
    /// Every partition that has enough working replicas serves a write and a read, or an offset commit. Open transactions
    /// end, unless one of the partitions that they may depend on lacks replicas.
    Serve,
    /// Every working broker serves the requests for which it needs the controller.
    Administer,
}

/// Ends the first phase, and runs the liveness phases.
#[derive(Clone, Debug, Default)]
pub struct Liveness {
    /// The lasting faults that are still to come, in order.
    failovers: VecDeque<PlannedFault>,
    current: Option<PhaseState>,
}

/// The current phase and goal.
#[derive(Clone, Debug)]
pub struct PhaseState {
    /// `None` during a recovery.
    outage: Option<Fault>,
    victims: Vec<MachineId>,
    goal: Goal,
    next_goals: VecDeque<Goal>,
    /// When the goal's time began to count.
    since: u64,
    /// How long this phase has waited for machines to run.
    held_time: u64,
    /// When the producers paused in this phase.
    paused_at: Option<u64>,
    /// How long a replication throttle may have delayed this phase.
    throttled_time: u64,
    /// The part of that time which extends the deadline of this goal.
    goal_throttled_time: u64,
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

impl Actor<Simulation> for Liveness {
    fn start(&mut self, env: &mut Env, plan: &Plan) {
        let faults = plan.faults.iter().copied();
        self.failovers = faults.filter(|fault| fault.at == When::Failover).collect();
        env.set_timer::<Self>(plan.duration.0);
    }

    fn on_timer(&mut self, env: &mut Env) {
        match env.stage {
            Stage::Safety => self.begin_liveness(env),
            _ => self.check_liveness(env),
        }
    }
}

impl Liveness {
    /// The first phase ends. Only a node whose disk has failed is restarted: a restart would clear whatever is stuck in memory.
    fn begin_liveness(&mut self, env: &mut Env) {
        env.emit_phase(|| Phase::Heal);
        end_timed_faults(env);
        for (id, broker) in (FIRST_PROBE..).zip(1..).take(env.brokers) {
            let producer = env
                .host
                .checker
                .producers
                .add(false, false, Compression::None);
            clients::add(env, id, Box::new(Probe::new(broker, producer)));
        }
        env.stage = Stage::Liveness;
        self.begin_phase(env, None);
    }

    fn begin_phase(&mut self, env: &mut Env, fault: Option<PlannedFault>) {
        env.host.lags.reset();
        let epoch = env
            .active_controller()
            .map(|(_, node)| node.quorum().epoch());
        let (outage, victims) = fault
            .map(|fault| (fault.kind, begin_outage(env, &fault)))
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
        self.begin_goal(
            env,
            PhaseState {
                outage,
                victims: victims.unwrap_or_default(),
                goal,
                next_goals: VecDeque::from([next_goal, Goal::Administer]),
                since: env.now,
                held_time: 0,
                paused_at: None,
                goal_throttled_time: 0,
                throttled_time: 0,
                epoch,
                metadata_end: None,
                nodes_converged: false,
                pending: Targets::new(),
                unstable: Unstable::new(),
            },
        );
    }

    fn begin_goal(&mut self, env: &mut Env, mut state: PhaseState) {
        env.emit_phase(|| Phase::Liveness {
            goal: format!("{:?}", state.goal),
            situation: state.situation(),
        });
        state.since = env.now;
        state.goal_throttled_time = 0;
        state.unstable.clear();
        if state.goal == Goal::Serve {
            state.pending = all_partitions(env);
            state.unstable = unstable_partitions(env);
            assign_probes(env, &state);
        } else if state.goal == Goal::Administer {
            test_controller(env, &state);
        }
        self.keep_checking(env, state);
    }

    fn keep_checking(&mut self, env: &mut Env, state: PhaseState) {
        self.current = Some(state);
        env.set_timer::<Self>(env.now + CHECK_INTERVAL);
    }

    fn check_liveness(&mut self, env: &mut Env) {
        let Some(mut state) = self.current.take() else {
            return;
        };
        if state.outage.is_none()
            && (waits_for_machine(env, &mut state)
                || env.with(|operator: &mut Operator, env| operator.awaits_voter_changes(env)))
        {
            state.since = env.now;
            return self.keep_checking(env, state);
        }
        let unmet = unmet(env, &mut state);
        let hanging = open_transaction(env, &state.unstable);
        let hanging =
            hanging.filter(|_| unmet.is_none() && can_end_transactions(env, &state.victims));
        let awaits_transaction = hanging.is_some();
        let hanging =
            hanging.map(|transaction| (Subject::World, format!("{transaction} has not ended")));
        let Some((subject, unmet)) = unmet.or(hanging) else {
            return self.goal_reached(env, state);
        };
        let needs_replication = state.goal == Goal::Serve || state.outage.is_none();
        if needs_replication && (!state.pending.is_empty() || awaits_transaction) {
            if waits_for_throttle(env, &mut state) {
                state.goal_throttled_time += CHECK_INTERVAL;
            } else if state.paused_at.is_none() && env.host.lags.is_overloaded() {
                env.emit_phase(|| Phase::Backlog);
                env.host.clients.is_load_paused = true;
                env.host.lags.reset();
                state.paused_at = Some(env.now);
            }
        }
        let mut timeouts = Timeouts::of(env, &state);
        if awaits_transaction {
            timeouts.add_transaction();
        }
        let mut goal = timeouts.obligation();
        if let Some(paused_at) = state.paused_at.filter(|_| needs_replication) {
            goal = env
                .host
                .lags
                .excuse(goal)
                .excused_until(paused_at, "the load");
        }
        let stall = env.host.checker.overdue(goal.within(STALL_TIMEOUT));
        if let Some(overdue) = stall.or_else(|| env.host.checker.overdue(goal)) {
            let grade = stall.map_or(Grade::Suspicion, |_| Grade::Harm);
            let message = format!("{}, {unmet}: {overdue} ({timeouts})", state.situation());
            let rule = Invariant::Progress.graded(grade);
            env.host.checker.violate_of(subject, rule, message);
        }
        self.keep_checking(env, state);
    }

    fn goal_reached(&mut self, env: &mut Env, mut state: PhaseState) {
        assign_probes(env, &state);
        if let Some(goal) = state.next_goals.pop_front() {
            state.goal = goal;
            return self.begin_goal(env, state);
        }
        env.host.clients.is_load_paused = false;
        end_outage(env, &state);
        if state.outage.is_some() {
            return self.begin_phase(env, None);
        }
        match self.failovers.pop_front() {
            Some(fault) if fault.kind == Fault::QuickReboot => {
                begin_outage(env, &fault);
                self.begin_phase(env, None);
            }
            Some(outage) => self.begin_phase(env, Some(outage)),
            None => env.with(|ending: &mut Ending, env| ending.end_liveness(env)),
        }
    }
}

/// The last faults take their time: a machine may still be off, paused or stopping.
fn waits_for_machine(env: &mut Env, state: &mut PhaseState) -> bool {
    let is_held =
        |machine: &Machine| !machine.runs() || machine.stopping || machine.paused_until > env.now;
    let Some(machine) = env.machines.iter().position(is_held) else {
        return false;
    };
    state.held_time += CHECK_INTERVAL;
    if state.held_time > HELD_TIME_MAX {
        let (node, seconds) = (machine + 1, HELD_TIME_MAX / SECOND);
        let message = format!("node {node} is not running after {seconds} s without faults");
        env.host
            .checker
            .violate_of(Subject::Node(machine), Invariant::Progress, message);
    }
    true
}

/// The time for a goal does not count while a throttle has no credit to spare for a lagging replica.
fn waits_for_throttle(env: &mut Env, state: &mut PhaseState) -> bool {
    if !env.host.checker.is_throttling(&env.machines) {
        return false;
    }
    state.throttled_time += CHECK_INTERVAL;
    if state.throttled_time == THROTTLED_TIME_MAX {
        let clients = env.host.clients.iter();
        let admins = clients.filter(|(_, client)| client.is::<Admin<Replication>>());
        for admin in Vec::from_iter(admins.map(|(id, _)| id)) {
            env.host.clients[admin].wind_down(env.now);
            clients::wake(env, admin, 0);
        }
    }
    state.throttled_time < THROTTLED_TIME_MAX + THROTTLE_REMOVAL
}

/// Gives the pending partitions to the probes of all brokers that may serve.
fn assign_probes(env: &mut Env, state: &PhaseState) {
    let timeout = probe_timeout(env, state);
    for (machine, client) in (0..env.brokers).zip(FIRST_PROBE..) {
        let targets = match state.is_absent(machine) {
            true => Targets::new(),
            false => state.pending.clone(),
        };
        let ((), acts) = clients::with(env, client, |client, cx| {
            if let Some(probe) = client.downcast_mut::<Probe>() {
                probe.assign(cx, targets, timeout);
            }
        });
        clients::act(env, client, acts, false);
        clients::wake(env, client, 0);
    }
}

/// Starts the requests for the controller at all brokers that the fault has spared.
fn test_controller(env: &mut Env, state: &PhaseState) {
    for (machine, client) in (0..env.brokers).zip(FIRST_PROBE..) {
        if !state.victims.contains(&machine)
            && let Some(probe) = env.host.clients[client].downcast_mut::<Probe>()
        {
            probe.test_controller();
            clients::wake(env, client, 0);
        }
    }
    update_replication_factor(env);
}

/// The partitions of the clients' topics and of the offsets topic.
fn all_partitions(env: &Env) -> Targets {
    let mut all = Targets::new();
    for topic in newest(&env.machines)
        .into_iter()
        .flat_map(|image| image.topics.iter())
    {
        for index in topic.partitions.keys() {
            let dir = format!("{}-{index}", topic.name);
            if let Subject::Partition(tp, _) = env.host.checker.topics.subject_of_dir(&dir, None) {
                all.insert((topic.id, *index), Some(tp));
            } else if topic.name.as_str() == trialog_metadata::OFFSETS_TOPIC {
                all.insert((topic.id, *index), None);
            }
        }
    }
    all
}

impl PhaseState {
    /// Is the machine out of the other nodes' reach?
    fn is_absent(&self, machine: MachineId) -> bool {
        self.victims.contains(&machine) && self.outage.is_some_and(removes_node)
    }

    fn situation(&self) -> String {
        let nodes: Vec<usize> = self.victims.iter().map(|machine| machine + 1).collect();
        match self.outage {
            Some(outage) => format!("with {} on nodes {}", outage.name(), plain(&nodes)),
            None => "without faults".to_owned(),
        }
    }
}
