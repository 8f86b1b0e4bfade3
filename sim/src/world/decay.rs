//! Faults that damage what a disk had synced: flipped bits, unreadable sectors, misdirected writes.

use super::World;
use crate::check::{About, Tp};
use crate::choice::Subsystem;
use crate::disk::Place;
use crate::faults::Fault;
use crate::net::MachineId;

impl World {
    /// The medium loses something that it had: in segments that are sealed, synced, and followed by something that was synced
    /// later, so that it is below the durable frontier. What is left of the partition may be out of reach, and is never wrong.
    ///
    /// Not between a power cut and the end of recovery: what is on the disk then was not all synced, and rot in what the last group
    /// had written counts as a lost copy.
    pub(super) fn decay(&mut self, machine: MachineId, fault: Fault) {
        let sealed = self.sealed(machine);
        let mut struck = Vec::new();
        for _ in 0..2 {
            let nth = self
                .choices
                .below(sealed.len() as u64, Subsystem::FaultShape, 106);
            let Some((root, dir, name, tp)) = sealed.get(usize::try_from(nth).unwrap_or(0)) else {
                return;
            };
            let content = self.machines[machine].disk.content(*root, &[dir], name);
            let len = content.map_or(0, <[u8]>::len) as u64;
            let at = self.choices.below(len, Subsystem::FaultShape, 107);
            let at = usize::try_from(at).unwrap_or(0);
            let (root, dir, name) = (*root, dir.as_str(), name.as_str());
            struck.push((
                Place {
                    root,
                    dir,
                    name,
                    at,
                },
                *tp,
            ));
            if fault != Fault::MisdirectedWrite {
                break;
            }
        }
        let disk = &mut self.machines[machine].disk;
        if let [(from, _), (to, _)] = struck.as_slice()
            && !disk.misdirect(from, to)
        {
            return;
        }
        match struck.as_slice() {
            [(place, _)] if fault == Fault::LatentError => {
                disk.spoil(place.root, &[place.dir], place.name, place.at);
            }
            [(place, _)] => disk.rot(place.root, &[place.dir], place.name, place.at),
            _ => {}
        }
        for (Place { dir, name, at, .. }, tp) in &struck {
            self.fault_of(machine, (*tp).into(), || {
                format!("{} of {dir}/{name} at byte {at}", fault.name())
            });
            self.checker.rots(machine, *tp);
        }
        self.count(fault.name());
    }

    /// Something beside the records of a partition cannot be read any more: an index, a snapshot of its producers, a small file. The node
    /// makes it anew or lives without it, or the partition may be out of reach. Where a bit turns over, it must notice if the file tells:
    /// by its checksum, by the log that it leads to, or by the metadata.
    pub(super) fn decay_beside(&mut self, machine: MachineId, fault: Fault) {
        let endings = [".index", ".snapshot", "partition.metadata"];
        let ending = self.choices.pick(&endings, Subsystem::FaultShape, 122);
        let disk = &self.machines[machine].disk;
        let beside: Vec<_> = self
            .partitions(machine)
            .flat_map(|(root, dir, tp)| {
                let mut files = disk.list(root, &[&dir]).unwrap_or_default();
                files.retain(|name| {
                    let is_meant = match fault {
                        Fault::RotBeside => name.ends_with(ending),
                        _ => !name.ends_with(".log"),
                    };
                    is_meant && disk.is_settled(root, &[&dir], name)
                });
                files
                    .into_iter()
                    .map(move |name| (root, dir.clone(), name, tp))
            })
            .collect();
        let nth = self
            .choices
            .below(beside.len() as u64, Subsystem::FaultShape, 108);
        let Some((root, dir, name, tp)) = beside.get(usize::try_from(nth).unwrap_or(0)) else {
            return;
        };
        let content = disk.content(*root, &[dir], name);
        let len = content.map_or(0, <[u8]>::len) as u64;
        let at = self.choices.below(len, Subsystem::FaultShape, 109);
        let at = usize::try_from(at).unwrap_or(0);
        self.fault_of(machine, (*tp).into(), || {
            format!("{} of {dir}/{name} at byte {at}", fault.name())
        });
        self.checker.rots(machine, *tp);
        match fault {
            Fault::RotBeside => self.machines[machine].disk.rot(*root, &[dir], name, at),
            _ => self.machines[machine].disk.spoil(*root, &[dir], name, at),
        }
        self.count(fault.name());
    }

