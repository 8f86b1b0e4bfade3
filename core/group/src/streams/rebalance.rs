//! The three steps of a rebalance: a new group epoch, its target assignment, and the reconciliation of each member.

use trialog_base::event::{Event, EvictionReason, GroupEvent, RebalanceReason};
use trialog_base::mutate;
use trialog_wire::{Str, StreamsGroupMetadataValue, StreamsGroupTargetAssignmentMetadataValue};

use super::assignor::{self, Candidate};
use super::records::{Key, current_value, target_value};
use super::{Layout, Member, StreamsContext, StreamsGroup, Target, Task, settings};
use crate::CoordinatorContext;
use crate::epochs::{CurrentAssignment, Goal, JOIN, MemberState, Unit, is_recent};
use crate::instrumentation::{Mark, Mutant};

/// `validated_topology_epoch` while the topics are not ready.
const NOT_VALIDATED: i32 = -1;

impl StreamsContext<'_, '_> {
    /// Starts a new group epoch after a `change` of a member, or if the topics or the settings have changed.
    pub(super) fn bump_epoch_if_due(&mut self, change: Option<(RebalanceReason, &Str)>) {
        let group = &mut *self.group;
        let mut metadata = group.metadata.clone();
        if let (None, Some(topology)) = (&group.layout, &group.topology) {
            let layout = Layout::new(topology, self.ctx.image, self.ctx.mutants);
            metadata.metadata_hash = group.topics.hash(self.ctx.image);
            metadata.validated_topology_epoch = layout
                .problem
                .as_ref()
                .map_or(topology.epoch(), |_| NOT_VALIDATED);
            group.layout = Some(Box::new(layout));
        }
        let have_topics_changed = metadata != group.metadata;
        metadata.last_assignment_configs = Some(settings::assignment_configs(self.ctx, self.name));
        let (reason, member) = match change {
            Some((reason, member)) => (reason, Some(member)),
            None if have_topics_changed => (RebalanceReason::TopicsChanged, None),
            None if metadata != group.metadata => (RebalanceReason::SubscriptionChanged, None),
            None => return,
        };
        self.bump_epoch(metadata, reason, member);
    }

    /// Writes `metadata` with the next epoch, which makes a new target assignment due.
    pub(super) fn bump_epoch(
        &mut self,
        mut metadata: StreamsGroupMetadataValue,
        reason: RebalanceReason,
        member: Option<&Str>,
    ) {
        let started = GroupEvent::RebalanceStarted {
            generation: metadata.epoch,
            reason,
            member: member.cloned(),
        };
        self.ctx.out.event(Event::Group(self.name.clone(), started));
        metadata.epoch = metadata.epoch.saturating_add(1);
        self.put(Key::Group, metadata);
    }

    /// Computes a new target assignment if the group epoch is ahead of it. Members that join in a burst are assigned together.
    pub(super) fn assign_tasks_if_due(&mut self) {
        let group = &*self.group;
        let (epoch, last) = (group.metadata.epoch, &group.assignment);
        let must_wait = || {
            group.is_in_initial_delay(self.ctx)
                || is_recent(
                    self.ctx,
                    last.assignment_timestamp,
                    settings::ASSIGNMENT_INTERVAL.of(self.ctx, self.name),
                )
        };
        // Members take the assignment's epoch, so one that they cannot use must not stay.
        if last.assignment_epoch >= epoch || last.assignment_epoch > JOIN && must_wait() {
            return;
        }
        let completed = GroupEvent::RebalanceCompleted {
            generation: epoch,
            members: group.members.len(),
        };
        self.ctx
            .out
            .event(Event::Group(self.name.clone(), completed));
        let standbys =
            usize::try_from(settings::STANDBY_REPLICAS.of(self.ctx, self.name)).unwrap_or(0);
        let targets = group.changed_targets(standbys, true);
        mutate!(self.ctx.mutants, Mutant::AssignTasksFromScratch
            => let targets = group.changed_targets(standbys, false));
        for (id, target) in targets {
            self.put(Key::Target(&id), target_value(&target));
        }
        self.complete_assignment(self.ctx.now.wall.0);
    }

