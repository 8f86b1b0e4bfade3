//! Bugs of tiered storage.

bank! {
    /// After a restart, a tiered log starts at its first local segment.
    ForgetRemoteStart: on 1 [Lost, ShareDelivery],
    /// A follower continues from a remote segment without its producer state.
    RestoreWithoutProducers: on 3 [Tiered],
    /// Uploaded segments stay on the local disk.
    KeepUploadedSegments: on 1 [Retained, Progress],
    /// A fetch of one partition succeeds without records if the object store is slow. brod then skips one.
    SucceedEmptyBeforeDownload: on 3 [Protocol]
        missed "a consumer without a session must read only one remote partition; the scenario tiered_slow_download covers it",

    /// A fetch of a remote offset gets OFFSET_OUT_OF_RANGE.
    RemoteOffsetOutOfRange: on 1 [Lost, Unexplained],
    /// A follower retries OFFSET_MOVED_TO_TIERED_STORAGE for ever.
    RetryMovedOffset: on 3 [Progress],
    /// A local segment is deleted although its copy is not finished.
    CountUnfinishedCopy: on 1 [Tiered],
    /// After an unclean election, a remote segment counts as a copy although only its start is in
    /// the log's history.
    CountForkedCopy: on 3 [Tiered],
    /// A segment is uploaded above the last stable offset.
    UploadUnstableRecords: on 1 [Tiered],
    /// An object is written before COPY_SEGMENT_STARTED is committed.
    PutBeforeIntent: on 1 [Tiered],
    /// A remote read lists only the transactions that were aborted in its own segment.
    SearchOneTransactionIndex: on 1 [Tiered, Atomicity],
    /// A lookup by timestamp ignores the remote records.
    LookUpLocalTierOnly: on 1 [TimestampLookup],
    /// The objects of a deleted topic stay.
    KeepObjectsOfDeletedTopic: on 1 [Progress],
    /// A write that has timed out counts as done.
    TrustUnknownPut: on 1 [Tiered],
    /// `retention.bytes` counts a local segment and its copy.
    CountBothTiersTwice: on 1 [Tiered, Lost],
    /// A backfill expires by its timestamps once it is in the object store.
    ExpireRemoteBackfillByTimestamp: on 1 [Tiered],
    /// Retention by time deletes a remote segment that has not expired, because a later one has.
    ExpirePastUnexpiredRemoteSegment: on 1 [Tiered, Lost],
    /// A leader keeps a log start whose objects a former leader has deleted.
    KeepStartOfDeletedObjects: on 3 [Tiered, Progress],
    /// The deletion of a remote segment starts before the log start above it is synced.
    DeleteCopyBelowUnsyncedStart: on 1 [Tiered],
    /// A local segment without a copy is deleted before the log start above it is synced.
    DeleteBelowUnsyncedStart: on 1 [Tiered],
    /// Such a segment is deleted before the epoch file shows that. If the checkpoint of the log start
    /// is lost too, the log starts at offsets that no tier has.
    DeleteBeforeEpochsAreTrimmed: on 1 [Tiered],
    /// A late COPY_SEGMENT_FINISHED revives a segment that is being deleted.
    FinishDeletedSegment: on 1 [Tiered],
    /// A broker uses a store that lacks the cluster's marker.
    TrustAnyStore: on 1 [Tiered],
    /// A replica deletes a local segment although it has not found the copy.
    DeleteWithoutFindingCopy: on 1 [Tiered],
    /// A shortened object counts as a copy.
    IgnoreObjectSizes: on 1 [Tiered],
    /// A follower does not upload a segment whose copy is lost.
    RepairOnLeaderOnly: on 3 [Retained, Progress]
        missed "a copy must be lost between the leader's deletion and a follower's; `--faults objects-lost` and the scenario tiered_follower_repair find it",
    /// A follower that is behind its leader's local log drops its records without looking for their copies.
    RestoreWithoutFindingCopies: on 3 [Tiered],
    /// A broker binds the cluster to a first store that no other broker has seen.
    BindFirstStoreAlone: on 3 [Tiered],
    /// Local retention deletes an uploaded segment before the epoch file has its leader epoch.
    DeleteBeforeEpochSync: on 3 [Tiered]
        missed "one write must hang from an election until a power loss; a unit test covers the rule",
    /// A file copy of a cluster deletes the objects of its original, which is down.
    DeleteInCopiedCluster: on 1 [Tiered],
    /// A file copy of a cluster holds its deletions only until it restarts.
    ForgetCopyAtRestart: on 1 [Tiered],
    /// A new broker signs no stamp during the wait of its claim, so it cannot confirm a replaced disk.
    SkipPendingStamp: on 3 [Progress]
        missed "a disk must be replaced within that wait of all other brokers; the scenario tiered_early_disk_swap covers it",
    /// The remote metadata counts as current at a new leader's high watermark, which can be too low.
    TrustNewLeadersHighWatermark: on 3 [Tiered],
    /// A tiered log whose checkpointed start is lost checkpoints a start of 0.
    ForgetLostStart: on 3 [Tiered, Progress]
        missed "each replica must lose its checkpoint and restart twice; the scenario tiered_lost_start_restart covers it",
    /// Each write of remote metadata gets its own batch, even while earlier ones time out.
    FloodRemoteMetadata: on 3 [Progress, Tiered, Retained]
        missed "the followers of that topic must be slower than the retries; a test of the simulator covers it",
    /// An upload finishes before that of an earlier segment.
    FinishUploadsInAnyOrder: on 1 [Tiered],
    /// A broker with tiered storage confirms a log start that only the first segment's name records.
    TrustFirstSegmentAsStart: on 3 [Unsynced]
        missed "a deletion must follow the enabling of tiering before any checkpoint does; the scenario tiered_toggled_start covers it",
}
