//! Faults that damage synced data: flipped bits, unreadable sectors and misdirected writes.

use trialog_sim_base::disk::{Disk, FilePosition};
use trialog_sim_base::faults::Fault;
use trialog_sim_base::ids::TopicPartition;
use trialog_sim_base::message;
use trialog_sim_base::net::MachineId;
use trialog_sim_env::inject::{Active, disk, inject};
use trialog_sim_trace::Injection;

use crate::world::actors::api_probes::ApiProbes;
use crate::world::actors::tiering::StoreOperator;
use crate::world::host::{Env, partition_dirs};

/// Log directory, partition directory, file name and partition.
type LogFile = (usize, String, String, TopicPartition);

/// Damages a sealed segment below the durable frontier. The partition may become unavailable, but must never return wrong data.
pub(super) fn of_segment(env: &mut Env, mut fault: Active) {
    let files = sealed(env, fault.machine);
    if fault.planned.kind != Fault::MisdirectedWrite {
        return damage(env, fault, &files);
    }
    let disk = &mut env.machines[fault.machine].disk;
    if let [Some(from), Some(to)] = [(); 2].map(|()| draw_byte(disk, &mut fault, &files))
        && disk.misdirect(&from, &to)
    {
        record(env, &fault, &[from, to]);
    }
}

/// Flips a bit in a sealed segment, and fetches that segment as a consumer, so that even a follower notices unless it has the batch in memory.
pub(super) fn of_fetched_segment(env: &mut Env, mut fault: Active) {
    let Some(file) = fault.draws.choose(sealed(env, fault.machine)) else {
        return;
    };
    let node = env.machines[fault.machine].node();
    let topic_id = node.and_then(|node| node.image().topics.id(file.1.rsplit_once('-')?.0));
    let partitions = vec![message!(fetch_request::FetchPartition {
        partition: file.3.index,
        fetch_offset: file.2.trim_end_matches(".log").parse().unwrap_or(0),
        partition_max_bytes: 1 << 20
    })];
    let topics = vec![message!(fetch_request::FetchTopic {
        topic_id: topic_id.unwrap_or_default(),
        partitions
    })];
    let machine = fault.machine;
    damage(env, fault, &[file]);
    env.with(|probes: &mut ApiProbes, env| {
        probes.send_unchecked(env, machine, &message!(FetchRequest { topics }))
    });
}

/// Damages an index, producer snapshot or other small file of a partition. Bits flip only where the node can detect it.
pub(super) fn of_derived_file(env: &mut Env, mut fault: Active) {
    let ending = fault
        .draws
        .pick(&[".index", ".snapshot", "partition.metadata"]);
    let disk = &env.machines[fault.machine].disk;
    let mut files = Vec::new();
    for (root, dir, tp) in partition_dirs(env, fault.machine) {
        for name in disk.list(root, &[&dir]).unwrap_or_default() {
            let is_target = match fault.planned.kind {
                Fault::RotBeside => name.ends_with(ending),
                _ => !name.ends_with(".log"),
            };
            if is_target && disk.is_settled(root, &[&dir], &name) {
                files.push((root, dir.clone(), name, tp));
            }
        }
    }
    damage(env, fault, &files);
}

/// Damages a file that the whole node needs, until an operator restores it. The node restarts, and must not treat the file as missing.
pub(super) fn of_node_file(env: &mut Env, mut fault: Active) {
    let (kind, machine) = (fault.planned.kind, &mut env.machines[fault.machine]);
    let Some((root, dir, name, len)) = fault.draws.choose(node_files(&machine.disk, kind)) else {
        return;
    };
    let (path, byte) = (Vec::from_iter(dir.as_deref()), fault.draws.index(len));
    match kind {
        Fault::RotOfNode => machine.disk.corrupt_until_repair(root, &path, &name, byte),
        _ => machine
            .disk
            .make_unreadable_until_repair(root, &path, &name, byte),
    }
    machine.has_disk_failure = true;
    crash_after(
        env,
        &mut fault,
        [path, vec![&name]].concat().join("/"),
        Some(byte),
    );
    disk::schedule_repair(env, &fault);
}

/// Flips a bit in a number that decides which records are deleted, so that the file still looks valid. The node restarts and reads it.
pub(super) fn of_number(env: &mut Env, mut fault: Active) {
    let path = match fault.draws.one_in(2) {
        true => flip_start_offset(env, &mut fault).inspect(|_| {
            env.with(|operator: &mut StoreOperator, _| operator.note_lost_starts(fault.machine));
        }),
        false => flip_time_index(env, fault.machine),
    };
    if let Some(path) = path {
        crash_after(env, &mut fault, path, None);
    }
}

fn crash_after(env: &mut Env, fault: &mut Active, path: String, byte: Option<usize>) {
    env.emit_fault(fault.machine, || Injection::Corruption {
        fault: fault.name(),
        path,
        byte,
    });
    env.count(fault.name());
    inject(env, &fault.step(Fault::ProcessCrash, fault.machine));
}

fn damage(env: &mut Env, mut fault: Active, files: &[LogFile]) {
    let disk = &mut env.machines[fault.machine].disk;
    let Some(byte) = draw_byte(disk, &mut fault, files) else {
        return;
    };
    match fault.planned.kind {
        Fault::Rot if fault.draws.one_in(4) => {
            disk.corrupt_behind_cache(byte.root, &[byte.dir], byte.name, byte.at)
        }
        Fault::Rot | Fault::RotBeside | Fault::CorruptReplica => {
            disk.corrupt(byte.root, &[byte.dir], byte.name, byte.at)
        }
        _ => disk.make_unreadable(byte.root, &[byte.dir], byte.name, byte.at),
    }
    record(env, &fault, &[byte]);
}

