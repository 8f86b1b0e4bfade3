//! Long simulations: seeds in bulk, mutants, shrinking, risk tables and reports.

mod neighbours;
mod plans;
mod record_cluster;
mod report;
mod risk;
mod scenario_mutants;
mod seeds;
mod soak;
mod streams;
