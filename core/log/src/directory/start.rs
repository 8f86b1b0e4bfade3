//! Passes the completions of a start to its [phases](super::startup), until the new journal exists.

use bytes::Bytes;
use trialog_base::io::{Cx, DiskDone, DiskError, Name};

use super::journal_files::JournalFiles;
use super::journal_watch::JournalWatch;
use super::log_directory::Directory;
use super::startup::{JournalRead, Leftovers};
use crate::disk::{DirectoryOp, DiskResult, Io, StartFile, Waiter};
use crate::format::{checkpoint, journal_link};

impl Directory {
    /// Lists a page of the directory. Startup begins with this.
    pub fn list(&self, cx: &mut Cx<'_>, io: &mut Io, after: Option<Name>) {
        io.ops.issue(
            cx,
            Waiter::Directory(self.root.dir, DirectoryOp::List),
            self.root.list(after),
        );
    }

    pub fn on_listed(&mut self, cx: &mut Cx<'_>, io: &mut Io, result: DiskResult) {
        let Some(startup) = &mut self.startup else {
            return self.ignore_late_completion(io);
        };
        let Ok(DiskDone::Listed { entries, more }) = result else {
            let error = result.err().unwrap_or(DiskError::Failed);
            return io.fail_directory(self.root.dir, format!("listing it: {error}"));
        };
        let last = entries.last().filter(|_| more);
        let after = last.map(|entry| entry.name.clone());
        startup.add_entries(cx, io, entries);
        match after {
            Some(_) => self.list(cx, io, after),
            None => startup.start_loading(cx, io),
        }
    }

    pub fn on_file_system_synced(&mut self, cx: &mut Cx<'_>, io: &mut Io, result: &DiskResult) {
        let Some(startup) = &mut self.startup else {
            return self.ignore_late_completion(io);
        };
        startup.loading().on_file_system_synced(cx, result);
        self.on_loaded(cx, io);
    }

    /// Loads a file; `None` if it does not exist. The store has already validated `meta.properties`.
    pub fn on_file(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        which: StartFile,
        content: Option<Bytes>,
    ) {
        let (dir, Some(startup)) = (self.root.dir, &mut self.startup) else {
            return self.ignore_late_completion(io);
        };
        let Some(content) = content else {
            if let StartFile::Journal(_) = which {
                let cause = format!("reading {}: {}", which.name(), DiskError::NotFound);
                return io.fail_directory(dir, cause);
            }
            return self.on_loaded(cx, io);
        };
        match which {
            StartFile::MetaProperties => startup.loading().is_formatted = true,
            StartFile::Checkpoint(kind) => {
                startup.loading().add_checkpoint(cx, io, dir, kind, content);
                return self.decode_checkpoints(cx, io);
            }
            StartFile::Frontier(_) => startup.loading().add_frontier_file(content),
            StartFile::Journal(journal_link::NUMBER) => {
                startup.loading().add_link(cx, io, dir, &content)
            }
            StartFile::Journal(number) => {
                match startup.add_journal_file(cx, io, number, &content) {
                    Ok(JournalRead::Complete) => {}
                    Ok(JournalRead::Continues) => return,
                    Err(defect) => return io.fail_directory(dir, format!("reading {defect}")),
                }
            }
            StartFile::Incarnations => self.incarnations.load(cx, io, content),
            StartFile::Manifest => startup.add_manifest(cx, io, &content),
            StartFile::IndexIntervals => self.index_intervals.load(&content),
            StartFile::CleanShutdown => {
                self.clean_epoch = checkpoint::decode_clean_shutdown(&content)
            }
        }
        self.on_loaded(cx, io);
    }

    pub fn decode_checkpoints(&mut self, cx: &mut Cx<'_>, io: &mut Io) {
        let Some(startup) = &mut self.startup else {
            return self.ignore_late_completion(io);
        };
        let loading = startup.loading();
        if loading.decode_chunk(cx, io, self.root.dir, &mut self.checkpoints) {
            self.on_loaded(cx, io);
        }
    }

    fn on_loaded(&mut self, cx: &mut Cx<'_>, io: &mut Io) {
        let (id, is_locked) = (self.id, self.format_lock.may_be_set());
        let startup = self.starting();
        startup.on_loaded(cx, io, id, is_locked);
        if startup.has_read_evidence() {
            self.check_evidence(cx, io);
        }
    }

    pub fn on_journal_searched(&mut self, cx: &mut Cx<'_>, io: &mut Io, result: DiskResult) {
        let Some(startup) = &mut self.startup else {
            return self.ignore_late_completion(io);
        };
        if let Some(folder) = startup.on_searched(cx, io, result) {
            self.journal.files = JournalFiles::new(folder);
            self.watch = JournalWatch::new(folder);
        }
        if startup.has_read_evidence() {
            self.check_evidence(cx, io);
        }
    }

    /// Checks the files that the start has read, and then creates the new journal. Large frontier
    /// files take several calls.
    pub fn check_evidence(&mut self, cx: &mut Cx<'_>, io: &mut Io) {
        let Some(startup) = &mut self.startup else {
            return self.ignore_late_completion(io);
        };
        let is_locked = self.format_lock.may_be_set();
        if let Some(checked) = startup.check_evidence(cx, io, &mut self.checkpoints, is_locked) {
            self.create_journal(cx, io, checked);
        }
    }

    /// The directory is ready. Returns the subdirectories that may be removed or examined now.
    pub fn on_journal_created(&mut self) -> Leftovers {
        self.journal.files.use_first();
        // A crash may have come between a checkpoint and its manifest.
        self.reject_older_start_offsets();
        self.markers.journal = self.journal.files.id;
        self.starting().on_journal_created()
    }

    /// The node does not wait for the operations of a failed directory, so they may outlast its start.
    fn ignore_late_completion(&self, io: &Io) {
        assert!(
            self.has_failed(io),
            "{}: an operation of the start has outlasted it",
            io.path(self.root.dir)
        );
    }
}
