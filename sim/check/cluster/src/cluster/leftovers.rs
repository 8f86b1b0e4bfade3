//! A broker removes the directory of a replica that was reassigned or whose topic was deleted.

use std::collections::{BTreeMap, BTreeSet};

use trialog_sim_model::Log;
use trialog_sim_model::ledger::Debtor;
use trialog_sim_model::replicas::{ReplicaHistory, ReplicaId};

use super::{Context, Suspicion, suspect_if_overdue};
use crate::replicas::REMOVAL_TIMEOUT;

#[derive(Clone, Debug, Default)]
pub(super) struct Leftovers {
    /// The partitions that this process has had open.
    opened: BTreeSet<Log>,
    /// When each replica's directory was first seen without an assignment.
    unassigned: BTreeMap<ReplicaId, u64>,
}

impl Leftovers {
    pub fn audit(&mut self, cx: Context<'_>, suspicion: &mut Suspicion, history: &ReplicaHistory) {
        let open = cx.node.partitions().iter().filter(|it| it.is_open());
        self.opened.extend(open.map(Log::of));
        let previous = std::mem::take(&mut self.unassigned);
        if cx.may_step_down() {
            return;
        }
        let disk = &cx.machine.disk;
        for &log in &self.opened {
            let dir = history.name(log);
            let state = cx.node.image().topics.partition(log.topic, log.index);
            let exists_in = |root| {
                disk.content(root, &[dir], "partition.metadata")
                    .is_some_and(|file| file.ends_with(log.topic.to_string().as_bytes()))
            };
            if state.is_some_and(|state| state.replicas.contains(&cx.id))
                || !(0..disk.roots()).any(exists_in)
            {
                continue;
            }
            let replica = history.held_by(cx.at, log);
            let since = previous.get(&replica).copied().unwrap_or(cx.now);
            self.unassigned.insert(replica, since);
            let removal = Debtor::Node(cx.at)
                .owes_since(since)
                .within(REMOVAL_TIMEOUT);
            suspect_if_overdue!(
                suspicion,
                cx,
                removal,
                Assignment,
                "broker {} has not removed the directory {dir} of its former replica",
                cx.id
            );
        }
    }
}
