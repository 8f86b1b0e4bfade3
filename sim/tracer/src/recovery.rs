//! Detects what one node finds, reads and repairs while it opens its logs.

use std::collections::{BTreeMap, BTreeSet};

use trialog_base::event::Event as NodeEvent;
use trialog_base::io::{DiskDone, DiskOp, Entry};
use trialog_log::format::names::{LOG, SWAP, parse_file_name};
use trialog_sim_trace::Recovery;
use trialog_wire::wire::batch;

use crate::files::Files;

/// The logs that are being opened, by partition.
#[derive(Clone, Debug, Default)]
pub struct Recoveries {
    logs: BTreeMap<String, Opening>,
}

#[derive(Clone, Debug, Default)]
struct Opening {
    /// The pages of a listing that is not complete yet.
    entries: Vec<Entry>,
    /// The segments in the last complete listing, and the first one there with `.swap` files.
    segments: BTreeSet<i64>,
    swapped: Option<i64>,
    /// The segments that were read since that listing, each with the offset after its last batch.
    scanned: BTreeMap<i64, i64>,
    truncated_bytes: u64,
}

impl Recoveries {
    /// Returns the partition and the step that this successful operation ends.
    pub fn completed(
        &mut self,
        op: &DiskOp,
        done: &DiskDone,
        files: &Files,
    ) -> Option<(String, Recovery)> {
        if let DiskOp::OpenDir { dir, .. } = op {
            self.logs.entry(files.log(*dir)?.to_owned()).or_default();
        } else if let DiskOp::Read { file, .. } = op
            && let DiskDone::Read(block) = done
        {
            let file = files.opened(*file)?;
            let opening = self.logs.get_mut(file.log)?;
            if file.suffix == LOG || file.is_staged(LOG, SWAP) {
                let end = opening.scanned.entry(file.base).or_insert(file.base);
                let last = batch::stored_batches(block).flatten().last();
                *end = last.map_or(*end, |last| last.header.next_offset().0);
            }
        } else if let DiskOp::List { dir, .. } = op
            && let DiskDone::Listed { entries, more } = done
        {
            let log = files.log(*dir)?;
            let opening = self.logs.get_mut(log)?;
            opening.entries.extend_from_slice(entries);
            if !more {
                return Some((log.to_owned(), opening.listed()?));
            }
        }
        None
    }

    /// Returns the partition and the step that the node reports. A log that was shut down cleanly and is intact has none.
    pub fn reported(&mut self, event: &NodeEvent) -> Option<(String, Recovery)> {
        match event {
            NodeEvent::TailTruncated { log, bytes, .. } => {
                self.logs.entry(log.clone()).or_default().truncated_bytes = *bytes;
                None
            }
            NodeEvent::LogOpened {
                log,
                start,
                end,
                recovered,
            } => {
                let opening = self.logs.remove(log).unwrap_or_default();
                let step = Recovery::Opened {
                    segments: Vec::from_iter(opening.segments),
                    scanned: opening.scanned.into_keys().collect(),
                    truncated_bytes: opening.truncated_bytes,
                    start: start.0,
                    end: end.0,
                };
                (*recovered || opening.truncated_bytes > 0).then(|| (log.clone(), step))
            }
            NodeEvent::PartitionOffline { log, .. } => {
                let opening = self.logs.remove(log)?;
                let step = Recovery::Failed {
                    segments: Vec::from_iter(opening.segments),
                    scanned: opening.scanned.into_keys().collect(),
                };
                Some((log.clone(), step))
            }
            _ => None,
        }
    }
}

impl Opening {
    /// A listing is complete. Recovery lists the directory again after each swap that it has completed.
    fn listed(&mut self) -> Option<Recovery> {
        let entries = std::mem::take(&mut self.entries);
        let bases = |matches: fn(&str) -> bool| -> BTreeSet<i64> {
            let files = entries
                .iter()
                .filter_map(|entry| parse_file_name(entry.name.as_str()));
            files
                .filter_map(|(base, suffix)| matches(suffix).then_some(base.0))
                .collect()
        };
        let before = std::mem::replace(&mut self.segments, bases(|suffix| suffix == LOG));
        let scanned = std::mem::take(&mut self.scanned);
        let swapped = bases(|suffix| suffix.ends_with(SWAP)).first().copied();
        let segment = std::mem::replace(&mut self.swapped, swapped)?;
        Some(Recovery::SwapCompleted {
            segment,
            end: scanned.get(&segment).copied().unwrap_or(segment),
            removed: before.difference(&self.segments).copied().collect(),
            segments: self.segments.iter().copied().collect(),
        })
    }
}
