//! APIs that write, read or describe the logs of this broker's partitions.

pub mod alter_replica_log_dirs;
pub mod delete_records;
pub mod describe_log_dirs;
pub mod fetch;
pub mod list_offsets;
pub mod offset_for_leader_epoch;
pub mod produce;
pub mod sync_wait;

/// The `isolation_level` that hides aborted and open transactions.
const READ_COMMITTED: i8 = 1;

fn is_isolation_level(level: i8) -> bool {
    matches!(level, 0 | READ_COMMITTED)
}
