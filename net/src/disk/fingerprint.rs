//! Evidence that a log directory is a copy. Tools such as cp, tar and rsync can preserve contents and modification times, but not inode
//! numbers or birth times. A block-level snapshot preserves all of them.

use std::fs::{self, Metadata};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::UNIX_EPOCH;

use trialog_core::ids::DirId;
use trialog_core::io::LogDirBoot;
use trialog_core::log::format::journal_link::{self, JournalLink};

/// Describes the log directory at `path` to a node that is about to start.
#[must_use]
pub fn describe(dir: DirId, path: &Path, journal_dir: Option<&Path>) -> LogDirBoot {
    let properties = fs::metadata(path.join("meta.properties"));
    LogDirBoot {
        dir,
        path: path.display().to_string(),
        fingerprint: properties.map_or(0, |file| fingerprint(&file)),
        copied: has_copied_journal(path) || has_copied_linked_journal(path, journal_dir),
    }
}

/// Leaves out the device number and the change time: a reboot can change the first, and `chown` changes the second.
fn fingerprint(file: &Metadata) -> u64 {
    let created = file.created().unwrap_or(UNIX_EPOCH);
    let created = created.duration_since(UNIX_EPOCH).unwrap_or_default();
    (created.as_secs() << 30 | u64::from(created.subsec_nanos())) ^ file.ino().reverse_bits()
}

/// rsync may skip `meta.properties`, which rarely changes, but replaces the journal, which changes with every sync. Earlier releases
/// left frontier files instead.
fn has_copied_journal(path: &Path) -> bool {
    let entries = fs::read_dir(path).into_iter().flatten().flatten();
    entries
        .filter(|entry| {
            let name = entry.file_name();
            ["trialog-journal-", "trialog-frontier-"]
                .iter()
                .any(|prefix| name.as_encoded_bytes().starts_with(prefix.as_bytes()))
        })
        .filter_map(|entry| entry.metadata().ok())
        .filter_map(|file| file.created().ok().zip(file.modified().ok()))
        .any(|(created, modified)| created > modified)
}

fn has_copied_linked_journal(path: &Path, journal_dir: Option<&Path>) -> bool {
    journal_dir.is_some_and(|journal_dir| {
        let link = fs::read(path.join(journal_link::FILE)).unwrap_or_default();
        JournalLink::decode(&link)
            .is_some_and(|link| has_copied_journal(&journal_dir.join(link.folder())))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_changes_the_fingerprint_and_a_rename_does_not() -> std::io::Result<()> {
        let home = tempfile::tempdir()?;
        let [original, copy, renamed] = ["a", "b", "c"].map(|name| home.path().join(name));
        for path in [&original, &copy] {
            fs::create_dir(path)?;
            fs::write(path.join("meta.properties"), "version=1")?;
        }
        let before = describe(DirId(0), &original, None).fingerprint;
        fs::rename(&original, &renamed)?;
        assert_eq!(describe(DirId(0), &renamed, None).fingerprint, before);
        assert_ne!(describe(DirId(0), &copy, None).fingerprint, before);
        Ok(())
    }

    #[test]
    fn a_journal_modified_before_its_creation_is_a_copy() -> std::io::Result<()> {
        let home = tempfile::tempdir()?;
        let journal = fs::File::create(home.path().join("trialog-journal-1"))?;
        assert!(!has_copied_journal(home.path()));
        journal.set_modified(UNIX_EPOCH)?;
        let has_birth_times = journal.metadata()?.created().is_ok();
        assert_eq!(has_copied_journal(home.path()), has_birth_times);
        Ok(())
    }
}
