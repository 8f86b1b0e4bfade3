//! Tiered storage on real nodes.

mod cache;
mod full_disk;
mod lifecycle;
mod s3;
