//! Files and directories, each with the changes that a power loss may undo.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::Draws;

const SECTOR: usize = 512;

#[derive(Clone, Debug)]
pub(crate) enum Change {
    Write(usize, Bytes),
    Truncate(usize),
    /// A write up to here that a failed sync dropped: it is in the cache only.
    Dropped(usize),
}

#[derive(Clone, Debug, Default)]
pub(crate) struct File {
    pub durable: Vec<u8>,
    /// Since then, in order; the first `synced` of them are durable too.
    pub changes: Vec<Change>,
    pub synced: usize,
    pub now: Vec<u8>,
    /// Its name and its open handles. Only a write-through disk counts them down.
    pub references: usize,
}

impl File {
    /// Keeps, tears by sectors, or drops each unsynced write.
    pub fn lose_power(&mut self, draws: &mut Draws) {
        let mut bytes = std::mem::take(&mut self.durable);
        for (at, change) in std::mem::take(&mut self.changes).iter().enumerate() {
            if at < self.synced || draws.one_in(2) {
                apply(&mut bytes, change);
            } else if let (Change::Write(from, data), true) = (change, draws.one_in(2)) {
                // Torn: some sectors arrive, in no order.
                for (n, sector) in data.chunks(SECTOR).enumerate() {
                    if draws.one_in(2) {
                        let torn = Bytes::copy_from_slice(sector);
                        apply(&mut bytes, &Change::Write(from + n * SECTOR, torn));
                    }
                }
            }
        }
        *self = File {
            durable: bytes.clone(),
            now: bytes,
            ..File::default()
        };
    }
}

pub(crate) fn apply(bytes: &mut Vec<u8>, change: &Change) {
    match change {
        Change::Write(_, data) if data.is_empty() => {}
        Change::Write(at, data) => {
            let end = at + data.len();
            if bytes.len() < end {
                bytes.resize(end, 0);
            }
            bytes[*at..end].copy_from_slice(data);
        }
        Change::Truncate(len) => bytes.resize(*len, 0),
        Change::Dropped(end) => bytes.resize((*end).max(bytes.len()), 0),
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Node {
    File(u64),
    Dir(u64),
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Dir {
    pub durable: BTreeMap<String, Node>,
    pub changes: Vec<Vec<(String, Option<Node>)>>,
    pub synced: usize,
    pub now: BTreeMap<String, Node>,
}

impl Dir {
    /// Keeps or drops each unsynced change of the entries.
    pub fn lose_power(&mut self, draws: &mut Draws) {
        let mut entries = std::mem::take(&mut self.durable);
        for (at, change) in std::mem::take(&mut self.changes).iter().enumerate() {
            if at < self.synced || draws.one_in(2) {
                apply_entries(&mut entries, change);
            }
        }
        *self = Dir {
            durable: entries.clone(),
            now: entries,
            ..Dir::default()
        };
    }
}

pub(crate) fn apply_entries(
    entries: &mut BTreeMap<String, Node>,
    change: &[(String, Option<Node>)],
) {
    for (name, node) in change {
        match node {
            Some(node) => entries.insert(name.clone(), *node),
            None => entries.remove(name),
        };
    }
}
