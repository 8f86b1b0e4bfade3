//! Extreme numbers in each kind of file that a node has written, with valid checksums.
//!
//! The schemas give the numbers of batches, records and producer snapshots. In a text or a file
//! name, every run of digits is one. Any other file has a number at every second byte, so that this
//! module need not know its layout.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use trialog_base::io::Input;
use trialog_wire::wire::batch::crc32c;

use super::cluster::Cluster;
use super::message::{self, Number, Parser, distinct};
use super::workload::{MOMENT, Workload};
use super::{Sweep, values};

/// The files of a log directory, by path.
pub type Tree = BTreeMap<String, Vec<u8>>;

/// A file that replaces another.
struct Change {
    path: String,
    content: Vec<u8>,
}

/// Starts a node on each changed directory, and uses it.
pub fn at_start(sweep: &mut Sweep) {
    let workload = Workload::single();
    each_change(sweep, &workload, |mut cluster, _| {
        Workload::restart(&mut cluster, 0);
        let is_ready = cluster.is_ready();
        if is_ready {
            workload.exercise(&mut cluster);
            cluster.step(0, Input::Shutdown);
            cluster.run(MOMENT);
        }
        is_ready
    });
}

/// Calls `read` with each changed directory and the path of the changed file. It returns whether
/// it has found the files intact.
pub fn offline(sweep: &mut Sweep, read: impl Fn(&Tree, &str) -> bool) {
    each_change(sweep, &Workload::single(), |cluster, path| {
        read(&cluster.machines[0].disk.tree(), path)
    });
}

fn each_change(sweep: &mut Sweep, workload: &Workload, run: impl Fn(Cluster, &str) -> bool) {
    let mut killed = workload.cluster.clone();
    killed.kill(0);
    let mut stopped = workload.cluster.clone();
    stopped.step(0, Input::Shutdown);
    stopped.run(Duration::from_secs(60));
    assert!(stopped.machines[0].node.is_none(), "the node still runs");
    for (state, cluster) in [("killed", killed), ("stopped", stopped)] {
        let tree = cluster.machines[0].disk.tree();
        let mut kinds = BTreeSet::new();
        // The newest file of each kind comes first.
        for (path, content) in tree.iter().rev() {
            // Unlike a marker, a deleted segment is never read.
            if path.ends_with(".deleted") && !content.is_empty() {
                continue;
            }
            let kind = kind_of(path);
            let mut case = |what: String, change: &dyn Fn() -> Change| {
                sweep.case(&format!("file {state} {kind} {what}"), || {
                    let mut cluster = cluster.clone();
                    let change = change();
                    apply(&mut cluster, &tree, path, &change);
                    run(cluster, &change.path)
                });
            };
            if kinds.insert((kind.clone(), "name")) {
                change_name(path, content, &mut case);
            }
            // After a crash, the journal rejects a changed batch, and the segments need no index.
            let is_read = state == "stopped" || !(is_batches(path) || path.ends_with("index"));
            if is_read && !content.is_empty() && kinds.insert((kind.clone(), "content")) {
                change_content(path, content, &mut case);
            }
        }
    }
}

type Case<'a> = &'a mut dyn FnMut(String, &dyn Fn() -> Change);

/// The path without its digits. Only the segments of different topics differ in kind.
fn kind_of(path: &str) -> String {
    let (dir, name) = path.rsplit_once('/').unwrap_or(("", path));
    let name = name.strip_suffix(".deleted").unwrap_or(name);
    let words = name.split(['-', '.']);
    let words = words.filter(|word| !word.contains(|it: char| it.is_ascii_digit()));
    let name = Vec::from_iter(words).join("-");
    let is_special = is_batches(path) || dir.starts_with("__cluster");
    if is_special {
        format!("{dir}/{name}")
    } else {
        name
    }
}

fn is_batches(path: &str) -> bool {
    path.ends_with(".log") || path.ends_with(".checkpoint")
}

fn change_name(old_path: &str, content: &[u8], case: Case<'_>) {
    let start = old_path.rfind('/').map_or(0, |slash| slash + 1);
    let runs = digit_runs(old_path).into_iter();
    for (index, run) in runs.filter(|run| run.start >= start).enumerate().take(2) {
        for value in texts().into_iter().filter(|value| *value > 1) {
            case(format!("name {index}={value}"), &|| {
                let mut path = old_path.to_owned();
                path.replace_range(run.clone(), &format!("{value:0width$}", width = run.len()));
                let content = content.to_vec();
                Change { path, content }
            });
        }
    }
}

fn change_content(path: &str, content: &[u8], case: Case<'_>) {
    let change = |content| Change {
        path: path.to_owned(),
        content,
    };
    if let Ok(text) = str::from_utf8(content)
        && !text.contains('\0')
    {
        for (index, run) in digit_runs(text).into_iter().enumerate() {
            for value in texts() {
                case(format!("number {index}={value}"), &|| {
                    let mut text = text.to_owned();
                    text.replace_range(run.clone(), &value.to_string());
                    change(with_text_checksum(&text).into_bytes())
                });
            }
        }
        return;
    }
    for (number, values) in numbers(path, content) {
        for value in values {
            case(format!("{}={value}", number.name), &|| {
                let mut changed = content.to_vec();
                number.write(&mut changed, value);
                repair_checksum(path, content, &mut changed, number.at);
                change(changed)
            });
        }
    }
}

