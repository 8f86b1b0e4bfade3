//! Truncation: a log loses the records at its end, or all of them to begin anew at another offset. Kafka's `UnifiedLog.truncateTo`
//! and `truncateFullyAndStartAt`.
//!
//! The log is read again from disk as after a crash, up to the cut, so that its indexes, epochs and producers are as if the removed
//! records had never been there. Before any of its files changes, the file `trialog-truncation` in its directory names the cut: from
//! then on every start finishes it. The file stays, and counts the log's truncations: what the durable frontier says of a log from
//! before the last of them is void, and the file itself says how much of what is left had been synced. [`Notice::Truncated`] comes when
//! all of this is durable and no checkpoint names an offset beyond the new end.

use bytes::{Buf, Bytes};

use crate::event::Level;
use crate::ids::{LogId, Offset};
use crate::io::{Cx, DiskOp};
use crate::mutant::Mutant;
use crate::wire::batch::crc32c;

use super::notice::{Notice, ReadId, Records};
use super::opening::{Opening, Phase};
use super::partition_log::{Log, State};
use super::plan::{CheckpointKind, Step, Then, may};
use super::producers::Producers;
use super::read::Want;
use super::segment::{file_name, name};
use super::store::{Continue, LogStore};
use super::transactions::AbortedTransactions;

/// The file in a log's directory that names a cut and counts truncations.
pub(super) const TRUNCATION: &str = "trialog-truncation";
const VERSION: u16 = 1;
const FILE_LEN: usize = 2 + 4 + 1 + 8 + 8 + 4;

/// What a truncation removes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cut {
    /// Batches that end above this offset.
    To(Offset),
    /// Every batch, and the log begins at this offset.
    All(Offset),
}

impl Cut {
    /// The log has no record at or above this offset afterwards.
    pub(super) fn offset(self) -> Offset {
        match self {
            Cut::To(to) | Cut::All(to) => to,
        }
    }
}

/// A truncation whose log is being read again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Truncation {
    pub(super) cut: Cut,
    /// The log was online when it began. Otherwise a start finishes a truncation that a crash interrupted.
    pub(super) live: bool,
    /// The file names the cut: if the node dies now, its next start finishes it.
    pub(super) noted: bool,
    /// The scan has come to the first batch that is removed.
    pub(super) reached: bool,
    /// Checkpoint files that may name an offset beyond the new end.
    pub(super) stale: Vec<CheckpointKind>,
}

impl Truncation {
    pub(super) fn new(cut: Cut, live: bool) -> Truncation {
        Truncation {
            cut,
            live,
            noted: !live,
            reached: false,
            stale: Vec::new(),
        }
    }

    /// Is a batch that ends at `offset`, or a segment that begins there, removed?
    pub(super) fn takes(&self, offset: Offset) -> bool {
        matches!(self.cut, Cut::To(to) if offset > to)
    }
}

/// What the file says.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Noted {
    /// How often the log was truncated.
    pub(super) truncations: u32,
    /// The cut that is not finished.
    pub(super) cut: Option<Cut>,
    /// Every record below had been synced, and is left.
    pub(super) promised: Offset,
}

impl Noted {
    /// The file: version, truncations, kind and offset of the cut, what was promised, CRC.
    pub(super) fn encode(self) -> Bytes {
        let (kind, offset) = match self.cut {
            None => (0, Offset(0)),
            Some(Cut::To(to)) => (1, to),
            Some(Cut::All(to)) => (2, to),
        };
        let mut file = Vec::with_capacity(FILE_LEN);
        file.extend_from_slice(&VERSION.to_be_bytes());
        file.extend_from_slice(&self.truncations.to_be_bytes());
        file.push(kind);
        file.extend_from_slice(&offset.0.to_be_bytes());
        file.extend_from_slice(&self.promised.0.to_be_bytes());
        file.extend_from_slice(&crc32c(&file).to_be_bytes());
        Bytes::from(file)
    }
}

/// Reads the file; `None` if it is damaged or of another version.
pub(super) fn decode(mut file: Bytes) -> Option<Noted> {
    if file.len() != FILE_LEN {
        return None;
    }
    let crc = crc32c(&file[..FILE_LEN - 4]);
    let (version, truncations) = (file.get_u16(), file.get_u32());
    let (kind, offset) = (file.get_u8(), Offset(file.get_i64()));
    let promised = Offset(file.get_i64());
    if version != VERSION || file.get_u32() != crc || offset < Offset(0) {
        return None;
    }
    let cut = match kind {
        0 => None,
        1 => Some(Cut::To(offset)),
        2 => Some(Cut::All(offset)),
        _ => return None,
    };
    Some(Noted {
        truncations,
        cut,
        promised,
    })
}

