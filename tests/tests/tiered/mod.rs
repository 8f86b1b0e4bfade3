//! Tiered storage and backups on real nodes.

#[cfg(feature = "librdkafka")]
mod backup;
mod cache;
mod full_disk;
mod lifecycle;
mod s3;
