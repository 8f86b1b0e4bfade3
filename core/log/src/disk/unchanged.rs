//! The logs in recovery that need no barrier of their own.
//!
//! After a crash, a log directory with many logs syncs its entire file system once, before it opens
//! any of them. Their names, their lengths and their records below the recovery point are then
//! durable. So that sync is the barrier (rule A) of each log that ends at its recovery point, and
//! that recovery only reads. Nothing on disk lists those logs, so no crash and no older release can
//! leave an outdated list.
//!
//! For example, a node with 10,000 logs is killed while it writes to two, and while retention has
//! renamed a segment of a third:
//!
//! 1. The sync of the file system makes the rename durable. It costs nothing for the other logs.
//! 2. Recovery copies batches from the journal to the first two. They leave this set, and end with
//!    their own barrier.
//! 3. The other 9,998 are listed and checked as always, and open without any sync.

use std::collections::BTreeSet;

use trialog_base::mutant::Mutants;
use trialog_base::mutate;
use trialog_wire::ids::LogId;

use crate::instrumentation::Mutant;

#[derive(Clone, Debug, Default)]
pub struct UnchangedLogs(BTreeSet<LogId>);

impl UnchangedLogs {
    /// The recovery of a log begins, after a sync of its log directory's file system.
    pub fn insert(&mut self, id: LogId) {
        self.0.insert(id);
    }

    /// An operation changes the log's files.
    pub(super) fn on_change(&mut self, mutants: &mut Mutants, id: LogId) {
        if self.0.contains(&id) {
            mutate!(mutants, Mutant::SkipBarrierOfChangedLog => return);
            self.0.remove(&id);
        }
    }

    /// Some of the log's files are on another file system.
    pub fn on_link_found(&mut self, mutants: &mut Mutants, id: LogId) {
        if self.0.contains(&id) {
            mutate!(mutants, Mutant::SkipBarrierOfLinkedLog => return);
            self.0.remove(&id);
        }
    }

    /// Forgets the log, and returns whether all its files are durable.
    pub fn take(&mut self, id: LogId) -> bool {
        self.0.remove(&id)
    }
}
