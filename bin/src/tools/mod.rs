//! The commands that are clients of a cluster: `topic`, `group`, `transaction`, `produce` and `consume`.

pub mod consume;
pub mod group;
pub mod options;
pub mod produce;
mod record_format;
pub mod topic;
pub mod transaction;
