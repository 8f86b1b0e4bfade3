//! Detects changes of one log's files on the simulated disks. A node with a storage bug is wrong about these.

use std::collections::BTreeMap;

use trialog_base::collect::map_of;
use trialog_sim_base::disk::Disk;
use trialog_wire::wire::batch::BatchHeader;

use trialog_sim_trace::{Event, Kind};

#[derive(Clone, Debug)]
pub struct WatchedLog {
    partition: String,
    /// The last event by node and file name. All segments together have the empty name.
    known: BTreeMap<i32, BTreeMap<String, Kind>>,
}

impl WatchedLog {
    pub fn new(partition: &str) -> WatchedLog {
        WatchedLog {
            partition: partition.to_owned(),
            known: BTreeMap::new(),
        }
    }

    pub fn observe(&mut self, at: u64, node: i32, disk: &Disk, out: &mut Vec<Event>) {
        let files = read(disk, &self.partition).unwrap_or_default();
        let known = self.known.entry(node).or_default();
        let gone = known
            .keys()
            .filter(|name| !files.contains_key(*name))
            .map(|name| {
                let name = if name.is_empty() {
                    &self.partition
                } else {
                    name
                };
                Kind::File {
                    name: name.clone(),
                    bytes: None,
                    synced_bytes: 0,
                }
            });
        let changed = files
            .iter()
            .filter(|(name, kind)| known.get(*name) != Some(kind));
        for kind in changed.map(|(_, kind)| kind.clone()).chain(gone) {
            out.push(Event::new(at, Some(node), kind).in_partition(&self.partition));
        }
        *known = files;
    }
}

fn read(disk: &Disk, dir: &str) -> Option<BTreeMap<String, Kind>> {
    let list = |root| {
        Some((
            root,
            disk.list(root, &[dir]).filter(|names| !names.is_empty())?,
        ))
    };
    let (root, names) = (0..disk.roots()).find_map(list)?;
    let durable = disk.durable_files(root, dir);
    let content = |name: &str| disk.content(root, &[dir], name).unwrap_or_default();
    let (start, end) = ends(names.iter().map(|name| (name.as_str(), content(name))));
    let (_, synced) = ends(durable.iter().map(|(name, content)| (*name, *content)));
    let mut files = map_of([(String::new(), Kind::Disk { start, end, synced })]);
    for name in names.iter().filter(|name| !name.ends_with(".log")) {
        let synced_bytes = durable
            .get(name.as_str())
            .map_or(0, |content| content.len());
        files.insert(
            name.clone(),
            Kind::File {
                name: name.clone(),
                bytes: Some(content(name).len()),
                synced_bytes,
            },
        );
    }
    Some(files)
}

/// The first and the end offset of the segments in these files.
fn ends<'a>(files: impl Iterator<Item = (&'a str, &'a [u8])>) -> (i64, i64) {
    let segments: BTreeMap<i64, &[u8]> =
        map_of(files.filter_map(|(name, content)| {
            Some((name.strip_suffix(".log")?.parse().ok()?, content))
        }));
    let start = segments.keys().next().copied().unwrap_or(0);
    let last = segments.iter().next_back();
    let end = last.map_or(0, |(base, content)| end(*base, content));
    (start, end)
}

/// The offset after the last complete batch of a segment.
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
