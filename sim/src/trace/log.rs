//! What stands in the log that a story is about: how far it goes, and how far the medium has it.
//!
//! Reads the simulated disk; owns no state but what it saw.

use std::collections::BTreeMap;

use trialog_core::wire::batch::BatchHeader;

use super::offsets;
use crate::disk::Disk;

/// A directory of a log as it is at one moment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Shape {
    /// Its first offset, by its first segment.
    start: i64,
    /// One past its last offset.
    end: i64,
    /// One past the last offset that a power cut leaves.
    synced: i64,
    /// The bytes of its other files: as the process sees them, and on the medium.
    beside: BTreeMap<String, [usize; 2]>,
}

/// The first and the end offset of the segments in these files.
fn ends<'a>(files: impl Iterator<Item = (&'a str, &'a [u8])>) -> (i64, i64) {
    let segments: BTreeMap<i64, &[u8]> = files
        .filter_map(|(name, content)| Some((name.strip_suffix(".log")?.parse().ok()?, content)))
        .collect();
    let start = segments.keys().next().copied().unwrap_or(0);
    let last = segments.iter().next_back();
    let end = last.map_or(0, |(base, content)| end(*base, content));
    (start, end)
}

/// The offset after the last whole batch of a segment.
fn end(base: i64, mut content: &[u8]) -> i64 {
    let mut end = base;
    while let Ok(header) = BatchHeader::decode(content) {
        let Some(rest) = content.get(header.size()..) else {
            break;
        };
        if header.base_offset.0 < end || header.size() == 0 {
            break;
        }
        end = header.next_offset().0;
        content = rest;
    }
    end
}

impl Shape {
    /// The directory of this name, wherever it is; `None` if it is nowhere.
    pub(super) fn of(disk: &Disk, dir: &str) -> Option<Shape> {
        let (root, names) = (0..disk.roots()).find_map(|root| {
            Some((
                root,
                disk.list(root, &[dir]).filter(|names| !names.is_empty())?,
            ))
        })?;
        let lasting = disk.lasting(root, dir);
        let content = |name: &str| disk.content(root, &[dir], name).unwrap_or_default();
        let (start, end) = ends(names.iter().map(|name| (name.as_str(), content(name))));
        let (_, synced) = ends(lasting.iter().map(|(name, content)| (*name, *content)));
        let beside = names.iter().filter(|name| !name.ends_with(".log"));
        let beside = beside.map(|name| {
            let durable = lasting
                .get(name.as_str())
                .map_or(0, |content| content.len());
            (name.clone(), [content(name).len(), durable])
        });
        Some(Shape {
            start,
            end,
            synced,
            beside: beside.collect(),
        })
    }

    /// What has happened to the log since `before`, in words; nothing if nothing has.
    pub(super) fn since(&self, before: &Shape) -> Option<String> {
        let mut news = Vec::new();
        if self.end > before.end {
            let what = offsets(before.end, self.end);
            news.push(format!("{what} appended"));
        }
        if self.end < before.end {
            news.push(format!(
                "truncated from offset {} to {}",
                before.end, self.end
            ));
        }
        if self.synced != before.synced {
            news.push(format!("synced up to offset {}", self.synced));
        }
        if self.start != before.start {
            news.push(format!("log start offset {} is on disk", self.start));
        }
        (!news.is_empty()).then(|| news.join("; "))
    }

    /// What has happened since `before` to the files whose names begin like this.
    pub(super) fn beside(&self, before: &Shape, name: &str) -> Option<String> {
        let own = |(file, _): &(&String, &[usize; 2])| file.starts_with(name);
        let changed = self.beside.iter().filter(own);
        let changed = changed.filter(|(file, now)| before.beside.get(*file) != Some(*now));
        let changed = changed.map(|(file, [now, synced])| {
            format!("{} has {now} bytes, {synced} synced", short(file))
        });
        let gone = before.beside.iter().filter(own);
        let gone = gone.filter(|(file, _)| !self.beside.contains_key(*file));
        let gone = gone.map(|(file, _)| format!("{} is deleted", short(file)));
        let news: Vec<String> = changed.chain(gone).collect();
        (!news.is_empty()).then(|| news.join("; "))
    }

    /// What a fault took of the log as it was `before`, in words.
    pub(super) fn lost(&self, before: &Shape) -> String {
        let mut lost = Vec::new();
        if self.end < before.end {
            lost.push(offsets(self.end.max(before.start), before.end));
        }
        let files = before
            .beside
            .iter()
            .filter(|(name, before)| self.beside.get(*name).is_none_or(|now| now[0] < before[0]));
        let files: Vec<&str> = files.map(|(name, _)| short(name)).collect();
        if !files.is_empty() {
            lost.push(format!("all or a part of {}", files.join(", ")));
        }
        match lost.is_empty() {
            true => "nothing".to_owned(),
            false => lost.join(" and "),
        }
    }
}

/// The name of a file without the zeros that it begins with.
fn short(name: &str) -> &str {
    let short = name.trim_start_matches('0');
    match short.starts_with('.') {
        true => &name[name.len() - short.len() - 1..],
        false => short,
    }
}
