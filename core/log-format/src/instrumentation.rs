//! The mutants of this package.

trialog_base::mutants! {
    package 14;
    TimeIndexLies,
    PointIndexBehindBatch,
    ReplayOverCleanedSegment,
}
