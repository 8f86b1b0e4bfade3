//! The driver of a simulated node: steps it, and carries out its effects.

use std::time::Duration;
use trialog_base::config::broker_key;

use trialog_base::event::Event as NodeEvent;
use trialog_base::io::{DiskError, DiskOp, Effect, Halt, Input, Token, Wake};
use trialog_sim_base::choice::Subsystem;
use trialog_sim_base::clock::{MILLISECOND, SECOND};
use trialog_sim_base::disk::OpId;
use trialog_sim_base::faults::Fault;
use trialog_sim_base::hash::subject;
use trialog_sim_base::net::{ConnRole, MachineId, Outcome, conn_role, is_probe};
use trialog_sim_base::{Invariant, Subject};
use trialog_sim_machine::{CHUNK, Target, root_at};
use trialog_wire::wire::ApiKey;

use crate::view::STARVED;
use crate::{Env, Event, Host, Signal, Speed};

impl<H: Host> Env<H> {
    /// Steps a node and carries out its effects.
    pub fn step_node(&mut self, machine: MachineId, input: Input) {
        self.roll.machine(machine);
        self.roll.input(&input);
        self.trace_input(machine, &input);
        self.signal(machine, Signal::Input(&input));
        let api = H::before_step(self, machine, &input);
        if api == Some(ApiKey::Envelope) {
            self.signal(machine, Signal::ForwardedRequest);
        }
        let input = self.prepare(machine, input);
        let mut effects = std::mem::take(&mut self.effects);
        let stepped = self.step_machine(machine, input, &mut effects);
        if stepped.is_ok() {
            let group_events = self.machines[machine]
                .group_trace()
                .map(|trace| {
                    trace.enable();
                    trace.take()
                })
                .unwrap_or_default();
            self.trace_step(machine, &group_events, &effects);
            H::after_step(self, machine, &effects.effects, group_events);
        }
        self.signal(machine, Signal::Handled);
        for event in effects.events.drain(..) {
            self.node_event(machine, &event);
        }
        if stepped.is_ok() {
            H::before_effects(self, machine);
        }
        for effect in effects.effects.drain(..) {
            self.roll.effect(&effect);
            self.carry_out(machine, effect);
        }
        self.effects = effects;
        match stepped {
            Ok(()) => {
                self.schedule_wakeup(machine);
                self.signal(machine, Signal::Stepped);
            }
            Err(panic) => self.host.violate_of(
                Subject::Node(machine),
                Invariant::NodeInvariant,
                format!("the node panicked: {panic}"),
            ),
        }
    }

