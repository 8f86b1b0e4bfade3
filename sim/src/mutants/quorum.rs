//! Known bugs of the metadata quorum and its snapshots.

bank! {
    /// A metadata snapshot is named after the log's written offset instead of the committed one. After a restart, acknowledged topics are
    /// missing, or the snapshot is beyond the log end and the node cannot start.
    NameSnapshotTooFar: on 1 [Replay, NodeInvariant],

    /// An image has the offset of its snapshot before all chunks are loaded.
    ClaimOffsetOfPartialSnapshot: on quorum [Replay],

    /// A metadata snapshot is taken in the middle of a metadata transaction. (KIP-868.) It lacks the transaction's first records, so the node
    /// cannot replay the others and cannot start.
    SnapshotInTransaction: on 1 [Replay, NodeInvariant],

    /// Metadata snapshots omit the allocated producer ids. After a restart two producers share an id, and the new one's batches are
    /// acknowledged as duplicates or rejected.
    LeaveProducerIdsOut: on 1 [Replay],

    /// After a snapshot, the metadata log is deleted up to the high watermark instead of the snapshot's end. After a restart the topics created
    /// in between are missing, or the node cannot start.
    DeleteBehindSnapshot: on quorum [Boundary, NodeInvariant, Replay],

    /// A snapshot whose write has failed counts as stored, so older snapshots and records are
    /// deleted. After a restart the node has no complete metadata.
    TrustFailedSnapshot: on quorum [Lost],

    /// Replay of the metadata log starts one offset after the snapshot's end, and skips a batch of one record there. A deleted topic returns,
    /// or a property has its old value.
    SkipRecordBehindSnapshot: on quorum [Replay, VoterSet],

    /// A controller votes for every candidate whose log is long enough, even for a second one in the same epoch. (Redpanda 9ff1818afd.) If both
    /// get their votes before they learn of each other, two controllers are active and their logs diverge.
    VoteTwice: on quorum [LeaderEpoch, InconsistentOffset, Lost, Replay, Fencing, Unsynced],

    /// A controller votes for a candidate whose log is behind its own. The next leader lacks committed records.
    VoteForShorterLog: on quorum [InconsistentOffset, Lost, Replay, NodeInvariant],

    /// A candidate does not increment its epoch. (KAFKA-10527.) One epoch has two leaders.
    StandInSameEpoch: on quorum [LeaderEpoch, InconsistentOffset, Lost, Replay, Progress, Fencing],

    /// A follower of the metadata log fetches again before it has synced, so the leader counts records that a power loss can remove.
    /// (KAFKA-10533.)
    FetchBeforeSync: on quorum [InconsistentOffset, Lost, Replay, NodeInvariant, Unsynced],

    /// The quorum leader counts its own written offset instead of its synced one. A committed record is lost if the leader loses power and the
    /// next leader is elected without the one follower that has it.
    CountOwnUnsynced: on quorum [InconsistentOffset, Lost, Replay, NodeInvariant, Unsynced],

    /// The log store counts the batches of the metadata log as synced once they are written.
    AckMetadataBeforeSync: on replication [Unsynced],

    /// Records of an earlier epoch are committed as soon as a majority has them. (Raft, figure 8; KAFKA-12619.) Another leader can still
    /// replace them, until a majority also has the first record of the new epoch.
    CommitEarlierEpoch: on quorum [InconsistentOffset, Lost, Replay, NodeInvariant, LeaderEpoch],

    /// A controller handles requests as soon as it is elected, before it has replayed its predecessors' records. (KAFKA-17333.) It creates a
    /// topic that exists, or does not find one.
    DecideBeforeReplay: on quorum [Replay, NodeInvariant],

    /// A controller rejects a request without confirming that it is still the active one, as Apache Kafka's does. An isolated controller then
    /// reports an existing topic as unknown, or a deleted one as existing.
    AnswerUnconfirmed: on 3 [Replay, Protocol]
        missed "the admin must ask both controllers in the second between the new one's election and the old one's resignation",

    /// A follower of the metadata log treats every fetched record as committed. The next leader may replace such a record, if no other voter
    /// had it when the old leader died.
    ReplayUncommitted: on quorum [InconsistentOffset, Replay, NodeInvariant],

    /// A controller whose log diverges from the leader's fetches again without truncating, and never catches up.
    KeepDivergingTail: on quorum [Progress],

    /// A controller whose log diverges truncates to the last commit that it knows of, and so drops
    /// later records that it has helped to commit. (KIP-101.)
    TruncateMetadataToKnownCommit: on quorum [Lost],

    /// A follower that finds a leader again during a slow truncation fetches from its old log end. It
    /// then takes the end of that truncation for the end of the next one.
    FetchWhileTruncating: on quorum [Boundary, Unsynced, NodeInvariant],

    /// A voter that has lost the record of its vote fetches from the leader that this vote deposed.
    /// The two commit records that the new leader lacks.
    FetchAfterForgottenVote: on quorum [Lost],

    /// A dynamic voter without its vote files trusts the epoch that the voters in its log confirm, although it has elected an unlisted one.
    ConfirmEpochWithListedVoters: on quorum [NodeInvariant, Lost],

    /// A controller whose log ends below the leader's log start offset does not fetch the leader's snapshot, and never catches up.
    PassOverSnapshot: on quorum [Progress],

    /// A controller sends its vote before `quorum-state` is synced. (TigerBeetle 8df8ffe7a.) After a power cut it can vote again in that epoch.
    VoteBeforeSaved: on 3 [Unsynced],

    /// A follower that loses its leader starts a new epoch without a pre-vote, and deposes a healthy leader. (KIP-996.)
    SkipPreVote: on quorum [Election],

    /// A follower grants pre-votes while its fetches succeed, so one voter with a bad link forces elections. (KIP-996.)
    GrantPreVoteDespiteLeader: on quorum [Election],

    /// The quorum leader does not count fetches that bring no progress, and resigns whenever the metadata log is idle.
    ResignDespiteFetches: on quorum [Election],

    /// A new leader changes the voters before a record of its epoch is committed. (Ongaro, 2015.) Its predecessor's uncommitted set
    /// differs from its own by two voters, so their majorities need not overlap.
    ChangeVotersBeforeEpochCommit: on quorum [VoterSet],

    /// A leader changes the voters again before the previous change is committed. (Redpanda b1e1e0298b.) If it adds 4 and 5 to 1, 2
    /// and 3, it commits with the new voters while 2 and 3 elect another leader.
    OverlapVoterChanges: on quorum [VoterSet],

    /// A leader counts a new voter set only once it is committed, while its followers elect by it from the append.
    CountVotersFromCommit: on quorum [Unsynced, Progress],

    /// A follower keeps a voter set whose record it has truncated, and counts its votes by that set.
    KeepTruncatedVoters: on quorum [VoterSet, Election, NodeInvariant],

    /// A snapshot holds the latest voter set instead of the one at its offset, so no truncation can undo that set after a restart.
    SnapshotLatestVoters: on quorum [VoterSet],

    /// A leader that has removed itself counts its own log towards the majority. The remaining voters can lose what it commits.
    CountRemovedLeader: on quorum [Unsynced],

    /// A voter rejects candidates and leaders that its log does not list. It was away when they were added, and never catches up.
    RejectUnknownLeader: on 3 [Election, Progress],

    /// A node with a new disk votes and counts as the voter that had its old disk, whose votes and records it has lost.
    IgnoreVoterDirectory: on quorum [Unsynced, Election, Progress],

    /// A voter with an empty disk votes before it has caught up, as Kafka's does. It elects a voter that lacks the records which its
    /// old disk helped to commit.
    VoteWithBlankDisk: on 3 [Election, Lost, InconsistentOffset],

    /// A voter of a dynamic quorum that was formatted again with its directory id votes at once, as Kafka's does. It elects a voter that
    /// lacks the records which its old disk helped to commit.
    TrustFormattedVoter: on quorum [Lost, Fencing, LeaderEpoch, NodeInvariant],

    /// A voter that was restored from a file copy trusts the `quorum-state` and the log of its backup.
    TrustRestoredVotes: on quorum [Lost, Fencing, LeaderEpoch, NodeInvariant],

    /// A voter without `quorum-state` votes only after it has caught up with a leader. Once a majority has lost the file, there is none.
    AwaitLeaderWithoutState: on quorum [Progress, Election],

    /// A voter without `quorum-state` votes as if it had never voted, as Kafka's does. It can vote twice in an epoch, and after a restore
    /// it elects a voter that lacks committed records.
    VoteWithoutState: on 3 [Fencing, LeaderEpoch, Lost, InconsistentOffset, NodeInvariant]
        missed "it needs a second candidate in the epoch of a forgotten vote, or a restore while the only complete voter is down; scenarios cover both",

    /// A voter that catches up takes a snapshot from the time when it was the only voter for the present, and leads alone.
    LeadAloneBehindLeader: on quorum [Lost]
        missed "the latest snapshot must be older than the voters that were added; the scenario quorum_once_alone covers it",

    /// A node that restarts no longer knows which metadata was committed, and truncates it for a controller that has lost its disk.
    ForgetCommittedMetadata: on 3 [Lost]
        missed "no fault destroys a majority of the voters; scenarios cover it",

    /// An observer compares no batch with a newly formatted controller that has trimmed the first one it requests.
    TrustTrimmedWitness: on 3 [InconsistentOffset]
        missed "no fault destroys a majority of the voters; a unit test covers it",

    /// An observer truncates its records of the leader's own epoch, which a newly formatted controller has reused.
    TruncateWithinLeaderEpoch: on 3 [InconsistentOffset]
        missed "no fault destroys a majority of the voters; a scenario covers it",

    /// An observer trusts equal epochs and offsets, and appends the history of a newly formatted controller to its own.
    SkipHistoryCheck: on 3 [InconsistentOffset]
        missed "no fault destroys a majority of the voters; a scenario covers it",

    /// An observer compares the leader's batch with a later one of its own, which it applied while the request was in flight. It then exits
    /// at every start, although the leader has all committed records.
    CompareLatestWitness: on 3 [NodeInvariant]
        missed "an observer must apply committed batches from a slow disk during the one round trip of its history check; a unit test covers it",


    /// The only voter forgets that it has elected a removed leader, and leads in that epoch too.
    ReuseEpochOfRemovedLeader: on quorum [LeaderEpoch],


    /// A node stops updating `trialog-vote` when it becomes the only voter, so it can repeat an epoch.
    KeepOutdatedVoteCopy: on quorum [Unsynced],


    /// A pre-vote reports records that a power loss can discard. A survey then waits for them for ever.
    ReportUnsyncedLogEnd: on quorum [Protocol],


    /// After its survey, a voter votes again in the epoch of a new voter that its own log does not list.
    ReuseEpochOfUnlistedVoter: on quorum [Fencing],

    /// A removed voter never reports its log to a voter that has lost its votes and missed the removal.
    HideLogOfRemovedVoter: on quorum [Progress],

    /// A node that was formatted with `--standalone` leads without contacting the bootstrap servers.
    StartSecondQuorum: on 3 [Election]
        missed "no fault formats a second node with that flag; a scenario does it",

    /// A broker replaces its metadata log with the snapshot of a newly formatted controller.
    TrustForeignSnapshot: on 3 [Lost]
        missed "no fault destroys a majority of the voters; a scenario covers it",
}
