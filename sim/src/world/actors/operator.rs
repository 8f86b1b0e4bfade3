//! The operator of a dynamic quorum: requests the voter changes that faults and scenarios begin, retries them, and checks each response.
//!
//! Like API probes, its requests reach a node without the network. It never removes a voter while another one has lost its disk, so the
//! quorum can always recover.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use trialog_base::io::{CloseReason, Effect, Input};
use trialog_sim_base::choice::Draws;
use trialog_sim_base::clock::{MILLISECOND, SECOND};
use trialog_sim_base::faults::Fault;
use trialog_sim_base::net::MachineId;
use trialog_sim_base::{Invariant, Subject};
use trialog_sim_client::{api_probe, voters};
use trialog_sim_env::{Actor, Hook, Signal};
use trialog_sim_machine::voter_set::{Replica, VoterSet};
use trialog_sim_machine::{controller_host, machine_of};
use trialog_sim_model::coverage::error_codes;
use trialog_sim_model::ledger::Debtor;
use trialog_sim_model::voters::{Change, Record, VoterHistory};
use trialog_sim_trace::Injection;
use trialog_wire::ids::{ConnId, ListenerId};
use trialog_wire::wire::{ApiKey, ErrorCode};

use crate::plan::Plan;
use crate::world::host::{Env, Simulation};

/// Marks the operator's connections. The other checkers skip them, as they skip API probes.
const TAG: u64 = api_probe::TAG | 1 << 42;
const INTERVAL: u64 = 50 * MILLISECOND;
/// All changes are complete this long after the faults end. A broker may try to forward one request for a minute.
const FINISHES_WITHIN: u64 = 90 * SECOND;
/// The errors that leave the outcome open.
const RETRIABLE: [ErrorCode; 3] = [
    ErrorCode::NOT_CONTROLLER,
    ErrorCode::NOT_LEADER_OR_FOLLOWER,
    ErrorCode::REQUEST_TIMED_OUT,
];

#[derive(Clone, Debug, Default)]
pub struct Operator {
    /// Brokers forward half of its requests. With SASL on the controller listener they forward all.
    uses_brokers: bool,
    tasks: Vec<Task>,
    /// The time of the timer that counts.
    wakeup: Option<u64>,
    connections: u64,
    /// The changes that were sent to a broker for forwarding. A delayed Envelope can repeat them at any time.
    forwarded: BTreeSet<Change>,
    /// Since when the liveness phase has waited for the changes to complete.
    awaited_since: Option<u64>,
    /// The result of each finished request. `None`: the connection was lost.
    results: BTreeMap<ConnId, Option<ErrorCode>>,
}

/// Changes that are requested one after the other.
#[derive(Clone, Debug)]
pub struct Task {
    changes: VecDeque<Change>,
    /// The node that receives the only attempt. `None`: any node does, and the operator retries.
    only_at: Option<MachineId>,
    next_at: u64,
    draws: Draws,
    attempt: Option<Attempt>,
}

/// One request.
#[derive(Clone, Debug)]
struct Attempt {
    conn: ConnId,
    api: ApiKey,
    machine: MachineId,
    incarnation: u64,
    sent_at: u64,
    /// The final errors that some leader's voter set has justified since then.
    justified: BTreeSet<ErrorCode>,
    is_finished: bool,
    response: Option<ErrorCode>,
}

impl Task {
    /// Retries each change until it has a final response.
    pub fn retrying(changes: &[Change], draws: Draws) -> Task {
        Task {
            changes: changes.iter().copied().collect(),
            only_at: None,
            next_at: 0,
            draws,
            attempt: None,
        }
    }

    /// Sends one request to the node of `machine`.
    pub fn once(change: Change, machine: MachineId) -> Task {
        Task {
            only_at: Some(machine),
            ..Task::retrying(&[change], Draws::new(0, "operator", machine as u64))
        }
    }

    pub fn not_before(self, next_at: u64) -> Task {
        Task { next_at, ..self }
    }
}

impl Actor<Simulation> for Operator {
    fn start(&mut self, _: &mut Env, plan: &Plan) {
        self.uses_brokers = plan
            .cluster
            .dynamic_quorum
            .is_some_and(|quorum| quorum.via_brokers);
    }

    fn hooks(&self) -> &'static [Hook] {
        &[Hook::Handled, Hook::Effect]
    }

    fn on_timer(&mut self, env: &mut Env) {
        self.run_operator(env);
    }

    fn observe(&mut self, env: &mut Env, machine: MachineId, signal: &mut Signal<'_>) {
        match *signal {
            Signal::Handled => self.observe_voters(env, machine),
            Signal::Effect(effect) => self.observe_operator_effect(env, effect),
            _ => {}
        }
    }
}

