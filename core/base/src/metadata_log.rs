//! Constants of the metadata log that packages share without depending on each other.

/// The default number of records per batch that the controller writes.
pub const DEFAULT_BATCH_RECORDS: usize = 1_000;

/// `trialog recover` restarts the metadata log at the next multiple of this offset, which no log reaches by itself.
pub const RECOVERY_OFFSET_STEP: i64 = 1_000_000_000_000;
