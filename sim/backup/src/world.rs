//! The state of a run, and the process around the code under test.

use std::collections::BTreeMap;

use trialog_sim_base::choice::Draws;
use trialog_sim_base::hash::RollingHash;
use trialog_sim_harness::{Detail, Plan};
use trialog_transfer_core::backup::Summary;
use trialog_transfer_core::io::{Host, Mutants, Progress, TopicPartition};

use crate::actions::{self, Action, Backup};
use crate::mirror::Mirror;
use crate::restore::Copy;
use crate::source::Source;
use crate::store::Objects;

const START_MS: i64 = 1_767_225_600_000;
pub const HOUR_MS: i64 = 3_600_000;
pub const DAY_MS: i64 = 24 * HOUR_MS;

pub struct World {
    pub seed: u64,
    pub action: u16,
    pub enabled: Vec<Action>,
    pub draws: Draws,
    pub mutants: Mutants,
    pub hash: RollingHash,
    pub notes: Option<Vec<String>>,
    pub detail: Detail,
    /// The true time, and how far the clock of the backup's host is ahead.
    pub time_ms: i64,
    pub skew_ms: i64,
    /// How often that has changed.
    pub jumps: i64,
    /// The skew of each round of the backup, by the time on that clock.
    pub skews: BTreeMap<i64, i64>,
    /// Each round of the backup takes more than a second.
    pub is_slow: bool,
    /// The faults have ended.
    pub is_calm: bool,
    pub source: Source,
    pub objects: Objects,
    pub backup: Option<Backup>,
    pub mirror: Mirror,
    /// The logs of the running restore.
    pub target: BTreeMap<TopicPartition, Copy>,
    pub points: u64,
    pub restores: u64,
    /// Every point with a cut, also those that have expired.
    pub written: BTreeMap<u64, Summary>,
}

impl World {
    pub fn new(plan: &Plan) -> World {
        let source = Source::new(&mut Draws::new(plan.seed, "source", 0));
        World {
            seed: plan.seed,
            action: 0,
            enabled: actions::enabled(plan.seed),
            draws: Draws::new(plan.seed, "start", 0),
            mutants: plan.mutant.map_or(Mutants::NONE, Mutants::only),
            hash: RollingHash::default(),
            notes: None,
            detail: Detail::Decisions,
            time_ms: START_MS,
            skew_ms: 0,
            jumps: 0,
            skews: BTreeMap::new(),
            is_slow: Draws::new(plan.seed, "slow", 0).one_in(if source.has_ids { 10 } else { 2 }),
            is_calm: false,
            mirror: Mirror::new(&source, START_MS),
            source,
            objects: Objects::default(),
            backup: None,
            target: BTreeMap::new(),
            points: 0,
            restores: 0,
            written: BTreeMap::new(),
        }
    }

    pub fn elapsed_ms(&self) -> i64 {
        self.time_ms - START_MS
    }

    /// The true time of one that the backup has stored.
    pub fn true_ms(&self, stored_ms: i64) -> i64 {
        let round = self.skews.range(..=stored_ms).next_back();
        stored_ms - round.map_or(0, |(_, skew_ms)| *skew_ms)
    }

    /// Whether a fault happens that this seed enables.
    pub fn suffers(&mut self, action: Action, one_in: u64) -> bool {
        !self.is_calm && self.enabled.contains(&action) && self.draws.one_in(one_in)
    }

    pub fn trace(&mut self, detail: Detail, text: impl FnOnce() -> String) {
        let elapsed_ms = self.elapsed_ms();
        if let Some(notes) = self.notes.as_mut().filter(|_| detail <= self.detail) {
            notes.push(format!("{elapsed_ms:>9} ms  {}", text()));
        }
    }
}

impl Host for World {
    fn now_ms(&self) -> i64 {
        self.time_ms + self.skew_ms
    }

    fn uptime_ms(&self) -> i64 {
        self.elapsed_ms()
    }

    fn note(&mut self, message: &str) {
        self.trace(Detail::Decisions, || message.to_owned());
    }

    fn warn(&mut self, message: &str) {
        self.trace(Detail::Io, || format!("warning: {message}"));
    }

    fn progress(&mut self, _: Progress) {}

    fn mutants(&mut self) -> &mut Mutants {
        &mut self.mutants
    }
}
