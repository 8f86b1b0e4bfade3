//! Decides at each request and at each tick which fault comes, and injects it.

use trialog_sim_base::faults::Scope;
use trialog_sim_env::plan::NodeTarget;
use trialog_wire::ids::{ConnId, NodeId};

use super::{ELECTION_TIME, Output, Phase, Run, TICK};
use crate::faults::{
    Aim, Batch, Condition, Disruption, Due, Fit, Kind, Moment, Planned, Recipient, Request, Script,
    Target, Trigger,
};
use crate::history::{Action, Process};
use crate::proxy::{Connection, Observed};

impl Run {
    /// Call before the request is relayed.
    pub(super) fn on_action(&mut self, connection: &mut Connection, observed: Observed) {
        let (now, request) = (self.now(), self.describe_request(connection, observed));
        let action = request.action;
        if self.history.clients.is_stopping {
            self.hits.on_action_at_stop(now, action);
        } else {
            self.hits.on_action(now, action, request.gets_response);
        }
        if let Some(process) = request.process {
            self.readiness.on_action(now, process, action);
            self.dependencies
                .broker_conns
                .insert(process, connection.id);
        }
        if self.is_waiting() && matches!(action, Action::Read | Action::Write) {
            self.begin_faults();
        }
        self.count(&request);
        // A request to a broker that is down would waste the fault.
        if self.is_healed() || !self.cluster.view().serves(connection.node) {
            return;
        }
        if let Some(due) = self.take_planned_fault(&request) {
            self.inject_planned(&due, connection, &request);
        } else if let Some(fault) = self.take_drawn_fault(&request) {
            let is_aimed = self.is_exposed && fault.kind == Kind::Instance(Disruption::Kill);
            let awaited = is_aimed.then_some(Condition::CommittedWithoutResult);
            self.inject(&fault, connection, &request, Occasion::drawn(awaited));
        }
    }

    /// Call after a response has been relayed.
    pub(super) fn on_response(&mut self, connection: &mut Connection, correlation_id: i32) {
        self.rearm_lost_response(connection.id, correlation_id);
        let key = Some((connection.id, correlation_id));
        for (due, request) in self.script.on_response(|request| request.key() == key) {
            if !self.is_healed() {
                self.inject_planned(&due, connection, &request);
            }
        }
    }

    /// Arms the drawn faults whose time has come, and injects those that need no request.
    pub(super) fn advance_faults(&mut self) {
        let (now, aim) = (self.now(), self.aim());
        self.is_exposed = aim == Some(Aim::Found)
            || (self
                .script
                .waits_for(now, Condition::CommittedWithoutResult)
                && self.has_exposed_input() == Some(true));
        self.inject_due_faults();
        self.advance_call_draw();
        let Phase::Faults { schedule, .. } = &mut self.phase else {
            return;
        };
        schedule.advance(now, &self.hits, self.readiness.is_any_working(now), aim);
        let due = Vec::from_iter(std::iter::from_fn(|| {
            schedule.take_due(now, None, |_| !self.dependencies.awaits_takeover(now))
        }));
        for fault in due {
            self.inject_untargeted(&fault);
        }
    }

    /// Injects the planned faults that need no request. One whose role no node has keeps waiting.
    pub(super) fn inject_due_faults(&mut self) {
        for due in self.script.due(self.now()) {
            if let Some(first) = self.inject_untargeted(&due.fault) {
                self.on_planned_fault(&due, first, None);
            }
        }
    }

    fn describe_request(&self, connection: &Connection, observed: Observed) -> Request {
        let history = &self.history;
        let attempts = history.sends.attempts[observed.attempts].iter();
        let batches = attempts.filter_map(|attempt| {
            let position = |id| self.feeder.as_ref()?.position(id);
            let ids = attempt
                .records
                .iter()
                .flat_map(|digest| history.ids(digest));
            Some(Batch {
                topic: history.logs.get(attempt.partition)?.topic.clone(),
                ids: ids.map(|id| (id, position(id))).collect(),
            })
        });
        let batches = Vec::from_iter(batches);
        Request {
            action: observed.action,
            recipient: Recipient::Broker {
                conn: connection.id,
                correlation_id: observed.correlation_id,
                client: observed.client,
            },
            process: history.clients[observed.client].process,
            group: observed.group,
            is_test_input: !batches.is_empty()
                && batches.iter().all(|batch| self.is_test_input(&batch.topic)),
            batches,
            gets_response: observed.gets_response,
        }
    }

    fn take_planned_fault(&mut self, request: &Request) -> Option<Due> {
        let mut script = std::mem::take(&mut self.script);
        let due = self.take_due(&mut script, request);
        self.script = script;
        due
    }

    /// The first fault of `script` that comes at this request.
    pub(super) fn take_due(&self, script: &mut Script, request: &Request) -> Option<Due> {
        let now = self.now();
        // These requests were sent before the process got its last fault.
        if request
            .process
            .is_some_and(|process| self.readiness.is_disrupted(now, process))
        {
            return None;
        }
        script.on_request(now, request, |kind, condition| {
            self.holds(condition, kind, request)
        })
    }

    fn take_drawn_fault(&mut self, request: &Request) -> Option<Planned> {
        let Phase::Faults { schedule, .. } = &mut self.phase else {
            return None;
        };
        let mut taken = std::mem::take(schedule);
        let fault = taken.take_due(self.now(), Some(request.action), |kind| match kind {
            Kind::Instance(_) => {
                let has_turn = self.is_exposed || !self.dependencies.draw.has_turn();
                has_turn
                    && request.process.is_some()
                    && self.holds(Condition::AtWork, kind, request)
            }
            _ if self.dependencies.awaits_takeover(self.now()) => false,
            Kind::LostResponse => request.gets_response,
            _ => true,
        });
        if let Phase::Faults { schedule, .. } = &mut self.phase {
            *schedule = taken;
        }
        fault
    }