impl LogStore {
    /// Removes every record at and above `to`. [`Notice::Truncated`] tells where the log ends then: below `to` if `to` lies within a
    /// batch, because a batch goes as a whole. If `to` is below the log's start, the log is emptied and begins at `to`; if it is at or
    /// above its end, nothing is removed.
    ///
    /// Until the notice appends are refused with [`AppendError::Truncating`](super::AppendError::Truncating),
    /// [`begin_epoch`](LogStore::begin_epoch) has no effect that lasts, ends and epochs may be the old or the new ones, and a read is
    /// answered from memory or after the notice. Small files of the log's directory are read and replaced as ever. Several truncations of
    /// a log are done in the order in which they were asked for, with a notice for each. A log that is not online is not truncated; one
    /// that goes offline, is deleted or is closed by a stop meanwhile gives no notice.
    pub fn truncate(&mut self, cx: &mut Cx<'_>, id: LogId, to: Offset) {
        self.want_cut(cx, id, Cut::To(to));
    }

    /// Removes every record; the log begins anew at `start`, which may be anywhere. Otherwise as [`truncate`](LogStore::truncate).
    pub fn truncate_fully(&mut self, cx: &mut Cx<'_>, id: LogId, start: Offset) {
        self.want_cut(cx, id, Cut::All(start));
    }

    fn want_cut(&mut self, cx: &mut Cx<'_>, id: LogId, cut: Cut) {
        let Some(log) = self.log_mut(id) else { return };
        if log.is_online() || !log.cuts.is_empty() {
            log.cuts.push_back(cut);
            self.go_on_truncation(cx, id);
        }
    }

    /// Begins the next truncation of a log if there is one and nothing else uses its files.
    pub(super) fn go_on_truncation(&mut self, cx: &mut Cx<'_>, id: LogId) {
        while let Some(log) = self.log(id).filter(|log| log.is_online()) {
            let Some(&cut) = log.cuts.front() else { return };
            if self.shutdown.is_some() || !self.is_at_rest(log) {
                return;
            }
            let cut = match cut {
                Cut::To(to) if to < log.start => Cut::All(to.max(Offset(0))),
                cut => cut,
            };
            let nothing = match cut {
                Cut::To(to) => to >= log.end,
                Cut::All(to) => log.durable_start == to && log.end == to && log.size_bytes() == 0,
            };
            if !nothing {
                if self.cutting >= self.config.concurrency.max(1) {
                    self.cuts_waiting.insert(id);
                    return;
                }
                return self.read_back(cx, id, cut);
            }
            let end = log.end;
            self.truncated(cx, id, end);
        }
    }

    /// Is nothing under way that reads or writes the log's files, but for a sync? A sync round from before proves nothing afterwards.
    fn is_at_rest(&self, log: &Log) -> bool {
        let checkpoints = self.dirs[log.dir].checkpoints.values();
        let mut checkpoints = checkpoints.flat_map(|c| c.serves.iter().chain(&c.waits));
        let is_read = |read: &ReadId| self.cold.reads.get(read).is_some_and(|r| !r.parked);
        log.in_flight.is_empty()
            && log.busy == 0
            && log.full.is_none()
            && !log.readers.iter().any(is_read)
            && !checkpoints.any(|waits| *waits == log.id)
    }

    /// Forgets what is in memory of a log, and reads it again up to the cut.
    fn read_back(&mut self, cx: &mut Cx<'_>, id: LogId, cut: Cut) {
        self.cutting += 1;
        let message = match cut {
            Cut::To(to) => format!("{} is truncated to offset {to}", self.log_path(id)),
            Cut::All(to) => format!(
                "{} is truncated fully and starts at offset {to}",
                self.log_path(id)
            ),
        };
        self.note(cx, Level::Info, message);
        self.forget_unsynced(id);
        self.cold.forget(id);
        let Some(log) = self.log_mut(id) else { return };
        log.truncations = log.truncations.saturating_add(1);
        let mut opening = Opening::new(log.recovery_point(cx.mutants), false, true);
        opening.floor = log.synced;
        opening.limit(cut);
        opening.truncation = Some(Truncation::new(cut, true));
        let start = log.lasting_start();
        let said = &mut log.checkpointed[CheckpointKind::StartOffsets as usize];
        *said = (*said).max(Some(start));
        log.unready.clear();
        log.ready_mark = None;
        if !cx.mutants.has(Mutant::KeepProducersOfCut) {
            log.producers = Producers::default();
        }
        let mut close = Vec::new();
        for segment in &mut log.segments {
            close.extend(segment.file.take());
            segment.index = None;
            segment.entry_synced = false;
        }
        let dir = log.dir;
        log.state = State::Opening(Box::new(opening));
        for file in close {
            self.close_file(cx, dir, file);
        }
        self.read_up_to_cut(cx, id);
    }

