//! Known bugs that remove records without a cause, where clients rarely notice.

bank! {
    /// A new replica counts retention from its copy, so each move keeps the records for longer.
    RestartRetentionOfCopies: on 3 [Retained] missed "a new replica must lead until its copies expire; the scenario retention_moved_replica covers it",

    /// A new replica counts the retention of a backfill from its timestamps, and deletes it as soon as it leads.
    BackdateCopiedBackfill: on 3 [Lost],

    /// A follower moves its log start one record beyond that of its leader.
    DeleteBeyondLeaderStart: on 3 [Lost],

    /// A node expires data by its own clock, although that is days ahead.
    ExpireByLocalClock: on 3 [Lost, Tiered, Compaction, GroupModel],

    /// A node only holds back jumps of its clock, so it trusts one that is days ahead from its start.
    IgnoreClocksOfPeers: on 3 [Lost, Tiered, Compaction, GroupModel],

    /// A node takes a leap of its monotonic clock for time that has passed, on its own clock and on
    /// those that it has read.
    TrustMonotonicClock: on 3 [Lost, Tiered, Compaction, GroupModel],

    /// A node whose clock is days behind writes its own time unless a majority contradicts it.
    WriteOwnTimeWithoutMajority: on 3 [Lost, GroupModel],

    /// A node whose clock is days behind corrects the time of a segment's file only when it closes
    /// the segment, so after a crash its records look old.
    DateFileOnlyAtSeal: on 3 [Lost] missed "the node must crash while its clock is days behind, and then lead with a corrected one; a scenario covers it",

    /// A segment stays until the time of a marker or of `LogAppendTime` that a wrong clock has written.
    AwaitFutureTimeOfBroker: on 3 [Retained] missed "such a time must be written before the other clocks are read; the scenario clock_ahead covers it",

    /// A tiered log keeps its local segments for only half of its local retention.
    HalveLocalRetention: on 1 [Tiered],

    /// The first pass that finds a transaction marker without records removes it. A consumer that
    /// has read those records never sees the end of their transaction.
    RemoveMarkerWithoutHorizon: on 1 [Compaction],

    /// A transaction marker is removed while a replica that lacks it is away. On that replica, the
    /// transaction stays open, or the producer's next marker decides it.
    RemoveUnreplicatedMarker: on 3 [Atomicity],

    /// A transaction marker is removed while an empty batch of its transaction stays. A new replica
    /// takes that transaction for open.
    RemoveMarkerOfEmptyBatch: on 1 [Atomicity],

    /// The delete horizon of a marker counts from its timestamp, not from the removal of its
    /// records. A consumer that has just read those misses the marker.
    CountHorizonFromMarker: on 1 [Compaction],

    /// `retention.bytes` counts records that are not synced, so a power loss leaves too few.
    ExpireByUnsyncedSize: on 1 [Lost, Tiered],

    /// The metadata log is deleted up to a snapshot whose name a power loss can still remove.
    TrustRenameOfSnapshot: on 1 [Boundary, Unsynced],

    /// A broker that starts compares its logs with metadata that has only the registration of an
    /// earlier incarnation. It sets aside the logs of newer topics.
    CompareLogsWithOutdatedMetadata: on 3 [Assignment, Election],

    /// A log that is configured without a leader, as after a restart, has the broker's
    /// `retention.ms` instead of its topic's until the election.
    ConfigureRetentionAtNextChange: on 1 [Configured],

    /// A broker whose file omits a retention uses the default, although the other files have a longer one.
    IgnoreFilesOfPeers: on 3 [Configured],

    /// A diverged follower also truncates the uncommitted records that it shares with its leader.
    TruncateSharedRecords: on 3 [LeaderEpoch, Lost],

    /// A broker that starts outside the ISR and ELR sets its intact log aside.
    SetAsideLaggingLog: on 3 [Assignment],
}
