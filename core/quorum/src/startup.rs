//! Startup: `quorum-state`, the newest snapshot, the bootstrap records, and the voter sets in the log.
//!
//! A single voter then replays its entire log and leads. Any other node replays the log once it learns the high watermark.

use bytes::Bytes;
use trialog_base::io::Cx;
use trialog_base::mutate;
use trialog_log::{ReadError, ReadOutcome, Records};
use trialog_wire::batch;
use trialog_wire::ids::{NodeId, Offset};

use super::local_log::chunk_read;
use super::log_end::LogEnd;
use super::{
    CHUNK_BYTES, Checkpoint, MetadataLog, Phase, Quorum, QuorumEvent, Role, checkpoint, divergence,
    readable, records, state_file,
};
use crate::instrumentation::Mutant;

const ONCE_ALONE: &str = "This node's metadata log names it as the only voter, but ends before the records of a later active controller. The node waits for the active controller. If no other controller is left, recover the quorum from the node with the longest metadata log: see `trialog recover --help`.";

/// The bytes of one read in the search for voter sets, which decodes control batches only.
const SCAN_BYTES: u32 = 512 << 10;

impl Quorum {
    pub(super) fn on_state<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &mut L,
        file: &Result<Option<Bytes>, String>,
    ) -> Result<(), String> {
        self.state
            .load(readable(state_file::FILE_NAME, file)?, &self.membership)?;
        let log = self.log.id().ok_or("the metadata log is not open")?;
        self.phase = match self.config.is_controller {
            true => Phase::VoteCopy(store.read_file(cx, log, state_file::COPY_NAME)),
            false => Phase::Committed(store.read_file(cx, log, divergence::COMMITTED_NAME)),
        };
        Ok(())
    }

    pub(super) fn on_state_copy<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &mut L,
        file: &Result<Option<Bytes>, String>,
    ) -> Result<(), String> {
        let log = self.log.id().ok_or("the metadata log is not open")?;
        let copy = readable(state_file::COPY_NAME, file)?;
        self.state.load_copy(cx, store, log, &self.config, copy);
        self.phase = Phase::Marker(store.read_file(cx, log, divergence::MARKER_NAME));
        Ok(())
    }

    pub(super) fn on_committed_end<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &mut L,
        file: &Result<Option<Bytes>, String>,
    ) -> Result<(), String> {
        let log = self.log.id().ok_or("the metadata log is not open")?;
        if let Some(bytes) = readable(divergence::COMMITTED_NAME, file)? {
            self.divergence.load_committed(bytes);
        }
        self.phase = Phase::Marker(store.read_file(cx, log, divergence::MARKER_NAME));
        Ok(())
    }

    pub(super) fn on_marker<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &mut L,
        file: &Result<Option<Bytes>, String>,
    ) -> Result<(), String> {
        if let Some(bytes) = readable(divergence::MARKER_NAME, file)? {
            self.divergence.load_marker(bytes);
        }
        self.find_snapshot(cx, store)
    }

    pub(super) fn on_bootstrap<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &mut L,
        file: &Result<Option<Bytes>, String>,
    ) -> Result<(), String> {
        let name = checkpoint::BOOTSTRAP_FILE_NAME;
        // Since Kafka 4.4 the snapshot at offset 0 holds these records (KIP-1170).
        if let Some(bytes) = readable(name, file)?.filter(|_| self.bootstrap.is_empty()) {
            let checkpoint = Checkpoint::decode(bytes).map_err(|why| format!("{name} is damaged: {why}. Format the log directory again if it was never started"))?;
            self.bootstrap = checkpoint.records;
        }
        self.scan(cx, store, self.log.end());
        Ok(())
    }

    /// Continues the search for voter sets at `from`. At the log's end the node knows whether it votes.
    pub(super) fn scan<L: MetadataLog>(&mut self, cx: &mut Cx, store: &mut L, from: Offset) {
        let Some(log) = self.log.id() else {
            return;
        };
        let (_, end) = store.bounds(log);
        if from >= end {
            return self.finish_scan(cx, store, end);
        }
        let read = chunk_read(from, end, cx.chunks.bytes(SCAN_BYTES));
        match store.read(cx, log, read) {
            Ok(ReadOutcome::Ready(records)) => self.on_scanned(cx, store, from, Ok(records)),
            Ok(ReadOutcome::Later(id)) => self.phase = Phase::Scanning(from, Some(id)),
            Err(error) => self.on_scanned(cx, store, from, Err(error)),
        }
    }

    pub(super) fn on_scanned<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &mut L,
        from: Offset,
        read: Result<Records, ReadError>,
    ) {
        self.phase = Phase::Scanning(from, None);
        let records = match read {
            Ok(records) if records.next > from => records,
            Ok(_) => return self.fail(format!("the metadata log has no record at offset {from}")),
            Err(ReadError::Stopping) => return,
            Err(error) => return self.fail(format!("the metadata log cannot be read: {error:?}")),
        };
        for view in batch::batches(&records.parts.to_bytes()) {
            let view = view
                .map_err(|error| format!("the metadata log contains an invalid batch: {error:?}"));
            match view.and_then(|view| Ok((records::controls(&view)?, view))) {
                Ok((controls, view)) => {
                    self.membership.append(view.header.last_offset(), &controls);
                    self.divergence.scan(&view, &controls);
                }
                Err(message) => return self.fail(message),
            }
        }
        let end = self.log.id().map_or(from, |log| store.bounds(log).1);
        if records.next >= end {
            return self.finish_scan(cx, store, end);
        }
        self.phase = Phase::Scanning(records.next, None);
        self.resume_at = Some(cx.now.mono);
    }

    fn finish_scan<L: MetadataLog>(&mut self, cx: &mut Cx, store: &mut L, log_end: Offset) {
        if let Err(message) =
            self.membership
                .check_voters(&self.config, self.state.leader(), log_end)
        {
            return self.fail(message);
        }
        // Old voters that have adopted a recovered quorum's epoch could elect each other in a later one, and depose its leader.
        let skipped = self
            .state
            .epoch()
            .0
            .saturating_sub(self.last_written_epoch(store).0);
        if log_end > Offset(0)
            && self.leader().is_none()
            && skipped > super::checkpoint::RECOVERY_EPOCH_STEP / 2
        {
            return self.fail(predates_recovery(log_end));
        }
        let is_dynamic = self.kraft_version() > 0;
        self.state
            .assess_vote_record(cx, store, &self.log, &self.membership, log_end);
        mutate!(cx.mutants, Mutant::ForgetCommittedMetadata
            if log_end > self.log.high_watermark() && !self.is_alone()
            => self.divergence = divergence::Divergence::default());
        if is_dynamic && !self.config.static_voters.is_empty() {
            super::note(cx, "The quorum is dynamic (kraft.version 1), so controller.quorum.voters only supplies addresses. Replace it with controller.quorum.bootstrap.servers.".to_owned());
        }
        let end = LogEnd {
            epoch: self.last_written_epoch(store),
            offset: log_end,
        };
        if self.is_alone() && !self.is_known_short(cx, end) {
            self.start_alone(cx, store, log_end);
        } else {
            if self.is_alone() {
                super::note(cx, ONCE_ALONE.to_owned());
            }
            self.applier.emit(QuorumEvent::Joined);
            self.join(cx, store);
        }
    }

    /// Ends the startup of an observer, or of one of several voters.
    fn join<L: MetadataLog>(&mut self, cx: &mut Cx, store: &mut L) {
        self.phase = Phase::Voting;
        self.log.skip_replay(store);
        let epoch = self.last_epoch(store);
        if epoch > self.state.epoch() {
            // The log has a later epoch only if `quorum-state` was lost. The vote of that epoch is unknown, so this node casts no other in it.
            let vote = self.config.is_controller.then(|| self.replica_key());
            self.state.enter_epoch(epoch, vote);
        }
        self.reports
            .start_restart_wait(cx, self.state.epoch(), self.config.verification_timeout);
        // After a snapshot a follower fetches at once. If it waited, a busy leader could trim its log past that snapshot again and again.
        match &self.role {
            Role::Follower(following) if self.state.leader() != NodeId::NONE => {
                // The snapshot proves that the leader is alive, so this voter keeps rejecting pre-votes (KIP-996).
                let is_alive = following.has_responded
                    && cx.now.mono.since(following.last_contact_at) < self.config.fetch_timeout;
                self.follow(cx, store, self.state.epoch(), self.state.leader());
                if is_alive {
                    self.role.on_leader_contact(cx);
                }
            }
            _ => self.unattached(cx),
        }
    }

    pub(super) fn start_loading<L: MetadataLog>(&mut self, cx: &mut Cx, store: &mut L) {
        self.phase = Phase::Loading(None);
        self.load(cx, store);
    }

    pub(super) fn load<L: MetadataLog>(&mut self, cx: &mut Cx, store: &mut L) {
        let Some(log) = self.log.id().filter(|_| self.phase == Phase::Loading(None)) else {
            return;
        };
        let (_, end) = store.bounds(log);
        if self.log.end() >= end {
            return self.lead_alone(cx, store);
        }
        let read = chunk_read(self.log.end(), end, cx.chunks.bytes(CHUNK_BYTES));
        match store.read(cx, log, read) {
            Ok(ReadOutcome::Ready(records)) => self.on_chunk(cx, store, Ok(records)),
            Ok(ReadOutcome::Later(id)) => self.phase = Phase::Loading(Some(id)),
            Err(error) => self.on_chunk(cx, store, Err(error)),
        }
    }

    /// Replays a chunk of the log. The next step reads the next chunk.
    pub(super) fn on_chunk<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &mut L,
        chunk: Result<Records, ReadError>,
    ) {
        self.phase = Phase::Loading(None);
        // The node is stopping during startup, so replay ends.
        if chunk == Err(ReadError::Stopping) {
            return;
        }
        let batches = chunk
            .map_err(|error| format!("the metadata log cannot be read: {error:?}"))
            .and_then(|records| {
                let progress = records.next > self.log.end();
                let bytes = records.parts.to_bytes();
                self.snapshots.note_bytes(bytes.len());
                let batches = records::decode(&bytes)?;
                if !progress {
                    return Err(format!(
                        "the metadata log has no record at offset {}",
                        self.log.end()
                    ));
                }
                self.log.on_replayed(records.next);
                Ok(batches)
            });
        match batches {
            Err(message) => return self.fail(message),
            Ok(batches) => {
                for batch in batches {
                    self.snapshots.note_timestamp(batch.epoch, batch.timestamp);
                    self.applier.replay(batch);
                }
            }
        }
        let (_, end) = self
            .log
            .id()
            .map_or((Offset(0), Offset(0)), |log| store.bounds(log));
        if self.log.end() >= end {
            self.lead_alone(cx, store);
        } else {
            self.resume_at = Some(cx.now.mono);
        }
    }

    /// The only voter leads in a new epoch: its own vote is the majority.
    fn lead_alone<L: MetadataLog>(&mut self, cx: &mut Cx, store: &mut L) {
        let last = self.last_possible_epoch(cx, self.last_epoch(store));
        let epoch = match super::epochs::next_epoch(last) {
            Ok(epoch) => epoch,
            Err(message) => return self.fail(message),
        };
        self.state.enter_epoch(epoch, None);
        self.phase = Phase::Voting;
        self.applier.on_replayed(self.log.end());
        self.lead(cx, store, vec![self.config.node_id]);
    }
}

/// The exit message of a node whose metadata log, which ends at `end`, is from before `trialog recover`.
pub(super) fn predates_recovery(end: Offset) -> String {
    format!(
        "the quorum was recovered with `trialog recover`, and this node still has the metadata log from before, up to offset {end}. It may hold changes that the cluster has lost. To keep it as a backup and rejoin, run `trialog recover --join` on this node"
    )
}
