//! The transitions between a log's states: create, open, fail, close and delete.

use trialog_base::decision;
use trialog_base::event::Event;
use trialog_base::invariant;
use trialog_base::io::{Cx, DiskError, Name};
use trialog_base::mutant::Mutants;
use trialog_base::mutate;
use trialog_base::rng::Purpose;
use trialog_wire::ids::{Offset, Uuid};

use super::state::{Change, Cleanup, Disposal, Log, Naming, State};
use crate::config::LogConfig;
use crate::disk::{Io, LogOp, Signal};
use crate::format::checkpoint::CheckpointKind;
use crate::format::names::{DELETE_SUFFIX, name, repairing_name, retired_log_name, unused_name};
use crate::instrumentation::{Mark, Mutant};
use crate::partition::checkpointed::Checkpointed;
use crate::partition::cleaning::CleaningInput;
use crate::partition::contents::{Contents, Identity};
use crate::partition::recovery::{Recovery, RecoveryInput, describe_gap};
use crate::partition::segment::Segment;
use crate::partition::tier::Tier;
use crate::partition::{creation, rolling};
use crate::types::{DELETED, LogEvent, ReadError};
use crate::verdict::Evidence;

/// The result of an attempt to close a log for a clean shutdown.
pub enum Closing {
    /// [`LogPlan::Closed`](crate::disk::LogPlan::Closed) follows.
    Started,
    /// Operations are in flight. Try again later.
    Busy,
    /// A truncation or the log's creation must end first, which may take disk space.
    Changing,
    /// The log needs recovery at the next startup.
    Impossible,
    Unnecessary,
}

impl Log {
    /// An empty log without files. Journal entries with fewer `truncations` belong to an earlier log of the partition.
    pub fn empty(
        cx: &Cx<'_>,
        io: &mut Io,
        identity: Identity,
        config: LogConfig,
        truncations: u32,
    ) -> Log {
        let mut data = Contents::new(identity, config);
        data.offsets.truncations = truncations;
        data.segments.push(Segment {
            file: Some(io.ops.new_file()),
            ..Segment::new(Offset(0), cx.now.wall)
        });
        Log::new(
            data,
            State::Creating {
                obstacles: CheckpointKind::ALL.len(),
            },
            Cleanup::BelowStart,
        )
    }

    /// Creates the files after so many calls of [`Log::on_obstacle_removed`].
    pub fn create_after(&mut self, cx: &mut Cx<'_>, io: &mut Io, obstacles: usize) {
        self.state = State::Creating { obstacles };
        if let (0, Some(file)) = (obstacles, self.data.active().file) {
            self.naming = Naming::Requested;
            creation::create_files(cx, io, &self.data, file);
        }
    }

    pub fn on_obstacle_removed(&mut self, cx: &mut Cx<'_>, io: &mut Io) {
        if let State::Creating {
            obstacles: count @ 1..,
        } = self.state
        {
            self.create_after(cx, io, count - 1);
        }
    }

    pub fn on_created(&mut self, io: &mut Io) {
        if matches!(self.state, State::Creating { .. }) {
            self.set_online(io);
        }
    }

    pub fn on_creation_failed(&mut self, cx: &mut Cx<'_>, io: &mut Io, cause: &str) {
        self.take_offline(cx, io, format!("the log could not be created in {cause}"));
        if let State::Offline { has_handles, .. }
        | State::Deleting { has_handles, .. }
        | State::Deleted { has_handles, .. } = &mut self.state
        {
            *has_handles = false;
        }
    }

    /// Starts to recover a log that was found at startup, in `directory`.
    pub fn open(
        cx: &mut Cx<'_>,
        io: &mut Io,
        identity: Identity,
        directory: Name,
        config: LogConfig,
        checkpointed: Checkpointed,
        evidence: Evidence,
    ) -> Log {
        io.ops.issue_for_log(
            cx,
            identity.id,
            LogOp::Recovery,
            identity.folder.open_as(directory),
        );
        let cleanup = if identity.is_metadata() {
            Cleanup::BelowStart
        } else {
            Cleanup::Unconfigured
        };
        let mut data = Contents::new(identity, config);
        data.checkpointed = checkpointed;
        data.offsets.start = checkpointed.or_zero(CheckpointKind::StartOffsets);
        data.offsets.on_start_checkpointed(data.offsets.start);
        let may_start_remotely = data.config.may_be_tiered;
        mutate!(cx.mutants, Mutant::ForgetRemoteStart => let may_start_remotely = false);
        if may_start_remotely {
            data.tier = Some(Tier::new(data.offsets.start, data.offsets.start));
        }
        data.offsets.high_watermark = checkpointed.or_zero(CheckpointKind::HighWatermarks);
        let mut log = Log::new(data, State::Opening, cleanup);
        log.begin_change(Change::Recovery(Recovery::new(evidence)));
        log
    }

