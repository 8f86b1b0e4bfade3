//! Checks a metadata snapshot: checksums, consecutive offsets, a header and a footer. KIP-630.

use std::path::Path;

use trialog_quorum::Control;
use trialog_wire::ids::Offset;

use super::report::{Kind, Report};
use crate::dump::decode::quorum_controls;
use crate::dump::segment::{Item, Segment, each_record};

/// A snapshot gets its name after it is synced, so every fault is corruption.
pub fn verify(path: &Path, report: &mut Report<'_>) {
    let mut file = match Segment::open(path) {
        Ok(file) => file,
        Err(error) => return report.unreadable(path, 0, &error),
    };
    report.bytes = report.bytes.saturating_add(file.length);
    let (mut expected, mut has_footer) = (Offset(0), false);
    let (position, cause) = loop {
        let (position, batch) = match file.next_item() {
            Ok(Some(Item::Batch(position, batch))) => (position, batch),
            Ok(Some(Item::Damage(damage))) => break (damage.position, damage.cause),
            Ok(None) if has_footer => return,
            Ok(None) => break (file.length, "the snapshot has no footer".to_owned()),
            Err(error) => return report.unreadable(path, file.position, &error),
        };
        let (base, controls) = (batch.header.base_offset, quorum_controls(&batch));
        if base != expected {
            break (
                position,
                format!("the batch has offset {base}, but offset {expected} is next"),
            );
        }
        if position == 0 && !matches!(controls.first(), Some(Control::SnapshotHeader(_))) {
            break (position, "the snapshot has no header".to_owned());
        }
        if has_footer {
            break (position, "a batch follows the footer".to_owned());
        }
        if let Err(cause) = each_record(&batch, |_| {}) {
            break (position, cause);
        }
        has_footer = matches!(controls.last(), Some(Control::SnapshotFooter(_)));
        expected = batch.header.next_offset();
    };
    report.fault(Kind::Corruption, path, position, &cause);
}