    /// Handles an event that a node reports.
    pub fn node_event(&mut self, machine: MachineId, event: &NodeEvent) {
        if let NodeEvent::Mark(mark) = event {
            *self.marks.entry(*mark).or_default() += 1;
        }
        self.signal(machine, Signal::Event(event));
        if let NodeEvent::Throttled { conn, delay, .. } = event {
            self.host.on_throttle(*conn, *delay);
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

    pub(crate) fn schedule_wakeup(&mut self, machine: MachineId) {
        let wants = self.machines[machine].next_wakeup();
        if wants.is_none_or(|(_, why)| why != Wake::Continue) {
            self.machines[machine].chunk = None;
        }
        let at = match wants {
            None => return,
            Some(_) if let Some(end) = self.machines[machine].batch_end => end.max(self.now),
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
    fn next_chunk(&mut self, id: MachineId) -> u64 {
        let machine = &mut self.machines[id];
        if let Some(at) = machine.chunk {
            return at.max(self.now);
        }
        let mut delay = machine
            .choices
            .delay(machine.pace.chunk, Subsystem::WorkLatency, 2);
        let mut speed = Speed::Usual;
        if machine.starved_until > self.now {
            speed = Speed::Slow;
            delay += machine.choices.below(STARVED, Subsystem::WorkLatency, 3);
        }
        if let Some(held) = machine.held.take_if(|held| held.target.what == CHUNK) {
            speed = Speed::Held;
            delay += held.duration;
        }
        self.host.on_operation(id, delay, speed);
        let at = self.now + delay;
        machine.chunk = Some(at);
        at
    }

    /// Carries out one effect of a node.
    pub fn carry_out(&mut self, machine: MachineId, mut effect: Effect) {
        self.signal(machine, Signal::Effect(&effect));
        if is_local(&effect) {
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
            Effect::Connect { host, port, .. } if self.machines.len() == 1 => self.host.violate_of(
                Subject::Node(machine),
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
                H::on_send(self, machine, conn, &parts);
                self.net
                    .node_sends(now, conn, &parts, &mut self.choices, &mut out);
            }
            Effect::Spill { conn } => self.net.node_spills(now, conn, &mut out),
            Effect::Pause { conn } => self.net.node_pauses(now, conn, choices, &mut out),
            Effect::Resume { conn } => self.net.node_resumes(now, conn, &mut out),
            Effect::Close { conn, why: _ } => {
                self.host.on_close(conn);
                self.net.node_closes(now, conn, choices, &mut out);
            }
            Effect::FrameLimit { conn, limit } => self.net.node_limits(conn, limit),
            Effect::Disk { token, op, .. } => self.submit_disk_op(machine, token, op),
            Effect::Work { token, job } => {
                let worker = &mut self.machines[machine];
                let (incarnation, choices) = (worker.incarnation, &mut worker.choices);
                let mut delay = choices.delay(worker.pace.work, Subsystem::WorkLatency, 0);
                let mut speed = Speed::Usual;
                if worker.starved_until > now {
                    speed = Speed::Slow;
                    delay = delay.saturating_mul(20)
                        + choices.below(STARVED, Subsystem::WorkLatency, 1);
                    self.count("slow-work");
                }
                self.host.on_operation(machine, delay, speed);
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
            // The object store is an actor, which has received the signal.
            Effect::Object { .. } => {}
            Effect::Halt { halt } => self.halted(machine, halt),
        }
        self.deliver(out);
    }

    /// A node must wait for a lookup that fits its configured timeout. Kafka's jitter takes off up to 20 percent
    /// (`ClusterConnectionStates.CONNECTION_SETUP_TIMEOUT_JITTER`).
    fn check_connect_timeout(&mut self, machine: MachineId, timeout: Duration) {
        let lookup = Duration::from_nanos(self.net.lookup_delay(self.now, machine));
        if lookup <= timeout {
            return;
        }
        let property = |key| self.machines[machine].property(key).unsigned_abs();
        let configured_ms = property(broker_key::SOCKET_CONNECTION_SETUP_TIMEOUT_MS)
            .min(property(broker_key::SOCKET_CONNECTION_SETUP_TIMEOUT_MAX_MS));
        if lookup < Duration::from_millis(configured_ms) * 4 / 5 {
            let (node, timeout_ms, lookup_ms) =
                (machine + 1, timeout.as_millis(), lookup.as_millis());
            let message = format!(
                "node {node} cannot connect: it gives up after {timeout_ms} ms, but its DNS lookups take {lookup_ms} ms and socket.connection.setup.timeout.ms allows {configured_ms} ms"
            );
            self.host.violate_of(
                Subject::Node(machine),
                Invariant::Progress.suspected(),
                message,
            );
        }
    }

    fn halted(&mut self, machine: MachineId, halt: Halt) {
        match halt {
            Halt::Clean if self.machines[machine].stopping => {
                self.machines[machine].halted = self.machines[machine].ready_at > 0;
                self.signal(machine, Signal::Stopping);
                self.end_process(
                    machine,
                    Fault::CleanRestart,
                    self.machines[machine].restart_delay,
                );
                self.signal(machine, Signal::Stopped);
            }
            Halt::Clean => self.host.violate_of(
                Subject::Node(machine),
                Invariant::Boundary,
                "the node stopped without a shutdown request".to_owned(),
            ),
            Halt::Fatal(why) | Halt::Misconfigured(why) => self.exited(machine, &why),
        }
    }

    fn exited(&mut self, machine: MachineId, message: &str) {
        let mut is_expected = false;
        self.signal(
            machine,
            Signal::Exiting {
                message,
                is_expected: &mut is_expected,
            },
        );
        if is_expected {
            self.end_process(machine, Fault::ProcessCrash, 2 * SECOND);
        } else if self.machines[machine].has_disk_failure {
            self.end_process(machine, Fault::ProcessCrash, SECOND);
        } else {
            self.host.violate_of(
                Subject::Node(machine),
                Invariant::NodeInvariant,
                format!("the node halted on a healthy disk: {message}"),
            );
        }
    }

    /// Passes an operation to the disk, and schedules its completion.
    pub fn submit_disk_op(&mut self, machine: MachineId, token: Token, op: DiskOp) {
        self.signal(machine, Signal::DiskRequest(&op));
        let host = &mut self.machines[machine];
        host.disk.set_time(host.clock.now(self.now).wall);
        let id = match host.disk.submit(op) {
            Ok(id) => id,
            Err(breach) => {
                self.host
                    .violate_of(Subject::Node(machine), Invariant::Boundary, breach);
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
        let mut speed = Speed::Usual;
        if host.slow_until > self.now {
            speed = Speed::Slow;
            delay = delay.saturating_mul(20) + 5 * MILLISECOND;
            self.count("slow-disk");
        }
        self.signal(machine, Signal::DiskSubmitted(&info));
        let host = &mut self.machines[machine];
        let disk = &host.disk;
        let is_meant = |target: &Target| {
            let what = &target.what;
            let is = what == info.kind
                || (what == "write" && disk.is_synced_write(id))
                || disk.creates(id, what);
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
        if let Some(held) = host.held.take_if(|held| is_meant(&held.target)) {
            speed = Speed::Held;
            delay += held.duration;
        }
        self.host.on_operation(machine, delay, speed);
        let mut error = None;
        if let Some(failing) = failing {
            host.has_disk_failure |= failing.error == DiskError::Failed;
            let written = host
                .choices
                .below(info.bytes + 1, Subsystem::DiskFault, key);
            error = Some((failing.error, written));
            self.count("disk-error");
        }
        self.signal(
            machine,
            Signal::DiskOperation {
                subject: &info,
                key,
                delay,
                fails: error.is_some(),
            },
        );
        // The node's limits are one stall timeout for a write and six for a sync. A pause of the process may add to the delay.
        let is_long = delay > SECOND / 2 && {
            let stall = self.machines[machine].config().disk_stall_timeout_ms() * (SECOND / 1000);
            delay > if syncs { stall * 9 / 2 } else { stall * 3 / 5 }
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
            true => self.blocked.push((machine, delay, completion)),
            false => self.schedule(self.now + delay, completion),
        }
    }

    pub(crate) fn disk_done(
        &mut self,
        machine: MachineId,
        op: OpId,
        token: Token,
        error: Option<(DiskError, u64)>,
    ) {
        let time = self.machines[machine].clock.now(self.now).wall;
        let disk = &mut self.machines[machine].disk;
        disk.set_time(time);
        let result = match error {
            None => disk.complete(op),
            Some((error, written)) => disk.fail(op, error, written),
        };
        if result == Err(DiskError::Full) {
            self.count("disk-full");
        }
        self.maybe_begin_batch(machine);
        self.step_node(machine, Input::Disk { token, result });
    }
}

/// Whether the effect is for an actor's local connection, which the simulated network does not know.
fn is_local(effect: &Effect) -> bool {
    let (Effect::Send { conn, .. }
    | Effect::Close { conn, .. }
    | Effect::Pause { conn }
    | Effect::Resume { conn }
    | Effect::Spill { conn }
    | Effect::FrameLimit { conn, .. }) = effect
    else {
        return false;
    };
    is_probe(*conn)
}
