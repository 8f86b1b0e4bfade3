//! Tiered storage and backups on real nodes.

mod azure;
pub mod backup;
mod cache;
mod full_disk;
mod lifecycle;
mod s3;
