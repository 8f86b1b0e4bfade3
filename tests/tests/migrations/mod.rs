//! Clusters and log directories move between this release, the previous one and Apache Kafka.

mod rollback;
mod rolling;