impl Operator {
    /// The changes that are not complete yet.
    pub fn changes(&self) -> impl Iterator<Item = Change> {
        self.tasks
            .iter()
            .flat_map(|task| task.changes.iter().copied())
    }

    pub fn result(&self, request: ConnId) -> Option<Option<ErrorCode>> {
        self.results.get(&request).copied()
    }

    /// The task begins after the current step.
    pub fn begin_task(&mut self, env: &mut Env, task: Task) {
        self.tasks.push(task);
        self.wake_operator(env, env.now);
    }

    /// Sends one request now, unless the node cannot receive it or it would endanger the quorum.
    pub fn request_now(
        &mut self,
        env: &mut Env,
        change: Change,
        machine: MachineId,
    ) -> Option<ConnId> {
        let index = self.tasks.len();
        self.begin_task(env, Task::once(change, machine));
        self.begin_attempt(env, index);
        Some(self.tasks[index].attempt.as_ref()?.conn)
    }

    fn run_operator(&mut self, env: &mut Env) {
        if self.wakeup.take_if(|at| *at == env.now).is_none() {
            return;
        }
        for index in 0..self.tasks.len() {
            self.finish_attempt(env, index);
            self.begin_attempt(env, index);
        }
        self.tasks.retain(|task| !task.changes.is_empty());
        if !self.tasks.is_empty() {
            self.wake_operator(env, env.now + INTERVAL);
        }
    }

    /// Notes which errors the node of `machine` may return, if it leads. Follows every step.
    fn observe_voters(&mut self, env: &mut Env, machine: MachineId) {
        let host = &env.machines[machine];
        if self.tasks.is_empty() || !host.node().is_some_and(|node| node.quorum().is_leading()) {
            return;
        }
        let voters = env.host.checker.voters().in_force(host);
        for task in &mut self.tasks {
            if let Some((attempt, change)) = task.attempt.as_mut().zip(task.changes.front()) {
                attempt.justified.extend(final_errors(*change, voters));
            }
        }
    }

    /// Checks the response if `effect` is for the operator.
    fn observe_operator_effect(&mut self, env: &mut Env, effect: &Effect) {
        let (Effect::Send { conn, .. } | Effect::Close { conn, .. }) = effect else {
            return;
        };
        let found = self.tasks.iter_mut().find_map(|task| {
            let attempt = task
                .attempt
                .as_mut()
                .filter(|attempt| attempt.conn == *conn)?;
            Some((attempt, *task.changes.front()?))
        });
        let Some((attempt, change)) = found else {
            return;
        };
        attempt.is_finished = true;
        let Effect::Send { parts, .. } = effect else {
            return;
        };
        let frame = parts.to_bytes().slice(size_of::<u32>()..);
        let codes = error_codes(attempt.api, attempt.api.latest_stable_version(), &frame);
        attempt.response = codes.map(|codes| codes.first().copied().unwrap_or(ErrorCode::NONE));
        if let Err(problem) = attempt.check(change, env.host.checker.voters()) {
            let message = format!(
                "node {} responded to {change} with {problem}",
                attempt.machine + 1
            );
            env.host
                .checker
                .violate_of(Subject::Quorum, Invariant::VoterSet, message);
        }
    }

    /// Could the quorum still reach a majority if the node of `machine` lost its disk, whatever requests are still in the network?
    pub fn can_lose_replica(&self, env: &Env, machine: MachineId) -> bool {
        let (voters, victim) = (
            env.host.checker.voters().committed(),
            env.machines[machine].replica(),
        );
        if !env.machines[machine].has_dynamic_quorum() || !env.machines[machine].roles().controller
        {
            return true;
        }
        let may_repeat = |change| self.forwarded.contains(&change);
        let stays = |voter: &&Replica| **voter != victim && !may_repeat(Change::Remove(**voter));
        let is_idle = self.tasks.iter().all(|task| task.attempt.is_none())
            && env.host.checker.voters().pending().next().is_none()
            && !has_lost_voter(env);
        let may_be_joining = env.machines[machine]
            .config()
            .controller_quorum_auto_join_enable()
            && !voters.contains(victim);
        // An upgrade could record the old directory id.
        is_idle
            && !may_be_joining
            && !may_repeat(Change::Add(victim))
            && (!voters.contains(victim)
                || voters.is_dynamic() && voters.0.iter().filter(stays).count() >= 2)
    }

