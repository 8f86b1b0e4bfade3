//! The evidence of a run: the requests that the application sent, the responses that it received, and the records that the logs committed.
//!
//! It holds digests of records, and their ids only on request. [`crate::verdict`] draws the conclusions.

mod calls;
mod clients;
mod digest;
mod errors;
mod expected;
mod further_ids;
mod id_texts;
mod labels;
mod logs;
mod reads;
mod requests;
mod responses;
mod sends;
mod shares;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use trialog_sim_hosted::View;
use trialog_wire::ids::{NodeId, Uuid};

use crate::rule::IdField;
pub use calls::{Call, CallNo, CallOutcome, Calls};
pub use clients::{Activity, ClientNo, Clients, Member, Process, Protocol};
pub use digest::{Digest, Id};
pub use errors::{Failure, first_error};
pub use expected::{Entry, Expected};
pub use labels::{Label, Labeling};
pub use logs::{Located, Log, Logs, Partition, Status, Stored};
pub use reads::{CommitKind, Delivery, Group, PartitionReads, Reads, ResetCause, Rewind};
pub use sends::{Attempt, Outcome, SendNo, Sends};
pub use shares::{ShareState, Shares};

#[derive(Debug, Default)]
pub struct History {
    pub id_field: IdField,
    /// Each match of the pattern in a result is an id, and not only the first.
    pub has_several_ids: bool,
    pub clients: Clients,
    pub logs: Logs,
    pub sends: Sends,
    pub reads: Reads,
    pub shares: Shares,
    pub calls: Calls,
    /// The ids that the application has listed as processed, in order.
    pub processed: Vec<Id>,
    /// When each of them was first read.
    pub processed_at: BTreeMap<Id, u64>,
    /// The start of each complete reading of that list.
    pub listed_at: BTreeSet<u64>,
    /// For each processed id, the start of the last reading that lacked it.
    pub unlisted_at: BTreeMap<Id, u64>,
    pub expected: Expected,
    /// A client has looked up the end of a log, as with `auto.offset.reset=latest`.
    pub has_listed_latest: bool,
    /// The offset that each group had when the application deleted the group or its offsets.
    pub deleted_offsets: BTreeMap<Partition, BTreeMap<String, i64>>,
}

/// A kind of request that a fault can wait for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Action {
    #[serde(rename = "fetch")]
    Read,
    Write,
    Commit,
    EndTransaction,
    Heartbeat,
    /// To a dependency.
    Call,
    /// A line of output that stands for a call.
    Mark,
}

/// The circumstances of a request or response.
#[derive(Clone, Copy, Debug)]
pub struct Exchange<'a> {
    pub now: u64,
    pub view: View<'a>,
    pub client: ClientNo,
    pub node: NodeId,
    pub version: i16,
}

/// The part of a request that is needed to understand its response.
#[derive(Debug)]
pub enum Pending {
    /// The index of each batch in [`Sends::attempts`].
    Produce(Vec<usize>),
    Fetch {
        reads_aborted: bool,
    },
    ListOffsets,
    OffsetFetch {
        group: String,
    },
    Commit {
        group: String,
        kind: CommitKind,
        transactional_id: Option<String>,
        offsets: BTreeMap<Partition, i64>,
    },
    EndTransaction {
        transactional_id: String,
    },
    ShareFetch {
        group: String,
    },
    /// A JoinGroup without a member id. Below version 4, only its response has the id (KIP-394).
    FirstJoin(Member),
    /// The response adds nothing to the history, but a fault can lose it.
    Other,
}

impl History {
    /// Copies the records that the logs have committed since the last call.
    pub fn follow_logs(&mut self, now: u64, view: View<'_>) {
        self.logs.follow(now, view, &self.id_field);
    }

    /// The ids of a record that the application has sent.
    pub fn ids(&self, digest: &Digest) -> impl Iterator<Item = Id> + use<'_> {
        let further = self.logs.further_ids.of(digest).iter().copied();
        digest
            .id
            .into_iter()
            .chain(further.filter(|_| self.has_several_ids))
    }

    /// When the application last sent, received or committed a record.
    pub fn last_progress_at(&self) -> u64 {
        let reads = self
            .reads
            .partitions
            .values()
            .filter_map(PartitionReads::last_progress_at);
        let groups = self.shares.partitions.values().flat_map(BTreeMap::values);
        let shares = groups.flat_map(BTreeMap::values).map(|record| record.at);
        let send = self.sends.attempts.last().map(|attempt| attempt.sent_at);
        reads.chain(shares).chain(send).max().unwrap_or(0)
    }

    /// A connection has ended with these requests in flight.
    pub fn on_disconnect(
        &mut self,
        now: u64,
        client: ClientNo,
        in_flight: impl Iterator<Item = Pending>,
    ) {
        self.clients.disconnect(client);
        for pending in in_flight {
            self.clients.note(client, now, Activity::Errors);
            if let Pending::Produce(attempts) = pending {
                attempts
                    .into_iter()
                    .for_each(|attempt| self.sends.complete(attempt, now, Outcome::Disconnected));
            }
        }
    }

    fn on_offsets_deleted(&mut self, group: &str) {
        for (partition, reads) in &self.reads.partitions {
            if let Some(offset) = reads.groups.get(group).and_then(|group| group.committed) {
                self.deleted_offsets
                    .entry(*partition)
                    .or_default()
                    .insert(group.to_owned(), offset);
            }
        }
    }

    /// A message names a topic or gives its id, depending on its version.
    fn partition(
        &mut self,
        exchange: &Exchange<'_>,
        name: &str,
        id: Uuid,
        index: i32,
    ) -> Option<Partition> {
        self.logs.find(exchange.now, exchange.view, name, id, index)
    }
}

impl Action {
    /// The requests to a broker.
    pub const ALL: [Action; 5] = [
        Action::Read,
        Action::Write,
        Action::Commit,
        Action::EndTransaction,
        Action::Heartbeat,
    ];

    /// Whether it is a write or a commit of any kind. A call may be either.
    pub fn stores(self) -> bool {
        !matches!(self, Action::Read | Action::Heartbeat)
    }

    /// Whether it goes to no broker.
    pub fn is_external(self) -> bool {
        matches!(self, Action::Call | Action::Mark)
    }

    pub fn describe(self) -> &'static str {
        match self {
            Action::Read => "a fetch",
            Action::Write => "a write",
            Action::Commit => "a commit",
            Action::EndTransaction => "the end of a transaction",
            Action::Heartbeat => "a heartbeat",
            Action::Call => "a call",
            Action::Mark => "a mark",
        }
    }
}
