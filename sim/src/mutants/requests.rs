//! Known bugs of request handling.

bank! {
    /// A node gives up connecting after 2 s, whatever `socket.connection.setup.timeout.ms` says. With slower DNS it never connects.
    FixedConnectTimeout: on 3 [Progress],

    /// Consumers read up to the log end, not to the high watermark.
    ServeAboveHighWatermark: on 1 [AboveHighWatermark],

    /// Of a client that has gone, nothing more is appended, not even the request in work.
    DropRequestInWork: on 1 []
        missed "no client can know what became of a batch without a response",

    /// Of a client that has gone, what stands behind the first answer that cannot be sent is appended, too.
    AppendBehindLostAnswer: on 1 []
        missed "no client can know what became of a batch without a response",

    /// A fetch tells the end of the log as high watermark. A consumer sees a lag that it cannot make up for, and after a power cut
    /// the high watermark is lower than it was.
    TellLogEnd: on 1 [Unsynced],

    /// ListOffsets tells consumers the end of the log, not the high watermark. One that begins there has skipped what takes the place
    /// of records that a power cut took.
    ListLogEnd: on 1 [Unsynced],

    /// What the partitions of a fetch bring does not count towards its limit. Each brings as much as if it were alone: the answer is
    /// larger than was asked for.
    ForgetSpentBytes: on 1 [Oversized],

    /// A partition for which an answer had no room is not looked at again in its fetch session before something is written to it. Its
    /// consumer waits for records that are there.
    ForgetUnserved: on 1 [Late],

    /// A fetch that waits in a session does not wake up for a partition that had nothing to tell when it came, and later ones do not
    /// look there either. The consumer misses the record until the next is written.
    SleepThroughQuietPartition: on 1 [Late],

    /// A throttled fetch marks the changed partitions of its session as reported, although its response is empty. The consumer misses
    /// their records until the next ones are written.
    ForgetThrottledPartitions: on 1 [Late],

    /// A follower gets no fetch session while consumers fill the slots, so each of its fetches names all its partitions (KIP-227).
    NoFollowerPrecedence: on 3 []
        missed "a follower without a session is only slower, which violates no invariant; a scenario shows it",

    /// When several clients wait for the deletion of records of a partition, one is answered. The others are told after their time
    /// that it has failed.
    WakeOneDeletion: on 1 []
        missed "the one simulated admin waits for each response before it asks again",

    /// Whoever waits for a single record that a full disk refused is not told. It is acknowledged when another record has taken the
    /// place.
    KeepWaiterOfLostAppend: on 1 [Late],

    /// A retry of a batch is acknowledged at once, although the batch is not durable yet. It is gone after a power cut.
    AcknowledgeDuplicateAtOnce: on 1 [Unsynced],

    /// ListOffsets does not wait for the sync in flight. A sole replica returns an end offset below a write that it has acknowledged with `acks=1`.
    ListOffsetsBeforeSync: on 1 [Late],

    /// DeleteRecords does not wait for the sync in flight. A sole replica keeps an acknowledged record, or rejects its offset as out of range.
    DeleteRecordsBeforeSync: on 1 [Late],

    /// InitProducerId gets no response for as long as the broker cannot get a block of producer ids from the controller.
    AwaitProducerIdsForever: on 3 [Late]
        missed "producers get their ids before the first fault; the scenario cluster_producer_ids covers it",
}
