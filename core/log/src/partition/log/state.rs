//! The state of a log, and read-only access to it.

use std::collections::VecDeque;
use std::ops::Range;

use trialog_base::io::Name;
use trialog_base::time::Instant;
use trialog_wire::ids::{LeaderEpoch, Offset, ProducerId};

use crate::config::LogConfig;
use crate::disk::Io;
use crate::format::epochs::Epochs;
use crate::format::journal::LogEnd;
use crate::format::truncation::Target;
use crate::partition::cleaning::Pass;
use crate::partition::contents::{Contents, Identity};
use crate::partition::health::{HoleCause, Integrity, LogHealth, LogStatus};
use crate::partition::offsets::{DurableOffsets, Offsets};
use crate::partition::read::Reads;
use crate::partition::recovery::Recovery;
use crate::partition::retention::Check;
use crate::partition::snapshotter::Snapshotter;
use crate::partition::sync::SyncState;
use crate::partition::view::LogView;
use crate::partition::writer::Writer;
use crate::types::ProducerState;

/// The log of one partition.
#[derive(Clone, Debug)]
pub struct Log {
    pub(super) state: State,
    pub(super) naming: Naming,
    /// The structural change in progress. Only `changes` assigns it.
    pub(super) change: Option<Change>,
    /// As in Kafka, retention waits for the end of the pass. A truncation cancels it.
    pub(super) cleaning: Option<Box<Pass>>,
    pub(super) data: Contents,
    pub(super) writer: Writer,
    pub(super) sync: SyncState,
    /// The log is in the queue of a journal.
    pub(super) awaits_journal: bool,
    /// The latest synced offset that the journal was given.
    pub(super) last_mark: Option<LogEnd>,
    pub(super) snapshotter: Snapshotter,
    pub(super) reads: Reads,
    /// Requested truncations. The first is in progress, or starts when nothing uses the files.
    pub(super) truncations: VecDeque<Target>,
    pub(super) cleanup: Cleanup,
    /// After a failed cleaning pass, the time of the next attempt.
    pub(super) cleaning_retry: Option<Instant>,
    /// When the cleaner has last rolled the active segment.
    pub(super) overdue_roll: Option<Instant>,
    /// The oldest segment that was sealed since files were last released.
    pub(super) newly_sealed: Option<Offset>,
    /// The log is offline because its files have lost or changed synced data.
    pub(super) is_corrupt: bool,
    /// The log is being copied to another log directory.
    pub(super) is_moving: bool,
    /// The base of the oldest segment that was truncated since the copier last looked.
    pub(super) truncated_from: Option<Offset>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum State {
    /// The files are created once no trace of an earlier log of the same name is left: its entry in
    /// each checkpoint file, and its directory.
    Creating {
        obstacles: usize,
    },
    /// Found at startup, and being recovered.
    Opening,
    Online,
    /// Closed, or being closed, for a clean shutdown.
    Closed,
    /// `has_handles` is false if the log was never created, so that its file and directory ids are not open.
    Offline {
        message: String,
        has_handles: bool,
    },
    /// The directory is being renamed.
    Deleting {
        disposal: Disposal,
        has_handles: bool,
    },
    /// The log is dropped when its last operation has completed.
    Deleted {
        disposal: Disposal,
        has_handles: bool,
    },
}

/// How the files of a deleted log are disposed of.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Disposal {
    Remove,
    /// The files are kept in a `-stray` directory.
    Keep,
    /// The files are kept in a `-stray` directory, under a name that marks the start of a repair.
    Repair,
}

/// The work that changes which segment files a log has, or where they end. See `changes`.
#[derive(Clone, Debug)]
pub(super) enum Change {
    /// The opening of the log or, if it is online, a truncation.
    Recovery(Box<Recovery>),
    /// The first pending segment gets its file.
    Roll,
    /// The batches that did not fit on the disk are removed from their segment.
    Rollback,
    /// A compacted segment with this base replaces its group.
    Swap(Offset),
    /// Retention removes the oldest segment, which has this base.
    Deletion(Offset),
    /// The files stand still for the end of a move.
    Move {
        /// The log is about to switch its file handles, so no read may start.
        parks_reads: bool,
    },
    Close,
}

/// Which segments may be deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cleanup {
    /// Nothing, because the topic's configuration is not known yet.
    Unconfigured,
    /// Segments below the log start.
    BelowStart,
    /// Also the segments that had expired when the periodic retention check reached the log.
    Expired(Check),
}

