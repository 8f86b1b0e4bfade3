//! How a node of a cluster steps aside while the directory of its metadata log is stalled.
//!
//! The node can neither append records nor follow the metadata. It resigns as the active controller, requests to be fenced, and closes
//! the connections of clients, which would otherwise wait for writes and keep receiving its outdated view of the leaders. Fencing keeps
//! its replicas eligible to lead. The next heartbeat after the stall undoes all of it. `disk_space` handles the other directories.

use trialog_base::event::{Event, Level};
use trialog_base::io::Cx;
use trialog_base::mutate;
use trialog_partition::LocalLogs;
use trialog_quorum::Quorum;
use trialog_wire::{ApiKey, Message, MetadataRequest, Reader};

use crate::instrumentation::Mutant;

/// Resigns the quorum leadership if the metadata directory has stalled. True if the broker must withdraw too. Without another voter to
/// commit the fencing, or another broker to take over, the node keeps serving reads.
pub(super) fn must_withdraw(cx: &mut Cx, logs: &LocalLogs, quorum: &mut Quorum) -> bool {
    if !logs.store.is_metadata_dir_stalled() || quorum.is_alone() {
        return false;
    }
    let must_resign = quorum.is_leading();
    mutate!(cx.mutants, Mutant::ControlOnStalledDisk => let must_resign = false);
    if must_resign {
        quorum.resign(cx);
        let message =
            "This node resigns as the active controller: the disk of its metadata log has stalled.";
        cx.out.event(Event::Note {
            level: Level::Error,
            message: message.to_owned(),
        });
    }
    let node = logs.config.node_id();
    logs.image.brokers.keys().any(|id| *id != node)
}

/// Whether a withdrawn broker still serves a request. Operators need these to find the stalled disk, and none names a partition's leader.
pub fn is_served_while_withdrawn(api: ApiKey, version: i16, body: &Reader) -> bool {
    const SERVED: [ApiKey; 5] = [
        ApiKey::ApiVersions,
        ApiKey::SaslHandshake,
        ApiKey::SaslAuthenticate,
        ApiKey::DescribeCluster,
        ApiKey::DescribeLogDirs,
    ];
    // In version 0, an empty list means all topics.
    let lists_only_brokers = || {
        let request = MetadataRequest::decode(&mut body.clone(), version);
        request.is_ok_and(|request| request.topics.is_some_and(|topics| topics.is_empty()))
    };
    SERVED.contains(&api) || (api == ApiKey::Metadata && version > 0 && lists_only_brokers())
}
