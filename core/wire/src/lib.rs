//! Kafka's wire protocol ([`wire`]) and identifier types ([`ids`]). They are a separate package because the generated
//! message types are slow to compile and rarely change.
#![forbid(unsafe_code)]

pub mod ids;
pub mod wire;

pub use wire::*;
