//! The contents of a log directory at one time, and the edits that damage it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use trialog_log_format::checksum_marker::ChecksumMarker;
use trialog_log_format::length_marker::LengthMarker;
use trialog_log_format::names::parse_file_name;
use trialog_log_format::{journal, journal_link};
use trialog_wire::ids::Offset;
use trialog_wire::wire::batch::BatchHeader;

use super::table::matches;
use super::{Cell, How, Kind, Outcome};
use crate::choice::Draws;

/// The most bytes that [`How::Zeroed`] clears: one sector.
const ZEROED_MAX: usize = 512;
/// The bytes of the two fields of a batch that its CRC does not cover.
const BASE_OFFSET: Range<usize> = 0..8;
const LEADER_EPOCH: Range<usize> = 12..16;

/// The files and folders of a log directory, by their [paths](Kind::of).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Snapshot(BTreeMap<String, Vec<u8>>);

/// A cell of the table, applied to one file or folder.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Damage {
    /// The cell.
    pub cell: Cell,
    /// The [path](Kind::of) of the file or folder.
    pub path: String,
    /// The changes to the log directory.
    pub edits: Vec<Edit>,
    /// What a lone node must do.
    pub outcome: Outcome,
}

impl Damage {
    /// The name of the folder that it is in, or is; empty for the log directory and its own files.
    #[must_use]
    pub fn folder(&self) -> &str {
        folder_of(&self.path).trim_end_matches('/')
    }
}

/// One change to a log directory. The edits of a damage are in the order in which they can be applied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Edit {
    /// Removes a file or an empty folder.
    Remove(String),
    /// Creates a folder or a file, or overwrites a file in place.
    Write(String, Vec<u8>),
}

impl Edit {
    fn path(&self) -> &str {
        let (Edit::Remove(path) | Edit::Write(path, _)) = self;
        path
    }
}

/// Where the damage of a file begins. A file consists of units: the records of a journal, the batches of a segment, or else two halves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Extent {
    /// The unit, counted from the last, which is 1. A file with fewer units is damaged in its first.
    pub depth: usize,
    /// The position within that unit, modulo its length.
    pub byte: usize,
}

impl Extent {
    /// Favours the last units and their boundaries, where damage is hardest to detect.
    #[must_use]
    pub fn draw(draws: &mut Draws) -> Extent {
        let depths = draws.pick(&[1, 3, 3, 10, 50]);
        let bytes = draws.pick(&[1, 130, 1 << 20]);
        Extent {
            depth: 1 + draws.index(depths),
            byte: draws.index(bytes),
        }
    }
}

impl FromIterator<(String, Vec<u8>)> for Snapshot {
    fn from_iter<T: IntoIterator<Item = (String, Vec<u8>)>>(entries: T) -> Snapshot {
        let root = (String::new(), Vec::new());
        Snapshot(entries.into_iter().chain([root]).collect())
    }
}

impl Snapshot {
    /// The first path that the table has no row for.
    #[must_use]
    pub fn unknown_path(&self) -> Option<&str> {
        let mut paths = self.0.keys().map(String::as_str);
        paths.find(|path| Kind::of(path).is_none())
    }

