//! Tiered storage and backups on real nodes.

pub mod backup;
mod cache;
mod full_disk;
mod lifecycle;
mod s3;
