//! The report with which `trialog status` finds the disks that limit their broker.
//!
//! The value has one line for each log directory: a percentage, its path and that of its journal,
//! separated by tabs. A full journal volume adds a line with `full-journal`, a tab and the path.

use trialog_base::time::Instant;
use trialog_log::LogStore;
use trialog_wire::{DescribeConfigsRequest, DescribeConfigsResponse};

use super::report;

const KEY: &str = "trialog.disk.report";
const FULL_JOURNAL: &str = "full-journal\t";

/// One log directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DiskReport {
    /// Its path.
    pub path: String,
    /// The same, unless the journal has its own volume.
    pub journal_path: String,
    /// See [`trialog_log::DiskWaits::saturated_percent`].
    pub saturated_percent: u64,
    /// The journal has its own volume, which is full.
    pub is_journal_full: bool,
}

/// The request for the report of `broker`.
#[must_use]
pub fn request(broker: i32) -> DescribeConfigsRequest {
    report::request(broker, KEY)
}

/// Empty if the broker has no such report, or the client no right to read it.
#[must_use]
pub fn read(response: &DescribeConfigsResponse) -> Vec<DiskReport> {
    let full = report::lines(response).filter_map(|line| line.strip_prefix(FULL_JOURNAL));
    let full = Vec::from_iter(full);
    let decode = |line: &str| {
        let (percent, paths) = line.split_once('\t')?;
        let (path, journal_path) = paths.split_once('\t')?;
        Some(DiskReport {
            path: path.to_owned(),
            journal_path: journal_path.to_owned(),
            saturated_percent: percent.parse().ok()?,
            is_journal_full: full.contains(&journal_path),
        })
    };
    report::lines(response).filter_map(decode).collect()
}

/// `None` for any other request.
pub(crate) fn handle(
    request: &DescribeConfigsRequest,
    node_id: i32,
    store: &LogStore,
    now: Instant,
) -> Option<DescribeConfigsResponse> {
    report::handle(request, node_id, KEY, || {
        let lines = store.disk_waits().map(|([path, journal], waits)| {
            format!("{}\t{path}\t{journal}\n", waits.saturated_percent(now))
        });
        let full = store.full_journal_folders(now);
        lines
            .chain(full.map(|path| format!("{FULL_JOURNAL}{path}\n")))
            .collect()
    })
}
