//! Known bugs of the metadata quorum and its snapshots.

bank! {
    /// A snapshot of the metadata says that it holds what was written to the log by then, and not what was committed. After a restart
    /// topics are missing whose creation was answered; or the node finds a snapshot beyond the end of its log, and does not start.
    NameSnapshotTooFar: on 1 [Replay, NodeInvariant],

    /// A snapshot of the metadata is made in the middle of a metadata transaction. (KIP-868.) It lacks what the transaction had
    /// brought: the node cannot replay the rest, and does not start any more.
    SnapshotInTransaction: on 1 [Replay, NodeInvariant],

    /// Snapshots of the metadata do not say which producer ids were given. After a restart a new producer gets the id of another, and
    /// what it writes is acknowledged as a duplicate, or refused.
    LeaveProducerIdsOut: on 1 [Replay],

    /// Of the snapshots of the metadata the oldest stay, and the newest go. The metadata log is never trimmed again.
    KeepOldestSnapshots: on 1 [NodeInvariant]
        missed "no invariant bounds the size of the metadata log",

    /// When a snapshot of the metadata is there, the log is deleted up to what is committed by then, and not up to the end of the
    /// snapshot. Topics that came in between are gone after a restart, or the node does not start.
    DeleteBehindSnapshot: on 1 [NodeInvariant, Replay],

    /// Replay of the metadata log begins one record behind the end of the snapshot. If a batch of one record is there, it is not
    /// applied: a deleted topic is back, or a property has its former value.
    SkipRecordBehindSnapshot: on 1 [Replay],

    /// A controller votes for every candidate whose log is long enough, also for a second one in the same epoch. (Redpanda 9ff1818afd.)
    /// Two controllers are active, and each writes its own history: if both hear of their votes before they hear of each other.
    VoteTwice: on 3 [LeaderEpoch, InconsistentOffset, Lost, Replay, Fencing],

    /// A controller votes for candidates that lack what it has. What was committed is gone with the next leader.
    VoteForShorterLog: on 3 [InconsistentOffset, Lost, Replay, NodeInvariant],

    /// A controller that stands for election takes the epoch that it is in. (KAFKA-10527.) Two lead in one epoch.
    StandInSameEpoch: on 3 [LeaderEpoch, InconsistentOffset, Lost, Replay, Progress, Fencing],

    /// A controller that copies the metadata log fetches on before it has synced, and so counts for what a power cut takes back.
    /// (KAFKA-10533.)
    FetchBeforeSync: on 3 [InconsistentOffset, Lost, Replay, NodeInvariant],

    /// The active controller counts what it has written itself, not what it has synced. A record is lost if a power cut takes it there,
    /// and the two others elect a leader without the one that has it.
    CountOwnUnsynced: on 3 [InconsistentOffset, Lost, Replay, NodeInvariant],

    /// Records of an earlier epoch are committed as soon as a majority has them. (Raft, figure 8; KAFKA-12619.) Another leader may still
    /// replace them, if it is elected before the first record of the new epoch is with a majority, too.
    CommitEarlierEpoch: on 3 [InconsistentOffset, Lost, Replay, NodeInvariant, LeaderEpoch],

    /// A controller decides as soon as it is elected, before it has replayed what others wrote. (KAFKA-17333.) It creates a topic that is
    /// there, or does not know one.
    DecideBeforeReplay: on 3 [Replay, NodeInvariant, Protocol],

    /// A controller refuses without asking whether it is still the active one. One that was cut off does not know of a topic that is there,
    /// or knows one that is not. Apache Kafka's does so, too.
    AnswerUnconfirmed: on 3 [Replay, Protocol]
        missed "the admin must ask both controllers in the second between the new one's election and the old one's resignation",

    /// A controller that copies the metadata log takes for committed whatever it has copied. Another leader may replace it, if no other
    /// controller had copied it when the old one died.
    ReplayUncommitted: on 3 [InconsistentOffset, Replay, NodeInvariant],

    /// A controller whose log differs from the leader's does not cut it, and asks again. It never has another record.
    KeepDivergingTail: on 3 [Progress],

    /// A controller whose log ends before the leader's begins does not fetch the leader's snapshot. It never has another record.
    PassOverSnapshot: on 3 [Progress],

    /// A controller sends its vote before `quorum-state` is synced. (TigerBeetle 8df8ffe7a.) After a power cut it can vote again in that epoch.
    VoteBeforeSaved: on 3 [Unsynced],

    /// A follower that loses its leader starts a new epoch without a pre-vote, and deposes a healthy leader. (KIP-996.)
    SkipPreVote: on 3 [Election],

    /// A follower grants pre-votes while its fetches succeed, so one voter with a bad link forces elections. (KIP-996.)
    GrantPreVoteDespiteLeader: on 3 [Election],

    /// The quorum leader does not count fetches that bring no progress, and resigns whenever the metadata log is idle.
    ResignDespiteFetches: on 3 [Election],

    /// A new leader changes the voters before a record of its epoch is committed. (Ongaro, 2015.) Its predecessor's uncommitted set
    /// differs from its own by two voters, so their majorities need not overlap.
    ChangeVotersBeforeEpochCommit: on 3 [VoterSet],

    /// A leader changes the voters again before the previous change is committed. (Redpanda b1e1e0298b.) If it adds 4 and 5 to 1, 2
    /// and 3, it commits with the new voters while 2 and 3 elect another leader.
    OverlapVoterChanges: on 3 [VoterSet],

    /// A leader counts a new voter set only once it is committed, while its followers elect by it from the append.
    CountVotersFromCommit: on 3 [Unsynced],

    /// A follower keeps a voter set whose record it has truncated, and counts its votes by that set.
    KeepTruncatedVoters: on 3 [VoterSet, Election, NodeInvariant],

    /// A snapshot holds the latest voter set instead of the one at its offset, so no truncation can undo that set after a restart.
    SnapshotLatestVoters: on 3 [VoterSet],

    /// A leader that has removed itself counts its own log towards the majority. The remaining voters can lose what it commits.
    CountRemovedLeader: on 3 [Unsynced],

    /// A voter rejects candidates and leaders that its log does not list. It was away when they were added, and never catches up.
    RejectUnknownLeader: on 3 [Election, Progress],

    /// A node with a new disk votes and counts as the voter that had its old disk, whose votes and records it has lost.
    IgnoreVoterDirectory: on 3 [Unsynced, Election, Progress],

    /// A voter without `quorum-state` votes only after it has caught up with a leader. Once a majority has lost the file, there is none.
    AwaitLeaderWithoutState: on 3 [Progress, Election],

    /// A voter without `quorum-state` votes as if it had never voted, as Kafka's does. It can vote twice in an epoch, and after a restore
    /// it elects a voter that lacks committed records.
    VoteWithoutState: on 3 [Fencing, LeaderEpoch, Lost, InconsistentOffset, NodeInvariant]
        missed "it needs a second candidate in the epoch of a forgotten vote, or a restore while the only complete voter is down; scenarios cover both",

    /// A node that restarts no longer knows which metadata was committed, and truncates it for a controller that has lost its disk.
    ForgetCommittedMetadata: on 3 [Lost]
        missed "no fault destroys a majority of the voters; scenarios cover it",

    /// An observer trusts equal epochs and offsets, and appends the history of a newly formatted controller to its own.
    SkipHistoryCheck: on 3 [InconsistentOffset]
        missed "no fault destroys a majority of the voters; a scenario covers it",

    /// A broker replaces its metadata log with the snapshot of a newly formatted controller.
    TrustForeignSnapshot: on 3 [Lost]
        missed "no fault destroys a majority of the voters; a scenario covers it",
}
