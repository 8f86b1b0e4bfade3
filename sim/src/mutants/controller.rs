//! Known bugs of the controller and the metadata image.

bank! {
    /// Replay of the metadata log skips a record.
    DropMetadataRecordAtReplay: on 1 [Replay],

    /// A broker that is fenced or restarts leaves only the first chunk of the partitions.
    StepDownFromFirstChunk: on replication [Isr, Election, BrokerSession],

    /// The controller responds before the records that the response depends on are committed. A topic that was reported as created is missing,
    /// a deleted one returns, or a producer id is allocated twice.
    AnswerUncommittedMetadata: on 1 [Unsynced],

    /// Startup commits the metadata transaction that the previous incarnation left open, instead of aborting it. (KIP-868.) A topic has only
    /// some of its partitions, and requests for the others never succeed.
    EndOpenTransaction: on 1 [Replay, Progress],

    /// Replay of the metadata log skips records that reset a property to its default. The broker keeps the value that an operator has deleted.
    KeepResetProperty: on 1 [Replay],

    /// A topic's new properties reach only its first partition. The others retain records for too long or delete them too early.
    ConfigureFirstPartitionAlone: on 1 [Configured],

    /// `flush.ms` relaxes the flushing of a topic although `flush.messages` is 1. A power loss removes acknowledged records.
    RelaxFlushOfEachMessage: on 1 [Unsynced, Lost, Configured],

    /// Topics whose logs are created or configured together all get the properties of the first. One topic's retention deletes another's
    /// records.
    KeepPropertiesOfNeighbour: on 1 [Configured, Duplicate, Unexplained],

    /// The group coordinator is not notified of partitions that are added to a topic. (KIP-848.) They are not assigned or consumed until a
    /// restart.
    HideNewPartitions: on 1 [Progress, GroupModel],

    /// A controller keeps its uncommitted state when it loses the leadership, and decides from that state when it leads again.
    KeepUncommittedDecisions: on 3 [Replay, NodeInvariant, Protocol],

    /// A replica joins the ISR although its broker has restarted since its last fetch. (KIP-903, KAFKA-14139.) It returns empty from a wiped
    /// disk, counts as in sync, and is elected without the records.
    AdmitFormerLife: on replication [Lost, InconsistentOffset, HighWatermarkRegressed, Fencing],

    /// A replica joins the ISR although its broker is fenced or shutting down. (KIP-841, KAFKA-13916.) Writes wait for it until the leader
    /// removes it again.
    AdmitFenced: on replication [Progress, Fencing, Isr],

    /// The controller accepts an AlterPartition with a stale partition epoch. (KIP-497.) A replica that has left the ISR meanwhile is added
    /// back, and may be elected without the records acknowledged since.
    AlterOlderState: on replication [Lost, InconsistentOffset, HighWatermarkRegressed, Fencing, Isr],

    /// If no ISR member can lead, the controller elects another replica although `unclean.leader.election.enable` is false. The records that it
    /// lacks are lost.
    ElectOutsideIsr: on replication [Lost, InconsistentOffset, HighWatermarkRegressed, Election],

    /// Replicas stay in the ELR when `min.insync.replicas` changes. (KIP-966.) With a lower minimum the leader commits alone, and they are
    /// elected without those records.
    KeepElrAtNewMinimum: on replication [Lost, InconsistentOffset, HighWatermarkRegressed],

    /// A new cluster stores Kafka's default `min.insync.replicas`, so one disk can have the only replica of acknowledged records.
    DefaultToMinimumOfOne: on 3 [Isr],

    /// The controller accepts the heartbeats of an unfenced broker without renewing its session, and fences it again and again.
    IgnoreHeartbeats: on replication [BrokerSession],

    /// The controller unfences a broker that has not replayed its own registration. (KIP-631.)
    UnfenceLaggingBroker: on 3 [BrokerSession, Protocol],

    /// The controller unfences a broker and leaves the partitions leaderless that only this broker can lead.
    SkipElectionAfterUnfence: on replication [Election],

    /// The automatic leader rebalance holds no elections, so leaders pile up on the brokers that restarted first.
    SkipAutoRebalance: on replication [Election],

    /// The controller accepts an AlterPartition from an earlier leader epoch. (KIP-497.)
    AlterInStaleLeaderEpoch: on 3 [Protocol],

    /// An ISR change ends a reassignment although a new replica is not in sync. (KIP-455.)
    CompleteReassignmentEarly: on replication [Assignment],

    /// The controller cancels a reassignment although only added replicas are in sync, and puts an original one in the ISR. (KIP-455.)
    CancelToLaggingReplica: on replication [Isr, Election, Protocol],

    /// The controller registers brokers without their racks, so all replicas of a partition can land in one rack. (KIP-36.)
    ForgetBrokerRack: on replication [Assignment],

    /// A leader has a follower removed from the ISR after a quarter of `replica.lag.time.max.ms`.
    ShrinkIsrEarly: on replication [Isr],

    /// A leader never has a lagging follower removed from the ISR. Writes stall until that broker is fenced.
    KeepLaggingFollower: on replication [Isr, Progress],

    /// A leader appends with acks=all although the ISR is below `min.insync.replicas`.
    AppendBelowMinIsr: on replication [Isr],

    /// A heartbeat renews a session for a minute too long, so a dead broker keeps its partitions.
    ExtendBrokerSession: on 3 [BrokerSession, Progress, Election],

    /// A leader does not retry an AlterPartition that got no response. The ISR of that partition stays as it is.
    DropFailedAlterPartition: on replication [Isr, Progress],

    /// A broker stops serving a replica that was reassigned, but leaves its log on disk.
    KeepReassignedLog: on 3 [Assignment],

    /// An InitProducerId that must be rejected waits for a block of producer ids. Without a controller it gets a retriable error.
    AwaitIdsBeforeValidation: on 3 [Protocol],
}
