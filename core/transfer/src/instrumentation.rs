//! The mutants of this package.

trialog_base::mutants! {
    package 13;
    MoveLogStartDuringLag,
    ForgetSplitOfLaggingTopic,
    IgnoreRevokedCommit,
    KeepOffsetBeyondEnd,
    IgnoreLagOfSkippedTopic,
    MirrorOffsetsPastHiddenTopic,
    MirrorOffsetsPastStoppedTopic,
    ExpireNeededObject,
    ExpireHeldPoint,
    ExpireLastGoodPoint,
    EndPointAtCopiedOffset,
    KeepSplitCommit,
    CutBeforeLatestValues,
    CutUnconfirmedHistory,
    SaveUnsafeGroupOffsets,
    TrustCleanedOffsets,
    TrustTopicWithoutId,
    KeepTransactionAcrossGap,
    IgnoreDamagedObject,
    KeepFutureTime,
    ExpireByWallClock,
    CountClockJump,
    LapseHoldByWallClock,
    StopAtCorruptPoint,
}
