//! Decides at startup where a log directory's journal is, and finds it in `trialog.journal.dir`.
//!
//! Each log directory has a folder there, which is named by its id and outlasts clean stops. No
//! other folder is read or changed. All files of a journal are in one place, so it moves only when
//! it has none:
//!
//! | The last process left | The property is set | It is not set |
//! |---|---|---|
//! | no journal | a new series, in a folder that is created if needed | the log directory |
//! | files in the log directory | the log directory, until a clean stop | the log directory |
//! | a [link](crate::format::journal_link) | its series; without the folder, the node stops | the node stops |
//!
//! A node that started without its volume would write a second journal below the mount point, and
//! the mount would later hide that one. Within the folder, the manifest reveals lost records.

use trialog_base::event::Level;
use trialog_base::io::{Cx, DiskDone, DiskError, DiskOp};
use trialog_base::mutate;
use trialog_base::rng::Purpose;
use trialog_wire::ids::Uuid;

use super::discard::{Discard, Permit, Previous};
use super::journal_files::file_name;
use crate::disk::{DirectoryOp, DiskResult, Folder, Io, Stage, Step, Waiter, files};
use crate::format::journal;
use crate::format::journal_link::{self, JournalLink};
use crate::format::names::name;
use crate::instrumentation::Mutant;
use crate::types::LogEvent;

#[derive(Clone, Debug)]
pub struct JournalSearch {
    folder: Folder,
    link: JournalLink,
    previous: Previous,
    exists: bool,
    /// The numbers of all files in the folder, in ascending order.
    numbers: Vec<u64>,
}

impl JournalSearch {
    /// Starts to open the folder; `None` if the journal is in the log directory. The error is a
    /// message for the operator.
    pub(super) fn start(
        cx: &mut Cx<'_>,
        io: &mut Io,
        dir: usize,
        id: Option<Uuid>,
        previous: Previous,
    ) -> Result<Option<JournalSearch>, String> {
        let data = io.path(dir);
        let has_partitions = !(io.config.is_metadata_dir_separate && dir == io.config.metadata_dir);
        mutate!(cx.mutants, Mutant::MoveJournalAfterCrash
            if previous == Previous::WithLogs && io.journal_dir.is_some()
            => let previous = Previous::Nothing);
        let (volume, found) = match (&previous, io.journal_dir.clone()) {
            (Previous::Separate(link), Some(volume)) => (volume, link.as_ref()),
            (Previous::Separate(link), None) => {
                let path = link.as_ref().map_or("another directory", |link| &link.path);
                return Err(format!(
                    "log directory {data} was not stopped cleanly, and its journal is in {path}. Set trialog.journal.dir as before. You can remove it after a clean stop"
                ));
            }
            (Previous::Nothing, Some(volume)) if has_partitions => (volume, None),
            (Previous::WithLogs, Some(_)) if has_partitions => {
                let message = format!(
                    "{data} was not stopped cleanly, so it keeps its journal. Restart the node once more to move that to trialog.journal.dir"
                );
                io.report(cx, Level::Warn, message);
                return Ok(None);
            }
            (Previous::Nothing | Previous::WithLogs, _) => return Ok(None),
        };
        // The link decides, because a damaged `meta.properties` gets a new id.
        let by_id = journal_link::folder_name(id, dir);
        let path = format!(
            "{}/{}",
            volume.path,
            found.map_or(by_id.as_str(), JournalLink::folder)
        );
        let random = cx.rng.bits(
            Purpose::JournalSalt,
            cx.now.wall.0.unsigned_abs(),
            io.ops.new_id(),
        );
        let link = match found {
            Some(found) => JournalLink {
                path,
                first: found.first,
            },
            None => JournalLink::draw(path, u128::from_be_bytes(random) as u64),
        };
        let folder = Folder {
            root: volume.dir,
            ..io.new_folder(dir)
        };
        io.volumes[dir].separate_journal = Some((folder, link.path.clone()));
        let search = JournalSearch {
            folder,
            link,
            previous,
            exists: false,
            numbers: Vec::new(),
        };
        search.issue(cx, io, folder.open_as(name(search.link.folder())));
        Ok(Some(search))
    }

