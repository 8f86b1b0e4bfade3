//! An unclean election of partitions whose restarted leader is read-only, and waits for replicas
//! that are lost for good.
//!
//! The metadata does not show that wait, so the controller would return ELECTION_NOT_NEEDED. The
//! leader's broker therefore handles a request that names only such partitions. The ELR stays, so an
//! absent replica that returns before the next commit can still take over.

use trialog_base::event::AdminChange;
use trialog_base::io::Cx;
use trialog_base::mutate;
use trialog_partition::LocalLogs;
use trialog_wire::elect_leaders_response::{PartitionResult, ReplicaElectionResult};
use trialog_wire::ids::{LogId, NodeId, PartitionIndex};
use trialog_wire::{ElectLeadersRequest, ElectLeadersResponse};

use crate::api::configs::alter::Screened;
use crate::api::connection::Response;
use crate::api::context::RequestContext;
use crate::instrumentation::Mutant;

/// The `election_type` of an unclean election.
const UNCLEAN: i8 = 1;

/// `None` if the request is for the controller, which also rejects a client without the right.
pub fn screen(
    cx: &mut Cx,
    logs: &mut LocalLogs,
    ctx: &RequestContext,
    request: &ElectLeadersRequest,
    is_allowed: bool,
) -> Option<Screened> {
    if !is_allowed || request.election_type != UNCLEAN || ctx.envelope.is_some() {
        return None;
    }
    let waiting = read_only_logs(logs, request).filter(|waiting| !waiting.is_empty())?;
    mutate!(cx.mutants, Mutant::IgnoreElectionWhileReadOnly => return None);
    let this = NodeId(logs.config.node_id());
    let elected = waiting.iter().filter_map(|log| logs.partitions.of(*log));
    let elected = elected.map(|partition| AdminChange::Election {
        topic: partition.topic.clone(),
        partition: partition.index,
        leader: this,
        previous: this,
        is_unclean: true,
    });
    cx.out.audit(|| ctx.client.requester(), elected);
    for log in waiting {
        logs.end_wait_for_replicas(cx, log);
    }
    let results = request.topic_partitions.iter().flatten().map(|topic| {
        let partitions = topic.partitions.iter().map(|index| PartitionResult {
            partition_id: *index,
            error_message: None,
            ..Default::default()
        });
        ReplicaElectionResult {
            topic: topic.topic.clone(),
            partition_result: partitions.collect(),
            ..Default::default()
        }
    });
    let response = ElectLeadersResponse {
        replica_election_results: results.collect(),
        ..Default::default()
    };
    Some(Screened::Done(Response::encode(cx, ctx, &response)))
}

/// The logs of the named partitions; `None` unless all are read-only on this broker.
fn read_only_logs(logs: &LocalLogs, request: &ElectLeadersRequest) -> Option<Vec<LogId>> {
    let named = request.topic_partitions.as_ref()?.iter().flat_map(|topic| {
        topic.partitions.iter().map(|index| {
            let log = logs.log_of(&topic.topic, PartitionIndex(*index)).ok()?;
            logs.partitions.of(log)?.is_read_only().then_some(log)
        })
    });
    named.collect()
}
