//! Creates a partition's machine when this node is elected, and discards it when the node resigns or loses an append.

use std::collections::{BTreeMap, VecDeque};

use trialog_base::decision::Subject;
use trialog_base::io::{Component, Cx};
use trialog_base::time::Instant;
use trialog_base::trigger::Trigger;
use trialog_base::{decision, mutate};
use trialog_partition::LocalLogs;
use trialog_wire::ErrorCode;
use trialog_wire::ids::{Offset, PartitionIndex};

use super::ledger::Ledger;
use super::load::Load;
use super::{Coordinator, CoordinatorContext, Machine, Mark, Mutant, Shard, TraceEvent};

impl<M: Machine> Coordinator<M> {
    /// Discards the machine's state, and loads it again from the log.
    pub(super) fn reload(&mut self, cx: &mut Cx, world: &mut LocalLogs, index: PartitionIndex) {
        cx.out.mark(Mark::CoordinatorReloaded);
        self.release(cx, world, index, ErrorCode::NOT_COORDINATOR);
        if let Some(shard) = self.shards.get_mut(&index) {
            if let Some(view) = world.store.view(shard.log) {
                decision!(
                    cx.out,
                    Subject::partition(view.topic, index),
                    "discards its coordinator's state",
                    "an append was lost",
                    state_end = shard.end,
                    log_end = view.end
                );
            }
            shard.machine = M::default();
            shard.held_actions.clear();
            shard.held_audit.clear();
            shard.load = Some(Load::First);
            self.loading.insert(index);
            cx.wake(Trigger::Loading);
        }
    }

    /// Fails the requests that wait inside the machine with `error`, and cancels its timer.
    fn release(
        &mut self,
        cx: &mut Cx,
        world: &mut LocalLogs,
        index: PartitionIndex,
        error: ErrorCode,
    ) {
        cx.wake(self.component.trigger());
        self.timers.cancel(&index);
        let Some(shard) = self.shards.get_mut(&index) else {
            return;
        };
        let mut ctx = CoordinatorContext::new(
            cx.now,
            world.image,
            world.config,
            cx.mutants,
            cx.out,
            cx.rng,
            &mut self.ids_generated,
        );
        ctx.expiry = cx.expiry;
        shard.machine.release(&mut ctx, error);
        self.responses.extend(ctx.replies);
    }

    /// Notes that a partition's leader may have changed, or that its log was opened or removed.
    pub fn mark_stale(&mut self, cx: &mut Cx) {
        cx.wake(Trigger::Loading);
        self.needs_reconcile = true;
    }

    /// Loads the partitions that this node now leads, and unloads those that it no longer leads.
    pub fn reconcile(&mut self, cx: &mut Cx, world: &mut LocalLogs) {
        if !std::mem::take(&mut self.needs_reconcile) || self.stopped {
            return;
        }
        let topic = world.image.topics.by_name(self.topic);
        let mut led = BTreeMap::new();
        for index in topic.iter().flat_map(|topic| topic.partitions.keys()) {
            let index = PartitionIndex(*index);
            let partition = topic.and_then(|topic| world.partitions.find(topic.id, index));
            let Some(partition) = partition else {
                continue;
            };
            // The other machines act on their state when they have loaded it, as with markers.
            let is_read_only =
                self.component == Component::Group && world.may_serve_groups_read_only(partition);
            mutate!(cx.mutants, Mutant::SkipGroupsWhileReadOnly => let is_read_only = false);
            if is_read_only || partition.usable(None).is_ok() {
                let epoch = partition.assignment().leader_epoch;
                led.insert(index, (partition.log, epoch, is_read_only));
            }
        }
        let ended = self.shards.iter().filter(|(index, shard)| {
            let now = led.get(index);
            now != Some(&(shard.log, shard.epoch, shard.is_read_only))
        });
        let ended: Vec<PartitionIndex> = ended.map(|(index, _)| *index).collect();
        for index in ended {
            self.unload(cx, world, index);
        }
        for (index, (log, epoch, is_read_only)) in led {
            if self.shards.contains_key(&index) {
                continue;
            }
            cx.wake(Trigger::Loading);
            let shard = Shard {
                log,
                epoch,
                is_read_only,
                load: Some(Load::First),
                loaded_at: cx.now.mono,
                machine: M::default(),
                committed: None,
                end: Offset(0),
                held: VecDeque::new(),
                held_actions: VecDeque::new(),
                held_audit: VecDeque::new(),
                removed: Vec::new(),
                ledger: Ledger::default(),
                oversized: None,
                timers_paused_until: Instant(0),
            };
            self.trace.push_image(world.image);
            self.trace.push(|| TraceEvent::Elected {
                partition: index,
                log,
                epoch,
                is_read_only,
            });
            self.shards.insert(index, shard);
            self.by_log.insert(log, index);
            self.loading.insert(index);
        }
    }

    /// Unloads a partition that this node no longer leads. Its waiting requests fail with NOT_COORDINATOR.
    fn unload(&mut self, cx: &mut Cx, world: &mut LocalLogs, index: PartitionIndex) {
        let error = ErrorCode::NOT_COORDINATOR;
        self.release(cx, world, index, error);
        self.loading.remove(&index);
        self.write_timeouts.cancel(&index);
        self.trace
            .push(|| TraceEvent::Resigned { partition: index });
        if let Some(shard) = self.shards.remove(&index) {
            self.by_log.remove(&shard.log);
            let held = shard.held.into_iter().flat_map(|held| held.replies);
            self.responses
                .extend(held.map(|(waiter, response)| (waiter, M::fail(response, error))));
        }
    }

    /// Unloads all partitions for a shutdown. None is loaded afterwards.
    pub fn stop(&mut self, cx: &mut Cx, world: &mut LocalLogs) {
        self.stopped = true;
        while let Some(index) = self.shards.keys().next().copied() {
            self.unload(cx, world, index);
        }
    }
}
