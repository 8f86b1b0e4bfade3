//! The coordinators of this broker, and the routing of the events that every coordinator needs.
//!
//! Each has a [`Component`] of its own, which marks its reads, jobs and appends. The match over those is exhaustive, so a new coordinator
//! does not compile until it is routed.

use trialog_base::config::Config;
use trialog_base::io::{Component, Cx, Token};
use trialog_base::time::Instant;
use trialog_base::work::JobResult;
use trialog_coordinator::{Coordinator, Usage};
use trialog_extension::report::memory::LimitReport;
use trialog_group::Groups;
use trialog_log::{LogStore, ReadError, ReadId, Records};
use trialog_metadata::{OFFSETS_TOPIC, SHARE_STATE_TOPIC, TRANSACTIONS_TOPIC};
use trialog_partition::{LocalLogs, Partition};
use trialog_share::state::ShareStates;
use trialog_txn::Transactions;
use trialog_wire::ids::{LogId, Offset};

#[derive(Clone, Debug)]
pub struct Coordinators {
    pub groups: Coordinator<Groups>,
    pub transactions: Coordinator<Transactions>,
    pub shares: Coordinator<ShareStates>,
}

/// Calls a method on each coordinator, and returns the results in an array.
macro_rules! each {
    ($all:ident.$($call:tt)+) => {{
        let Coordinators { groups, transactions, shares } = $all;
        [groups.$($call)+, transactions.$($call)+, shares.$($call)+]
    }};
}

/// Calls a method on the coordinator of a component.
macro_rules! one {
    ($all:ident[$component:expr].$($call:tt)+) => {
        match $component {
            Component::Group => $all.groups.$($call)+,
            Component::Transaction => $all.transactions.$($call)+,
            Component::ShareState => $all.shares.$($call)+,
            other @ (Component::Log
            | Component::Quorum
            | Component::Api
            | Component::Remote
            | Component::Monitor
            | Component::Clock
            | Component::LeaderOffsets
            | Component::Controller
            | Component::Broker
            | Component::Forward
            | Component::Producer
            | Component::Share
            | Component::Follow) => unreachable!("{other:?} is not a coordinator"),
        }
    };
}

impl Coordinators {
    pub fn new() -> Coordinators {
        Coordinators {
            groups: Coordinator::new(OFFSETS_TOPIC, Component::Group),
            transactions: Coordinator::new(TRANSACTIONS_TOPIC, Component::Transaction),
            shares: Coordinator::new(SHARE_STATE_TOPIC, Component::ShareState),
        }
    }

    /// A partition may have another leader, or its log may have opened or failed.
    pub fn mark_stale(&mut self, cx: &mut Cx) {
        each!(self.mark_stale(cx));
    }

    /// Starts to load the partitions that this broker now leads, and unloads those that it has lost.
    pub fn reconcile(&mut self, cx: &mut Cx, logs: &mut LocalLogs) {
        each!(self.reconcile(cx, logs));
    }

    /// Does one chunk of loading for each coordinator. True if there was any.
    pub fn load_chunk(&mut self, cx: &mut Cx, logs: &mut LocalLogs) -> bool {
        let node_bytes = each!(self.loaded_bytes()).iter().sum();
        each!(self.resume_loading(cx, logs, node_bytes)).contains(&true)
    }

    pub fn on_read(&mut self, cx: &mut Cx, read: ReadId, outcome: Result<Records, ReadError>) {
        one!(self[read.component].on_read(cx, read, outcome));
    }

    pub fn on_worked(&mut self, cx: &mut Cx, token: Token, result: JobResult) {
        one!(self[token.component].on_worked(cx, token, result));
    }

    pub fn on_committed(&mut self, cx: &mut Cx, component: Component, partition: &Partition) {
        one!(self[component].on_committed(cx, partition));
    }

    pub fn on_lost(
        &mut self,
        cx: &mut Cx,
        logs: &mut LocalLogs,
        component: Component,
        log: LogId,
        from: Offset,
    ) {
        one!(self[component].on_lost(cx, logs, log, from));
    }

    /// Whether responses must be taken from a coordinator before further requests start.
    pub fn has_response_backlog(&self) -> bool {
        each!(self.has_response_backlog()).contains(&true)
    }

    /// The estimated memory of the state of the fullest coordinator, and its limit.
    pub fn fullest_state(&self, config: &Config) -> Usage {
        let all = each!(self.state_usage(config)).into_iter().rev();
        let fullest = all.max_by_key(|usage| ((usage.used as u128) << 64) / usage.capacity as u128);
        fullest.unwrap_or_default()
    }

    /// The coordinators whose state has recently been too large for a request.
    pub fn limit_reports(&self, now: Instant) -> impl Iterator<Item = LimitReport> {
        let reports = each!(self.limit_reports(now).next());
        reports.into_iter().flatten()
    }

    pub fn stop(&mut self, cx: &mut Cx, logs: &mut LocalLogs) {
        each!(self.stop(cx, logs));
    }

    pub fn check(&self, store: &LogStore) {
        each!(self.check(store));
    }
}
