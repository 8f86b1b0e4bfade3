//! APIs that read and change the properties of topics, brokers, groups and client-metrics subscriptions.

pub mod alter;
pub mod describe;
pub mod describe_chunks;
pub mod describe_quotas;
pub mod list_resources;
