//! The mutants and coverage marks of this package. The numbers order reports, and are unique across packages.

trialog_base::mutants! {
    AckBeforeSync = 0,
    SkipTornTailCheck = 1,
    ForgetDirectorySync = 2,
    ForgetProducerState = 4,
    ForgetProducersOfRecoverySnapshot = 5,
    TrustRecoverySnapshotBeyondSynced = 6,
    TimeIndexLies = 7,
    KeepRefusedSequence = 8,
    LowerRecoveryPoint = 9,
    TrustUnsyncedPartitionMetadata = 10,
    MarkCleanWithoutEpochs = 13,
    TrustIndexesAtRecoveryPoint = 14,
    KeepLookupBound = 15,
    AppendToFailedDirectory = 16,
    StopWaitsForFailedDirectory = 17,
    DeleteInFailedDirectory = 18,
    WaitForRoomInFailedDirectory = 19,
    ForgetSyncedWhenOffline = 20,
    SealTwiceAtOnce = 21,
    ForgetProducersBelowStart = 22,
    ForgetProducersOfLostSnapshot = 23,
    TrustMarkerOfShorterLog = 24,
    DeleteStray = 25,
    TellStartBeforeCheckpoint = 26,
    ForgetStartWhileRemoving = 27,
    MakeBeforeNamesakeIsForgotten = 28,
    KeepRolledBackSegment = 29,
    RetireFrontierTooSoon = 30,
    OpenOverLostEpochs = 31,
    TrustRenamedEpochs = 376,
    CutOldMessages = 32,
    TrustPageCache = 33,
    TrustNameOfNewSegment = 34,
    TrustNameOfNewLog = 35,
    RenameMetadataFileBeforeSync = 36,
    RenameEpochsBeforeSync = 37,
    RenameCheckpointBeforeSync = 38,
    ClaimRoundUnderWay = 39,
    KeepCleanMarker = 40,
    TrustNamesAtStop = 41,
    MarkBeforeCheckpoints = 42,
    SyncNewestSegmentAlone = 43,
    ForgetFlushTimer = 44,
    KeepPositionOfRefused = 45,
    LeaveLastTimeOut = 46,
    PointIndexBehindBatch = 47,
    TrustRemovalOfSegment = 48,
    RestoreDeletedRecords = 49,
    SkipBatchAtProducerSnapshot = 50,
    ExpireBusyProducer = 51,
    LeaveSegmentsBehindCut = 52,
    DeleteOneSegmentTooMany = 53,
    ExpireByFirstTimestamp = 54,
    StopRetentionAtDeletedLog = 55,
    ServeDeletedRecords = 56,
    FindDeletedRecord = 57,
    CutBeforeNoted = 58,
    BelieveProofOfCut = 59,
    VouchForLaterAppends = 60,
    KeepProducersOfCut = 61,
    TrustCheckpointDigits = 62,
    TrustTimeIndex = 63,
    ExpireAtEveryRoll = 64,
    ExpireProducerDespiteMarker = 117,
    DeduplicateAcrossEpochs = 122,
    RejectRetriedBatch = 123,
    ForgetBatchesOfOldLeader = 211,
    CleanAboveHighWatermark = 216,
    RemoveUnreplicatedTombstone = 217,
    IgnoreDeleteHorizon = 219,
    RenewDeleteHorizon = 220,
    IgnoreMinCompactionLag = 221,
    CleanBeyondFullMap = 222,
    DropLastBatchOfProducer = 223,
    DropFirstBatchOfEpoch = 224,
    MapAbortedRecords = 225,
    RemoveMarkerBeforeRecords = 226,
    CleanBeforeGapsRecorded = 228,
    CleanAboveCheckpoint = 229,
    SwapUnsyncedSegment = 230,
    RemoveSegmentsBeforeSwap = 231,
    KeepSegmentsOfInterruptedSwap = 232,
    KeepCacheAfterSwap = 233,
    SwapUnderReaders = 234,
    SwapBeforeAssignment = 265,
    MoveWithoutSync = 266,
    MoveWithoutCheckpoints = 267,
    TrustNameOfMovedLog = 268,
    MoveTruncatedRecords = 269,
    MoveOutdatedIndex = 270,
    CleanDuringMove = 271,
    IgnoreStalledSyncs = 303,
    StabilizeBeforeMarkerCommit = 325,
    IgnoreInterleavedTransactions = 326,
    AcceptStaleCoordinatorEpoch = 327,
    AcceptStaleMarkerEpoch = 328,
    AcceptPlainBatchInTransaction = 329,
    SkipTransactionIndexAtLoad = 330,
    ReuseJournalBeforeSync = 400,
    CheckpointDurableOffset = 401,
    TruncateBeforeDrain = 402,
    ReplayTruncatedEntries = 403,
    JournalPastUnsyncedBatch = 404,
    ReplayOverCleanedSegment = 405,
    ReplayIntoReturnedLog = 406,
    MoveBeforeDrain = 407,
    RollBackJournaledBatch = 408,
    TrustReplayedPageCache = 409,
    StopAtJournalDamage = 410,
    JournalWithoutLock = 411,
    CleanWithoutSyncedOffset = 412,
    AppendOverRolledBackEpochs = 413,
    StopDuringTruncation = 414,
    FlushIndexOfUnsyncedBatches = 420,
    OmitUnsyncedIndexEntries = 421,
    KeepOutdatedIndexEntries = 422,
    SealDuringIndexFlush = 423,
    TrustIndexFilesOfRecoverySnapshot = 424,
    TrustOmittedIndexEntries = 425,
}

