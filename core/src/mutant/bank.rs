//! Every known bug that a mutant puts back.

/// The bank of mutants. To add one, add its entry, and ask [`Mutants::has`] or [`Mutants::instead`] at the line whose rule it breaks.
///
/// An entry says what the broken node does, `on` how many nodes the simulator searches for it, and which promises it breaks, as variants of
/// the simulator's `Invariant`. The default search must find every mutant, unless `missed` gives the reason why it cannot.
///
/// Calls the macro `$then` with every entry.
#[macro_export]
macro_rules! for_each_mutant {
    ($then:ident) => {
        $then! {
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

            /// Consumers read up to the log end, not to the high watermark.
            ServeAboveHighWatermark: on 1 [AboveHighWatermark],

            /// When a coordinator writes its state anew, it leaves a record out. The old one is deleted, and a committed offset or a group is
            /// gone after a restart.
            RenewWithoutSome: on 1 [Replay, CommittedOffset],

            /// Replay of the metadata log skips a record.
            DropMetadataRecordAtReplay: on 1 [Replay],

            /// The time index names an offset that is too late.
            TimeIndexLies: on 1 [Derived, TimestampLookup],

            /// An answer of the controller does not wait until the records that it rests on are committed. A topic that was said to be there
            /// is not, or the other way round; a producer id is given out twice.
            AnswerUncommittedMetadata: on 1 [Replay],

            /// The producer state keeps the sequences of an append that was taken back because the disk was full. A retry of what was refused
            /// is acknowledged as a duplicate of something that is not there.
            KeepRefusedSequence: on 1 [Lost, InconsistentOffset, Order],

            /// The recovery point falls back to the base of a segment that is being sealed. Rot is cut as a torn tail, or taken for the end.
            LowerRecoveryPoint: on 1 [Lost, InconsistentOffset, HighWatermarkRegressed]
                missed "rot must strike the one segment that was being sealed at the last checkpoint before a crash",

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

            /// Of a client that has gone, nothing more is appended, not even the request in work.
            DropRequestInWork: on 1 []
                missed "no client can know what became of a batch without a response",

            /// Of a client that has gone, what stands behind the first answer that cannot be sent is appended, too.
            AppendBehindLostAnswer: on 1 []
                missed "no client can know what became of a batch without a response",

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

            /// A start ends the metadata transaction that an earlier life left open, instead of aborting it. (KIP-868.) A topic has a part of
            /// its partitions, and whoever asks for the others waits for ever.
            EndOpenTransaction: on 1 [Replay, Progress],

            /// Of a log that goes offline a checkpoint keeps what the one before had, while the files that prove more are retired. Damage is
            /// cut as a torn tail, without a word.
            ForgetSyncedWhenOffline: on 1 [Lost, InconsistentOffset, HighWatermarkRegressed]
                missed "a log must go offline, a checkpoint follow, and the damage lie above the checkpoint before",

            /// What was under way for a roll that a full disk took back goes on, and meets the next roll of the segment. The node gives up on a
            /// disk that is only full.
            SealTwiceAtOnce: on 1 [NodeInvariant]
                missed "a full disk must undo a roll, and have room for the next one before the first one's operations end",

            /// Recovery without a snapshot forgets the producers of batches below the start of the log.
            ForgetProducersBelowStart: on 1 [Duplicate, Order]
                missed "a producer must retry a batch that was deleted meanwhile, across a crash without a snapshot",

            /// A clean start forgets the producers whose snapshot is damaged.
            ForgetProducersOfLostSnapshot: on 1 [Duplicate, Order]
                missed "rot must strike the snapshot of a clean stop, and a producer retry across that stop",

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
                missed "rot must strike the few records between one checkpoint and the end of a frontier file, before the next checkpoint",

            /// A log takes appends while its file names leader epochs that were cut off.
            OpenOverLostEpochs: on 1 []
                missed "a power cut must take a whole leader epoch of a loosely flushed log, and a second one the checkpoint that the next start writes",

            /// Recovery cuts messages of versions 0 and 1 as a torn tail.
            CutOldMessages: on 1 []
                missed "no simulated log has messages of versions 0 and 1",

            /// Recovery takes what it reads for something that a sync will write, although a sync failed before. It is gone after a power cut.
            TrustPageCache: on 1 [Lost, InconsistentOffset, HighWatermarkRegressed, Replay, Order, NodeInvariant, Unsynced],

            /// A coordinator answers when its records are appended, not when they are committed. What it said is gone after a power cut.
            AnswerBeforeCommit: on 1 [CommittedOffset, GroupOwner, GroupFenced, GroupSkip, Replay, Protocol],

            /// A coordinator serves while it loads: it does not know yet what it is asked for. (Redpanda 6c6f9524d8.)
            ServeWhileLoading: on 1 [CommittedOffset, GroupOwner, Replay],

            /// A coordinator keeps the state whose records a full or failed disk refused.
            KeepRefusedState: on 1 [Replay, CommittedOffset, GroupOwner, GroupFenced],

            /// The state of groups forgets what the log still has: no tombstone is written.
            ForgetTombstone: on 1 [Replay],

            /// Whoever was a member may go on committing offsets.
            AcceptCommitOfFormerMember: on 1 [CommittedOffset],

            /// Offsets expire while the group that needs them rebalances. (KAFKA-13636.)
            ExpireWhileRebalancing: on 1 [CommittedOffset],

            /// A heartbeat does not keep a member in its group.
            IgnoreHeartbeat: on 1 [GroupOwner, Progress],

            /// Members that are silent stay in their group for ever, and what is theirs is read by nobody.
            KeepSilentMember: on 1 [Progress],

            /// The members that the log tells of are not awaited when a coordinator begins to serve.
            ForgetMembersAtLoad: on 1 [Progress],

            /// A generation begins without those who have not joined yet, and who still read what was theirs.
            BeginWithoutOthers: on 1 [GroupOwner],

            /// To whom the leader gives nothing, what it had before is told again.
            KeepFormerShare: on 1 [GroupOwner],

            /// Generations are counted from the beginning when a coordinator loads a group.
            CountGenerationsAnew: on 1 [GroupOwner, CommittedOffset],

            /// That a static member has another id now is not written: the next coordinator fences it. (KAFKA-10284.)
            ForgetReplacement: on 1 [GroupFenced, Replay],

            /// What a member is yet to give up counts as free, and is another one's at once. (KAFKA-16147.)
            GiveBeforeRevoked: on 1 [GroupOwner],

            /// What a member had who has gone is given to nobody.
            LeaveShareOfGone: on 1 [Progress],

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

            /// A snapshot of the metadata says that it holds what was written to the log by then, and not what was committed. After a restart
            /// topics are missing whose creation was answered; or the node finds a snapshot beyond the end of its log, and does not start.
            NameSnapshotTooFar: on 1 [Replay, NodeInvariant],

            /// A snapshot of the metadata is made in the middle of a metadata transaction. (KIP-868.) It lacks what the transaction had
            /// brought: the node cannot replay the rest, and does not start any more.
            SnapshotInTransaction: on 1 [Replay, NodeInvariant],

            /// Snapshots of the metadata do not say which producer ids were given. After a restart a new producer gets the id of another, and
            /// what it writes is acknowledged as a duplicate, or refused.
            LeaveProducerIdsOut: on 1 [Replay],

            /// Of the snapshots of the metadata the oldest stay, and the newest go. The metadata log is never trimmed again.
            KeepOldestSnapshots: on 1 [NodeInvariant]
                missed "no rule of the judge bounds the size of the metadata log",

            /// When a snapshot of the metadata is there, the log is deleted up to what is committed by then, and not up to the end of the
            /// snapshot. Topics that came in between are gone after a restart, or the node does not start.
            DeleteBehindSnapshot: on 1 [NodeInvariant, Replay],

            /// Replay of the metadata log begins one record behind the end of the snapshot. If a batch of one record is there, it is not
            /// applied: a deleted topic is back, or a property has its former value.
            SkipRecordBehindSnapshot: on 1 [Replay],

            /// Replay of the metadata log passes over records that give a property its default. The broker goes on by the value that an
            /// operator has taken back.
            KeepResetProperty: on 1 [Replay],

            /// New properties of a topic reach its first partition alone. The others keep records longer, or delete them earlier, than the
            /// topic says.
            ConfigureFirstPartitionAlone: on 1 [Configured],

            /// Topics whose logs are made or configured together all get the properties of the first. Records of one are deleted by the
            /// retention of another.
            KeepPropertiesOfNeighbour: on 1 [Configured, Duplicate],

            /// Groups are not told of partitions that a topic gets later. (KIP-848.) No member is given them before a restart, and their
            /// records are read by nobody.
            HideNewPartitions: on 1 [Progress],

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

            /// When several clients wait for the deletion of records of a partition, one is answered. The others are told after their time
            /// that it has failed.
            WakeOneDeletion: on 1 []
                missed "the one simulated admin waits for each response before it asks again",

            /// Whoever waits for a single record that a full disk refused is not told. It is acknowledged when another record has taken the
            /// place.
            KeepWaiterOfLostAppend: on 1 [Late],

            /// A retry of a batch is acknowledged at once, although the batch is not durable yet. It is gone after a power cut.
            AcknowledgeDuplicateAtOnce: on 1 [Unsynced],

            /// Of the answers of a coordinator that one commit lets go, only the first leaves. Whoever waits for another, waits until
            /// somebody else changes something, or for ever.
            AnswerOneAtATime: on 1 [Progress],

            /// A coordinator forgets which topics were deleted while it was loading. The offsets of a group outlive the topic, and its
            /// members begin in the middle of a new one of the same name.
            ForgetDeletionWhileLoading: on 1 []
                missed "no simulated group reads a topic that is deleted",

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

            /// The retention of the offsets of a group without members runs from their commit, and not from when the last member left.
            /// (KIP-211.) Who comes back after a short while finds no offset.
            ExpireFromLastCommit: on 1 [CommittedOffset],

            /// A controller votes for every candidate whose log is long enough, also for a second one in the same epoch. (Redpanda 9ff1818afd.)
            /// Two controllers are active, and each writes its own history: if both hear of their votes before they hear of each other.
            VoteTwice: on 3 [LeaderEpoch, InconsistentOffset, Lost, Replay, Fencing],

            /// A controller votes for candidates that lack what it has. What was committed is gone with the next leader.
            VoteForShorterLog: on 3 [InconsistentOffset, Lost, Replay, NodeInvariant],

            /// A controller that stands for election takes the epoch that it is in. (KAFKA-10527.) Two lead in one epoch.
            StandInSameEpoch: on 3 [LeaderEpoch, InconsistentOffset, Lost, Replay, Progress, Fencing],

            /// A controller that copies the metadata log fetches on before it has synced, and so counts for what a power cut takes back.
            /// (KAFKA-10533.)
            FetchBeforeSync: on 3 [InconsistentOffset, Lost, Replay, NodeInvariant],

            /// The active controller counts what it has written itself, not what it has synced. A record is lost if a power cut takes it there,
            /// and the two others elect a leader without the one that has it.
            CountOwnUnsynced: on 3 [InconsistentOffset, Lost, Replay, NodeInvariant],

            /// Records of an earlier epoch are committed as soon as a majority has them. (Raft, figure 8; KAFKA-12619.) Another leader may still
            /// replace them, if it is elected before the first record of the new epoch is with a majority, too.
            CommitEarlierEpoch: on 3 [InconsistentOffset, Lost, Replay, NodeInvariant, LeaderEpoch],

            /// A controller decides as soon as it is elected, before it has replayed what others wrote. (KAFKA-17333.) It creates a topic that is
            /// there, or does not know one.
            DecideBeforeReplay: on 3 [Replay, NodeInvariant, Protocol],

            /// A controller refuses without asking whether it is still the active one. One that was cut off does not know of a topic that is there,
            /// or knows one that is not. Apache Kafka's does so, too.
            AnswerUnconfirmed: on 3 [Replay, Protocol]
                missed "the admin must ask both controllers in the second between the new one's election and the old one's resignation",

            /// A controller that leads no more keeps what it decided and nobody committed. When it leads again, it rests on it.
            KeepUncommittedDecisions: on 3 [Replay, NodeInvariant, Protocol],

            /// A controller that copies the metadata log takes for committed whatever it has copied. Another leader may replace it, if no other
            /// controller had copied it when the old one died.
            ReplayUncommitted: on 3 [InconsistentOffset, Replay, NodeInvariant],

            /// A controller whose log differs from the leader's does not cut it, and asks again. It never has another record.
            KeepDivergingTail: on 3 [Progress],

            /// A controller whose log ends before the leader's begins does not fetch the leader's snapshot. It never has another record.
            PassOverSnapshot: on 3 [Progress],

            /// A replica joins the ISR although its broker has begun another life since the leader heard of it. (KIP-903, KAFKA-14139.) It comes
            /// back empty from a wiped disk, counts as in sync, and is elected without the records.
            AdmitFormerLife: on 3 [Lost, InconsistentOffset, HighWatermarkRegressed, Fencing],

            /// A replica joins the ISR although its broker is fenced, or shuts down. (KIP-841, KAFKA-13916.) Writes wait for it until the leader
            /// takes it out again.
            AdmitFenced: on 3 [Progress, Fencing],

            /// A follower asks for more before what came is synced. Its leader counts it, and a power cut takes what was acknowledged.
            CopyBeforeSync: on 3 [Lost, Damaged, InconsistentOffset],

            /// A follower keeps what its leader does not have. (KIP-101, KAFKA-7164.) Its copy never goes on, or differs.
            KeepDivergingCopy: on 3 [Progress, Lost, InconsistentOffset],

            /// A leader counts a follower whose log has parted from its own. (KAFKA-13141.)
            CountDivergedCopy: on 3 [Lost, InconsistentOffset, Damaged],

            /// A leader asks for a follower in sync that lacks committed records. (KAFKA-7128.)
            JoinTooEarly: on 3 [Lost, InconsistentOffset, Damaged],

            /// A leader commits what its followers have not synced. (KIP-101.)
            CommitWithoutFollowers: on 3 [Lost, InconsistentOffset, Damaged],

            /// A follower cuts its copy back to its own high watermark when the leader changes. (KIP-101.) It may lead next, without what lies between.
            CutToHighWatermark: on 3 [Lost, InconsistentOffset, Damaged],

            /// A follower takes the end that a new leader tells for where the logs part, whatever epoch that is of. (KIP-279.)
            CutWithoutEpoch: on 3 [Lost, InconsistentOffset, Progress],

            /// A follower does not tell the leader's epoch that it knows: one that was deposed answers it. (KIP-320, KAFKA-9338.)
            FetchWithoutEpoch: on 3 [Lost, InconsistentOffset, Damaged, Fencing],

            /// A new leader writes down its epoch with the first record only. (KAFKA-7415.) Who asks where an epoch without records ended is misled.
            ForgetEmptyEpochs: on 3 [Lost, InconsistentOffset, Progress, LeaderEpoch],

            /// A leader does not wait for a replica that may be in sync by now. (KIP-497.) It may lead next, without what was acknowledged.
            CommitWithoutJoining: on 3 [Lost, InconsistentOffset, Damaged],

            /// A follower takes over the leader's high watermark before it has cut what the leader does not have. (KAFKA-14704.)
            BelieveBeforeCut: on 3 [Lost, InconsistentOffset, AboveHighWatermark, HighWatermarkRegressed],

            /// A follower does not tell the epoch of its last record: the leader cannot see that the logs have parted. (KAFKA-15510.)
            ForgetLastEpoch: on 3 [InconsistentOffset, Lost, Progress],

            /// A follower takes records of a later epoch than the one that it asked in. (KAFKA-18723.)
            TakeLaterEpoch: on 3 [InconsistentOffset, Lost, Progress],

            /// A broker keeps a replica that was moved to others, and goes on leading it.
            LeadWhatHasMoved: on 3 [Late, Lost, InconsistentOffset, Damaged, Unsynced, Replay],

            /// A leader takes any refusal of an in-sync set for a definite one, also that of a request whose first copy was taken.
            SettleAtAnyRefusal: on 3 [Lost, InconsistentOffset, Damaged],

            /// A former leader asks the new one from behind records that it has not synced: they pass for safe.
            FollowBeforeSync: on 3 [Lost, InconsistentOffset, Damaged]
                missed "a deposed leader's sync must outlast the election and its first fetch: one seed of some hundreds",

            /// The controller takes an ISR from a leader that has not seen the last change of the partition. (KIP-497.) Who has left the ISR
            /// meanwhile is back in it, and may be elected without what was acknowledged since.
            AlterOlderState: on 3 [Lost, InconsistentOffset, HighWatermarkRegressed, Fencing],

            /// A replica whose broker may have lost records in a crash stays eligible to lead. (KIP-966, KAFKA-15586.) It is elected without what
            /// was acknowledged.
            TrustUncleanStart: on 3 [Lost, InconsistentOffset, HighWatermarkRegressed, Fencing],

            /// A broker registers with the epoch of its former life though a log was damaged, or lost what was flushed loosely. (KIP-966.) It stays
            /// eligible, and is elected without what was acknowledged.
            ClaimFormerEpoch: on 3 [Lost, InconsistentOffset, HighWatermarkRegressed],

            /// A broker whose logs are whole says that it has lost nothing, without asking its list of incarnations: an earlier start may have
            /// lost something, and died before it registered. (KIP-966.)
            TrustWholeLogs: on 3 [Lost, InconsistentOffset, HighWatermarkRegressed]
                missed "a broker must lose loosely flushed records, die again before it registers, and still be eligible: one seed of some hundreds",

            /// Where nobody of the ISR can lead, any replica does, though unclean.leader.election.enable is false. What it lacks is lost.
            ElectOutsideIsr: on 3 [Lost, InconsistentOffset, HighWatermarkRegressed],

            /// Replicas stay eligible to lead when `min.insync.replicas` changes. (KIP-966.) With a lower one the leader goes on alone, and they are
            /// elected without what it has acknowledged.
            KeepElrAtNewMinimum: on 3 [Lost, InconsistentOffset, HighWatermarkRegressed],

            /// An active controller goes on though a majority has not asked it for long. (KAFKA-15489.) Who is cut off with it waits for answers
            /// that never come.
            LeadWithoutMajority: on 3 [Progress],

            /// A broker without the controller role keeps fetching the metadata from a leader that has died, and asks no other voter. The new
            /// controller fences it.
            ObserveDeadLeader: on 5 [Progress],

            /// A controller sends its vote before `quorum-state` is synced. (TigerBeetle 8df8ffe7a.) After a power cut it can vote again in that epoch.
            VoteBeforeSaved: on 3 [Unsynced],

            /// A leader serves and counts a follower that fetches in an older leader epoch. (The first attempt at KIP-320.)
            ServeOlderEpoch: on 3 [Fencing],

            /// A follower ignores a new leader epoch if the same broker leads in it. (KAFKA-7164.) The leader fences its fetches from then on.
            IgnoreEpochOfSameLeader: on 3 [Progress],
            /// A start ignores the checksum of `log-start-offset-checkpoint`. A wrong digit deletes records, or takes the partition offline.
            TrustCheckpointDigits: on 1 [Lost, Progress],
            /// Retention believes a time index that makes a fresh segment look old, and deletes the segment.
            TrustTimeIndex: on 1 [Lost],
            /// A deposed leader applies a lower `min.insync.replicas` to its former ISR, and commits records that the new leader lacks.
            CommitByNewMinimum: on 3 [Lost, InconsistentOffset]
                missed "a leader below the minimum must learn of its successor and of a lower minimum in one fetch: one seed of some thousands",
        }
    };
}
