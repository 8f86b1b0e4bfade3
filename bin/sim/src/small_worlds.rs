//! The small worlds that `trialog sim` runs.

use trialog_core::mutant::Mutant;
use trialog_seeds::small_world::{self, MutantCatalog};
use trialog_sim_harness::SmallWorld;

/// Every small world.
const ALL: &[&SmallWorld] = &[
    &trialog_sim_storage::WORLD,
    &trialog_sim_scheduler::WORLD,
    &trialog_sim_quorum::WORLD,
    &trialog_sim_replication::WORLD,
    &trialog_sim_groups::WORLD,
    &trialog_sim_transactions::WORLD,
    &trialog_sim_backup::WORLD,
];

/// The arguments of a small world's command.
pub type Args = small_world::Args<AllMutants>;

/// The mutants of all packages.
pub struct AllMutants;

impl MutantCatalog for AllMutants {
    fn named(name: &str) -> Result<Mutant, String> {
        trialog_runs::source::mutant(name)
    }
}

/// The small world of this name.
pub fn named(name: &str) -> Result<&'static SmallWorld, String> {
    ALL.iter()
        .copied()
        .find(|world| world.name == name)
        .ok_or_else(|| {
            let names = Vec::from_iter(ALL.iter().map(|world| world.name));
            format!("expected one of {}", names.join(", "))
        })
}
