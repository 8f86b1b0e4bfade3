//! `trialog-unsynced-ID.tmp`: an empty file in a partition's directory. It says that the journal
//! with this id may hold the only copy of some of the log's records.
//!
//! The marker travels with the directory, so a log shows that it needs a journal wherever it is
//! found. Release 0.4.0 takes the file for a leftover and removes it when it recovers the log, so
//! no marker outlives a journal that such a release has retired.

const PREFIX: &str = "trialog-unsynced-";
const SUFFIX: &str = ".tmp";

/// More uses of files than a journal ever has.
const USES_MAX: u64 = 1 << 40;

/// The random id of the journal that one incarnation of a node writes in one log directory. The
/// salts of its files count up from it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct JournalId(pub u64);

impl JournalId {
    /// The salt of the journal's `nth` use of a file.
    #[must_use]
    pub fn salt(self, nth: u64) -> u64 {
        self.0.wrapping_add(nth)
    }

    /// The inverse of [`salt`](JournalId::salt); `None` for a salt of another journal.
    #[must_use]
    pub fn use_of(self, salt: u64) -> Option<u64> {
        Some(salt.wrapping_sub(self.0)).filter(|nth| *nth < USES_MAX)
    }
}

/// The name of the marker for a journal.
pub fn name(id: JournalId) -> String {
    format!("{PREFIX}{:016x}{SUFFIX}", id.0)
}

/// The inverse of [`name`].
pub fn parse(text: &str) -> Option<JournalId> {
    let digits = text.strip_prefix(PREFIX)?.strip_suffix(SUFFIX)?;
    let id = JournalId(u64::from_str_radix(digits, 16).ok()?);
    (name(id) == text).then_some(id)
}