    /// True while voter changes are incomplete. The liveness phase waits for them, and they must complete in time.
    pub fn awaits_voter_changes(&mut self, env: &mut Env) -> bool {
        let Some(what) = self.incomplete_change(env) else {
            self.awaited_since = None;
            return false;
        };
        let since = *self.awaited_since.get_or_insert(env.now);
        let change = Debtor::Survivors { chains: 1 }.owes_since(since);
        if let Some(overdue) = env.host.checker.overdue(change.within(FINISHES_WITHIN)) {
            let voters = env.host.checker.voters().committed();
            let message = format!(
                "{what} has not completed without faults, and the committed voters are {voters}: {overdue}"
            );
            env.host
                .checker
                .violate_of(Subject::Quorum, Invariant::Progress, message);
        }
        true
    }

    fn incomplete_change(&self, env: &Env) -> Option<String> {
        if let Some(change) = self.changes().next() {
            return Some(change.to_string());
        }
        if let Some(record) = env.host.checker.voters().pending().next() {
            return Some(format!("the change of the voters to {}", record.voters));
        }
        let voters = env.host.checker.voters().committed();
        let joining = env.machines.iter().find(|machine| {
            machine.config().controller_quorum_auto_join_enable()
                && machine.roles().controller
                && voters.is_dynamic()
                && !voters.contains(machine.replica())
        });
        if let Some(machine) = joining {
            return Some(format!(
                "the automatic addition of voter {}",
                machine.replica()
            ));
        }
        let mut hosts = env.host.checker.voters().last_committed()?.hosts.iter();
        hosts.find_map(|(id, recorded)| {
            let host = controller_host(env.machines.get(machine_of(*id)?)?.node()?.config());
            (host != recorded).then(|| format!("the move of voter {id} from {recorded} to {host}"))
        })
    }

    fn wake_operator(&mut self, env: &mut Env, at: u64) {
        if self.wakeup.is_none_or(|scheduled| at < scheduled) {
            self.wakeup = Some(at);
            env.set_timer::<Self>(at);
        }
    }

    fn finish_attempt(&mut self, env: &mut Env, index: usize) {
        let (task, machines, now) = (&mut self.tasks[index], &env.machines, env.now);
        let is_gone =
            |attempt: &Attempt| machines[attempt.machine].incarnation != attempt.incarnation;
        let Some(attempt) = task.attempt.take_if(|attempt| {
            is_gone(attempt) || attempt.is_finished && machines[attempt.machine].paused_until < now
        }) else {
            return;
        };
        let is_open = !is_gone(&attempt);
        let is_final = match task.changes.front() {
            Some(Change::Upgrade) => env.host.checker.voters().committed().is_dynamic(),
            _ => attempt
                .response
                .is_some_and(|code| !RETRIABLE.contains(&code)),
        };
        task.next_at = now + task.draws.millis(0, 500);
        let change = (is_final || task.only_at.is_some())
            .then(|| task.changes.pop_front())
            .flatten();
        if let Some(change) = change.filter(|_| attempt.response == Some(ErrorCode::NONE)) {
            let kind = match change {
                Change::Add(_) => Fault::AddVoter,
                Change::Remove(_) => Fault::RemoveVoter,
                Change::Upgrade => Fault::UpgradeQuorum,
            };
            env.count(kind.name());
        }
        self.results.insert(attempt.conn, attempt.response);
        if is_open {
            let (conn, reason) = (attempt.conn, CloseReason::PeerClosed);
            env.step_for(self, attempt.machine, Input::Closed { conn, reason });
        }
    }

    fn begin_attempt(&mut self, env: &mut Env, index: usize) {
        let task = &self.tasks[index];
        let is_due = task.attempt.is_none() && task.next_at <= env.now;
        let Some(change) = task.changes.front().copied().filter(|_| is_due) else {
            return;
        };
        let (only_at, mut draws) = (task.only_at, task.draws.clone());
        let route = self.route(env, only_at, &mut draws);
        let is_obsolete = matches!(change, Change::Add(voter) if voter.is_lost(&env.machines));
        let must_wait = matches!(change, Change::Remove(voter) if !voter.is_lost(&env.machines))
            && has_lost_voter(env);
        let task = &mut self.tasks[index];
        task.draws = draws;
        match route.filter(|_| !must_wait && !is_obsolete) {
            Some((machine, is_forwarded)) => {
                self.send_change(env, index, change, machine, is_forwarded)
            }
            None if is_obsolete || only_at.is_some() => task.changes.clear(),
            None => {}
        }
    }

