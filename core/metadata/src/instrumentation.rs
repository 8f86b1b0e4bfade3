//! The mutants of this package.

trialog_base::mutants! {
    package 1;
    DropMetadataRecordAtReplay,
    KeepResetProperty,
}
