//! Known bugs of the group coordinator.

bank! {
    /// A coordinator answers when its records are appended, not when they are committed. What it said is gone after a power cut.
    AnswerBeforeCommit: on 1 [GroupModel, CommittedOffset, GroupOwner, GroupFenced, GroupSkip, Replay, Protocol],

    /// A coordinator serves while it loads: it does not know yet what it is asked for. (Redpanda 6c6f9524d8.)
    ServeWhileLoading: on 1 [GroupModel, CommittedOffset, GroupOwner, Replay],

    /// A coordinator keeps the state whose records a full or failed disk refused.
    KeepRefusedState: on 1 [GroupModel, Late, Replay, CommittedOffset, GroupOwner, GroupFenced],

    /// The state of groups forgets what the log still has: no tombstone is written.
    ForgetTombstone: on 1 [GroupModel, Replay],

    /// Whoever was a member may go on committing offsets.
    AcceptCommitOfFormerMember: on 1 [GroupModel, CommittedOffset],

    /// Offsets expire while the group that needs them rebalances. (KAFKA-13636.)
    ExpireWhileRebalancing: on 1 [GroupModel, CommittedOffset],

    /// A heartbeat does not keep a member in its group.
    IgnoreHeartbeat: on 1 [GroupModel, Late, GroupOwner, Progress],

    /// Members that are silent stay in their group for ever, and what is theirs is read by nobody.
    KeepSilentMember: on 1 [GroupModel, Progress],

    /// The members that the log tells of are not awaited when a coordinator begins to serve.
    ForgetMembersAtLoad: on 1 [GroupModel, Late, Progress],

    /// A generation begins without those who have not joined yet, and who still read what was theirs.
    BeginWithoutOthers: on 1 [GroupModel, GroupOwner],

    /// To whom the leader gives nothing, what it had before is told again.
    KeepFormerShare: on 1 [GroupModel, GroupOwner],

    /// Generations are counted from the beginning when a coordinator loads a group.
    CountGenerationsAnew: on 1 [GroupModel, GroupOwner, CommittedOffset],

    /// That a static member has another id now is not written: the next coordinator fences it. (KAFKA-10284.)
    ForgetReplacement: on 1 [GroupModel, GroupFenced, Replay],

    /// What a member is yet to give up counts as free, and is another one's at once. (KAFKA-16147.)
    GiveBeforeRevoked: on 1 [GroupModel, GroupOwner],

    /// What a member had who has gone is given to nobody.
    LeaveShareOfGone: on 1 [GroupModel, Progress],

    /// Of the answers of a coordinator that one commit lets go, only the first leaves. Whoever waits for another, waits until
    /// somebody else changes something, or for ever.
    AnswerOneAtATime: on 1 [GroupModel, Late, Progress],

    /// A coordinator forgets which topics were deleted while it was loading. The offsets of a group outlive the topic, and its
    /// members begin in the middle of a new one of the same name.
    ForgetDeletionWhileLoading: on 3 [GroupModel]
        missed "a topic with committed offsets is rarely deleted during a load",

    /// The retention of the offsets of a group without members runs from their commit, and not from when the last member left.
    /// (KIP-211.) Who comes back after a short while finds no offset.
    ExpireFromLastCommit: on 1 [GroupModel, CommittedOffset],

    /// A response waits for replication without a timeout. OffsetCommit hangs while a follower is unreachable.
    NeverTimeOutGroupWrites: on 3 [Late],

    /// OffsetFetch and descriptions wait for the uncommitted writes of all groups in the partition.
    HoldGroupReads: on 1 [Late, GroupModel],

    /// OffsetFetch and descriptions show writes that may still be lost.
    ReadUncommittedGroups: on 1 [GroupModel],

    /// A successful FindCoordinator v1 to v3 lacks the error message `NONE`.
    OmitCoordinatorMessage: on 1 [Protocol],

    /// A member that heartbeats but never sends SyncGroup stays in its group.
    SkipSyncTimeout: on 1 [GroupModel],

    /// A follower that repeats its JoinGroup unchanged causes a rebalance.
    RebalanceOnRepeatedJoin: on 1 [GroupModel],

    /// A classic group ignores `group.max.size`.
    ExceedGroupMaxSize: on 1 [GroupModel],

    /// SyncGroup accepts any generation.
    AcceptStaleSync: on 1 [GroupModel],

    /// A member that heartbeats but never revokes a partition stays in its group.
    SkipRevocationTimeout: on 1 [GroupModel],

    /// The uniform assignor ignores the previous assignment, and moves partitions without need.
    AssignFromScratch: on 1 [GroupModel],

    /// OffsetCommit accepts any member epoch, for any partition.
    AcceptStaleMemberEpoch: on 1 [GroupModel],

    /// A committed offset loses its leader epoch.
    DropOffsetLeaderEpoch: on 1 [GroupModel],

    /// OffsetDelete removes offsets of a topic that the group is subscribed to.
    DeleteSubscribedOffsets: on 1 [GroupModel],

    /// A coordinator creates groups beyond `trialog.max.groups`.
    ExceedGroupLimit: on 1 [GroupModel]
        missed "no drawn plan reaches the limit; the scenario cluster_state_limits does",
}
