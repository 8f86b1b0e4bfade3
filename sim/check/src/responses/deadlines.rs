//! The deadline of each request. Only requests for the controller may be delayed by faults of other nodes.
//!
//! | Request | Deadline |
//! |---|---|
//! | Fetch | Its maximum wait. It must not sleep that long while records are available: with `read_committed`, below the last stable offset. |
//! | Produce, `acks=all` | Its timeout, or as soon as the batch is committed; at least 5 s while the leader is the whole ISR |
//! | Produce, `acks=1` | At once; 5 s for a new log |
//! | DeleteRecords | Its timeout |
//! | Group requests | `offsets.commit.timeout.ms`; for JoinGroup and SyncGroup, what the group model predicts |
//! | InitProducerId | 2 s |
//! | Requests to the transaction coordinator | `add.partitions.to.txn.retry.backoff.max.ms` plus `offsets.commit.timeout.ms`; a transactional write may wait for four of them |
//! | Requests for the controller | 11 s of a fault-free cluster, plus 10 s after a silently dropped connection; at most 60 s if forwarded |
//! | Any other | At once |
//!
//! A wait for memory restarts the deadline of a request that only reads, such as Metadata. For a
//! fetch it excuses a late wake-up, but does not extend the deadline.

use trialog_base::config::broker_key;
use trialog_base::config::memory::Budget;
use trialog_sim_base::clock::{MILLISECOND, SECOND};
use trialog_sim_base::{Invariant, Subject};
use trialog_sim_model::admin::FORWARDED;
use trialog_sim_model::ledger::{Debtor, Obligation, Overdue};
use trialog_sim_model::{Model, NodeView};
use trialog_wire::wire::ApiKey;

use super::{InFlight, RequestKind, Responses};

/// A request waits this long for a new log or a checkpoint, which a full disk holds up.
const DISK_TIMEOUT: u64 = 5 * SECOND;
/// A broker forwards a request again if the controller has not responded for this long.
const FORWARD_ATTEMPT: u64 = 10 * SECOND;
/// InitProducerId waits this long for a block of producer ids.
const PRODUCER_IDS_TIMEOUT: u64 = 2 * SECOND;
/// AddOffsetsToTxn waits this long for the creation of `__consumer_offsets`.
const OFFSETS_TOPIC_TIMEOUT: u64 = 5 * SECOND;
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
    /// The object store. While that works, the request takes at most this long.
    Download(u64),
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
            let remote_wait = nanos(node_view.property(broker_key::REMOTE_FETCH_MAX_WAIT_MS));
            let timeout = fetch.max_wait().max(remote_wait);
            if fetch.awaits_download(node_view) {
                Wait::Download(timeout)
            } else {
                Wait::Timeout(timeout)
            }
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
        (_, ApiKey::AddPartitionsToTxn) => Wait::Timeout(decision()),
        (_, ApiKey::AddOffsetsToTxn) => Wait::Timeout(OFFSETS_TOPIC_TIMEOUT + decision()),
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

/// How long a single node may wait for the write of a coordinator or the controller, while not even
/// the reserve has space. Their timeouts apply as in a cluster. A Produce never waits for its own
/// batch, or beyond its own timeout.
fn space_timeout(request: &InFlight, node_view: &NodeView<'_>, model: &Model) -> u64 {
    match (&request.kind, wait_of(request, true, node_view, model)) {
        (RequestKind::Produce(produce), _) if produce.is_transactional => {
            verification(node_view).min(produce.timeout)
        }
        (RequestKind::Produce(_), _) => 0,
        (_, Wait::Timeout(timeout)) => timeout,
        (_, Wait::Controller(_) | Wait::Rebalance | Wait::Download(_)) => u64::MAX,
    }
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
        for request in firsts {
            self.check_deadline(request, node_view, model);
        }
    }

    /// Excuses the time in which the connection of `request` could not carry its response.
    pub(super) fn once_unblocked(&self, request: &InFlight, obligation: Obligation) -> Obligation {
        let previous = self.last_response_at.get(&request.conn).copied();
        self.after_throttling(request.conn, obligation)
            .excused_until(previous.unwrap_or(0), "the previous request")
    }

    pub(super) fn check_deadline(
        &self,
        request: &InFlight,
        node_view: &NodeView<'_>,
        model: &mut Model,
    ) {
        if let Some(overdue) = self.overdue_response(request, node_view, model) {
            let (node, api, conn) = (request.machine + 1, request.api.name(), request.conn);
            let message = format!(
                "the response of node {node} to {api} on connection {} is late: {overdue}",
                conn.0
            );
            model.violate_of(Subject::Conn(conn), Invariant::Late, message);
        }
    }

    fn overdue_response(
        &self,
        request: &InFlight,
        node_view: &NodeView<'_>,
        model: &Model,
    ) -> Option<Overdue> {
        // A fetch of several partitions gives up on its memory. Another request cannot respond without it.
        let memory = self.memory_of(request);
        let is_lone = matches!(&request.kind, RequestKind::Fetch(fetch) if fetch.is_lone());
        let postponed_until = if is_lone || memory.budget == Some(Budget::Responses) {
            memory.waited_until
        } else {
            0
        };
        let overdue = |obligation: Obligation| {
            let obligation = obligation.excused_until(postponed_until, "a wait for memory");
            model.overdue(self.once_unblocked(request, obligation))
        };
        let response = Debtor::Node(request.machine).owes_since(request.arrived);
        let wait = match (
            &request.kind,
            wait_of(request, model.is_cluster(), node_view, model),
        ) {
            // Kafka would have committed at once, so it cannot return a timeout.
            (RequestKind::Produce(produce), Wait::Timeout(timeout))
                if model.is_cluster()
                    && produce.awaits_commit
                    && self.sole_leaders.include(request, produce) =>
            {
                Wait::Timeout(timeout.max(DISK_TIMEOUT))
            }
            (_, wait) => wait,
        };
        match wait {
            Wait::Rebalance => None,
            Wait::Timeout(timeout) if node_view.machines.len() == 1 => {
                let late = overdue(response.within(timeout))?;
                overdue(response.needing_space_on(request.machine))
                    .or_else(|| overdue(response.within(space_timeout(request, node_view, model))))
                    .and(Some(late))
            }
            Wait::Timeout(timeout) => overdue(response.within(timeout)),
            Wait::Download(timeout) => {
                let download = Debtor::Cluster.owes_since(request.arrived);
                overdue(download.needing_store().within(timeout))
            }
            Wait::Controller(timeout) => {
                let mut commit =
                    Obligation::metadata_commit(node_view.machines.len(), request.arrived);
                if let Some(dropped) = self.silent_drop {
                    commit = commit
                        .excused_until(dropped, "a dropped connection")
                        .within(FORWARD_ATTEMPT);
                }
                let leads = node_view
                    .node()
                    .is_some_and(|node| node.quorum().is_leading());
                overdue(commit).or_else(|| overdue(response.within(timeout)).filter(|_| !leads))
            }
        }
    }
}