    /// Reads the log up to the cut, or removes all of its segments.
    pub(super) fn read_up_to_cut(&mut self, cx: &mut Cx<'_>, id: LogId) {
        let cut = self.with_opening(id, |opening| Some(opening.truncation.as_ref()?.cut));
        match cut.flatten() {
            Some(Cut::All(to)) => self.empty(cx, id, to),
            Some(Cut::To(_)) | None => self.load_aborted(cx, id),
        }
    }

    fn empty(&mut self, cx: &mut Cx<'_>, id: LogId, to: Offset) {
        let Some(log) = self.log_mut(id) else { return };
        let (dir, handle) = (log.dir, log.handle);
        let mut gone = Vec::new();
        for segment in log.segments.drain(..) {
            for suffix in [".log", ".index", ".timeindex", ".txnindex"] {
                gone.push(segment.name(suffix));
            }
        }
        log.aborted = AbortedTransactions::default();
        let snapshots = std::mem::take(&mut log.snapshots);
        gone.extend(snapshots.into_iter().map(|at| file_name(at, ".snapshot")));
        log.start = to;
        if log.epochs.truncate_end(Offset(0)) {
            log.epochs_changed(to);
        }
        self.with_opening(id, |opening| {
            opening.expected = Some(to);
            opening.phase = Phase::Cutting;
        });
        let unlink = |name| may(DiskOp::Unlink { dir: handle, name });
        let stages = vec![gone.into_iter().map(unlink).collect()];
        let stages = self.note_cut(cx, id, Cut::All(to), stages);
        self.begin_plan(cx, dir, stages, Then::TailCut(id));
    }

    /// The stages that cut a log's files, behind those that write the cut to `trialog-truncation` unless it is there already.
    pub(super) fn note_cut(
        &mut self,
        cx: &mut Cx<'_>,
        id: LogId,
        cut: Cut,
        stages: Vec<Vec<Step>>,
    ) -> Vec<Vec<Step>> {
        let noted = self.with_opening(id, |opening| {
            let truncation = opening.truncation.as_mut()?;
            truncation.cut = cut;
            let noted = std::mem::replace(&mut truncation.noted, true);
            Some((noted, opening.floor))
        });
        let (Some(log), Some((was_noted, promised))) = (self.log(id), noted.flatten()) else {
            return stages;
        };
        if was_noted {
            // A process that was killed may have renamed the file without syncing its directory.
            let handle = log.handle;
            return [vec![self.sync_dir(cx, handle)], stages].concat();
        }
        let noted = Noted {
            truncations: log.truncations,
            cut: Some(cut),
            promised,
        };
        let (dir, handle) = (log.dir, log.handle);
        let note = self.replacement(cx, dir, handle, &name(TRUNCATION), noted.encode());
        let (mut first, then) = match cx.mutants.has(Mutant::CutBeforeNoted) {
            false => (note, stages),
            true => (stages, note),
        };
        first.extend(then);
        first
    }

    /// What is left of the log is durable: checkpoints that may name an offset beyond its end are written anew.
    pub(super) fn correct_checkpoints(&mut self, cx: &mut Cx<'_>, id: LogId) {
        let stale = self.with_opening(id, |opening| {
            opening.phase = Phase::Correcting;
            opening.truncation.as_ref().map(|t| t.stale.clone())
        });
        let Some(dir) = self.log(id).map(|log| log.dir) else {
            return;
        };
        let stale = stale.flatten().unwrap_or_default();
        if stale.is_empty() {
            return self.end_cut(cx, id);
        }
        for kind in stale {
            self.want_checkpoint(cx, dir, kind, Some(id));
        }
    }

    /// A checkpoint that was put together after the cut is on disk.
    pub(super) fn on_checkpoint_corrected(
        &mut self,
        cx: &mut Cx<'_>,
        id: LogId,
        kind: CheckpointKind,
    ) {
        let left = self.with_opening(id, |opening| {
            let truncation = opening.truncation.as_mut()?;
            let before = truncation.stale.len();
            truncation.stale.retain(|stale| *stale != kind);
            let last = before > 0 && truncation.stale.is_empty();
            (last && opening.phase == Phase::Correcting).then_some(())
        });
        if left.flatten().is_some() {
            self.end_cut(cx, id);
        }
    }

