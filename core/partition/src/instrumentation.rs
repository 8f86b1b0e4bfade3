//! The mutants and coverage marks of this package. The numbers order reports, and are unique across packages.

trialog_base::mutants! {
    RemoteOffsetOutOfRange = 483,
    RetryMovedOffset = 484,
    TrustPartitionMetadata = 11,
    ServeAboveHighWatermark = 66,
    ServeLastStableOffset = 118,
    ConfigureFirstPartitionAlone = 135,
    KeepPropertiesOfNeighbour = 136,
    ShrinkIsrEarly = 151,
    KeepLaggingFollower = 152,
    AppendBelowMinIsr = 153,
    DropFailedAlterPartition = 155,
    KeepReassignedLog = 156,
    CopyBeforeSync = 192,
    KeepDivergingCopy = 193,
    JoinTooEarly = 195,
    CommitWithoutFollowers = 196,
    CutWithoutEpoch = 198,
    FetchWithoutEpoch = 199,
    ForgetEmptyEpochs = 200,
    CommitWithoutJoining = 201,
    BelieveBeforeCut = 202,
    ForgetLastEpoch = 203,
    TakeLaterEpoch = 204,
    LeadWhatHasMoved = 205,
    SettleAtAnyRefusal = 206,
    FollowBeforeSync = 207,
    ServeOlderEpoch = 208,
    IgnoreEpochOfSameLeader = 209,
    CommitByNewMinimum = 210,
    OutrunJoiningFollower = 212,
    DeleteOnIsrOnly = 213,
    KeepDivergedBelowStart = 215,
    ReuseLogOfRemovedReplica = 218,
    ReplicateGapUnrecorded = 227,
    ServeOnlyEmptyBatches = 235,
    TruncateCommitted = 240,
    ServeFirstDuplicate = 244,
    KeepUnreadableLog = 245,
    IgnoreFollowerThrottle = 247,
    ThrottleInSyncOnFollower = 250,
    HoldAfterThrottleEnds = 254,
    HoldJoiningFollower = 255,
    RedirectOutsideIsr = 256,
    ReplaceLogOfFuture = 272,
    AwaitFetchOfDeadLeader = 298,
    ExemptRestartedFollower = 310,
    ExemptLaggingFollower = 355,
    LeadUnverified = 393,
    TrustAnyWitness = 394,
    IgnoreLongerLog = 395,
    DiscardTailOfLateWitness = 396,
    ForgetProducersAtLeaderStart = 398,
}

trialog_base::marks! {
    /// A follower appended a batch after a gap that compaction had left.
    GapReplicated = 13,
    /// A follower truncated its replica where it diverged from the leader's.
    ReplicaTruncated = 36,
    /// A leader proposed a smaller ISR.
    InSyncShrunk = 37,
    /// A leader proposed a larger ISR.
    InSyncGrown = 38,
    /// An elected replica fetched the longer log of another replica before it led.
    TailAdopted = 200,
    /// An elected replica led without having compared its log.
    LedUnverified = 201,
    /// A follower kept a copy of the records that it truncated.
    TailSetAside = 202,
}
