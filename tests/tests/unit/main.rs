//! What needs nothing but this repository: the tree's own rules, the codec, the simulator, and the built binary as people and strangers use it.
#![cfg(not(madsim))]

mod authorization;
mod codec_crate;
mod codec_hostile;
mod commands;
mod crashfs;
mod deployment;
mod dev_cluster;
mod docs;
mod hostile;
mod identity;
mod initial_controllers;
mod joining;
mod logs;
mod many_partitions;
mod metrics;
mod moving_data;
mod readme;
mod record;
mod record_cluster;
mod replica_waits;
mod retention;
mod runtime;
mod sasl;
mod sim_coverage;
mod sim_disk;
mod sim_explain;
mod sim_plans;
mod sim_report;
mod sim_scenarios;
mod sim_seeds;
mod symlinks;
mod tidy;
mod tls;
mod transactions;
mod versions;
