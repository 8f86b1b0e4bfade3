//! Checks that no node deletes the only copy of a batch from a `-stray` directory.
//!
//! It reads the disks, and trusts no proof of the node. A fault may destroy the other copies while
//! the node has the segment open, so a copy counts if it exists at the opening or at the deletion.
//! In a compacted partition, it checks only the batches with a record that compaction would keep.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use trialog_base::io::{DiskOp, Name};
use trialog_base::work::{self, Job, JobResult, UnpackedBatch};
use trialog_log::format::names::{
    DELETE_SUFFIX, LOG, STRAY_SUFFIX, TAIL_FILE_PREFIX, parse_stray_name,
};
use trialog_sim_base::disk::Disk;
use trialog_sim_base::net::MachineId;
use trialog_sim_base::{Invariant, Subject};
use trialog_sim_env::{Actor, Env, Hook, Host, Signal, newest};
use trialog_sim_machine::{Machine, node_id};
use trialog_wire::ids::{DirId, Offset, PartitionIndex, Uuid};
use trialog_wire::wire::batch::{BatchHeader, checksum};

/// The last offset and the checksum of a batch.
type Batch = (i64, u32);

/// The checker of deletions.
#[derive(Clone, Debug, Default)]
pub struct StrayDeletions {
    /// The strays that the nodes have open.
    open: BTreeMap<(MachineId, DirId), OpenStray>,
}

#[derive(Clone, Debug)]
struct OpenStray {
    name: Name,
    /// The only copies in each segment, when the node last opened it.
    only_copies: BTreeMap<Name, BTreeSet<Batch>>,
}

impl<H: Host> Actor<H> for StrayDeletions {
    fn hooks(&self) -> &'static [Hook] {
        &[Hook::Process, Hook::Disk]
    }

    fn observe(&mut self, env: &mut Env<H>, machine: MachineId, signal: &mut Signal<'_>) {
        if let Signal::Starting { .. } = signal {
            self.open.retain(|(owner, _), _| *owner != machine);
        } else if let Signal::DiskRequest(op) = signal
            && let Some((stray, (offset, _))) = self.lost_by(&env.machines, machine, op)
        {
            let message = format!(
                "node {} deletes the batch that ends at offset {offset} from {stray}, although no replica has it intact",
                node_id(machine)
            );
            env.host
                .violate_of(Subject::Node(machine), Invariant::Lost, message);
        }
    }
}

impl StrayDeletions {
    /// A batch whose only copy `op` deletes.
    fn lost_by(
        &mut self,
        machines: &[Machine],
        machine: MachineId,
        op: &DiskOp,
    ) -> Option<(Name, Batch)> {
        if let DiskOp::OpenDir { name, dir, .. } = op
            && name.as_str().ends_with(STRAY_SUFFIX)
        {
            let stray = OpenStray {
                name: name.clone(),
                only_copies: BTreeMap::new(),
            };
            self.open.insert((machine, *dir), stray);
        } else if let DiskOp::CloseDir { dir } = op {
            self.open.remove(&(machine, *dir));
        } else if let DiskOp::Open { dir, name, .. } = op {
            let stray = self.open.get_mut(&(machine, *dir))?;
            let found = only_copies(machines, machine, &stray.name, |file| file == name.as_str());
            (stray.only_copies).insert(name.clone(), found.unwrap_or_default());
        } else if let DiskOp::Unlink { dir, name } = op {
            let stray = self.open.get(&(machine, *dir))?;
            let is_deleted = |file: &str| file == name.as_str() && has_records(file);
            let mut lost = only_copies(machines, machine, &stray.name, is_deleted)?.into_iter();
            let before = stray.only_copies.get(name)?;
            let batch = lost.find(|batch| before.contains(batch))?;
            return Some((stray.name.clone(), batch));
        } else if let DiskOp::Rename { from, to, .. } = op
            && to.as_str().ends_with(DELETE_SUFFIX)
        {
            let batch = only_copies(machines, machine, from, has_records)?.pop_first()?;
            return Some((from.clone(), batch));
        }
        None
    }
}

fn has_records(file: &str) -> bool {
    file.ends_with(LOG) || (file.starts_with(TAIL_FILE_PREFIX) && !file.ends_with(".tmp"))
}

