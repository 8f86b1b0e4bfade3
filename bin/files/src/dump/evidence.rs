//! Supplies the small files of a stopped node's log to the [verdict](trialog_log::verdict).

use trialog_log::format::checkpoint::CheckpointKind;
use trialog_log::format::gaps;
use trialog_log::format::length_marker::Mismatch;
use trialog_log::format::names::{OFFSET_INDEX, parse_log_name, parse_topic_marker};
use trialog_log::format::truncation::{self, TruncationFile};
use trialog_log::verdict::{Evidence, GapEvidence, JournalEvidence, LastRun, Verdict};
use trialog_wire::ids::Offset;

use super::decode::Decoder;
use super::files::{self, Listing};
use super::log_dir::LogDir;

pub struct LogEvidence {
    pub records: Evidence,
    pub gaps: GapEvidence,
    /// The closed segments that contradict their length markers, oldest first.
    pub mismatches: Vec<(Mismatch, Verdict)>,
    /// The count in the truncation file, if that is intact.
    pub truncations: Option<u32>,
}

impl LogEvidence {
    /// `dir` is the log directory that serves the partition, if there is one.
    pub fn read(log: &Listing, dir: Option<&LogDir>, journal: JournalEvidence) -> LogEvidence {
        let content = |name: &str| files::read(&log.path.join(name)).ok();
        let partition =
            parse_log_name(files::name(&log.path)).or_else(|| files::partition_of(&log.path));
        let checkpoint = |kind| {
            let entry = dir
                .zip(partition.as_ref())
                .and_then(|(dir, key)| dir.checkpoint(kind, key));
            entry.unwrap_or_default()
        };
        let last_run = dir.map_or(LastRun::Unknown, |dir| {
            LastRun::of_directory(dir.is_clean, dir.has_trialog_files)
        });
        let truncation = content(truncation::FILE).and_then(TruncationFile::decode);
        let truncations = truncation.map(|file| file.truncations);
        let mut records = Evidence::new(checkpoint(CheckpointKind::RecoveryPoints), last_run);
        records.add_truncation_file(truncation.unwrap_or_default());
        records.add_last_snapshot(log.last_producer_snapshot().unwrap_or_default());
        records.add_journal(journal, truncations.unwrap_or(0));
        let mut mismatches = Vec::new();
        for mismatch in log.mismatches(records.target()) {
            let has_index = log.file(mismatch.marker.base, OFFSET_INDEX).exists();
            let verdict = Verdict::of_mismatch(&mismatch, has_index);
            if let (Verdict::Hole, Some(end)) = (verdict, mismatch.next_base) {
                records.add_removed_segment(end);
            }
            mismatches.push((mismatch, verdict));
        }
        let gaps = GapEvidence {
            recorded: content(gaps::FILE).map_or(Offset(0), GapEvidence::recorded_in),
            cleaned: checkpoint(CheckpointKind::CleanerOffsets),
            log_start: checkpoint(CheckpointKind::StartOffsets),
            is_compacted: matches!(
                Decoder::of_directory(&log.path),
                Decoder::Offsets | Decoder::Transactions | Decoder::Share
            ),
            has_topic_marker: log
                .names
                .iter()
                .any(|name| parse_topic_marker(name).is_some()),
        };
        LogEvidence {
            records,
            gaps,
            mismatches,
            truncations,
        }
    }
}
