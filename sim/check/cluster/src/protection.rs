//! Knows which partitions must survive the damage of one broker.

use std::collections::{BTreeMap, BTreeSet};

use trialog_base::config::{broker_key, topic_key};
use trialog_metadata::{Image, Resource, features};
use trialog_sim_base::net::MachineId;
use trialog_sim_machine::{Machine, machine_of};
use trialog_sim_model::observation::Check;
use trialog_sim_model::{Log, Model};
use trialog_wire::ids::Uuid;

/// The checker's view of which replicas are not the only ones with their records.
#[derive(Clone, Debug, Default)]
pub struct Protection {
    /// The ISR and ELR, if every committed record is on at least two of them and stays electable.
    electable: BTreeMap<Log, Option<Vec<MachineId>>>,
    /// The topics that have had relaxed flushing.
    relaxed: BTreeSet<Uuid>,
}

impl Check for Protection {
    fn on_metadata(&mut self, image: &Image, machines: &[Machine], model: &mut Model) {
        self.electable.clear();
        // Self-healing gives up the absent replica of a pair, which may be the intact one.
        let balance = image.config(&Resource::all_brokers());
        let heals = balance.contains_key(broker_key::TRIALOG_BALANCE.name)
            || !machines[0].config().trialog_balance().is_empty();
        let has_elr = (image.features).contains_key(features::ELIGIBLE_LEADER_REPLICAS_VERSION);
        for topic in image.topics.iter() {
            let resources = [Resource::topic(topic.name.clone()), Resource::all_brokers()];
            let configured = resources.iter().find_map(|resource| {
                let value = image
                    .config(resource)
                    .get(topic_key::MIN_INSYNC_REPLICAS.name);
                value?.parse().ok()
            });
            let min_isr = configured.unwrap_or(machines[0].config().min_insync_replicas());
            let rules = model.topics.rules_in(image, topic.id);
            self.relaxed.extend(rules.loose_flush.then_some(topic.id));
            let is_guaranteed =
                has_elr && min_isr >= 2 && !rules.unclean && !self.relaxed.contains(&topic.id);
            for (index, state) in &topic.partitions {
                let is_guaranteed = is_guaranteed && !(heals && state.replicas.len() == 2);
                let is_moving =
                    !(state.adding_replicas.is_empty() && state.removing_replicas.is_empty());
                let electable = state.isr.iter().chain(&state.elr);
                let electable = Vec::from_iter(electable.filter_map(|id| machine_of(*id)));
                self.electable.insert(
                    Log {
                        topic: topic.id,
                        index: *index,
                    },
                    (is_guaranteed && !is_moving).then_some(electable),
                );
            }
        }
    }
}

impl Protection {
    /// Whether the log with this name keeps its committed records if `machine` loses them. The log of a deleted topic has none.
    pub fn is_protected(&self, machine: MachineId, dir: &str, model: &Model) -> bool {
        let log = model.replicas().log_named(dir);
        let electable = log.and_then(|log| self.electable.get(&log));
        electable.is_none_or(|electable| electable.iter().flatten().any(|other| *other != machine))
    }
}
