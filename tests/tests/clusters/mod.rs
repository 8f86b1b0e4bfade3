//! Applications and Kafka's tools on clusters that fail, grow and shrink.

mod chaos;
mod chaos_shapes;
mod cli;
mod cluster;
mod groups;
#[cfg(feature = "librdkafka")]
mod groups_faults;
mod healing;
mod rebalance;
mod replication;
#[cfg(feature = "librdkafka")]
mod scaling;
mod secure_commands;
mod security;
mod share;
mod streams;
