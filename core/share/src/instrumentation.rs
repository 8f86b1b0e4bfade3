//! The mutants of this package. The numbers order reports, and are unique across packages.

trialog_base::mutants! {
    KeepShareStartInMemory = 430,
    AcquireLockedRecords = 431,
    AcquireBeyondResponse = 432,
    ConfirmAcceptBeforeCommit = 433,
    ApplyPartOfAcknowledgements = 434,
    IgnoreLockRenewal = 435,
    ArchiveShareStateGaps = 436,
    ReadShareStateWithoutFencing = 437,
    PruneNeededShareSnapshot = 438,
    PreferLaterShareWrite = 439,
    ReleaseOnOldConnection = 440,
    RedeliverEntireBatch = 441,
    ShareAbortedRecords = 442,
    StallShareAtMarker = 443,
    RepeatShareInitialization = 444,
    ArchiveWithoutDeadLetter = 445,
    ForgetDeadLettersAtLoad = 446,
    ExceedRecordLocks = 447,
    AwaitFetchForDeadLetters = 578,
}
