//! The mutants and marks of this package. The numbers order reports, and are unique across packages.

trialog_base::mutants! {
    CountUnfinishedCopy = 485,
    UploadUnstableRecords = 486,
    PutBeforeIntent = 487,
    DeleteBeforeLateWrites = 488,
    SearchOneTransactionIndex = 489,
    LookUpLocalTierOnly = 490,
    KeepObjectsOfDeletedTopic = 491,
    TrustUnknownPut = 492,
    CountBothTiersTwice = 493,
    KeepStartOfDeletedObjects = 494,
    IgnoreRemoteEpochs = 495,
    FinishDeletedSegment = 496,
    TrustAnyStore = 520,
    DeleteWithoutFindingCopy = 521,
    IgnoreObjectSizes = 522,
    RepairOnLeaderOnly = 523,
    BindFirstStoreAlone = 524,
    RestoreMarkerAlone = 700,
    KeepGapBetweenCopies = 701,
    DeleteInCopiedCluster = 818,
    ForgetCopyAtRestart = 819,
    LeaveRestoredBrokerHeld = 820,
    FinishUploadsInAnyOrder = 525,
    SkipPendingStamp = 526,
    RestoreWithoutFindingCopies = 529,
    TrustNewLeadersHighWatermark = 554,
    FloodRemoteMetadata = 582,
    FinishCopyInWrongStore = 586,
    ExpireRemoteBackfillByTimestamp = 904,
}

trialog_base::marks! {
    /// The copy of a segment was committed.
    SegmentUploaded = 480,
    /// A block of a remote segment entered the cache.
    RemoteBlockLoaded = 481,
    /// A follower continued from the end of a remote segment.
    FollowerRestored = 482,
    /// The objects of a remote segment were deleted.
    RemoteSegmentDeleted = 483,
    /// The remote metadata was loaded from a local snapshot.
    RemoteSnapshotLoaded = 484,
    /// A transaction of a remote block was open at the end of its segment.
    RemoteTransactionSpansSegments = 485,
}
