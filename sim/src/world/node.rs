//! The driver of a simulated node: steps it, and carries out its effects.

use trialog_core::config::broker_key;
use trialog_core::event::Event as NodeEvent;

use trialog_core::io::{DiskError, DiskOp, Effect, Halt, Input, Token, Wake};
use trialog_core::metadata::Image;
use trialog_core::node::Node;
use trialog_core::wire::ApiKey;

use super::{Event, Signal, World};
use crate::check::{Invariant, NodeView};
use crate::choice::Subsystem;
use crate::client::{MILLISECOND, SECOND};
use crate::disk::OpId;
use crate::faults::Fault;
use crate::hash::subject;
use crate::machine::{CHUNK, Machine, Target, root_at};
use crate::net::{ConnRole, MachineId, Outcome, conn_role};

/// A job waits up to so many nanoseconds for a thread while they are starved.
const STARVED: u64 = 300 * MILLISECOND;
/// A cluster elects a leader, and completes the work that waited for one, within this many fault-free nanoseconds.
const ELECTIONS: u64 = 15 * SECOND;

impl World {
    /// Steps a node and carries out its effects.
    pub(super) fn step(&mut self, machine: MachineId, input: Input) {
        self.roll.machine(machine);
        self.roll.input(&input);
        self.trace_input(machine, &input);
        self.observe_login_input(&input);
        let api =
            self.monitors
                .before_step(self.now, machine, &self.machines, &input, &mut self.checker);
        if api == Some(ApiKey::Envelope) {
            self.signal(machine, Signal::ForwardedRequest);
        }
        let mut effects = std::mem::take(&mut self.effects);
        let stepped = self.machines[machine].step(self.now, input, &mut effects);
        if stepped.is_ok() {
            let group_events = self.machines[machine]
                .group_trace()
                .map(|trace| {
                    trace.enable();
                    trace.take()
                })
                .unwrap_or_default();
            self.trace_step(machine, &group_events, &effects);
            self.monitors.after_step(
                self.now,
                machine,
                &self.machines,
                &effects.effects,
                group_events,
                &mut self.checker,
            );
        }
        self.observe_acls();
        self.observe_voters(machine);
        for event in effects.events.drain(..) {
            self.node_event(machine, &event);
        }
        for effect in effects.effects.drain(..) {
            self.roll.effect(&effect);
            self.carry_out(machine, effect);
        }
        self.effects = effects;
        match stepped {
            Ok(()) => {
                self.monitors
                    .after_effects(machine, &self.machines, &mut self.checker);
                self.check_handover(machine);
                self.schedule_wakeup(machine);
                self.signal(machine, Signal::Stepped);
            }
            Err(panic) => self.checker.violate(
                Invariant::NodeInvariant,
                format!("the node panicked: {panic}"),
            ),
        }
    }

    pub(super) fn node_event(&mut self, machine: MachineId, event: &NodeEvent) {
        if let NodeEvent::Mark(mark) = event {
            *self.marks.entry(*mark).or_default() += 1;
        }
        if let NodeEvent::Cleaner(event) = event {
            self.on_cleaner_event(machine, event);
        }
        if let NodeEvent::Storage(event) = event {
            self.on_storage_event(machine, event);
        }
        if let NodeEvent::Throttled { conn, delay, .. } = event {
            self.checker.connection_throttled(*conn, *delay);
        }
        if let NodeEvent::Ready { .. } = event {
            self.machines[machine].ready_at = self.now;
            self.signal(machine, Signal::Ready);
        }
        if let NodeEvent::DirectoryFailed { path, .. } = event
            && let Some(root) = root_at(path)
        {
            self.machines[machine].disk.mark_failed(root);
        }
    }

    pub(super) fn schedule_wakeup(&mut self, machine: MachineId) {
        let wants = self.machines[machine].next_wakeup();
        if wants.is_none_or(|(_, why)| why != Wake::Continue) {
            self.machines[machine].chunk = None;
        }
        let at = match wants {
            None => return,
            Some((_, Wake::Continue)) => self.next_chunk(machine),
            Some((wants, _)) => wants.max(self.now),
        };
        let woken = &mut self.machines[machine];
        if woken.wakeup.is_none_or(|scheduled| at < scheduled) {
            woken.wakeup = Some(at);
            let incarnation = woken.incarnation;
            self.schedule(
                at,
                Event::Wakeup {
                    machine,
                    incarnation,
                    at,
                },
            );
        }
    }

    /// When the node runs its next chunk of long work. The gap lets other inputs arrive first.
    fn next_chunk(&mut self, machine: MachineId) -> u64 {
        let machine = &mut self.machines[machine];
        if let Some(at) = machine.chunk {
            return at.max(self.now);
        }
        let mut delay = machine
            .choices
            .delay(machine.pace.chunk, Subsystem::WorkLatency, 2);
        if machine.starved_until > self.now {
            delay += machine.choices.below(STARVED, Subsystem::WorkLatency, 3);
        }
        let held = machine.held.take_if(|held| held.what == CHUNK);
        let at = self.now + delay + held.map_or(0, |_| SECOND);
        machine.chunk = Some(at);
        at
    }

