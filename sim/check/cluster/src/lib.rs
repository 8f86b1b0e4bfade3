//! The checkers of the quorum, the controller and replication.
#![forbid(unsafe_code)]

pub mod causes;
pub mod cluster;
pub mod commits;
mod committed_epochs;
pub mod epoch_starts;
pub mod expansions;
pub mod fencing;
mod log_ends;
pub mod protection;
pub mod quorum;
pub mod registrations;
pub mod replicas;
pub mod restarted_voters;
mod returned_replicas;
pub mod stray_deletions;
pub mod synced_logs;
mod unsynced_tails;
pub mod voter_changes;
pub mod witnesses;

use trialog_core::node::Node;
use trialog_sim_base::clock::MILLISECOND;

/// The least simulated time in which `trialog.leader.verification.timeout.ms` passes on a node,
/// whose clock may drift.
fn verification_timeout(node: &Node) -> u64 {
    let timeout_ms = node.config().trialog_leader_verification_timeout_ms();
    timeout_ms.unsigned_abs() * MILLISECOND / 100 * 99
}
