//! What is special about the fetch of a follower: it reads what is not committed yet, waits for appends rather than for the high watermark, and tells how
//! much it has synced. KIP-903.

use std::time::Duration;

use super::{READ_COMMITTED, Rooms};
use crate::ids::{LogId, NodeId};
use crate::io::Cx;
use crate::partition::in_sync::Told;
use crate::partition::read::Isolation;
use crate::wire::{ErrorCode, FetchRequest};

/// The first version in which consumers read followers, too. KIP-392.
const ANY_REPLICA_SINCE: i16 = 11;

/// Who fetches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reader {
    Consumer {
        /// It has the isolation level `read_committed`.
        committed_only: bool,
        /// It also reads what other brokers lead, as far as the copy here is known to be committed.
        anywhere: bool,
    },
    /// Another broker, under this registration; -1 if it does not say.
    Follower(NodeId, i64),
}

impl Reader {
    /// Followers speak of themselves with a node id.
    pub(super) fn of(version: i16, request: &FetchRequest) -> Reader {
        let state = &request.replica_state;
        let id = request.replica_id.max(state.replica_id);
        match id {
            0.. => Reader::Follower(NodeId(id), state.replica_epoch),
            _ => Reader::Consumer {
                committed_only: request.isolation_level == READ_COMMITTED,
                anywhere: version >= ANY_REPLICA_SINCE,
            },
        }
    }

    pub(super) fn is_follower(self) -> bool {
        matches!(self, Reader::Follower(..))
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

    /// Does it read committed transactions alone?
    pub(super) fn reads_committed_only(self) -> bool {
        matches!(self, Reader::Consumer { committed_only, .. } if committed_only)
    }

    /// Need the replica that it reads not be the leader's?
    pub(super) fn takes_any_replica(self) -> bool {
        matches!(self, Reader::Consumer { anywhere, .. } if anywhere)
    }
}

impl Rooms {
    /// May `reader` read this log? A follower that the metadata of this broker does not name yet tries again.
    pub(super) fn check_reader(&self, reader: Reader, log: LogId) -> Result<LogId, ErrorCode> {
        let Reader::Follower(id, epoch) = reader else {
            return Ok(log);
        };
        let partition = self.partitions.of(log);
        let assignment = partition.map(|partition| partition.assignment());
        let is_replica = assignment.is_some_and(|own| own.replicas.contains(&id));
        let broker = self.image.brokers.get(&id.0);
        let is_old = broker.is_some_and(|broker| epoch >= 0 && broker.broker_epoch > epoch);
        match is_replica {
            _ if is_old => Err(ErrorCode::NOT_LEADER_OR_FOLLOWER),
            true => Ok(log),
            false => Err(ErrorCode::UNKNOWN_LEADER_EPOCH),
        }
    }

    /// A follower has synced its copy of `log` up to where it reads. True if the high watermark moved.
    pub(super) fn note_fetch(
        &mut self,
        cx: &mut Cx,
        log: LogId,
        reader: Reader,
        told: Told,
    ) -> bool {
        let (Reader::Follower(id, _), Some(partition)) = (reader, self.partitions.of_mut(log))
        else {
            return false;
        };
        partition.on_fetched(id, told, cx.now.mono, cx.mutants);
        self.partitions.note_progress(log);
        self.review_followers(cx, log)
    }

    /// Decides which followers the leader of `log` waits for. True if the high watermark moved.
    pub(super) fn review_followers(&mut self, cx: &mut Cx, log: LogId) -> bool {
        let lag = || {
            Duration::from_millis(
                u64::try_from(self.config.int("replica.lag.time.max.ms")).unwrap_or(0),
            )
        };
        let partition = self.partitions.of_mut(log);
        partition.is_some_and(|partition| {
            partition.review_followers(&self.image, cx.now.mono, lag, cx.mutants)
        })
    }
}
