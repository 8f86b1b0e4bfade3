//! A backup in a bucket or directory: writing it, and listing, verifying and expiring its points.

pub(crate) mod access;
mod catalog;
mod expire;
pub(crate) mod extents;
pub(crate) mod format;
mod goals;
mod histories;
mod packer;
mod run;
mod store;
mod survey;
mod threads;
mod verify;

pub use access::{Access, Acl, Quota};
pub use catalog::{Choice, Summary, list};
pub use expire::{Expiry, Removal, expire};
pub use extents::Damage;
pub use format::Ended;
pub use run::{RunOptions, run, run_once};
pub use store::Store;
pub use verify::{Verdict, verify};

#[cfg(test)]
mod tests;
