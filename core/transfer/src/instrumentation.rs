//! The mutants of this package. The numbers order reports, and are unique across packages.

trialog_base::mutants! {
    MoveLogStartDuringLag = 744,
    ForgetSplitOfLaggingTopic = 745,
    IgnoreRevokedCommit = 746,
    KeepOffsetBeyondEnd = 782,
    IgnoreLagOfSkippedTopic = 747,
    MirrorOffsetsPastHiddenTopic = 748,
    MirrorOffsetsPastStoppedTopic = 749,
    ExpireNeededObject = 750,
    ExpireHeldPoint = 751,
    ExpireLastGoodPoint = 752,
    EndPointAtCopiedOffset = 753,
    KeepSplitCommit = 754,
    CutBeforeLatestValues = 755,
    CutUnconfirmedHistory = 756,
    SaveUnsafeGroupOffsets = 757,
    TrustCleanedOffsets = 758,
    TrustTopicWithoutId = 759,
    KeepTransactionAcrossGap = 760,
    IgnoreDamagedObject = 761,
    KeepFutureTime = 762,
}