trialog_base::marks! {
    /// Recovery truncated a torn tail that was never acknowledged as durable.
    TornTailCut = 0,
    /// Recovery found corruption below the durable frontier and took the partition offline.
    RotDetected = 1,
    /// An index was missing or wrong and was rebuilt.
    IndexRebuilt = 2,
    /// A completion arrived for an operation that has no waiter any more.
    StaleCompletion = 3,
    /// A retried batch of an idempotent producer was acknowledged with its original offset.
    DuplicateBatch = 4,
    /// A batch came out of sequence.
    OutOfOrderSequence = 5,
    /// A producer's epoch was fenced.
    ProducerFenced = 6,
    /// A segment rolled.
    SegmentRolled = 7,
    /// Retention removed a segment.
    RetentionDeletedSegment = 8,
    /// A cleaning pass ended early, because its key map was full.
    KeyMapFull = 9,
    /// A cleaning pass merged segments.
    SegmentsMerged = 10,
    /// A cleaning pass found a batch whose tombstones or marker it may remove.
    DeleteHorizonPassed = 11,
    /// Recovery found the interrupted swap of a compacted segment.
    SwapRecovered = 12,
    /// A corrupt replica was replicated again.
    ReplicaRepaired = 14,
    /// A log has moved to another log directory.
    LogMoved = 15,
    /// One sync round covered appends of several partitions.
    GroupCommit = 16,
    /// A directory failed and was fenced.
    DirectoryFenced = 20,
    /// The clean-shutdown marker was found.
    CleanStart = 23,
    /// No clean-shutdown marker: logs were scanned.
    UncleanStart = 24,
    /// A disk was full.
    DiskFull = 25,
    /// The journal switched to its next file.
    FrontierRotated = 26,
    /// A journal file was reused.
    JournalFileRecycled = 110,
    /// Recovery copied batches from the journal to a segment.
    JournalReplayed = 111,
    /// The journal took a batch that was already being written to its segment.
    JournalOvertookSync = 112,
    /// Index entries of an active segment moved from memory to its files.
    IndexFlushed = 120,
    /// A segment rolled while its index entries were being written.
    SealAwaitedIndexFlush = 121,
    /// Recovery found the index entries that a recovery snapshot omits.
    PartialIndexRecovered = 122,
    /// A read needed index entries of an unsealed segment from its files.
    OmittedIndexEntriesRead = 123,
    /// A read found that its block was already being read ahead.
    ReadAheadJoined = 124,
}
