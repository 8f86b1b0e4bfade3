//! The coordinators of this broker. Every event that all of them need is routed here, so a new one needs only a field, an entry in
//! `each!` and an owner for its reads and jobs.

use trialog_base::io::{Component, Cx, Token, Wake};
use trialog_base::time::Instant;
use trialog_base::work::JobResult;
use trialog_coordinator::Coordinator;
use trialog_group::Groups;
use trialog_log::{LogStore, ReadError, ReadId, Records};
use trialog_metadata::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC};
use trialog_partition::{LocalLogs, Partition};
use trialog_txn::Transactions;
use trialog_wire::ids::{LogId, Offset};

#[derive(Clone, Debug)]
pub(super) struct Coordinators {
    pub groups: Coordinator<Groups>,
    pub transactions: Coordinator<Transactions>,
}

/// Calls a method on each coordinator, and returns the results in an array.
macro_rules! each {
    ($all:ident.$($call:tt)+) => {
        [$all.groups.$($call)+, $all.transactions.$($call)+]
    };
}

impl Coordinators {
    pub fn new() -> Coordinators {
        Coordinators {
            groups: Coordinator::new(OFFSETS_TOPIC, Component::Group),
            transactions: Coordinator::new(TRANSACTIONS_TOPIC, Component::Transaction),
        }
    }

    /// A partition may have another leader, or a log that is open or gone.
    pub fn note(&mut self) {
        each!(self.mark_stale());
    }

    /// Does one chunk of loading for each coordinator. True if there was any.
    pub fn do_chunk(&mut self, cx: &mut Cx, logs: &mut LocalLogs) -> bool {
        each!(self.reconcile(cx, logs)).contains(&true)
            || each!(self.resume_loading(cx, logs)).contains(&true)
    }

    pub fn on_read(&mut self, cx: &mut Cx, read: ReadId, outcome: Result<Records, ReadError>) {
        each!(self.on_read(cx, read, outcome.clone()));
    }

    pub fn on_worked(&mut self, cx: &mut Cx, token: Token, result: JobResult) {
        match token.component == Component::Group {
            true => self.groups.on_worked(cx, token, result),
            false => self.transactions.on_worked(cx, token, result),
        }
    }

    pub fn on_committed(&mut self, cx: &mut Cx, partition: &Partition) {
        each!(self.on_committed(cx, partition));
    }

    pub fn on_lost(&mut self, cx: &mut Cx, logs: &mut LocalLogs, log: LogId, from: Offset) {
        each!(self.on_lost(cx, logs, log, from));
    }

    pub fn on_wakeup(&mut self, cx: &mut Cx, logs: &mut LocalLogs) {
        each!(self.on_wakeup(cx, logs));
    }

    pub fn next_wakeup(&self) -> Option<(Instant, Wake)> {
        each!(self.next_wakeup()).into_iter().flatten().min()
    }

    pub fn stop(&mut self, cx: &mut Cx, logs: &mut LocalLogs) {
        each!(self.stop(cx, logs));
    }

    pub fn check(&self, store: &LogStore) {
        each!(self.check(store));
    }
}
