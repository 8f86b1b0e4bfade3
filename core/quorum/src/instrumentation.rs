//! The mutants and coverage marks of this package.

trialog_base::mutants! {
    package 6;
    FenceVoteOfCurrentEpoch,
    DeleteBehindSnapshot,
    TrustFailedSnapshot,
    TruncateMetadataToKnownCommit,
    SkipRecordBehindSnapshot,
    ClaimOffsetOfPartialSnapshot,
    VoteTwice,
    VoteForShorterLog,
    StandInSameEpoch,
    FetchBeforeSync,
    CountOwnUnsynced,
    CommitEarlierEpoch,
    DecideBeforeReplay,
    ReplayUncommitted,
    KeepDivergingTail,
    PassOverSnapshot,
    SkipPreVote,
    GrantPreVoteDespiteLeader,
    ResignDespiteFetches,
    ChangeVotersBeforeEpochCommit,
    OverlapVoterChanges,
    CountVotersFromCommit,
    KeepTruncatedVoters,
    SnapshotLatestVoters,
    CountRemovedLeader,
    RejectUnknownLeader,
    IgnoreVoterDirectory,
    AwaitLeaderWithoutState,
    VoteWithoutState,
    ForgetCommittedMetadata,
    SkipHistoryCheck,
    TrustForeignSnapshot,
    TrustTrimmedWitness,
    TruncateWithinLeaderEpoch,
    CompareLatestWitness,
    LeadWithoutMajority,
    ObserveDeadLeader,
    VoteWithBlankDisk,
    VoteUnverified,
    FetchWhileTruncating,
    FetchAfterForgottenVote,
    ReuseEpochOfRemovedLeader,
    HideLogOfRemovedVoter,
    KeepOutdatedVoteCopy,
    ReportUnsyncedLogEnd,
    ReuseEpochOfUnlistedVoter,
    ConfirmEpochWithListedVoters,
    AwaitFetchTimeout,
    SuspectLeaderOnDisconnect,
    SuspectUnreachedLeader,
    SkipPreVoteOnSuspicion,
    CampaignTogether,
    RequestPreVoteOnce,
    CampaignAgainstLiveLeader,
    StartSecondQuorum,
    TrustFormattedVoter,
    TrustRestoredVotes,
    LeadAloneBehindLeader,
}

trialog_base::marks! {
    package 6;
    /// A controller requested votes in a new epoch.
    Candidate,
    /// A controller was elected by others.
    ControllerElected,
    /// The quorum leader resigned, because a majority had stopped fetching.
    ControllerResigned,
    /// A controller found the leader.
    ControllerFollowed,
    /// A controller's fetch timeout expired without a response from its leader.
    LeaderLost,
    /// A controller truncated its metadata log where it diverged from the leader's.
    MetadataTruncated,
    /// A controller that was far behind replaced its log with the leader's snapshot.
    SnapshotCopied,
    /// A broker without the controller role learned the quorum leader from a voter.
    ObserverFoundLeader,
}
