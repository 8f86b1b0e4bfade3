//! Known bugs of partition replication.

bank! {
    /// A follower fetches again before it has synced. The leader counts the unsynced records, and a power loss removes acknowledged ones.
    CopyBeforeSync: on replication [Lost, Damaged, InconsistentOffset],

    /// A follower's log counts batches that bypass the journal as synced once they are written.
    AckBeforeSyncOnFollower: on replication [Unsynced, Lost],

    /// Followers read batches that are neither written nor in a journal round. A full disk rolls them back, and others take their offsets.
    ReplicateUnjournaled: on replication [Lost, InconsistentOffset, Damaged],

    /// A leader counts a batch as durable while its journal still writes it, because its followers can read it then.
    CommitBeforeLeaderFlush: on replication [Lost, InconsistentOffset, Damaged, Unsynced],

    /// The controller does not replace a crashed leader, so it leads again in the same epoch. Its followers may have a batch that it has
    /// lost, and cannot detect that.
    KeepEpochOfCrashedLeader: on replication [Isr, InconsistentOffset, Lost, Progress],

    /// A leader rejects the fetch offset of a follower that has synced a batch before the leader has.
    RejectFollowerAhead: on replication [Protocol, Unexplained],

    /// A broker rejects a producer's first batch just before it leads, and accepts the second. The retry of the first is out of order.
    ForgetBatchBeforeLeading: on 3 [Protocol]
        missed "the election must fall between the first two pipelined batches of a producer; a scenario covers it",

    /// A follower keeps records that its leader does not have. (KIP-101, KAFKA-7164.) The replica stalls or diverges.
    KeepDivergingCopy: on replication [Progress, Lost, InconsistentOffset],

    /// A leader counts the fetch offset of a follower whose log has diverged. (KAFKA-13141.)
    CountDivergedCopy: on replication [Lost, InconsistentOffset, Damaged],

    /// A leader adds a follower to the ISR that lacks committed records. (KAFKA-7128.)
    JoinTooEarly: on replication [Lost, InconsistentOffset, Damaged, Isr],

    /// A leader commits records that its followers have not synced. (KIP-101.)
    CommitWithoutFollowers: on replication [Lost, InconsistentOffset, Damaged],

    /// A follower truncates to its own high watermark when the leader changes. (KIP-101.) If it leads next, it lacks the committed records
    /// above that offset.
    CutToHighWatermark: on replication [Lost, InconsistentOffset, Damaged],

    /// A follower takes the end offset in the leader's response for the point of divergence, and ignores its epoch. (KIP-279.)
    CutWithoutEpoch: on replication [Lost, InconsistentOffset, Progress],

    /// A follower omits the current leader epoch from its fetches, so a deposed leader serves them. (KIP-320, KAFKA-9338.)
    FetchWithoutEpoch: on replication [Lost, InconsistentOffset, Damaged, Fencing],

    /// A new leader records its epoch only with the first append. (KAFKA-7415.) It then reports a wrong end offset for an epoch without
    /// records.
    ForgetEmptyEpochs: on replication [Lost, InconsistentOffset, Progress, LeaderEpoch],

    /// The high watermark does not wait for a replica whose addition to the ISR is in flight. (KIP-497.) That replica may lead next, without
    /// acknowledged records.
    CommitWithoutJoining: on replication [Lost, InconsistentOffset, Damaged, Isr, Progress],

    /// A follower adopts the leader's high watermark before it has truncated its diverging records. (KAFKA-14704.)
    BelieveBeforeCut: on replication [Lost, InconsistentOffset, AboveHighWatermark, HighWatermarkRegressed],

    /// A lagging replica keeps the high watermark of its previous leader. After an unclean election, it takes other records at those offsets
    /// for committed.
    KeepFormerHighWatermark: on replication [Lost, InconsistentOffset, AboveHighWatermark, HighWatermarkRegressed],

    /// A promoted follower takes an earlier log end for the start of its epoch. Its latest offset
    /// goes back (KIP-207), and it admits followers that lack committed records.
    KeepFormerEpochStart: on replication [HighWatermarkRegressed],

    /// A follower omits the last fetched epoch, so the leader cannot detect divergence. (KAFKA-15510.)
    ForgetLastEpoch: on replication [InconsistentOffset, Lost, Progress],

    /// A follower appends batches of a later leader epoch than that of its fetch. (KAFKA-18723.)
    TakeLaterEpoch: on 3 [InconsistentOffset, Lost, Progress, Derived],

    /// A broker keeps leading a partition that was reassigned to other brokers.
    LeadWhatHasMoved: on replication [Late, Lost, InconsistentOffset, Damaged, Unsynced, Replay, Isr],

    /// A leader treats every AlterPartition error as final, even that of a retry whose first attempt succeeded.
    SettleAtAnyRefusal: on replication [Isr, Lost, InconsistentOffset, Damaged],


    /// A leader serves and counts a follower that fetches in an older leader epoch. (The first attempt at KIP-320.)
    ServeOlderEpoch: on replication [Fencing],

    /// A follower ignores a new leader epoch if the same broker leads in it. (KAFKA-7164.) The leader fences its fetches from then on.
    IgnoreEpochOfSameLeader: on replication [Progress],

    /// A deposed leader applies a lower `min.insync.replicas` to its former ISR, and commits records that the new leader lacks.
    CommitByNewMinimum: on replication [Lost, InconsistentOffset, HighWatermarkRegressed],

    /// The high watermark does not wait for a caught-up follower outside the ISR. Under steady writes a distant follower never rejoins.
    OutrunJoiningFollower: on 3 [Progress],

    /// A leader confirms DeleteRecords before the live replicas outside the ISR have deleted. The records return if one of them is elected.
    DeleteOnIsrOnly: on 3 [Undeleted],

    /// An append does not wake the waiting fetches of followers. Each `acks=all` write takes up to `replica.fetch.wait.max.ms` longer.
    SkipFollowerWakeup: on 3 [Late, Protocol],


    /// A leader does not notice that a late fetch has set a follower's log start back. That
    /// follower does not rejoin the ISR of an idle partition.
    DetectLateFetchByOffset: on replication [Progress],

    /// A follower keeps uncommitted batches below the leader's log start. As leader, it acknowledges their retries as duplicates.
    KeepDivergedBelowStart: on replication [InconsistentOffset],

    /// A restarted follower whose log ends at the leader's log start forgets its producers, although it has not diverged.
    ForgetProducersAtLeaderStart: on 3 [Order]
        missed "retention must empty a log while a follower is down and the epoch changes: one seed of thousands; a scenario does it",

    /// Such a follower moves its own log start only when a fetch response repeats the leader's. It never rejoins the ISR of an idle partition.
    AwaitRepeatedLeaderStart: on 3 [Progress]
        missed "a partition must be emptied while a follower is down, and then stay idle: 2 seeds in 100; a scenario does it",

    /// A new leader remembers only a producer's last five batches, and rejects the retries of those that the old leader never acknowledged.
    ForgetBatchesOfOldLeader: on 3 [Order]
        missed "simulated producers do not write to a new leader while requests to the old one are pending; a scenario does",

    /// A replica that is truncated below its log start remembers the old start. When it leads
    /// again, it admits no follower to the ISR.
    KeepStartOfTruncatedLog: on 3 [Progress]
        missed "it takes a deletion, an unclean election and a failback: one seed in a thousand; a scenario does it",

    /// A full disk rolls back the first batch of a leader epoch, and the log forgets that epoch.
    RollBackLeaderEpoch: on replication [LeaderEpoch]
        missed "the high watermark must then move before the next append: one seed in thousands; the scenario full_disk_epoch covers it",

    /// A follower keeps waiting for a ListOffsets of an earlier leader epoch, whose response it
    /// discards. It never fetches again.
    AwaitListOffsetsOfFormerEpoch: on replication [Progress],
}
