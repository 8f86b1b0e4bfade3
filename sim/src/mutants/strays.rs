//! The space of repairs, and the deletion of strays.

bank! {
    /// A repair copies its partition whatever the free space, as in release 0.6.0. The disk fills, and intact partitions reject writes.
    RepairWithoutSpace: on 3 [DiskSpace],

    /// No stray is ever deleted, as in release 0.6.0. A repair that does not fit beside its corrupt log never ends.
    KeepStrays: on 3 [Progress],

    /// The segments of a stray are deleted as soon as the ISR is full, although no replica has read their records.
    DeleteStrayUnread: on 3 [Lost],

    /// The records at the end of a stray are deleted as uncommitted if the in-sync replicas lack them.
    DeleteTailOfStray: on 3 [Lost],

    /// A batch of a stray counts as replicated if the in-sync replicas have any record at its offset.
    CompareStrayByOffsets: on 3 [Lost],

    /// The check of a corrupt segment ends at the first corrupt batch. The intact ones behind it may be the only copies.
    SkipBatchesAfterCorruption: on 3 [Lost]
        missed "needs the loss of a later batch of that segment on the other replicas: see cluster_strays.txt",

    /// The leader alone vouches for the records of a stray.
    DeleteStrayWithShortIsr: on 3 []
        missed "only a scenario counts the copies: see cluster_strays.txt",

    /// The deletion of a topic also deletes the strays of other topics.
    DeleteStraysOfOtherTopics: on 3 [Lost]
        missed "needs a stray with the only copy of a record while a topic is deleted: see cluster_strays.txt",
}
