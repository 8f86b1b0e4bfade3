//! The actors of a world. Each has private state, and gets the environment when one of its timers expires or a node sends a signal.

mod api_probes;
pub mod audit;
mod compaction;
pub mod ending;
mod finite_disks;
pub mod generated;
mod guests;
mod handover;
pub mod inject;
mod invalid_inits;
mod liveness;
mod login_probes;
mod old_topics;
pub mod operator;
mod pacing;
pub mod property_changes;
mod storage;
pub mod tiering;
pub mod transactions;

use trialog_sim_check_cluster::stray_deletions::StrayDeletions;
use trialog_sim_env::Actor;
use trialog_sim_env::inject::Injector;
use trialog_sim_machine::Machine;

use super::host::Simulation;

/// The actors, in the order in which they start and observe signals. A change of the order changes the hashes of runs.
pub fn all(machines: &[Machine]) -> Vec<Box<dyn Actor<Simulation>>> {
    vec![
        actor::<Injector>(),
        actor::<liveness::Liveness>(),
        actor::<ending::Ending>(),
        actor::<pacing::Pacing>(),
        actor::<audit::Audit>(),
        actor::<compaction::Compaction>(),
        actor::<storage::Storage>(),
        actor::<handover::Handovers>(),
        actor::<old_topics::OldTopics>(),
        actor::<guests::Guests>(),
        actor::<generated::GeneratedRequests>(),
        actor::<operator::Operator>(),
        actor::<login_probes::LoginProbes>(),
        actor::<api_probes::ApiProbes>(),
        actor::<inject::FileChanges>(),
        actor::<inject::TargetedFaults>(),
        actor::<inject::Disasters>(),
        actor::<inject::LostMetadata>(),
        actor::<invalid_inits::InvalidInits>(),
        Box::new(tiering::Tiering::new(machines[0].config())),
        actor::<inject::FileDamage>(),
        actor::<tiering::StoreOperator>(),
        actor::<tiering::Toggles>(),
        actor::<inject::ProcessFaults>(),
        actor::<property_changes::PropertyChanges>(),
        actor::<finite_disks::FiniteDisks>(),
        actor::<StrayDeletions>(),
        actor::<inject::LatePartitions>(),
        actor::<inject::SecondQuorum>(),
    ]
}

fn actor<A: Actor<Simulation> + Default>() -> Box<dyn Actor<Simulation>> {
    Box::new(A::default())
}
