//! Known bugs of the log: durability, recovery and retention.

bank! {
    /// acks=all is answered when the append is written, not when it is synced. (KAFKA-10533, etcd #14370: acknowledge beyond the
    /// flushed offset.) After a power cut the record is missing, its offset holds another one, a reader's high watermark is back
    /// below it, or its producer is told of a hole.
    AckBeforeSync: on 1 [Unsynced, Lost, InconsistentOffset, HighWatermarkRegressed, Order],

    /// Recovery keeps a tail without checking its checksums. Torn bytes are served as records, or stand for ever between readers
    /// and what was acknowledged behind them.
    SkipTornTailCheck: on 1 [Altered, Damaged],

    /// A created or renamed file's directory is not synced before something relies on the file. The file is gone after a power cut:
    /// records, topics, or what the node needs to start.
    ForgetDirectorySync: on 1 [Unsynced, Lost, InconsistentOffset, HighWatermarkRegressed, Replay, NodeInvariant],

    /// A completion is applied although what waited for it is gone and its slot belongs to another. A record stands where it was not
    /// sent to, or where another's sender was told, or uses up its producer's sequence; what the completion was for may wait for ever.
    AcceptStaleToken: on 1 [Altered, InconsistentOffset, Duplicate, Order, Progress],

    /// Producer state starts empty after a restart. A retry is appended again, or what follows is out of sequence.
    ForgetProducerState: on 1 [Derived, Duplicate, Order],

    /// Recovery skips the batches that a recovery snapshot covers, but does not load their producer state.
    ForgetProducersOfRecoverySnapshot: on 1 [Derived, Duplicate, Order],

    /// Recovery starts from a snapshot that covers more than the records known to be synced and to stay. A truncation then misses the
    /// batches before the snapshot's last one.
    TrustRecoverySnapshotBeyondSynced: on 3 [Damaged, Derived, Lost],

    /// The time index names an offset that is too late.
    TimeIndexLies: on 1 [Derived, TimestampLookup],

    /// The producer state keeps the sequences of an append that was taken back because the disk was full. A retry of what was refused
    /// is acknowledged as a duplicate of something that is not there.
    KeepRefusedSequence: on 1 [Lost, InconsistentOffset, Order],

    /// The recovery point falls back to the base of a segment that is being sealed. Rot is cut as a torn tail, or taken for the end.
    LowerRecoveryPoint: on 1 [Lost, InconsistentOffset, HighWatermarkRegressed]
        missed "corruption must hit the one segment that was being sealed at the last checkpoint before a crash",

    /// `partition.metadata` has its name before its content is durable, and the next life believes it. The log of a partition is
    /// nobody's after a power cut.
    TrustUnsyncedPartitionMetadata: on 1 [Lost, InconsistentOffset, HighWatermarkRegressed, Progress]
        missed "a crash must fall between two operations of a log's creation, and a later power cut lose that file",

    /// A flipped bit in `partition.metadata` makes a log nobody's: it is set aside, and the partition begins again with nothing.
    TrustPartitionMetadata: on 1 [Lost, InconsistentOffset],

    /// A stop gives up where the metadata log finds no room, instead of ending without what was never committed.
    StopFailsWithoutRoom: on 1 [NodeInvariant]
        missed "the metadata log must use up its reserve on a full disk during a stop",

    /// The marker of a clean stop stands over a `leader-epoch-checkpoint`, or over indexes, that found no room.
    MarkCleanWithoutEpochs: on 1 []
        missed "the disk must be full for exactly these files during a stop",

    /// Recovery believes the indexes of the segment that the recovery point is the end of.
    TrustIndexesAtRecoveryPoint: on 1 [TimestampLookup]
        missed "the power must fail after a checkpoint at a segment's exact end, and before its indexes are synced",

    /// A lookup that waits for an index keeps the bound of its request.
    KeepLookupBound: on 1 [TimestampLookup]
        missed "batches must be committed and leave memory while one lookup waits for the disk",

    /// A log of a failed directory takes appends until its turn to go out of service comes.
    AppendToFailedDirectory: on 1 [Boundary],

    /// A stop waits for the logs of a failed directory that are not out of service yet, and never ends.
    StopWaitsForFailedDirectory: on 1 [Progress]
        missed "a stop must arrive within the few steps in which a failed directory's logs go offline",

    /// A deletion under way goes on in a directory that failed.
    DeleteInFailedDirectory: on 1 [Boundary]
        missed "a directory must fail between two operations of a deletion",

    /// What found no room in a directory that then failed waits for it for ever, and a stop with it.
    WaitForRoomInFailedDirectory: on 1 [Progress]
        missed "a directory must be full, then fail, and the node be stopped before an operator restarts it",

    /// Of a log that goes offline a checkpoint keeps what the one before had, while the files that prove more are retired. Damage is
    /// cut as a torn tail, without a word.
    ForgetSyncedWhenOffline: on 1 [Lost, InconsistentOffset, HighWatermarkRegressed]
        missed "a log must go offline, a checkpoint follow, and the damage lie above the checkpoint before",

    /// What was under way for a roll that a full disk took back goes on, and meets the next roll of the segment. The node gives up on a
    /// disk that is only full.
    SealTwiceAtOnce: on 1 [NodeInvariant]
        missed "a full disk must undo a roll, and have space for the next one before the first one's operations end",

    /// Recovery without a snapshot forgets the producers of batches below the start of the log.
    ForgetProducersBelowStart: on 1 [Duplicate, Order]
        missed "a producer must retry a batch that was deleted meanwhile, across a crash without a snapshot",

    /// A clean start forgets the producers whose snapshot is damaged.
    ForgetProducersOfLostSnapshot: on 1 [Duplicate, Order]
        missed "corruption must hit the snapshot of a clean shutdown, and a producer retry across that shutdown",

    /// A clean start takes a log for whole that ends below its recovery point.
    TrustMarkerOfShorterLog: on 1 [Lost, InconsistentOffset, HighWatermarkRegressed]
        missed "no fault removes segments while a node is stopped",

    /// A log that no topic of the metadata has is deleted, whatever became of the metadata.
    DeleteStray: on 1 []
        missed "no fault replaces the metadata log by that of another cluster",

    /// A deletion of records is told when any checkpoint, or the removal of any segment, is over. Deleted records are back after a
    /// power cut, although the client was told.
    TellStartBeforeCheckpoint: on 1 [Undeleted, Unsynced],

    /// A checkpoint leaves out the start of a log that a segment's name tells, while the one before it may still come back.
    ForgetStartWhileRemoving: on 1 [Undeleted]
        missed "a checkpoint and then a power cut must both fall before the sync of one segment's removal",

    /// A log is made while a checkpoint still speaks of an earlier log of its name. After a crash it is held to what the other had, and
    /// is out of reach.
    MakeBeforeNamesakeIsForgotten: on 1 [Progress, Lost],

    /// A segment that a full disk took back may come back in a power cut, in front of what was acknowledged.
    KeepRolledBackSegment: on 1 [Lost, Damaged, PollSkip, Progress]
        missed "a full disk must undo a roll, and the power fail before anything else syncs that directory",

    /// A frontier file goes with a checkpoint that was put together before it was retired. Damage is cut as a torn tail, without a word.
    RetireFrontierTooSoon: on 1 [Lost, InconsistentOffset, HighWatermarkRegressed]
        missed "corruption must hit the few records between one checkpoint and the end of a frontier file, before the next checkpoint",

    /// A log takes appends while its file names leader epochs that were cut off.
    OpenOverLostEpochs: on 1 []
        missed "a power cut must take a whole leader epoch of a loosely flushed log, and a second one the checkpoint that the next start writes",

    /// Recovery cuts messages of versions 0 and 1 as a torn tail.
    CutOldMessages: on 1 []
        missed "no simulated log has messages of versions 0 and 1",

    /// Recovery takes what it reads for something that a sync will write, although a sync failed before. It is gone after a power cut.
    TrustPageCache: on 1 [Lost, InconsistentOffset, HighWatermarkRegressed, Replay, Order, NodeInvariant, Unsynced],

    /// The name of a new segment is taken for durable when its file is made. After a power cut the segment is gone, with what was
    /// acknowledged in it.
    TrustNameOfNewSegment: on 1 [Unsynced],

    /// The name of a new partition's directory is taken for durable when it is made. After a power cut the partition is empty,
    /// although records in it were acknowledged.
    TrustNameOfNewLog: on 1 [Unsynced],

    /// `quorum-state` and the snapshots of the metadata get their names before their content is durable. After a power cut one is
    /// empty or torn, and the node does not start any more.
    RenameMetadataFileBeforeSync: on 1 [NodeInvariant],

    /// `leader-epoch-checkpoint` gets its name before its content is durable. After a power cut the leader epochs of old records are
    /// not known, and a consumer that asks where one ended is told nothing.
    RenameEpochsBeforeSync: on 1 [Derived],

    /// The checkpoints of a log directory get their names before their content is durable. After a power cut one is empty, and with
    /// it the starts of logs are gone: records are back whose deletion was answered.
    RenameCheckpointBeforeSync: on 1 [Unsynced],

    /// The frontier says of a sync that it is over while it is under way. After a power cut a torn tail passes for damage, and a
    /// partition is offline that has lost nothing.
    ClaimRoundUnderWay: on 1 [Progress],

    /// A start leaves the marker of the clean stop before it. After a crash the next start believes it and recovers nothing: a torn
    /// tail passes for damage, and a partition is offline.
    KeepCleanMarker: on 1 [Unsynced, Progress],

    /// A clean stop does not wait until the names of the files that it writes are durable. After a power cut at rest a log has no
    /// producer snapshot, which says that it knew no producer: a retry is appended again.
    TrustNamesAtStop: on 1 [Derived],

    /// A clean stop sets its marker while checkpoints are still on their way. The next start believes those before them: deleted
    /// records are back.
    MarkBeforeCheckpoints: on 1 [Derived],

    /// A sync that covers the records of several segments of a log syncs the newest alone. What was acknowledged at the end of an
    /// older one is gone after a power cut.
    SyncNewestSegmentAlone: on 1 [Unsynced],

    /// Of a topic with `flush.ms` only the first flush comes in time: nobody notes that it is over. After a power cut records are
    /// gone that are much older than that.
    ForgetFlushTimer: on 1 [Unsynced],

    /// After a full disk has refused records, the next ones are written where those would have ended. Between them is a hole, which
    /// passes for damage: the partition goes offline, or is cut there.
    KeepPositionOfRefused: on 1 [Unsynced],

    /// A segment that is rolled does not get its last entry of the time index. After a restart a lookup by time passes over its last
    /// records, and they are deleted as if they were older.
    LeaveLastTimeOut: on 1 [Derived],

    /// The entries of the offset index point behind their batches. Who begins to read at such a batch finds the partition offline, as
    /// if it were damaged.
    PointIndexBehindBatch: on 1 [Derived],

    /// That a segment was removed is taken for durable when its files have their new names. After a power cut it is back, alone among
    /// those that were removed: deleted records are served, and there is a hole behind them.
    TrustRemovalOfSegment: on 1 [Unsynced],

    /// A start goes by the name of the first segment and not by the checkpoint of log starts. Deleted records are back after a
    /// restart.
    RestoreDeletedRecords: on 1 [Undeleted],

    /// Recovery does not bring the first record behind a producer snapshot, or of a log without one, into the state of its producer.
    /// A retry of that record is appended again, or what follows it is out of sequence.
    SkipBatchAtProducerSnapshot: on 1 [Derived],

    /// A producer expires by the oldest of its last batches. One that writes seldom is forgotten while it is at work: a retry is
    /// appended again. It is known again with its next batch: only a retry or a snapshot in between shows it.
    ExpireBusyProducer: on 1 [Derived, Duplicate],

    /// Recovery that cuts a log leaves the files of the segments behind the cut. The log runs into them: the directory fails where a
    /// new segment has the name of one, or the next start finds records in a place that is taken.
    LeaveSegmentsBehindCut: on 1 [PollSkip],

    /// Retention by size deletes until a log is smaller than `retention.bytes`, and not as long as that much is left. Records are
    /// gone that should be there.
    DeleteOneSegmentTooMany: on 1 [Lost],

    /// Retention by time goes by the first record of a segment and not by the newest. Records are gone before their time.
    ExpireByFirstTimestamp: on 1 [Lost],

    /// Retention ends its round at a log that was deleted. Partitions behind it keep records that should be gone, for as long as
    /// nobody writes to them.
    StopRetentionAtDeletedLog: on 1 [Retained]
        missed "a topic with retention must be opened after one that is deleted, and then get no writes",

    /// A fetch below the start of a log is served as long as the segment is there. Deleted records can be read.
    ServeDeletedRecords: on 1 [Undeleted],

    /// A lookup by time among recent records finds deleted ones, too. A consumer is sent to an offset that is out of range.
    FindDeletedRecord: on 1 [TimestampLookup],

    /// A truncation cuts the files of a log before it is noted that it does. After a power cut less is there than was promised, and
    /// the partition is offline.
    CutBeforeNoted: on 3 [Progress],

    /// What the durable frontier proved of a log before it was truncated still counts. After a crash the log seems to have lost what
    /// was taken back, and is offline.
    BelieveProofOfCut: on 3 [Progress],

    /// A sync that began before a log was truncated vouches for what was appended since. That is gone after a power cut.
    VouchForLaterAppends: on 3 []
        missed "one sync must outlast a whole truncation, which has several syncs of its own",

    /// A truncation leaves the producers as they are. What was taken back is refused as a duplicate when it comes again.
    KeepProducersOfCut: on 3 [Derived],

    /// A start ignores the checksum of `log-start-offset-checkpoint`. A wrong digit deletes records, or takes the partition offline.
    TrustCheckpointDigits: on 1 [Lost, Progress],

    /// Retention believes a time index that makes a fresh segment look old, and deletes the segment.
    TrustTimeIndex: on 1 [Lost],

    /// Retention runs whenever a segment rolls. Backdated records are deleted before a consumer can read them.
    ExpireAtEveryRoll: on 1 [Lost],
}
