//! Known bugs of the controller and the metadata image.

bank! {
    /// Replay of the metadata log skips a record.
    DropMetadataRecordAtReplay: on 1 [Replay],

    /// An answer of the controller does not wait until the records that it rests on are committed. A topic that was said to be there
    /// is not, or the other way round; a producer id is given out twice.
    AnswerUncommittedMetadata: on 1 [Replay],

    /// A start ends the metadata transaction that an earlier life left open, instead of aborting it. (KIP-868.) A topic has a part of
    /// its partitions, and whoever asks for the others waits for ever.
    EndOpenTransaction: on 1 [Replay, Progress],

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

    /// A controller that leads no more keeps what it decided and nobody committed. When it leads again, it rests on it.
    KeepUncommittedDecisions: on 3 [Replay, NodeInvariant, Protocol],

    /// A replica joins the ISR although its broker has begun another life since the leader heard of it. (KIP-903, KAFKA-14139.) It comes
    /// back empty from a wiped disk, counts as in sync, and is elected without the records.
    AdmitFormerLife: on 3 [Lost, InconsistentOffset, HighWatermarkRegressed, Fencing],

    /// A replica joins the ISR although its broker is fenced, or shuts down. (KIP-841, KAFKA-13916.) Writes wait for it until the leader
    /// takes it out again.
    AdmitFenced: on 3 [Progress, Fencing],

    /// The controller takes an ISR from a leader that has not seen the last change of the partition. (KIP-497.) Who has left the ISR
    /// meanwhile is back in it, and may be elected without what was acknowledged since.
    AlterOlderState: on 3 [Lost, InconsistentOffset, HighWatermarkRegressed, Fencing],

    /// Where nobody of the ISR can lead, any replica does, though unclean.leader.election.enable is false. What it lacks is lost.
    ElectOutsideIsr: on 3 [Lost, InconsistentOffset, HighWatermarkRegressed],

    /// Replicas stay eligible to lead when `min.insync.replicas` changes. (KIP-966.) With a lower one the leader goes on alone, and they are
    /// elected without what it has acknowledged.
    KeepElrAtNewMinimum: on 3 [Lost, InconsistentOffset, HighWatermarkRegressed],

    /// The controller accepts the heartbeats of an unfenced broker without renewing its session, and fences it again and again.
    IgnoreHeartbeats: on 3 [BrokerSession],

    /// The controller unfences a broker that has not replayed its own registration. (KIP-631.)
    UnfenceLaggingBroker: on 3 [BrokerSession, Protocol],

    /// The controller unfences a broker and leaves the partitions leaderless that only this broker can lead.
    SkipElectionAfterUnfence: on 3 [Election],

    /// The automatic leader rebalance elects nobody, so leaders pile up on the brokers that restarted first.
    SkipAutoRebalance: on 3 [Election],

    /// The controller accepts an AlterPartition from an earlier leader epoch. (KIP-497.)
    AlterInStaleLeaderEpoch: on 3 [Protocol],

    /// An ISR change ends a reassignment although a new replica is not in sync. (KIP-455.)
    CompleteReassignmentEarly: on 3 [Assignment],

    /// The controller registers brokers without their racks, so all replicas of a partition can land in one rack. (KIP-36.)
    ForgetBrokerRack: on 3 [Assignment],

    /// A leader has a follower removed from the ISR after a quarter of `replica.lag.time.max.ms`.
    ShrinkIsrEarly: on 3 [Isr],

    /// A leader never has a lagging follower removed from the ISR. Writes stall until that broker is fenced.
    KeepLaggingFollower: on 3 [Isr, Progress],

    /// A leader appends with acks=all although the ISR is below `min.insync.replicas`.
    AppendBelowMinIsr: on 3 [Isr],

    /// A heartbeat renews a session for a minute too long, so a dead broker keeps its partitions.
    ExtendBrokerSession: on 3 [BrokerSession, Progress],

    /// A leader does not retry an AlterPartition that got no response. The ISR of that partition stays as it is.
    DropFailedAlterPartition: on 3 [Isr, Progress],

    /// A broker stops serving a replica that was reassigned, but leaves its log on disk.
    KeepReassignedLog: on 3 [Assignment],

    /// An InitProducerId that must be rejected waits for a block of producer ids. Without a controller it gets a retriable error.
    AwaitIdsBeforeValidation: on 3 [Protocol],
}