    /// The machine that receives the next request, and whether its broker forwards it.
    fn route(
        &self,
        env: &Env,
        only_at: Option<MachineId>,
        draws: &mut Draws,
    ) -> Option<(MachineId, bool)> {
        let is_forwarded =
            env.has_sasl || only_at.is_none() && self.uses_brokers && draws.one_in(2);
        let fits = |at: &MachineId| {
            let host = &env.machines[*at];
            host.paused_until < env.now
                && match is_forwarded {
                    true => host.serves() && host.roles().broker,
                    false => host.runs() && host.roles().controller,
                }
        };
        let leader = env
            .active_controller()
            .map(|(at, _)| at)
            .filter(|_| !is_forwarded && !draws.one_in(4));
        let any = draws.choose((0..env.machines.len()).filter(fits));
        Some((only_at.or(leader).or(any).filter(fits)?, is_forwarded))
    }

    fn send_change(
        &mut self,
        env: &mut Env,
        index: usize,
        change: Change,
        machine: MachineId,
        is_forwarded: bool,
    ) {
        let added = match change {
            Change::Add(voter) => machine_of(voter.id),
            Change::Remove(_) | Change::Upgrade => None,
        };
        let host = added.map_or("", |at| controller_host(env.machines[at].config()));
        let (api, frame) = voters::request(change, host);
        self.connections += 1;
        self.forwarded.extend(is_forwarded.then_some(change));
        env.host.checker.voters.allow(change);
        let conn = ConnId(TAG | self.connections);
        self.tasks[index].attempt = Some(Attempt {
            conn,
            api,
            machine,
            incarnation: env.machines[machine].incarnation,
            sent_at: env.now,
            justified: BTreeSet::new(),
            is_finished: false,
            response: None,
        });
        env.emit_fault(machine, || Injection::VoterChange {
            change: change.to_string(),
        });
        let listener = ListenerId(u16::from(
            !is_forwarded && env.machines[machine].roles().broker,
        ));
        let peer = "127.0.0.1:30003".to_owned();
        env.step_for(
            self,
            machine,
            Input::Opened {
                conn,
                listener,
                peer,
            },
        );
        env.step_for(self, machine, Input::Frame { conn, frame });
    }
}

fn has_lost_voter(env: &Env) -> bool {
    let mut voters = env.host.checker.voters().possible().flat_map(|set| &set.0);
    voters.any(|voter| voter.is_lost(&env.machines))
}

impl Attempt {
    /// An error completes "the node responded with …".
    fn check(&self, change: Change, history: &VoterHistory) -> Result<(), String> {
        let code = self.response.ok_or("a malformed message")?;
        let is_outcome = |record: &Record| {
            record.change == Some(change)
                && match change {
                    // Kafka's `LeaderState.maybeAppendUpgradedKRaftVersion` only appends, and a repeated upgrade succeeds too.
                    Change::Upgrade => true,
                    _ => record.is_committed() && record.appended_at >= self.sent_at,
                }
        };
        match code {
            ErrorCode::NONE if history.records().iter().any(is_outcome) => Ok(()),
            ErrorCode::NONE => {
                Err("success, but no leader has committed it since the request".to_owned())
            }
            _ if RETRIABLE.contains(&code) || self.justified.contains(&code) => Ok(()),
            _ => Err(format!(
                "{code}, which the voter set of no leader justifies"
            )),
        }
    }
}

/// The errors with which a leader that has these voters may reject a change for good.
fn final_errors(change: Change, voters: &VoterSet) -> &'static [ErrorCode] {
    match change {
        // A voter has not reported its directory id yet.
        Change::Upgrade if !voters.is_dynamic() => &[ErrorCode::INVALID_UPDATE_VERSION],
        _ if !voters.is_dynamic() => &[ErrorCode::UNSUPPORTED_VERSION],
        Change::Add(voter) if voters.get(voter.id).is_some() => &[ErrorCode::DUPLICATE_VOTER],
        Change::Remove(voter) if !voters.contains(voter) => &[ErrorCode::VOTER_NOT_FOUND],
        Change::Remove(_) if voters.len() == 1 => &[ErrorCode::INVALID_REQUEST],
        Change::Add(_) | Change::Remove(_) | Change::Upgrade => &[],
    }
}
