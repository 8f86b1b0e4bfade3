//! The plan that ends with a new journal file and without a clean shutdown marker, so that a later
//! crash is recognized. It makes the first changes of a start, and may be interrupted at any step.

use trialog_base::io::Cx;
use trialog_base::mutate;

use super::discard::{Discard, Permit};
use super::journal_files::file_name;
use super::journal_search::JournalSearch;
use super::log_directory::Directory;
use super::markers::marker_name;
use super::startup::{Checked, Listing};
use crate::disk::{DirectoryPlan, Folder, Io, Stage, Step};
use crate::format::checkpoint::CLEAN_SHUTDOWN;
use crate::format::journal_marker::JournalId;
use crate::format::names::{METADATA_LOG, name};
use crate::format::{frontier, journal_link};
use crate::instrumentation::Mutant;

/// The logs that get the marker of a damaged journal at a time.
const MARKERS_PER_STAGE: usize = 32;

impl Directory {
    pub(super) fn create_journal(&mut self, cx: &mut Cx<'_>, io: &mut Io, checked: Checked) {
        let root = self.root;
        self.manifest.load(checked.journals, checked.listed_logs);
        let listing = &self.starting().listing;
        let was_clean = listing.was_clean();
        if !listing.has_manifest && listing.unopened.iter().any(|log| log != METADATA_LOG) {
            self.manifest.await_logs(cx.mutants);
        }
        let permit = self.may_discard(cx.mutants, io, Discard::UnreadFiles);
        let listing = &mut self.starting().listing;
        let mut stages = Vec::new();
        if let Ok(permit) = permit {
            stages.extend(remove_unread_files(cx, root, listing, permit));
        }
        if let Some(journal) = checked.unmarked {
            stages.extend(mark_logs(cx, io, root.dir, listing, journal));
        }
        if checked.is_foreign {
            stages.extend(mark_as_foreign(cx, io, root, listing));
        }
        // A crash leaves the reserve behind, and a full disk needs its space to start.
        stages.push(vec![self.reserve.unlink()]);
        mutate!(cx.mutants, Mutant::RemoveCleanMarkerBeforeJournal if was_clean
            => stages.push(vec![root.unlink(name(CLEAN_SHUTDOWN))]));
        let search = checked.search.as_ref();
        stages.extend(self.create_first_file(cx, io, search, checked.last_number));
        if let Some(search) = search {
            stages.extend(search.write_link(cx, io));
        }
        // The marker or a journal file must exist at all times. A directory with neither looks like
        // one in which Apache Kafka has crashed, and its broker has to leave every ELR.
        let has_marker = was_clean;
        mutate!(cx.mutants, Mutant::KeepCleanMarker => let has_marker = false);
        if has_marker {
            let unlink = vec![root.unlink(name(CLEAN_SHUTDOWN))];
            stages.extend([unlink, root.sync(cx.mutants)]);
        }
        io.run_for_directory(cx, root.dir, stages, DirectoryPlan::DirectoryReady);
    }

    /// The stages in the journal's folder.
    fn create_first_file(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        search: Option<&JournalSearch>,
        last_number: u64,
    ) -> Vec<Stage> {
        let mut stages = Vec::new();
        if let Some(search) = search {
            stages = search.prepare_folder(cx);
            if let Ok(permit) = self.may_discard(cx.mutants, io, Discard::Folder) {
                stages.push(search.empty_folder(permit));
            }
        }
        stages.extend(self.journal.files.create_first(cx, io, last_number));
        for step in stages.iter_mut().flatten() {
            step.is_in_journal_folder = true;
        }
        stages
    }
}

/// The stages that remove journal files beside a clean shutdown marker. Once the marker is gone,
/// they would be replayed.
fn remove_unread_files(
    cx: &mut Cx<'_>,
    root: Folder,
    listing: &Listing,
    permit: Permit,
) -> Vec<Stage> {
    assert_eq!(permit.redeem(), Discard::UnreadFiles);
    let mut numbers = listing.journal_numbers.clone();
    numbers.extend(listing.has_link.then_some(journal_link::NUMBER));
    if numbers.is_empty() {
        return Vec::new();
    }
    vec![
        // The process may have been killed before the marker was durable.
        root.sync(cx.mutants),
        root.unlink_all(numbers.into_iter().map(file_name)),
        root.sync(cx.mutants),
    ]
}

/// The stages that give all logs the marker of a damaged journal that has none.
fn mark_logs(
    cx: &mut Cx<'_>,
    io: &mut Io,
    dir: usize,
    listing: &Listing,
    journal: JournalId,
) -> Vec<Stage> {
    let logs = Vec::from_iter(listing.unopened.iter().filter(|log| *log != METADATA_LOG));
    let mut stages = Vec::new();
    for chunk in logs.chunks(cx.chunks.items(MARKERS_PER_STAGE)) {
        let [mut open, mut create, mut sync, mut close] = [const { Stage::new() }; 4];
        for log in chunk {
            let folder = io.new_folder(dir);
            open.push(Step::new(folder.open_as(name(*log))));
            let marker = folder.create(marker_name(journal), io.ops.new_file());
            create.push(marker.if_exists().scoped());
            sync.extend(folder.sync(cx.mutants));
            close.push(Step::new(folder.close()));
        }
        stages.extend([open, create, sync, close]);
    }
    stages
}

/// The stages that create [`frontier::AFTER_KAFKA`]. If this start is interrupted, the next
/// one must still know that Apache Kafka wrote the logs.
fn mark_as_foreign(
    cx: &mut Cx<'_>,
    io: &mut Io,
    root: Folder,
    listing: &mut Listing,
) -> Vec<Stage> {
    let (file, number) = (io.ops.new_file(), frontier::AFTER_KAFKA);
    let mut stages = Vec::new();
    if !listing.frontier_numbers.contains(&number) {
        listing.frontier_numbers.insert(0, number);
        stages = vec![
            vec![root.create(name(frontier::name(number)), file)],
            vec![Step::close(file)],
        ];
    }
    stages.push(root.sync(cx.mutants));
    stages
}
