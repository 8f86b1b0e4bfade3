//! The mutants and marks of this package. The numbers order reports, and are unique across packages.

trialog_base::mutants! {
    DenyCoordinatorWhileWriting = 686,
    AnswerBeforeCommit = 82,
    ServeWhileLoading = 83,
    SkipGroupsWhileReadOnly = 799,
    KeepRefusedState = 84,
    AnswerOneAtATime = 97,
    ForgetDeletionWhileLoading = 98,
    NeverTimeOutGroupWrites = 100,
    HoldGroupReads = 101,
    ReadUncommittedGroups = 102,
    ActBeforeCommit = 126,
    DeduplicateOffsetBatches = 130,
    LendStateReserveToAnyClient = 619,
}

trialog_base::marks! {
    /// A response failed because its records were not committed within `offsets.commit.timeout.ms`.
    CoordinatorWriteTimedOut = 372,
    /// A coordinator discarded its state after a failed append.
    CoordinatorReloaded = 373,
    /// A load waited for the records of an earlier leader to be committed.
    LoadAwaitedCommit = 374,
}
