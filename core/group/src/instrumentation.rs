//! The mutants and marks of this package. The numbers order reports, and are unique across packages.

trialog_base::mutants! {
    AssignUninitializedPartitions = 448,
    ResetShareGroupInSameEpoch = 449,
    ResetAddedSharePartition = 508,
    ReuseDeletedShareEpoch = 579,
    ForgetTombstone = 85,
    AcceptCommitOfFormerMember = 86,
    ExpireWhileRebalancing = 87,
    IgnoreHeartbeat = 88,
    KeepSilentMember = 89,
    ForgetMembersAtLoad = 90,
    BeginWithoutOthers = 91,
    KeepFormerShare = 92,
    CountGenerationsAnew = 93,
    ForgetReplacement = 94,
    GiveBeforeRevoked = 95,
    LeaveShareOfGone = 96,
    ExpireFromLastCommit = 99,
    SkipSyncTimeout = 104,
    RebalanceOnRepeatedJoin = 105,
    ExceedGroupMaxSize = 106,
    AcceptStaleSync = 107,
    SkipRevocationTimeout = 108,
    AssignFromScratch = 109,
    AcceptStaleMemberEpoch = 110,
    DropOffsetLeaderEpoch = 111,
    DeleteSubscribedOffsets = 112,
    PreferTransactionalOffset = 125,
    ExceedGroupLimit = 307,
    AcceptFencedTransactionalCommit = 365,
    KeepDeletedPendingOffset = 366,
    AcceptCommitBeforeOwnership = 367,
    ForgetMemberRack = 368,
    ForgetEmptySince = 369,
    OmitRepeatedTasks = 460,
    AssignTaskBeforeRevoked = 461,
    IgnoreTaskProcess = 462,
    AcceptCommitOfFormerTaskOwner = 463,
    RejectLateRepartitionCommit = 464,
    AssignWithoutInternalTopics = 465,
    SkipCopartitioning = 468,
    IgnoreGrownSource = 469,
    AcceptOtherTopology = 470,
    NormalizeStoredTopology = 471,
    TrustEndpointEpoch = 472,
    KeepShutdownRequest = 473,
    ReverseStreamsTombstones = 474,
    ExpireRepartitionOffsets = 475,
    DropOffsetsOfClassicGroup = 476,
    AssignTasksFromScratch = 477,
    ExpireOffsetsBeforeRecords = 905,
    EvictRecentOffsets = 906,
    ForgetEvictableAtLoad = 907,
}

trialog_base::marks! {
    /// A classic group with members became a consumer group.
    GroupUpgraded = 365,
    /// A consumer group became a classic group.
    GroupDowngraded = 366,
    /// A static member of a stable classic group was replaced without a rebalance.
    RebalanceSkipped = 367,
    /// A commit with an earlier member epoch was accepted, because the member has owned its partitions since then.
    EarlierEpochAccepted = 368,
    /// OffsetDelete removed the offset of an open transaction.
    PendingOffsetDeleted = 369,
    /// An expiry check deleted offsets.
    OffsetsExpired = 370,
    /// A regular expression that was resolved before matched other topics.
    RegexMatchesChanged = 371,
    /// An empty classic group became a streams group.
    ClassicGroupBecameStreams = 460,
    /// A member's standby task became active, or the reverse.
    TaskRoleChanged = 461,
}
