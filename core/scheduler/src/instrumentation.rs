//! The mutants of this package. The numbers order reports, and are unique across packages.

trialog_base::mutants! {
    YieldToEverySync = 763,
    AwaitStalledTransfer = 764,
    OvertakeQueuedTransfer = 765,
    IgnoreWriteWindow = 766,
    IgnoreMeasuredRate = 767,
}
