//! The libraries: how to recognize each, its settings, and its known bugs. No other file names a
//! client's setting in advice.

use trialog_wire::wire::ApiKey::{ApiVersions, Fetch, Metadata, Produce};

use super::{KnownBug, Library};
use crate::verdict::Cause;

/// Every library that advice has the names of.
pub const LIBRARIES: [&Library; 8] = [
    &JAVA,
    &LIBRDKAFKA,
    &FRANZ_GO,
    &SARAMA,
    &KAFKA_GO,
    &KAFKAJS,
    &KAFKA_PYTHON,
    &AIOKAFKA,
];

macro_rules! terms {
    ($($(#[$doc:meta])* $name:ident,)+) => {
        /// How a user of one library makes each change, in complete sentences.
        #[derive(Debug)]
        pub struct Terms {
            $($(#[$doc])* $name: &'static str,)+
        }

        impl Terms {
            /// Replaces each `{field}` in `advice`.
            pub fn fill(&self, advice: &str) -> String {
                advice$(.replace(concat!("{", stringify!($name), "}"), self.$name))+
            }
        }
    };
}

terms! {
    /// A write waits for all in-sync replicas.
    acks,
    idempotence,
    /// The library retries for as long as a failover takes.
    retries,
    /// The application learns that its sends have succeeded.
    await_sends,
    /// A group without an offset starts at the beginning.
    earliest,
    read_committed,
    commit,
    /// Only processed records are committed.
    late_commit,
    /// A member stays in its group.
    keep_polling,
    /// The output and the offsets are in one transaction.
    transaction,
    /// The offsets in a transaction carry the member's generation.
    fencing,
    /// A restart ends the transaction of the previous process.
    transactional_id,
    /// A member of a share group accepts each record itself.
    explicit_accept,
}

const EXPLICIT_ACCEPT: &str = "Acknowledge records explicitly.";
const NO_GENERATION: &str = "This library sends only the group id. Use one transactional id for each input partition, or another library.";
const NO_TRANSACTIONS: &str = "The Writer of kafka-go has no transactions. Let the readers skip repeated ids, or use another library.";

/// The terms for an unknown library. They name no setting and no method.
pub const NEUTRAL: Terms = Terms {
    acks: "Have the producer wait for all in-sync replicas.",
    idempotence: "Enable the producer's idempotence.",
    retries: "Let the producer retry for longer than the longest outage.",
    await_sends: "Wait for the result of every send, and check it.",
    earliest: "Have a group without offsets start at the earliest record.",
    read_committed: "Have the consumer read only committed records.",
    commit: "Commit offsets.",
    late_commit: "If the library or framework commits by itself, have it do so after the handler has finished.",
    keep_polling: "Keep the work between two polls below the consumer's time limit.",
    transaction: "Turn automatic commits off, and add the offsets to the producer's transaction.",
    fencing: "Add the offsets to the transaction with the consumer's group metadata, not just the group id.",
    transactional_id: "Give each instance a transactional id that stays the same across restarts, or lower the transaction timeout to about 10 s.",
    explicit_accept: EXPLICIT_ACCEPT,
};

const JAVA: Library = Library {
    name: "java",
    software_names: &["apache-kafka-java"],
    reports_version: true,
    client_id: None,
    fingerprints: &[],
    has_idempotence: true,
    keeps_timestamps: true,
    terms: Terms {
        acks: "Set acks=all.",
        idempotence: "Set enable.idempotence=true.",
        retries: "Leave retries at its default, and keep delivery.timeout.ms above the longest outage.",
        await_sends: "Call flush(), and check the Future or the callback of every send().",
        earliest: "Set auto.offset.reset=earliest.",
        read_committed: "Set isolation.level=read_committed.",
        late_commit: "Finish the records of each poll() before commitSync(), and with automatic commits before the next poll().",
        keep_polling: "Keep the work between two polls below max.poll.interval.ms.",
        transaction: "Set enable.auto.commit=false, and commit with sendOffsetsToTransaction (in Kafka Streams, set processing.guarantee=exactly_once_v2).",
        fencing: "Pass consumer.groupMetadata() to sendOffsetsToTransaction, not just the group id.",
        transactional_id: "Give each instance a transactional.id that stays the same across restarts, or lower transaction.timeout.ms to about 10 s.",
        explicit_accept: "Set share.acknowledgement.mode=explicit.",
        ..NEUTRAL
    },
    bugs: &[],
};

const LIBRDKAFKA: Library = Library {
    name: "librdkafka",
    software_names: &["librdkafka", "confluent-kafka-"],
    client_id: Some("rdkafka"),
    terms: Terms {
        retries: "Leave message.send.max.retries at its default, and keep message.timeout.ms above the longest outage.",
        await_sends: "Call flush(), and check the delivery report of every record.",
        late_commit: "With automatic commits, set enable.auto.offset.store=false, and store each offset after its result.",
        keep_polling: "Keep the work between two polls below max.poll.interval.ms. Lower topic.metadata.refresh.interval.ms: a consumer that loses a connection just before it joins waits for that refresh. If a poll returns NOT_COORDINATOR, assign the partitions again: librdkafka does not retry that fetch of their offsets.",
        transaction: "Set enable.auto.commit=false, and commit with send_offsets_to_transaction.",
        fencing: "Pass the consumer's current consumer_group_metadata() to send_offsets_to_transaction.",
        explicit_accept: EXPLICIT_ACCEPT,
        ..JAVA.terms
    },
    bugs: &[KnownBug {
        causes: &Cause::REWINDS,
        fixed_in: Some([2, 4]),
        text: "Before 2.4.0, librdkafka returns to an old offset when a partition that is not paused is resumed (its issue 4637). Upgrade, or resume only paused partitions.",
    }],
    ..JAVA
};

const FRANZ_GO: Library = Library {
    name: "franz-go",
    software_names: &["kgo"],
    terms: Terms {
        acks: "Use kgo.RequiredAcks(kgo.AllISRAcks()).",
        idempotence: "Remove kgo.DisableIdempotentWrite().",
        retries: "Remove kgo.RecordRetries and kgo.RecordDeliveryTimeout, and give Produce a context without a short deadline.",
        await_sends: "Use ProduceSync, or call Flush and check the error of every promise.",
        earliest: "Use kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()).",
        read_committed: "Use kgo.FetchIsolationLevel(kgo.ReadCommitted()).",
        late_commit: "Use kgo.AutoCommitMarks(), and call MarkCommitRecords after each result.",
        keep_polling: "With kgo.BlockRebalanceOnPoll(), call AllowRebalance within kgo.RebalanceTimeout.",
        transaction: "Consume and produce with a kgo.GroupTransactSession.",
        fencing: "Consume and produce with a kgo.GroupTransactSession.",
        transactional_id: "Give each instance a kgo.TransactionalID that stays the same across restarts, or lower kgo.TransactionTimeout to about 10 s.",
        ..NEUTRAL
    },
    ..JAVA
};

const SARAMA: Library = Library {
    name: "sarama",
    software_names: &["sarama"],
    reports_version: false,
    client_id: Some("sarama"),
    fingerprints: &[],
    has_idempotence: true,
    keeps_timestamps: false,
    terms: Terms {
        acks: "Set Producer.RequiredAcks = sarama.WaitForAll.",
        idempotence: "Set Producer.Idempotent = true, which needs Net.MaxOpenRequests = 1 and Producer.RequiredAcks = sarama.WaitForAll.",
        retries: "Raise Producer.Retry.Max and Producer.Retry.Backoff until they outlast a failover.",
        await_sends: "Use a SyncProducer, or set Producer.Return.Successes and wait for every message on Successes() or Errors().",
        earliest: "Set Consumer.Offsets.Initial = sarama.OffsetOldest.",
        read_committed: "Set Consumer.IsolationLevel = sarama.ReadCommitted.",
        late_commit: "Call MarkMessage after each result.",
        keep_polling: "Call Consume in a loop, because it returns at each rebalance.",
        transaction: "Set Producer.Transaction.ID and Consumer.Offsets.AutoCommit.Enable = false, and commit with AddMessageToTxn.",
        fencing: "Use AddMessageToTxnWithGroupMetadata of recent versions, or one Producer.Transaction.ID for each input partition.",
        transactional_id: "Give each instance a Producer.Transaction.ID that stays the same across restarts, or lower Producer.Transaction.Timeout to about 10 s.",
        ..NEUTRAL
    },
    bugs: &[KnownBug {
        causes: &Cause::WRONG_SEQUENCES,
        fixed_in: None,
        text: "sarama 1.42.1 builds new batches after a connection error, and keeps old sequence numbers in a new epoch (its issue 2803).",
    }],
};

const KAFKA_GO: Library = Library {
    name: "kafka-go",
    software_names: &[],
    reports_version: false,
    client_id: Some("segmentio/kafka-go"),
    // Its Writer and its Reader have separate protocol code.
    fingerprints: &[
        &[(ApiVersions, 0), (Metadata, 8), (Produce, 8)],
        &[(ApiVersions, 0), (Metadata, 6), (Fetch, 10)],
    ],
    has_idempotence: false,
    keeps_timestamps: false,
    terms: Terms {
        acks: "Set the Writer's RequiredAcks to kafka.RequireAll.",
        idempotence: "kafka-go has no idempotent Writer, so let the readers skip repeated ids, or use another library.",
        retries: "Raise the Writer's MaxAttempts, and give WriteMessages a context without a short deadline.",
        await_sends: "Check the error of WriteMessages. With Async, also wait for Completion.",
        earliest: "Set the Reader's StartOffset to kafka.FirstOffset.",
        read_committed: "Set the Reader's IsolationLevel to kafka.ReadCommitted.",
        late_commit: "ReadMessage commits at once: use FetchMessage, and call CommitMessages after each result.",
        keep_polling: "Call FetchMessage again after an error of FetchMessage or CommitMessages.",
        transaction: NO_TRANSACTIONS,
        fencing: NO_TRANSACTIONS,
        transactional_id: NO_TRANSACTIONS,
        ..NEUTRAL
    },
    bugs: &[],
};

const KAFKAJS: Library = Library {
    name: "kafkajs",
    software_names: &[],
    reports_version: false,
    client_id: Some("kafkajs"),
    fingerprints: &[&[(ApiVersions, 2), (Metadata, 6)]],
    has_idempotence: true,
    keeps_timestamps: false,
    terms: Terms {
        acks: "Pass acks: -1 to send().",
        idempotence: "Create the producer with idempotent: true, and await each send() before the next.",
        retries: "Raise the producer's retry.retries until they outlast a failover. Give each send() the records of only one partition: otherwise kafkajs 2.2.4 may omit a retry after a failover, and report success.",
        await_sends: "Await every send(), and handle its rejection.",
        earliest: "Subscribe with fromBeginning: true.",
        read_committed: "Create the consumer with readUncommitted: false.",
        late_commit: "Await the result before eachMessage returns, or before resolveOffset in eachBatch.",
        keep_polling: "Handle the CRASH event, and call heartbeat() within sessionTimeout during long work.",
        transaction: "Run the consumer with autoCommit: false, and commit with transaction.sendOffsets().",
        fencing: NO_GENERATION,
        transactional_id: "Give each instance a transactionalId that stays the same across restarts, or lower transactionTimeout to about 10 s.",
        ..NEUTRAL
    },
    bugs: &[KnownBug {
        causes: &Cause::WRONG_SEQUENCES,
        fixed_in: None,
        text: "kafkajs 2.2.4 gives the sequence numbers of a failed request to a concurrent send(), even with maxInFlightRequests: 1. Await each send() before the next.",
    }],
};

const KAFKA_PYTHON: Library = Library {
    name: "kafka-python",
    software_names: &["kafka-python"],
    client_id: Some("kafka-python"),
    terms: Terms {
        acks: "Pass acks='all'.",
        idempotence: "Pass enable_idempotence=True.",
        retries: "Pass retries=float('inf'), and keep delivery_timeout_ms above the longest outage.",
        await_sends: "Call flush(), and get() on the future of every send().",
        earliest: "Pass auto_offset_reset='earliest'.",
        read_committed: "Pass isolation_level='read_committed'.",
        late_commit: "Finish the records of each poll() before commit(), and with automatic commits before the next poll().",
        keep_polling: "Keep the work between two polls below max_poll_interval_ms.",
        transaction: "Pass enable_auto_commit=False, and commit with send_offsets_to_transaction.",
        fencing: "Pass consumer.group_metadata() to send_offsets_to_transaction, not just the group id.",
        transactional_id: "Give each instance a transactional_id that stays the same across restarts, or lower transaction_timeout_ms to about 10 s.",
        ..NEUTRAL
    },
    ..JAVA
};

const AIOKAFKA: Library = Library {
    name: "aiokafka",
    software_names: &["aiokafka"],
    client_id: Some("aiokafka"),
    terms: Terms {
        retries: "Pass enable_idempotence=True, or keep request_timeout_ms above the longest outage.",
        await_sends: "Use send_and_wait(), or also await the future that send() returns.",
        late_commit: "Automatic commits run in the background: pass enable_auto_commit=False, and await commit() after the results.",
        fencing: NO_GENERATION,
        ..KAFKA_PYTHON.terms
    },
    ..KAFKA_PYTHON
};