    /// Returns the numbers of the files to recover, once the search has succeeded.
    pub(super) fn on_disk(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        result: DiskResult,
    ) -> Option<Vec<u64>> {
        match result {
            Ok(DiskDone::Listed { entries, more }) => {
                let names = entries.iter().map(|entry| entry.name.as_str());
                let names = names.filter(|name| journal_link::is_linked(name));
                self.numbers.extend(names.filter_map(journal::number));
                let Some(last) = entries.last().filter(|_| more) else {
                    return Some(self.select_files(cx));
                };
                self.issue(cx, io, self.folder.list(Some(last.name.clone())));
            }
            Ok(_) => {
                self.exists = true;
                self.issue(cx, io, self.folder.list(None));
            }
            Err(DiskError::NotFound) if !self.exists => return self.on_missing(cx, io),
            Err(error) => io.fail_directory(
                self.folder.dir,
                format!("listing {}: {error}", self.link.path),
            ),
        }
        None
    }

    /// The highest number that the series may have used. `known` are those of files and manifests.
    pub(super) fn last_number(&self, known: impl Iterator<Item = u64>) -> u64 {
        known
            .filter(|number| self.link.covers(*number))
            .fold(self.link.first, u64::max)
    }

    /// The stages that make the folder durable.
    pub(super) fn prepare_folder(&self, cx: &mut Cx<'_>) -> Vec<Stage> {
        let make = Step::new(DiskOp::MakeDir {
            parent: self.folder.root,
            name: name(self.link.folder()),
            dir: self.folder.handle,
        });
        // An earlier process may have been killed before this sync.
        let sync = self.folder.parent().sync(cx.mutants);
        mutate!(cx.mutants, Mutant::ForgetJournalFolderSync => let sync = Vec::new());
        vec![Vec::from_iter((!self.exists).then_some(make)), sync]
    }

    /// The stage that empties the folder for a new series.
    pub(super) fn empty_folder(&self, permit: Permit) -> Stage {
        assert_eq!(permit.redeem(), Discard::Folder);
        self.folder
            .unlink_all(self.numbers.iter().copied().map(file_name))
    }

    /// The stages that write the link. The new journal file must be durable first.
    ///
    /// The link keeps covering files that are missing, because an operator may put them back.
    pub(super) fn write_link(&self, cx: &mut Cx<'_>, io: &mut Io) -> Vec<Stage> {
        mutate!(cx.mutants, Mutant::JournalWithoutLink => return Vec::new());
        let root = io.volumes[self.folder.dir].root;
        files::replace(cx, io, root, journal_link::FILE, self.link.encode())
    }

    /// Whether the last process may have left its journal in the folder.
    fn is_continued(&self) -> bool {
        matches!(self.previous, Previous::Separate(_))
    }

    fn select_files(&mut self, cx: &mut Cx<'_>) -> Vec<u64> {
        if !self.is_continued() {
            return Vec::new();
        }
        if let (Previous::Separate(None), Some(last)) = (&self.previous, self.numbers.last()) {
            self.link = JournalLink::to_series_of(self.link.path.clone(), *last);
        }
        let mut numbers = self.numbers.clone();
        numbers.retain(|number| self.link.covers(*number));
        mutate!(cx.mutants, Mutant::ReplayStaleJournalFiles => let numbers = self.numbers.clone());
        numbers
    }

    fn on_missing(&self, cx: &mut Cx<'_>, io: &mut Io) -> Option<Vec<u64>> {
        let (data, path) = (io.path(self.folder.dir), &self.link.path);
        let is_needed = self.is_continued();
        mutate!(cx.mutants, Mutant::StartWithoutJournalVolume => let is_needed = false);
        if is_needed {
            let remedy = journal_link::remedy(path);
            io.notify(LogEvent::Fatal(format!(
                "log directory {data} was not stopped cleanly, and its journal {path} is missing. {remedy}"
            )));
            return None;
        }
        let message = format!(
            "Creating {path} for the journal of {data}. If the node has used this volume before, stop it and check the mount"
        );
        io.report(cx, Level::Warn, message);
        Some(Vec::new())
    }

    fn issue(&self, cx: &mut Cx<'_>, io: &mut Io, op: DiskOp) {
        io.ops.issue(
            cx,
            Waiter::Directory(self.folder.dir, DirectoryOp::FindJournal),
            op,
        );
    }
}
