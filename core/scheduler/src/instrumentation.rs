//! The mutants of this package.

trialog_base::mutants! {
    package 3;
    YieldToEverySync,
    AwaitStalledTransfer,
    OvertakeQueuedTransfer,
    IgnoreWriteWindow,
    IgnoreMeasuredRate,
}
