//! Known bugs of failover.

bank! {
    /// The active controller stays leader although a majority has stopped fetching from it. (KAFKA-15489.) Brokers that are isolated with it
    /// wait for responses that never come.
    LeadWithoutMajority: on 3 [Progress],

    /// A broker without the controller role keeps fetching metadata from a dead leader, and tries no other voter. The new controller fences it.
    ObserveDeadLeader: on 5 [Progress],

    /// A broker with a full disk keeps leading, and rejects every write.
    LeadOnFullDisk: on 3 [Progress],

    /// A full disk rejects the metadata of the uploads that would free it.
    RejectRemoteMetadataOnFullDisk: on 3 [Progress]
        missed "a run frees its disks before it expects progress; the scenario tiered_full_disk covers it",

    /// A follower with a full disk stays in the ISR, so writes wait for `replica.lag.time.max.ms`.
    FollowOnFullDisk: on replication [Progress],

    /// A follower whose disk fills after it has caught up, but before it is in the ISR, reports nothing. Writes wait for it for
    /// `replica.lag.time.max.ms`.
    JoinOnFullDisk: on replication [Progress],

    /// A reserve that the file system cannot allocate counts as held. A full disk seems to have space after each second.
    TrustUnallocatedReserve: on 3 [Progress]
        missed "the follower leaves again at its next write; the scenario cluster_full_disk covers it",

    /// A fetch waits for a read from a stalled directory. Its follower replicates no other partition of that leader meanwhile.
    AwaitReadFromStalledDirectory: on 3 [Progress]
        missed "a follower must need a closed segment during the stall; the scenario cluster_stalled_disk covers it",

    /// A leader in a stalled directory waits for a follower to join the ISR, although it cannot read the records that this one needs.
    LeadWithBlockedReads: on 3 [Progress]
        missed "a follower must need a closed segment during the stall; the scenario cluster_stalled_disk covers it",

    /// A broker whose disk has space again reports its replicas as online only after a restart.
    StayOfflineWithSpace: on 3 [Progress],

    /// The active controller stays active although it cannot write the metadata log, which piles up in its memory.
    ControlOnFullDisk: on 3 [Progress],

    /// A broker that cannot write the metadata log stays unfenced and serves stale metadata.
    HeartbeatOnFullDisk: on 3 [Progress],

    /// A broker gives up its controlled shutdown after 5 s, even while that makes progress.
    GiveUpShutdownEarly: on 3 [Progress],

    /// A broker stops serving before other replicas lead its partitions.
    StopWithoutHandover: on 3 [Progress],

    /// A quorum leader exits as soon as it has resigned. Voters that it was not connected to wait for their fetch timeout.
    StopBeforeSuccessor: on 3 [Progress],

    /// A follower keeps waiting for a fetch that it sent before its leader lost power, although that broker is back and leads again.
    AwaitFetchOfDeadLeader: on replication [Progress],

    /// A broker whose metadata directory has stalled keeps its session, so it keeps leading and acknowledges nothing.
    StayUnfencedOnStalledDisk: on 3 [Progress],

    /// The active controller stays active although its disk has stalled, so the metadata log piles up in its memory.
    ControlOnStalledDisk: on 3 [Progress],

    /// A broker whose metadata directory has stalled keeps serving clients from metadata that it cannot update.
    ServeOnStalledDisk: on 3 []
        missed "outdated metadata violates no invariant; a scenario shows it",

    /// A broker keeps leading the partitions of a stalled log directory, while its metadata directory works.
    LeadInStalledDirectory: on 3 [Progress],

    /// A broker keeps leading a partition of a stalled log directory, because a move to another directory has caught up.
    AwaitMoveFromStalledDirectory: on 3 [Progress]
        missed "the disk must stall while a leader's replica is moving: one seed of thousands; a scenario covers it",

    /// A broker does not notice a disk that accepts writes into the page cache and never completes a sync.
    IgnoreStalledSyncs: on 3 [Progress],

    /// A replica that is elected after a restart leads at once, although its damaged log may be short. The intact replicas truncate.
    LeadUnverified: on replication [Election, Lost],

    /// Such a replica compares its log with any follower, also with one that lagged.
    TrustAnyWitness: on replication [Election, Lost],

    /// Such a replica leads after the timeout, although it could commit nothing alone.
    LeadAloneAfterTimeout: on replication [Election, Lost],

    /// Such a replica leads after the timeout with a lagging follower, although only an absent replica was electable.
    LeadWithoutWitness: on replication [Election, Lost],

    /// A restarted broker applies its election together with the records before it, and takes a
    /// replica for a witness that those records have removed because it may have lost its log.
    TakeWitnessesFromOlderState: on replication [Election, Lost],

    /// With `min.insync.replicas=3`, a restarted replica leads after the timeout, although all
    /// other electable replicas are absent.
    LeadAloneAtMinimumOfThree: on replication [Election, Lost],

    /// With `min.insync.replicas=1`, a restarted replica leads at once, although other replicas
    /// were electable and could repair its log.
    LeadUnverifiedAtMinimumOfOne: on replication [Election],

    /// No other replica was electable, and an empty one counts as present. So such a replica leads without the intact ones.
    CountIncompleteReplica: on replication [Election, Lost]
        missed "few seeds have every broker register as unclean during a move; two scenarios do it",

    /// A replica that has lost its log confirms that of a restarted leader, because it was electable.
    TrustEmptiedWitness: on replication [Election, Lost],

    /// A read-only replica rejects OffsetForLeaderEpoch, so a consumer that resumes reads nothing.
    RejectEpochEndWhileReadOnly: on 3 []
        missed "no invariant requires reads while brokers are down; a scenario shows it",

    /// A read-only replica reports the end of its short log as that of the epoch, so a consumer resets its position.
    EndEpochAtShortLog: on 3 [LeaderEpoch]
        missed "a consumer must validate its position while a damaged broker is alone; a scenario does it",

    /// A read-only replica returns no error for a position above its stored high watermark.
    AcceptPositionBeyondKnownCommit: on 3 []
        missed "the consumer only waits; a scenario shows it",

    /// A cleanly restarted, read-only replica of the offsets topic serves no group.
    SkipGroupsWhileReadOnly: on 3 []
        missed "no invariant requires a coordinator while brokers are down; a scenario shows it",

    /// High watermarks are stored only once a minute, so a killed replica serves little without the others.
    SkipHighWatermarkCheckpoint: on replication [Progress],

    /// An unclean election does not end the wait of a read-only replica.
    IgnoreElectionWhileReadOnly: on replication [Progress],

    /// A read-only replica begins to lead in the same epoch. A consumer does not validate its position again, and may skip records.
    LeadInReadOnlyEpoch: on replication [LeaderEpoch],

    /// The restarted leader of a pair waits for the dead broker that self-healing replaces, so the move never ends.
    AwaitReplacedBroker: on replication [Progress]
        missed "needs two replicas and a restart of the leader during a replacement: see cluster_healing_pair.txt",

    /// A leader that has committed nothing since the end of its wait makes a late witness truncate.
    IgnoreLateWitness: on replication [Lost],

    /// The leader of a pair takes a write while it hands over to a late witness, and then makes that witness truncate.
    TruncateSuccessorAfterWrite: on replication [Lost]
        missed "few seeds write to the damaged leader of a pair during its handover; a scenario covers it",

    /// A leader admits no follower for as long as it hands over to a late witness, although the controller never elects that witness.
    HandOverWithoutDeadline: on 3 [Progress]
        missed "the log directory of a late witness must fail during the handover: see cluster_handover_deadline.txt",

    /// A leader that has given up a handover yields to no witness any more, although it is still alone in the ISR.
    TrustLogAfterHandover: on 3 [Lost]
        missed "the log directory of a late witness must fail during the handover: see cluster_handover_deadline.txt",

    /// The deadline of a handover passes while no controller is reachable, so the late witness gives up committed records.
    GiveUpHandoverWithoutController: on replication [Lost]
        missed "few seeds have a long outage of the controller during a handover: see cluster_handover_deadline.txt",

    /// The last known leader leads without a comparison.
    TrustLastKnownLeader: on replication [Election, Lost],

    /// The directory of a repair excuses a missing log, although the replica has joined the ISR since.
    ExcuseRepairedLog: on replication [Isr]
        missed "a power loss must undo the end of a repair before the log is removed; a scenario covers it",

    /// After a power loss, a replica with relaxed flushing stays electable.
    KeepRelaxedReplicasElectable: on replication [Lost, Isr]
        missed "few seeds lose acknowledged records of a replica that is in the ELR; a scenario covers it",

    /// After a power loss, a broker reports a relaxed replica as lost although it never had its log, and then does not create it.
    WithdrawReplicaWithoutLog: on 3 [Progress]
        missed "a relaxed topic must get a partition just as its last leader loses power; a scenario covers it",

    /// A restarted replica leads after the timeout although it knows a longer log, because it could not write the difference.
    LeadWhileBlocked: on replication [Election, Lost]
        missed "few seeds fill the disk that has lost a tail for the whole timeout; a scenario does it",

    /// Such a replica leads although another electable replica has a longer log.
    IgnoreLongerLog: on replication [Election, Lost],

    /// An electable replica that returns after the wait of a restarted leader truncates its tail without keeping a copy.
    DiscardTailOfLateWitness: on 3 []
        missed "no invariant covers a replica that returns after an unclean election; a scenario shows it",

    /// A restarted voter votes before it has compared its damaged metadata log with those of the others.
    VoteUnverified: on replication [Election],
}
