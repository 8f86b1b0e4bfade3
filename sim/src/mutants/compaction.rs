//! Known bugs of log compaction.

bank! {
    /// A pass maps records above the high watermark. One replaces a committed record, and is then truncated. (KAFKA-13194.)
    CleanAboveHighWatermark: on 3 [Lost, GroupModel, Compaction],

    /// A pass writes a copy of each segment before it knows whether the segment loses anything.
    RewriteUnchangedSegment: on storage [Progress]
        missed "it only wastes the disk's bandwidth; a unit test does it",

    /// A tombstone is removed while a replica that lacks it is away. When that replica returns, it keeps the deleted key.
    RemoveUnreplicatedTombstone: on 3 [Undeleted],

    /// A replica that was reassigned away and back while its broker was down continues from its old log, and misses expired tombstones.
    ReuseLogOfRemovedReplica: on 3 [Replay, GroupModel]
        missed "a tombstone must expire between two reassignments that the broker misses; the scenario cluster_reassigned_back covers it",

    /// A tombstone is removed by the second pass that sees it, before `delete.retention.ms` has passed.
    IgnoreDeleteHorizon: on 1 [Compaction],

    /// Every pass sets a new delete horizon, so tombstones never expire.
    RenewDeleteHorizon: on 1 [Compaction],

    /// Records are compacted before `min.compaction.lag.ms` has passed.
    IgnoreMinCompactionLag: on 1 [Compaction],

    /// `min.compaction.lag.ms` ignores the arrival of records, so a backfill is compacted at once.
    CompactBackfillByTimestamp: on 1 [Compaction]
        missed "the model dates records by their timestamps; the scenario compaction_lag covers it",

    /// Only a write rolls the active segment, so an idle partition keeps an erased value beyond `max.compaction.lag.ms`.
    KeepOverdueSegmentActive: on 1 [Compaction]
        missed "no checker has a deadline for a pass; the scenario compaction_lag covers it",

    /// The records that did not fit into the key map count as clean, so their older values stay for ever.
    CleanBeyondFullMap: on 1 [Compaction, Undeleted],

    /// An older copy of a partition's directory counts as compacted, so deleted keys return.
    TrustCleanerCheckpoint: on 3 [Compaction, Undeleted]
        missed "the copy must have all synced records, but lack a pass; a unit test covers it",

    /// The last batch of an active producer is removed with its header. A new replica then rejects the producer's next sequence.
    DropLastBatchOfProducer: on 1 [Derived, Order, Duplicate, Protocol],

    /// The first batch of a leader epoch is removed with its header, so a new replica has a wrong start for that epoch.
    DropFirstBatchOfEpoch: on 1 [Derived, InconsistentOffset],

    /// An aborted record enters the key map, and replaces a committed value.
    MapAbortedRecords: on storage [Lost] missed "a pass must map an aborted record after the last committed one of its key; the log's unit tests catch it",

    /// A transaction marker and its index entry are removed while its records stay. (KAFKA-13727, KAFKA-14055.)
    RemoveMarkerBeforeRecords: on 1 [Atomicity, ExactlyOnce, Progress, Replay, GroupModel],

    /// A follower appends across a gap without recording it. After a crash, recovery truncates synced records at the gap.
    ReplicateGapUnrecorded: on 3 [Derived, Lost, Progress, Isr],

    /// A pass leaves gaps without recording them. After a crash, recovery may take one for damage.
    CleanBeforeGapsRecorded: on 1 [Boundary, Derived, Lost, Progress],

    /// A pass does not wait for a checkpoint of the high watermark. After a crash, a leader's high watermark lies in a gap.
    CleanAboveCheckpoint: on storage [Late, Lost],

    /// The new segment replaces the old ones before its contents are synced.
    SwapUnsyncedSegment: on 1 [Boundary, Derived, Damaged, Lost, Unsynced, Progress],

    /// The merged segments are removed before the rename of the new one is durable.
    RemoveSegmentsBeforeSwap: on storage [Boundary, Damaged, Lost],

    /// Recovery keeps the segments that an interrupted swap had already replaced.
    KeepSegmentsOfInterruptedSwap: on 1 [Boundary, InconsistentOffset, Damaged, Lost, Progress],

    /// Reads use the cached index and positions of the old segment in the new file.
    KeepCacheAfterSwap: on 1 [Lost, Progress, Late, Protocol, TimestampLookup],

    /// A swap does not wait for the reads in progress, which continue at their old positions.
    SwapUnderReaders: on storage [Lost, Progress, Late, Protocol, Boundary, Damaged],

    /// A consumer's fetch returns only empty batches although records follow, so its `poll` returns nothing.
    ServeOnlyEmptyBatches: on 1 [Protocol],


    /// A consumer gets the empty batches that follow records. kafka-go panics on two in a row.
    ServeEmptyBatchesAfterRecords: on 1 [Protocol],
}