    /// Each path and its content.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &[u8])> {
        (self.0.iter()).map(|(path, content)| (path.as_str(), content.as_slice()))
    }

    /// Whether it has this file or folder.
    #[must_use]
    pub fn contains(&self, path: &str) -> bool {
        self.0.contains_key(path)
    }

    /// The kinds of its files and folders.
    #[must_use]
    pub fn kinds(&self) -> BTreeSet<Kind> {
        self.0.keys().filter_map(|path| Kind::of(path)).collect()
    }

    /// The paths that the cell can damage. Of the journal files, and of the numbered files of one folder, the newest is the last.
    #[must_use]
    pub fn targets(&self, cell: Cell, older: &Snapshot) -> Vec<&str> {
        let targets = self.0.iter().filter(move |(path, content)| {
            Kind::of(path) == Some(cell.kind)
                && match cell.how {
                    _ if cell.kind.is_folder() && !is_folder(path) => false,
                    How::Missing | How::Matched => true,
                    How::Older => {
                        older.0.contains_key(*path) && !self.below(path).eq(older.below(path))
                    }
                    _ if is_folder(path) => self.below(path).nth(1).is_some(),
                    _ => !units(cell.kind, content).is_empty(),
                }
        });
        let mut targets = Vec::from_iter(targets.map(|(path, _)| path.as_str()));
        if cell.kind == Kind::Journal {
            targets.sort_by_cached_key(|path| last_round(&self.0[*path]));
        }
        targets
    }

    /// Draws one of the [targets](Snapshot::targets) that `is_allowed`. Half of the time it is the newest in its folder.
    pub fn draw_target(
        &self,
        cell: Cell,
        older: &Snapshot,
        is_allowed: impl Fn(&str) -> bool,
        draws: &mut Draws,
    ) -> Option<&str> {
        let mut targets = self.targets(cell, older);
        targets.retain(|path| is_allowed(path));
        let any = draws.choose(targets.iter().copied())?;
        let folder = folder_of(any);
        let newest = targets.into_iter().rfind(|path| path.starts_with(folder));
        newest.filter(|_| draws.one_in(2)).or(Some(any))
    }

    /// The outcome of a damage. It differs from that of its cell where the files around it reveal more, or less.
    fn outcome(&self, cell: Cell, path: &str, edits: &[Edit]) -> Outcome {
        let content = &self.0[path];
        let left = match edits {
            [Edit::Write(_, left)] => left.as_slice(),
            _ => &[],
        };
        match cell.kind {
            // The first record of a file names the last round of its predecessor.
            Kind::Journal if self.has_later_journal(content) => Outcome::Reported,
            Kind::TransactionIndex
                if edits
                    .iter()
                    .all(|edit| self.checksum_markers(edit.path()) == 1) =>
            {
                Outcome::Unaffected
            }
            Kind::Segment | Kind::MetadataSegment if content.starts_with(left) => {
                if self.has_length_marker(path) {
                    Outcome::Reported
                } else if self.is_closed_segment(path) {
                    Outcome::Hole
                } else {
                    cell.kind.outcome(How::Shortened)
                }
            }
            Kind::Segment | Kind::MetadataSegment if cell.how == How::Flipped => {
                let flipped = content.iter().zip(left).position(|(old, new)| old != new);
                let starts = units(cell.kind, content);
                let is_last = flipped >= starts.last().copied();
                let within = starts
                    .iter()
                    .filter_map(|start| flipped?.checked_sub(*start))
                    .min();
                match within {
                    // No later batch contradicts the gap before it.
                    Some(at) if is_last && BASE_OFFSET.contains(&at) => Outcome::Hole,
                    // The batch has moved within a gap of compaction, so the segment is one that
                    // the cleaner could have written. The sparse index need not have the batch.
                    Some(at) if BASE_OFFSET.contains(&at) && is_ordered(path, left, &starts) => {
                        Outcome::Hole
                    }
                    Some(at) if LEADER_EPOCH.contains(&at) => Outcome::WrongEpochs,
                    _ => cell.outcome(),
                }
            }
            _ => cell.outcome(),
        }
    }

    /// Whether a marker has the length of the segment at `path`. A closed segment lacks one only if
    /// its node crashed while it closed, compacted or deleted that segment, or had a full disk.
    fn has_length_marker(&self, path: &str) -> bool {
        let mut markers = self.names_beside(path).filter_map(LengthMarker::parse);
        markers.any(|marker| Some(marker.base) == base_of(path))
    }

    /// Counts the markers of the transaction index at `path`. A crash while it is written can leave
    /// none, or two.
    fn checksum_markers(&self, path: &str) -> usize {
        let markers = self.names_beside(path).filter_map(ChecksumMarker::parse);
        markers
            .filter(|marker| Some(marker.base) == base_of(path))
            .count()
    }

    /// The names of the files in the folder of `path`.
    fn names_beside<'a>(&'a self, path: &'a str) -> impl Iterator<Item = &'a str> {
        let folder = folder_of(path);
        let names = self.below(folder).map(|(path, _)| &path[folder.len()..]);
        names.filter(|name| !name.is_empty() && !name.contains('/'))
    }

    /// A closed segment or a transaction index in `folder` whose loss no marker would reveal.
    #[must_use]
    pub fn unmarked_file<'a>(&'a self, folder: &'a str) -> Option<&'a str> {
        let mut paths = self.below(folder).map(|(path, _)| path.as_str());
        paths.find(|path| {
            if path.ends_with(".txnindex") {
                self.checksum_markers(path) == 0
            } else {
                self.is_closed_segment(path) && !self.has_length_marker(path)
            }
        })
    }

    /// Whether the path is a segment that a later one follows.
    #[must_use]
    pub fn is_closed_segment(&self, path: &str) -> bool {
        path.ends_with(".log") && self.segments_beside(path).next_back() != Some(path)
    }

    fn segments_beside<'a>(&'a self, path: &'a str) -> impl DoubleEndedIterator<Item = &'a str> {
        let paths = self.below(folder_of(path)).map(|(path, _)| path.as_str());
        paths.filter(|path| path.ends_with(".log"))
    }

    fn has_later_journal(&self, content: &[u8]) -> bool {
        let journals = self
            .iter()
            .filter(|(path, _)| Kind::of(path) == Some(Kind::Journal));
        let mut rounds = journals.filter_map(|(_, content)| last_round(content));
        last_round(content).is_some_and(|(incarnation, round)| {
            rounds.any(|later| later.0 == incarnation && later.1 > round + 1)
        })
    }

    /// The damage to one of the [targets](Snapshot::targets) of the cell.
    #[must_use]
    pub fn damage(&self, cell: Cell, path: &str, extent: Extent, older: &Snapshot) -> Damage {
        let edits = self.edits(cell, path, extent, older);
        Damage {
            cell,
            path: path.to_owned(),
            outcome: self.outcome(cell, path, &edits),
            edits,
        }
    }

    /// The journal's volume returns to `older`, or is replaced by an empty one, while the log
    /// directory stays. `None` if that changes nothing, or if the journal is not there.
    #[must_use]
    pub fn damage_journal_volume(&self, older: Option<&Snapshot>) -> Option<Damage> {
        let cell = |how| Cell {
            kind: Kind::Journal,
            how,
        };
        let (none, extent) = (Snapshot::default(), Extent { depth: 1, byte: 0 });
        let mut edits = self.edits(cell(How::Older), "", extent, older.unwrap_or(&none));
        edits.retain(|edit| journal_link::is_linked(edit.path()));
        let cell = cell(older.map_or(How::Matched, |_| How::Older));
        let path = edits.first()?.path().to_owned();
        self.contains(journal_link::FILE).then(|| Damage {
            cell,
            path,
            outcome: cell.outcome(),
            edits,
        })
    }

    fn edits(&self, cell: Cell, path: &str, extent: Extent, older: &Snapshot) -> Vec<Edit> {
        let remove = |keeps: &dyn Fn(&str) -> bool| {
            let paths = self.below(path).rev().map(|(path, _)| path);
            // A log directory is a mount point, so it stays.
            let removed = paths.filter(|path| !path.is_empty() && !keeps(path));
            Vec::from_iter(removed.cloned().map(Edit::Remove))
        };
        match cell.how {
            How::Missing => remove(&|_| false),
            How::Matched => {
                let (folder, name) = path.split_at(folder_of(path).len());
                let pattern = cell.kind.shell_pattern(name).unwrap_or_default();
                let matched = self
                    .names_beside(path)
                    .filter(|name| matches(&pattern, name));
                Vec::from_iter(matched.map(|name| Edit::Remove(format!("{folder}{name}"))))
            }
            How::Empty if is_folder(path) => remove(&|other| other == path),
            How::Older => {
                let mut edits = remove(&|other| older.0.contains_key(other));
                let changed = (older.below(path))
                    .filter(|(path, content)| self.0.get(*path) != Some(content));
                edits.extend(changed.map(|(path, old)| Edit::Write(path.clone(), old.clone())));
                edits
            }
            How::Empty | How::Shortened | How::ZeroedEnd | How::Zeroed | How::Flipped => {
                let content = damage_bytes(cell, self.0[path].clone(), extent);
                vec![Edit::Write(path.to_owned(), content)]
            }
        }
    }

    /// The entry at `path` and, if that is a folder, all within it.
    fn below<'a>(
        &'a self,
        path: &'a str,
    ) -> impl DoubleEndedIterator<Item = (&'a String, &'a Vec<u8>)> {
        let last = match path {
            _ if is_folder(path) => format!("{path}{}", char::MAX),
            _ => path.to_owned(),
        };
        self.0.range(path.to_owned()..=last)
    }
}

