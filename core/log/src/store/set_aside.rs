//! The directories that mark the unfinished repairs.

use std::collections::{BTreeMap, BTreeSet};

use trialog_base::io::Name;

use crate::format::LogKey;
use crate::format::names::{StrayKind, parse_stray_name, repaired_name};

/// The directories that were set aside, each with its index in `log.dirs`.
#[derive(Clone, Debug, Default)]
pub struct RepairMarkers {
    pub(super) unfinished: BTreeMap<LogKey, Vec<(usize, Name)>>,
    /// The unfinished repairs whose full disk has been reported to the operator.
    pub(super) reported_full: BTreeSet<LogKey>,
}

impl RepairMarkers {
    /// Remembers a directory, if its name is that of an unfinished repair.
    pub(super) fn add(&mut self, dir: usize, name: Name) {
        if let Some((StrayKind::Repairing, Some(key))) = parse_stray_name(name.as_str()) {
            self.unfinished.entry(key).or_default().push((dir, name));
        }
    }

    /// The name of a directory that was set aside as `name`. Its repair may have ended since.
    pub(super) fn current_name(&self, name: Name) -> Name {
        match parse_stray_name(name.as_str()) {
            Some((StrayKind::Repairing, Some(key))) if !self.unfinished.contains_key(&key) => {
                repaired_name(name.as_str())
            }
            _ => name,
        }
    }
}
