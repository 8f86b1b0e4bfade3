//! Known bugs of request handling.

bank! {
    /// A node gives up connecting after 2 s, whatever `socket.connection.setup.timeout.ms` says. With slower DNS it never connects.
    FixedConnectTimeout: on 3 [Progress],

    /// Consumers read up to the log end, not to the high watermark.
    ServeAboveHighWatermark: on 1 [AboveHighWatermark],

    /// When a client disconnects, even the Produce request that is in progress is dropped.
    DropRequestInWork: on 1 []
        missed "no client can know what became of a batch without a response",

    /// When a client disconnects, the requests after the first undeliverable response are still appended.
    AppendBehindLostAnswer: on 1 []
        missed "no client can know what became of a batch without a response",

    /// A fetch reports the log end offset as the high watermark. A consumer sees a lag that it cannot close, and after a power loss the high
    /// watermark moves back.
    TellLogEnd: on 1 [Unsynced],

    /// ListOffsets returns the log end offset to consumers instead of the high watermark. A consumer that starts there skips the records that
    /// replace those lost in a power loss.
    ListLogEnd: on 1 [Unsynced],

    /// A follower learns a high watermark only after a second long poll. If it is elected meanwhile, consumers see an earlier end.
    ReportHighWatermarkOneFetchLate: on 3 [Late, Protocol],

    /// Metadata lists no broker while all are fenced. librdkafka may never connect again.
    ListNoBroker: on 3 [Protocol],

    /// A Produce response omits a partition that has failed. Java waits for it until the delivery times out.
    OmitFailedPartition: on 3 [Protocol],

    /// OffsetForLeaderEpoch reports the end of an earlier epoch to consumers as unknown. A consumer that validates its position resets it.
    ForgetOldEpoch: on 3 [Protocol, LeaderEpoch],

    /// The bytes of each partition do not count towards the fetch's `max_bytes`, so the response exceeds that limit.
    ForgetSpentBytes: on 1 [Oversized],

    /// A fetch session does not revisit a partition that did not fit into a response, until its next append. The consumer waits for records
    /// that are available.
    ForgetUnserved: on 1 [Late, Protocol],

    /// A delayed fetch in a session does not wake for a partition that had no data when it arrived, and later fetches skip it too. The consumer
    /// misses a record until the next one is written.
    SleepThroughQuietPartition: on 1 [Late, Protocol],

    /// A fetch session skips a partition whose consumer is at the last reported high watermark, although the partition has changed
    /// since. The consumer misses records until the next ones are written.
    SkipChangedPartition: on 1 [Late, Protocol],

    /// A throttled fetch marks the changed partitions of its session as reported, although its response is empty. The consumer misses
    /// their records until the next ones are written.
    ForgetThrottledPartitions: on 1 [Late, Protocol],

    /// A follower gets no fetch session while consumers fill the slots, so each of its fetches names all its partitions (KIP-227).
    NoFollowerPrecedence: on 3 []
        missed "a follower without a session is only slower, which violates no invariant; a scenario shows it",

    /// Of several DeleteRecords requests that wait on one partition, only one is completed. The others time out.
    WakeOneDeletion: on 1 []
        missed "the one simulated admin waits for each response before it asks again",

    /// A producer that waits for a single record is not notified when a full disk rejects it. It gets an acknowledgement when another record
    /// takes that offset.
    KeepWaiterOfLostAppend: on 1 [Late],

    /// The retry of a batch is acknowledged at once, although the original is not durable yet. A power loss removes it.
    AcknowledgeDuplicateAtOnce: on 1 [Unsynced],

    /// ListOffsets does not wait for the sync in flight. A sole replica returns an end offset below a write that it has acknowledged with `acks=1`.
    ListOffsetsBeforeSync: on 1 [Late],

    /// DeleteRecords does not wait for the sync in flight. A sole replica keeps an acknowledged record, or rejects its offset as out of range.
    DeleteRecordsBeforeSync: on 1 [Late],

    /// InitProducerId gets no response for as long as the broker cannot get a block of producer ids from the controller.
    AwaitProducerIdsForever: on 3 [Late]
        missed "producers get their ids before the first fault; the scenario cluster_producer_ids covers it",

    /// A broker discards each block of producer ids and requests another. InitProducerId waits
    /// forever, while a message or a write is always in flight.
    RetryProducerIdsForever: on 3 [Late, Progress],

    /// A broker forwards no request to the controller while any broker is fenced.
    ForwardOnlyWithAllBrokers: on 3 [Progress, Unexplained],

    /// DeleteRecords above the high watermark deletes all records, instead of failing.
    ClampDeletion: on 1 [Protocol],

    /// DeleteRecords rejects the offset that equals the high watermark.
    RejectDeletionAtHighWatermark: on 1 [Protocol, Replay, Late],
}