/// Whether the offsets of the batches at `starts` ascend from the base of the segment at `path`.
fn is_ordered(path: &str, content: &[u8], starts: &[usize]) -> bool {
    let end = base_of(path).and_then(|base| {
        starts.iter().try_fold(base, |end, start| {
            let header = BatchHeader::decode(&content[*start..]).ok()?;
            (header.base_offset >= end).then(|| header.next_offset())
        })
    });
    end.is_some()
}

/// The incarnation and round of a journal file's last record.
fn last_round(content: &[u8]) -> Option<(u64, u64)> {
    let file = journal::decode(content).ok()?;
    Some((file.incarnation, file.records.last()?.table.round.0))
}

/// `FOLDER/`, or nothing at the top of a log directory.
fn folder_of(path: &str) -> &str {
    &path[..path.find('/').map_or(0, |slash| slash + 1)]
}

/// The offset in the name of a segment's file.
fn base_of(path: &str) -> Option<Offset> {
    Some(parse_file_name(&path[folder_of(path).len()..])?.0)
}

fn is_folder(path: &str) -> bool {
    path.is_empty() || path.ends_with('/')
}

fn damage_bytes(cell: Cell, mut content: Vec<u8>, extent: Extent) -> Vec<u8> {
    let starts = units(cell.kind, &content);
    let index = starts.len().saturating_sub(extent.depth.max(1));
    let start = starts[index];
    // Zeros follow the last record of a journal, and damage to them would change nothing.
    let used = content.iter().rposition(|byte| *byte != 0).unwrap_or(0) + 1;
    let end = starts
        .get(index + 1)
        .copied()
        .unwrap_or(used)
        .max(start + 1);
    let at = start + extent.byte % (end - start);
    match cell.how {
        How::Empty => content.clear(),
        How::Shortened => content.truncate(at),
        How::ZeroedEnd => content[at..].fill(0),
        How::Zeroed => content[at..end.min(at + ZEROED_MAX)].fill(0),
        How::Flipped => content[at] ^= 1 << (extent.byte / 3 % 8),
        How::Missing | How::Older | How::Matched => unreachable!("{cell} does not edit bytes"),
    }
    content
}