    /// Nothing is left to cut, and the file says so.
    fn end_cut(&mut self, cx: &mut Cx<'_>, id: LogId) {
        let Some(log) = self.log(id) else { return };
        let noted = Noted {
            truncations: log.truncations,
            cut: None,
            promised: log.synced,
        };
        let (dir, handle) = (log.dir, log.handle);
        let stages = self.replacement(cx, dir, handle, &name(TRUNCATION), noted.encode());
        self.begin_plan(cx, dir, stages, Then::CutEnded(id));
    }

    /// The truncation at the front is over. The next one follows, or what waited to be read.
    pub(super) fn truncated(&mut self, cx: &mut Cx<'_>, id: LogId, end: Offset) {
        self.notices.push_back(Notice::Truncated(id, end));
        let Some(log) = self.log_mut(id) else { return };
        log.cuts.pop_front();
        if log.cuts.is_empty() {
            let parked: Vec<ReadId> = log.readers.iter().copied().collect();
            for read in parked {
                self.resume_read(cx, read);
            }
        }
    }

    /// A read that waited for the end of a truncation begins.
    fn resume_read(&mut self, cx: &mut Cx<'_>, id: ReadId) {
        let Some(read) = self.cold.reads.get_mut(&id).filter(|read| read.parked) else {
            return;
        };
        read.parked = false;
        let Some(log) = self.logs[read.log.0 as usize].as_deref() else {
            return;
        };
        match read.want {
            Want::Records(wanted) if wanted.from < log.start || wanted.from > log.end => {
                self.gone(id);
            }
            Want::Records(wanted) if wanted.from == log.end => {
                let (first, next) = (wanted.from, wanted.from);
                let none = Records {
                    first,
                    next,
                    ..Records::default()
                };
                self.end_read(cx, id);
                self.notices.push_back(Notice::ReadDone(id, Ok(none)));
            }
            Want::Records(wanted) => {
                let at = log.segment_at(wanted.from).unwrap_or(0);
                read.segment = log.segments[at].base;
                self.seek_records(cx, id);
            }
            Want::Time { .. } => {
                read.segment = log.segments.first().map_or(log.start, |first| first.base);
                self.seek_time(cx, id);
            }
            Want::Index | Want::Rebuild => {}
        }
    }

    /// A log is read: one that was online before (`live`) and is truncated, or one that was found at start.
    pub(super) fn read_through(&mut self, live: bool) {
        if !live {
            return self.opened_one();
        }
        self.cutting -= 1;
        if !self.cuts_waiting.is_empty() {
            self.continues.insert(Continue::Cut);
        }
    }

    /// Begins truncations that waited until others were over.
    pub(super) fn cut_more(&mut self, cx: &mut Cx<'_>) {
        while self.cutting < self.config.concurrency.max(1) {
            let Some(next) = self.cuts_waiting.pop_first() else {
                return;
            };
            self.go_on_truncation(cx, next);
        }
    }
}

impl Log {
    /// Lowers the start of a log that was cut, and what checkpoints say of it, to its new end. Returns the checkpoints that are wrong on
    /// disk.
    pub(super) fn settle_cut(&mut self, end: Offset) -> Vec<CheckpointKind> {
        self.start = self.start.min(end);
        self.durable_start = self.durable_start.min(self.start);
        self.first_base = self.first_base.min(self.start);
        let mut stale = Vec::new();
        for kind in CheckpointKind::ALL {
            let most = match kind {
                CheckpointKind::RecoveryPoints | CheckpointKind::HighWatermarks => end,
                CheckpointKind::StartOffsets => self.start,
            };
            let said = &mut self.checkpointed[kind as usize];
            if *said > Some(most) {
                *said = Some(most);
                stale.push(kind);
            }
        }
        stale
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_file_round_trips_and_damage_is_seen() {
        for cut in [
            None,
            Some(Cut::To(Offset(80))),
            Some(Cut::All(Offset(1 << 40))),
        ] {
            let noted = Noted {
                truncations: 7,
                cut,
                promised: Offset(55),
            };
            let file = noted.encode();
            assert_eq!(decode(file.clone()), Some(noted));
            for place in 0..file.len() {
                let mut bad = file.to_vec();
                bad[place] ^= 4;
                assert_eq!(decode(bad.into()), None, "byte {place}");
            }
            assert_eq!(decode(file.slice(1..)), None);
        }
    }
}