    pub(super) fn carry_out(&mut self, machine: MachineId, mut effect: Effect) {
        self.observe_guest_effect(&effect);
        self.observe_operator_effect(&effect);
        self.observe_login_effect(machine, &effect);
        if self.intercept_for_probe(machine, &effect) {
            return;
        }
        if let Effect::Send { conn, parts } = &mut effect {
            match conn_role(*conn) {
                ConnRole::ServesClient => {}
                ConnRole::Outbound => self.signal(machine, Signal::PeerRequest(*conn, parts)),
                ConnRole::ServesNode => self.signal(machine, Signal::PeerResponse(parts)),
            }
        }
        let mut out = Outcome::default();
        let (now, choices) = (self.now, &mut self.choices);
        match effect {
            Effect::Connect { host, port, .. } if self.machines.len() == 1 => self.checker.violate(
                Invariant::Boundary,
                format!("a single node connects to {host}:{port}"),
            ),
            Effect::Connect {
                token,
                host,
                port,
                timeout,
            } => {
                let to = (host.as_str(), port, timeout);
                self.net
                    .node_connects(now, machine, token, to, choices, &mut out);
                self.check_connect_timeout(machine, timeout);
            }
            Effect::Send { conn, parts } => {
                self.monitors
                    .on_send(machine, &self.machines, conn, &parts, &mut self.checker);
                self.net.node_sends(now, conn, &parts, choices, &mut out);
            }
            Effect::Pause { conn } => self.net.node_pauses(now, conn, choices, &mut out),
            Effect::Resume { conn } => self.net.node_resumes(now, conn, &mut out),
            Effect::Close { conn, why: _ } => {
                self.checker.connection_ends(conn);
                self.net.node_closes(now, conn, choices, &mut out);
            }
            Effect::FrameLimit { conn, limit } => self.net.node_limits(conn, limit),
            Effect::Disk { token, op } => {
                self.before_disk_op(machine, &op);
                self.submit_disk_op(machine, token, op);
            }
            Effect::Work { token, job } => {
                let worker = &mut self.machines[machine];
                let (incarnation, choices) = (worker.incarnation, &mut worker.choices);
                let mut delay = choices.delay(worker.pace.work, Subsystem::WorkLatency, 0);
                if worker.starved_until > now {
                    delay = delay.saturating_mul(20)
                        + choices.below(STARVED, Subsystem::WorkLatency, 1);
                    self.injector.count("slow-work");
                }
                let job = Box::new(job);
                self.schedule(
                    now + delay,
                    Event::Worked {
                        machine,
                        incarnation,
                        token,
                        job,
                    },
                );
            }
            Effect::Sasl { conn, role, step } => self.submit_sasl(machine, conn, role, &step),
            Effect::Halt { halt } => self.halted(machine, halt),
        }
        self.deliver(out);
    }

    pub(super) fn halted(&mut self, machine: MachineId, halt: Halt) {
        match halt {
            Halt::Clean if self.machines[machine].stopping => {
                self.machines[machine].halted = self.machines[machine].ready_at > 0;
                self.audit_derived(machine, true);
                self.end_process(
                    machine,
                    Fault::CleanRestart,
                    self.machines[machine].restart_delay,
                );
                self.signal(machine, Signal::Stopped);
            }
            Halt::Clean => self.checker.violate(
                Invariant::Boundary,
                "the node stopped without a shutdown request".to_owned(),
            ),
            Halt::Fatal(why) if self.expects_exit(machine, &why) => {
                self.end_process(machine, Fault::ProcessCrash, 2 * SECOND);
            }
            Halt::Fatal(_) if self.machines[machine].has_disk_failure => {
                self.end_process(machine, Fault::ProcessCrash, SECOND);
            }
            Halt::Fatal(why) => self.checker.violate(
                Invariant::NodeInvariant,
                format!("the node halted on a healthy disk: {why}"),
            ),
        }
    }