/// The position of each unit of a file.
fn units(kind: Kind, content: &[u8]) -> Vec<usize> {
    let mut starts = Vec::new();
    if kind == Kind::Journal {
        let records = journal::decode(content).unwrap_or_default().records;
        starts.extend(records.iter().map(|record| record.table.position as usize));
    } else if matches!(kind, Kind::Segment | Kind::MetadataSegment) {
        let mut at = 0;
        while let Some(Ok(header)) = content.get(at..).map(BatchHeader::decode) {
            starts.push(at);
            at += header.size().max(1);
        }
    } else {
        starts.extend([0, content.len() / 2]);
        starts.dedup();
    }
    starts.retain(|start| *start < content.len());
    starts
}

#[cfg(test)]
mod tests {
    use super::*;

    fn snapshot(files: &[(&str, &str)]) -> Snapshot {
        let files = files.iter();
        Snapshot::from_iter(files.map(|(path, text)| ((*path).to_owned(), Vec::from(*text))))
    }

    #[test]
    fn each_way_edits_only_its_target() {
        let older = snapshot(&[("t-1/", ""), ("t-1/0.index", "ab"), ("t-1/0.log", "x")]);
        let now = snapshot(&[
            ("t-1/", ""),
            ("t-1/0.index", "abcd"),
            ("t-1/7.index", ""),
            ("t-10/", ""),
        ]);
        let edits = |cell: &str| {
            let cell = cell.parse().expect("a cell");
            let path = now.targets(cell, &older)[0];
            now.damage(cell, path, Extent { depth: 1, byte: 0 }, &older)
                .edits
        };
        let write = |path: &str, text: &str| Edit::Write(path.to_owned(), Vec::from(text));
        let remove = |path: &str| Edit::Remove(path.to_owned());
        for (how, left) in [
            ("empty", ""),
            ("shortened", "ab"),
            ("zeroed-end", "ab\0\0"),
            ("flipped", "abbd"),
            ("older", "ab"),
        ] {
            let cell = format!("offset-index {how}");
            assert_eq!(edits(&cell), [write("t-1/0.index", left)], "{how}");
        }
        let files = [remove("t-1/7.index"), remove("t-1/0.index")];
        assert_eq!(edits("partition-folder empty"), files);
        assert_eq!(edits("partition-folder missing")[2..], [remove("t-1/")]);
        assert_eq!(
            edits("partition-folder older"),
            [
                remove("t-1/7.index"),
                write("t-1/0.index", "ab"),
                write("t-1/0.log", "x")
            ]
        );
    }
}
