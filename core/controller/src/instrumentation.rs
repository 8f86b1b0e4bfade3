//! The mutants of this package. The numbers order reports, and are unique across packages.

trialog_base::mutants! {
    EndOpenTransaction = 133,
    KeepUncommittedDecisions = 138,
    AdmitFormerLife = 139,
    AdmitFenced = 140,
    AlterOlderState = 141,
    ElectOutsideIsr = 142,
    KeepElrAtNewMinimum = 143,
    SkipElectionAfterUnfence = 146,
    SkipAutoRebalance = 147,
    AlterInStaleLeaderEpoch = 148,
    CompleteReassignmentEarly = 149,
    ForgetBrokerRack = 150,
    TrustUncleanStart = 236,
    KeepWipedReplicaOffline = 241,
    AdmitClone = 242,
    AdmitCloneAtSameAddress = 243,
    DropCordonReport = 260,
    PlaceInCordonedDirectory = 261,
    CancelToLaggingReplica = 375,
}
