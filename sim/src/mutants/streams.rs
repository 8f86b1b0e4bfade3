//! Known bugs of streams groups.

bank! {
    /// A member that has lost the response with its tasks does not get them again, so they lie idle. (Kafka 4.4.0.)
    OmitRepeatedTasks: on 1 [GroupModel],

    /// An active task is assigned while its previous owner still runs it.
    AssignTaskBeforeRevoked: on 1 [GroupModel],

    /// Two threads of one process get the same task, although they share a state directory.
    IgnoreTaskProcess: on 1 [GroupModel],

    /// A commit with an earlier epoch is accepted for a task that has moved.
    AcceptCommitOfFormerTaskOwner: on 1 [GroupModel],

    /// A commit for a repartition topic is rejected if a heartbeat has overtaken it.
    RejectLateRepartitionCommit: on 1 [GroupModel],

    /// Tasks are assigned before their internal topics exist.
    AssignWithoutInternalTopics: on 1 [GroupModel],

    /// Internal topics are created without the topology's properties, so a changelog is not compacted.
    DropInternalTopicConfigs: on 1 [GroupModel],

    /// A topology may use a topic of the cluster's own, such as __consumer_offsets.
    AcceptInternalTopicInTopology: on 1 [GroupModel],

    /// A repartition topic keeps its upstream partition count, although it is joined with a topic that has another.
    SkipCopartitioning: on 1 [GroupModel],

    /// A source topic grows, and tasks are assigned for which the internal topics have no partitions.
    IgnoreGrownSource: on 1 [GroupModel],

    /// A member joins with another topology than the group's.
    AcceptOtherTopology: on 1 [GroupModel],

    /// A topology is stored with its properties sorted, so it no longer equals that of the application.
    NormalizeStoredTopology: on 1 [GroupModel],

    /// A new coordinator omits the endpoints for a member whose endpoint epoch equals its own by chance.
    TrustEndpointEpoch: on 1 [GroupModel],

    /// A shutdown request outlasts the last member, so the application cannot start again.
    KeepShutdownRequest: on 1 [GroupModel],

    /// The tombstones of a streams group are written in an order that Kafka cannot load.
    ReverseStreamsTombstones: on 1 [GroupModel],

    /// The offsets of repartition topics expire while the group has members.
    ExpireRepartitionOffsets: on 1 [GroupModel],

    /// An empty classic group loses its offsets when it becomes a streams group.
    DropOffsetsOfClassicGroup: on 1 [GroupModel],

    /// An assignment ignores the previous one, and moves tasks away from their state.
    AssignTasksFromScratch: on 1 [GroupModel],
}
