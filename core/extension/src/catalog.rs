//! The manual's list of the extensions other than reports, which describe themselves.

/// The extensions that share a carrier.
pub struct Section {
    /// The carrier.
    pub title: &'static str,
    /// How it works.
    pub introduction: &'static str,
    /// Its uses.
    pub extensions: &'static [Extension],
}

/// One extension, in Markdown.
pub struct Extension {
    /// What is sent or stored.
    pub form: &'static str,
    /// The first release that gives it this meaning.
    pub since: &'static str,
    /// What it means to Trialog.
    pub meaning: &'static str,
    /// What Apache Kafka does with it.
    pub in_kafka: &'static str,
}

/// All sections. An extension has one line.
#[rustfmt::skip]
pub const SECTIONS: &[Section] = &[
    Section {
        title: "Commands",
        introduction: "A command sets a cluster-wide broker property, waits until a report shows the result, and deletes the property.",
        extensions: &[
            Extension { form: "`trialog.remote.rebind=NODE:ID`", since: "0.5.0", meaning: "Check a broker's object store, or bind the cluster to it", in_kafka: "Stores it, without effect" },
            Extension { form: "`trialog.stray.delete=ID,ID`", since: "0.7.0", meaning: "Delete the strays with these ids", in_kafka: "Stores it, without effect" },
        ],
    },
    Section {
        title: "Stored state",
        introduction: "These are cluster-wide broker properties. Trialog hides those that begin with `trialog.replication.state` from clients.",
        extensions: &[
            Extension { form: "`trialog.import.TOPIC`", since: "0.6.0", meaning: "The topic accepts only imports. The value has the source and the progress.", in_kafka: "Stores it, and accepts ordinary writes" },
            Extension { form: "`trialog.mirror.blocked.TOPIC`", since: "0.7.0", meaning: "A mirror skips the topic, because an ordinary one has its name", in_kafka: "Stores it, without effect" },
            Extension { form: "`trialog.suspended.PROPERTY.VALUE.TOPIC`", since: "0.7.0", meaning: "A restore has lifted this retention limit", in_kafka: "Stores it, without effect" },
            Extension { form: "`trialog.balance.state`", since: "0.6.0", meaning: "The running and waiting moves of self-healing", in_kafka: "Stores it, and starts no move" },
            Extension { form: "`trialog.replication.state.min.isr`", since: "0.8.0", meaning: "Who has chosen the cluster's `min.insync.replicas`", in_kafka: "Stores it, without effect" },
            Extension { form: "`trialog.replication.state.TOPIC_ID`", since: "0.8.0", meaning: "Whether the controller may add replicas: `pending`, `forbidden`, or since 0.9.0 `pending:FACTOR`", in_kafka: "Stores it, and adds no replica" },
            Extension { form: "`trialog.replication.state.TOPIC_ID.min.isr`", since: "0.8.0", meaning: "An internal topic's own minimum ISR, while that is lowered", in_kafka: "Stores it, without effect" },
            Extension { form: "`trialog.replication.state.TOPIC_ID.unstarted`", since: "0.9.0", meaning: "The brokers that have not run since they got the topic's replicas", in_kafka: "Stores it, without effect" },
            Extension { form: "`trialog.replication.state.founding.id`", since: "0.9.0", meaning: "A random id from the cluster's first controller", in_kafka: "Stores it, without effect" },
        ],
    },
    Section {
        title: "Leading zeros",
        introduction: "Leading zeros record who has set a number, and so who may remove it. A tool that rewrites such a value without them makes it an operator's.",
        extensions: &[
            Extension { form: "A throttle `05000` or `03:1`", since: "0.3.0", meaning: "A `trialog cluster` command has set it", in_kafka: "Ignores the zero" },
            Extension { form: "A throttle `005000` or `003:1`", since: "0.6.0", meaning: "Self-healing has set it", in_kafka: "Ignores the zeros, and never removes the throttle" },
            Extension { form: "`min.insync.replicas=01`", since: "0.8.0", meaning: "The controller has lowered the minimum of a topic with few replicas", in_kafka: "Reads 1, and never raises it" },
        ],
    },
    Section {
        title: "Features",
        introduction: "A node lists these among the features of its registration. Each range includes 0, and no controller finalizes one.",
        extensions: &[
            Extension { form: "`trialog.file.NAME`, from 0 to VALUE", since: "0.8.0", meaning: "A setting in the node's properties file", in_kafka: "Stores it, without effect" },
            Extension { form: "`trialog.file.NAME=VALUE`", since: "0.9.0", meaning: "The same, for a value that fits no range", in_kafka: "Stores it, without effect" },
            Extension { form: "`trialog.limit.replicas=LIMIT`", since: "0.9.0", meaning: "The node's `trialog.max.replicas`", in_kafka: "Stores it, without effect" },
        ],
    },
    Section {
        title: "Messages",
        introduction: "These use values that Kafka never sends.",
        extensions: &[
            Extension { form: "Produce with `acks=26989`", since: "0.6.0", meaning: "An [import](compatibility.md#the-import)", in_kafka: "Returns INVALID_REQUIRED_ACKS" },
            Extension { form: "AlterPartition of a recovering leader, without an ISR", since: "0.7.0", meaning: "Start a new leader epoch", in_kafka: "Returns INVALID_REQUEST" },
            Extension { form: "AssignReplicasToDirs without replicas", since: "0.7.0", meaning: "The broker has free space again", in_kafka: "Assigns nothing" },
            Extension { form: "The tag 0x7472 in a Fetch response", since: "0.8.0", meaning: "The ages of the fetched segments", in_kafka: "Never receives it" },
            Extension { form: "The end offset 2^63 - 1 from OffsetForLeaderEpoch", since: "0.7.0", meaning: "A read-only leader does not know where the epoch ends", in_kafka: "A consumer keeps its position" },
            Extension { form: "The deletion of a partition of `__trialog_store:NONCE`, in `__remote_log_metadata`", since: "0.5.0", meaning: "Binds the cluster to its object store", in_kafka: "Skips the record" },
        ],
    },
    Section {
        title: "Client ids",
        introduction: "A client id selects behaviour, and grants no right.",
        extensions: &[
            Extension { form: "`broker-N-fetcher` as a follower", since: "0.5.0", meaning: "The follower runs Trialog, so it accepts more than a segment, and the ages of segments", in_kafka: "Serves an ordinary follower" },
            Extension { form: "`broker-N-fetcher` as a consumer", since: "0.7.0", meaning: "A broker checks a stray. With ClusterAction, the fetch bypasses caches and client quotas.", in_kafka: "Serves an ordinary consumer" },
            Extension { form: "`broker-N-txn`", since: "0.8.0", meaning: "A transaction marker is from a coordinator, and not from an administrator", in_kafka: "Writes the marker" },
        ],
    },
];
