//! APIs for idempotent and transactional producers. There is no transaction coordinator in this release.

pub mod describe_producers;
pub mod init_producer_id;
pub mod list_transactions;
pub mod write_txn_markers;
