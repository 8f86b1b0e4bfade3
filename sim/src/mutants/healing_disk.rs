//! Known bugs of a broker that lacks the space for a replica of self-healing.

bank! {
    /// A broker takes a replica of self-healing although its disk is nearly full.
    HealOntoFullDisk: on 3 []
        missed "only a scenario checks the free space: see cluster_healing_disk.txt",

    /// A broker without space fetches a new replica until the controller cancels the move.
    FetchDeclinedReplica: on 3 []
        missed "only a scenario checks the free space: see cluster_healing_disk.txt",

    /// A broker without space stops fetching a new replica that the leader's commits wait for.
    StopAwaitedTarget: on 3 []
        missed "only a scenario checks the free space: see cluster_healing_disk.txt",
}
