//! A backup in a store: writing it, and listing, verifying, repairing and expiring its points.
//!
//! `format` describes the objects, and `writer` how a point comes about.

mod access;
pub(crate) mod catalog;
mod cuts;
mod expire;
pub(crate) mod extents;
pub(crate) mod format;
mod histories;
mod hold;
mod merge;
mod packer;
mod packs;
pub(crate) mod point;
mod purges;
mod readings;
mod scrub;
mod survey;
mod timeline;
mod transactions;
mod verify;
mod writer;

pub use access::{Access, Acl, Quota};
pub use catalog::{Choice, Lag, Summary, list};
pub use expire::{Expiry, Removal, expire};
pub use extents::Damage;
pub use histories::Role;
pub use hold::Hold;
pub use packer::Sizes;
pub use point::{Ended, Split};
pub use scrub::{Findings, Repairer, Scrub};
pub use survey::{Bound, Source, Survey, SurveyRequest};
pub use timeline::TRUSTED_PAUSE_MS;
pub use verify::{Verdict, verify};
pub use writer::{Settings, Writer};

#[cfg(test)]
mod tests;
