//! Follows the replicas that the table of damage has hit, and knows which partitions must survive that.
//!
//! A damaged replica may lack committed records although it is in the ISR or ELR. It is exempt from the rules about its own files until it
//! has caught up. The other replicas, and all that clients see, stay under every rule.

use std::collections::{BTreeMap, BTreeSet};

use trialog_core::config::{broker_key, topic_key};
use trialog_core::ids::{PartitionIndex, Uuid};
use trialog_core::metadata::{Image, Resource, features};
use trialog_sim_base::clock::SECOND;
use trialog_sim_base::machine::{Machine, machine_of};
use trialog_sim_base::net::MachineId;
use trialog_sim_model::Model;
use trialog_sim_model::image::METADATA_LOG;
use trialog_sim_model::observation::Check;

/// The checker's view of which replicas are not the only ones with their records.
#[derive(Clone, Debug, Default)]
pub struct Protection {
    /// By log name: the ISR and ELR, if every committed record is on at least two of them and stays electable.
    electable: BTreeMap<String, Option<Vec<MachineId>>>,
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
                    format!("{}-{index}", topic.name),
                    Some(electable).filter(|_| is_guaranteed && !is_moving),
                );
            }
        }
    }
}

impl Protection {
    /// Whether the log with this name keeps its committed records if `machine` loses them. The log of a deleted topic has none.
    pub fn is_protected(&self, machine: MachineId, log: &str) -> bool {
        self.electable.get(log).is_none_or(|electable| {
            let mut electable = electable.iter().flatten();
            electable.any(|other| *other != machine)
        })
    }
}

/// Ends the exemption of the damaged replicas that have caught up. Returns whether all have.
pub fn audit(machines: &[Machine], model: &mut Model) -> bool {
    let now = model.now;
    model.corruption.retain_damaged(|machine, log| {
        // A leader may still count on what the previous process had fetched.
        let has_settled = machines[machine].serves() && machines[machine].ready_at + SECOND <= now;
        log == METADATA_LOG || !has_settled || is_behind(machines, machine, log).unwrap_or(false)
    });
    model
        .corruption
        .damaged_logs()
        .all(|log| log == METADATA_LOG)
}

/// Whether a replica is not in sync with a leader that serves; `None` if the machine no longer has that replica.
fn is_behind(machines: &[Machine], machine: MachineId, log: &str) -> Option<bool> {
    let (topic, index) = log.rsplit_once('-')?;
    let images = machines
        .iter()
        .filter_map(Machine::node)
        .map(|node| node.image());
    let image = images.max_by_key(|image| image.offset)?;
    let (topic, index) = (image.topics.id(topic)?, index.parse().ok()?);
    let state = image.topics.partition(topic, index)?;
    let is_member = |ids: &[i32]| ids.iter().any(|id| machine_of(*id) == Some(machine));
    is_member(&state.replicas).then_some(())?;
    let replica_on = |at: MachineId| {
        let replica = machines
            .get(at)?
            .node()?
            .partitions()
            .find(topic, PartitionIndex(index))?;
        let is_current = replica.assignment().leader_epoch == state.leader_epoch;
        (is_current && replica.is_open() && !replica.is_truncating()).then_some(replica)
    };
    let leader = machine_of(state.leader.0).and_then(replica_on);
    let is_in_sync = leader
        .zip(replica_on(machine))
        .is_some_and(|(leader, replica)| {
            leader.leads()
                && leader.has_enough_replicas()
                && is_member(&state.isr)
                && replica.acknowledged() >= leader.high_watermark()
        });
    Some(!is_in_sync)
}