    fn inject_planned(&mut self, due: &Due, connection: &mut Connection, request: &Request) {
        let occasion = Occasion {
            fit: due.fit,
            moment: due.moment,
            condition: due.condition,
        };
        if let Some(first) = self.inject(&due.fault, connection, request, occasion) {
            self.on_planned_fault(due, first, Some(connection.id));
            self.watch_lost_response(due, request);
        }
    }

    fn on_planned_fault(&mut self, due: &Due, first: usize, conn: Option<ConnId>) {
        let injected = self.faults()[first].clone();
        self.script.on_injected(due, injected, conn);
    }

    /// Returns the index of its first entry in [`Run::faults`], unless it has found no target.
    fn inject_untargeted(&mut self, fault: &Planned) -> Option<usize> {
        let (first, at) = (self.faults().len(), self.saved_time(false));
        self.injector
            .inject_untargeted(&mut self.cluster, fault, "");
        self.injector.save_from(first, at, None);
        self.faults().get(first)?;
        self.hits.on_injected(self.now(), fault, None);
        Some(first)
    }

    /// The same for a fault at a request.
    fn inject(
        &mut self,
        fault: &Planned,
        connection: &mut Connection,
        request: &Request,
        occasion: Occasion,
    ) -> Option<usize> {
        let (now, first, at) = (self.now(), self.faults().len(), self.saved_time(true));
        let mut anchor = self.anchor(fault.kind, request, occasion.condition);
        anchor.moment = occasion.moment;
        let client = request.client()?;
        match (fault.kind, request.process) {
            (Kind::LostResponse, _) if !connection.lose_response() => return None,
            // The response may outrun the crash, and a test has no second fault to make up for it.
            (Kind::CoordinatorCrash, _) if self.test.is_some() => _ = connection.lose_response(),
            (Kind::ForcedRebalance, _) => self
                .evictions
                .add(self.history.clients.take_members(client), now),
            (Kind::Instance(_), None) => return None,
            (Kind::Instance(disruption), Some(process)) => {
                self.disrupt(process, disruption, fault.duration, Some(connection.id));
            }
            (Kind::Dependency(_), _) => self.inject_outage(None, fault.duration, None),
            _ => {}
        }
        let client = self.history.clients[client].name.clone();
        let trigger = Trigger {
            node: connection.node,
            instance: request.process.map_or(1, |process| process.instance),
            occasion: occasion.describe(request.action, &client),
            client,
        };
        if matches!(fault.kind, Kind::Cluster(_)) {
            let fault = aimed_at_broker(fault, connection.node);
            self.injector
                .inject_untargeted(&mut self.cluster, &fault, &trigger.occasion);
        } else {
            self.injector
                .inject_targeted(&mut self.cluster, fault, &trigger);
        }
        self.injector.save_from(first, at, Some(&anchor));
        self.faults().get(first)?;
        self.hits.on_injected(now, fault, Some(request.action));
        if fault.kind.outlasts_session() {
            self.failover = now..now + fault.duration.min(self.session() + ELECTION_TIME);
        }
        Some(first)
    }

    /// `conn` is a connection of the process to a broker, which shows whether the fault reaches it.
    pub(super) fn disrupt(
        &mut self,
        process: Process,
        disruption: Disruption,
        duration: u64,
        conn: Option<ConnId>,
    ) {
        let now = self.now();
        self.outputs
            .push(Output::Disrupt(process, disruption, duration));
        if let Some(conn) = conn {
            self.effects.watch(now, conn, disruption, duration);
        }
        if disruption == Disruption::Pause {
            let members = self.history.clients.take_members_of(process);
            self.evictions.add(members, now + 5 * TICK);
            self.readiness.on_disrupted(process, now + duration);
        } else {
            self.readiness.on_disrupted(process, u64::MAX);
        }
    }
}

/// How a fault has met its request.
#[derive(Clone, Copy)]
struct Occasion {
    fit: Fit,
    moment: Option<Moment>,
    /// It has waited for this.
    condition: Option<Condition>,
}

impl Occasion {
    fn drawn(condition: Option<Condition>) -> Occasion {
        Occasion {
            fit: Fit::Exact,
            moment: None,
            condition,
        }
    }

    fn describe(self, action: Action, client: &str) -> String {
        let moment = match self.moment {
            Some(Moment::Response) => "after the response to",
            Some(Moment::Request) | None => "at",
        };
        let fit = match self.fit {
            Fit::Exact => "",
            Fit::AfterDeadline => ", after its deadline",
            Fit::OtherRequest => ", because the planned request did not come",
        };
        format!(", {moment} {} by {client}{fit}", action.describe())
    }
}

/// A fault of the simulator for which the plan names no node hits the broker that has the request.
fn aimed_at_broker(fault: &Planned, node: NodeId) -> Planned {
    let mut fault = fault.clone();
    if fault.is_node_drawn && matches!(fault.kind.scope(), Scope::Node | Scope::Link) {
        let broker = Target::Node(NodeTarget::Id(node.0.unsigned_abs() as usize));
        let drawn = std::mem::replace(&mut fault.node, broker);
        if fault.peer == fault.node {
            fault.peer = drawn;
        }
    }
    fault
}
