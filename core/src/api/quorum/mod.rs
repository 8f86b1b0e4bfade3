//! The APIs of the metadata quorum (KIP-595). The rules are in [`crate::quorum`].

mod cluster_id;
pub mod describe;
pub mod elections;
pub mod fetch;

const TOPIC: &str = "__cluster_metadata";
