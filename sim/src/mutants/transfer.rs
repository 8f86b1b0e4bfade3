//! Known bugs in the decisions of backups, restores and mirrors.

bank! {
    /// An expiry keeps only the objects of the newest point, although older points remain.
    ExpireNeededObject: on backup [Lost],

    /// An expiry deletes the point that a restore is reading.
    ExpireHeldPoint: on backup [Lost],

    /// An expiry measures the age of points with its own clock, which is days ahead.
    ExpireByWallClock: on backup [Lost],

    /// A backup that restarts with a clock that is far ahead makes all earlier points that much older.
    CountClockJump: on backup [Lost],

    /// An expiry whose clock is days ahead takes the hold of a running restore for lapsed.
    LapseHoldByWallClock: on backup [Lost],

    /// An expiry deletes the last intact point of a topic whose later points are damaged.
    ExpireLastGoodPoint: on backup [Lost],

    /// Each partition of a point ends wherever its copy does, which splits transactions.
    EndPointAtCopiedOffset: on backup [Atomicity],

    /// A point keeps the commit markers of a transaction that lacks others.
    KeepSplitCommit: on backup [Atomicity],

    /// A point ends before the values for which the cleaner has removed earlier ones.
    CutBeforeLatestValues: on backup [Compaction],

    /// A point takes the offsets of a survey without checking that the source still has the copy.
    CutUnconfirmedHistory: on backup [InconsistentOffset, Lost],

    /// A point has group offsets whose transaction lacks a marker.
    SaveUnsafeGroupOffsets: on backup [GroupSkip],

    /// While a topic lags, a point drops the input that the older group offsets need.
    MoveLogStartDuringLag: on backup [GroupSkip],

    /// A point no longer names a split transaction in the cut that a lagging topic keeps.
    ForgetSplitOfLaggingTopic: on backup [Atomicity],

    /// A topic whose commit marker becomes an abort gets the group offsets of that transaction.
    IgnoreRevokedCommit: on backup [GroupSkip],

    /// A restore with `--skip-existing` ignores the lag of the topics that an earlier run restored.
    IgnoreLagOfSkippedTopic: on backup [GroupSkip],

    /// A copy that is behind by more than `delete.retention.ms` continues, and lacks tombstones.
    TrustCleanedOffsets: on backup [Compaction, Atomicity, Lost],

    /// A copy continues in a recreated topic that has no id.
    TrustTopicWithoutId: on backup [InconsistentOffset, Lost, Compaction],

    /// A restore leaves a transaction open across a gap that had its abort marker.
    KeepTransactionAcrossGap: on backup [Atomicity],

    /// A backup does not repair an object that it has found damaged.
    IgnoreDamagedObject: on backup [Damaged],

    /// A backup whose newest point is corrupt does not start.
    StopAtCorruptPoint: on backup [Progress],

    /// After a clock was ahead, all later points keep its time.
    KeepFutureTime: on backup [TimestampLookup, InconsistentOffset],

    /// A mirror copies group offsets although a topic with their outputs is stopped.
    MirrorOffsetsPastStoppedTopic: on backup [GroupSkip],

    /// A mirror copies group offsets although an ACL hides a topic with their outputs.
    MirrorOffsetsPastHiddenTopic: on backup [GroupSkip],

    /// A backup keeps a group's offset of an earlier topic, beyond the end of the new one. A later point makes the group skip input.
    KeepOffsetBeyondEnd: on backup [GroupSkip]
        missed "needs a recreated input, a lagging output and a hole; a test replays such a run",
}
