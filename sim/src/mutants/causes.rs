//! Known bugs that reject a request or close a connection without a cause. Retries hide them.

bank! {
    /// A leader denies its leadership to writers while a replica is out of sync.
    RejectAppendWhileUnderReplicated: on replication [Unexplained],
    /// A fetch whose replica is reassigned meanwhile reports that the partition does not exist.
    ReportMovedReplicaAsUnknown: on replication [Unexplained],
    /// A broker reports the only valid offset of an empty log as out of range.
    RejectFetchOfEmptyLog: on 1 [Unexplained],
    /// A broker loses each fetch session after a few requests, although its cache has space.
    ForgetFetchSession: on 1 [Unexplained],
    /// A voter reports its own epoch to a candidate as outdated.
    FenceVoteOfCurrentEpoch: on 3 [Unexplained],
    /// The controller takes a restarted broker for a clone until the previous session has expired.
    RejectProvenRestart: on replication [Unexplained],
    /// The controller rejects an ISR that consists of the leader alone.
    RejectIsrOfLeaderAlone: on replication [Unexplained],
    /// A transaction coordinator denies its role while one of its responses waits for a commit.
    DenyCoordinatorWhileWriting: on 1 [Unexplained],
    /// A broker closes the connection of every failed Produce, as it must only for `acks=0`.
    CloseOnProduceError: on 1 [Unexplained],
    /// A client that closes its sending side after a request gets no response.
    DropResponsesAfterHalfClose: on 1 [Unexplained],
    /// A Produce with a short timeout fails during the sync of its only replica.
    TimeOutSyncOfSoleReplica: on 1 [Unexplained],
}
