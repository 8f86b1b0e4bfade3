//! The causes of findings: the client setting or habit behind each, and the change that removes it.

use serde::Serialize;

/// The kinds of finding that a user can allow.
pub const KINDS: [&str; 12] = [
    "lost",
    "duplicated",
    "reordered",
    "abandoned",
    "committed-ahead",
    "skipped",
    "aborted-read",
    "open-transaction",
    "stalled",
    "discarded",
    "missing",
    "repeated",
];

macro_rules! causes {
    ($($name:ident $kind:literal: $problem:literal, $why:literal, $advice:literal;)+) => {
        /// The cause of a finding. Findings are reported in this order, which has a cause before its consequences.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
        #[serde(rename_all = "kebab-case")]
        pub enum Cause {
            $(#[doc = $why] $name,)+
        }

        impl Cause {
            pub(super) fn texts(self) -> Texts {
                match self {
                    $(Cause::$name => Texts { kind: $kind, problem: $problem, why: $why, advice: $advice },)+
                }
            }
        }
    };
}

pub(super) struct Texts {
    pub kind: &'static str,
    /// Follows the client's name. `{}` stands for the number of records.
    pub problem: &'static str,
    pub why: &'static str,
    pub advice: &'static str,
}

causes! {
    BrokerBug "node-invariant": "{}",
        "A node has broken one of its own invariants. This is a bug in Trialog, not in the application.",
        "Please report it, with the saved run.";
    AcksZero "lost": "sent {} that the log does not have",
        "With acks=0, a producer never learns that a write has failed.",
        "Set acks=all and enable.idempotence=true.";
    AcksOne "lost": "lost {} that the broker had acknowledged",
        "With acks=1, a leader acknowledges records before its followers have them.",
        "Set acks=all and enable.idempotence=true.";
    TopicSettings "lost": "lost {} that the broker had acknowledged with acks=all",
        "Only an unclean election, or a power loss with flush.ms or flush.messages, may lose committed records.",
        "Set unclean.leader.election.enable=false, and remove the flush properties. If the topic has neither, please report a bug in Trialog.";
    RetryWithoutIdempotence "duplicated": "wrote {} again in a retry",
        "The first write had succeeded, but its response was lost. Without idempotence, a broker cannot recognize the retry.",
        "Set enable.idempotence=true.";
    ResendAfterTimeout "duplicated": "wrote {} again after a send had failed",
        "Idempotence covers only the client's own retries. A send that times out may have succeeded, and a new send is a new record.",
        "Do not send a failed record again yourself. Raise delivery.timeout.ms so that the client keeps retrying, or use a transaction.";
    OvertakenRetry "reordered": "wrote {} after later ones with the same key",
        "Later records were written while a failed one waited for its retry.",
        "Set enable.idempotence=true, and leave all retries to the client.";
    NoRetry "abandoned": "failed to write {}, and never tried again",
        "The client gave up: it has too few retries, a short delivery timeout, or was closed without a flush.",
        "Leave retries and delivery.timeout.ms at their defaults, check the result of every send, and flush before the process ends.";
    InvalidRecord "abandoned": "sent {} that the broker rejected as too large or invalid",
        "No retry can help such a record.",
        "Check the result of every send, and compare the records with the topic's limits, such as max.message.bytes.";
    CommitAhead "committed-ahead": "committed offsets beyond {} that its group had not received",
        "After a restart or a rebalance, the group continues at the committed offset, and skips these records.",
        "Commit the offset of the last processed record plus one, in that record's partition.";
    ResetToLatest "skipped": "skipped {} in an offset reset",
        "The group had no committed offset when its partition moved, so auto.offset.reset=latest jumped to the end.",
        "Set auto.offset.reset=earliest, and commit offsets.";
    OffsetOutOfRange "skipped": "skipped {} in an offset reset",
        "Its position was no longer in the log, usually because of retention.",
        "Raise the topic's retention. Set auto.offset.reset=earliest to skip less, or none to get an error.";
    ReadUncommitted "aborted-read": "received {} of aborted transactions",
        "With isolation.level=read_uncommitted, the default of most clients, a consumer receives aborted records.",
        "Set isolation.level=read_committed. For a share group, set the group property share.isolation.level.";
    UnfinishedTransaction "open-transaction": "left a transaction with {} open",
        "An open transaction blocks all read_committed consumers of its partitions until transaction.timeout.ms has passed.",
        "Commit or abort on every path, also after an error and before the process ends.";
    ChangingTransactionalId "open-transaction": "left a transaction with {} open when it was restarted",
        "Only a producer with the same transactional.id aborts it at once. Until its timeout, it blocks all read_committed consumers.",
        "Give each instance a transactional.id that stays the same across restarts, or lower transaction.timeout.ms to about 10 s.";
    StalledGroup "stalled": "has not consumed {}, although the cluster has recovered",
        "The consumer has stopped polling, usually after an error from a poll or a commit, or its group rebalances without end. A librdkafka consumer that lost a connection just before it joined waits for its next metadata refresh.",
        "Keep polling after an error, or exit so that the process is restarted. Keep the work between two polls below max.poll.interval.ms. With librdkafka, lower topic.metadata.refresh.interval.ms.";
    DeliveryLimit "discarded": "used up the delivery attempts of {}",
        "A share group drops a record that reaches share.delivery.count.limit without being accepted.",
        "Acknowledge or renew each record before its lock expires, and set the group property errors.deadletterqueue.topic.name.";
    OutputNotStored "missing": "consumed {} whose output was sent, but is not in the log",
        "The input was committed although the write of its output had failed, or was lost.",
        "Write with acks=all, and commit an offset only after every send before it has succeeded.";
    NoRewindAfterAbort "missing": "consumed {} whose output was aborted",
        "After an abort, the consumer continued from its position, or had committed its offsets outside the transaction.",
        "Commit with sendOffsetsToTransaction, and seek back to the committed offsets after each abort.";
    CommitBeforeProcessing "missing": "committed {} without a result",
        "The offset was committed before the record was processed, by hand or by enable.auto.commit.",
        "Set enable.auto.commit=false, and commit only after the results are stored.";
    AcknowledgeBeforeProcessing "missing": "acknowledged {} without a result",
        "The record was accepted before it was processed, or was rejected. In implicit mode, the next poll accepts all records.",
        "Set share.acknowledgement.mode=explicit. Accept a record after its result is stored, and release it after a temporary error.";
    NeverDelivered "missing": "never received {} of its input",
        "The consumer started behind these records, or moved past them.",
        "Set auto.offset.reset=earliest (for a share group, share.auto.offset.reset), and check every seek and commit.";
    NotProcessed "missing": "has no result for {}, although the cluster has recovered",
        "The application has stopped processing, or has dropped these records.",
        "Look for an error in its output. Retry after an error, or exit so that the process is restarted.";
    ReprocessedWithoutTransaction "repeated": "processed {} more than once",
        "After a restart or a rebalance, a group repeats the records since its last commit.",
        "Write the output and the offsets in one transaction (in Kafka Streams, processing.guarantee=exactly_once_v2).";
    OffsetsOutsideTransaction "repeated": "processed {} more than once",
        "The output's transaction was committed, but the separate commit of the input was not.",
        "Set enable.auto.commit=false, and commit the offsets with sendOffsetsToTransaction.";
    UnfencedZombie "repeated": "processed {} more than once",
        "The offsets in its transactions have no group generation, so a member that has lost its partitions can still commit.",
        "Pass consumer.groupMetadata() to sendOffsetsToTransaction, not just the group id.";
    RepeatedTransaction "repeated": "processed {} more than once",
        "A transaction was committed with records from before a rebalance, or was repeated after a commit had timed out.",
        "Abort the transaction when partitions are revoked. After a timeout, retry the commit itself.";
    ExternalEffect "repeated": "processed {} more than once",
        "A group repeats records after a restart or a rebalance. No Kafka transaction covers a file, a database or a share group.",
        "Store each record's id or offset together with its result, and skip the records that you already have.";
    OutputWrittenTwice "repeated": "has several results for {} that it received once",
        "The output was written again, by a retry or by the application.",
        "Set enable.idempotence=true, and leave all retries to the client.";
    IdNotUnique "repeated": "wrote {} with the id of another record",
        "An id was used again: after a restart, by another instance, or in a second send.",
        "Reserve each id durably before its send, or store the progress in the same transaction as the records.";
    ProcessedOutOfOrder "reordered": "processed {} after later ones with the same key",
        "Records of one key were processed side by side, as in a thread pool, or a failed one was retried after its successors.",
        "Give all records of a key to the same worker, and complete each one before the next.";
    WrittenOutOfOrder "reordered": "wrote {} after ones with the same key and a higher number",
        "Several threads or producers wrote the same key, or a failed record was sent again after its successors.",
        "Send all records of a key from one thread, through one idempotent producer.";
    CommandFailed "command-failed": "{}",
        "The application has ended with an error.",
        "Read its output. If it relies on a supervisor to start it again, pass --restart.";
}
