//! The names of the empty files that describe a segment: `trialog-KIND-BASE-VALUE.deleted`.
//!
//! A marker must outlast the files that it describes, so `rm BASE.*` and `rm *index*` do not match
//! its name. Apache Kafka and earlier releases remove unknown files that end in `.deleted` when they
//! open a log, so no marker outlives a change that they make.

use trialog_base::io::Name;
use trialog_wire::ids::Offset;

use super::names::{DELETED, file_name, name, parse_file_name};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Version {
    /// `BASE.KIND-VALUE.deleted`, of release 0.5.0. A start adds the current name.
    One,
    Two,
}

/// How the names of one kind of marker begin.
pub(super) struct MarkerName {
    /// After the base offset, in version 1.
    pub infix: &'static str,
    pub prefix: &'static str,
}

impl MarkerName {
    pub fn format(&self, version: Version, base: Offset, value: &str) -> Name {
        match version {
            Version::One => file_name(base, &format!("{}{value}{DELETED}", self.infix)),
            Version::Two => name(format!("{}{base}-{value}{DELETED}", self.prefix)),
        }
    }

    pub fn parse<'a>(&self, text: &'a str) -> Option<(Version, Offset, &'a str)> {
        let text = text.strip_suffix(DELETED)?;
        if let Some(fields) = text.strip_prefix(self.prefix) {
            let (base, value) = fields.split_once('-')?;
            return Some((Version::Two, Offset(base.parse().ok()?), value));
        }
        let (base, suffix) = parse_file_name(text)?;
        Some((Version::One, base, suffix.strip_prefix(self.infix)?))
    }
}
