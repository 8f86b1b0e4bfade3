//! Known bugs of a broker that lacks the space for a replica of self-healing.

bank! {
    /// A broker takes a replica of self-healing although its disk is nearly full.
    HealOntoFullDisk: on 3 []
        missed "only a scenario checks the free space: see cluster_healing_disk.txt",

    /// The controller starts its cancelled move again after each delay, although the target is full.
    RetryFullTarget: on 3 []
        missed "only a scenario checks the free space: see cluster_healing_full.txt",

    /// A broker reports the space that a cancellation has freed, so the same copy fails again.
    ForgetNeededSpace: on 3 []
        missed "only a scenario checks the free space: see cluster_healing_full.txt",

    /// A broker that was full never reports its free space, and so gets no replica.
    HideFreedSpace: on replication [Progress],

    /// The controller reports a broker as full for 100 delays, although it has died meanwhile.
    AwaitSpaceOfDeadBroker: on replication [Progress]
        missed "it takes hundreds of seeds, because that broker must have no replica: see cluster_healing_full.txt",

    /// A broker without space fetches a new replica until the controller cancels the move.
    FetchDeclinedReplica: on 3 []
        missed "only a scenario checks the free space: see cluster_healing_disk.txt",

    /// A broker without space stops fetching a new replica that the leader's commits wait for.
    StopAwaitedTarget: on 3 []
        missed "only a scenario checks the free space: see cluster_healing_disk.txt",
}
