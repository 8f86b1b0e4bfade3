//! What self-healing must have achieved after the faults.

use trialog_extension::balance::{Reason, State};
use trialog_metadata::{Image, Partition};
use trialog_sim_base::clock::SECOND;
use trialog_sim_base::net::MachineId;
use trialog_sim_machine::node_id;
use trialog_sim_model::moves::{controller_throttle, count_racks, is_outage};

use crate::world::World;

/// The controller reviews an idle cluster once a second, and then plans.
const QUIET_PERIOD: u64 = 2 * SECOND;

impl World {
    /// The dead brokers that cannot be replaced return, so that all partitions can take writes.
    pub fn finish_healing(&mut self) -> Option<()> {
        self.await_replacements()?;
        self.repeat(
            "self-healing has not ended, or left a throttle or uneven brokers",
            |world| {
                for broker in world.dead_with_replicas(world.controller_image()?) {
                    world.revive(broker);
                }
                world.recover()?;
                world.stays_settled()
            },
        )
    }

    /// Ends the faults, and waits until no replica of a dead broker can be replaced.
    pub(super) fn await_replacements(&mut self) -> Option<()> {
        self.recover()?;
        self.repeat(
            "a dead broker is not replaced, or a move does not end",
            |world| {
                let (_, controller) = world.env.active_controller()?;
                let image = world.controller_image()?;
                let is_enabled = controller
                    .config()
                    .balance_reasons()
                    .contains(&Reason::DeadBroker);
                let is_due =
                    is_enabled && partitions(image).any(|state| world.can_heal(image, state));
                let is_done = !is_due && image.balance_state().running.is_empty();
                let down = world.dead_with_replicas(image).len();
                (is_done || is_outage(world.live_brokers().count(), down)).then_some(())
            },
        )
    }

    /// `Some` if nothing is left to move, and nothing moves for a while.
    pub(super) fn stays_settled(&mut self) -> Option<()> {
        self.is_settled()?.then_some(())?;
        let before = (self.assignments()?, self.env.host.balance_moves);
        self.run_for(QUIET_PERIOD);
        let after = (self.assignments()?, self.env.host.balance_moves);
        (self.is_settled()? && after == before && !self.is_violated()).then_some(())
    }

    pub(super) fn assignments(&self) -> Option<Vec<Vec<i32>>> {
        let all = partitions(self.controller_image()?);
        Some(all.map(|state| state.replicas.clone()).collect())
    }

    fn is_settled(&self) -> Option<bool> {
        let (_, controller) = self.env.active_controller()?;
        let image = self.controller_image()?;
        let idle = State {
            enabled: controller.config().balance_reasons(),
            ..State::default()
        };
        Some(
            image.balance_state() == idle
                && controller_throttle(&image.configs).is_none()
                && partitions(image).all(|state| state.isr.len() == state.replicas.len())
                && (!idle.enabled.contains(&Reason::NewBroker) || self.is_even(image)),
        )
    }

    /// Whether the brokers of each rack differ by at most one replica. With so few replicas, one is
    /// more than the controller tolerates. A partition below `min.insync.replicas` cannot move.
    fn is_even(&self, image: &Image) -> bool {
        let are_even = |one: i32, other: i32| {
            count_racks(&image.brokers, &[one, other]) > 1
                || count_replicas(image, one).abs_diff(count_replicas(image, other)) <= 1
        };
        partitions(image).any(|state| state.replicas.len() < self.min_isr(image))
            || self
                .live_brokers()
                .all(|one| self.live_brokers().all(|other| are_even(one, other)))
    }

    /// Whether no reassignment runs, and a live broker can replace a dead one on as many racks.
    fn can_heal(&self, image: &Image, state: &Partition) -> bool {
        let replicas = &state.replicas;
        let can_replace = |index: usize, target: i32| {
            let mut after = replicas.clone();
            after[index] = target;
            self.is_dead(replicas[index])
                && !replicas.contains(&target)
                && count_racks(&image.brokers, &after) >= count_racks(&image.brokers, replicas)
        };
        state.adding_replicas.is_empty()
            && state.removing_replicas.is_empty()
            && (0..replicas.len()).any(|index| self.live_brokers().any(|id| can_replace(index, id)))
    }

    /// It includes the decisions that are not committed yet.
    fn controller_image(&self) -> Option<&Image> {
        let controller = self.env.active_controller()?.1.controller();
        controller.is_active().then_some(controller.image())
    }

    fn dead_with_replicas(&self, image: &Image) -> Vec<MachineId> {
        let dead = self.lasting.dead.iter().copied();
        dead.filter(|broker| count_replicas(image, node_id(*broker)) > 0)
            .collect()
    }
}

fn partitions(image: &Image) -> impl Iterator<Item = &Partition> {
    image.topics.partitions_after(None).map(|(.., state)| state)
}

fn count_replicas(image: &Image, broker: i32) -> usize {
    partitions(image)
        .filter(|state| state.replicas.contains(&broker))
        .count()
}
