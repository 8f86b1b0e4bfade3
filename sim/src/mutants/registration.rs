//! Known bugs of broker registration.

bank! {
    /// A replica stays eligible to lead although its broker may have lost records in a crash. (KIP-966, KAFKA-15586.) It is elected without
    /// acknowledged records.
    TrustUncleanStart: on 3 [Lost, InconsistentOffset, HighWatermarkRegressed, Fencing],

    /// A broker registers with its previous broker epoch although a log is corrupt or has lost unflushed records. (KIP-966.) It stays eligible,
    /// and is elected without acknowledged records.
    ClaimFormerEpoch: on replication [Isr, Lost, InconsistentOffset, HighWatermarkRegressed],

    /// The controller takes an intact broker for damaged, because it has restarted before its
    /// previous registration was committed. It leaves the ELR.
    RequireLatestBrokerEpoch: on 3 [Isr]
        missed "a broker must restart twice within one commit; the scenario cluster_restart_before_registration covers it",


    /// A broker that was restored from a file copy registers with its previous epoch. It stays eligible, and leads without the newer records.
    TrustCopiedDirectory: on 3 [HighWatermarkRegressed, Lost]
        missed "the restored broker must be elected, and no other eligible replica repair it; the scenario cluster_restored_disk covers it",

    /// A follower truncates below its high watermark for a cleanly elected leader whose disk was rolled back.
    TruncateCommitted: on 3 [HighWatermarkRegressed]
        missed "the rolled-back broker must lead without the records of any witness; the scenario cluster_rolled_back_disk covers it",

    /// The only replica of a partition stays assigned to a log directory that was wiped, so the partition never has a leader again.
    KeepWipedReplicaOffline: on 3 [Progress],

    /// The controller takes any broker with known directory ids for a restart, so a clone replaces the running original.
    AdmitClone: on 3 [Assignment, Fencing],

    /// The controller takes a broker with known directory ids and addresses for a restart, even without its previous epoch. A clone of an
    /// Apache Kafka broker registers like that, and replaces the running original.
    AdmitCloneAtSameAddress: on 3 [Assignment, Fencing],

    /// Of two logs of one partition the broker serves the one in the first log directory, whichever the metadata names. (KIP-858.)
    ServeFirstDuplicate: on 1 [Lost, Damaged, InconsistentOffset, HighWatermarkRegressed],

    /// An unreadable log of a deleted topic keeps its directory name, so the log of a later topic with that name cannot be created.
    KeepUnreadableLog: on 1 [Replay, Progress],

    /// After a crash, the recovery point of a deleted topic counts as a lost log of a new topic
    /// with that name. The intact brokers leave every ELR, so a damaged one leads without a
    /// witness.
    MissDeletedLogByName: on 3 [Isr, Lost]
        missed "a crash must closely follow the deletion and new creation of a topic; the scenario cluster_namesake_after_crash covers it",

    /// A broker counts a log that it has deleted as lost, if the replica is assigned to it again.
    MissDeletedLogInJournal: on 3 [Isr]
        missed "a crash must closely follow the deletion, and two reassignments the crash; the scenario cluster_returned_after_crash covers it",
}
