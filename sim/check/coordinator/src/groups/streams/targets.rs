//! The rules for a target assignment: it is timely, complete and balanced, and moves no active task without need.

use std::collections::{BTreeMap, BTreeSet};

use trialog_base::collect::{map_of, set_of};
use trialog_base::config::broker_key;
use trialog_wire::wire::Str;
use trialog_wire::wire::streams_group_describe_response::DescribedGroup;

use super::Streams;
use super::messages::described_tasks;
use crate::groups::context::Context;

/// Each task, and whether it has state.
type AllTasks = BTreeMap<(Str, i32), bool>;

impl Streams {
    /// Takes the epochs and targets that a heartbeat has left.
    pub(super) fn adopt_targets(
        &mut self,
        cx: &Context,
        decided: &DescribedGroup,
        tasks: &AllTasks,
    ) -> Result<(), String> {
        self.epoch = decided.group_epoch.clamp(self.epoch, self.epoch + 1);
        let interval_ms = cx.setting(broker_key::GROUP_STREAMS_ASSIGNMENT_INTERVAL_MS);
        let is_delayed = self.initial_delay_end > Some(cx.now.mono)
            || self
                .assigned_at_ms
                .is_some_and(|at| (at..at + interval_ms).contains(&cx.now.wall.0));
        if self.assignment_epoch < self.epoch {
            if is_delayed {
                return Ok(());
            }
            (self.assignment_epoch, self.assigned_at_ms) = (self.epoch, Some(cx.now.wall.0));
            self.replace_targets(decided, tasks)?;
        }
        self.check_targets(
            tasks,
            cx.setting(broker_key::GROUP_STREAMS_NUM_STANDBY_REPLICAS) as usize,
        )
    }

    fn replace_targets(
        &mut self,
        decided: &DescribedGroup,
        tasks: &AllTasks,
    ) -> Result<(), String> {
        let (quota, extra) = (
            tasks.len() / self.members.len(),
            tasks.len() % self.members.len(),
        );
        let (mut kept, mut within_quota, mut above_quota) = (0, 0, 0);
        for decided in &decided.members {
            let Some(member) = self.members.get_mut(&decided.member_id) else {
                continue;
            };
            let mut before = std::mem::replace(
                &mut member.target,
                described_tasks(&decided.target_assignment),
            );
            before.retain(|task| task.is_active && tasks.contains_key(&task.id));
            kept += before.intersection(&member.target).count();
            within_quota += before.len().min(quota);
            above_quota += usize::from(before.len() > quota);
        }
        let possible = within_quota + above_quota.min(extra);
        match kept < possible {
            true => Err(format!(
                "the assignment keeps {kept} active tasks on their members, but could keep {possible}"
            )),
            false => Ok(()),
        }
    }

    fn check_targets(&self, tasks: &AllTasks, standbys: usize) -> Result<(), String> {
        let processes = set_of(self.members.values().map(|member| &member.process));
        let (mut found, mut in_process) = (BTreeMap::<_, [usize; 2]>::new(), BTreeSet::new());
        for (id, member) in &self.members {
            for task in &member.target {
                found.entry(&task.id).or_default()[usize::from(!task.is_active)] += 1;
                if !in_process.insert((&task.id, &member.process)) {
                    return Err(format!("the target has {task} twice in {}", member.process));
                }
            }
            let active = member.target.iter().filter(|task| task.is_active).count();
            if (active * self.members.len()).abs_diff(tasks.len()) >= self.members.len() {
                return Err(format!(
                    "the target gives {active} of {} tasks to {id}, one of {} members",
                    tasks.len(),
                    self.members.len()
                ));
            }
        }
        let standbys = standbys.min(processes.len() - 1);
        let expected = map_of(
            tasks
                .iter()
                .map(|(id, has_state)| (id, [1, standbys * usize::from(*has_state)])),
        );
        let mut ids = expected.keys().chain(found.keys());
        let Some(id) = ids.find(|id| expected.get(*id) != found.get(*id)) else {
            return Ok(());
        };
        let [active, standby] = expected.get(id).copied().unwrap_or_default();
        let [found_active, found_standby] = found.get(id).copied().unwrap_or_default();
        Err(format!(
            "the task {}_{} should have {active} active and {standby} standby owners, but has {found_active} and {found_standby}",
            id.0, id.1
        ))
    }
}
