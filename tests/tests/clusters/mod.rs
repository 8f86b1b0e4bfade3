//! Applications and Kafka's tools on clusters that fail, grow and shrink.

mod chaos;
mod chaos_dependencies;
mod chaos_services;
mod chaos_shapes;
mod chaos_test_api;
mod cli;
mod clocks;
pub mod cluster;
mod defaults;
mod groups;
mod groups_faults;
mod healing;
mod lag;
mod omissions;
mod rebalance;
mod record_ages;
mod replication;
mod retention;
mod scaling;
mod secure_commands;
mod security;
mod share;
mod streams;
