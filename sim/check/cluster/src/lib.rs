//! The checkers of the quorum, the controller and replication.
#![forbid(unsafe_code)]

pub mod causes;
pub mod cluster;
pub mod commits;
mod committed_epochs;
pub mod expansions;
pub mod fencing;
pub mod protection;
pub mod quorum;
pub mod registrations;
pub mod replicas;
mod returned_replicas;
pub mod stray_deletions;
pub mod voter_changes;
