//! The three waits of self-healing, which all last `trialog.balance.delay.ms`: until a fenced broker
//! is dead, until a full one is tried again, and until an operator's reassignments count as over.

use std::collections::{BTreeMap, BTreeSet};

use trialog_base::balance::{Obstacle, State};
use trialog_base::collect::{map_of, set_of};
use trialog_base::io::Cx;
use trialog_base::mutate;
use trialog_base::time::Instant;
use trialog_base::work::placement::healing::{Broker, Conditions, Health};
use trialog_metadata::Image;

use crate::Controller;
use crate::instrumentation::Mutant;

/// What a scan of all partitions has found.
#[derive(Clone, Debug, Default)]
pub(super) struct Census {
    /// The brokers that have replicas.
    pub holders: BTreeSet<i32>,
    pub has_operator_move: bool,
}

#[derive(Clone, Debug)]
pub(super) struct Clocks {
    census: Census,
    /// For each broker that is fenced or unregistered.
    down_since: BTreeMap<i32, Instant>,
    full_since: BTreeMap<i32, Instant>,
    operator_seen_at: Option<Instant>,
}

impl Clocks {
    pub fn new(now: Instant, controller: &Controller, state: &State) -> Clocks {
        let mut waiting = state.waiting.iter();
        Clocks {
            census: Census {
                holders: set_of(controller.image.brokers.keys().copied()),
                has_operator_move: false,
            },
            down_since: BTreeMap::new(),
            full_since: map_of(state.full.iter().map(|id| (*id, now))),
            operator_seen_at: waiting
                .any(|group| group.obstacle == Obstacle::Operator)
                .then_some(now),
        }
    }

    pub fn note_census(&mut self, census: Census) {
        self.census = census;
    }

    pub fn note_unfenced(&mut self, image: &Image) {
        self.down_since.retain(|id, _| !image.is_unfenced(*id));
    }

    pub fn note_full(&mut self, now: Instant, broker: i32) {
        self.full_since.insert(broker, now);
    }

    pub fn note_operator(&mut self, now: Instant) {
        self.operator_seen_at = Some(now);
    }

    pub fn full(&self) -> BTreeSet<i32> {
        set_of(self.full_since.keys().copied())
    }

    /// Advances the clocks, and returns the present conditions.
    pub fn conditions(&mut self, cx: &mut Cx, controller: &Controller) -> Conditions {
        let (now, image, config) = (cx.now.mono, &controller.image, &controller.config);
        let is_recent = |since: Instant| now.since(since) < config.balance_delay();
        let ids = set_of(image.brokers.keys().chain(&self.census.holders).copied());
        let down = ids.iter().filter(|id| !image.is_unfenced(**id));
        self.down_since = map_of(down.map(|id| (*id, *self.down_since.get(id).unwrap_or(&now))));
        self.full_since.retain(|_, since| is_recent(*since));
        if self.census.has_operator_move {
            self.note_operator(now);
        }

        let is_paused = cx.now.wall.0 < config.trialog_balance_pause_until();
        mutate!(cx.mutants, Mutant::HealWhilePaused => let is_paused = false);
        let conditions = Conditions {
            enabled: config.balance_reasons(),
            brokers: map_of(ids.iter().map(|id| (*id, self.broker(cx, controller, *id)))),
            is_paused,
            is_operator_busy: self.operator_seen_at.is_some_and(is_recent),
        };
        mutate!(cx.mutants, Mutant::HealDuringOutage if conditions.is_outage() => let conditions = {
            let mut wrong = conditions.clone();
            let down = wrong.brokers.values_mut().filter(|each| each.health != Health::Up && each.has_replicas);
            down.skip(1).for_each(|broker| broker.has_replicas = false);
            wrong
        });
        // Brokers return from an outage one by one. The last of them gets the full delay.
        if conditions.is_outage() {
            self.down_since.retain(|_, since| !is_recent(*since));
        }
        conditions
    }

    fn broker(&self, cx: &mut Cx, controller: &Controller, id: i32) -> Broker {
        let (image, config) = (&controller.image, &controller.config);
        let health = match self.down_since.get(&id) {
            Some(since) if cx.now.mono.since(*since) >= config.balance_delay() => Health::Dead,
            None if image.is_active(id) => Health::Up,
            Some(_) | None => Health::Down,
        };
        mutate!(cx.mutants, Mutant::ReplaceRestartingBroker if !image.is_unfenced(id)
            => let health = Health::Dead);
        let registration = image.brokers.get(&id);
        let rack = registration.and_then(|broker| broker.rack.as_deref());
        mutate!(cx.mutants, Mutant::HealWithoutRacks => let rack = None);
        Broker {
            rack: rack.map(str::to_owned),
            is_registered: registration.is_some(),
            health,
            is_open: controller.accepts_replicas(id) && !self.full_since.contains_key(&id),
            has_replicas: self.census.holders.contains(&id),
        }
    }
}
