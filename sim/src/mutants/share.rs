//! Known bugs of share groups.

bank! {
    /// The leader does not store the start offset that it chooses, so the next load at `latest` skips records. (Apache Kafka 4.4.0.)
    KeepShareStartInMemory: on 1 [ShareDelivery],

    /// A fetch acquires records of its read that another member has acquired meanwhile.
    AcquireLockedRecords: on 1 [ShareDelivery],

    /// A fetch locks records that do not fit into its response.
    AcquireBeyondResponse: on 1 [ShareDelivery],

    /// Acknowledgements are confirmed before the share coordinator has committed them.
    ConfirmAcceptBeforeCommit: on 1 [ShareDelivery],

    /// The acknowledgements before an invalid range take effect, although the response reports an error.
    ApplyPartOfAcknowledgements: on 1 [ShareDelivery, DeadLetter],

    /// A confirmed renewal does not extend the lock.
    IgnoreLockRenewal: on 1 [ShareDelivery],

    /// A new leader takes the gaps in the stored state for completed records.
    ArchiveShareStateGaps: on 1 [ShareDelivery],

    /// ReadShareGroupState does not store the leader epoch, so the former leader can still write.
    ReadShareStateWithoutFencing: on 1 [ShareState],

    /// The share coordinator deletes the snapshot on which later updates build, as compaction would.
    PruneNeededShareSnapshot: on 1 [ShareState, Progress, ShareDelivery],

    /// Where stored ranges overlap, the later write wins instead of the higher delivery count.
    PreferLaterShareWrite: on 1 [ShareState],

    /// The close of a member's previous connection ends its new session, and releases its records.
    ReleaseOnOldConnection: on 1 [ShareDelivery],

    /// A failing batch is redelivered in full, so one bad record uses up the attempts of its neighbours.
    RedeliverEntireBatch: on 1 [ShareDelivery],

    /// A `read_committed` share group receives the records of aborted transactions.
    ShareAbortedRecords: on 1 [ShareDelivery],

    /// A share partition does not advance past a transaction marker.
    StallShareAtMarker: on 1 [Progress],

    /// A late duplicate of InitializeShareGroupState erases the acknowledgements since the original.
    RepeatShareInitialization: on 1 [ShareState],

    /// A rejected record is archived without a dead letter while that topic is missing. (Apache Kafka 4.4.0.)
    ArchiveWithoutDeadLetter: on 1 [DeadLetter],

    /// A new leader does not resume the dead letters of its predecessor.
    ForgetDeadLettersAtLoad: on 1 [DeadLetter, Progress],

    /// A new leader resumes pending dead letters only when their group fetches. (Apache Kafka 4.4.0.)
    AwaitFetchForDeadLetters: on 1 [Progress],

    /// A share group that is created again repeats its epochs, so a late acknowledgement skips its records. (Apache Kafka 4.4.0.)
    ReuseDeletedShareEpoch: on 1 [ShareDelivery],

    /// A fetch ignores `share.partition.max.record.locks` as long as one lock is free.
    ExceedRecordLocks: on 1 [ShareDelivery],

    /// A new leader counts the deliveries of released records from the start.
    ForgetDeliveryCountAtLoad: on 1 [ShareDelivery],

    /// A member can acknowledge records that another member holds.
    AcknowledgeWithoutLock: on 1 [ShareDelivery],

    /// A share group is assigned partitions whose state is not initialized yet.
    AssignUninitializedPartitions: on 1 [ShareDelivery],

    /// A partition that is added to a share group's topic starts at `share.auto.offset.reset`, so its first records are skipped.
    ResetAddedSharePartition: on 1 [ShareDelivery],

    /// An offset reset does not raise the state epoch, so it fences no leader. (KAFKA-20910.)
    ResetShareGroupInSameEpoch: on 1 [ShareDelivery],
}