/// Whether the directory with the log's name is its own. See [`naming`](super::naming).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Naming {
    /// Any directory with the log's name belongs to something else.
    Unnamed,
    /// The directory is being made, or the copy of a move is being renamed.
    Requested,
    Named,
}

impl Log {
    pub(super) fn new(data: Contents, state: State, cleanup: Cleanup) -> Log {
        Log {
            naming: match state {
                State::Opening => Naming::Named,
                _ => Naming::Unnamed,
            },
            state,
            change: None,
            cleaning: None,
            data,
            writer: Writer::default(),
            sync: SyncState::default(),
            awaits_journal: false,
            last_mark: None,
            snapshotter: Snapshotter::default(),
            reads: Reads::default(),
            truncations: VecDeque::new(),
            cleanup,
            cleaning_retry: None,
            overdue_roll: None,
            newly_sealed: None,
            is_corrupt: false,
            is_moving: false,
            truncated_from: None,
        }
    }

    pub fn identity(&self) -> &Identity {
        &self.data.identity
    }

    /// The index of the log's directory in `log.dirs`.
    pub fn dir(&self) -> usize {
        self.data.folder().dir
    }

    pub fn config(&self) -> &LogConfig {
        &self.data.config
    }

    pub fn offsets(&self) -> &Offsets {
        &self.data.offsets
    }

    pub fn epochs(&self) -> &Epochs {
        &self.data.epochs
    }

    pub fn producers(&self) -> impl Iterator<Item = ProducerState> {
        self.data.producers.states()
    }

    pub fn producer(&self, id: ProducerId) -> Option<ProducerState> {
        self.data.producers.state(id)
    }

    pub fn last_stable_offset(&self, high_watermark: Offset) -> Offset {
        self.data.last_stable_offset(high_watermark)
    }

    pub fn aborted(
        &self,
        from: Offset,
        below: Offset,
    ) -> impl Iterator<Item = (ProducerId, Offset)> {
        self.data
            .aborted
            .within(from, below)
            .map(|entry| (entry.producer, entry.first))
    }

    pub fn metadata_snapshots(&self) -> &[Name] {
        &self.data.metadata_snapshots
    }

    pub fn is_recovering(&self) -> bool {
        matches!(self.change, Some(Change::Recovery(_)))
    }

    pub(super) fn is_held(&self) -> bool {
        matches!(self.change, Some(Change::Move { .. }))
    }

    /// The segments that the cleaner replaces as soon as their reads have ended. While another
    /// change runs there are none, or new reads would wait for its syncs.
    pub(super) fn imminent_swap(&self) -> Option<Range<Offset>> {
        self.cleaning
            .as_ref()
            .filter(|_| self.change.is_none())?
            .pending_swap()
    }

    /// Whether new reads from disk must wait, because the files are about to change.
    pub(super) fn parks_reads(&self) -> bool {
        !self.truncations.is_empty()
            || matches!(self.change, Some(Change::Move { parks_reads: true }))
            || self.imminent_swap().is_some()
    }

    /// Whether the log is online and its contents are loaded.
    pub fn is_serving(&self) -> bool {
        self.state == State::Online && !self.is_recovering()
    }

    /// Whether work on the log's files may begin.
    pub(super) fn is_workable(&self, io: &Io) -> bool {
        self.is_serving() && io.is_running(self.dir())
    }

    /// Whether the log's files may be written. A shutdown needs that too.
    pub(super) fn is_writable(&self, io: &Io) -> bool {
        self.is_serving() && !io.has_failed(self.dir())
    }

    pub fn is_deleted(&self) -> bool {
        matches!(self.state, State::Deleting { .. } | State::Deleted { .. })
    }

    pub(super) fn is_out_of_service(&self) -> bool {
        self.is_deleted() || matches!(self.state, State::Offline { .. })
    }

    /// Whether the log's operations stay inside its own directory. Creation and deletion also use the log directory.
    pub fn is_self_contained(&self) -> bool {
        matches!(
            self.state,
            State::Opening | State::Online | State::Offline { .. }
        )
    }

    /// Why the log can be neither read nor written.
    pub(super) fn unavailable(&self) -> Option<&str> {
        match &self.state {
            State::Online | State::Closed => None,
            State::Offline { message, .. } => Some(message),
            State::Creating { .. } | State::Opening => Some("the log is not open yet"),
            State::Deleting { .. } | State::Deleted { .. } => Some(crate::types::DELETED),
        }
    }

