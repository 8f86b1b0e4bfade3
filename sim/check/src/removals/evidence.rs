//! Requires the synced files from which a restart learns why records are gone.
//!
//! The start of a tiered log does not follow from its segments, and the metadata log needs a
//! snapshot in place of its first records. Without those files, either log has a hole.

use trialog_log::{Extent, LogView};
use trialog_quorum::SnapshotId;
use trialog_sim_base::medium;
use trialog_sim_base::{Invariant, Subject};
use trialog_sim_machine::node_id;
use trialog_sim_model::Model;
use trialog_sim_model::image::METADATA_LOG;
use trialog_sim_model::observation::Step;

use super::{Replica, Unexplained, describe_offsets};

/// A tiered replica is about to rename its segment `base`. Unless that has a copy, two files must
/// start above it, because a fault may corrupt one. A full disk excuses the second.
pub(super) fn check_segment(
    replica: &Replica<'_>,
    base: i64,
    was_disk_full: bool,
    model: &Model,
) -> Result<(), Unexplained> {
    let (disk, root, name) = (replica.disk(), replica.view.dir, replica.name());
    let end = replica.segments().into_keys().find(|next| *next > base);
    let Some(end) = end.filter(|end| *end > model.tiers.copied_end(&name) && !disk.was_faulty())
    else {
        return Ok(());
    };
    let checkpoint = medium::checkpoint(disk, (root, &name), "log-start-offset-checkpoint");
    let epochs = disk.durable_content(root, &name, "leader-epoch-checkpoint");
    let starts = [
        ("checkpoint of the log start", checkpoint.or(Some(0))),
        (
            "file of leader epochs",
            epochs.and_then(first_offset).filter(|_| !was_disk_full),
        ),
    ];
    for (file, start) in starts {
        if let Some(start) = start.filter(|start| *start < end) {
            return Err(Unexplained {
                invariant: Invariant::Tiered,
                offset: end - 1,
                what: format!(
                    "deletes its segment with {}, which has no copy, but its synced {file} starts at {start} instead of {end} or later",
                    describe_offsets(&(base..end))
                ),
            });
        }
    }
    Ok(())
}

/// The first retained offset in a file of leader epochs. A plus sign marks a deleted one.
fn first_offset(file: &[u8]) -> Option<i64> {
    let (_, offset) = str::from_utf8(file).ok()?.lines().nth(2)?.split_once(' ')?;
    Some(offset.parse::<i64>().ok()? + i64::from(offset.starts_with('+')))
}

/// Checks a metadata log that has begun to serve, or whose start has moved.
pub(super) fn check_metadata_start(
    step: &Step<'_>,
    view: &LogView<'_>,
    before: Option<Extent>,
    after: Extent,
    model: &mut Model,
) {
    let (disk, start) = (&step.machines[step.machine].disk, after.log_start);
    let is_checked = before.is_some_and(|before| before.is_serving && before.log_start >= start);
    if is_checked || !after.is_serving || start.0 == 0 || disk.was_faulty() {
        return;
    }
    let files = disk.durable_files(view.dir, METADATA_LOG);
    let ends = files.into_iter().filter_map(|(name, synced)| {
        let id = SnapshotId::from_file_name(name)?;
        let written = disk.content(view.dir, &[METADATA_LOG], name)?;
        (synced == written).then_some(id.end.0)
    });
    let end = ends.max().unwrap_or(0);
    if end < start.0 {
        let message = format!(
            "node {} starts its metadata log at {start}, but its synced snapshots cover {}",
            node_id(step.machine),
            describe_offsets(&(0..end))
        );
        model.violate_of(Subject::Quorum, Invariant::Unsynced, message);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_epochs_start_after_a_record_that_is_marked_as_deleted() {
        assert_eq!(first_offset(b"0\n2\n4 +29\n5 40\n"), Some(30));
        assert_eq!(first_offset(b"0\n1\n4 29\n"), Some(29));
        assert_eq!(first_offset(b"0\n0\n"), None);
    }
}
