//! Where the nodes of a test keep their journals.

use std::fs;
use std::path::{Path, PathBuf};

use trialog_log::format::journal_link::{self, JournalLink};

/// A test's choice. `TRIALOG_JOURNAL` overrides it: `shared`, `separate`, or `other`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Layout {
    /// In the log directory.
    Shared,
    /// In a `trialog.journal.dir` beside it.
    Separate,
}

impl Layout {
    /// Whether the journal is separate, after the override.
    pub fn is_separate(self) -> bool {
        match std::env::var("TRIALOG_JOURNAL").as_deref() {
            Ok("shared") => false,
            Ok("separate") => true,
            Ok("other") => self == Layout::Shared,
            Ok(value) => panic!("TRIALOG_JOURNAL={value}: use shared, separate or other"),
            Err(_) => self == Layout::Separate,
        }
    }

    /// The property for a setup or a cluster.
    pub fn property(self) -> (&'static str, &'static str) {
        let path = if self.is_separate() {
            "{data}.journal"
        } else {
            ""
        };
        ("trialog.journal.dir", path)
    }
}

/// The directory with the journal files of a running or crashed log directory.
pub fn journal_folder(data: &Path) -> PathBuf {
    let link = fs::read(data.join(journal_link::FILE)).unwrap_or_default();
    JournalLink::decode(&link).map_or_else(|| data.to_owned(), |link| link.path.into())
}
