//! The bank of mutants: known bugs that the simulator must find, and the invariants that each one violates.
//!
//! An entry describes the bug, says `on` how many nodes the simulator searches for it, or in which small world (`on storage`), and lists the
//! expected invariants. Another violation counts too, but is reported as unexpected.
//! The default search must find every mutant, unless `missed` gives the reason why it cannot.

use trialog_core::mutant::Mutant;
use trialog_sim_base::Invariant;

/// Every mutant, in the order of reports. Those of the transfers follow those of a node.
pub fn all() -> impl Iterator<Item = Mutant> {
    let transfers = trialog_transfer_core::Mutant::ALL.iter().copied();
    trialog_core::mutant::ALL.into_iter().chain(transfers)
}

const fn named(name: &str) -> Mutant {
    let (transfers, mut index) = (trialog_transfer_core::Mutant::ALL, 0);
    while index < transfers.len() {
        if transfers[index].name().eq_ignore_ascii_case(name) {
            return transfers[index];
        }
        index += 1;
    }
    trialog_core::mutant::named(name)
}

/// The bug, in one or more sentences.
#[must_use]
pub fn description(mutant: Mutant) -> &'static str {
    entry(mutant).description.trim_start()
}

/// Why the default search cannot find the mutant; `None` if it must.
#[must_use]
pub fn why_missed(mutant: Mutant) -> Option<&'static str> {
    entry(mutant).missed
}

/// Where the simulator searches for a mutant.
#[derive(Clone, Copy, Debug)]
pub enum SearchWorld {
    /// In runs with so many nodes.
    Nodes(usize),
    /// In the small world of this name.
    Small(&'static str),
}

/// Where the default search looks for the mutant.
#[must_use]
pub fn world(mutant: Mutant) -> SearchWorld {
    entry(mutant).world
}

/// The invariants that the mutant is expected to violate.
#[must_use]
pub fn expected(mutant: Mutant) -> &'static [Invariant] {
    entry(mutant).expected
}

/// Says that a failure may come from a bug that was enabled on purpose.
pub(crate) fn notice(mutant: Mutant) -> String {
    let (name, bug) = (mutant.name(), description(mutant));
    format!("{name} is on, so this run has a deliberate bug: {bug}")
}

struct Entry {
    mutant: Mutant,
    description: &'static str,
    world: SearchWorld,
    expected: &'static [Invariant],
    missed: Option<&'static str>,
}

macro_rules! world {
    ($count:literal) => {
        super::SearchWorld::Nodes($count)
    };
    ($name:ident) => {
        super::SearchWorld::Small(stringify!($name))
    };
}

macro_rules! bank {
    ($($(#[doc = $doc:literal])+ $name:ident: on $world:tt [$($invariant:ident),*] $(missed $why:literal)?,)+) => {
        pub(super) const ENTRIES: &[super::Entry] = &[$(super::Entry {
            mutant: super::named(stringify!($name)),
            description: concat!($($doc),+),
            world: world!($world),
            expected: &[$(super::Invariant::$invariant),*],
            missed: [$($why)?].first().copied(),
        },)+];
    };
}

mod authentication;
mod authorization;
mod causes;
mod compaction;
mod controller;
mod damage;
mod directories;
mod failover;
mod fast_failover;
mod groups;
mod healing;
mod healing_disk;
mod imports;
mod journal;
mod log;
mod memory;
mod moves;
mod old_ids;
mod old_logs;
mod quorum;
mod registration;
mod removals;
mod replication;
mod requests;
mod rules;
mod scheduler;
mod share;
mod strays;
mod streams;
mod tiering;
mod transactions;
mod transfer;

fn entries() -> impl Iterator<Item = &'static Entry> {
    let families = [
        authentication::ENTRIES,
        authorization::ENTRIES,
        causes::ENTRIES,
        compaction::ENTRIES,
        controller::ENTRIES,
        directories::ENTRIES,
        failover::ENTRIES,
        fast_failover::ENTRIES,
        groups::ENTRIES,
        healing::ENTRIES,
        healing_disk::ENTRIES,
        imports::ENTRIES,
        journal::ENTRIES,
        damage::ENTRIES,
        log::ENTRIES,
        memory::ENTRIES,
        moves::ENTRIES,
        old_logs::ENTRIES,
        old_ids::ENTRIES,
        quorum::ENTRIES,
        registration::ENTRIES,
        removals::ENTRIES,
        replication::ENTRIES,
        requests::ENTRIES,
        rules::ENTRIES,
        scheduler::ENTRIES,
        share::ENTRIES,
        strays::ENTRIES,
        streams::ENTRIES,
        tiering::ENTRIES,
        transactions::ENTRIES,
        transfer::ENTRIES,
    ];
    families.into_iter().flatten()
}

fn entry(mutant: Mutant) -> &'static Entry {
    let entry = entries().find(|entry| entry.mutant == mutant);
    entry.unwrap_or_else(|| panic!("{} has no entry in the bank", mutant.name()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_mutant_has_one_entry() {
        let mut listed: Vec<Mutant> = entries().map(|entry| entry.mutant).collect();
        listed.sort_unstable();
        let mut known = Vec::from_iter(all());
        known.sort_unstable();
        assert_eq!(listed, known);
        known.dedup_by_key(|mutant| mutant.number);
        assert_eq!(listed, known, "two packages use the same number");
    }
}
