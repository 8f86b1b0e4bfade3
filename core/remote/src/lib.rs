//! Tiered storage (KIP-405): copies closed segments to an object store, reads them back, and deletes them.
//!
//! `__remote_log_metadata` is the only authority on what the store holds; nothing lists the store. This package never responds to a client
//! and never deletes a local segment. It fills the log store's cache of remote records, and reports how far each log is copied.

#![forbid(unsafe_code)]

mod catalog;
mod consumer;
mod context;
mod deletions;
mod feed;
mod health;
mod indexes;
mod instrumentation;
mod layout;
mod load;
mod lookup;
mod offline;
mod probes;
mod reads;
mod records;
mod restores;
mod retention;
mod segment;
mod snapshot;
mod storage;
mod transfer;
mod uploads;
mod verification;

pub use health::StoreGauges;
pub use instrumentation::{Mark, Mutant};
pub use offline::{RemoteHistory, RemoteListing};
pub use storage::{Actions, RemoteStorage};

#[cfg(test)]
mod tests;
