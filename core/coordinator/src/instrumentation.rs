//! The mutants of this package. The numbers order reports, and are unique across packages.

trialog_base::mutants! {
    AnswerBeforeCommit = 82,
    ServeWhileLoading = 83,
    KeepRefusedState = 84,
    AnswerOneAtATime = 97,
    ForgetDeletionWhileLoading = 98,
    NeverTimeOutGroupWrites = 100,
    HoldGroupReads = 101,
    ReadUncommittedGroups = 102,
    ActBeforeCommit = 126,
    DeduplicateOffsetBatches = 130,
}
