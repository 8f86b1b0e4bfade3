//! The mutants and coverage marks of this package. The numbers order reports, and are unique across packages.

trialog_base::mutants! {
    FenceVoteOfCurrentEpoch = 683,
    KeepOldestSnapshots = 161,
    DeleteBehindSnapshot = 162,
    SkipRecordBehindSnapshot = 163,
    VoteTwice = 164,
    VoteForShorterLog = 165,
    StandInSameEpoch = 166,
    FetchBeforeSync = 167,
    CountOwnUnsynced = 168,
    CommitEarlierEpoch = 169,
    DecideBeforeReplay = 170,
    ReplayUncommitted = 172,
    KeepDivergingTail = 173,
    PassOverSnapshot = 174,
    SkipPreVote = 176,
    GrantPreVoteDespiteLeader = 177,
    ResignDespiteFetches = 178,
    ChangeVotersBeforeEpochCommit = 179,
    OverlapVoterChanges = 180,
    CountVotersFromCommit = 181,
    KeepTruncatedVoters = 182,
    SnapshotLatestVoters = 183,
    CountRemovedLeader = 184,
    RejectUnknownLeader = 185,
    IgnoreVoterDirectory = 186,
    AwaitLeaderWithoutState = 187,
    VoteWithoutState = 188,
    ForgetCommittedMetadata = 189,
    SkipHistoryCheck = 190,
    TrustForeignSnapshot = 191,
    TrustTrimmedWitness = 415,
    TruncateWithinLeaderEpoch = 416,
    CompareLatestWitness = 309,
    LeadWithoutMajority = 288,
    ObserveDeadLeader = 289,
    VoteWithBlankDisk = 345,
    VoteUnverified = 397,
    FetchWhileTruncating = 580,
    FetchAfterForgottenVote = 581,
    ReuseEpochOfRemovedLeader = 583,
    HideLogOfRemovedVoter = 584,
    TrustSnapshotBelowStart = 585,
    SurveyAsOnlyVoter = 587,
    KeepOutdatedVoteCopy = 590,
    SendOutdatedVoteRequest = 591,
    EndSurveyAtTruncation = 592,
    ReportUnsyncedLogEnd = 723,
    ReuseEpochOfUnlistedVoter = 593,
    ConfirmEpochWithListedVoters = 594,
    AwaitFetchTimeout = 600,
    SuspectLeaderOnDisconnect = 601,
    SuspectUnreachedLeader = 602,
    SkipPreVoteOnSuspicion = 603,
    CampaignTogether = 604,
    RequestPreVoteOnce = 605,
    CampaignAgainstLiveLeader = 606,
}

trialog_base::marks! {
    /// A controller requested votes in a new epoch.
    Candidate = 29,
    /// A controller was elected by others.
    ControllerElected = 30,
    /// The quorum leader resigned, because a majority had stopped fetching.
    ControllerResigned = 31,
    /// A controller found the leader.
    ControllerFollowed = 32,
    /// A controller's fetch timeout expired without a response from its leader.
    LeaderLost = 33,
    /// A controller truncated its metadata log where it diverged from the leader's.
    MetadataTruncated = 34,
    /// A controller that was far behind replaced its log with the leader's snapshot.
    SnapshotCopied = 35,
    /// A broker without the controller role learned the quorum leader from a voter.
    ObserverFoundLeader = 41,
}
