//! The directories of corrupt logs that `repairs` has set aside.

use std::collections::{BTreeMap, BTreeSet};

use trialog_base::io::Name;

use crate::format::frontier::LogKey;
use crate::format::names::parse_set_aside_name;

/// The directories that were set aside, each with its index in `log.dirs`.
#[derive(Clone, Debug, Default)]
pub struct Repairs {
    pub(super) unfinished: BTreeMap<LogKey, Vec<(usize, Name)>>,
    pub(super) finished: BTreeMap<LogKey, Vec<(usize, Name)>>,
    /// The unfinished repairs whose full disk has been reported to the operator.
    pub(super) reported_full: BTreeSet<LogKey>,
}

impl Repairs {
    /// Remembers a directory, if its name is that of a corrupt log.
    pub(super) fn add(&mut self, dir: usize, name: Name) {
        let (key, repairs) = match parse_set_aside_name(name.as_str()) {
            Some((key, true)) => (key, &mut self.finished),
            Some((key, false)) => (key, &mut self.unfinished),
            None => return,
        };
        repairs.entry(key).or_default().push((dir, name));
    }
}
