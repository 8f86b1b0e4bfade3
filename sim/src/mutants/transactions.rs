//! Known bugs of transactions.

bank! {
    /// EndTxn of transaction version 2 keeps the producer epoch, so a late request acts on the next transaction. (KIP-890, part 2.)
    KeepEpochAcrossTransactions: on 1 [Atomicity, ExactlyOnce, Protocol],

    /// A leader appends the first write of a transaction without verifying it with the coordinator. A write that arrives after the abort opens
    /// a transaction that hangs, or joins the next one. (KIP-890, part 1.)
    SkipVerification: on 1 [Atomicity, ExactlyOnce, Progress],

    /// A leader appends a verified write although a marker has arrived since the verification began. (KAFKA-14884.)
    TrustStaleVerification: on 3 [Atomicity, ExactlyOnce, Progress],

    /// The coordinator aborts a transaction without fencing its producer, which continues and commits the remaining writes. (KAFKA-5231,
    /// KAFKA-6119.)
    AbortWithoutEpochBump: on 1 [Atomicity, ExactlyOnce, Protocol],

    /// A producer expires by the time of its last data batch, although a marker came later. (KAFKA-9144.)
    ExpireProducerDespiteMarker: on 1 [Fencing],

    /// A `read_committed` fetch includes the batch at the last stable offset. (Redpanda 3036.)
    ServeLastStableOffset: on 1 [Atomicity],

    /// A `read_committed` fetch that found no open transaction reads up to a later high watermark. (KAFKA-9807.)
    TrustEarlierStability: on 1 [Atomicity],

    /// A `read_committed` fetch that waits behind an open transaction is not woken when that transaction ends.
    SleepThroughMarker: on 3 [Late],

    /// The coordinator sends the markers of a completed transaction again, and they end the next one. (KAFKA-10080.)
    CompleteTransactionTwice: on 1 [Atomicity, ExactlyOnce],

    /// A batch counts as a duplicate of one that the producer wrote in an earlier epoch. (Redpanda 8cd0bc66ed.)
    DeduplicateAcrossEpochs: on 1 [Atomicity, ExactlyOnce],

    /// The retry of a batch that is in the log gets OUT_OF_ORDER_SEQUENCE_NUMBER. (Redpanda 3039.)
    RejectRetriedBatch: on 1 [Protocol, Duplicate, Order, RefusedRead],

    /// The coordinator does not write the record that opens a transaction, so its successor never ends it. (Redpanda 1a301657fd.)
    KeepTransactionStartInMemory: on 1 [Atomicity, ExactlyOnce, Progress, Protocol],

    /// A transactional offset replaces a plain one that was written after it. The next coordinator loads the other. (KAFKA-14505.)
    PreferTransactionalOffset: on 1 [GroupModel, Replay],

    /// Markers are sent before the decision is committed. The next coordinator lacks the decision, and aborts the other partitions.
    ActBeforeCommit: on 3 [Atomicity, ExactlyOnce, Progress],

    /// A new coordinator does not send the markers of the decided transactions that it loads.
    ForgetMarkersAtLoad: on 1 [Progress],

    /// The coordinator takes a partition without a leader for deleted, and skips its marker.
    SkipMarkerWithoutLeader: on 3 [Atomicity, ExactlyOnce, Progress],

    /// An abandoned transaction is never aborted.
    NeverTimeOutTransactions: on 1 [Progress],

    /// A leader accepts a marker of transaction version 2 in the epoch of an open transaction. (KIP-1228.) A late marker then ends the
    /// producer's next transaction.
    AcceptLateMarker: on 3 [Fencing, Atomicity, ExactlyOnce],

    /// The log takes the second TxnOffsetCommit of a producer epoch for a retry of the first, and drops it.
    DeduplicateOffsetBatches: on 1 [GroupModel, Replay, Atomicity, NodeInvariant],

    /// A coordinator creates transactional ids beyond `trialog.max.transactional.ids`.
    ExceedTransactionalIdLimit: on 1 []
        missed "no drawn plan reaches the limit; the scenario cluster_state_limits does",

    /// A leader accepts new producer ids beyond its limits.
    ExceedProducerIdLimit: on 1 []
        missed "no drawn plan reaches the limit; the scenario cluster_state_limits does",

    /// A leader at a limit on producer ids also rejects the producers that it knows.
    RejectKnownProducerAtLimit: on 1 []
        missed "no drawn plan reaches the limit; the scenario cluster_state_limits does",

    /// A Produce queues its verification without waking the task that sends it, so it waits until other work wakes that task.
    ForgetVerifierWakeup: on 1 [NodeInvariant],
}
