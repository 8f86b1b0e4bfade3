//! Evidence that a log directory is a copy. Tools such as cp, tar and rsync can preserve contents and modification times, but not inode
//! numbers or birth times. A block-level snapshot preserves all of them.

use std::fs::{self, Metadata};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use trialog_base::io::LogDirBoot;
use trialog_log::format::journal_link::{self, JournalLink};
use trialog_log::format::names::METADATA_LOG;
use trialog_quorum::state_file;
use trialog_wire::ids::DirId;

/// FAT rounds modification times down to this, but not birth times.
const TIME_GRANULARITY_MAX: Duration = Duration::from_secs(2);

/// Describes the log directory at `path` to a node that is about to start.
#[must_use]
pub fn describe(dir: DirId, path: &Path, journal_dir: Option<&Path>) -> LogDirBoot {
    let properties = fs::metadata(path.join("meta.properties"));
    LogDirBoot {
        dir,
        path: path.display().to_string(),
        fingerprint: properties.as_ref().map_or(0, fingerprint),
        created_ns: properties.as_ref().map_or(0, created_ns),
        copied: has_copied_journal(path)
            || has_copied_linked_journal(path, journal_dir)
            || has_copied_quorum_state(path),
    }
}

/// Describes a log directory that could not be opened, without any access to it.
#[must_use]
pub fn describe_unopened(dir: DirId, path: &Path) -> LogDirBoot {
    LogDirBoot {
        dir,
        path: path.display().to_string(),
        fingerprint: 0,
        created_ns: 0,
        copied: false,
    }
}

/// Leaves out the device number and the change time: a reboot can change the first, and `chown` changes the second.
fn fingerprint(file: &Metadata) -> u64 {
    let created = file.created().unwrap_or(UNIX_EPOCH);
    let created = created.duration_since(UNIX_EPOCH).unwrap_or_default();
    (created.as_secs() << 30 | u64::from(created.subsec_nanos())) ^ file.ino().reverse_bits()
}

/// The birth time, or else the change time. No tool can give a copy either of them.
fn created_ns(file: &Metadata) -> u64 {
    let birth = file.created().unwrap_or(UNIX_EPOCH);
    let birth = birth.duration_since(UNIX_EPOCH).unwrap_or_default();
    let time = if birth.is_zero() {
        Duration::from_secs(file.ctime().unsigned_abs())
            .saturating_add(Duration::from_nanos(file.ctime_nsec().unsigned_abs()))
    } else {
        birth
    };
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}

/// A backup of a stopped node has no journal. But every start replaces `quorum-state`, so a restore
/// over the existing files leaves one that was modified before it was created.
fn has_copied_quorum_state(path: &Path) -> bool {
    let file = fs::metadata(path.join(METADATA_LOG).join(state_file::FILE_NAME));
    let times = file.and_then(|file| Ok((file.created()?, file.modified()?)));
    times.is_ok_and(|(created, modified)| {
        let age = created.duration_since(modified);
        age.is_ok_and(|age| age > TIME_GRANULARITY_MAX)
    })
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
    fn a_quorum_state_modified_before_its_creation_is_a_copy() -> std::io::Result<()> {
        let home = tempfile::tempdir()?;
        let log = home.path().join(METADATA_LOG);
        fs::create_dir(&log)?;
        let state = fs::File::create(log.join(state_file::FILE_NAME))?;
        state.set_modified(state.metadata()?.modified()? - TIME_GRANULARITY_MAX / 2)?;
        assert!(!describe(DirId(0), home.path(), None).copied);
        state.set_modified(UNIX_EPOCH)?;
        let has_birth_times = state.metadata()?.created().is_ok();
        assert_eq!(
            describe(DirId(0), home.path(), None).copied,
            has_birth_times
        );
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
