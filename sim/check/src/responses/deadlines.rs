//! The deadline of each request. Only requests for the controller may be delayed by faults of other nodes.

use trialog_core::config::broker_key;
use trialog_core::wire::ApiKey;
use trialog_sim_base::clock::{MILLISECOND, SECOND};
use trialog_sim_base::{Invariant, Subject};
use trialog_sim_model::admin::FORWARDED;
use trialog_sim_model::{Model, NodeView};

use super::{InFlight, RequestKind, Responses};

/// A request waits this long for a new log or a checkpoint, which a full disk holds up.
const DISK_TIMEOUT: u64 = 5 * SECOND;
/// A node retries a write that has found the disk full at this interval.
const FULL_DISK_RETRY: u64 = SECOND;
/// A broker forwards a request again if the controller has not responded for this long.
const FORWARD_ATTEMPT: u64 = 10 * SECOND;
/// InitProducerId waits this long for a block of producer ids.
const PRODUCER_IDS_TIMEOUT: u64 = 2 * SECOND;
/// A write is verified at most this often: again whenever a marker overtakes the verification.
const VERIFICATIONS: u64 = 4;
/// The longest wait of share consumers for their acknowledgements. It also covers the retries of one call to a share coordinator.
const SHARE_COMMIT: u64 = 15 * SECOND;

/// The event that a request may wait for. Times are in nanoseconds.
enum Wait {
    /// Anything, but only this long.
    Timeout(u64),
    /// A commit of the metadata log. A broker that is not the active controller gives up after this long.
    Controller(u64),
    /// Other members of a group.
    Rebalance,
}

pub(super) fn nanos(ms: impl TryInto<u64>) -> u64 {
    ms.try_into().unwrap_or(0).saturating_mul(MILLISECOND)
}

/// The longest wait of a transactional write for its coordinator.
fn verification(node_view: &NodeView<'_>) -> u64 {
    let backoff = node_view.property(broker_key::ADD_PARTITIONS_TO_TXN_RETRY_BACKOFF_MAX_MS);
    let commit = node_view.property(broker_key::OFFSETS_COMMIT_TIMEOUT_MS);
    VERIFICATIONS * (nanos(backoff) + nanos(commit) + SECOND)
}

fn wait_of(request: &InFlight, is_cluster: bool, node_view: &NodeView<'_>, model: &Model) -> Wait {
    let commit = || nanos(node_view.property(broker_key::OFFSETS_COMMIT_TIMEOUT_MS));
    // The transaction coordinator first waits for the markers of the previous transaction.
    let decision = || {
        nanos(node_view.property(broker_key::ADD_PARTITIONS_TO_TXN_RETRY_BACKOFF_MAX_MS)) + commit()
    };
    match (&request.kind, request.api) {
        (RequestKind::Fetch(fetch), _) if fetch.may_read_remote(node_view, model) => {
            Wait::Timeout(fetch.max_wait().max(nanos(
                node_view.property(broker_key::REMOTE_FETCH_MAX_WAIT_MS),
            )))
        }
        (RequestKind::Offsets(body), _) if super::offsets::may_search_remote(body, model) => {
            Wait::Timeout(nanos(
                node_view.property(broker_key::REMOTE_LIST_OFFSETS_REQUEST_TIMEOUT_MS),
            ))
        }
        (RequestKind::Fetch(fetch), _) => Wait::Timeout(fetch.max_wait()),
        (_, ApiKey::JoinGroup | ApiKey::SyncGroup) => Wait::Rebalance,
        (_, ApiKey::ShareFetch | ApiKey::ShareAcknowledge) => Wait::Timeout(SHARE_COMMIT),
        (
            _,
            ApiKey::DescribeShareGroupOffsets
            | ApiKey::AlterShareGroupOffsets
            | ApiKey::DeleteShareGroupOffsets,
        ) => Wait::Timeout(2 * (SHARE_COMMIT + commit())),
        (RequestKind::Topics(_) | RequestKind::DeleteRecords(_), _) if !is_cluster => {
            Wait::Timeout(DISK_TIMEOUT)
        }
        _ if !is_cluster => Wait::Timeout(0),
        (_, ApiKey::ShareGroupHeartbeat) => Wait::Timeout(commit()),
        (
            _,
            ApiKey::InitializeShareGroupState
            | ApiKey::ReadShareGroupState
            | ApiKey::WriteShareGroupState
            | ApiKey::DeleteShareGroupState,
        ) => Wait::Timeout(nanos(
            node_view.property(broker_key::SHARE_COORDINATOR_WRITE_TIMEOUT_MS),
        )),
        (RequestKind::Produce(produce), _) if produce.is_transactional => {
            Wait::Timeout(produce.timeout.max(DISK_TIMEOUT + verification(node_view)))
        }
        (RequestKind::InitTransactions, _) | (_, ApiKey::EndTxn) => {
            Wait::Timeout(PRODUCER_IDS_TIMEOUT + decision())
        }
        (_, ApiKey::AddPartitionsToTxn | ApiKey::AddOffsetsToTxn) => Wait::Timeout(decision()),
        (_, ApiKey::TxnOffsetCommit) => Wait::Timeout(verification(node_view) + commit()),
        (RequestKind::Produce(produce), _) if produce.awaits_commit => {
            Wait::Timeout(produce.timeout)
        }
        (RequestKind::Produce(produce), _) => Wait::Timeout(DISK_TIMEOUT.min(produce.timeout / 2)),
        (RequestKind::DeleteRecords(deletion), _) => {
            Wait::Timeout(DISK_TIMEOUT.max(nanos(deletion.timeout_ms)))
        }
        (_, ApiKey::WriteTxnMarkers) => {
            Wait::Timeout(nanos(node_view.property(broker_key::REQUEST_TIMEOUT_MS)))
        }
        (
            _,
            ApiKey::Heartbeat
            | ApiKey::LeaveGroup
            | ApiKey::OffsetCommit
            | ApiKey::OffsetFetch
            | ApiKey::OffsetDelete
            | ApiKey::DescribeGroups
            | ApiKey::StreamsGroupHeartbeat
            | ApiKey::StreamsGroupDescribe
            | ApiKey::ListGroups
            | ApiKey::DeleteGroups
            | ApiKey::ConsumerGroupHeartbeat
            | ApiKey::ConsumerGroupDescribe,
        ) => Wait::Timeout(commit()),
        (_, ApiKey::InitProducerId) => Wait::Controller(PRODUCER_IDS_TIMEOUT),
        (
            _,
            ApiKey::CreateTopics
            | ApiKey::DeleteTopics
            | ApiKey::CreatePartitions
            | ApiKey::AlterClientQuotas
            | ApiKey::AlterConfigs
            | ApiKey::IncrementalAlterConfigs
            | ApiKey::UpdateFeatures
            | ApiKey::ElectLeaders
            | ApiKey::UnregisterBroker
            | ApiKey::AlterPartitionReassignments
            | ApiKey::ListPartitionReassignments
            | ApiKey::DescribeQuorum,
        ) => Wait::Controller(FORWARDED),
        _ => Wait::Timeout(0),
    }
}

