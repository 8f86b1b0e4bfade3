//! The mutants and marks of this package.

trialog_base::mutants! {
    package 4;
    AssignUninitializedPartitions,
    ResetShareGroupInSameEpoch,
    ResetAddedSharePartition,
    ReuseDeletedShareEpoch,
    ForgetTombstone,
    AcceptCommitOfFormerMember,
    ExpireWhileRebalancing,
    IgnoreHeartbeat,
    KeepSilentMember,
    ForgetMembersAtLoad,
    BeginWithoutOthers,
    KeepFormerShare,
    CountGenerationsAnew,
    ForgetReplacement,
    GiveBeforeRevoked,
    LeaveShareOfGone,
    ExpireFromLastCommit,
    SkipSyncTimeout,
    RebalanceOnRepeatedJoin,
    ExceedGroupMaxSize,
    AcceptStaleSync,
    SkipRevocationTimeout,
    AssignFromScratch,
    AcceptStaleMemberEpoch,
    DropOffsetLeaderEpoch,
    DeleteSubscribedOffsets,
    PreferTransactionalOffset,
    ExceedGroupLimit,
    AcceptFencedTransactionalCommit,
    KeepDeletedPendingOffset,
    AcceptCommitBeforeOwnership,
    ForgetMemberRack,
    ForgetEmptySince,
    TruncateStoredGeneration,
    TruncateGroupEpoch,
    OmitRepeatedTasks,
    AssignTaskBeforeRevoked,
    IgnoreTaskProcess,
    AcceptCommitOfFormerTaskOwner,
    RejectLateRepartitionCommit,
    AssignWithoutInternalTopics,
    SkipCopartitioning,
    IgnoreGrownSource,
    AcceptOtherTopology,
    NormalizeStoredTopology,
    TrustEndpointEpoch,
    KeepShutdownRequest,
    ReverseStreamsTombstones,
    ExpireRepartitionOffsets,
    DropOffsetsOfClassicGroup,
    AssignTasksFromScratch,
    ExpireOffsetsBeforeRecords,
    EvictRecentOffsets,
    ForgetEvictableAtLoad,
    ExpireOffsetsByAgeAlone,
    ExpireOffsetAtLogStart,
    TrustLogStartOfFormerLeader,
}

trialog_base::marks! {
    package 4;
    /// A classic group with members became a consumer group.
    GroupUpgraded,
    /// A consumer group became a classic group.
    GroupDowngraded,
    /// A static member of a stable classic group was replaced without a rebalance.
    RebalanceSkipped,
    /// A commit with an earlier member epoch was accepted, because the member has owned its partitions since then.
    EarlierEpochAccepted,
    /// OffsetDelete removed the offset of an open transaction.
    PendingOffsetDeleted,
    /// An expiry check deleted offsets.
    OffsetsExpired,
    /// A regular expression that was resolved before matched other topics.
    RegexMatchesChanged,
    /// An empty classic group became a streams group.
    ClassicGroupBecameStreams,
    /// A member's standby task became active, or the reverse.
    TaskRoleChanged,
}
