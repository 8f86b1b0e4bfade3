//! The causes of findings: where each lies, and the change that removes it.
//!
//! Advice names a client's settings only as `{term}`, which [`crate::library`] fills in. It never
//! suggests a weaker rule, with which a faulty application would pass.

use serde::Serialize;

/// The kinds of finding that a user can allow.
pub const KINDS: [&str; 14] = [
    "lost",
    "duplicated",
    "reordered",
    "abandoned",
    "committed-ahead",
    "skipped",
    "aborted-read",
    "open-transaction",
    "rewound",
    "stalled",
    "discarded",
    "missing",
    "repeated",
    "check-failed",
];

macro_rules! causes {
    ($($name:ident $kind:literal [$($culprit:ident),+]: $problem:literal, $why:literal, $advice:literal;)+) => {
        /// The cause of a finding. Findings are reported in this order, which has a cause before its consequences.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
        #[serde(rename_all = "kebab-case")]
        pub enum Cause {
            $(#[doc = $why] $name,)+
        }

        impl Cause {
            #[cfg(test)]
            pub(crate) const ALL: &[Cause] = &[$(Cause::$name),+];

            pub(crate) fn texts(self) -> Texts {
                match self {
                    $(Cause::$name => Texts { kind: $kind, culprits: &[$(Culprit::$culprit),+], problem: $problem, why: $why, advice: $advice },)+
                }
            }
        }
    };
}

/// Where a cause lies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Culprit {
    /// In the user's code.
    Application,
    /// In the configuration of a client, a topic or the brokers.
    Setting,
    /// In the client library.
    Library,
    /// In the brokers.
    Trialog,
}

/// A cause, and the requests that show it for one record.
#[derive(Clone, Debug)]
pub(super) struct Diagnosis {
    pub cause: Cause,
    pub evidence: Option<String>,
}

impl Culprit {
    pub(super) fn describe(self) -> &'static str {
        match self {
            Culprit::Application => "the application",
            Culprit::Setting => "a setting",
            Culprit::Library => "the library",
            Culprit::Trialog => "Trialog",
        }
    }
}

impl Cause {
    /// A rewind, and its consequences.
    pub(crate) const REWINDS: [Cause; 4] = [
        Cause::Rewind,
        Cause::StalledByRewind,
        Cause::EndlessRewind,
        Cause::RepeatedAfterRewind,
    ];

    /// A client has stopped making progress.
    pub(crate) const STALLS: [Cause; 4] = [
        Cause::StalledGroup,
        Cause::StalledByRewind,
        Cause::NotProcessed,
        Cause::EndlessRewind,
    ];

    /// The consequences of wrong sequence numbers.
    pub(crate) const WRONG_SEQUENCES: [Cause; 6] = [
        Cause::ReusedSequence,
        Cause::RenumberedRetry,
        Cause::RetryInNewEpoch,
        Cause::RenumberedOvertakenRetry,
        Cause::RebatchedRetry,
        Cause::BrokenSequence,
    ];

    pub(super) fn because(self, evidence: String) -> Diagnosis {
        Diagnosis {
            cause: self,
            evidence: Some(evidence),
        }
    }
}

impl From<Cause> for Diagnosis {
    fn from(cause: Cause) -> Diagnosis {
        Diagnosis {
            cause,
            evidence: None,
        }
    }
}

pub(crate) struct Texts {
    pub kind: &'static str,
    /// Several, if the wire does not distinguish them.
    pub culprits: &'static [Culprit],
    /// Follows the client's name. `{}` stands for the number of records.
    pub problem: &'static str,
    pub why: &'static str,
    pub advice: &'static str,
}

