//! Tiered storage (KIP-405): copies closed segments to an object store, reads them back, and deletes them.
//!
//! `__remote_log_metadata` lists what the store should hold; nothing lists the store. Before any
//! records are deleted in favour of a copy, `search` finds that copy in the store, and `binding`
//! ensures that the store is the cluster's. This package never responds to a client and never
//! deletes a local segment. It fills the log store's cache of remote records, and reports how far
//! each log is copied.
//!
//! The life of a segment:
//!
//! 1. On the leader, `verification` reads a closed segment and derives its indexes. `transfer`
//!    commits COPY_SEGMENT_STARTED, writes the objects, and commits COPY_SEGMENT_FINISHED.
//! 2. On every broker, `consumer` replays those records into `catalog`. Each replica finds the copy
//!    itself, in `probes`, before its log deletes the local segment.
//! 3. A consumer's fetch that misses the cache waits, while `reads` loads the block.
//! 4. A follower gets OFFSET_MOVED_TO_TIERED_STORAGE instead. `restores` loads the epochs and
//!    producers at a segment's end. Before the follower truncates its log, `rescue` finds or
//!    replaces the copies of the records that it drops.
//! 5. `retention` moves the log start, and `deletions` removes the objects below it.
//!
//! Known limits:
//!
//! - No check reads the records of a remote segment. An altered object of the same size is reported
//!   only while a reader fails on it.
//! - A replica does not replace a lost copy with `remote.log.copy.disable`, or if a reassignment
//!   removes the replica.
//! - If the metadata topic has no segment for some offsets, and no record of their deletion,
//!   readers stop there. The leader reports those offsets.
//! - If the producer snapshots at both ends of a segment are lost before its upload, the uploaded
//!   snapshot omits the producers and open transactions that have no batch in that segment.
//! - A broker removes a deleted topic's objects only if it has seen the deletion in the metadata
//!   log. So the objects stay if all brokers restart before their next periodic check, from a
//!   snapshot that covers the deletion.
//! - After an unclean election, the copies of the discarded log stay until the log start passes
//!   them.

#![forbid(unsafe_code)]

mod abandoned;
mod audits;
mod backoff;
mod binding;
mod catalog;
mod checks;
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
mod queue;
mod reads;
mod records;
mod report;
mod rescue;
mod restores;
mod retention;
mod search;
mod segment;
mod snapshot;
mod storage;
mod transfer;
mod uploads;
mod verification;
mod writer;

pub use health::StoreGauges;
pub use instrumentation::{Mark, Mutant};
pub use offline::{RemoteHistory, RemoteListing};
pub use storage::{Actions, RemoteStorage};

#[cfg(test)]
mod tests;
