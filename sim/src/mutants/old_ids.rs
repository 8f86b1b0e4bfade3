//! Known bugs that need old producers or groups, or a coordinator that loads during a compaction.

bank! {
    /// A log that has rejected the first batches of a producer takes the one with the lowest sequence for the earliest. If the sequence
    /// wraps between them, the retry of the first gets OUT_OF_ORDER_SEQUENCE_NUMBER.
    CompareSequencesWithoutWrap: on storage [Order],

    /// Sequence 0 does not follow the greatest one, so a producer fails after two billion records.
    RejectWrappedSequence: on 1 [Order, Protocol],

    /// The retry of a batch in which the sequence wraps is not recognized.
    MissRetryAcrossWrap: on 1 [Order, Duplicate, Protocol],

    /// A partition fences the greatest producer epoch, which an idempotent producer may use.
    FenceLastProducerEpoch: on 1 [Fencing, Order],

    /// A log looks a producer up by the low 32 bits of its id, so it checks a batch against no state or that of another producer.
    TruncateProducerId: on 1 [Duplicate, Order],

    /// All producers of a packed chunk expire with the oldest of them.
    ExpireWholeProducerChunk: on 1 [Derived, Duplicate],

    /// A producer expires by its timestamps alone, as in Kafka, so the retry of a backfilled batch is appended again.
    ExpireProducerByTimestamp: on 1 [Duplicate]
        missed "a wrong clock or a limit may expire such a producer too, so no client demands more; the scenario producer_backfill covers it",

    /// A producer expires although it has an open transaction, whose marker then ends nothing.
    ExpireProducerInTransaction: on 1 [Derived, Atomicity, Order, Protocol],

    /// InitProducerId grants the greatest epoch, which must remain for the marker that fences its producer.
    KeepExhaustedProducerId: on transactions [TransactionModel],

    /// The retry of an EndTxn that has replaced an exhausted producer id gets INVALID_PRODUCER_ID_MAPPING.
    RejectEndRetryAfterNewId: on transactions [TransactionModel],

    /// The coordinator stores 31 bits of the id that replaces an exhausted one, and returns all of them to the producer.
    TruncateNextProducerId: on transactions [TransactionModel],

    /// The record of a classic group has 16 bits of its generation, so the next coordinator rejects its members.
    TruncateStoredGeneration: on groups [GroupModel],

    /// The epoch of a consumer group stops at 32,767, after which no change leads to a new assignment.
    TruncateGroupEpoch: on groups [GroupModel],

    /// A load skips the tombstones of a batch that compaction has passed, because their values are gone. If it read a value before the
    /// cleaner replaced that segment, a deleted member, offset or transactional id returns.
    SkipTombstonesAfterGap: on 1 [GroupModel, Replay, TransactionModel, NodeInvariant],
}
