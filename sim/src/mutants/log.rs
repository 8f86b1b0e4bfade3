//! Known bugs of the log: durability, recovery and retention.

bank! {
    /// `acks=all` is acknowledged when the append is written, before it is synced. (KAFKA-10533, etcd #14370.) After a power loss the record is
    /// missing, another record has its offset, the high watermark moves back, or its producer gets a sequence error.
    AckBeforeSync: on 1 [Unsynced, Lost, InconsistentOffset, HighWatermarkRegressed, Order],

    /// Recovery keeps the log's tail without checking its CRCs. Torn bytes are served as records, or block consumers from the acknowledged
    /// records after them.
    SkipTornTailCheck: on 1 [Altered, Damaged],

    /// A directory is not synced after a file in it is created or renamed. A power loss removes the file, and with it records, topics, or state
    /// that the node needs to start.
    ForgetDirectorySync: on 1 [Boundary, Unsynced, Lost, InconsistentOffset, HighWatermarkRegressed, Replay, NodeInvariant],

    /// A stale completion is applied to the new owner of its token's slot. A record lands in the wrong log or at an offset that was
    /// acknowledged to another producer, or uses up its sequence number. The slot's real operation may never complete.
    AcceptStaleToken: on 1 [Altered, InconsistentOffset, Duplicate, Order, Progress, Unexplained],

    /// Producer state starts empty after a restart. A retry is appended twice, or the next batch is out of sequence.
    ForgetProducerState: on 1 [Derived, Duplicate, Order],

    /// Recovery skips the batches that a recovery snapshot covers, but does not load their producer state.
    ForgetProducersOfRecoverySnapshot: on 1 [Derived, Duplicate, Order],

    /// Recovery starts from a snapshot that covers more than the records known to be synced and to stay. A truncation then misses the
    /// batches before the snapshot's last one.
    TrustRecoverySnapshotBeyondSynced: on 3 [Damaged, Derived, Lost, Unsynced],

    /// Index entries leave memory before their batches are synced. After a rollback, the files keep those of the removed batches.
    FlushIndexOfUnsyncedBatches: on storage [Boundary, Derived, TimestampLookup],

    /// Index entries leave memory without a sync. After a power loss, a recovery snapshot relies on files that have holes.
    OmitUnsyncedIndexEntries: on storage [Boundary, Derived, TimestampLookup],

    /// A write to an index file keeps what follows it. The sealed index ends with entries of truncated batches.
    KeepOutdatedIndexEntries: on storage [Derived, TimestampLookup]
        missed "a truncated segment must roll with fewer entries than it had flushed; a unit test does that",

    /// A seal does not wait for the index flush in progress, which then removes the last entries from the files.
    SealDuringIndexFlush: on storage [Boundary, Derived, TimestampLookup]
        missed "the seal must overtake the flush; a unit test does that",

    /// Recovery does not check that the index files have the entries which its snapshot omits.
    TrustIndexFilesOfRecoverySnapshot: on 1 [Derived]
        missed "only Apache Kafka or an operator replaces these files; a unit test does that",

    /// A read that a corrupt index file of the active segment has misled takes the log offline, instead of rebuilding the index.
    TrustOmittedIndexEntries: on 1 [Progress]
        missed "a read must use the one entry that a fault has corrupted; a unit test does that",

    /// A time index entry has an offset that is too high.
    TimeIndexLies: on 1 [Derived, TimestampLookup],

    /// Producer state keeps the sequence numbers of an append that a full disk rolled back. Its retry is acknowledged as a duplicate of a batch
    /// that does not exist.
    KeepRefusedSequence: on 1 [Lost, InconsistentOffset, Order],

    /// The recovery point falls back to the base offset of a segment that is being sealed. Recovery takes corruption for a torn tail or for the
    /// log end.
    LowerRecoveryPoint: on storage [Boundary, Lost, InconsistentOffset, HighWatermarkRegressed],

    /// `partition.metadata` gets its name before its content is durable, and the next incarnation trusts it. After a power loss the log belongs
    /// to no topic.
    TrustUnsyncedPartitionMetadata: on storage [Lost, InconsistentOffset, HighWatermarkRegressed, Progress],


    /// A shutdown fails if the metadata log is out of disk space, instead of dropping the uncommitted records.
    StopFailsWithoutRoom: on 1 [NodeInvariant]
        missed "the metadata log must use up its reserve on a full disk during a stop",

    /// The clean shutdown marker is written although `leader-epoch-checkpoint` or an index could not be written to a full disk.
    MarkCleanWithoutEpochs: on storage [Derived],

    /// Recovery trusts the indexes of the segment that ends at the recovery point.
    TrustIndexesAtRecoveryPoint: on storage [TimestampLookup],

    /// A lookup that waits for an index keeps the bound of its request.
    KeepLookupBound: on storage [TimestampLookup, Damaged],

    /// A log in a failed directory accepts appends until it is itself taken offline.
    AppendToFailedDirectory: on 1 [Boundary],

    /// A shutdown waits for ever for the logs of a failed directory that are not offline yet.
    StopWaitsForFailedDirectory: on storage [Progress]
        missed "a stop must arrive within the few steps in which a failed directory's logs go offline",


    /// An operation keeps waiting for disk space after its directory has failed, and blocks the shutdown for ever.
    WaitForRoomInFailedDirectory: on storage [Progress]
        missed "a directory must be full, then fail, and the node be stopped before an operator restarts it",

    /// A checkpoint repeats the old recovery point of an offline log, while the journal files that prove a later one are retired. Recovery
    /// silently truncates corruption as a torn tail.
    ForgetSyncedWhenOffline: on storage [Boundary, Lost, InconsistentOffset, HighWatermarkRegressed],

    /// A segment is sealed before its roll is on disk, and again afterwards. The two seals collide, or
    /// the first one outlives a rollback.
    SealTwiceAtOnce: on storage [Damaged, NodeInvariant, Derived],

    /// A second rebuild of an index writes its files while the first still does. One of them finds
    /// that the temporary file exists, and the log directory fails.
    WriteRebuiltIndexTwiceAtOnce: on storage [NodeInvariant],

    /// Recovery without a snapshot forgets the producers of batches below the log start offset.
    ForgetProducersBelowStart: on storage [Duplicate, Order, Derived],

    /// A clean start forgets the producers whose snapshot is damaged.
    ForgetProducersOfLostSnapshot: on storage [Duplicate, Order, Derived]
        missed "one seed in a hundred loses every snapshot after a clean stop, and no invariant fails there; a unit test covers it",

    /// A start after a clean shutdown treats a log as intact although it ends below its recovery point.
    TrustMarkerOfShorterLog: on storage [Lost, InconsistentOffset, HighWatermarkRegressed],

    /// A log whose topic is not in the metadata is deleted instead of set aside, even if the metadata was replaced.
    DeleteStray: on storage [Lost],

    /// DeleteRecords is acknowledged when any checkpoint or segment removal completes, not only its own. The deleted records return after a
    /// power loss.
    TellStartBeforeCheckpoint: on 1 [Undeleted, Unsynced],

    /// A checkpoint omits a log start offset that equals a segment's base offset, although the removal of the previous segment is not durable
    /// yet.
    ForgetStartWhileRemoving: on storage [Boundary, Undeleted]
        missed "a checkpoint and then a power cut must both fall before the sync of one segment's removal",

    /// A log is created while a checkpoint still has the offsets of an earlier log with its name. After a crash, recovery checks it against
    /// those offsets and takes it offline.
    MakeBeforeNamesakeIsForgotten: on 1 [Boundary, Progress, Lost],

    /// A log whose creation has failed is deleted by its name. On a file system that ignores case,
    /// that deletes the log of another topic.
    RenameForeignDirectory: on storage [Lost],

    /// A segment that a full disk has rolled back gets its file all the same, in front of acknowledged
    /// records.
    KeepRolledBackSegment: on storage [Boundary, Derived,  Lost, Damaged, PollSkip, Progress, NodeInvariant],

    /// A journal file is reused before the recovery points that replace its marks are durable. Recovery silently truncates corruption as a
    /// torn tail.
    RetireFrontierTooSoon: on storage [Boundary, Lost, InconsistentOffset, HighWatermarkRegressed],

    /// A full disk rolls back the start of a leader epoch, and appends resume while `leader-epoch-checkpoint` still lists it. After a crash,
    /// recovery rejects them.
    AppendOverRolledBackEpochs: on storage [Lost, Damaged],

    /// A log accepts appends while its `leader-epoch-checkpoint` still lists epochs that recovery has truncated.
    OpenOverLostEpochs: on storage [Damaged],

    /// A recovery that has changed nothing does not sync the directory, in which the killed process has
    /// renamed `leader-epoch-checkpoint`. A power loss then takes epochs.
    TrustRenamedEpochs: on storage [Boundary, Lost,  Derived],

    /// Recovery truncates messages of versions 0 and 1 as a torn tail.
    CutOldMessages: on 1 []
        missed "no simulated log has messages of versions 0 and 1",

    /// Recovery assumes that a sync will persist the data that it reads, although an earlier sync failed and left it only in the page cache. A
    /// power loss removes it.
    TrustPageCache: on 1 [Boundary, Lost, InconsistentOffset, HighWatermarkRegressed, Replay, Order, NodeInvariant, Unsynced],

    /// A new segment's directory entry counts as durable as soon as the file is created. A power loss removes the segment with its acknowledged
    /// records.
    TrustNameOfNewSegment: on 1 [Boundary, Unsynced],

    /// A new partition directory counts as durable as soon as it is created. After a power loss the partition is empty, although it had
    /// acknowledged records.
    TrustNameOfNewLog: on 1 [Unsynced],

    /// `quorum-state` and metadata snapshots are renamed before their content is durable. After a power loss one is empty or torn, and the node
    /// cannot start.
    RenameMetadataFileBeforeSync: on 1 [Boundary, NodeInvariant],

    /// `leader-epoch-checkpoint` is renamed before its content is durable. A power loss erases the leader epochs of old records, and
    /// OffsetForLeaderEpoch finds no end offset.
    RenameEpochsBeforeSync: on 1 [Boundary, Derived],

    /// A log directory's checkpoints are renamed before their content is durable. After a power loss one is empty, the log start offsets are
    /// lost, and deleted records return.
    RenameCheckpointBeforeSync: on 1 [Boundary, Unsynced],

    /// The journal marks a sync round as complete while it is in flight. After a power loss, recovery takes a torn tail for corruption,
    /// and a partition that has lost nothing goes offline.
    ClaimRoundUnderWay: on 1 [Boundary, Progress, NodeInvariant],

    /// Startup does not remove the clean shutdown marker. After a crash the next start skips recovery, a torn tail looks like corruption, and a
    /// partition goes offline.
    KeepCleanMarker: on 1 [Boundary, Unsynced, Progress],

    /// Startup removes the clean shutdown marker before it has a journal file. After a crash in
    /// between, an intact broker leaves the ELR.
    RemoveCleanMarkerBeforeJournal: on storage [Boundary, Isr],

    /// A stop removes the journal before the clean shutdown marker is durable. After a power loss
    /// in between, an intact broker leaves the ELR.
    RemoveJournalBeforeCleanMarker: on storage [Boundary, Isr],

    /// A clean shutdown does not sync the directory entries of the files that it writes. After a later power loss a log has no producer
    /// snapshot, which means that it had no producers: a retry is appended twice.
    TrustNamesAtStop: on 1 [Boundary, Derived],

    /// A clean shutdown writes its marker while checkpoints are still being written. The next start trusts the older checkpoints, and deleted
    /// records return.
    MarkBeforeCheckpoints: on 1 [Boundary, Derived],

    /// A log rolls before its segment is synced, and a sync then covers only the newest one. A power
    /// loss removes acknowledged records from the end of the older one.
    SyncNewestSegmentAlone: on 1 [Boundary, Unsynced],

    /// With `flush.ms`, only the first flush is on time, because its completion is not recorded. A power loss removes records that are much
    /// older than the interval.
    ForgetFlushTimer: on 1 [Unsynced],

    /// The write position is not reset after a full disk has rejected records. The hole before the next records looks like corruption: the
    /// partition goes offline, or is truncated there.
    KeepPositionOfRefused: on 1 [Unsynced],

    /// A rolled segment lacks its last time index entry. After a restart, timestamp lookups skip its last records, and retention deletes them
    /// early.
    LeaveLastTimeOut: on 1 [Derived],

    /// Offset index entries point past their batches. A fetch that starts at such a batch takes the partition offline as corrupt.
    PointIndexBehindBatch: on 1 [Derived],

    /// A segment's removal counts as durable as soon as its files are renamed. After a power loss that one segment returns: deleted records are
    /// served, and a gap follows them.
    TrustRemovalOfSegment: on 1 [Boundary, Unsynced],

    /// Startup takes the log start offset from the first segment's name, not from the checkpoint. Deleted records return after a restart.
    RestoreDeletedRecords: on 1 [Undeleted, NodeInvariant],

    /// Recovery does not apply the first batch after a producer snapshot, or the first of a log without one, to the producer state. Its retry
    /// is appended twice, or the next batch is out of sequence.
    SkipBatchAtProducerSnapshot: on 1 [Derived, Atomicity],

    /// A producer expires by the oldest of its recent batches, so an active producer that writes rarely is forgotten, and a retry is appended
    /// twice. Its next batch restores it, so only a retry or snapshot in between shows the bug.
    ExpireBusyProducer: on 1 [Derived, Duplicate],

    /// Recovery truncates a log but leaves the later segment files. The directory fails when a new segment has the name of one, or the next
    /// start finds overlapping offsets.
    LeaveSegmentsBehindCut: on storage [Derived],

    /// Retention by size deletes until the log is smaller than `retention.bytes`, instead of keeping at least that much.
    DeleteOneSegmentTooMany: on 1 [Lost, Tiered],

    /// Retention by time uses a segment's first timestamp instead of its maximum, and deletes records early.
    ExpireByFirstTimestamp: on 1 [Lost, Tiered],

    /// Retention ignores the arrival of records, so a backfill is deleted at the next check.
    ExpireBackfillByTimestamp: on 1 [Lost, Tiered],

    /// Batches from the journal count as arriving with the last write to their segment, so a crash shortens their retention.
    KeepArrivalAtReplay: on 1 [Lost],

    /// A move between log directories gives a segment the time that it had before its last batches, which shortens their retention.
    DateMovedSegmentByListing: on storage [Lost],

    /// A follower deletes by its own clock the records that its leader still serves.
    ExpireOnFollower: on 3 [Lost, Tiered],

    /// The retention check stops at a deleted log. The logs after it keep expired records for as long as they get no writes.
    StopRetentionAtDeletedLog: on storage [Retained, Progress],

    /// A fetch below the log start offset is served as long as the segment exists, so deleted records can be read.
    ServeDeletedRecords: on 1 [Undeleted],

    /// A timestamp lookup among recent records also finds deleted ones. The consumer gets an offset that is out of range.
    FindDeletedRecord: on 1 [TimestampLookup],

    /// A truncation shortens the files before its intent is durable. After a power loss the log ends below its synced offset, and the partition
    /// goes offline.
    CutBeforeNoted: on 3 [Boundary, Progress, Isr],

    /// Marks in the journal from before a truncation still count. After a crash the truncated records seem lost, and the log goes offline.
    BelieveProofOfCut: on 3 [Progress],

    /// A sync that began before a truncation marks the records appended since as durable. A power loss removes them.
    VouchForLaterAppends: on storage [Boundary, Damaged],

    /// A truncation does not roll back the producer state. The retry of a truncated batch is taken for a duplicate.
    KeepProducersOfCut: on 3 [Derived, Order],

    /// A start ignores the checksum of `log-start-offset-checkpoint`. A wrong digit deletes records, or takes the partition offline.
    TrustCheckpointDigits: on 1 [Lost, Progress],

    /// Retention trusts a time index that makes a fresh segment look old, and deletes the segment.
    TrustTimeIndex: on 1 [Lost],

    /// Retention runs whenever a segment rolls. Backdated records are deleted before a consumer can read them.
    ExpireAtEveryRoll: on 1 [Lost],

    /// A truncation keeps the cached blocks of the segment that it shortens, so reads return the
    /// truncated records.
    KeepCacheOfTruncatedSegment: on storage [Altered, Lost],
}
