//! Gets past a bootstrap broker whose metadata directory has stalled. Such a broker describes only the cluster and its log directories.

use std::collections::BTreeMap;
use std::sync::Arc;

use trialog_client::{Connection, Connector};
use trialog_wire::wire::{DescribeClusterRequest, ErrorCode, MetadataResponse};

use super::cluster::address;
use super::quorum::NoQuorum;
use super::{PROBE_TIMEOUT, Responses, probe, query_any};

/// If `server` has a stalled log directory: the responses of another broker that it lists, or else its own list of brokers.
pub fn query_through(server: &str, connector: &Arc<Connector>) -> Option<Responses> {
    let log_dirs = probe(server, None, connector).ok()?.log_dirs;
    log_dirs
        .iter()
        .find(|dir| dir.error_code == ErrorCode::REQUEST_TIMED_OUT)?;
    let mut broker = Connection::open(server, connector, PROBE_TIMEOUT).ok()?;
    let request = DescribeClusterRequest {
        include_fenced_brokers: true,
        ..Default::default()
    };
    let cluster = broker
        .call(&request)
        .ok()
        .filter(|cluster| cluster.error_code == ErrorCode::NONE)?;
    let others = Vec::from_iter(cluster.brokers.iter().map(address));
    Some(query_any(&others, connector).unwrap_or_else(|_| Responses {
        connector: Arc::clone(connector),
        metadata: MetadataResponse::default(),
        cluster,
        quorum: Err(NoQuorum::Stalled),
        unserved: Vec::new(),
        min_in_sync: BTreeMap::new(),
        balance_state: Default::default(),
    }))
}
