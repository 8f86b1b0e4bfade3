//! APIs for idempotent and transactional producers.

pub mod add_offsets;
pub mod coordinator;
pub mod describe_producers;
pub mod init_producer_id;
mod merge;
pub mod split;
pub mod txn_offset_commit;
pub mod write_txn_markers;
