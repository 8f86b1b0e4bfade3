//! The commands that are clients of a cluster: `topic`, `group`, `transaction`, `user`, `acl`, `produce` and `consume`.

pub mod acl;
pub mod consume;
pub mod group;
pub mod options;
mod password;
pub mod produce;
mod record_format;
pub mod topic;
pub mod transaction;
pub mod user;
