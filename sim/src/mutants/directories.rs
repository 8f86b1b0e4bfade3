//! Known bugs of repairs, and of moves between log directories.

bank! {
    /// A broker replaces a corrupt log with an empty one while it is still in the ISR, or the only replica that can lead.
    RepairLastCopy: on 3 [Lost, Damaged],

    /// A repaired replica is reported as online while it is empty. The leader remembers the old log's fetch offset, and adds it to the ISR.
    ReportRepairEarly: on 3 [Lost, Damaged]
        missed "needs a follower that finds corruption while its partition is idle: see cluster_repair.txt",

    /// A corrupt replica stays offline until an operator acts.
    NeverRepair: on 3 [Progress],

    /// A log changes directories before the metadata names the new one. After a crash the outdated original would be served.
    SwapBeforeAssignment: on 1 [Assignment],

    /// A moved log's files are not synced.
    MoveWithoutSync: on 1 [Boundary, Unsynced],

    /// A log moves before the destination's checkpoint files have its start offset and recovery point.
    MoveWithoutCheckpoints: on 1 [Unsynced],

    /// A moved log accepts writes before the new name of its directory is durable.
    TrustNameOfMovedLog: on 1 [Boundary, Unsynced],

    /// A move keeps the records that it copied before a truncation.
    MoveTruncatedRecords: on storage [Altered, Boundary, Unsynced, Damaged],

    /// The cleaner replaces segments that a move has already copied.
    CleanDuringMove: on 1 [Unsynced],

    /// A broker creates an empty log in the destination of an interrupted move, because the directory with the records has failed.
    ReplaceLogOfFuture: on 1 [Lost]
        missed "needs a crash between the assignment and the swap, and then a failure of the source at startup: see log_dirs_lost_source.txt",
}
