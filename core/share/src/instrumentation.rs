//! The mutants of this package.

trialog_base::mutants! {
    package 11;
    KeepShareStartInMemory,
    AcquireLockedRecords,
    AcquireBeyondResponse,
    ConfirmAcceptBeforeCommit,
    ApplyPartOfAcknowledgements,
    IgnoreLockRenewal,
    ArchiveShareStateGaps,
    ReadShareStateWithoutFencing,
    PruneNeededShareSnapshot,
    PreferLaterShareWrite,
    ReleaseOnOldConnection,
    RedeliverEntireBatch,
    ShareAbortedRecords,
    StallShareAtMarker,
    RepeatShareInitialization,
    ArchiveWithoutDeadLetter,
    ForgetDeadLettersAtLoad,
    ExceedRecordLocks,
    ForgetDeliveryCountAtLoad,
    AcknowledgeWithoutLock,
    AwaitFetchForDeadLetters,
}
