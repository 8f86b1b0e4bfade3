//! A broker removes the directory of a replica that was reassigned or whose topic was deleted.

use std::collections::{BTreeMap, BTreeSet};

use trialog_core::ids::Uuid;
use trialog_sim_model::ledger::Debtor;

use super::{Checked, Context, ensure_in_time};
use crate::replicas::REMOVAL_TIMEOUT;

#[derive(Clone, Debug, Default)]
pub(super) struct Leftovers {
    /// The replicas that this incarnation has had open, with the names of their directories.
    opened: BTreeSet<(Uuid, i32, String)>,
    /// When each directory was first seen without an assignment.
    unassigned: BTreeMap<(Uuid, i32), u64>,
}

impl Leftovers {
    pub fn audit(&mut self, cx: Context<'_>) -> Checked {
        for replica in cx
            .node
            .partitions()
            .iter()
            .filter(|replica| replica.is_open())
        {
            self.opened.insert((
                replica.topic_id,
                replica.index.0,
                format!("{}-{}", replica.topic, replica.index),
            ));
        }
        let previous = std::mem::take(&mut self.unassigned);
        if cx.may_step_down() {
            return Ok(());
        }
        let disk = &cx.machine.disk;
        for (topic, index, dir) in &self.opened {
            let state = cx.node.image().topics.partition(*topic, *index);
            let exists_in = |root| {
                disk.content(root, &[dir], "partition.metadata")
                    .is_some_and(|file| file.ends_with(topic.to_string().as_bytes()))
            };
            if state.is_some_and(|state| state.replicas.contains(&cx.id))
                || !(0..disk.roots()).any(exists_in)
            {
                continue;
            }
            let since = previous.get(&(*topic, *index)).copied().unwrap_or(cx.now);
            self.unassigned.insert((*topic, *index), since);
            let removal = Debtor::Node(cx.at)
                .owes_since(since)
                .within(REMOVAL_TIMEOUT);
            ensure_in_time!(
                cx,
                removal,
                Assignment,
                "broker {} has not removed the directory {dir} of its former replica",
                cx.id
            );
        }
        Ok(())
    }
}
