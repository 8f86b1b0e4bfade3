//! Known bugs in the detection of damaged files.

bank! {
    /// A closed segment that is missing, or has lost its last batches, passes for a compacted one.
    TakeLostBatchesForCompacted: on storage [Lost],

    /// A missing first segment passes for one that retention has deleted.
    TakeLostSegmentForDeleted: on storage [Lost],

    /// Retention deletes a segment before the removal of its length marker is durable, so a power loss makes the log look corrupt.
    DeleteSegmentBeforeItsMarker: on storage [Damaged],

    /// A log whose `leader-epoch-checkpoint` is missing or unreadable opens without its epochs.
    OpenWithoutEpochs: on storage [Derived],

    /// Recovery believes a batch whose leader epoch is later than any that was checkpointed with it.
    AdoptUnknownEpoch: on storage [Derived, Altered]
        missed "the table permits wrong epochs, which most flips cause anyway; a unit test covers it",

    /// Recovery loads a damaged transaction index that looks plausible. Consumers see aborted
    /// records, or miss committed ones.
    TrustTransactionIndex: on storage [Derived]
        missed "few seeds damage the index of a transaction that they then read: one in hundreds; a unit test does it",
}
