//! APIs that describe the cluster from the committed metadata.

pub mod api_versions;
pub mod describe_acls;
pub mod describe_cluster;
pub mod describe_topic_partitions;
pub mod leader;
pub mod metadata;
pub mod metadata_chunks;