    pub(super) fn set_online(&mut self, io: &mut Io) {
        self.state = State::Online;
        if self.data.identity.is_metadata() {
            io.ops.metadata_log = Some(self.data.id());
            io.notify(LogEvent::MetadataLogOpened(self.data.id()));
            io.signal(Signal::MetadataLogOpened);
        } else {
            io.notify(LogEvent::Opened(self.data.id()));
        }
    }

    pub fn configure(&mut self, io: &mut Io, config: LogConfig) {
        let data = &mut self.data;
        if data.config.tiering.is_some() && config.tiering.is_none() {
            io.notify(LogEvent::StartMoved(data.id(), data.durable_log_start()));
        }
        let new = Tier::new(data.offsets.start, data.offsets.checkpointed_start);
        data.tier = config.tiering.map(|_| data.tier.unwrap_or(new));
        data.config = config;
        if self.cleanup == Cleanup::Unconfigured {
            self.cleanup = Cleanup::BelowStart;
        }
        self.schedule_start_checkpoint(io);
    }

    pub(in crate::partition) fn set_topic_id(&mut self, topic_id: Uuid) {
        self.data.identity.topic_id = topic_id;
    }

    /// Gives an offline log without files the checkpoint entries of the one that has vanished.
    pub fn inherit_checkpoints(&mut self, entries: Checkpointed) {
        self.data.checkpointed = entries;
    }

    pub fn forget_metadata_snapshot(&mut self, file: &Name) {
        self.data.metadata_snapshots.retain(|known| known != file);
    }

    /// The log's entry in a checkpoint file that is being built. Also returns whether the log is synced beyond its recovery point, so
    /// that its mark in the journal is still needed.
    pub fn checkpoint(
        &mut self,
        kind: CheckpointKind,
        mutants: &mut Mutants,
    ) -> (Option<Offset>, bool) {
        let (data, mut lags) = (&self.data, false);
        let (previous, offsets) = (data.checkpointed.get(kind), &data.offsets);
        let entry = match (&self.state, kind) {
            _ if self.is_deleted() => return (None, false),
            // The journal files that prove how far the log was synced may be retired with this checkpoint.
            (State::Offline { .. }, CheckpointKind::RecoveryPoints) => {
                mutate!(mutants, Mutant::ForgetSyncedWhenOffline => return (previous, false));
                let point = data.recovery_point(mutants);
                lags = point < offsets.synced;
                previous.max(Some(point))
            }
            (State::Offline { .. } | State::Opening, _) => previous,
            _ if self.is_recovering() => return (previous, true),
            (_, CheckpointKind::RecoveryPoints) => {
                let current = data.recovery_point(mutants);
                // An old segment stays synced while its index is rebuilt.
                let point = current.max(previous.unwrap_or_default().min(offsets.synced));
                invariant!(
                    mutants,
                    point <= offsets.synced,
                    "{}: the recovery point {point} is above the synced offset {}",
                    data.identity.name(),
                    offsets.synced
                );
                mutate!(mutants, Mutant::LowerRecoveryPoint => let point = current);
                lags = point < offsets.synced;
                mutate!(mutants, Mutant::CheckpointDurableOffset if !lags
                    => let point = offsets.durable);
                Some(point)
            }
            (_, CheckpointKind::StartOffsets) if data.config.may_be_tiered => {
                // A lost start stays without an entry until it is found again. An entry of 0 would
                // make the next incarnation take it for the real one.
                let start = data.checkpointable_log_start();
                let is_lost = start == Offset(0) && data.epochs.lost_start() > Some(start);
                mutate!(mutants, Mutant::ForgetLostStart => let is_lost = false);
                (!is_lost).then_some(start)
            }
            (_, CheckpointKind::StartOffsets) => {
                // The first segment's name gives the start, once no earlier segment can come back.
                let named = offsets.first_base;
                mutate!(mutants, Mutant::ForgetStartWhileRemoving
                    => let named = data.oldest_base());
                Some(offsets.checkpointable_start()).filter(|start| *start > named)
            }
            (_, CheckpointKind::HighWatermarks) => Some(offsets.high_watermark),
            (_, CheckpointKind::CleanerOffsets) => previous,
        };
        self.data.checkpointed.set(kind, entry);
        (entry, lags)
    }

