//! The components that the node lends to a delayed operation and to the handler that creates it.

use trialog_partition::LocalLogs;
use trialog_quorum::Quorum;
use trialog_txn::verification::Verifier;

use super::Handlers;
use super::connection::Connections;
use crate::coordinators::Coordinators;

/// Borrowed for one call, never kept.
pub struct Env<'a> {
    pub conns: &'a mut Connections,
    pub logs: LocalLogs<'a>,
    pub quorum: &'a mut Quorum,
    pub coordinators: &'a mut Coordinators,
    pub verifier: &'a mut Verifier,
    /// The state that the requests of one API share, such as the fetch sessions.
    pub(crate) handlers: &'a mut Handlers,
}
