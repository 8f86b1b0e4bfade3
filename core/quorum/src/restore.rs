//! Loads the newest snapshot (KIP-630): at startup, and after the leader's has replaced the log.

use bytes::Bytes;
use trialog_base::io::Cx;
use trialog_wire::ids::{LeaderEpoch, Offset};

use super::checkpoint::{self, CheckpointReader, SnapshotId};
use super::snapshots::Chunk;
use super::{MetadataLog, Phase, Quorum, readable};

impl Quorum {
    /// Finds the newest snapshot, and removes the files of interrupted ones.
    pub(super) fn find_snapshot<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &mut L,
    ) -> Result<(), String> {
        let log = self.log.id().ok_or("the metadata log is not open")?;
        let (start, end) = store.bounds(log);
        self.snapshots.discover(cx, store, log);
        // The log that a fetched snapshot replaces may be the longer one, if its tail had diverged.
        let last = store.last_epoch(log);
        let has_diverged = |id: SnapshotId| {
            last != LeaderEpoch::NONE
                && start < id.end
                && (last < id.epoch || id.end == end && last != id.epoch)
        };
        match self.snapshots.newest() {
            Some(id) if id.end > end || has_diverged(id) => {
                match self.config.static_voters.len() > 1 {
                    true => self.reset_to_snapshot(cx, store, log, id),
                    false => {
                        self.phase = Phase::Inspecting(store.read_file(cx, log, &id.file_name()));
                    }
                }
                Ok(())
            }
            Some(id) => {
                self.phase = Phase::Snapshot(store.read_file(cx, log, &id.file_name()));
                Ok(())
            }
            None if start > Offset(0) => Err(format!(
                "the metadata log begins at offset {start}, and no snapshot covers the earlier offsets: restore the directory from a backup"
            )),
            None => self.read_bootstrap(cx, store),
        }
    }

    /// The newest snapshot does not fit the log. With other voters it replaces the log, but the only voter has lost records.
    pub(super) fn on_unfit_snapshot<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &mut L,
        file: &Result<Option<Bytes>, String>,
    ) -> Result<(), String> {
        let log = self.log.id().ok_or("the metadata log is not open")?;
        let id = self.snapshots.newest().ok_or("no snapshot was requested")?;
        let bytes = readable(&id.file_name(), file)?.cloned();
        let mut reader = CheckpointReader::new(bytes.unwrap_or_default());
        let is_readable = reader.resume().is_ok();
        self.membership.restore(&self.config, id, &reader.head);
        let (_, end) = store.bounds(log);
        // A voter that was catching up has fetched that snapshot.
        if is_readable && (!self.is_alone() || self.state.may_lack_committed(id.epoch)) {
            self.reset_to_snapshot(cx, store, log, id);
            return Ok(());
        }
        if id.end > end {
            return Err(format!(
                "the newest snapshot of the metadata ends at offset {}, the metadata log at {end}: restore the log from a backup",
                id.end
            ));
        }
        self.on_snapshot(cx, store, file)
    }

    /// The log has been emptied. Removes the other snapshots and loads snapshot `id`.
    pub(super) fn restart_from<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &mut L,
        id: SnapshotId,
    ) {
        let Some(log) = self.log.id() else {
            return;
        };
        self.snapshots.keep_only(cx, store, log, id);
        self.phase = Phase::Snapshot(store.read_file(cx, log, &id.file_name()));
    }

    pub(super) fn read_bootstrap<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &mut L,
    ) -> Result<(), String> {
        let log = self.log.id().ok_or("the metadata log is not open")?;
        self.phase =
            Phase::Bootstrap(store.read_root_file(cx, log, checkpoint::BOOTSTRAP_FILE_NAME));
        Ok(())
    }

    /// Starts to restore the newest snapshot from its file.
    pub(super) fn on_snapshot<L: MetadataLog>(
        &mut self,
        cx: &mut Cx,
        store: &mut L,
        file: &Result<Option<Bytes>, String>,
    ) -> Result<(), String> {
        let log = self.log.id().ok_or("the metadata log is not open")?;
        let id = self.snapshots.newest().ok_or("no snapshot was requested")?;
        let name = id.file_name();
        let bytes = readable(&name, file)?
            .ok_or_else(|| format!("{name} is gone since the directory was listed"))?;
        let (start, _) = store.bounds(log);
        if start > id.end {
            return Err(format!(
                "the metadata log begins at offset {start}, after the end of {name}: restore the directory from a backup"
            ));
        }
        self.snapshots.begin_read(id, bytes.clone());
        self.phase = Phase::Restoring;
        self.restore(cx, store);
        Ok(())
    }

    /// Emits the next batch of the snapshot, one per step.
    pub(super) fn restore<L: MetadataLog>(&mut self, cx: &mut Cx, store: &mut L) {
        let Some((id, chunk)) = self.snapshots.read_chunk() else {
            return;
        };
        match chunk {
            Ok(Chunk::Records(records)) => {
                if id == SnapshotId::BOOTSTRAP {
                    // These records are not committed: the first leader appends them.
                    self.bootstrap.extend(records);
                } else if !records.is_empty() {
                    self.applier.on_snapshot_chunk(cx, id, records);
                }
                self.resume_at = Some(cx.now.mono);
            }
            Ok(Chunk::End(head)) => {
                self.membership.restore(&self.config, id, &head);
                self.log.on_restored(cx, store, id);
                self.applier.on_restored(id);
                if let Err(message) = self.read_bootstrap(cx, store) {
                    self.fail(message);
                }
            }
            Err(why) => self.fail(format!(
                "{} is damaged: {why}. Restore it from a backup",
                id.file_name()
            )),
        }
    }
}
