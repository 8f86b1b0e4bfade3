//! Decides whether the journals that a start has found are complete, by comparing their files with
//! the [manifest](super::manifest).
//!
//! A verdict matters only to the logs that have the journal's [marker](super::journal_marker). A
//! manifest that release 0.4.0 or Apache Kafka has outdated therefore raises no alarm.

use std::collections::BTreeMap;

use super::journal::{self, SECTOR};
use super::journal_marker::JournalId;
use super::journal_summary::{FoundFile, JournalSummary};
use super::manifest::{ListedFile, ListedJournal, Manifest};

/// Ends the message about a log that may lack acknowledged records.
pub const REMEDY: &str = "The broker replicates the partition again once another in-sync replica leads it. If there is none, stop the node and run `trialog recover --partitions`, which keeps the remaining records and lists the lost offsets";

/// The other evidence in a log directory.
#[derive(Clone, Copy, Debug, Default)]
pub struct Found {
    /// The clean shutdown marker exists, which makes all journal files obsolete.
    pub is_clean: bool,
    /// `meta.properties` has `version=2`.
    pub is_locked: bool,
    /// `trialog-reserve` exists. A node creates it after its journal, and removes both together.
    pub has_reserve: bool,
}

/// The state of one journal in a log directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// No check finds that a record is missing.
    Intact,
    /// Records may be missing, for this cause.
    Damaged(String),
    /// The directory does not know the journal.
    Absent,
}

/// The result of the comparison for one log directory.
#[derive(Clone, Debug, Default)]
pub struct JournalCheck {
    /// The manifest that was found, with an entry for `unmarked`.
    pub manifest: Manifest,
    /// The id for a damaged journal that the manifest does not list, such as one of release 0.4.0.
    /// Every log of the directory but the metadata log must get its marker.
    pub unmarked: Option<JournalId>,
    files: BTreeMap<u64, FoundFile>,
}

impl JournalCheck {
    /// `summary` must have all journal files of the directory.
    pub fn new(mut manifest: Manifest, summary: &JournalSummary, found: Found) -> JournalCheck {
        let mut files = summary.found_files();
        if found.is_clean {
            manifest.journals.clear();
            files.clear();
        }
        let has_lost_journal =
            found.is_locked && found.has_reserve && !found.is_clean && files.is_empty();
        let unlisted = if has_lost_journal && manifest.journals.is_empty() {
            Some(ListedJournal {
                id: JournalId(0),
                numbers: 0..=0,
                files: Vec::new(),
            })
        } else {
            list_damaged_files(&manifest, &files)
        };
        let unmarked = unlisted.as_ref().map(|journal| journal.id);
        manifest.journals.extend(unlisted);
        JournalCheck {
            manifest,
            unmarked,
            files,
        }
    }

    pub fn verdict(&self, id: JournalId) -> Verdict {
        let mut journals = self.manifest.journals.iter();
        let damage = match journals.rfind(|journal| journal.id == id) {
            Some(journal) if journal.files.is_empty() => Some("its files are missing".to_owned()),
            Some(journal) => journal.files.iter().find_map(|listed| {
                let damage = compare(id, listed, self.files.get(&listed.number))?;
                Some(format!("{}: {damage}", journal::name(listed.number)))
            }),
            // Either the manifest is lost, or the journal ended before it took a batch.
            None if self.files_of(id).next().is_some() => self.files_of(id).find_map(|number| {
                let defect = self.files[&number].defect.as_ref()?;
                Some(format!("{}: {defect}", journal::name(number)))
            }),
            None => return Verdict::Absent,
        };
        damage.map_or(Verdict::Intact, Verdict::Damaged)
    }

    /// The numbers of the files that were found of a journal.
    pub fn files_of(&self, id: JournalId) -> impl Iterator<Item = u64> {
        let journals = self.manifest.journals.iter();
        let listed = journals.filter(move |journal| journal.id == id);
        let is_of_journal = move |number: u64, file: &FoundFile| {
            file.salt.is_some_and(|salt| id.use_of(salt).is_some())
                || listed.clone().any(|journal| owns(journal, number, file))
        };
        let files = self.files.iter();
        files.filter_map(move |(number, file)| is_of_journal(*number, file).then_some(*number))
    }
}

/// The damage of a listed file.
fn compare(id: JournalId, listed: &ListedFile, found: Option<&FoundFile>) -> Option<String> {
    let Some(found) = found else {
        return Some("it is missing".to_owned());
    };
    let found_use = found.salt.and_then(|salt| id.use_of(salt));
    if let Some(defect) = &found.defect {
        Some(defect.clone())
    } else if found.len < listed.len && found.len < found.end + SECTOR as u64 {
        // With a sector after the last record, it would be certain that no other one followed.
        Some(format!("it has {} of {} bytes", found.len, listed.len))
    } else if found.salt.is_none() {
        Some("its header is corrupt".to_owned())
    } else if found_use < id.use_of(listed.salt) {
        Some("it was replaced by an older file".to_owned())
    } else if found.salt == Some(listed.salt) && found.end < listed.end {
        Some(format!(
            "its records end at byte {}, but had reached byte {}",
            found.end, listed.end
        ))
    } else {
        None
    }
}

/// Whether a file belongs to a journal. Numbers start again after a clean stop, so they decide
/// only for a file without a header.
fn owns(journal: &ListedJournal, number: u64, file: &FoundFile) -> bool {
    match file.salt {
        Some(salt) => {
            journal.id.use_of(salt).is_some()
                || journal.files.iter().any(|listed| listed.salt == salt)
        }
        None => journal.numbers.contains(&number),
    }
}

/// An entry for the damaged files of no listed journal. Once it is in the manifest, a later start
/// does not suspect the logs that were repaired or created since.
fn list_damaged_files(
    manifest: &Manifest,
    files: &BTreeMap<u64, FoundFile>,
) -> Option<ListedJournal> {
    let damaged = files.iter().filter(|(number, file)| {
        let mut journals = manifest.journals.iter();
        file.defect.is_some() && !journals.any(|journal| owns(journal, **number, file))
    });
    let files = Vec::from_iter(damaged.map(|(number, file)| ListedFile {
        number: *number,
        salt: file.salt.unwrap_or(*number),
        len: file.len,
        end: file.end,
    }));
    Some(ListedJournal {
        id: JournalId(files.first()?.salt),
        numbers: files.first()?.number..=files.last()?.number,
        files,
    })
}