fn numbers(path: &str, content: &[u8]) -> Vec<(Number, Vec<i64>)> {
    let family = [
        ("__cluster_metadata", "metadata"),
        ("__consumer_offsets", "group"),
        ("__transaction_state", "transaction"),
        ("__share_group_state", "share"),
        ("__remote_log_metadata", "remote"),
    ];
    let family = family.into_iter().find(|(dir, _)| path.starts_with(dir));
    let mut parser = Parser::new(content, family.map(|(_, family)| family));
    if is_batches(path) {
        parser.batches(content.len());
    } else if path.ends_with(".snapshot") {
        parser = Parser::new(content, None).skip(2);
        parser.message(message::named("ProducerSnapshot"), 1);
    } else {
        return unnamed_numbers(content);
    }
    let numbers = distinct(parser.numbers).into_iter();
    numbers.map(|it| (it.clone(), values(it.width))).collect()
}

fn unnamed_numbers(content: &[u8]) -> Vec<(Number, Vec<i64>)> {
    let mut parts = vec![("byte", 0..content.len().min(128), 2)];
    if let Some(table) = journal_tables(content).into_iter().rev().nth(1) {
        parts = vec![
            ("header", 10..30, 4),
            ("table", table.start + 8..table.start + 84, 4),
            ("entry", table.end - 64..table.end, 4),
        ];
    }
    let mut numbers = Vec::new();
    for (part, range, step) in parts {
        for at in range.clone().step_by(step) {
            let wide = (8, vec![i64::MIN, -1, i64::MAX]);
            for (width, values) in [(4, vec![-1, i32::MAX.into()]), wide] {
                let number = Number {
                    name: format!("{part} {}+{width}", at - range.start),
                    at,
                    width,
                    batch: None,
                };
                numbers.extend((at + width <= range.end).then_some((number, values)));
            }
        }
    }
    numbers
}

/// The tables of a journal file that have entries. Each is there twice.
fn journal_tables(content: &[u8]) -> Vec<Range<usize>> {
    let starts = (0..content.len()).step_by(512);
    let tables = starts.filter(|at| content[*at..].starts_with(b"TLJR"));
    let table = |start: usize| {
        let [marks, entries] = [44, 48].map(|at| usize::from(content[start + at + 3]));
        (entries > 0).then_some(start..start + 52 + 32 * marks + 64 * entries)
    };
    tables.filter_map(table).collect()
}

/// Renews the checksum that covers the byte `at`, wherever the intact file has it.
fn repair_checksum(path: &str, intact: &[u8], changed: &mut [u8], at: usize) {
    let end = intact.len();
    let mut layouts = vec![(end.saturating_sub(4), 0..end.saturating_sub(4))];
    layouts.extend(path.ends_with(".snapshot").then_some((2, 6..end)));
    layouts.extend(intact.starts_with(b"TLJN").then_some((4, 8..30)));
    let tables = journal_tables(intact).into_iter();
    layouts.extend(tables.map(|table| (table.start + 4, table.start + 8..table.end)));
    for (crc, covered) in layouts {
        if covered.contains(&at)
            && intact[crc..crc + 4] == crc32c(&intact[covered.clone()]).to_be_bytes()
        {
            let renewed = crc32c(&changed[covered]);
            changed[crc..crc + 4].copy_from_slice(&renewed.to_be_bytes());
        }
    }
}

fn with_text_checksum(text: &str) -> String {
    let Some((before, _)) = text.split_once("#crc32c") else {
        return text.to_owned();
    };
    let entries = before.splitn(3, '\n').nth(2).unwrap_or_default();
    format!("{before}#crc32c 0 {}\n", crc32c(entries.as_bytes()))
}

/// Also renames the marker that has the checksum of a transaction index.
fn apply(cluster: &mut Cluster, tree: &Tree, old_path: &str, change: &Change) {
    let disk = &mut cluster.machines[0].disk;
    let mut replace = |old: &str, new: &str, content: &[u8]| {
        let (dir, name) = old.rsplit_once('/').unwrap_or(("", old));
        disk.remove(dir, name);
        disk.put(new, content);
    };
    replace(old_path, &change.path, &change.content);
    if change.path.ends_with(".txnindex") {
        let crc = |content: &[u8]| format!("{:08x}", crc32c(content));
        let old = crc(&tree[old_path]);
        for marker in tree.keys().filter(|path| path.contains(&old)) {
            replace(marker, &marker.replace(&old, &crc(&change.content)), &[]);
        }
    }
}

/// The numbers in a text, without the digits inside ids.
fn digit_runs(text: &str) -> Vec<Range<usize>> {
    let words = text.split(|it: char| !it.is_ascii_alphanumeric());
    let numbers =
        words.filter(|word| !word.is_empty() && word.bytes().all(|it| it.is_ascii_digit()));
    let start = |word: &str| word.as_ptr().addr() - text.as_ptr().addr();
    numbers.map(|it| start(it)..start(it) + it.len()).collect()
}

/// The values for a number in a text, whose width is unknown.
fn texts() -> Vec<i128> {
    let mut values = vec![i64::MIN, -1, i64::MAX - 1, i64::MAX];
    values.extend([i32::MIN, i32::MAX].map(i64::from));
    values.push(u32::MAX.into());
    let values = values.into_iter().map(i128::from);
    values.chain([u64::MAX.into()]).collect()
}
