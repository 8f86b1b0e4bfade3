//! The records of the journal, and the reuse and removal of its files.

use std::collections::BTreeMap;
use std::ops::Range;

use trialog_base::io::{DiskOp, Parts};

use super::folder::Folder;
use super::{Checked, checkpoints, log_directories};
use crate::disk::formats::{self, CLEAN_SHUTDOWN, JOURNAL_MARKER_PREFIX, JOURNAL_PREFIX};
use crate::disk::journal::{self, Mark};
use crate::disk::{Disk, File, Inode, InodeId};

const MANIFEST: &str = "trialog-manifest";

/// The last durable mark that a journal file has for the directory of each log.
pub(in crate::disk) type Marks = BTreeMap<InodeId, Mark>;

impl Disk {
    /// `data` is written to `journal`. It has entries for the segments in `journaled`.
    pub(super) fn check_record(
        &mut self,
        journal: InodeId,
        data: &Parts,
        journaled: &[InodeId],
    ) -> Checked {
        for segment in journaled.iter().filter_map(|inode| self.file(*inode)) {
            check_may_journal(Folder::of(self, segment.parent))?;
        }
        for mark in journal::marks(data) {
            let Some(log) = self.marked_log(journal, mark) else {
                continue;
            };
            let Some((base, inode)) = log.last_synced_segment() else {
                continue;
            };
            let Some(segment) = self.file(inode) else {
                continue;
            };
            let mut marked = segment.marked;
            marked.offset = marked.offset.max(base);
            let mut batches = formats::batches(&segment.durable, marked.bytes);
            while marked.offset < mark.end {
                let Some(batch) = batches.next() else {
                    return Err(format!(
                        "the record marks {} as synced to offset {}, and its segments are synced to {}",
                        log.name(),
                        mark.end,
                        marked.offset
                    ));
                };
                marked = batch.end;
            }
            drop(batches);
            if let Some(Inode::File(segment)) = self.inodes.get_mut(&inode) {
                segment.marked = marked;
            }
        }
        Ok(())
    }

    /// The operation has succeeded. If it has written a journal record, notes its marks.
    pub(in crate::disk) fn commit_marks(&mut self, op: &DiskOp) {
        let DiskOp::WriteSynced { file, data, .. } = op else {
            return;
        };
        let Some(&journal) = self.files.get(file) else {
            return;
        };
        for mark in journal::marks(data) {
            if let Some(log) = self.marked_log(journal, mark).map(|log| log.inode)
                && let Ok(file) = self.open_file(*file)
            {
                file.marks.insert(log, mark);
            }
        }
    }

    pub(super) fn forget_marks(&mut self, journal: InodeId) {
        if let Some(Inode::File(file)) = self.inodes.get_mut(&journal) {
            file.marks.clear();
        }
    }

    /// The log to which a recovery would apply a mark in `journal`.
    fn marked_log(&self, journal: InodeId, mark: Mark) -> Option<Folder<'_>> {
        let root = self.root_of_inode(journal);
        let name = self.log_name(root, mark.topic_id, mark.partition)?;
        let log = Folder::of(self, self.roots[root]).log(name)?;
        applies(log, mark).then_some(log)
    }
}

/// A new header voids the marks of `journal`. [`Disk::check_journal_reuse`] covers its entries.
pub(super) fn check_reuse(disk: &Disk, journal: InodeId) -> Checked {
    let Some(file) = disk.file(journal).filter(|file| !file.marks.is_empty()) else {
        return Ok(());
    };
    let root = Folder::of(disk, file.parent).root();
    for (&inode, &mark) in &file.marks {
        let name = Folder::of(disk, inode).name();
        let Some(log) = root.log(name).filter(|log| applies(*log, mark)) else {
            continue;
        };
        let is_repeated = other_files(root, journal).any(|other| {
            (other.marks.get(&inode))
                .is_some_and(|later| (later.truncations, later.end) >= (mark.truncations, mark.end))
        });
        let proven = checkpoints::proven_end(log).max(log.lowest_possible_base());
        require!(
            is_repeated || proven >= mark.end,
            "it has the only proof that {name} is synced from offset {proven} to {}",
            mark.end
        );
        let is_listed = root.roots().any(|root| {
            let mut manifests = root.contents(MANIFEST).map(formats::manifest);
            manifests.all(|manifest| manifest.logs.contains(&(mark.topic_id, mark.partition)))
        });
        // The quorum detects a missing metadata log itself.
        require!(
            is_listed || log.is_metadata(),
            "no synced manifest lists {name}, so a start would not miss that log"
        );
    }
    Ok(())
}

