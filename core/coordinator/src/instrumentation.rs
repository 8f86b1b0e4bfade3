//! The mutants and marks of this package.

trialog_base::mutants! {
    package 9;
    DenyCoordinatorWhileWriting,
    AnswerBeforeCommit,
    ServeWhileLoading,
    SkipGroupsWhileReadOnly,
    KeepRefusedState,
    AnswerOneAtATime,
    SkipTombstonesAfterGap,
    NeverTimeOutGroupWrites,
    HoldGroupReads,
    ReadUncommittedGroups,
    ActBeforeCommit,
    DeduplicateOffsetBatches,
    LendStateReserveToAnyClient,
}

trialog_base::marks! {
    package 9;
    /// A response failed because its records were not committed within `offsets.commit.timeout.ms`.
    CoordinatorWriteTimedOut,
    /// A coordinator discarded its state after a failed append.
    CoordinatorReloaded,
    /// A load waited for the records of an earlier leader to be committed.
    LoadAwaitedCommit,
}
