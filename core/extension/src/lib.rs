//! Everything that Trialog adds to Kafka's protocol and metadata. Other packages see only the types.
//!
//! A cluster may mix Trialog with Apache Kafka and with earlier releases, so each extension travels
//! in a field that those accept. Its bytes never change once it is released, and `tests` pins them.
//! `docs/extensions.md` lists the extensions, from each [`report::Spec`] and from [`catalog`].
#![forbid(unsafe_code)]

pub mod balance;
pub mod catalog;
pub mod client_id;
pub mod command;
pub mod entry;
pub mod feature;
pub mod import;
pub mod message;
mod owner;
pub mod replication;
pub mod report;
#[cfg(test)]
mod tests;

pub use entry::ClusterEntry;
pub use owner::Owner;
pub use report::Report;