/// Until when a single node may wait for a coordinator's or the controller's write, because not even the reserve has space. Their timeouts
/// apply as in a cluster. A Produce never waits for its own batch, or beyond its own timeout.
/// Kafka sends no response at all: `LogManager.handleLogDirFailure` halts a broker whose only directory has failed a write.
fn awaits_space_until(
    request: &InFlight,
    since: u64,
    node_view: &NodeView<'_>,
    model: &Model,
) -> Option<u64> {
    let [machine] = node_view.machines else {
        return None;
    };
    let retried_at =
        (machine.contended_until > 0).then_some(machine.contended_until + FULL_DISK_RETRY)?;
    let timeout = match (&request.kind, wait_of(request, true, node_view, model)) {
        (RequestKind::Produce(produce), _) if produce.is_transactional => {
            verification(node_view).min(produce.timeout)
        }
        (RequestKind::Produce(_), _) => return None,
        (_, Wait::Timeout(timeout)) => timeout,
        (_, Wait::Controller(_) | Wait::Rebalance) => u64::MAX,
    };
    Some(retried_at.min(since.saturating_add(timeout)))
}

impl Responses {
    /// The network has dropped a connection between two nodes without notifying them.
    pub fn connection_dropped_silently(&mut self, model: &Model) {
        self.silent_drop = Some(model.now);
    }

    /// Checks the deadlines of the requests that wait at one node.
    pub(super) fn audit_waiting(&mut self, node_view: &NodeView<'_>, model: &mut Model) {
        let firsts = self.waiting.values().filter_map(|waiting| waiting.front());
        let firsts = firsts.filter(|request| request.machine == node_view.machine);
        for request in firsts.cloned().collect::<Vec<_>>() {
            self.check_deadline(
                &request,
                &self.after_throttling(request.conn, node_view),
                model,
            );
        }
    }

    /// Since when the node has been able to work on `request` and to respond to it.
    pub(super) fn unblocked_since(&self, request: &InFlight, node_view: &NodeView<'_>) -> u64 {
        let previous_response = self
            .last_response_at
            .get(&request.conn)
            .copied()
            .unwrap_or(0);
        previous_response
            .max(request.arrived)
            .max(node_view.local_fault_free_since)
    }

    pub(super) fn check_deadline(
        &mut self,
        request: &InFlight,
        node_view: &NodeView<'_>,
        model: &mut Model,
    ) {
        let since = self.unblocked_since(request, node_view);
        let after = |timeout: u64| {
            since
                .saturating_add(timeout)
                .saturating_add(node_view.local_slack())
        };
        let deadline = match wait_of(request, model.is_cluster(), node_view, model) {
            Wait::Rebalance => return,
            Wait::Timeout(timeout) => after(timeout),
            Wait::Controller(timeout) => {
                let fault_free_since = since.max(node_view.fault_free_since);
                let reachable = self.silent_drop.map_or(fault_free_since, |dropped| {
                    fault_free_since.max(dropped) + FORWARD_ATTEMPT
                });
                let committed = reachable.saturating_add(node_view.response_timeout);
                match node_view
                    .node()
                    .is_some_and(|node| node.quorum().is_leading())
                {
                    true => committed,
                    false => committed.min(after(timeout)),
                }
            }
        };
        let deadline = awaits_space_until(request, since, node_view, model)
            .map_or(deadline, |until| {
                deadline.max(until + node_view.local_slack())
            });
        if model.now > deadline {
            let (api, conn) = (request.api.name(), request.conn);
            let (waited, allowed) = (
                (model.now - since) / MILLISECOND,
                (deadline - since) / MILLISECOND,
            );
            let message = format!(
                "{api} on {conn:?} had no response for {waited} ms; it was due within {allowed} ms"
            );
            model.violate_of(Subject::Conn(conn), Invariant::Late, message);
        }
    }
}
