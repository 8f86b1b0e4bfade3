//! The sender of a fetch: a consumer, or a follower, which also reads uncommitted records (KIP-903).

use trialog_extension::client_id::{is_trialog_fetcher, is_trialog_follower};
use trialog_partition::LocalLogs;
use trialog_partition::fetch::FetchPosition;
use trialog_partition::read::Isolation;
use trialog_wire::ids::{LogId, NodeId};
use trialog_wire::{ErrorCode, FetchRequest};

use crate::api::context::RequestContext;
use crate::api::records::READ_COMMITTED;

/// The first version in which consumers read followers, too. KIP-392.
const ANY_REPLICA_SINCE: i16 = 11;
/// kafka-go's reader fetches one partition without a session, in at most this version.
const KAFKA_GO_VERSION_MAX: i16 = 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reader {
    Consumer {
        /// It has the isolation level `read_committed`.
        committed_only: bool,
        /// It may read from a follower, up to the high watermark known there.
        anywhere: bool,
        /// See [`Reader::checks_stray`].
        checks_stray: bool,
        /// See [`Reader::rewinds_at_empty_batch`].
        may_be_kafka_go: bool,
    },
    /// A broker and its broker epoch, which is -1 in old versions.
    Follower(NodeId, i64, Software),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Software {
    Trialog,
    Kafka,
}

impl Reader {
    /// `is_node`: whether the client may act as a broker.
    pub(super) fn of(
        ctx: &RequestContext,
        request: &FetchRequest,
        is_node: impl Fn() -> bool,
    ) -> Reader {
        let state = &request.replica_state;
        let id = request.replica_id.max(state.replica_id);
        let software = if is_trialog_follower(&ctx.client.id) {
            Software::Trialog
        } else {
            Software::Kafka
        };
        match id {
            0.. => Reader::Follower(NodeId(id), state.replica_epoch, software),
            _ => Reader::Consumer {
                committed_only: request.isolation_level == READ_COMMITTED,
                anywhere: ctx.version >= ANY_REPLICA_SINCE,
                checks_stray: is_trialog_fetcher(&ctx.client.id) && is_node(),
                may_be_kafka_go: ctx.version <= KAFKA_GO_VERSION_MAX
                    && request.session_epoch == -1
                    && matches!(&request.topics[..], [topic] if topic.partitions.len() == 1),
            },
        }
    }

    pub(super) fn is_follower(self) -> bool {
        matches!(self, Reader::Follower(..))
    }

    /// Whether it gets the ages of its records, in a field that Kafka does not have.
    pub(super) fn reads_ages(self) -> bool {
        matches!(self, Reader::Follower(.., Software::Trialog))
    }

    /// Whether it is not a broker's fetcher.
    pub(super) fn is_client(self) -> bool {
        !self.is_follower() && !self.checks_stray()
    }

    /// Whether a broker's fetcher reads as a consumer, which it does only to check a stray.
    ///
    /// That broker deletes the stray's segment once the in-sync replicas have returned its records.
    /// A cache would hide a corrupt segment file here, and the stray may have the last intact copy.
    pub(super) fn checks_stray(self) -> bool {
        matches!(self, Reader::Consumer { checks_stray, .. } if checks_stray)
    }

    /// Whether it must not get even the empty batch that ends a log, if there is no record before it.
    ///
    /// After such a response kafka-go continues at offset 1, and so delivers the whole log again and
    /// again until the next write. An import and `trialog recover` leave such logs. Other consumers
    /// need that batch: without it, `kcat -e` would never see the end.
    pub(super) fn rewinds_at_empty_batch(self) -> bool {
        matches!(self, Reader::Consumer { may_be_kafka_go, .. } if may_be_kafka_go)
    }

    /// The most bytes that it accepts for `log`. Before KAFKA-17375, Kafka's follower rejects more
    /// than a segment, and then stops replicating the partition.
    pub(super) fn bytes_max(self, logs: &LocalLogs, log: LogId) -> i64 {
        match self {
            Reader::Follower(.., Software::Kafka) if let Some(view) = logs.store.view(log) => {
                view.config.segment_bytes.into()
            }
            _ => i64::MAX,
        }
    }

    /// How far it may read.
    pub(super) fn isolation(self) -> Isolation {
        match self {
            Reader::Consumer { committed_only, .. } => match committed_only {
                true => Isolation::LastStableOffset,
                false => Isolation::HighWatermark,
            },
            Reader::Follower(..) => Isolation::LogEnd,
        }
    }

    pub(super) fn reads_committed_only(self) -> bool {
        matches!(self, Reader::Consumer { committed_only, .. } if committed_only)
    }

    pub(super) fn takes_any_replica(self) -> bool {
        matches!(self, Reader::Consumer { anywhere, .. } if anywhere)
    }

    /// Whether it is the elected leader of `log`, which fetches from a follower with a longer log.
    /// It must have its current broker epoch. Any other replica fetch needs the leader, as in Kafka.
    pub(super) fn is_elected_for(self, logs: &LocalLogs, log: LogId) -> bool {
        let Reader::Follower(id, broker_epoch, _) = self else {
            return false;
        };
        let partition = logs.partitions.of(log);
        partition.is_some_and(|partition| partition.assignment().leader == id)
            && broker_epoch >= 0
            && broker_epoch == logs.image.broker_epoch(id)
    }

    /// Checks that a follower is a replica of `log` with a current broker epoch. Both errors are retriable.
    pub(super) fn check(
        self,
        logs: &LocalLogs,
        log: LogId,
        position: FetchPosition,
    ) -> Result<LogId, ErrorCode> {
        let Reader::Follower(id, epoch, _) = self else {
            return Ok(log);
        };
        let partition = logs.partitions.of(log);
        let assignment = partition.map(|partition| partition.assignment());
        let is_replica = assignment.is_some_and(|assignment| assignment.replicas.contains(&id));
        let broker = logs.image.brokers.get(&id.0);
        let is_old = broker.is_some_and(|broker| epoch >= 0 && broker.broker_epoch > epoch);
        match is_replica {
            _ if is_old => Err(ErrorCode::NOT_LEADER_OR_FOLLOWER),
            true => Ok(log),
            false if position.current_leader_epoch.is_some() => {
                Err(ErrorCode::UNKNOWN_LEADER_EPOCH)
            }
            false => Err(ErrorCode::NOT_LEADER_OR_FOLLOWER),
        }
    }
}