/// The journal file `name` in `folder` goes.
pub(super) fn check_unlink(folder: Folder<'_>, name: &str, journal: InodeId) -> Checked {
    let root = folder.root();
    if root.survives(CLEAN_SHUTDOWN) {
        return Ok(());
    }
    require!(
        root.file(CLEAN_SHUTDOWN).is_none(),
        "the name of the clean shutdown marker is not synced"
    );
    if folder.inode == root.inode {
        log_directories::check_keeps_sign_of_last_run(root, name)?;
    }
    if let Some(segment) = folder.disk.segment_that_needs(journal) {
        return Err(format!(
            "it has the only durable copy of batches of {segment}"
        ));
    }
    check_reuse(folder.disk, journal)?;
    let number = name.strip_prefix(JOURNAL_PREFIX);
    let Some(number) = number.and_then(|number| number.parse::<u64>().ok()) else {
        return Ok(());
    };
    let is_inherited = journal < folder.disk.preconditions.first_inode;
    let manifests = root.contents(MANIFEST).map(formats::manifest);
    for listed in manifests.flat_map(|manifest| manifest.journals) {
        require!(
            is_inherited || !listed.files.contains(&number),
            "a power loss may leave a manifest that lists it"
        );
        if is_inherited && listed.numbers.contains(&number) {
            let marker = format!("{JOURNAL_MARKER_PREFIX}{:016x}.tmp", listed.id);
            for (name, log) in root.logs() {
                // An offline log keeps its marker, which then says that it needs a repair.
                require!(
                    log.file(&marker).is_some() || !log.may_exist(&marker),
                    "the removal of {name}/{marker} is not synced"
                );
            }
        }
    }
    Ok(())
}

/// The log gives up its journal entries.
pub(super) fn check_is_drained(log: Folder<'_>) -> Checked {
    for (_, name) in log.segments() {
        require!(
            log.file(name)
                .is_none_or(|file| !file.journaled.is_needed()),
            "the journal has the only durable copy of some batches of {name}"
        );
    }
    Ok(())
}

/// Whether a journal file has entries for the segments of `log` with these base offsets.
pub(super) fn has_entries(log: Folder<'_>, bases: Range<i64>) -> bool {
    let (disk, name) = (log.disk, log.name());
    let root = disk.root_of_inode(log.inode);
    let files = other_files(log.root(), InodeId::MAX);
    (files.flat_map(|file| &file.has_entries_for)).any(|&(topic_id, partition, base)| {
        bases.contains(&base) && disk.log_name(root, topic_id, partition) == Some(name)
    })
}

/// Apache Kafka may open the log directory again, and would leave old journal files in place.
pub(super) fn check_unlock(root: Folder<'_>) -> Checked {
    let mut names = root.possible_names();
    match names.find(|name| name.starts_with(JOURNAL_PREFIX)) {
        Some(name) => Err(format!("the removal of {name} is not synced")),
        None => Ok(()),
    }
}

fn check_may_journal(log: Folder<'_>) -> Checked {
    log_directories::check_is_unclean(log)?;
    let mut markers = log.names().rev();
    require!(
        markers.any(|name| name.starts_with(JOURNAL_MARKER_PREFIX) && log.survives(name)),
        "the record has batches of {}, whose journal marker is not synced",
        log.name()
    );
    let is_locked = |file: &[u8]| (file.split(|byte| *byte == b'\n')).any(|it| it == b"version=2");
    require!(
        log.root().contents("meta.properties").all(is_locked),
        "the record has batches, and the synced meta.properties lets Apache Kafka ignore them"
    );
    Ok(())
}

/// A truncation voids the earlier marks of its log.
fn applies(log: Folder<'_>, mark: Mark) -> bool {
    (log.truncations()).all(|file| file.count == mark.truncations && file.pending.is_none())
}

/// The files of a log directory and of its journal's folder that stay, without `journal`.
fn other_files(root: Folder<'_>, journal: InodeId) -> impl Iterator<Item = &File> {
    let disk = root.disk;
    let entries = disk.top_entries(disk.root_of_inode(root.inode));
    entries.filter_map(move |(name, inode)| {
        let is_other = *inode != journal && name.as_str().starts_with(JOURNAL_PREFIX);
        let file = disk.file(*inode).filter(|_| is_other)?;
        (Folder::of(disk, file.parent).survives(name.as_str())).then_some(file)
    })
}
