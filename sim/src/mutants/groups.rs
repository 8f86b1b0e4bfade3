//! Known bugs of the group coordinator.

bank! {
    /// A coordinator responds when its records are appended, before they are committed. A power loss undoes an acknowledged change.
    AnswerBeforeCommit: on 1 [GroupModel, CommittedOffset, GroupOwner, GroupFenced, GroupSkip, Replay, Protocol, TransactionModel],

    /// A coordinator serves requests from incomplete state while it loads. (Redpanda 6c6f9524d8.)
    ServeWhileLoading: on 1 [GroupModel, CommittedOffset, GroupOwner, Replay, TransactionModel],

    /// A coordinator keeps the state of records that a full or failed disk rejected.
    KeepRefusedState: on 1 [GroupModel, Late, Replay, CommittedOffset, GroupOwner, GroupFenced, TransactionModel],

    /// A coordinator deletes group state without writing a tombstone, so the log still has it.
    ForgetTombstone: on groups [GroupModel, Replay],

    /// A former member can still commit offsets.
    AcceptCommitOfFormerMember: on groups [GroupModel],

    /// Offsets expire while the group that needs them rebalances. (KAFKA-13636.)
    ExpireWhileRebalancing: on groups [GroupModel],

    /// A heartbeat does not keep a member in its group.
    IgnoreHeartbeat: on groups [GroupModel, Late],

    /// A member that stops heartbeating stays in its group for ever, and its partitions are not consumed.
    KeepSilentMember: on groups [GroupModel],

    /// A coordinator does not start the session timeouts of the members that it loads from the log.
    ForgetMembersAtLoad: on groups [GroupModel, Late],

    /// A generation starts without the members that have not rejoined yet, which still consume their old partitions.
    BeginWithoutOthers: on groups [GroupModel],

    /// A member to which the group leader assigns nothing receives its previous assignment again.
    KeepFormerShare: on groups [GroupModel],

    /// The generation id is reset when a coordinator loads a group.
    CountGenerationsAnew: on groups [GroupModel],

    /// The new member id of a static member is not written, so the next coordinator fences the member. (KAFKA-10284.)
    ForgetReplacement: on groups [GroupModel, Replay],

    /// A partition is assigned to another member before its owner has revoked it. (KAFKA-16147.)
    GiveBeforeRevoked: on groups [GroupModel],

    /// The partitions of a member that has left are not reassigned.
    LeaveShareOfGone: on groups [GroupModel],

    /// A commit releases only the first of the responses that wait for it. The others wait for a later commit, which may never come.
    AnswerOneAtATime: on 1 [GroupModel, Late, Progress],

    /// The offsets of an empty group expire by their commit time, not by the time at which the last member left. (KIP-211.) A member that
    /// returns after a short while finds no offset.
    ExpireFromLastCommit: on groups [GroupModel],

    /// A response waits for replication without a timeout. OffsetCommit hangs while a follower is unreachable.
    NeverTimeOutGroupWrites: on 3 [Late],

    /// OffsetFetch and descriptions wait for the uncommitted writes of all groups in the partition.
    HoldGroupReads: on 1 [Late, GroupModel],

    /// OffsetFetch and descriptions show writes that may still be lost.
    ReadUncommittedGroups: on 1 [GroupModel, TransactionModel],

    /// A successful FindCoordinator v1 to v3 lacks the error message `NONE`.
    OmitCoordinatorMessage: on 1 [Protocol],

    /// A member that heartbeats but never sends SyncGroup stays in its group.
    SkipSyncTimeout: on groups [GroupModel],

    /// A follower that repeats its JoinGroup unchanged causes a rebalance.
    RebalanceOnRepeatedJoin: on groups [GroupModel],

    /// A classic group ignores `group.max.size`.
    ExceedGroupMaxSize: on groups [GroupModel],

    /// SyncGroup accepts any generation.
    AcceptStaleSync: on groups [GroupModel],

    /// A member that heartbeats but never revokes a partition stays in its group.
    SkipRevocationTimeout: on groups [GroupModel],

    /// The uniform assignor ignores the previous assignment, and moves partitions without need.
    AssignFromScratch: on groups [GroupModel],

    /// OffsetCommit accepts any member epoch, for any partition.
    AcceptStaleMemberEpoch: on groups [GroupModel],

    /// A committed offset loses its leader epoch.
    DropOffsetLeaderEpoch: on groups [GroupModel],

    /// OffsetDelete removes offsets of a topic that the group is subscribed to.
    DeleteSubscribedOffsets: on groups [GroupModel],

    /// TxnOffsetCommit accepts an earlier generation, so a consumer that has lost its partitions commits them. (KIP-447.)
    AcceptFencedTransactionalCommit: on groups [GroupModel],

    /// OffsetDelete ignores the offset of an open transaction, which appears when that commits.
    KeepDeletedPendingOffset: on groups [GroupModel],

    /// OffsetCommit accepts the member epoch before the one in which the member got the partition. (KIP-1251.)
    AcceptCommitBeforeOwnership: on groups [GroupModel],

    /// A heartbeat that omits the member's rack clears it.
    ForgetMemberRack: on groups [GroupModel],

    /// The record of an empty group lacks the time at which it became empty, so its offsets expire early after a failover.
    ForgetEmptySince: on groups [GroupModel],

    /// An OffsetFetch for several groups applies `require_stable` only to the first.
    IgnoreBatchedRequireStable: on 1 [GroupModel],

    /// A coordinator creates groups beyond `trialog.max.groups`.
    ExceedGroupLimit: on groups [GroupModel],

    /// Offsets expire after seven days although their topic keeps records for longer, so a group that has paused skips them.
    ExpireOffsetsBeforeRecords: on groups [GroupModel],

    /// An eviction also deletes the offsets that its group has used within seven days.
    EvictRecentOffsets: on groups [GroupModel],

    /// After a failover, a coordinator at its limit rejects a new group instead of evicting one that Kafka would have expired.
    ForgetEvictableAtLoad: on groups [GroupModel],

    /// An offset expires with the retention of its topic although newer records follow it, so a job that runs late skips them.
    ExpireOffsetsByAgeAlone: on groups [GroupModel],

    /// An offset that equals the log start expires, so its group skips the records that arrive in an emptied partition.
    ExpireOffsetAtLogStart: on groups [GroupModel],

    /// An offset expires by the log start of a former leader, although the log may start earlier now.
    TrustLogStartOfFormerLeader: on groups [GroupModel],
}
