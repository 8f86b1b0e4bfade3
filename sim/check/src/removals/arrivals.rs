//! Follows when each machine has appended its batches, and derives the time from which their
//! retention must count under `trialog.retention.from.arrival`.
//!
//! That is the time of the append. Only a new replica that copies committed batches takes their
//! timestamps instead, unless its leader would have deleted them by those.

use std::collections::{BTreeMap, BTreeSet};

use trialog_core::ids::Offset;
use trialog_core::log::Extent;
use trialog_core::node::Node;
use trialog_core::wire::batch::BatchHeader;
use trialog_sim_base::Invariant;
use trialog_sim_base::machine::node_id;
use trialog_sim_base::net::MachineId;
use trialog_sim_model::{Model, NodeView, medium};

use super::{Key, Replica};

/// The appends of one machine, over all its processes.
#[derive(Clone, Debug, Default)]
pub(super) struct Arrivals {
    logs: BTreeMap<Key, History>,
    /// The directories that the process has made, until their logs serve.
    created: BTreeSet<String>,
    wall_ms: i64,
}

#[derive(Clone, Debug, Default)]
struct History {
    /// By their first offsets.
    appends: BTreeMap<i64, Append>,
    /// The log was created or emptied, and has since received only committed batches.
    is_copying: bool,
    /// No restart or truncation has replaced the time of an append from this offset on with that of
    /// its file, which may be later.
    exact_from: i64,
    /// Some offsets were appended twice, so a restored disk may have the earlier batches.
    was_rewritten: bool,
    was_compacted: bool,
}

/// The batches of one step.
#[derive(Clone, Copy, Debug)]
struct Append {
    end: i64,
    wall_ms: i64,
    /// The batches below this offset count as copies.
    copied_end: i64,
    /// The leader would have deleted an ordinary batch with an earlier timestamp.
    ordinary_from_ms: i64,
}

impl Arrivals {
    pub fn on_directory_made(&mut self, name: &str) {
        self.created.insert(name.to_owned());
    }

    /// A clock that goes back gives later files earlier times.
    pub fn on_clock(&mut self, wall_ms: i64) {
        if std::mem::replace(&mut self.wall_ms, wall_ms) > wall_ms {
            self.logs.values_mut().for_each(|log| log.appends.clear());
        }
    }

    pub fn on_process_end(&mut self) {
        self.created.clear();
        for log in self.logs.values_mut() {
            log.is_copying = false;
            if std::mem::take(&mut log.was_rewritten) {
                log.appends.clear();
            }
        }
    }

    /// Follows a log whose extent was `before` and is now `extent`.
    pub fn follow(&mut self, replica: &Replica<'_>, before: Option<Extent>, extent: Extent) {
        let view = &replica.view;
        let log = self.logs.entry((view.topic_id, view.partition));
        let log = log.or_default();
        log.was_compacted |= view.config.compact;
        if !extent.is_serving {
            log.exact_from = i64::MAX;
            return;
        }
        match before.filter(|before| before.is_serving && before.end <= extent.end) {
            Some(before) if before.end == extent.end => {}
            Some(before) => log.append(replica, before.end.0, self.wall_ms),
            None => {
                let is_emptied =
                    before.is_some_and(|before| before.end != extent.end) && view.size_bytes() == 0;
                log.is_copying |= self.created.remove(&replica.name()) || is_emptied;
                log.restart_at(extent.end.0, before.is_some());
            }
        }
    }

    /// The earliest time from which the retention of `segment` may count, if it is known.
    pub fn earliest_ms(&self, key: Key, segment: &[u8]) -> Option<i64> {
        self.logs.get(&key)?.expected_ms(&last_batch(segment)?)
    }

