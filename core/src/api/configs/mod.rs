//! APIs that read and change the properties of topics, brokers, groups and client-metrics subscriptions.

pub mod activity_report;
pub mod alter;
pub mod clock_report;
pub mod describe;
pub mod describe_chunks;
pub mod describe_quotas;
pub mod disk_report;
pub mod founding_report;
pub mod hidden_report;
pub mod import_support;
pub mod list_resources;
pub mod memory_report;
pub mod omission_report;
pub mod progress_report;
pub mod replica_report;
mod report;
pub mod software_report;
pub mod store_report;
pub mod stray_report;
pub mod unstarted_report;
