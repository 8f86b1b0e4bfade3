//! Detects what one node finds, reads and repairs while it opens its logs.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::Serialize;
use trialog_core::event::Event as NodeEvent;
use trialog_core::io::{DiskDone, DiskOp, Entry};
use trialog_core::log::format::names::{LOG, SWAP, parse_file_name};
use trialog_core::wire::batch;

use crate::files::Files;
use crate::phrases::list;

/// Longer lists of segments are abbreviated.
const SEGMENTS_MAX: usize = 8;

/// A step of a log's recovery. Segments are given by their base offsets.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "step", rename_all = "kebab-case")]
#[allow(missing_docs, reason = "Display describes each variant")]
pub enum Recovery {
    SwapCompleted {
        segment: i64,
        /// The offset after its last batch.
        end: i64,
        removed: Vec<i64>,
        /// The segments that remain.
        segments: Vec<i64>,
    },
    Opened {
        segments: Vec<i64>,
        scanned: Vec<i64>,
        truncated_bytes: u64,
        start: i64,
        end: i64,
    },
    Failed {
        segments: Vec<i64>,
        scanned: Vec<i64>,
    },
}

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

fn abbreviated(segments: &[i64]) -> String {
    match segments {
        [first, .., last] if segments.len() > SEGMENTS_MAX => {
            format!("[{first}, {} more, {last}]", segments.len() - 2)
        }
        _ => list(segments),
    }
}

fn scan(segments: &[i64], scanned: &[i64]) -> String {
    match (segments, scanned) {
        ([], _) => "finds no segment".to_owned(),
        (_, []) => format!("reads nothing from the segments {}", abbreviated(segments)),
        _ if scanned == segments => format!("scans the segments {}", abbreviated(segments)),
        _ => format!(
            "scans {} of the segments {}",
            abbreviated(scanned),
            abbreviated(segments)
        ),
    }
}

impl Recovery {
    /// The `message` of its `log` event. Scripts may match it, unlike the description.
    pub fn message(&self) -> String {
        match self {
            Self::Opened { start, end, .. } => {
                format!("recovers the log: start {start}, end {end}")
            }
            _ => self.to_string(),
        }
    }
}

impl fmt::Display for Recovery {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::SwapCompleted {
                segment,
                end,
                removed,
                segments,
            } => {
                let removed = match removed.is_empty() {
                    true => "no segment".to_owned(),
                    false => format!("the segments {}", abbreviated(removed)),
                };
                let next = segments.iter().find(|base| *base > segment);
                write!(
                    f,
                    "recovery completes the interrupted swap of segment {segment}, which ends at {end}, and removes {removed}"
                )?;
                match next {
                    Some(next) if next < end => write!(f, "; segment {next} OVERLAPS it"),
                    Some(next) => write!(f, "; the next segment is {next}"),
                    None => Ok(()),
                }
            }
            Self::Opened {
                segments,
                scanned,
                truncated_bytes,
                start,
                end,
            } => {
                write!(f, "recovery {}", scan(segments, scanned))?;
                if *truncated_bytes > 0 {
                    write!(f, ", and TRUNCATES {truncated_bytes} bytes")?;
                }
                write!(f, ": start {start}, end {end}")
            }
            Self::Failed { segments, scanned } => {
                write!(f, "recovery {}, and fails", scan(segments, scanned))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_completed_swap_shows_a_segment_that_overlaps_it() {
        let completed = |next| Recovery::SwapCompleted {
            segment: 0,
            end: 9,
            removed: Vec::new(),
            segments: vec![0, next],
        };
        assert!(completed(9).to_string().ends_with("the next segment is 9"));
        assert!(completed(5).to_string().ends_with("segment 5 OVERLAPS it"));
    }
}