    /// The highest offset that the checkpoint file on disk may have for this log.
    pub fn checkpointed_at_most(&self, kind: CheckpointKind) -> Offset {
        let entry = self.data.checkpointed.or_zero(kind);
        // A file that omits the start may not be on disk yet.
        if kind == CheckpointKind::StartOffsets {
            entry.max(self.data.offsets.start)
        } else {
            entry
        }
    }

    /// A checkpoint file that the log waited for is durable.
    pub fn on_checkpointed(&mut self, cx: &mut Cx<'_>, io: &mut Io, kind: CheckpointKind) {
        if matches!(self.state, State::Creating { .. }) {
            return self.on_obstacle_removed(cx, io);
        }
        self.recover(cx, io, RecoveryInput::CheckpointWritten(kind));
        if kind == CheckpointKind::HighWatermarks {
            self.advance_cleaning(cx, io, CleaningInput::Checkpointed);
        }
        if kind == CheckpointKind::StartOffsets {
            // The start may have advanced since the file was built.
            let start = self.data.checkpointed.or_zero(kind);
            self.data.offsets.on_start_checkpointed(start);
            if let Some(tier) = &mut self.data.tier {
                tier.durable_start = self
                    .data
                    .checkpointed
                    .or_zero(kind)
                    .clamp(tier.durable_start, tier.start);
            }
            self.on_start_durable(cx, io);
        }
    }

    fn has_handles(&self) -> bool {
        !matches!(
            self.state,
            State::Creating { obstacles: 1.. }
                | State::Offline {
                    has_handles: false,
                    ..
                }
        )
    }

    pub fn take_offline(&mut self, cx: &mut Cx<'_>, io: &mut Io, message: String) {
        if self.is_out_of_service() {
            return;
        }
        io.signal(Signal::LogFailed(self.dir(), self.data.id()));
        self.save_journaled(cx, io);
        self.abandon_work(io, &message);
        self.state = State::Offline {
            message: message.clone(),
            has_handles: self.has_handles(),
        };
        self.advance_cleaning(cx, io, CleaningInput::Cancel);
        cx.out.event(Event::PartitionOffline {
            log: self.data.identity.name(),
            message: message.clone(),
        });
        io.notify(LogEvent::Offline(self.data.id(), message));
        if self.data.identity.is_metadata() {
            io.notify(LogEvent::Fatal(
                "the metadata log is offline, so the node must stop".to_owned(),
            ));
        }
    }

    pub fn on_corruption(&mut self, cx: &mut Cx<'_>, io: &mut Io, message: String) {
        self.is_corrupt = true;
        self.take_offline(cx, io, message);
    }

    /// Takes a log offline that is about to lead with a gap, unless compaction may have made that.
    /// Another replica then leads and repairs this one. The last replica stays offline.
    pub(super) fn reject_unexplained_gap(&mut self, cx: &mut Cx<'_>, io: &mut Io) {
        if !self.is_serving() {
            return;
        }
        if self.data.config.compact {
            self.data.holes.explain_crash();
        } else if let Some(gap) = self.data.holes.of_crash() {
            let message = describe_gap(io, &self.data, gap);
            cx.out.mark(Mark::RotDetected);
            self.on_corruption(cx, io, message);
        }
    }

    pub fn on_access_denied(&mut self, cx: &mut Cx<'_>, io: &mut Io) {
        let error = DiskError::Denied;
        let message = format!(
            "{}: {error}. {} and restart the node",
            self.data.identity.path(io),
            error.remedy()
        );
        self.take_offline(cx, io, message);
    }

    /// Ends the recovery, the truncations and the reads of a log that goes out of service.
    fn abandon_work(&mut self, io: &mut Io, reason: &str) {
        self.truncations.clear();
        self.end_recovery(io);
        for read in self.reads.ids() {
            self.reads
                .fail(io, read, &ReadError::Offline(reason.to_owned()));
        }
        self.drop_cached(io);
    }

    /// Drops the log's batches from memory, and withdraws it from the next sync round.
    pub(super) fn drop_cached(&mut self, io: &mut Io) {
        self.drop_cached_from(io, Offset(0));
    }

    /// The same, but the block cache keeps the segments that begin below `base`.
    pub(super) fn drop_cached_from(&mut self, io: &mut Io, base: Offset) {
        let id = self.data.id();
        io.volumes[self.dir()].cancel_sync(id);
        self.data.tail.clear(&mut io.tails, id);
        io.blocks.invalidate(id, base..);
    }

