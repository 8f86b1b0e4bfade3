//! Scenarios and short simulations.

mod coverage;
pub mod explain;
pub mod scenarios;
mod transactions;