/// The batches in some files of a stray that no replica and no other file of it has. `None` if the
/// topic is deleted, or if no replica runs.
fn only_copies(
    machines: &[Machine],
    machine: MachineId,
    stray: &Name,
    is_selected: impl Fn(&str) -> bool,
) -> Option<BTreeSet<Batch>> {
    let (topic_id, index) = parse_stray_name(stray.as_str())?.1?;
    let log = format!("{}-{index}", newest(machines)?.topics.by_id(topic_id)?.name);
    let (start, is_compacted) = start_and_policy(machines, topic_id, index)?;
    let disk = &machines[machine].disk;
    let mut batches = batches_in(disk, stray.as_str(), &is_selected);
    let kept = batches_in(disk, stray.as_str(), |file| {
        has_records(file) && !is_selected(file)
    });
    // A batch with an uncertain offset still counts as the copy of one with the same offset.
    batches
        .retain(|batch, found| found.is_certain && batch.0 >= start && !kept.contains_key(batch));
    for other in machines {
        if !batches.is_empty() {
            let copies = batches_in(&other.disk, &log, |file| file.ends_with(LOG));
            batches.retain(|batch, _| !copies.contains_key(batch));
        }
    }
    if is_compacted && !batches.is_empty() {
        let state = newest(machines)?.topics.partition(topic_id, index.0)?;
        let mut compaction = Compaction::default();
        compaction.add_stray(batches_in(disk, stray.as_str(), has_records));
        for (other, machine) in machines.iter().enumerate() {
            let batches = batches_in(&machine.disk, &log, |file| file.ends_with(LOG));
            compaction.add_replica(batches, state.isr.contains(&node_id(other)), start);
        }
        batches.retain(|_, found| found.unpack().is_some_and(|batch| compaction.keeps(&batch)));
    }
    Some(batches.into_keys().collect())
}

/// The offset below which retention or tiered storage has taken the records, and whether the
/// partition is compacted. `None` if no running node has it.
fn start_and_policy(
    machines: &[Machine],
    topic_id: Uuid,
    index: PartitionIndex,
) -> Option<(i64, bool)> {
    let stores = machines
        .iter()
        .filter_map(|machine| Some(machine.node()?.store()));
    let logs = stores.filter_map(|store| store.view(store.find(topic_id, index)?));
    logs.map(|log| (log.start.0, log.config.compact))
        .reduce(|one, other| (one.0.max(other.0), one.1 || other.1))
}

/// What decides whether compaction keeps a record of a stray. Each offset is the last of a batch.
#[derive(Default)]
struct Compaction {
    /// The latest record of each key on any replica, and the oldest on an in-sync one.
    latest: BTreeMap<Bytes, Offset>,
    oldest: BTreeMap<Bytes, Offset>,
    /// The latest tombstone of each key in the stray.
    tombstones: BTreeMap<Bytes, Offset>,
    /// The stray's batches whose transaction is aborted.
    aborted: BTreeSet<Offset>,
}

impl Compaction {
    fn add_stray(&mut self, batches: BTreeMap<Batch, Found<'_>>) {
        for (batch, is_aborted) in newest_first(batches) {
            if is_aborted {
                self.aborted.insert(batch.last);
                continue;
            }
            let tombstones = batch
                .records
                .into_iter()
                .filter(|record| record.value.is_none());
            for key in tombstones.flat_map(|record| record.key) {
                self.tombstones.entry(key).or_insert(batch.last);
            }
        }
    }

    fn add_replica(&mut self, batches: BTreeMap<Batch, Found<'_>>, is_in_sync: bool, start: i64) {
        for (batch, _) in newest_first(batches).filter(|(_, is_aborted)| !is_aborted) {
            for key in batch.records.into_iter().flat_map(|record| record.key) {
                let latest = self.latest.entry(key.clone()).or_insert(batch.last);
                *latest = batch.last.max(*latest);
                if is_in_sync && batch.last.0 >= start {
                    let oldest = self.oldest.entry(key).or_insert(batch.last);
                    *oldest = batch.last.min(*oldest);
                }
            }
        }
    }

    /// Whether a batch of the stray has the latest value of a key, or a tombstone for a value that
    /// consumers would still get.
    fn keeps(&self, batch: &UnpackedBatch) -> bool {
        let last = Some(&batch.last);
        let is_kept = |key: &Bytes| match self.tombstones.get(key) {
            _ if self.latest.get(key) >= last => false,
            tombstone if tombstone == last => self.oldest.contains_key(key),
            tombstone => tombstone < last,
        };
        let mut keys = batch.records.iter().flat_map(|record| &record.key);
        !self.aborted.contains(&batch.last) && keys.any(is_kept)
    }
}

