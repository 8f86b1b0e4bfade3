//! The log's three rules: the barrier of a recovery, one structural change at a time, and destroying
//! only on durable evidence.

bank! {
    /// A recovered log accepts batches and rolls while its barrier is still syncing its files.
    ServeBeforeBarrier: on storage [Boundary, Lost, Damaged],

    /// After a crash, unchanged logs skip their barrier although the driver has not synced the file
    /// system.
    SkipBarrierWithoutSharedSync: on storage [Boundary, Lost, Damaged],

    /// A log skips its barrier although recovery has changed it since the sync of the file system.
    SkipBarrierOfChangedLog: on storage [Boundary, Lost, Damaged],

    /// A log skips its barrier although it is on another file system than the one that was synced.
    SkipBarrierOfLinkedLog: on storage [Boundary, Lost, Damaged],

    /// Recovery does not sync the removal of torn segments. After a power loss they come back among
    /// new records.
    TrustRemovalOfTornSegments: on storage [Boundary, Lost, Damaged],

    /// A segment is created before its predecessor is synced. A power loss leaves a gap between them.
    RollBeforeSync: on storage [Boundary],

    /// A log writes batches to its old files while a move copies them for the last time. The copy
    /// lacks them.
    WriteDuringMove: on storage [Lost, Damaged, Altered, Boundary, NodeInvariant],

    /// The source of a failed move is marked clean, although its log was not closed. It comes back
    /// offline, or without its producers.
    MarkStrandedMoveClean: on storage [Damaged, Derived, TimestampLookup],

    /// A read continues into a write that is in flight, and takes its missing bytes for corruption.
    ReadWriteInFlight: on storage [Damaged, Boundary],

    /// Retention trims the leader epochs of a segment whose removal is not durable.
    TrimEpochsBeforeDeletion: on storage [Derived],

    /// A truncation trims the leader epochs of records whose deletion is not durable.
    TruncateEpochsOfPendingDeletion: on storage [Derived],

    /// A segment's producer snapshot and transaction index are removed before its removal is durable.
    /// After a power loss it comes back without them.
    RemoveSnapshotBeforeSegment: on storage [Boundary, Derived, Order],

    /// The same files are removed together with their segment, and one sync follows for all.
    UnlinkSideFilesBeforeSync: on storage [Boundary],

    /// A compacted segment replaces the old one before the names of the `.swap` files are durable.
    /// After a power loss, recovery does not see that it must complete the swap.
    SwapBeforeEvidenceSync: on storage [Boundary],

    /// The `.swap` indexes get their final names before the swap is durable. A power loss leaves them
    /// beside the old segments.
    EndSwapBeforeSync: on storage [Boundary],

    /// The files of a deleted log are removed before the rename of its directory is durable. After a
    /// power loss the log is back with some of its files.
    TrustRenameOfDeletedLog: on storage [Boundary, Undeleted],

    /// A stop lets Apache Kafka open the directory before the removal of the journal is durable. If
    /// Kafka then crashes, the next start replays an outdated journal.
    UnlockBeforeJournalRemoval: on storage [Boundary],

    /// A node forgets the journal file of an earlier incarnation although its unlink has failed. A
    /// clean stop then lets Apache Kafka open the directory with that file in it.
    TrustUnlinkOfInheritedFile: on storage [Boundary],

    /// Recovery keeps the producer snapshot of a killed roll without a sync, and a clean stop
    /// relies on it.
    TrustSnapshotOfKilledRoll: on storage [Boundary],

    /// After a crash, recovery keeps a torn producer snapshot at the end of a segment that it has
    /// scanned. Once that segment is deleted, a restart forgets its producers.
    KeepUnreadSnapshotOfCrash: on 1 [Boundary]
        missed "it needs a torn stop, a roll at that offset, and two crashes; a scenario covers it",

    /// `quorum-state` is unlinked before its replacement is written. A crash in between loses the vote.
    UnlinkMetadataFileBeforeRename: on 1 [Boundary],

    /// After a restart, a lookup of the maximum timestamp skips the segments whose time index it has
    /// just loaded.
    ForgetLoadedMaxTimestamp: on storage [TimestampLookup],

    /// Recovery takes any gap between two segments for the work of Apache Kafka's cleaner.
    KeepUnexplainedGap: on storage [Lost, Derived]
        missed "only Apache Kafka and earlier releases leave such a gap; a unit test covers it",
}