    /// Records that the targets are those of the group epoch.
    pub(super) fn complete_assignment(&mut self, assignment_timestamp: i64) {
        let assignment_epoch = self.group.metadata.epoch;
        let value = StreamsGroupTargetAssignmentMetadataValue {
            assignment_epoch,
            assignment_timestamp,
            ..Default::default()
        };
        self.put(Key::Assignment, value);
    }

    /// Moves a member towards its target assignment. Returns true if its assigned tasks changed.
    pub(super) fn reconcile_tasks(
        &mut self,
        id: &Str,
        joins: bool,
        owned: Option<&[Task]>,
    ) -> bool {
        let group = &*self.group;
        let Member {
            metadata, current, ..
        } = &group.members[id];
        if !joins && current.is_reconciled_to(group.assignment.assignment_epoch) {
            return false;
        }
        let is_sibling = |owner: &Member| owner.metadata.process_id == metadata.process_id;
        let are_active = |task: &Task, other: &Task| task.is_exclusive() && other.is_exclusive();
        let next = group.reconciled(id, joins, owned, |task, other, owner| {
            are_active(task, other) || is_sibling(owner)
        });
        mutate!(self.ctx.mutants, Mutant::AssignTaskBeforeRevoked
            => let next = group.reconciled(id, joins, owned, |_, _, owner| is_sibling(owner)));
        mutate!(self.ctx.mutants, Mutant::IgnoreTaskProcess => let next =
            group.reconciled(id, joins, owned, |task, other, _| are_active(task, other)));
        if next == *current {
            return false;
        }
        let is_reassigned = !next.assigned.keys().eq(current.assigned.keys());
        if next
            .assigned
            .keys()
            .flat_map(Task::other_roles)
            .any(|task| current.assigned.contains_key(&task))
        {
            self.ctx.mark(Mark::TaskRoleChanged);
        }
        self.put(Key::Current(id), current_value(&next));
        match next.state {
            MemberState::Unrevoked => self.start_timer(id, EvictionReason::RebalanceTimeout),
            _ => self.cancel_timer(id, EvictionReason::RebalanceTimeout),
        }
        is_reassigned
    }
}

impl StreamsGroup {
    pub(super) fn is_in_initial_delay(&self, ctx: &CoordinatorContext) -> bool {
        self.assign_after.is_some_and(|end| ctx.now.mono < end)
    }

    /// Runs the assignor, and returns the members whose target assignment changed.
    fn changed_targets(&self, standbys: usize, is_sticky: bool) -> Vec<(Str, Target)> {
        let candidates = self.members.iter().map(|(id, member)| Candidate {
            process: &member.metadata.process_id,
            previous: self.targets.get(id).filter(|_| is_sticky),
            offsets: &member.offsets,
        });
        let layout = self.layout.clone().unwrap_or_default();
        let targets = assignor::assign(&Vec::from_iter(candidates), &layout.tasks, standbys);
        let targets = self.members.keys().cloned().zip(targets);
        targets
            .filter(|(id, target)| self.targets.get(id) != Some(target))
            .collect()
    }

    /// The member's next current assignment. `conflicts` says whether a task must wait for the role that another member has in it.
    fn reconciled(
        &self,
        id: &Str,
        joins: bool,
        owned: Option<&[Task]>,
        conflicts: impl Fn(&Task, &Task, &Member) -> bool,
    ) -> CurrentAssignment<Task> {
        let is_taken = |task: &Task| {
            self.other_owners(&task.id, id)
                .any(|(other, owner)| conflicts(task, other, owner))
        };
        let mut current = self.members[id].current.clone();
        // A member may return in another process, which has one of its tasks already.
        if joins && current.assigned.keys().any(is_taken) {
            current.assigned.retain(|task, _| !is_taken(task));
            current.state = MemberState::Unreleased;
        }
        let none = Target::new();
        let goal = Goal {
            epoch: self.assignment.assignment_epoch,
            target: self.targets.get(id).unwrap_or(&none),
            is_subscribed: &|_| true,
            is_taken: &is_taken,
            subscription_changed: false,
            owned,
        };
        goal.next(&current)
    }
}
