//! Reads and decodes the small files of a log directory, all at the same time.

use std::collections::VecDeque;

use bytes::Bytes;
use trialog_base::event::Level;
use trialog_base::io::{Cx, DiskDone, DiskOp};
use trialog_base::mutate;

use super::listing::Listing;
use crate::directory::checkpoints::Checkpoints;
use crate::disk::{DirectoryOp, DiskResult, FileUse, Folder, Io, Task, Waiter};
use crate::format::checkpoint::{CheckpointKind, OffsetsReader};
use crate::format::frontier;
use crate::format::journal_link::{self, JournalLink};
use crate::format::manifest::{self, Manifest};
use crate::instrumentation::Mutant;
use crate::partition::Logs;

#[derive(Clone, Debug, Default)]
pub struct Loading {
    /// The files that are being read or decoded, and the sync of the file system. The journal's
    /// files count as one.
    pub(super) pending: usize,
    /// Checkpoint files that are being decoded. `None` stands for a corrupt one, whose entries are
    /// being dropped again.
    decoding: VecDeque<(CheckpointKind, Option<OffsetsReader>)>,
    /// `meta.properties` has been read.
    pub is_formatted: bool,
    /// The link to a journal on another volume, if it is needed and intact.
    pub(super) link: Option<JournalLink>,
    pub(super) loaded: Loaded,
}

/// The results that later phases need.
#[derive(Clone, Debug, Default)]
pub(super) struct Loaded {
    /// Empty if the file is missing or damaged.
    pub(super) manifest: Manifest,
    /// The generation of `log-start-offset-checkpoint`.
    start_generation: Option<i64>,
    pub(super) frontier_files: Vec<frontier::File>,
    /// The sync of the file system has succeeded.
    pub(super) is_synced: bool,
}

impl Loading {
    pub(super) fn start(
        cx: &mut Cx<'_>,
        io: &mut Io,
        root: Folder,
        listing: &mut Listing,
    ) -> Loading {
        let mut loading = Loading::default();
        for file in listing.select_files() {
            loading.pending += 1;
            io.read_file(cx, root, file.name(), FileUse::Startup(file));
        }
        // After a crash, the unchanged logs share one barrier. For a few logs, it would cost more
        // than their own, because it also writes the files of other programs.
        let logs = listing.unopened.len();
        if !listing.was_clean() && logs >= cx.chunks.items(io.config.shared_sync_logs) {
            loading.pending += 1;
            let sync = DiskOp::SyncFileSystem {
                root: root.root,
                logs: u32::try_from(logs).unwrap_or(u32::MAX),
            };
            let waiter = Waiter::Directory(root.dir, DirectoryOp::SyncFileSystem);
            io.ops.issue(cx, waiter, sync);
        }
        loading
    }

    pub fn on_file_system_synced(&mut self, cx: &mut Cx<'_>, result: &DiskResult) {
        let is_synced = *result == Ok(DiskDone::Synced);
        mutate!(cx.mutants, Mutant::SkipBarrierWithoutSharedSync if !is_synced
            => let is_synced = true);
        self.loaded.is_synced = is_synced;
    }

    /// A file with a damaged header is ignored.
    pub fn add_frontier_file(&mut self, content: Bytes) {
        self.loaded.frontier_files.extend(frontier::decode(content));
    }

    pub fn add_link(&mut self, cx: &mut Cx<'_>, io: &Io, dir: usize, content: &[u8]) {
        self.link = JournalLink::decode(content);
        if self.link.is_none() {
            let message = format!(
                "{}/{} is damaged: this start finds the journal by the directory's id",
                io.path(dir),
                journal_link::FILE
            );
            io.report(cx, Level::Warn, message);
        }
    }

    /// Returns whether the manifest is intact. Without it, fewer kinds of damage are detected. It
    /// holds no records.
    pub(super) fn add_manifest(
        &mut self,
        cx: &mut Cx<'_>,
        io: &Io,
        dir: usize,
        content: &[u8],
    ) -> bool {
        let Some(manifest) = Manifest::decode(content) else {
            let message = format!(
                "{}/{} is damaged: this start cannot detect a missing journal file or partition directory",
                io.path(dir),
                manifest::FILE
            );
            io.report(cx, Level::Warn, message);
            return false;
        };
        self.loaded.manifest = manifest;
        true
    }

    pub fn add_checkpoint(
        &mut self,
        cx: &mut Cx<'_>,
        io: &Io,
        dir: usize,
        kind: CheckpointKind,
        content: Bytes,
    ) {
        let reader = OffsetsReader::new(content).filter(|reader| {
            mutate!(cx.mutants, Mutant::TrustCheckpointDigits if reader.has_wrong_checksum()
                => return true);
            !reader.has_wrong_checksum()
        });
        if reader.is_none() {
            warn_of_corruption(cx, io, dir, kind);
        }
        if kind == CheckpointKind::StartOffsets {
            self.loaded.start_generation = reader.as_ref().and_then(OffsetsReader::generation);
        }
        self.decoding.push_back((kind, reader));
    }

    /// Decodes a chunk of a checkpoint file. Returns true if that completes the file.
    pub fn decode_chunk(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        dir: usize,
        checkpoints: &mut Checkpoints,
    ) -> bool {
        let Some((kind, reader)) = self.decoding.front_mut() else {
            return false;
        };
        let entries_max = cx.chunks.items(Logs::CHUNK);
        let has_more = match reader.as_mut().map(|reader| reader.next_chunk(entries_max)) {
            Some(Some((entries, has_more))) => {
                checkpoints.load(*kind, entries);
                has_more
            }
            Some(None) => {
                warn_of_corruption(cx, io, dir, *kind);
                *reader = None;
                true
            }
            None => checkpoints.unload(*kind),
        };
        if !has_more {
            self.decoding.pop_front();
        }
        if !self.decoding.is_empty() {
            io.schedule.resume(Task::DecodeCheckpoints(dir));
        }
        !has_more
    }
}

impl Loaded {
    /// Drops the log start offsets if the manifest shows that an older file has replaced them.
    pub(super) fn check_start_offsets(
        &self,
        cx: &mut Cx<'_>,
        io: &Io,
        dir: usize,
        checkpoints: &mut Checkpoints,
    ) {
        let required = self.manifest.start_generation;
        let found = self.start_generation.unwrap_or(required);
        let is_outdated = found < required;
        mutate!(cx.mutants, Mutant::TrustOutdatedStartOffsets => let is_outdated = false);
        if is_outdated {
            warn_of_corruption(cx, io, dir, CheckpointKind::StartOffsets);
            while checkpoints.unload(CheckpointKind::StartOffsets) {}
        }
        checkpoints.load_start_generation(found.max(required));
    }
}

fn warn_of_corruption(cx: &mut Cx<'_>, io: &Io, dir: usize, kind: CheckpointKind) {
    let effect = match kind {
        CheckpointKind::RecoveryPoints => "the logs are recovered from their first segment",
        CheckpointKind::StartOffsets => {
            "each log starts at its first segment, local or remote, so deleted records in that segment can be read again"
        }
        CheckpointKind::HighWatermarks => "the broker recomputes the high watermarks",
        CheckpointKind::CleanerOffsets => "compacted logs are cleaned again from their start",
    };
    io.report(
        cx,
        Level::Warn,
        format!("{}/{} is damaged: {effect}", io.path(dir), kind.file()),
    );
}
