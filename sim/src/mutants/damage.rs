//! Known bugs in the detection of damaged files.

bank! {
    /// A closed segment that is missing, or has lost its last batches, passes for a compacted one.
    TakeLostBatchesForCompacted: on storage [Lost],

    /// A closed segment that has lost its last batches passes for one that a pending truncation has shortened.
    TakeLostBatchesForTruncated: on storage [Lost]
        missed "one seed in thousands damages that segment while a truncation is pending; a unit test does it",

    /// The evidence that a log exists is discarded before a manifest lists the log. The next start misses the removal of its directory.
    ForgetUnlistedLog: on storage [Boundary, Lost],

    /// Recovery takes a corrupt batch in a closed segment for a torn write.
    TruncateClosedSegmentAsTorn: on storage [Lost]
        missed "the journal or the recovery point must be damaged together with the segment; a unit test covers it",

    /// A missing first segment passes for one that retention has deleted.
    TakeLostSegmentForDeleted: on storage [Lost],

    /// A read skips the offsets of a segment that was removed by hand.
    ReadAcrossHole: on storage [Lost],

    /// A replica whose oldest segment was removed by hand makes the others delete those records.
    SpreadRemovedHead: on replication [Lost],

    /// A replica that has lost a segment accepts the hole and leads, although an eligible leader
    /// replica has those records.
    AcceptHoleBesideWitness: on replication [Lost],

    /// No segment is verified in the background.
    NeverScrub: on storage [Progress],

    /// The scrubber does not advance beyond the second block of a segment, and reads that for ever.
    ScrubOneBlockAgain: on storage [Progress],

    /// The scrubber takes a segment for verified after its first block.
    ScrubOnlyFirstBlock: on storage [Progress],

    /// A sweep of the scrubber covers only the second half of the time since the previous one.
    SkipSegmentsBetweenSweeps: on storage [Progress],

    /// A read that reaches a corrupt batch takes the whole log offline, even the last replica.
    TakeLogOfflineAtCorruptBatch: on storage [Progress],

    /// A follower that cannot read a batch stays in the ISR, so the consumers of its rack never get that batch.
    FollowWithUnreadableBatch: on 3 [Progress] missed "a consumer's rack must have a corrupt follower that the minimum ISR needs",

    /// A leader that cannot read a batch stays, although an intact replica could take over.
    LeadWithUnreadableBatch: on 3 [Progress, Late]
        missed "needs a corrupt leader whose ISR is at its minimum: see cluster_corrupt_last_replica.txt",

    /// A log counts as corrupt after the corrupt batch is deleted.
    ReportDeletedCorruption: on storage [Damaged]
        missed "no invariant covers what `trialog status` reports; a unit test does it",

    /// A restart forgets a corrupt batch until it is read again.
    ForgetCorruptionAtRestart: on storage [Damaged]
        missed "no invariant covers what `trialog status` reports; a unit test does it",

    /// A read passes a corrupt batch whose header wrongly places it before the requested offset.
    TrustHeaderOfCorruptBatch: on storage [Lost]
        missed "a flip must lower the offsets of a compacted log's batch that is then read twice; a unit test does it",

    /// Retention deletes a segment before the removal of its length marker is durable, so a power loss makes the log look corrupt.
    DeleteSegmentBeforeItsMarker: on storage [Boundary, Damaged],

    /// A log whose `leader-epoch-checkpoint` is missing or unreadable opens without its epochs.
    OpenWithoutEpochs: on storage [Derived],

    /// Recovery believes a batch whose leader epoch is later than any that was checkpointed with it.
    AdoptUnknownEpoch: on storage [Derived, Altered]
        missed "the table permits wrong epochs, which most flips cause anyway; a unit test covers it",


    /// Recovery believes a corrupt base offset that moves its batch up to the synced offset, and
    /// truncates the later batches as a torn tail.
    TrustShiftedBatch: on storage [Altered, Undeleted, Lost]
        missed "one seed in hundreds flips such a bit; a unit test does it",

    /// A read that starts at an index entry skips a batch whose base offset is too low.
    SkipShiftedBatch: on storage [Lost, Altered],

    /// A read takes a raised base offset for a hole, or serves it, if the next batch is in another block.
    TrustLastBatchOfBlock: on storage [Lost, Altered],

    /// A read does not notice that the first batch of a block overlaps the last one of the preceding block.
    ForgetPrecedingBlock: on storage [Lost, Altered],

    /// A log that has lost its only segment before any checkpoint named it starts again at offset 0.
    RecreateLostOnlySegment: on storage [Undeleted]
        missed "one seed in a thousand loses that segment so early; a unit test does it",

    /// A start believes a `log-start-offset-checkpoint` from before a log was created again or
    /// truncated fully. That deletes the log's first records.
    TrustOutdatedStartOffsets: on storage [Lost]
        missed "one seed in thousands restores such a file; a unit test does it",

    /// The recovery point of a missing log overrides that of a log of the same name which moves
    /// into its directory. After a crash that log looks corrupt.
    KeepEntryOverMovedLog: on storage [Damaged]
        missed "one seed in thousands has that sequence; a unit test does it",
}
