//! The clients of a transactional pipeline. Sources write to its input topic, copiers consume that and produce to its output topic, and
//! readers read both with `read_committed`.
//!
//! All copiers of a pipeline share one transactional id, so each is a zombie to the others.
//!
//! Writers abort, stall past their timeout, leave a transaction open for good, and have requests
//! arrive late. A new transactional id often starts a few epochs before the last one. The topics
//! may be compacted, and the keys of writers are unique. They may have one replica, so that
//! transaction markers must wait for partitions without a leader.
//!
//! The timestamps of a writer may be so old that only its open transaction keeps it from expiring.

pub mod fleet;
pub mod fuzzer;
pub mod reader;
mod records;
mod requests;
mod routing;
pub mod writer;

use serde::{Deserialize, Serialize};
use trialog_sim_base::net::ClientId;
use trialog_sim_base::text::Nanos;
use trialog_sim_check::{Checker, Stream};

use crate::Profile;

/// Two topics named `pipeline-<id>-input` and `pipeline-<id>-output`, and their clients, which create them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Pipeline {
    /// Its number.
    pub id: u32,
    /// The partition count of each topic.
    pub partitions: i32,
    /// The replication factor of each topic.
    pub replication_factor: i16,
    /// The topics are compacted. The cleaner removes only aborted records, markers, and the records of a fleet.
    pub compacted: bool,
    /// The `segment.ms` of the topics, instead of the broker's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub segment_ms: Option<u32>,
    /// Their `delete.retention.ms`, instead of 2 s.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub delete_retention_ms: Option<u32>,
    /// The `retention.bytes` of the output. With it, readers also delete records.
    /// The input keeps all records, because the copiers must copy each.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub output_retention_bytes: Option<u32>,
    /// The topics are tiered.
    pub tiered: bool,
    /// Its clients.
    pub members: Vec<Member>,
}

/// The role of a pipeline's client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Role {
    /// Writes new records to the input.
    Source,
    /// Copies the input to the output, and commits its offsets in the same transaction.
    Copier,
    /// Reads both topics.
    Reader,
    /// Sends the transaction APIs in any order, on topics of its own.
    Fuzzer,
    /// Hundreds of idempotent producers, which write to the first input partition and are mostly idle.
    Fleet,
}

/// A client of a pipeline.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Member {
    /// Its client id in the plan.
    pub id: ClientId,
    /// Its role.
    pub role: Role,
    /// 2 for the protocol of KIP-890, and 1 for the earlier one. With 2, a fuzzer uses both.
    pub transaction_version: i16,
    /// `transaction.timeout.ms`.
    pub transaction_timeout_ms: i32,
    /// The mean pause between two transactions or fetches.
    pub interval: Nanos,
    /// Aborts, stalls and delayed requests each occur about once in this many opportunities; 0 for none.
    pub rarity: u64,
    /// The sequence of the first record that a source of transaction version 1 sends to a partition
    /// with a producer id. Version 2 requires 0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub first_sequence: Option<i32>,
    /// The age of the timestamps of a writer, or of about half of a fleet's producers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backdate_ms: Option<i64>,
    /// How it connects. It chooses the version of each request itself.
    pub connection: Profile,
}

impl Member {
    /// Whether it may have a `first_sequence`. Copiers share their producer id, so none knows whether
    /// a partition has seen it.
    #[must_use]
    pub fn may_begin_late(&self) -> bool {
        self.role == Role::Source && self.transaction_version < 2
    }
}

impl Pipeline {
    /// Whether its topics are compacted, and roll by a time of their own.
    #[must_use]
    pub fn is_cleaned_often(&self) -> bool {
        self.compacted && self.segment_ms.is_some()
    }

    /// Whether retention and DeleteRecords remove records of the partition.
    fn deletes_records(&self, stream: Stream) -> bool {
        stream.is_output && self.output_retention_bytes.is_some()
    }

    /// Has the transaction model follow both topics.
    fn declare(&self, producers_expire: bool, checker: &mut Checker) {
        for is_output in [false, true] {
            checker.follow_transactions(self.stream(is_output, 0).topic(), producers_expire);
        }
    }

    /// The partitions of the input or of the output.
    fn streams(&self, is_output: bool) -> impl Iterator<Item = Stream> + use<> {
        let pipeline = self.id;
        (0..self.partitions).map(move |index| Stream {
            pipeline,
            is_output,
            index,
        })
    }

    fn stream(&self, is_output: bool, index: u64) -> Stream {
        Stream {
            pipeline: self.id,
            is_output,
            index: (index % u64::from(self.partitions.unsigned_abs())) as i32,
        }
    }

    /// The group that holds the copiers' offsets. It has no members.
    fn group(&self) -> String {
        format!("pipeline-{}", self.id)
    }
}
