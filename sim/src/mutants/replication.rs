//! Known bugs of partition replication.

bank! {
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
    CommitWithoutJoining: on 3 [Lost, InconsistentOffset, Damaged, Isr, Progress],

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

    /// A leader serves and counts a follower that fetches in an older leader epoch. (The first attempt at KIP-320.)
    ServeOlderEpoch: on 3 [Fencing],

    /// A follower ignores a new leader epoch if the same broker leads in it. (KAFKA-7164.) The leader fences its fetches from then on.
    IgnoreEpochOfSameLeader: on 3 [Progress],

    /// A deposed leader applies a lower `min.insync.replicas` to its former ISR, and commits records that the new leader lacks.
    CommitByNewMinimum: on 3 [Lost, InconsistentOffset]
        missed "a leader below the minimum must learn of its successor and of a lower minimum in one fetch: one seed of some thousands",

    /// The high watermark does not wait for a caught-up follower outside the ISR. Under steady writes a distant follower never rejoins.
    OutrunJoiningFollower: on 3 [Progress],

    /// A leader confirms DeleteRecords before the live replicas outside the ISR have deleted. The records return if one of them is elected.
    DeleteOnIsrOnly: on 3 [Undeleted],

    /// An append does not wake the waiting fetches of followers. Each `acks=all` write takes up to `replica.fetch.wait.max.ms` longer.
    SkipFollowerWakeup: on 3 [Late],

    /// A follower keeps uncommitted batches below the leader's log start. As leader, it acknowledges their retries as duplicates.
    KeepDivergedBelowStart: on 3 [InconsistentOffset]
        missed "a leader must delete records past a replica's point of divergence while that replica is away: 2 seeds in 800; a scenario does it",

    /// A new leader remembers only a producer's last five batches, and rejects the retries of those that the old leader never acknowledged.
    ForgetBatchesOfOldLeader: on 3 [Order]
        missed "simulated producers do not write to a new leader while requests to the old one are pending; a scenario does",
}
