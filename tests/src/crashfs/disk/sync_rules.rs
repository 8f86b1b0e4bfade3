//! Rules that omit syncs or freeze the disk, and the counts of requested and ignored syncs.

use super::Disk;
use std::collections::BTreeMap;

/// The target of a sync.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SyncKind {
    /// The bytes and length of a file.
    File,
    /// The entries of a directory.
    Directory,
}

/// A rule for some syncs: how a test shows that it would notice their absence.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rule {
    /// Of files or of directories.
    pub kind: SyncKind,
    /// Of paths that end so, a `/` before the first component: `/` is the root alone, an empty text every path.
    pub suffix: String,
    /// Which of them are omitted.
    pub what: Missing,
    /// If set, the rule applies only to the directory syncs that would make a change of this entry durable.
    entry: Option<String>,
    /// How many there have been since the rule was set.
    matched: u64,
}

impl Rule {
    /// A rule that has seen nothing yet.
    pub fn new(kind: SyncKind, suffix: &str, what: Missing) -> Rule {
        Rule {
            kind,
            suffix: suffix.to_owned(),
            what,
            entry: None,
            matched: 0,
        }
    }

    /// Narrows the rule to the directory syncs that find an unsynced change of the entry `name`. Concurrent operations sync a directory in
    /// any order and may share a sync, so a position alone does not identify one.
    pub fn covering(mut self, name: &str) -> Rule {
        self.entry = Some(name.to_owned());
        self
    }
}

/// Which syncs of a rule are not done.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Missing {
    /// All of them, until the rules are cleared. They still report success.
    Every,
    /// So many from the `nth` on, counted from 0, until the next power cut. They report success; the next one, which would do their work,
    /// freezes the disk.
    These {
        /// The first of them.
        nth: u64,
        /// How many.
        count: u64,
    },
    /// From this one on, counted from 0, until the next power cut: the sync freezes the disk.
    Freeze(u64),
}

impl Disk {
    /// Adds a rule for syncs.
    pub fn add_rule(&mut self, rule: Rule) {
        self.rules.push(rule);
    }

    /// Every sync is done again.
    pub fn clear_rules(&mut self) {
        self.rules.clear();
    }

    /// Has a rule frozen the disk?
    pub fn is_frozen(&self) -> bool {
        self.frozen
    }

    /// The number of requested syncs, done or ignored, by kind and path.
    pub fn syncs(&self) -> &BTreeMap<(SyncKind, String), u64> {
        &self.sync_counts
    }

    /// Syncs that a rule ignored.
    pub fn ignored(&self) -> u64 {
        self.ignored
    }

    pub(super) fn should_sync(&mut self, kind: SyncKind, ino: u64) -> bool {
        self.operations += 1;
        let path = self.path(ino);
        let (mut ignored, mut frozen) = (false, false);
        let shown = format!("/{path}");
        for rule in &mut self.rules {
            if rule.kind != kind || !shown.ends_with(&rule.suffix) {
                continue;
            }
            let is_unsynced = |entry: &String| {
                let mut names = self.pending.iter().flat_map(|change| &change.names);
                names.any(|(directory, name, _)| *directory == ino && name == entry)
            };
            if !rule.entry.as_ref().is_none_or(is_unsynced) {
                continue;
            }
            let nth = rule.matched;
            rule.matched += 1;
            match rule.what {
                Missing::Every => ignored = true,
                Missing::These { nth: first, count } => {
                    ignored |= (first..first + count).contains(&nth);
                    frozen |= nth >= first + count;
                }
                Missing::Freeze(from) => frozen |= nth >= from,
            }
        }
        *self.sync_counts.entry((kind, path)).or_insert(0) += 1;
        self.frozen |= frozen;
        self.ignored += u64::from(ignored && !frozen);
        !ignored && !frozen
    }
}
