//! Sets a corrupt metadata log aside after its node has halted, so that the node fetches it again.
//!
//! A broker's copy is only a cache. A voter's log has counted towards commits, so the voter keeps its
//! votes, and afterwards votes only for a log that reaches the end of the corrupt one. If a majority
//! of the voters does that, they elect no leader, and `trialog recover` needs one of the old logs.

use std::path::{Path, PathBuf};

use bytes::Bytes;
use trialog_base::config::Config;
use trialog_format::FormatFile;
use trialog_log::Epochs;
use trialog_log::format::checkpoint::LEADER_EPOCHS;
use trialog_log::format::names::{LOG, METADATA_LOG, name};
use trialog_log::format::truncation::{self, Target, TruncationFile};
use trialog_log::verdict::JournalEvidence;
use trialog_quorum::{LogEnd, QuorumState, state_file};
use trialog_terminal::exit::Failure;
use trialog_wire::ids::Offset;

use super::{files, now_ms, partitions};
use crate::dump::evidence::LogEvidence;
use crate::dump::files::{Listing, read};
use crate::dump::log_dir::LogDir;
use crate::dump::segment::{Item, Segment};
use crate::dump::verify::{self, Kind};
use crate::format;
use crate::metadata_log;

/// Returns where the log is kept; `None` if it is intact, or no other node can have it. The caller
/// holds the lock of the log directory.
pub fn set_aside(config: &Config) -> Result<Option<PathBuf>, Failure> {
    let path = Path::new(&config.log_dirs()[config.metadata_log_dir()]);
    let (Ok(dir), Ok(log)) = (Listing::read(path), Listing::read(&path.join(METADATA_LOG))) else {
        return Ok(None);
    };
    let dir = LogDir::read(dir, config.journal_dir().map(Path::new));
    // Without the journal, as when its volume is not mounted, no verdict is certain.
    if !dir.journal.unreadable.is_empty() {
        return Ok(None);
    }
    let faults = verify::faults(&log, &dir, std::slice::from_ref(&dir));
    if !faults.contains_key(&Kind::Corruption) || !format::has_other_nodes(config) {
        return Ok(None);
    }
    let backup = files::backup_path(path, now_ms());
    if config.roles().controller {
        let Some(new_files) = files_of_voter(config, &dir, &log) else {
            return Ok(None);
        };
        partitions::prepare(&dir)?;
        files::install(path, &new_files, &backup)?;
    } else {
        files::set_aside(path, &backup)?;
    }
    Ok(Some(backup))
}

/// An empty log with the voter's votes; `None` if those are damaged too, or if the other voters may
/// be no majority.
fn files_of_voter(config: &Config, dir: &LogDir, log: &Listing) -> Option<Vec<FormatFile>> {
    let logged =
        metadata_log::read(&dir.listing.path).map_or(0, |(copy, _)| copy.voters.ids().len());
    let configured = config.voters().len().max(config.bootstrap_servers().len());
    if (if logged > 0 { logged } else { configured }) < 3 {
        return None;
    }
    let text = |name: &str| String::from_utf8(read(&log.path.join(name)).ok()?.into()).ok();
    let state = text(state_file::FILE_NAME)?;
    let journaled = dir.journaled(&log.path).unwrap_or_default();
    let evidence = LogEvidence::read(log, Some(dir), JournalEvidence::from(&journaled));
    let mut end = log_end(log, evidence.records.proven_end())?;
    end.epoch = end.epoch.min(QuorumState::parse(&state).ok()?.epoch);
    let copy = state_file::require_log_end(&text(state_file::COPY_NAME)?, end)?;
    // It voids what the checkpoints and the journal say about the old log.
    let truncation = TruncationFile {
        truncations: journaled
            .truncations
            .max(evidence.truncations.unwrap_or(0))
            .saturating_add(1),
        pending: Some(Target::All(Offset(0))),
        synced: Offset(0),
    };
    let file = |file: &str, content: Bytes| FormatFile {
        dir: None,
        name: name(file),
        content,
    };
    Some(vec![
        file(state_file::FILE_NAME, state.into()),
        file(state_file::COPY_NAME, copy.into()),
        file(truncation::FILE, truncation.encode()),
    ])
}

/// The last epoch and the end of the log, which had at least the records below `proven_end`.
fn log_end(log: &Listing, proven_end: Offset) -> Option<LogEnd> {
    let epochs = Epochs::decode(&read(&log.path.join(LEADER_EPOCHS)).ok()?)?;
    let snapshot = log.snapshots().pop().map(|id| LogEnd {
        epoch: id.epoch,
        offset: id.end,
    });
    let (mut epoch, mut end) = (epochs.at(proven_end.previous()), proven_end);
    for base in log.offsets(LOG) {
        let mut segment = Segment::open(&log.file(base, LOG)).ok()?;
        while let Some(item) = segment.next_item().ok()? {
            if let Item::Batch(_, batch) = item
                && batch.header.base_offset == end
            {
                epoch = epoch.max(batch.header.leader_epoch);
                end = batch.header.next_offset();
            }
        }
    }
    Some(LogEnd { epoch, offset: end }).max(snapshot)
}
