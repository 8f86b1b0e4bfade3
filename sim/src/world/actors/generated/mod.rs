//! Sends generated requests for every API, as every kind of principal, and checks their authorization.
//!
//! The requests go to a [`Fork`] of a node, which is then dropped. So they meet the cluster's real topics, groups, transactions and ACLs,
//! and may do any harm to them without disturbing the run.
//!
//! A table of the rights that Kafka requires decides, for each resource, whether it must be served
//! or denied. A denial must write and reveal nothing, and a listing must be a super user's without
//! the hidden resources.
//!
//! A fork has no timers and no followers of its partitions, so a generated request that waits for
//! either gets no response, and only its writes are checked. The same holds for changes of the
//! metadata if the controller listener needs a login.

mod deletion;
mod fork;
mod series;

use std::collections::BTreeSet;

use trialog_core::mutant::{self, Mutant};
use trialog_sim_base::Subject;
use trialog_sim_base::choice::Draws;
use trialog_sim_base::clock::SECOND;
use trialog_sim_client::generator::Entities;
use trialog_sim_env::{Actor, Stage};
use trialog_sim_machine::node_id;

use crate::plan::Plan;
use crate::world::host::{Env, Simulation};
use fork::Fork;
use series::{Series, Stop};

/// The time between two forks.
const INTERVAL: u64 = 7 * SECOND;

#[derive(Clone, Debug, Default)]
pub struct GeneratedRequests {
    seed: u64,
    allow_everyone: bool,
    forks: u64,
    /// The groups and transactional ids that the forks have listed.
    entities: Entities,
    /// The mutants that a fork has reached, and how often the enabled one has changed a decision in a fork.
    reached: BTreeSet<Mutant>,
    mattered: u64,
}

impl Actor<Simulation> for GeneratedRequests {
    fn start(&mut self, env: &mut Env, plan: &Plan) {
        if let Some(acls) = plan.cluster.acls {
            (self.seed, self.allow_everyone) = (plan.seed, acls.allow_everyone);
            env.set_timer::<Self>(INTERVAL.min(plan.duration.0 * 2 / 3));
        }
    }

    fn on_timer(&mut self, env: &mut Env) {
        if env.stage == Stage::Safety {
            // Try again soon if no node serves.
            let delay = self.run_fork(env).map_or(SECOND, |()| INTERVAL);
            env.set_timer::<Self>(env.now + delay);
        }
    }
}

impl GeneratedRequests {
    pub(super) fn entities(&self) -> &Entities {
        &self.entities
    }

    pub fn has_reached(&self, mutant: Mutant) -> bool {
        self.reached.contains(&mutant)
    }

    pub fn mattered(&self) -> u64 {
        self.mattered
    }

    fn run_fork(&mut self, env: &mut Env) -> Option<()> {
        self.forks += 1;
        let mut draws = Draws::new(self.seed, "generated requests", self.forks);
        // The active controller serves the most APIs.
        let candidates = env.machines.iter().enumerate().flat_map(|(machine, host)| {
            let node = host
                .node()
                .filter(|_| host.serves() && !host.stopping && host.paused_until < env.now);
            vec![machine; node.map_or(0, |node| if node.controller().is_active() { 4 } else { 1 })]
        });
        let machine = draws.choose(candidates)?;
        let host = &env.machines[machine];
        let voters = env.host.checker.voters().in_force(host).0.iter().copied();
        let followers = voters.filter(|voter| voter.id != node_id(machine) && !env.has_sasl);
        let mut fork = Fork::new(host, env.now, followers.collect())?;
        let before = fork.node.mutants();
        let series = Series {
            fork: &mut fork,
            draws,
            entities: &mut self.entities,
            allow_everyone: self.allow_everyone,
            has_broker_listener: host.roles().broker,
            has_controller_listener: host.roles().controller && !env.has_sasl,
        };
        let violation = run(series).err().flatten();
        let after = fork.node.mutants();
        self.mattered += after.mattered() - before.mattered();
        self.reached.extend(
            mutant::ALL
                .into_iter()
                .filter(|mutant| after.has_reached(*mutant)),
        );
        if let Some((rule, why)) = violation {
            env.host.checker.violate_of(
                Subject::Node(machine),
                rule,
                format!("a fork of node {} {why}", machine + 1),
            );
        }
        Some(())
    }
}

fn run(mut series: Series) -> Result<(), Stop> {
    series.send_generated()?;
    if series.has_broker_listener {
        deletion::check(&mut series)?;
    }
    series.finish()
}
