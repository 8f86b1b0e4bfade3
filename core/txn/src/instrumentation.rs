//! The mutants of this package. The numbers order reports, and are unique across packages.

trialog_base::mutants! {
    KeepEpochAcrossTransactions = 113,
    SkipVerification = 114,
    TrustStaleVerification = 115,
    AbortWithoutEpochBump = 116,
    CompleteTransactionTwice = 121,
    KeepTransactionStartInMemory = 124,
    ForgetMarkersAtLoad = 127,
    SkipMarkerWithoutLeader = 128,
    NeverTimeOutTransactions = 129,
    ExceedTransactionalIdLimit = 306,
    CompleteAfterFirstMarker = 331,
    ForgetEarlierPartitions = 332,
    AcceptOppositeEndTxn = 333,
    HalveTransactionDeadlines = 334,
    ExtendTransactionDeadlines = 335,
    AddPartitionsOfZombie = 336,
    VerifyAnyPartition = 337,
    ConfirmPartitionsFromMemory = 632,
    ConfirmEndFromMemory = 634,
}
