//! A broker removes the directory of a replica that was reassigned or whose topic was deleted.

use std::collections::{BTreeMap, BTreeSet};

use trialog_core::ids::Uuid;
use trialog_sim_base::clock::SECOND;

use super::{Checked, Context, ensure};

/// The time for the operations in flight on a log to finish, and for the rename of its directory, on a healthy disk.
const REMOVAL_TIMEOUT: u64 = 15 * SECOND;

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
        if cx.may_step_down() || cx.machine.slow_until.max(cx.machine.paused_until) > cx.now {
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
            ensure!(
                cx.now < since + REMOVAL_TIMEOUT,
                Assignment,
                "broker {} still has the directory {dir} {} ms after its replica was removed",
                cx.id,
                cx.ms_since(since)
            );
        }
        Ok(())
    }
}