    #[inline]
    pub fn view(&self) -> LogView<'_> {
        let Contents {
            identity,
            offsets,
            config,
            segments,
            ..
        } = &self.data;
        LogView {
            topic: &identity.topic,
            topic_id: identity.topic_id,
            partition: identity.partition,
            dir: identity.folder.dir,
            config,
            start: offsets.start,
            log_start: self.data.log_start(),
            lost_start: self.data.epochs.lost_start(),
            copied_end: self.data.tier.map_or(Offset(0), |tier| tier.copied_end),
            durable_start: self.data.durable_log_start(),
            end: offsets.end,
            replicable: offsets.written.max(offsets.journaled),
            written: offsets.written,
            acknowledged: offsets.acknowledged,
            durable: offsets.durable,
            high_watermark: offsets.high_watermark,
            last_epoch: self.data.epochs.latest().unwrap_or(LeaderEpoch::NONE),
            all_segments: segments,
            segments: segments.len(),
            producers: self.data.producers.len(),
            producer_bytes: self.data.producers.memory_bytes(),
            is_uncleanable: config.compact && self.cleaning_retry.is_some(),
            has_tail_file: self.data.tail_file.is_some(),
            health: self.health(),
        }
    }

    #[inline]
    fn health(&self) -> LogHealth<'_> {
        let holes = &self.data.holes;
        let status = match &self.state {
            State::Creating { .. } | State::Opening => LogStatus::Opening,
            State::Online => LogStatus::Online,
            State::Offline { message, .. } => LogStatus::Offline(message),
            State::Closed | State::Deleting { .. } | State::Deleted { .. } => LogStatus::Closed,
        };
        let hole = self.data.has_hole().then(|| match holes.markers().next() {
            Some(_) => HoleCause::RemovedSegment,
            None => HoleCause::Unknown,
        });
        LogHealth {
            status,
            integrity: self.integrity(),
            hole,
            lacks_head: holes.head(self.data.log_start()).is_some(),
            gap: holes.of_crash().map(|gap| gap.start),
        }
    }

    #[inline]
    fn integrity(&self) -> Integrity {
        let (corruption, offsets) = (&self.data.corruption, &self.data.offsets);
        if corruption.has_failed_read(offsets.start) {
            let blocks_followers = corruption.is_found_from(offsets.high_watermark);
            Integrity::Unreadable { blocks_followers }
        } else if self.is_corrupt || corruption.is_found_from(offsets.start) {
            Integrity::Corrupt
        } else if corruption.first_suspected(offsets.start).is_some() {
            Integrity::Suspect
        } else {
            Integrity::Intact
        }
    }

    /// Asserts the invariants of a serving log. The simulator calls this between steps, so it takes constant time.
    pub fn check(&self) {
        let Contents {
            identity, offsets, ..
        } = &self.data;
        macro_rules! require {
            ($($rule:expr),+) => {{$(
                assert!($rule, "{} violates `{}`: {offsets}", identity.name(), stringify!($rule));
            )+}};
        }
        let DurableOffsets {
            first_base,
            durable_start,
            checkpointed_start,
            synced,
            durable,
        } = **offsets;
        let Offsets {
            start,
            filled,
            journaled,
            acknowledged,
            written,
            end,
            ..
        } = *offsets;
        require!(
            first_base <= durable_start,
            checkpointed_start <= durable_start,
            durable_start <= start,
            start <= end
        );
        require!(
            synced <= filled,
            filled <= written,
            journaled <= end,
            synced <= durable,
            durable <= acknowledged,
            acknowledged <= written,
            written <= end
        );
        require!(
            self.data
                .segments
                .last()
                .is_some_and(|active| active.base <= end)
        );
        if let [.., previous, active] = &self.data.segments[..] {
            require!(previous.base < active.base);
        }
        if let Some(roll) = self.data.pending_rolls.front() {
            require!(filled <= roll.base);
        }
        if let Some(tier) = self.data.tier {
            require!(tier.durable_start <= tier.start, tier.start <= start);
        }
        match self.writer.in_flight_range() {
            Some((first, in_flight_end)) => require!(filled == first, in_flight_end == end),
            None => require!(filled == end),
        }
        if let Some(cached) = self.data.tail.iter().next_back() {
            require!(cached.last.next() == end);
        }
        if let [.., (previous_epoch, previous_start), (epoch, epoch_start)] =
            self.data.epochs.entries()
        {
            require!(previous_epoch < epoch, previous_start <= epoch_start);
        }
    }
}

#[cfg(test)]
impl Log {
    pub fn contents(&mut self) -> &mut Contents {
        &mut self.data
    }

    pub fn is_deleting_segment(&self) -> bool {
        matches!(self.change, Some(Change::Deletion(_)))
    }
}