/// The batches of a log, each with whether the next marker of its producer aborts it.
fn newest_first(
    batches: BTreeMap<Batch, Found<'_>>,
) -> impl Iterator<Item = (UnpackedBatch, bool)> {
    let mut commits = BTreeMap::new();
    let batches = batches.into_values().rev().flat_map(|found| found.unpack());
    batches.map(move |batch| {
        if let Some((producer, marker)) = batch.producer.zip(batch.marker) {
            commits.insert(producer, marker.commit);
        }
        let next = batch.producer.and_then(|producer| commits.get(&producer));
        let is_aborted = next == Some(&false);
        (batch, is_aborted)
    })
}

/// An intact batch in a file.
struct Found<'a> {
    bytes: &'a [u8],
    /// See [`scan`].
    is_certain: bool,
}

impl Found<'_> {
    fn unpack(&self) -> Option<UnpackedBatch> {
        let block = Bytes::copy_from_slice(self.bytes);
        match work::run(Job::Unpack { block }) {
            JobResult::Unpacked(batches) => batches.ok()?.pop(),
            _ => None,
        }
    }
}

/// The intact batches with records in some files of a folder, also those behind corrupt bytes.
fn batches_in<'a>(
    disk: &'a Disk,
    folder: &str,
    is_selected: impl Fn(&str) -> bool,
) -> BTreeMap<Batch, Found<'a>> {
    let mut batches = BTreeMap::new();
    for root in 0..disk.roots() {
        let files = disk.list(root, &[folder]).unwrap_or_default();
        for file in files.iter().filter(|file| is_selected(file)) {
            // The log of a stray may never have been recovered. Deleting its segment then leaves the
            // batches in the journal where they are.
            let content = if folder.ends_with(STRAY_SUFFIX) {
                disk.written_content(root, &[folder], file)
            } else {
                disk.content(root, &[folder], file)
            };
            batches.extend(scan(disk, file, content.unwrap_or_default()));
        }
    }
    batches
}

/// The intact batches with records in a file, and whether the offset of each is certain. One that a
/// misdirected write has put there is no record of the partition.
///
/// No checksum covers a batch's offset. On a disk that has had a fault, the gap before a batch may
/// be that of compaction or a flipped bit.
fn scan<'a>(disk: &Disk, file: &str, mut rest: &'a [u8]) -> Vec<(Batch, Found<'a>)> {
    let mut batches = Vec::new();
    let mut next: Option<i64> = file.strip_suffix(LOG).and_then(|base| base.parse().ok());
    let mut is_adjacent = true;
    while !rest.is_empty() {
        let header = BatchHeader::decode(rest).ok().filter(|header| {
            let batch = rest.get(..header.size());
            batch.is_some_and(|batch| checksum(batch) == header.crc && !disk.is_misplaced(batch))
        });
        let Some(header) = header else {
            is_adjacent = false;
            rest = &rest[1..];
            continue;
        };
        let base = header.base_offset.0;
        let continues = next.is_none_or(|next| {
            base == next || (!is_adjacent && (next..next + (1 << 31)).contains(&base))
        });
        let is_certain = continues || !disk.was_faulty();
        if header.count > 0 {
            let bytes = &rest[..header.size()];
            batches.push((
                (header.last_offset().0, header.crc),
                Found { bytes, is_certain },
            ));
        }
        if is_certain {
            next = Some(header.next_offset().0);
        }
        is_adjacent = is_certain;
        rest = &rest[header.size()..];
    }
    batches
}

#[cfg(test)]
mod tests {
    use trialog_wire::wire::batch::{BatchOptions, RecordToWrite, encode_batch};

    use super::*;

    #[test]
    fn the_batches_after_the_gaps_of_compaction_count_in_a_segment_and_in_its_tail() {
        let batch = encode_batch(BatchOptions::default(), &[RecordToWrite::default()]);
        let at = |base: i64| [&base.to_be_bytes(), &batch[8..]].concat();
        let segment = [0, 44, 50].map(at).concat();
        let mut disk = Disk::new(1);
        let found = |disk: &Disk, file, bytes| {
            let batches = scan(disk, file, bytes).into_iter();
            Vec::from_iter(batches.map(|((offset, _), found)| (offset, found.is_certain)))
        };
        let (name, tail) = ("00000000000000000000.log", &segment[batch.len()..]);
        assert_eq!(
            found(&disk, name, &segment),
            [(0, true), (44, true), (50, true)]
        );
        disk.note_fault();
        assert_eq!(
            found(&disk, name, &segment),
            [(0, true), (44, false), (50, true)]
        );
        assert_eq!(
            found(&disk, TAIL_FILE_PREFIX, tail),
            [(44, true), (50, false)]
        );
    }
}
