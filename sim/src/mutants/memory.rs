//! Known bugs of the memory budgets for responses.

bank! {
    /// A fetch reads its records although its budget is spent.
    ReadWithoutGrant: on 1 [Memory],

    /// A short read of remote records spends its grant on their entire block.
    ChargeEntireRemoteBlock: on 3 [Late, Memory],

    /// A follower's rejected partition succeeds in the fetch's second read, with no position recorded.
    AcceptRejectedFetchOnReread: on replication [Progress],

    /// A request keeps its reservation, or its position in the queue, after its response.
    KeepMemoryOfCompletedRequest: on 1 [Memory, NodeInvariant],

    /// The memory of a response counts as free before the response is sent.
    ForgetUnsentResponse: on 1 [Memory],

    /// A reader's deadline counts from its request, and so includes the node's own wait.
    TimeReaderFromRequest: on 1 [Memory],

    /// The node closes the reader of the oldest response, even if no request waits for its budget.
    CloseReaderOfOtherBudget: on 1 [Memory],

    /// A stalled reader keeps its connection and its memory while others wait.
    KeepStalledReader: on 1 [Memory],

    /// An unread response stays in memory while others wait, although the spill file has space.
    KeepUnreadResponseInMemory: on 1 [Memory],

    /// The client that has filled a limit on ids also spends its reserve, so others are rejected.
    LendReserveToAnyClient: on 1 [Bystander] missed "only a plan has a churner and a bystander",

    /// The same at a coordinator's limit in bytes.
    LendStateReserveToAnyClient: on 1 [Bystander] missed "only a plan has a churner and a bystander",

    /// A batch of an idle producer is checked as if that producer were unknown.
    ForgetPackedProducer: on 1 [Duplicate] missed "a producer must retry after eight others have begun in its partition",

    /// Followers use the budgets of consumers, so slow consumers delay replication.
    QueueFollowersWithConsumers: on 3 [Memory],

    /// A consumer with a backlog takes the memory of those at the log end.
    ReadBacklogFromTailBudget: on 1 [Memory],

    /// A consumer at the log end waits for the memory of those with a backlog.
    QueueTailBehindBacklog: on 3 [Memory],

    /// Every short response to a client without a session begins with the same partition.
    StarveLastPartitions: on 1 [Late],

    /// A fetch whose wait for memory expires succeeds without records. brod then skips one.
    SucceedEmptyWithoutMemory: on 1 [Protocol, Progress],

    /// A short response that begins with a later partition returns nothing for the first one.
    RotatePastFirstPartition: on 1 [Protocol],

    /// A fetch waits for its `min_bytes` if its memory covers less than that.
    AwaitMinBytesDespiteBacklog: on 1 [Late],

    /// A fetch pauses at a log's final empty batch, although that has used up `max_bytes` and
    /// another partition has records.
    PauseDespiteUnreadRecords: on 1 [Late]
        missed "few seeds have both such a log and so small a fetch: see empty-batch-before-records.json",

    /// A batch that exceeds the memory of its fetch is never returned.
    OmitBatchAboveGrant: on 1 [Late, Progress, Protocol],

    /// A fetch does not read again after it has found a batch that exceeds its reservation.
    OmitLargeBatchOnDisk: on 1 [Late, Progress, Protocol],


    /// Free memory goes to the request that has waited least.
    ServeLastWaiterFirst: on 1 [Memory],

    /// A slow reader gets responses as large as those of a fast one.
    IgnoreReaderRate: on 1 [Memory],

    /// A fetch reserves nothing for its disk reads.
    ReadDiskWithoutReservation: on 1 [Memory, Late],

    /// A request that only reads, such as Metadata, responds although its budget is spent.
    RespondToQueryWithoutMemory: on 1 [Memory],

    /// The report with which brokers compare their clocks waits for memory behind slow clients.
    PostponeClockReport: on 3 [Memory],
}
