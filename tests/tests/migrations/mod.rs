//! Clusters, log directories and topics move between this release, the previous one and Kafka.

mod commands;
mod defaults;
pub mod import;
mod mirror;
mod rollback;
mod rolling;
