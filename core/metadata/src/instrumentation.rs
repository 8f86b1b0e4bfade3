//! The mutants of this package. The numbers order reports, and are unique across packages.

trialog_base::mutants! {
    DropMetadataRecordAtReplay = 131,
    KeepResetProperty = 134,
}
