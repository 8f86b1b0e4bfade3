//! The reference models of the group coordinator and the transaction coordinator.
#![forbid(unsafe_code)]

pub mod groups;
pub mod transactions;