causes! {
    BrokerBug "node-invariant" [Trialog]: "{}",
        "A node has broken one of its own invariants. This is a bug in Trialog, not in the application.",
        "Please report it, with the saved run.";
    AcksZero "lost" [Setting]: "sent {} that the log does not have",
        "With acks=0, a producer never learns that a write has failed.",
        "{acks} {idempotence}";
    AcksOne "lost" [Setting]: "lost {} that the broker had acknowledged",
        "With acks=1, a leader acknowledges records before its followers have them.",
        "{acks} {idempotence}";
    TopicSettings "lost" [Setting]: "lost {} that the broker had acknowledged with acks=all",
        "An unclean election, or a power loss with flush.ms or flush.messages, may lose committed records.",
        "For the topic and the brokers, set unclean.leader.election.enable=false, and remove the flush properties.";
    ReusedSequence "lost" [Library]: "lost {} that the broker had acknowledged with acks=all",
        "The library gave two different batches one sequence number. A broker takes the second for a retry, and acknowledges it without storing it.",
        "Upgrade or replace the library, or report this run to its maintainers.";
    UnexplainedLoss "lost" [Setting, Trialog]: "lost {} that the broker had acknowledged with acks=all",
        "Neither the client's sequence numbers nor the topic's settings explain the loss.",
        "Unless a client has requested an unclean election, or has changed the brokers' settings, please report a bug in Trialog, with the saved run.";
    RetryWithoutIdempotence "duplicated" [Setting]: "wrote {} again in a retry",
        "The first write had succeeded, but its response was lost. Without idempotence, a broker cannot recognize the retry.",
        "{idempotence} Leave all retries to the library.";
    RenumberedRetry "duplicated" [Library]: "wrote {} twice despite idempotence",
        "The library retried a stored record with another sequence number, so the broker could not recognize it.",
        "Upgrade or replace the library, or report this run to its maintainers.";
    RetryInNewEpoch "duplicated" [Library]: "wrote {} twice despite idempotence",
        "The library started a new producer epoch while a write was in doubt, and retried the write in it. A broker recognizes retries only within an epoch.",
        "Upgrade the library, use a transaction, or let the readers skip repeated ids. A record that runs out of retries also starts a new epoch. {retries}";
    ResendAfterTimeout "duplicated" [Application]: "wrote {} again after a send had failed",
        "Idempotence covers only the client's own retries. A send that times out may have succeeded, and a new send is a new record.",
        "Do not send a failed record again yourself, or use a transaction. {retries}";
    UnexplainedResend "duplicated" [Application, Library]: "wrote {} twice despite idempotence",
        "A stored record was sent again with new sequence numbers: as a new send by the application, or as a faulty retry by the library.",
        "If the application sends failed records again, leave that to the library. {retries} If it does not, report this run to the library's maintainers.";
    ForgottenProducer "duplicated" [Setting, Trialog]: "wrote {} twice despite idempotence",
        "The broker did not recognize a correct retry, as if it had forgotten the producer.",
        "Keep the brokers' producer.id.expiration.ms and the topic's retention above the time that a client retries. If they are, please report a bug in Trialog.";
    OvertakenRetry "reordered" [Setting, Application]: "wrote {} after later ones with the same key",
        "Later records were written while a failed one waited for its retry.",
        "{idempotence} Leave all retries to the library.";
    RenumberedOvertakenRetry "reordered" [Library]: "wrote {} after later ones with the same key",
        "The library retried a failed record with another sequence number or epoch, behind later records.",
        "Upgrade or replace the library, or report this run to its maintainers.";
    OvertakenResend "reordered" [Application]: "wrote {} after later ones with the same key",
        "The application sent a failed record again. Idempotence keeps the order only in the library's own retries.",
        "Do not send a failed record again yourself. {retries}";
    UnexplainedOrder "reordered" [Application, Library]: "wrote {} after later ones with the same key",
        "A failed record was sent again behind later ones, despite idempotence.",
        "If the application sends failed records again, leave that to the library. {retries} If it does not, report this run to the library's maintainers.";
    RebatchedRetry "abandoned" [Library]: "gave up on {} after a sequence error",
        "The library sent a different batch under the sequence numbers of one that was in doubt. A broker recognizes only an identical retry.",
        "Upgrade or replace the library, or report this run to its maintainers.";
    BrokenSequence "abandoned" [Library]: "gave up on {} after a sequence error",
        "The library skipped or repeated sequence numbers, so the broker had to reject its batch.",
        "Upgrade or replace the library, or report this run to its maintainers.";
    RejectedSequence "abandoned" [Library, Setting, Trialog]: "gave up on {} after a sequence error",
        "The broker rejected the sequence number that followed the acknowledged ones, and the library did not recover.",
        "Look for lost records, a short producer.id.expiration.ms on the brokers, or a newer epoch of this producer in the report. Create a new producer after this error.";
    NoRetry "abandoned" [Setting, Application, Library]: "failed to write {}, and never tried again",
        "The client gave up: it has too few retries or a short timeout, was closed without a flush, or does not retry this error.",
        "{retries} {await_sends}";
    InvalidRecord "abandoned" [Application]: "sent {} that the broker rejected as too large or invalid",
        "No retry can help such a record.",
        "Check the result of every send, and compare the records with the topic's limits, such as max.message.bytes.";
    CommitAhead "committed-ahead" [Application]: "committed offsets beyond {} that its group had not received",
        "After a restart or a rebalance, the group continues at the committed offset, and skips these records.",
        "Commit the offset of the last processed record plus one, in that record's partition.";
    ResetToLatest "skipped" [Setting]: "skipped {} in an offset reset",
        "The group had no committed offset when its partition moved, so the consumer started at the end.",
        "{earliest} {commit}";
    OffsetOutOfRange "skipped" [Setting]: "skipped {} in an offset reset",
        "Its position was no longer in the log, usually because of retention.",
        "Raise the topic's retention. {earliest}";
    ReadUncommitted "aborted-read" [Setting]: "received {} of aborted transactions",
        "The consumer reads uncommitted records, as most clients do by default.",
        "{read_committed} For a share group, set the group property share.isolation.level.";
    UnfinishedTransaction "open-transaction" [Application]: "left a transaction with {} open",
        "An open transaction blocks all read_committed consumers of its partitions until its timeout.",
        "Commit or abort on every path, also after an error and before the process ends.";
    ChangingTransactionalId "open-transaction" [Setting]: "left a transaction with {} open when it was restarted",
        "Only a producer with the same transactional id aborts it at once. Until its timeout, it blocks all read_committed consumers.",
        "{transactional_id}";
    LateInitialization "open-transaction" [Application, Library]: "left a transaction with {} open when it was restarted",
        "Its transactional id stays the same, but the new process did not use it in time. It started slowly, or its producer starts only with the first send. That needs input, and the open transaction blocks the group's offsets.",
        "Lower the transaction timeout to about 10 s. If the producer starts with its first send, initialize it before the first poll.";
    StalledByRewind "stalled" [Application, Library]: "keeps rewinding, and has not consumed {}",
        "The consumer still fetches, but keeps returning to records that it has committed. A seek and a library that loses its position look the same on the wire.",
        "Check every seek in the application and its framework. If there is none, upgrade the library, or report this run to its maintainers.";
    StalledGroup "stalled" [Application, Setting, Library]: "has not consumed {}, although the cluster has recovered",
        "The consumer has stopped polling, usually after an error from a poll or a commit, or its group rebalances without end.",
        "Keep polling after an error, or exit so that the process is restarted. {keep_polling}";
    DeliveryLimit "discarded" [Application, Setting]: "used up the delivery attempts of {}",
        "A share group drops a record that reaches share.delivery.count.limit without being accepted.",
        "Acknowledge or renew each record before its lock expires, and set the group property errors.deadletterqueue.topic.name.";
    StartAtLatest "missing" [Setting]: "has no result for {} before the offset at which its group started",
        "The group had no committed offset, so the consumer started at the end, behind unprocessed records.",
        "{earliest}";
    OutputLost "missing" [Setting, Library]: "has no result for {} whose output was lost after a successful send",
        "The library reported the output as written, and the log does not have it.",
        "Remove the cause of the lost records, which has a finding of its own.";
    LostJoinBuffer "missing" [Application]: "committed {} that still waited for a partner",
        "A join keeps a record until the one with the same id arrives from another topic. The group had committed it, so it was lost with the memory that held it.",
        "Store a waiting record durably before its offset is committed, or commit only up to the oldest one. If there are several instances, give the same partitions of all joined topics to one of them.";
    SkippedRedelivery "missing" [Application]: "skipped {} that an earlier process had received, but not completed",
        "The group delivered these records again, and the new process committed them without a result. It probably took them for duplicates, because they were marked as seen before their result was stored.",
        "Mark an id as seen only after its result is stored, or in the same transaction.";
    SavedPositionAhead "missing" [Application]: "resumed behind {} without a result",
        "The application keeps its own offsets. It had saved one while earlier records were unprocessed, or their output was queued.",
        "Save an offset only after the results of all records before it are stored, or in the same transaction.";
    DroppedRecord "missing" [Application, Library]: "passed over {} without sending a result",
        "The process kept working, and did not commit early. It has filtered these records, or has skipped them after an error of its handler or of a send.",
        "Look for errors in its output, and retry such a record until its result is stored.";
    ExpectedNotSent "missing" [Application, Setting]: "never wrote {} of the expected ids",
        "Their row was marked as sent, or their input was committed, while they were unprocessed or in the client's queue. Or the application has dropped them, or has stopped working.",
        "Mark a row, or commit an input, only after all of its results are stored. {await_sends}";
    ExpectedNotStored "missing" [Application, Setting, Library]: "sent {} of the expected ids without success, and never again",
        "The send failed, was interrupted or was aborted, and the application treated it as complete.",
        "Mark a row, or commit an input, only after all of its sends have succeeded. {await_sends}";
    UnawaitedSend "missing" [Application]: "committed {} without waiting for the output",
        "The application moves on to further records without waiting for its sends. An output that is still queued, or fails, is lost once its input is committed.",
        "Wait for the output of a record before its offset can be committed. {await_sends}";
    OutputNotStored "missing" [Application, Setting, Library]: "consumed {} whose output was sent, but is not in the log",
        "The input was committed although the write of its output had failed, or was lost.",
        "Remove the cause of any lost records first. Commit an offset only after every send before it has succeeded. {await_sends}";
    NoRewindAfterAbort "missing" [Application]: "consumed {} without an output in a committed transaction",
        "After an abort, the consumer continued from its position, or had committed its offsets outside the transaction.",
        "{transaction} Seek back to the committed offsets after each abort.";
    CommitBeforeProcessing "missing" [Application, Setting]: "committed {} without a result",
        "The offset was committed, by hand or automatically, while the record was unprocessed or in a buffer, or while its output was queued. Or the application has dropped the record.",
        "Commit an offset only after its result is stored; a send counts once it is acknowledged. {late_commit}";
    SkippedAfterFailedCall "missing" [Application]: "committed {} without a result, after a dependency had failed",
        "A call failed or could not connect while the application had the record, and the application went on to later records.",
        "Retry the call until it succeeds. Or exit without a commit, so that a supervisor starts the process again, and pass --restart. Commit an offset only after the service has confirmed its result.";
    AcknowledgeBeforeProcessing "missing" [Application, Setting]: "acknowledged {} without a result",
        "The record was accepted before it was processed, or was rejected. In implicit mode, the next poll accepts all records.",
        "{explicit_accept} Accept a record after its result is stored, and release it after a temporary error.";
    NeverDelivered "missing" [Setting, Application, Library]: "never received {} of its input",
        "The consumer started behind these records, or moved past them.",
        "{earliest} For a share group, set the group property share.auto.offset.reset. Check every seek and commit.";
    EndlessRewind "missing" [Application, Library]: "keeps rewinding, and has no result for {}",
        "The consumer still fetches, but keeps returning to records that it has committed. A seek and a library that loses its position look the same on the wire.",
        "Check every seek in the application and its framework. If there is none, upgrade the library, or report this run to its maintainers.";
    NotProcessed "missing" [Application, Library]: "has no result for {}, although the cluster has recovered",
        "The application has stopped processing or has dropped these records, or its library no longer passes them on.",
        "Look for an error in its output. Retry after an error, or exit so that the process is restarted.";
    Untraced "missing" [Application, Setting, Library]: "has no result for {}, and the wire does not show which stage lost them",
        "The ids reached topics of which the run could not show whether they lead to the results, or the application changes the ids on the way.",
        "In each reader on the path, commit an offset only after the result is stored. To find the stage, keep the id in the field of --match in every topic.";
    RepeatedAfterRewind "repeated" [Application, Library]: "processed {} again after a rewind",
        "The consumer returned to records that it had committed. A seek and a library that loses its position look the same on the wire.",
        "Check every seek in the application and its framework. If there is none, upgrade the library, or report this run to its maintainers.";
    ReprocessedWithoutTransaction "repeated" [Application, Setting]: "processed {} more than once",
        "After a restart or a rebalance, a group repeats the records since its last commit.",
        "Write the output and the offsets in one transaction. {transaction}";
    OffsetsOutsideTransaction "repeated" [Application]: "processed {} more than once",
        "The output's transaction was committed, but the separate commit of the input was not.",
        "{transaction}";
    UnfencedZombie "repeated" [Application, Library]: "processed {} more than once",
        "The offsets in its transactions have no group generation, so a member that has lost its partitions can still commit.",
        "{fencing}";
    RepeatedTransaction "repeated" [Application]: "processed {} more than once",
        "A transaction was committed with records from before a rebalance, or was repeated after a commit had timed out.",
        "Abort the transaction when partitions are revoked. After a timeout, retry the commit itself.";
    Zombie "repeated" [Application]: "was paused with {}, which then got a second result",
        "The paused instance went on after it had lost the partition, and stored its result beside that of the new owner. A stored offset does not stop it, because it had read that offset before.",
        "Fence the old owner in the store: in the transaction of each result, advance the offset only if it still has the value that this instance has read, and roll back otherwise. A unique constraint on the id, or an idempotency key, also rejects the second result.";
    RetriedCall "repeated" [Application, Library]: "has several results for {}, after a call whose outcome it could not know",
        "The service handled a call whose reply was lost or late. The application or its driver took that for a failure, and called again.",
        "Make the call idempotent: send the record's id as an idempotency key, or store it under a unique constraint.";
    ExternalEffect "repeated" [Application]: "processed {} more than once",
        "After a restart or a rebalance, a consumer repeats the records since its last saved offset. No Kafka transaction covers a file, a database or a share group.",
        "Store each record's id or offset together with its result, and skip the records that you already have. Let the store enforce that, as with a unique constraint, so that it also fences an instance that was paused.";
    EffectRepeatedInProcess "repeated" [Application]: "has several results for {} that it received once",
        "Kafka did not deliver these records again. The application repeated their effect itself, usually in a retry of a call that had succeeded although it reported an error or timed out.",
        "Give each call an idempotency key, or the results a unique constraint on the id, so that a retry has no second effect.";
    OutputWrittenTwice "repeated" [Setting, Application, Library]: "has several results for {} that it received once",
        "The output was written again, by a retry or by the application.",
        "Remove the cause of any duplicated records first. Otherwise, look for code that sends an output twice.";
    UntracedRepeat "repeated" [Application, Setting, Library]: "has several results for {}, and the wire does not show which stage repeated them",
        "The ids passed through topics of which the run could not show whether they lead to the results, or the application changes the ids on the way.",
        "In each stage, write the output and the offsets in one transaction. To find the stage, keep the id in the field of --match in every topic.";
    ExpectedRepeated "repeated" [Application, Setting]: "wrote {} of the expected ids more than once",
        "After a restart or a failed send, the application repeats the work that it has not yet marked or committed.",
        "Store the progress in the same transaction as the results.";
    IdNotUnique "repeated" [Application, Setting, Library]: "wrote {} with the id of another record",
        "An id was used again: after a restart, by another instance, or in a second send.",
        "Reserve each id durably before its send, or store the progress in the same transaction as the records.";
    ProcessedOutOfOrder "reordered" [Application]: "processed {} after later ones with the same key",
        "Records of one key were processed side by side, as in a thread pool, or a failed one was retried after its successors.",
        "Give all records of a key to the same worker, and complete each one before the next.";
    WrittenOutOfOrder "reordered" [Application, Setting, Library]: "wrote {} after ones with the same key and a higher number",
        "Several threads or producers wrote the same key, or a failed record was sent again after its successors.",
        "Send all records of a key from one thread, through one producer. {idempotence}";
    CheckFailed "check-failed" [Application, Setting, Library]: "{}",
        "The check has rejected the application's state. The wire does not show why, unless there is another finding.",
        "Read its output. If the application needs more time, raise --recovery. To name the records, keep the check and add a rule to it.";
    Rewind "rewound" [Application, Library]: "fetched {} again after their commit",
        "The consumer returned to records that it had committed. A seek and a library that loses its position look the same on the wire.",
        "Check every seek in the application and its framework. If there is none, upgrade the library, or report this run to its maintainers.";
    CommandFailed "command-failed" [Application, Library]: "{}",
        "The application has ended with an error.",
        "Read its output. If it relies on a supervisor to start it again, pass --restart.";
}
