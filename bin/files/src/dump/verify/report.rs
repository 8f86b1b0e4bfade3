//! Prints faults as they are found, then a summary with advice for each kind.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use trialog_terminal::exit::Failure;
use trialog_terminal::output::counted;

use crate::dump::files;
use crate::dump::value::{Fields, Output, Value, fields};

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// Data that was synced is wrong or missing.
    Corruption,
    /// A crash interrupted a write that was not synced yet.
    TornTail,
    /// The files do not show which of the two it is.
    Damage,
    /// A file that can be rebuilt from the segments is wrong.
    Index,
    Checkpoint,
    Unreadable,
}

impl Kind {
    fn name(self) -> &'static str {
        match self {
            Kind::Corruption => "corruption",
            Kind::TornTail => "torn-tail",
            Kind::Damage => "damage",
            Kind::Index => "index",
            Kind::Checkpoint => "checkpoint",
            Kind::Unreadable => "unreadable",
        }
    }

    fn advice(self) -> &'static str {
        match self {
            Kind::Corruption => {
                "This copy has lost data. The broker replicates it again from another replica. If there is none, \
                 `trialog recover --partitions` keeps the remaining records and lists the lost offsets."
            }
            Kind::TornTail => {
                "This is normal after a crash. The next start truncates the log there."
            }
            Kind::Damage => {
                "The files do not show whether this data was synced. Copy the directory before you start the node, \
                 which may truncate the log there."
            }
            Kind::Index => {
                "No record is lost. Delete a wrong .index or .timeindex file, and the next start rebuilds it. \
                 The node itself discards a malformed .snapshot or .txnindex file."
            }
            Kind::Checkpoint => "The file is wrong, but the records may be intact.",
            Kind::Unreadable => "Check the permissions and the kernel log.",
        }
    }
}

pub struct Report<'a> {
    /// `None` if the faults are only collected.
    output: Option<&'a mut Output>,
    /// The first failure to print.
    printed: Result<(), Failure>,
    faults: BTreeMap<Kind, usize>,
    /// The first fault of each kind, with the name of its file unless that is a partition.
    pub first_faults: BTreeMap<Kind, String>,
    pub partitions: usize,
    pub segments: usize,
    pub records: usize,
    pub bytes: u64,
    /// Segments whose indexes were not checked, because recovery rebuilds them.
    pub unchecked_indexes: usize,
}

impl<'a> Report<'a> {
    pub fn new(output: Option<&'a mut Output>) -> Report<'a> {
        Report {
            output,
            printed: Ok(()),
            faults: BTreeMap::new(),
            first_faults: BTreeMap::new(),
            partitions: 0,
            segments: 0,
            records: 0,
            bytes: 0,
            unchecked_indexes: 0,
        }
    }

    pub fn fault(&mut self, kind: Kind, file: &Path, position: u64, message: &str) {
        *self.faults.entry(kind).or_default() += 1;
        self.first_faults
            .entry(kind)
            .or_insert_with(|| match file.is_dir() {
                true => message.to_owned(),
                false => format!("{}: {message}", files::name(file)),
            });
        let kind = kind.name();
        let text = format!("{kind}: {} at byte {position}: {message}", file.display());
        let json =
            fields![kind: Value::word(kind), file: file, position: position, message: message];
        self.print("fault", json, &text);
    }

    pub fn unreadable(&mut self, file: &Path, position: u64, error: &io::Error) {
        self.fault(Kind::Unreadable, file, position, &error.to_string());
    }

    /// Reports something that is not a fault.
    pub fn note(&mut self, file: &Path, message: &str) {
        let text = format!("note: {}: {message}", file.display());
        self.print("note", fields![file: file, message: message], &text);
    }

    /// Fails with exit code 1 if there is a fault.
    pub fn finish(mut self) -> Result<(), Failure> {
        let faults: usize = self.faults.values().sum();
        let json = fields![
            partitions: self.partitions,
            segments: self.segments,
            records: self.records,
            bytes: self.bytes,
            unchecked_indexes: self.unchecked_indexes,
            faults: faults,
        ];
        let text = format!(
            "Checked {}, {}, {} and {} bytes: {}.",
            counted(self.partitions, "partition"),
            counted(self.segments, "segment"),
            counted(self.records, "record"),
            self.bytes,
            counted(faults, "fault"),
        );
        self.print("summary", json, &text);
        self.printed?;
        if let Some(output) = self.output.filter(|output| !output.is_json) {
            if self.unchecked_indexes > 0 {
                let segments = counted(self.unchecked_indexes, "segment");
                output.sentence(&format!(
                    "The indexes of {segments} were not checked: there is no sign of a clean shutdown, so recovery rebuilds them."
                ))?;
            }
            for (kind, count) in &self.faults {
                let (name, advice) = (kind.name(), kind.advice());
                output.sentence(&format!("{name} ({count}): {advice}"))?;
            }
        }
        match faults {
            0 => Ok(()),
            _ => Err(Failure::failed("")),
        }
    }

    fn print(&mut self, kind: &str, json: Fields, text: &str) {
        if let (Some(output), Ok(())) = (&mut self.output, &self.printed) {
            let printed = match output.is_json {
                true => output.line(kind, json),
                false => output.sentence(text),
            };
            self.printed = printed.and_then(|()| output.flush());
        }
    }
}
