//! Real clients against the built binary, and what they were promised after kills and power cuts.
#![cfg(not(madsim))]

mod chaos;
mod cli;
mod cluster;
mod compaction;
mod damage;
mod disk_full;
mod groups;
#[cfg(feature = "librdkafka")]
mod groups_faults;
mod java;
mod kcat;
mod kill;
mod migration;
mod offsets_timeout;
mod power;
mod power_ext4;
mod prometheus;
mod python;
#[cfg(feature = "librdkafka")]
mod rdkafka;
mod rebalance;
mod replication;
mod rollback;
#[cfg(feature = "librdkafka")]
mod scaling;
mod secure_commands;
mod security;
mod share;
mod stalled_directory;
mod stalled_disk;
mod state_limits;
mod streams;
mod tiered;
mod tiered_cache;
mod tiered_full_disk;
mod tiered_s3;
mod transactions;
