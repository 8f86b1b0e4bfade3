//! The scenario commands that change and show the voters of a dynamic quorum.

use trialog_sim_base::net::MachineId;
use trialog_sim_machine::node_id;
use trialog_sim_machine::voter_set::Replica;
use trialog_sim_model::voters::Change;
use trialog_wire::ids::ConnId;
use trialog_wire::wire::ErrorCode;

use super::Runner;
use crate::world::actors::operator::Operator;

impl Runner {
    /// Sends one request to add or remove `voter`, to the controller of `on` or else to the active one.
    pub(crate) fn change_voter(
        &mut self,
        on: Option<MachineId>,
        voter: MachineId,
        is_added: bool,
        waits: bool,
    ) -> String {
        let Some(machine) = on.or(self.env.active_controller().map(|(at, _)| at)) else {
            return "there is no active controller".to_owned();
        };
        let replica = self.env.machines[voter].replica();
        let listed = self
            .env
            .host
            .checker
            .voters()
            .committed()
            .get(node_id(voter));
        let change = match is_added {
            true => Change::Add(replica),
            false => Change::Remove(
                listed
                    .filter(|listed| listed.is_lost(&self.env.machines))
                    .unwrap_or(replica),
            ),
        };
        match self
            .env
            .with(|operator: &mut Operator, env| operator.request_now(env, change, machine))
        {
            None => "not sent: the node is down, or a lost voter must be removed first".to_owned(),
            Some(request) if waits => self.await_result(request),
            Some(request) => {
                self.unread.push_back(request);
                "sent".to_owned()
            }
        }
    }

    /// The response to the oldest change that was sent without waiting, if there is one.
    pub(super) fn voter_response(&mut self) -> Option<String> {
        let request = self.unread.pop_front()?;
        Some(self.await_result(request))
    }

    fn await_result(&mut self, request: ConnId) -> String {
        self.until(|runner| runner.env.actor::<Operator>().result(request).map(describe))
    }

    /// Returns right after the step in which the leader of a later epoch opens it.
    pub(crate) fn election(&mut self) -> String {
        let epoch = |runner: &Runner| {
            runner
                .env
                .active_controller()
                .map(|(_, node)| node.quorum().epoch())
        };
        let before = epoch(self);
        self.until(|runner| (epoch(runner) > before).then(|| "elected".to_owned()))
    }

    /// The voters that each node uses. Scenarios have no periodic audit, so this also checks the snapshots.
    pub(crate) fn voters(&mut self) -> String {
        self.env.host.checker.audit_voters(&self.env.machines);
        if let Some(violation) = self.broken() {
            return violation;
        }
        let lines = (1..).zip(&self.env.machines).map(|(id, machine)| {
            let Some(quorum) = machine.node().map(|node| node.quorum()) else {
                return format!("node {id}: down");
            };
            let voters = quorum.voters().keys().map(Replica::from).map(|voter| {
                let note = if voter.is_lost(&self.env.machines) {
                    " (old disk)"
                } else {
                    ""
                };
                format!("{}{note}", voter.id)
            });
            format!("node {id}: voters {}", Vec::from_iter(voters).join(","))
        });
        Vec::from_iter(lines).join("\n")
    }
}

fn describe(response: Option<ErrorCode>) -> String {
    match response {
        None => "the connection was lost".to_owned(),
        Some(ErrorCode::NONE) => "committed".to_owned(),
        Some(code) => code.to_string(),
    }
}