    pub(super) fn submit_disk_op(&mut self, machine: MachineId, token: Token, op: DiskOp) {
        self.signal(machine, Signal::DiskRequest(&op));
        let host = &mut self.machines[machine];
        let id = match host.disk.submit(op) {
            Ok(id) => id,
            Err(breach) => {
                self.checker.violate(Invariant::Boundary, breach);
                return;
            }
        };
        let info = host.disk.subject(id);
        let key = subject(info.kind) ^ subject(&info.role).rotate_left(1);
        let syncs = info.kind.starts_with("sync");
        let typical = match syncs {
            true => host.pace.sync,
            false => host.pace.disk + info.bytes / 2,
        };
        let mut delay = host.choices.delay(typical, Subsystem::DiskLatency, key);
        if host.slow_until > self.now {
            delay = delay.saturating_mul(20) + 5 * MILLISECOND;
            self.injector.count("slow-disk");
        }
        let host = &mut self.machines[machine];
        let disk = &host.disk;
        let is_meant = |target: &Target| {
            let what = &target.what;
            let is = what == info.kind || disk.creates(id, what);
            is && target.root.is_none_or(|root| disk.is_in(id, root))
        };
        let next = host.failing.as_mut();
        let next = next.filter(|next| is_meant(&next.target));
        let failing = match next.map(|next| (next.passes.checked_sub(1), next)) {
            Some((Some(left), next)) => {
                next.passes = left;
                None
            }
            Some((None, _)) => host.failing.take(),
            None => None,
        };
        if host.held.take_if(|held| is_meant(held)).is_some() {
            delay += SECOND;
        }
        let mut error = None;
        if let Some(failing) = failing {
            host.has_disk_failure |= failing.error == DiskError::Failed;
            let written = host
                .choices
                .below(info.bytes + 1, Subsystem::DiskFault, key);
            error = Some((failing.error, written));
            self.injector.count("disk-error");
        }
        self.injector.note_disk_operation(key, &info);
        self.signal(
            machine,
            Signal::DiskOperation {
                subject: &info,
                delay,
                fails: error.is_some(),
            },
        );
        // The node's limits are a third of the session timeout for a write and two for a sync. A pause of the process may add to the delay.
        let is_long = delay > SECOND / 2 && {
            let session = self.timeout(broker_key::BROKER_SESSION_TIMEOUT_MS);
            delay > if syncs { session * 3 / 2 } else { session / 5 }
        };
        let host = &mut self.machines[machine];
        let is_blocked = host.stall.is_some_and(|stall| stall.blocks(&host.disk, id));
        host.has_stalled |= is_blocked || is_long;
        let completion = Event::Disk {
            machine,
            incarnation: host.incarnation,
            op: id,
            token,
            error,
        };
        match is_blocked {
            true => self.injector.blocked.push((machine, delay, completion)),
            false => self.schedule(self.now + delay, completion),
        }
    }

    pub(super) fn disk_done(
        &mut self,
        machine: MachineId,
        op: OpId,
        token: Token,
        error: Option<(DiskError, u64)>,
    ) {
        let disk = &mut self.machines[machine].disk;
        let result = match error {
            None => disk.complete(op),
            Some((error, written)) => disk.fail(op, error, written),
        };
        if result == Err(DiskError::Full) {
            self.injector.count("disk-full");
        }
        self.step(machine, Input::Disk { token, result });
    }
}

/// The newest metadata image of any node.
pub(super) fn newest(machines: &[Machine]) -> Option<&Image> {
    let images = machines.iter().filter_map(Machine::node).map(Node::image);
    images.max_by_key(|image| image.offset)
}

/// The state against which a node's responses are checked. In a cluster, a response may have had to wait for any machine.
pub(super) fn node_view<'a>(
    machines: &'a [Machine],
    of: MachineId,
    node: &'a Node,
) -> NodeView<'a> {
    let all = |nanoseconds: fn(&Machine) -> u64| machines.iter().map(nanoseconds).sum::<u64>();
    let disk = all(|machine| machine.pace.disk);
    let sync = all(|machine| machine.pace.sync);
    let work = all(|machine| machine.pace.work);
    let chunk = all(|machine| machine.pace.chunk);
    let alone = machines.len() == 1;
    let fault_free_since = match machines.iter().all(Machine::serves) || alone {
        true => machines.iter().map(held_up_until).max().unwrap_or(0),
        false => u64::MAX / 2,
    };
    NodeView {
        disk: &machines[of].disk,
        image: node.image(),
        newest: newest(machines).unwrap_or(node.image()),
        machine: of,
        machines,
        local_fault_free_since: match machines[of].serves() || alone {
            true => delayed_locally_until(&machines[of]),
            false => u64::MAX / 2,
        },
        fault_free_since,
        latency_max: 30 * MILLISECOND + 100 * (disk + work + chunk),
        response_timeout: if alone { 2 * SECOND } else { ELECTIONS }
            + 100 * (disk + sync + work + chunk),
        fetch_max_bytes: machines[of].fetch_max_bytes,
    }
}

/// Until when faults may have delayed a machine's node, and with it the nodes that wait for it.
fn held_up_until(machine: &Machine) -> u64 {
    delayed_locally_until(machine).max(machine.unreachable_until)
}

/// Until when faults of a machine's process or disk may have delayed its node.
fn delayed_locally_until(machine: &Machine) -> u64 {
    let pace = machine.pace;
    // After a disk failure, requests may hang until the node is restarted.
    let failed = if machine.has_disk_failure || machine.stall.is_some() {
        u64::MAX / 2
    } else {
        0
    };
    // Operations that were issued to a slow disk may complete long after it is fast again.
    let slow_until = match machine.slow_until {
        0 => 0,
        until => until + 1000 * (pace.sync + pace.disk) + SECOND,
    };
    // So do the jobs that wait for a thread.
    let starved_until = match machine.starved_until {
        0 => 0,
        until => until + 2 * STARVED + 1000 * pace.work,
    };
    let held_up = [
        failed,
        machine.paused_until,
        machine.ready_at,
        slow_until,
        starved_until,
    ];
    held_up.into_iter().max().unwrap_or(0)
}