    pub fn close(&mut self, cx: &mut Cx<'_>, io: &mut Io) -> Closing {
        if self.defers_rename() {
            return Closing::Changing;
        }
        if self.state == State::Closed || self.is_deleted() {
            return Closing::Unnecessary;
        }
        match self.state {
            _ if self.is_serving() => {}
            State::Online | State::Creating { .. } => return Closing::Changing,
            _ => return Closing::Impossible,
        }
        self.advance_cleaning(cx, io, CleaningInput::Cancel);
        let data = &self.data;
        let is_quiet = self.writer.is_idle()
            && !io.ops.is_busy(data.id())
            && data.offsets.synced == data.offsets.end
            && !data.epochs.is_writing()
            && self.change.is_none()
            && !self.is_cleaning()
            && data.pending_rolls.is_empty();
        if !is_quiet {
            self.fill(cx, io);
            self.flush(io);
            return Closing::Busy;
        }
        // After a clean shutdown, nothing would look for the gap again.
        if self.data.holes.of_crash().is_some() && !self.data.config.compact {
            self.state = State::Closed;
            return Closing::Impossible;
        }
        self.data.holes.explain_crash();
        self.state = State::Closed;
        self.begin_change(Change::Close);
        rolling::close(cx, io, &mut self.data);
        Closing::Started
    }

    /// The name of the log's directory after its deletion.
    pub fn retired_name(&self, cx: &Cx<'_>, disposal: Disposal) -> Name {
        let random = cx
            .rng
            .bits(Purpose::DeletedDirectory, u64::from(self.data.id().0), 0);
        let identity = &self.data.identity;
        match disposal {
            Disposal::Remove => retired_log_name(&identity.name(), random, DELETE_SUFFIX),
            Disposal::Keep => unused_name(&identity.name(), identity.topic_id, random),
            Disposal::Repair => repairing_name(&identity.name(), identity.topic_id, random),
        }
    }

    /// Renames the log's directory. Returns false if the log is already deleted, or closed: then the next startup deletes it.
    pub fn delete(&mut self, cx: &mut Cx<'_>, io: &mut Io, disposal: Disposal) -> bool {
        if self.is_deleted() || self.state == State::Closed {
            return false;
        }
        if disposal != Disposal::Remove {
            self.save_journaled(cx, io);
        }
        if self.is_recovering() {
            // A truncation lowers the entries before it rewrites their files.
            self.data.checkpointed.mark_stale();
        }
        decision!(
            cx.out,
            self.data
                .identity
                .records(self.data.offsets.start..self.data.offsets.end),
            if disposal == Disposal::Remove {
                "deletes its log"
            } else {
                "sets its log aside"
            },
            "the replica is deleted, moved or replaced",
            path = self.data.identity.path(io),
            directory_failed = io.has_failed(self.dir())
        );
        self.abandon_work(io, DELETED);
        self.state = State::Deleting {
            disposal,
            has_handles: self.has_handles(),
        };
        self.advance_cleaning(cx, io, CleaningInput::Cancel);
        self.rename_if_deleted(cx, io);
        true
    }

    pub fn on_renamed(&mut self, io: &mut Io) {
        if let State::Deleting {
            disposal,
            has_handles,
        } = self.state
        {
            self.state = State::Deleted {
                disposal,
                has_handles,
            };
            io.notify(LogEvent::Deleted(self.data.id()));
        }
    }

    /// If the log is deleted and nothing uses its files, closes them and returns what to do with them.
    pub fn release_if_deleted(&self, cx: &mut Cx<'_>, io: &mut Io) -> Option<Disposal> {
        let State::Deleted {
            disposal,
            has_handles,
        } = self.state
        else {
            return None;
        };
        if io.ops.is_busy(self.data.id()) {
            return None;
        }
        if has_handles {
            for file in self.data.open_files() {
                io.close_segment(cx, self.dir(), file);
            }
            io.ops.detach(cx, self.data.folder().close());
        }
        Some(disposal)
    }

    /// Renames the directory of a log whose creation was interrupted, so that it can be created again at once. Returns the new name.
    pub fn discard(&self, cx: &mut Cx<'_>, io: &mut Io) -> Name {
        let (folder, from) = (self.data.folder(), self.data.identity.name());
        let random = cx
            .rng
            .bits(Purpose::DeletedDirectory, u64::from(self.data.id().0), 1);
        let to = retired_log_name(&from, random, DELETE_SUFFIX);
        io.ops.detach(cx, folder.close());
        io.ops
            .detach(cx, folder.parent().rename(name(from), to.clone()).op);
        to
    }

    pub(in crate::partition) fn cancel_timers(&self, io: &mut Io) {
        self.sync.cancel_flush_timer(io, &self.data);
    }
}