    /// A file that the node lives by is unreadable or has a flipped bit when it starts again, until an operator puts back a copy. The node may refuse to
    /// start or go on without the log directory; it may not take the file for one that is not there.
    pub(super) fn spoil_node(&mut self, machine: MachineId, fault: Fault, lasting: u64) {
        let disk = &self.machines[machine].disk;
        let mut files = Vec::new();
        for root in 0..disk.roots() {
            let dirs = disk.list(root, &[]).unwrap_or_default();
            let dirs = dirs.into_iter().filter(|name| name.starts_with("__"));
            for dir in dirs.map(Some).chain([None]) {
                let path: Vec<&str> = dir.as_deref().into_iter().collect();
                let names = disk.list(root, &path).unwrap_or_default();
                for name in names {
                    let whole = disk.content(root, &path, &name).map_or(0, <[u8]>::len);
                    // Only checksums reveal a flipped bit, and one in the last synced records passes for a torn tail.
                    let len = match (fault, name.rsplit_once('.')) {
                        (Fault::RotOfNode, Some((_, "log"))) => {
                            disk.synced_long_ago(root, &path, &name)
                        }
                        (Fault::RotOfNode, Some((_, "checkpoint"))) => whole,
                        (Fault::RotOfNode, _) => 0,
                        _ => whole,
                    };
                    if len > 0 && disk.is_settled(root, &path, &name) {
                        files.push((root, dir.clone(), name, len as u64));
                    }
                }
            }
        }
        let many = files.len() as u64;
        let nth = self.choices.below(many, Subsystem::FaultShape, 120);
        let Some((root, dir, name, len)) = files.get(usize::try_from(nth).unwrap_or(0)) else {
            return;
        };
        let path: Vec<&str> = dir.as_deref().into_iter().collect();
        let at = self.choices.below(*len, Subsystem::FaultShape, 121);
        let at = usize::try_from(at).unwrap_or(0);
        let disk = &mut self.machines[machine].disk;
        let what = if fault == Fault::RotOfNode {
            disk.rot_for_a_while(*root, &path, name, at);
            "has a flipped bit"
        } else {
            disk.spoil_for_a_while(*root, &path, name, at);
            "cannot be read"
        };
        self.fault_of(machine, About::Node, || {
            let dir = dir.as_deref().unwrap_or(".");
            format!("{dir}/{name} in log directory {root} {what} at byte {at} for a while")
        });
        self.machines[machine].hurt = true;
        self.count(fault.name());
        self.die(machine, Fault::ProcessCrash);
        self.operator_in(machine, lasting);
    }

    /// A bit flips in a number that decides which records are deleted, so that the file still looks sound. The node restarts and reads it.
    pub(super) fn rot_number(&mut self, machine: MachineId) {
        let rotted = match self.choices.below(2, Subsystem::FaultShape, 123) {
            0 => self.rot_start_offset(machine),
            _ => self.rot_time_index(machine),
        };
        if let Some(what) = rotted {
            self.fault_of(machine, About::Node, || format!("a bit flips in {what}"));
            self.count(Fault::RotOfNumber.name());
            self.die(machine, Fault::ProcessCrash);
        }
    }

    fn rot_start_offset(&mut self, machine: MachineId) -> Option<String> {
        const FILE: &str = "log-start-offset-checkpoint";
        let disk = &mut self.machines[machine].disk;
        let text = str::from_utf8(disk.content(0, &[], FILE)?).ok()?;
        let line = text.find("topic-")?;
        let last_digit = line + text[line..].find('\n')? - 1;
        let bit = self.choices.pick(&[1, 2, 4], Subsystem::FaultShape, 124);
        disk.flip(0, &[], FILE, last_digit, bit);
        self.checker.start_offsets_rot();
        Some(FILE.to_owned())
    }

    /// The only entry in the time index of a log's oldest segment becomes 35 years older.
    fn rot_time_index(&mut self, machine: MachineId) -> Option<String> {
        let mut sealed = self.sealed(machine);
        // The broker does believe the index of a segment whose file has outlived the retention.
        sealed.retain(|(.., tp)| self.checker.rules(tp.topic).retention_ms.is_none());
        sealed.dedup_by_key(|(.., tp)| *tp);
        let disk = &mut self.machines[machine].disk;
        let (root, dir, name, tp) = sealed.into_iter().find_map(|(root, dir, name, tp)| {
            let name = name.replace(".log", ".timeindex");
            let index = disk.content(root, &[&dir], &name)?;
            (index.len() == 12 && index[2] == 1).then_some((root, dir, name, tp))
        })?;
        disk.flip(root, &[&dir], &name, 2, 1);
        self.checker.time_index_rots(tp);
        Some(format!("{dir}/{name}"))
    }

    /// Root, directory and name of every segment that is sealed, synced and followed by one that is synced.
    fn sealed(&self, machine: MachineId) -> Vec<(usize, String, String, Tp)> {
        let mut sealed: Vec<(usize, String, String, Tp)> = Vec::new();
        let disk = &self.machines[machine].disk;
        for (root, dir, tp) in self.partitions(machine) {
            let mut logs = disk.list(root, &[&dir]).unwrap_or_default();
            logs.retain(|name| name.ends_with(".log"));
            let active = logs.pop();
            if active.is_some_and(|active| disk.is_settled(root, &[&dir], &active)) {
                logs.retain(|name| disk.is_settled(root, &[&dir], name));
                let logs = logs.into_iter();
                sealed.extend(logs.map(|name| (root, dir.clone(), name, tp)));
            }
        }
        sealed
    }
}
