//! The mutants of this package.

trialog_base::mutants! {
    package 10;
    KeepEpochAcrossTransactions,
    SkipVerification,
    TrustStaleVerification,
    AbortWithoutEpochBump,
    CompleteTransactionTwice,
    KeepTransactionStartInMemory,
    ForgetMarkersAtLoad,
    SkipMarkerWithoutLeader,
    NeverTimeOutTransactions,
    ExceedTransactionalIdLimit,
    CompleteAfterFirstMarker,
    ForgetEarlierPartitions,
    AcceptOppositeEndTxn,
    HalveTransactionDeadlines,
    ExtendTransactionDeadlines,
    AddPartitionsOfZombie,
    VerifyAnyPartition,
    ConfirmPartitionsFromMemory,
    ConfirmEndFromMemory,
    KeepExhaustedProducerId,
    RejectEndRetryAfterNewId,
    TruncateNextProducerId,
    KeepMarkersOfFormerEpoch,
    ConfirmMarkersByTopic,
}
