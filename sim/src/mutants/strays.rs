//! The space of repairs, and the deletion of strays.

bank! {
    /// A repair copies its partition whatever the free space, as in release 0.6.0. The disk fills, and intact partitions reject writes.
    RepairWithoutSpace: on 3 [DiskSpace]
        missed "needs a log that is larger than the free space: see repair-on-a-filled-disk.json",

    /// A repair frees segments of its corrupt log only if those alone make it fit. Once other files have taken the margin, all repairs wait for ever.
    FreeOnlyOwnCorruptLog: on 3 []
        missed "needs several half-done repairs on one filled disk: see cluster_strays.txt",

    /// The check of a stray stops at a segment that a witness cannot read, so no later segment frees space.
    StopCheckAtCorruptWitness: on 3 []
        missed "needs two corrupt replicas on filled disks: see cluster_repair_second_corruption.txt",

    /// A corrupt replica gives up its log although its repair does not fit, and too few replicas remain to confirm its segments.
    StartRepairWithoutWitnesses: on 3 []
        missed "needs two corrupt replicas on filled disks: see cluster_repair_second_corruption.txt",

    /// Two corrupt replicas that have returned to the ISR leave it together again, so neither repair starts.
    LeaveForRepairTogether: on 3 []
        missed "needs two corrupt replicas on filled disks: see cluster_repair_second_corruption.txt",

    /// Two corrupt replicas that the ISR needs hand the leadership back and forth without a pause.
    HandOverKeptLogAtOnce: on 3 []
        missed "needs two corrupt replicas on filled disks: see cluster_repair_second_corruption.txt",

    /// No stray is ever deleted, as in release 0.6.0. A repair that does not fit beside its corrupt log never ends.
    KeepStrays: on replication [DiskSpace],

    /// The segments of a stray are deleted as soon as the ISR is full, although no replica has read their records.
    DeleteStrayUnread: on replication [Lost],

    /// The records at the end of a stray are deleted as uncommitted if the in-sync replicas lack them.
    DeleteTailOfStray: on replication [Lost],

    /// A batch of a stray counts as replicated if the in-sync replicas have any record at its offset.
    CompareStrayByOffsets: on replication [Lost],

    /// The leader's log start excuses any batch of a stray, although a last replica may have lost its oldest segments.
    ExcuseAnyLogStart: on replication [Lost],

    /// The witnesses may lack any batch of a compacted partition, although all may have copied a replica that had lost a segment.
    TrustCompactionOfWitnesses: on replication [Lost],

    /// The check of a stray counts towards a default `consumer_byte_rate`, so a repair that needs the space waits.
    ThrottleCheckOfStray: on 3 []
        missed "the simulated quotas name their clients, so none applies to a broker: see cluster_strays.txt",

    /// The check of a corrupt segment ends at the first corrupt batch. The intact ones behind it may be the only copies.
    SkipBatchesAfterCorruption: on 3 [Lost]
        missed "needs the loss of a later batch of that segment on the other replicas: see cluster_strays.txt",

    /// A witness serves a batch from memory, although the batch is corrupt on its disk.
    ServeCachedCorruptBatch: on replication [Lost],

    /// A witness and the scrubber read through the page cache, which hides a corrupt medium.
    VerifyPageCache: on replication [Lost],

    /// The leader alone vouches for the records of a stray.
    DeleteStrayWithShortIsr: on replication [Lost],

    /// The deletion of a topic also deletes the strays of other topics.
    DeleteStraysOfOtherTopics: on replication [Lost],

    /// An operator's request for one stray deletes all that wait for an operator.
    DeleteUnrequestedStray: on replication [Lost],
}
