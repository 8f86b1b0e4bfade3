//! The mutants and marks of this package.

trialog_base::mutants! {
    package 8;
    CountUnfinishedCopy,
    UploadUnstableRecords,
    PutBeforeIntent,
    SearchOneTransactionIndex,
    LookUpLocalTierOnly,
    TrustRemoteMaxTimestamp,
    KeepObjectsOfDeletedTopic,
    TrustUnknownPut,
    CountBothTiersTwice,
    KeepStartOfDeletedObjects,
    DeleteCopyBelowUnsyncedStart,
    FinishDeletedSegment,
    TrustAnyStore,
    DeleteWithoutFindingCopy,
    IgnoreObjectSizes,
    RepairOnLeaderOnly,
    BindFirstStoreAlone,
    DeleteInCopiedCluster,
    ForgetCopyAtRestart,
    FinishUploadsInAnyOrder,
    IgnoreOverlappingCopy,
    SkipPendingStamp,
    RestoreWithoutFindingCopies,
    TrustNewLeadersHighWatermark,
    FloodRemoteMetadata,
    ExpireRemoteBackfillByTimestamp,
    CountForkedCopy,
    ExpirePastUnexpiredRemoteSegment,
}

trialog_base::marks! {
    package 8;
    /// The copy of a segment was committed.
    SegmentUploaded,
    /// A block of a remote segment entered the cache.
    RemoteBlockLoaded,
    /// A follower continued from the end of a remote segment.
    FollowerRestored,
    /// The objects of a remote segment were deleted.
    RemoteSegmentDeleted,
    /// The remote metadata was loaded from a local snapshot.
    RemoteSnapshotLoaded,
    /// A transaction of a remote block was open at the end of its segment.
    RemoteTransactionSpansSegments,
}