    /// Checks the times of the segments that a new replica has copied. Few runs last until it leads
    /// and they expire.
    pub fn audit(&self, view: &NodeView<'_>, node: &Node, model: &mut Model) {
        for (&(topic, index), history) in &self.logs {
            let has_copies = (history.appends.first_key_value())
                .is_some_and(|(first, append)| *first < append.copied_end);
            let log = node.store().find(topic, index).filter(|_| has_copies);
            let Some((log, state)) = log.and_then(|log| Some((log, node.store().view(log)?)))
            else {
                continue;
            };
            if view.disk.was_faulty()
                || !node
                    .store()
                    .extents()
                    .any(|(id, extent)| id == log && extent.is_serving)
            {
                continue;
            }
            let name = format!("{}-{index}", state.topic);
            let files = view.disk.durable_files(state.dir, &name);
            for (base, segment) in medium::segments(&files) {
                let closed = node.store().closed_segment(log, Offset(base));
                if let Some((closed, last)) = closed.zip(last_batch(segment))
                    && closed.offsets == (Offset(base)..last.next_offset())
                {
                    history.check(view.machine, &name, &last, closed.arrival_ms, model);
                }
            }
        }
    }
}

impl History {
    fn append(&mut self, replica: &Replica<'_>, first: i64, wall_ms: i64) {
        let (config, end) = (replica.view.config, replica.view.end.0);
        let committed = replica.partition.leader_high_watermark().0;
        let is_copy = self.is_copying && config.retention_from_arrival;
        self.is_copying &= end <= committed;
        let delay_ms = (replica.node.config().log_retention_check_interval_ms()).saturating_mul(2);
        let append = Append {
            end,
            wall_ms,
            copied_end: if is_copy { committed } else { 0 },
            ordinary_from_ms: if config.delete && config.retention_ms >= 0 {
                wall_ms.saturating_sub(config.retention_ms.saturating_add(delay_ms))
            } else {
                0
            },
        };
        self.appends.insert(first, append);
    }

    /// The log was opened, truncated or rolled back, and ends at `end`.
    fn restart_at(&mut self, end: i64, is_running: bool) {
        self.exact_from = end;
        self.was_rewritten |= self.appends.values().any(|append| append.end > end);
        self.appends.split_off(&end);
        if is_running {
            // The segment keeps the time of its last batch, which may be gone.
            self.appends
                .retain(|first, append| append.copied_end <= *first);
        }
    }

    fn expected_ms(&self, last: &BatchHeader) -> Option<i64> {
        let offset = last.last_offset().0;
        let (_, append) = self.appends.range(..=offset).next_back()?;
        let is_copy = offset < append.copied_end;
        // The cleaner changes the timestamp and the last batch of a segment.
        if offset >= append.end || (is_copy && self.was_compacted) {
            return None;
        }
        let ordinary = append.ordinary_from_ms.max(0)..append.wall_ms;
        Some(if is_copy && ordinary.contains(&last.max_timestamp) {
            last.max_timestamp
        } else {
            append.wall_ms
        })
    }

    fn check(
        &self,
        machine: MachineId,
        name: &str,
        last: &BatchHeader,
        actual_ms: i64,
        model: &mut Model,
    ) {
        let (Some(expected_ms), offset) = (self.expected_ms(last), last.last_offset().0) else {
            return;
        };
        let invariant = if actual_ms < expected_ms {
            Invariant::Lost
        } else if actual_ms > expected_ms && offset >= self.exact_from && !self.was_compacted {
            Invariant::Retained
        } else {
            return;
        };
        model.violate_of(
            model.topics.subject_of_dir(name, Some(offset)),
            invariant,
            format!(
                "{name}: node {} counts the retention of offset {offset}, with the timestamp {}, from {actual_ms} instead of {expected_ms}",
                node_id(machine),
                last.max_timestamp
            ),
        );
    }
}

fn last_batch(mut segment: &[u8]) -> Option<BatchHeader> {
    let mut last = None;
    while let Ok(header) = BatchHeader::decode(segment) {
        segment = segment.get(header.size()..)?;
        last = Some(header);
    }
    last
}
