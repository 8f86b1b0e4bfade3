//! Known bugs of transactions.

bank! {
    /// EndTxn of transaction version 2 keeps the producer epoch, so a late request acts on the next transaction. (KIP-890, part 2.)
    KeepEpochAcrossTransactions: on transactions [TransactionModel],

    /// A leader appends the first write of a transaction without verifying it with the coordinator. A write that arrives after the abort opens
    /// a transaction that hangs, or joins the next one. (KIP-890, part 1.)
    SkipVerification: on 1 [Atomicity, ExactlyOnce, Progress, TransactionModel],

    /// A leader appends a verified write although a marker has arrived since the verification began. (KAFKA-14884.)
    TrustStaleVerification: on 3 [Atomicity, ExactlyOnce, Progress, TransactionModel],

    /// The coordinator aborts a transaction without fencing its producer, which continues and commits the remaining writes. (KAFKA-5231,
    /// KAFKA-6119.)
    AbortWithoutEpochBump: on transactions [TransactionModel],

    /// A producer expires by the time of its last data batch, although a marker came later. (KAFKA-9144.)
    ExpireProducerDespiteMarker: on 1 [Fencing],

    /// A `read_committed` fetch includes the batch at the last stable offset. (Redpanda 3036.)
    ServeLastStableOffset: on 1 [Atomicity],

    /// A `read_committed` fetch that found no open transaction reads up to a later high watermark. (KAFKA-9807.)
    TrustEarlierStability: on 1 [Atomicity],

    /// A `read_committed` fetch that waits behind an open transaction is not woken when that transaction ends.
    SleepThroughMarker: on 3 [Late, Protocol],

    /// The coordinator sends the markers of a completed transaction again, and they end the next one. (KAFKA-10080.)
    CompleteTransactionTwice: on 1 [Atomicity, ExactlyOnce, TransactionModel],

    /// A batch counts as a duplicate of one that the producer wrote in an earlier epoch. (Redpanda 8cd0bc66ed.)
    DeduplicateAcrossEpochs: on 1 [Atomicity, ExactlyOnce],

    /// The retry of a batch that is in the log gets OUT_OF_ORDER_SEQUENCE_NUMBER. (Redpanda 3039.)
    RejectRetriedBatch: on 1 [Protocol, Duplicate, Order, RefusedRead],

    /// The coordinator does not write the record that opens a transaction, so its successor never ends it. (Redpanda 1a301657fd.)
    KeepTransactionStartInMemory: on transactions [TransactionModel],

    /// A transactional offset replaces a plain one that was written after it. The next coordinator loads the other. (KAFKA-14505.)
    PreferTransactionalOffset: on groups [GroupModel, Replay],

    /// Markers are sent before the decision is committed. The next coordinator lacks the decision, and aborts the other partitions.
    ActBeforeCommit: on 3 [Atomicity, ExactlyOnce, Progress, TransactionModel],

    /// A new coordinator does not send the markers of the decided transactions that it loads.
    ForgetMarkersAtLoad: on transactions [TransactionModel],

    /// A coordinator that loads a decision again leaves its markers to the job of an earlier epoch,
    /// which is then dropped. The transaction never ends.
    KeepMarkersOfFormerEpoch: on 3 [Progress],

    /// The coordinator takes a partition without a leader for deleted, and skips its marker.
    SkipMarkerWithoutLeader: on 3 [Atomicity, ExactlyOnce, Progress, TransactionModel],

    /// An abandoned transaction is never aborted.
    NeverTimeOutTransactions: on transactions [Late],

    /// The log takes the second TxnOffsetCommit of a producer epoch for a retry of the first, and drops it.
    DeduplicateOffsetBatches: on 1 [GroupModel, Replay, Atomicity, NodeInvariant],

    /// A coordinator creates transactional ids beyond `trialog.max.transactional.ids`.
    ExceedTransactionalIdLimit: on transactions [TransactionModel],

    /// A leader accepts new producer ids beyond its limits.
    ExceedProducerIdLimit: on 1 []
        missed "no drawn plan reaches the limit; the scenario cluster_state_limits does",

    /// A leader at a limit on producer ids also rejects the producers that it knows.
    RejectKnownProducerAtLimit: on 1 []
        missed "no drawn plan reaches the limit; the scenario cluster_state_limits does",

    /// A Produce queues its verification without waking the task that sends it, so it waits until other work wakes that task.
    ForgetVerifierWakeup: on 1 [NodeInvariant],

    /// The last stable offset passes a transaction as soon as its marker is appended, before that is committed.
    StabilizeBeforeMarkerCommit: on 1 [Atomicity],

    /// The index entry of an aborted transaction ignores the transactions that are still open, so a lookup stops before their entries.
    IgnoreInterleavedTransactions: on 1 [Atomicity],

    /// A partition accepts a marker from an earlier coordinator than that of the producer's last marker.
    AcceptStaleCoordinatorEpoch: on 1 [Fencing],

    /// A partition accepts a marker with an earlier producer epoch than it has seen.
    AcceptStaleMarkerEpoch: on 1 [Fencing],

    /// A partition accepts a batch without the transactional flag from a producer that has an open transaction there.
    AcceptPlainBatchInTransaction: on 1 [TransactionModel],

    /// A log does not load its `.txnindex` files at startup.
    SkipTransactionIndexAtLoad: on 1 [Atomicity],

    /// The coordinator completes a transaction once one of its markers is committed.
    CompleteAfterFirstMarker: on 3 [TransactionModel],

    /// A rejected marker counts as written if the same response confirms another partition of its topic.
    ConfirmMarkersByTopic: on 3 [TransactionModel],

    /// The deletion of a segment also forgets the aborted transactions that only begin in it.
    ForgetAbortedAtDeletion: on 1 [Atomicity],

    /// Partitions that are added to a transaction replace those that it has.
    ForgetEarlierPartitions: on transactions [TransactionModel],

    /// Before transaction version 2, EndTxn succeeds for a transaction that has ended in the opposite way.
    AcceptOppositeEndTxn: on transactions [TransactionModel],

    /// Transactions time out, and transactional ids expire, after half of their time.
    HalveTransactionDeadlines: on transactions [TransactionModel],

    /// Transactions time out, and transactional ids expire, eight seconds late.
    ExtendTransactionDeadlines: on transactions [Late],

    /// The coordinator adds partitions for a producer with another epoch.
    AddPartitionsOfZombie: on transactions [TransactionModel],

    /// A deposed coordinator adds partitions to a transaction that its successor has committed.
    ConfirmPartitionsFromMemory: on transactions [TransactionModel],

    /// A deposed coordinator takes the commit of its successor's transaction for a retry, and confirms it. That transaction then times out.
    ConfirmEndFromMemory: on transactions [TransactionModel],

    /// The coordinator confirms a partition that is not in the producer's transaction.
    VerifyAnyPartition: on transactions [TransactionModel],

    /// WriteTxnMarkers succeeds once the marker is appended, before it is committed.
    AcknowledgeUncommittedMarker: on 3 [TransactionModel],

    /// TxnOffsetCommit ignores the member and generation that it names, so a consumer that has lost its partitions can commit. (KIP-447.)
    IgnoreTransactionalMember: on 1 [GroupModel],

    /// A marker that a full disk has rolled back still ends its transaction, so the last stable
    /// offset passes undecided records.
    EndTransactionByRolledBackMarker: on storage [Atomicity],
}