fn draw_byte<'a>(
    disk: &Disk,
    fault: &mut Active,
    files: &'a [LogFile],
) -> Option<FilePosition<'a>> {
    let (root, dir, name, _) = fault.draws.choose(files)?;
    let at = fault.draws.index(disk.content(*root, &[dir], name)?.len());
    Some(FilePosition {
        root: *root,
        dir,
        name,
        at,
    })
}

fn record(env: &mut Env, fault: &Active, damaged: &[FilePosition<'_>]) {
    for FilePosition { dir, name, at, .. } in damaged {
        env.emit_fault(fault.machine, || Injection::Corruption {
            fault: fault.name(),
            path: format!("{dir}/{name}"),
            byte: Some(*at),
        });
        env.host.checker.file_corrupted(fault.machine, dir, name);
    }
    env.count(fault.name());
}

/// The synced checkpoints and files of internal logs, each with the number of bytes that `fault` may damage.
fn node_files(disk: &Disk, fault: Fault) -> Vec<(usize, Option<String>, String, usize)> {
    let mut files = Vec::new();
    for root in 0..disk.roots() {
        let dirs = disk.list(root, &[]).unwrap_or_default();
        // The operator would not restore the copy that a move makes of a file.
        let dirs = dirs.into_iter().filter(|name| {
            name.starts_with("__") && !name.contains('.') && !has_future(disk, name)
        });
        for dir in dirs.map(Some).chain([None]) {
            let path: Vec<&str> = dir.as_deref().into_iter().collect();
            let names = disk.list(root, &path).unwrap_or_default();
            for name in names {
                let size = disk.content(root, &path, &name).map_or(0, <[u8]>::len);
                // Only checksums reveal a flipped bit, and one in the last synced records passes for a torn tail.
                let len = match (fault, name.rsplit_once('.')) {
                    (Fault::RotOfNode, Some((_, "log"))) => {
                        disk.len_before_last_syncs(root, &path, &name)
                    }
                    (Fault::RotOfNode, Some((_, "checkpoint"))) => size,
                    (Fault::RotOfNode, _) => 0,
                    _ => size,
                };
                if len > 0 && disk.is_settled(root, &path, &name) {
                    files.push((root, dir.clone(), name, len));
                }
            }
        }
    }
    files
}

/// Whether a log directory has a future directory of the log `dir`.
pub(super) fn has_future(disk: &Disk, dir: &str) -> bool {
    let mut names = (0..disk.roots()).flat_map(|root| disk.list(root, &[]).unwrap_or_default());
    names.any(|name| name.ends_with("-future") && name.starts_with(&format!("{dir}.")))
}

fn flip_start_offset(env: &mut Env, fault: &mut Active) -> Option<String> {
    const FILE: &str = "log-start-offset-checkpoint";
    let disk = &mut env.machines[fault.machine].disk;
    let (root, bit) = (
        fault.draws.index(disk.roots()),
        fault.draws.pick(&[1, 2, 4]),
    );
    let text = str::from_utf8(disk.content(root, &[], FILE)?).ok()?;
    let line = text.find("topic-")?;
    let last_digit = line + text[line..].find('\n')? - 1;
    disk.flip(root, &[], FILE, last_digit, bit);
    env.host.checker.partitions.start_offsets_corrupted();
    Some(FILE.to_owned())
}

/// The only entry in the time index of a log's oldest segment becomes 35 years older.
fn flip_time_index(env: &mut Env, machine: MachineId) -> Option<String> {
    let mut sealed = sealed(env, machine);
    // The broker does believe the index of a segment whose file has outlived the retention.
    sealed.retain(|(.., tp)| {
        env.host
            .checker
            .topics
            .rules(tp.topic)
            .retention_ms
            .is_none()
    });
    sealed.dedup_by_key(|(.., tp)| *tp);
    let disk = &mut env.machines[machine].disk;
    let (root, dir, name) = sealed.into_iter().find_map(|(root, dir, name, _)| {
        let name = name.replace(".log", ".timeindex");
        let index = disk.content(root, &[&dir], &name)?;
        (index.len() == 12 && index[2] == 1).then_some((root, dir, name))
    })?;
    disk.flip(root, &[&dir], &name, 2, 1);
    env.host.checker.time_index_corrupted(machine, &dir);
    Some(format!("{dir}/{name}"))
}

/// Root, directory and name of every segment that is sealed, synced and followed by one that is synced.
fn sealed(env: &Env, machine: MachineId) -> Vec<LogFile> {
    let mut sealed: Vec<LogFile> = Vec::new();
    let disk = &env.machines[machine].disk;
    for (root, dir, tp) in partition_dirs(env, machine) {
        let mut logs = disk.list(root, &[&dir]).unwrap_or_default();
        logs.retain(|name| name.ends_with(".log"));
        let active = logs.pop();
        if active.is_some_and(|active| disk.is_synced(root, &[&dir], &active)) {
            logs.retain(|name| disk.is_settled(root, &[&dir], name));
            let logs = logs.into_iter();
            sealed.extend(logs.map(|name| (root, dir.clone(), name, tp)));
        }
    }
    sealed
}
