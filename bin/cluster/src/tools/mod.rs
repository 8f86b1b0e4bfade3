//! The commands that are clients of a cluster: `topic`, `group`, `transaction`, `user`, `acl`, `quota`, `produce` and `consume`.

pub mod acl;
pub mod consume;
mod copy;
mod delete_records;
pub mod group;
mod password;
pub mod produce;
pub mod quota;
mod record_format;
pub mod topic;
pub mod transaction;
pub mod user;
