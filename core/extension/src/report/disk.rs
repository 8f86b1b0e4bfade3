//! The report with which `trialog status` finds the disks that limit their broker.
//!
//! The value has one line for each log directory: a percentage, its path and that of its journal,
//! separated by tabs. A full journal volume adds a line with `full-journal`, a tab and the path.

use std::time::Duration;

use super::{Report, Right, Spec, Subject};

/// A disk with capacity to spare, even a rotating one, completes a commit sooner.
pub const LONG_WAIT: Duration = Duration::from_millis(25);
const FULL_JOURNAL: &str = "full-journal\t";

/// The log directories of a broker.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DiskReport(pub Vec<Disk>);

/// One log directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Disk {
    /// Its path.
    pub path: String,
    /// The path of the journal. It equals `path`, unless the journal has its own volume.
    pub journal_path: String,
    /// The part of the last 5 to 10 s in which a wait of [`LONG_WAIT`] or more was under way.
    pub saturated_percent: u64,
    /// The journal has its own volume, which is full.
    pub is_journal_full: bool,
}

impl Report for DiskReport {
    const SPEC: Spec = Spec {
        key: "trialog.disk.report",
        subject: Subject::Broker,
        right: Right::DescribeConfigs,
        since: "0.6.0",
        purpose: "Saturated disks and full journal volumes, for `trialog status`",
    };

    fn encode(&self) -> String {
        let lines = self.0.iter().map(|disk| {
            let (path, journal) = (&disk.path, &disk.journal_path);
            format!("{}\t{path}\t{journal}\n", disk.saturated_percent)
        });
        let full = self.0.iter().filter(|disk| disk.is_journal_full);
        let full = full.map(|disk| format!("{FULL_JOURNAL}{}\n", disk.journal_path));
        lines.chain(full).collect()
    }

    fn decode(text: &str) -> Option<DiskReport> {
        let full = text
            .lines()
            .filter_map(|line| line.strip_prefix(FULL_JOURNAL));
        let full = Vec::from_iter(full);
        let decode = |line: &str| {
            let (percent, paths) = line.split_once('\t')?;
            let (path, journal_path) = paths.split_once('\t')?;
            Some(Disk {
                path: path.to_owned(),
                journal_path: journal_path.to_owned(),
                saturated_percent: percent.parse().ok()?,
                is_journal_full: full.contains(&journal_path),
            })
        };
        Some(DiskReport(text.lines().filter_map(decode).collect()))
    }
}
