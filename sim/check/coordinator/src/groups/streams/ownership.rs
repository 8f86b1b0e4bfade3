//! Task ownership. A member owns a task from its assignment until the member reports that it has stopped it, or leaves the group.
//!
//! An active task has one owner, and a task has one owner in each process. A member gets a task of its target as soon as that allows it.

use trialog_wire::wire::Str;

use super::messages::{Task, Tasks};
use super::{Member, Streams};
use crate::groups::context::Context;

impl Streams {
    /// Takes the tasks that a heartbeat of member `id` has left `assigned` to it.
    pub(super) fn adopt_assignment(
        &mut self,
        cx: &Context,
        id: &Str,
        reported: Option<&Tasks>,
        assigned: Tasks,
    ) -> Result<(), String> {
        let (goal, mut member) = (self.assignment_epoch, self.members[id].clone());
        let was_revoking = member.is_revoking();
        member.release(reported);
        let is_at_goal = member.is_settled && member.epoch == goal && assigned == member.assigned;
        if member.is_revoking() || is_at_goal {
            // Nothing may change, which the comparison of the descriptions checks.
            return self.check_owners(id);
        }
        let before = std::mem::replace(&mut member.assigned, assigned);
        member.owned.retain(|task, _| {
            member.assigned.contains(task) || !task.continues_in(&member.assigned)
        });
        for task in &member.assigned {
            member.owned.entry(task.clone()).or_insert(goal);
        }
        member.release(reported);
        member.restart_revocation(cx);
        member.previous_epoch = member.epoch;
        member.epoch = match member.is_revoking() {
            // The next epoch fences commits for the tasks that it has just released.
            true => goal.min(member.epoch + i32::from(was_revoking)),
            false => goal,
        };
        member.is_settled = !member.is_revoking() && member.assigned == member.target;
        self.members.insert(id.clone(), member);
        self.check_owners(id)
            .and_then(|()| self.check_progress(id, &before))
    }

    fn check_owners(&self, id: &Str) -> Result<(), String> {
        self.members[id]
            .assigned
            .iter()
            .try_for_each(|task| match self.rival(id, task) {
                Some((rival, role)) => Err(format!(
                    "{id} has the task {task} while {rival} owns {role}"
                )),
                None => Ok(()),
            })
    }

    fn check_progress(&self, id: &Str, before: &Tasks) -> Result<(), String> {
        let member = &self.members[id];
        if let Some(task) = member
            .assigned
            .iter()
            .find(|task| !task.continues_in(&member.target))
        {
            return Err(format!(
                "{id} keeps the task {task}, which is not in its target"
            ));
        }
        let is_due = |task: &&Task| {
            (!member.is_revoking() || before.contains(task)) && self.rival(id, task).is_none()
        };
        match member.target.difference(&member.assigned).find(is_due) {
            Some(task) => Err(format!(
                "{id} does not get the task {task}, although it is free"
            )),
            None => Ok(()),
        }
    }

    /// Another member, and its role in `task`, that rules out giving it to member `id`.
    fn rival(&self, id: &Str, task: &Task) -> Option<(&Str, &Task)> {
        let process = &self.members[id].process;
        self.members
            .iter()
            .filter(|(other, _)| *other != id)
            .find_map(|(other, member)| {
                let conflicts = |role: &&Task| {
                    role.id == task.id
                        && (member.process == *process || role.is_active && task.is_active)
                };
                Some((other, member.owned.keys().find(conflicts)?))
            })
    }
}

impl Member {
    /// The member gives up the tasks that it has lost, once it reports none of them.
    fn release(&mut self, reported: Option<&Tasks>) {
        let is_lost = |task: &Task| {
            self.owned
                .keys()
                .any(|owned| owned.id == task.id && !self.assigned.contains(owned))
        };
        if reported.is_some_and(|reported| !reported.difference(&self.assigned).any(is_lost)) {
            self.owned.retain(|task, _| self.assigned.contains(task));
        }
    }
}
