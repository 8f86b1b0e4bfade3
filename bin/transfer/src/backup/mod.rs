//! A backup in a bucket or directory: writing it, and listing, verifying and expiring its points.

pub(crate) mod access;
mod run;
mod source;
mod store;

pub use access::client_acl;
pub use run::{RunOptions, run, run_once};
pub use store::Store;
pub use trialog_transfer_core::backup::{
    Access, Choice, Damage, Ended, Expiry, Quota, Removal, Summary, Verdict, expire, list, verify,
};
