//! Copies a follower's conflicting tail to files beside its segments, before it is truncated.
//!
//! Each file has whole batches, as a segment does. Its name has its first offset and the leader
//! epoch that displaced it. The broker never reads or deletes these files.

use std::collections::BTreeMap;

use trialog_base::io::{Component, Cx, Name};
use trialog_log::format::names::TAIL_FILE_PREFIX;
use trialog_log::{LogEvent, LogStore, Read, ReadId, ReadOutcome, Records};
use trialog_wire::ids::{LeaderEpoch, LogId, Offset};

/// The size of one file, which is in memory while it is written.
const FILE_BYTES: u32 = 4 << 20;
/// The most tails that are copied at a time.
const COPIES_MAX: usize = 8;

/// The records `from..end` of a log, which the leader of `epoch` lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Tail {
    pub log: LogId,
    pub epoch: LeaderEpoch,
    pub from: Offset,
    pub end: Offset,
}

/// The copies in progress.
#[derive(Clone, Debug, Default)]
pub(super) struct TailCopies {
    /// By the read or write in flight: the tail, and the first offset that is not read yet.
    running: BTreeMap<ReadId, (Tail, Offset)>,
    /// The tails whose files are durable.
    pub complete: Vec<Tail>,
    /// The logs whose copy must be started again.
    pub failed: Vec<LogId>,
}

impl TailCopies {
    pub fn start(&mut self, cx: &mut Cx, store: &mut LogStore, tail: Tail) {
        // The end of an earlier copy would disturb this one, which therefore starts again later.
        let is_copying = self.running.values().any(|(old, _)| old.log == tail.log);
        match store.view(tail.log) {
            Some(view) if self.running.len() < COPIES_MAX && !is_copying => {
                let first = tail.from.max(view.start);
                self.read(cx, store, tail, first);
            }
            Some(_) | None => self.failed.push(tail.log),
        }
    }

    /// Continues a copy. False if `event` belongs to none.
    pub fn on_log_event(&mut self, cx: &mut Cx, store: &mut LogStore, event: &LogEvent) -> bool {
        let (LogEvent::ReadDone(id, _) | LogEvent::FileReplaced(id, _)) = event else {
            return false;
        };
        let Some((tail, next)) = self.running.remove(id) else {
            return false;
        };
        match event {
            LogEvent::ReadDone(_, Ok(records)) => self.write(cx, store, tail, next, records),
            LogEvent::FileReplaced(_, Ok(())) => self.read(cx, store, tail, next),
            _ => self.failed.push(tail.log),
        }
        true
    }

    fn read(&mut self, cx: &mut Cx, store: &mut LogStore, tail: Tail, from: Offset) {
        if from >= tail.end {
            return self.complete.push(tail);
        }
        let read = Read {
            from,
            max_bytes: FILE_BYTES,
            below: tail.end,
            at_least_one: true,
            skips_empty: false,
            component: Component::Follow,
            block_bytes_max: u32::MAX,
            is_direct: false,
        };
        match store.read(cx, tail.log, read) {
            Ok(ReadOutcome::Ready(records)) => self.write(cx, store, tail, from, &records),
            Ok(ReadOutcome::Later(id)) => {
                self.running.insert(id, (tail, from));
            }
            Err(_) => self.failed.push(tail.log),
        }
    }

    /// Writes the `records` that a read at `from` has returned.
    fn write(
        &mut self,
        cx: &mut Cx,
        store: &mut LogStore,
        tail: Tail,
        from: Offset,
        records: &Records,
    ) {
        if records.next <= from {
            return self.failed.push(tail.log);
        }
        let name = format!("{TAIL_FILE_PREFIX}{:020}-{}", from.0, tail.epoch);
        let name = Name::new(name).expect("the name is short and has no separator");
        let id = store.replace_file(cx, tail.log, name, records.parts.to_bytes());
        self.running.insert(id, (tail, records.next));
    }
}
