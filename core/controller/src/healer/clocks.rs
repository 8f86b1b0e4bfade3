//! The waits of self-healing, which all last `trialog.balance.delay.ms`: until a fenced broker or a
//! failed log directory is dead, until a full broker is tried again, and until an operator's
//! reassignments count as over. A full broker must also report that it has space, unless it dies.

use std::collections::{BTreeMap, BTreeSet};

use trialog_base::collect::{map_of, set_of};
use trialog_base::io::Cx;
use trialog_base::mutate;
use trialog_base::time::Instant;
use trialog_base::work::placement::healing::{Broker, Conditions, Health};
use trialog_extension::balance::{Obstacle, State};
use trialog_metadata::Image;
use trialog_wire::ids::Uuid;

use crate::Controller;
use crate::instrumentation::Mutant;

/// A full broker is tried again after this many delays even without its report, because a
/// broker does not notice that a partition which was too large has shrunk.
const FULL_DELAYS_MAX: u32 = 100;

/// What a scan of all partitions has found.
#[derive(Clone, Debug, Default)]
pub(super) struct Census {
    /// The brokers that have replicas.
    pub holders: BTreeSet<i32>,
    /// The failed log directories that have replicas.
    pub failed_directories: BTreeSet<Uuid>,
    pub has_operator_move: bool,
}

#[derive(Clone, Debug)]
pub(super) struct Clocks {
    census: Census,
    /// For each broker that is fenced or unregistered.
    down_since: BTreeMap<i32, Instant>,
    failed_since: BTreeMap<Uuid, Instant>,
    full_since: BTreeMap<i32, Instant>,
    /// The full brokers that have not reported free space.
    short_of_space: BTreeSet<i32>,
    /// The dead brokers and log directories that had replicas at the last review.
    dead: (BTreeSet<i32>, BTreeSet<Uuid>),
    operator_seen_at: Option<Instant>,
}

impl Clocks {
    pub fn new(now: Instant, controller: &Controller, state: &State) -> Clocks {
        let mut waiting = state.waiting.iter();
        Clocks {
            census: Census {
                holders: set_of(controller.image.brokers.keys().copied()),
                ..Census::default()
            },
            down_since: BTreeMap::new(),
            failed_since: BTreeMap::new(),
            full_since: map_of(state.full.iter().map(|id| (*id, now))),
            short_of_space: state.short_of_space.clone(),
            dead: Default::default(),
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
        self.failed_since.retain(|id, _| !is_registered(image, id));
    }

    pub fn note_full(&mut self, now: Instant, broker: i32) {
        self.full_since.insert(broker, now);
    }

    pub fn note_shortage(&mut self, broker: i32) {
        self.short_of_space.insert(broker);
    }

    pub fn note_space(&mut self, broker: i32) {
        self.short_of_space.remove(&broker);
    }

    pub fn note_operator(&mut self, now: Instant) {
        self.operator_seen_at = Some(now);
    }

    pub fn full(&self) -> BTreeSet<i32> {
        set_of(self.full_since.keys().copied())
    }

    pub fn short_of_space(&self) -> BTreeSet<i32> {
        self.short_of_space.clone()
    }

    /// Advances the clocks, and returns the present conditions.
    pub fn conditions(&mut self, cx: &mut Cx, controller: &Controller) -> Conditions {
        let (now, image, config) = (cx.now.mono, &controller.image, &controller.config);
        let is_recent = |since: Instant| now.since(since) < config.balance_delay();
        let ids = set_of(image.brokers.keys().chain(&self.census.holders).copied());
        let down = ids.iter().filter(|id| !image.is_unfenced(**id));
        self.down_since = map_of(down.map(|id| (*id, *self.down_since.get(id).unwrap_or(&now))));
        let failed = self
            .census
            .failed_directories
            .iter()
            .filter(|id| !is_registered(image, id));
        self.failed_since =
            map_of(failed.map(|id| (*id, *self.failed_since.get(id).unwrap_or(&now))));
        self.expire_full(cx, controller);
        if self.census.has_operator_move {
            self.note_operator(now);
        }

        let is_paused = cx.now.wall.0 < config.trialog_balance_pause_until();
        mutate!(cx.mutants, Mutant::HealWhilePaused => let is_paused = false);
        let dead = self
            .failed_since
            .iter()
            .filter(|(_, since)| !is_recent(**since));
        let dead_directories = set_of(dead.map(|(id, _)| *id));
        mutate!(cx.mutants, Mutant::KeepReplicasInFailedDirectory => let dead_directories = BTreeSet::new());
        let conditions = Conditions {
            enabled: config.balance_reasons(),
            brokers: map_of(ids.iter().map(|id| (*id, self.broker(cx, controller, *id)))),
            dead_directories,
            is_paused,
            is_operator_busy: self.operator_seen_at.is_some_and(is_recent),
        };
        mutate!(cx.mutants, Mutant::HealDuringOutage if conditions.is_outage() => let conditions = {
            let mut wrong = conditions.clone();
            let down = wrong.brokers.values_mut().filter(|each| each.health != Health::Up && each.has_replicas);
            down.skip(1).for_each(|broker| broker.has_replicas = false);
            wrong
        });
        // Other moves are due now, or none. They may fit where the cancelled ones did not.
        let dead = (
            conditions.with_replicas(Health::Dead),
            conditions.dead_directories.clone(),
        );
        if dead != self.dead {
            self.dead = dead;
            self.short_of_space.clear();
        }
        // Brokers return from an outage one by one. The last of them gets the full delay.
        if conditions.is_outage() {
            self.down_since.retain(|_, since| !is_recent(*since));
        }
        conditions
    }

    fn expire_full(&mut self, cx: &mut Cx, controller: &Controller) {
        let (now, delay) = (cx.now.mono, controller.config.balance_delay());
        self.short_of_space.retain(|id| {
            let since = self.full_since.get(id);
            // A dead broker cannot report its space. `self.dead` omits one that has no replicas.
            let is_dead = (self.down_since.get(id)).is_some_and(|at| now.since(*at) >= delay);
            mutate!(cx.mutants, Mutant::AwaitSpaceOfDeadBroker => let is_dead = false);
            controller.accepts_replicas(*id)
                && !is_dead
                && since
                    .is_some_and(|since| now.since(*since) < delay.saturating_mul(FULL_DELAYS_MAX))
        });
        mutate!(cx.mutants, Mutant::RetryFullTarget if !self.short_of_space.is_empty()
            => self.short_of_space.clear());
        self.full_since
            .retain(|id, since| now.since(*since) < delay || self.short_of_space.contains(id));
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

fn is_registered(image: &Image, directory: &Uuid) -> bool {
    let mut brokers = image.brokers.values();
    brokers.any(|broker| broker.log_dirs.contains(directory))
}
