//! Begins a run with the import of its old topics. Until their promotion has reached every node, no
//! fault is injected, and only the clients that create those topics run.

use trialog_sim_base::clock::MILLISECOND;
use trialog_sim_base::net::ClientId;
use trialog_sim_client::gap_importer::GapImporter;
use trialog_sim_env::Actor;
use trialog_sim_machine::Machine;

use crate::plan::Plan;
use crate::world::host::clients::{self, GAP_IMPORTER};
use crate::world::host::{Env, Simulation};

const INTERVAL: u64 = 10 * MILLISECOND;

/// See the module's documentation.
#[derive(Clone, Debug, Default)]
pub struct OldTopics {
    names: Vec<String>,
    /// The clients that create the topics, while they wait for the start of the import.
    creators: Vec<ClientId>,
}

impl Actor<Simulation> for OldTopics {
    fn start(&mut self, env: &mut Env, plan: &Plan) {
        let mut topics = Vec::new();
        // A shrunk plan may have lost a topic, or its creator.
        for topic in &plan.old_logs.topics {
            if let Some(creator) = plan.creator_of(&topic.name) {
                self.creators.push(creator);
                self.names.push(topic.name.clone());
                topics.push(topic.clone());
            }
        }
        if !topics.is_empty() {
            env.host.clients.held = plan.clients.ids().into_iter().collect();
            clients::add(env, GAP_IMPORTER, Box::new(GapImporter::new(topics)));
            env.set_timer::<Self>(INTERVAL);
        }
    }

    fn on_timer(&mut self, env: &mut Env) {
        let importer = &env.host.clients[GAP_IMPORTER];
        let has_marked = (importer.downcast_ref()).is_some_and(GapImporter::has_marked_topics);
        let is_promoted = |machine: &Machine| {
            let mut names = self.names.iter();
            (machine.node()).is_none_or(|node| !names.any(|name| node.image().is_importing(name)))
        };
        if importer.is_done(&env.host.checker) && env.machines.iter().all(is_promoted) {
            for client in env.host.clients.held.clone() {
                clients::release(env, client);
            }
            return;
        }
        if has_marked {
            for client in std::mem::take(&mut self.creators) {
                clients::release(env, client);
            }
        }
        env.set_timer::<Self>(env.now + INTERVAL);
    }
}
