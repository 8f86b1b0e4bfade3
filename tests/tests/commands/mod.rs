//! The commands of the binary, as an operator runs them.

mod basics;
mod copy;
mod dev_cluster;
mod dump;
mod escaping;
mod habits;
mod help;
mod incidents;
mod input;
mod mistakes;
mod open_transactions;
mod perf;
mod portable;
mod record;
mod recover;
pub mod recover_partitions;
mod risk;
mod security;
mod stalled_moves;
mod terminal;
mod top;
mod views;
