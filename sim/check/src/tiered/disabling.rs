//! Decides when a replica may drop its remote records because the operator has turned tiering off.
//!
//! Without tiering, a replica starts at its first local segment. It may apply "off" and "on" in one
//! step, so its configuration need not show that. The metadata offsets decide: if tiering was off up
//! to offset 50, a replica that was last tiered at 40 may drop. One that was tiered at 60 may not,
//! even if it replays the metadata after a restart.

use std::collections::BTreeMap;

use trialog_base::config::tiering;
use trialog_metadata::Resource;
use trialog_sim_base::net::MachineId;
use trialog_sim_machine::Machine;
use trialog_sim_model::Model;
use trialog_wire::ids::Offset;

use super::{Key, TieredModel, key_of};

/// Both maps have the greatest metadata offset at which that was seen.
#[derive(Clone, Debug, Default)]
pub(super) struct Disabling {
    /// Tiering was off for a topic.
    off: BTreeMap<String, Offset>,
    /// A replica was online and tiered.
    tiered: BTreeMap<(MachineId, Key), Offset>,
}

impl TieredModel {
    pub(super) fn note_dropped_tiers(
        &mut self,
        machine: &Machine,
        at: MachineId,
        model: &mut Model,
    ) {
        let Some(node) = machine.node().filter(|_| !model.tiers.disabled.is_empty()) else {
            return;
        };
        let (image, Disabling { off, tiered }) = (node.image(), &mut self.disabling);
        for topic in &model.tiers.disabled {
            let properties = image.config(&Resource::topic(topic.clone().into()));
            if !tiering::is_enabled(node.config(), properties) {
                let last = off.entry(topic.clone()).or_insert(image.offset);
                *last = image.offset.max(*last);
            }
        }
        for view in node.store().logs().filter_map(|log| node.store().view(log)) {
            let Some(&off) = off.get(view.topic) else {
                continue;
            };
            let tiered = tiered.entry((at, key_of(&view))).or_insert(off);
            let observed = self.partitions.entry(key_of(&view)).or_default();
            let has_dropped = *tiered <= off && view.log_start == view.start;
            if has_dropped {
                observed.durable_start = observed.durable_start.max(view.start.0);
            }
            if has_dropped && observed.log_start < view.start.0 {
                observed.log_start = view.start.0;
                let name = format!("{}-{}", view.topic, view.partition);
                model.remote_records_dropped(&name, view.start.0);
            }
            if view.health.is_online() && view.config.tiering.is_some() {
                *tiered = image.offset.max(*tiered);
            }
        }
    }
}
