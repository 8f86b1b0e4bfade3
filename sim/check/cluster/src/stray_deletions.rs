//! Checks that no node deletes the only copy of a batch from a `-stray` directory.
//!
//! It reads the disks, and trusts no proof of the node. A fault may destroy the other copies while
//! the node has the segment open, so a copy counts if it exists at the opening or at the deletion.

use std::collections::{BTreeMap, BTreeSet};

use trialog_core::ids::{DirId, PartitionIndex, Uuid};
use trialog_core::io::{DiskOp, Name};
use trialog_core::log::format::names::{
    DELETE_SUFFIX, LOG, STRAY_SUFFIX, TAIL_FILE_PREFIX, parse_stray_name,
};
use trialog_core::wire::batch::{BatchHeader, checksum};
use trialog_sim_base::Invariant;
use trialog_sim_base::disk::Disk;
use trialog_sim_base::machine::{Machine, node_id};
use trialog_sim_base::net::MachineId;
use trialog_sim_env::{Actor, Env, Hook, Host, Signal, newest};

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
    /// The only copies in the segment that the node has opened last, at that time.
    only_copies: Option<BTreeSet<Batch>>,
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
            env.host.violate(Invariant::Lost, message);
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
                only_copies: None,
            };
            self.open.insert((machine, *dir), stray);
        } else if let DiskOp::CloseDir { dir } = op {
            self.open.remove(&(machine, *dir));
        } else if let DiskOp::Open { dir, name, .. } = op {
            let stray = self.open.get_mut(&(machine, *dir))?;
            stray.only_copies =
                only_copies(machines, machine, &stray.name, |file| file == name.as_str());
        } else if let DiskOp::Unlink { dir, name } = op {
            let stray = self.open.get(&(machine, *dir))?;
            let is_deleted = |file: &str| file == name.as_str() && has_records(file);
            let mut lost = only_copies(machines, machine, &stray.name, is_deleted)?.into_iter();
            let before = stray.only_copies.as_ref()?;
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
/// topic is deleted, or if its replicas need not have all batches.
fn only_copies(
    machines: &[Machine],
    machine: MachineId,
    stray: &Name,
    is_selected: impl Fn(&str) -> bool,
) -> Option<BTreeSet<Batch>> {
    let (topic_id, index) = parse_stray_name(stray.as_str())?.1?;
    let log = format!("{}-{index}", newest(machines)?.topics.by_id(topic_id)?.name);
    let start = first_required_offset(machines, topic_id, index)?;
    let disk = &machines[machine].disk;
    let mut batches = batches_in(disk, stray.as_str(), &is_selected);
    let kept = batches_in(disk, stray.as_str(), |file| {
        has_records(file) && !is_selected(file)
    });
    batches.retain(|batch| batch.0 >= start && !kept.contains(batch));
    for other in machines {
        if !batches.is_empty() {
            batches = &batches - &batches_in(&other.disk, &log, |file| file.ends_with(LOG));
        }
    }
    Some(batches)
}

/// Retention or tiered storage has taken the records below. `None` for a compacted partition,
/// and for one that no running node has.
fn first_required_offset(
    machines: &[Machine],
    topic_id: Uuid,
    index: PartitionIndex,
) -> Option<i64> {
    let stores = machines
        .iter()
        .filter_map(|machine| Some(machine.node()?.store()));
    let mut logs = stores.filter_map(|store| store.view(store.find(topic_id, index)?));
    let first = logs.next().filter(|log| !log.config.compact)?;
    logs.try_fold(first.start.0, |start, log| {
        (!log.config.compact).then_some(log.start.0.max(start))
    })
}

/// The intact batches in some files of a folder, also those behind corrupt bytes. One that a
/// misdirected write has put there is no record of the partition.
fn batches_in(disk: &Disk, folder: &str, is_selected: impl Fn(&str) -> bool) -> BTreeSet<Batch> {
    let mut batches = BTreeSet::new();
    for root in 0..disk.roots() {
        let files = disk.list(root, &[folder]).unwrap_or_default();
        for file in files.iter().filter(|file| is_selected(file)) {
            let mut rest = disk.content(root, &[folder], file).unwrap_or_default();
            // No checksum covers a batch's offset, so only one that continues its file counts.
            let mut next = file.strip_suffix(LOG).and_then(|base| base.parse().ok());
            let mut is_adjacent = true;
            while !rest.is_empty() {
                let header = BatchHeader::decode(rest).ok().filter(|header| {
                    let batch = rest.get(..header.size());
                    let base = header.base_offset.0;
                    next.is_none_or(|next: i64| {
                        base == next || (!is_adjacent && (next..next + (1 << 31)).contains(&base))
                    }) && batch.is_some_and(|batch| {
                        checksum(batch) == header.crc && !disk.is_misplaced(batch)
                    })
                });
                is_adjacent = header.is_some();
                if let Some(header) = header {
                    batches.insert((header.last_offset().0, header.crc));
                    next = Some(header.next_offset().0);
                }
                rest = &rest[header.map_or(1, |header| header.size())..];
            }
        }
    }
    batches
}
