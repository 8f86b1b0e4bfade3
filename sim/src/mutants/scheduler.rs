//! Known bugs of the disk scheduler.

bank! {
    /// A transfer waits until no urgent sync runs, so it starves beside syncs that overlap.
    YieldToEverySync: on scheduler [Progress],

    /// A transfer waits for those ahead of it without a timeout, so one stalled file stops all.
    AwaitStalledTransfer: on scheduler [Progress],

    /// A small transfer overtakes a large one, which then starts only at its timeout.
    OvertakeQueuedTransfer: on scheduler [Late],

    /// Writes start although the window is full, and commits queue behind them.
    IgnoreWriteWindow: on scheduler [Late],

    /// The window grows to its maximum whatever the device takes.
    IgnoreMeasuredRate: on scheduler [Late],
}
