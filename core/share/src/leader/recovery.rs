//! Finds the dead letters that a previous leader has left pending, without waiting for a fetch.
//!
//! No API lists the share groups of a partition, but the metadata names those that have a
//! dead-letter topic. So once in each leader epoch, a leader reads the state of each such group,
//! and loads it if a record is archiving. That read also fences the previous leader, which
//! therefore cannot add a pending letter afterwards.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::time::Duration;

use trialog_base::config::group_key::ERRORS_DEADLETTERQUEUE_TOPIC_NAME;
use trialog_base::io::Cx;
use trialog_base::mutate;
use trialog_base::time::Instant;
use trialog_base::trigger::Trigger;
use trialog_metadata::{Delta, Image, Resource, SHARE_STATE_TOPIC};
use trialog_partition::LocalLogs;
use trialog_wire::ids::LeaderEpoch;
use trialog_wire::{ErrorCode, Str};

use super::{Leaders, led};
use crate::client::{Caller, Query, StateClient};
use crate::state::ranges::code::ARCHIVING;
use crate::state::{Operation, Outcome};
use crate::{Mutant, ShareKey, TopicPartition};

/// The pause before a scan, in which further changes accumulate.
const SCAN_DELAY: Duration = Duration::from_secs(1);
/// The pause between two chunks of a scan, which leaves the coordinators time for other work.
const CHUNK_PAUSE: Duration = Duration::from_millis(10);
/// The most partitions of the cluster that a chunk visits.
const VISITS_PER_CHUNK: usize = 2048;
/// The most reads in flight.
const READS_MAX: usize = 128;

/// A scan of the cluster's partitions for those that this broker has begun to lead.
#[derive(Clone, Debug, Default)]
pub(super) struct Recovery {
    /// The leader epoch in which each partition was checked, or is being checked.
    checked: BTreeMap<TopicPartition, LeaderEpoch>,
    /// Something has changed since the start of the last scan.
    needs_scan: bool,
    /// The last partition that the scan has visited; `None` between scans.
    cursor: Option<TopicPartition>,
    /// The partitions that are being checked, for one group after the other.
    chunk: Vec<(TopicPartition, LeaderEpoch)>,
    /// The last group for which `chunk` was read; empty before the first.
    group: Str,
    in_flight: BTreeSet<TopicPartition>,
    /// When the scan continues; `None` while reads are in flight, or no scan is needed.
    pub due: Option<Instant>,
}

impl Leaders {
    /// Schedules the search for pending dead letters after a change of the metadata.
    pub fn on_metadata(&mut self, cx: &mut Cx, image: &Image, delta: &Delta) {
        for topic in &delta.topics_removed {
            for index in topic.partitions.keys() {
                self.recovery.checked.remove(&(topic.id, *index));
            }
        }
        if !delta.is_empty() && group_after(image, &Str::default()).is_some() {
            self.recovery.request_scan(cx);
        }
    }

    /// Does the next chunk of that search, if it is due.
    pub fn find_dead_letters(&mut self, cx: &mut Cx, logs: &LocalLogs, client: &mut StateClient) {
        let recovery = &mut self.recovery;
        if recovery.due.take_if(|due| *due <= cx.now.mono).is_none() {
            return;
        }
        if recovery.chunk.is_empty() {
            recovery.select_chunk(cx, logs);
        }
        recovery.read_next_group(cx, logs.image, client);
        recovery.schedule(cx);
    }

    /// Takes the result of one of its reads.
    pub fn on_recovery_read(
        &mut self,
        cx: &mut Cx,
        logs: &LocalLogs,
        key: &ShareKey,
        outcome: Outcome,
    ) {
        let must_repeat = match outcome {
            Ok(state) => {
                let needs_load = state.ranges.iter().any(|range| range.state == ARCHIVING)
                    && self.current(cx, logs, key).is_none();
                mutate!(cx.mutants, Mutant::AwaitFetchForDeadLetters => let needs_load = false);
                needs_load && self.load(cx, logs, key).is_err()
            }
            // The next leader checks the partition.
            Err(ErrorCode::FENCED_LEADER_EPOCH) => false,
            Err(error) => error.is_retriable(),
        };
        if must_repeat {
            self.recovery.check_again(cx, key);
        }
        self.recovery.in_flight.remove(&(key.topic, key.partition));
        self.recovery.schedule(cx);
    }
}

impl Recovery {
    /// Has the next scan check the partition of `key`, even in the same leader epoch.
    pub fn check_again(&mut self, cx: &mut Cx, key: &ShareKey) {
        self.checked.remove(&(key.topic, key.partition));
        self.request_scan(cx);
    }

    fn request_scan(&mut self, cx: &mut Cx) {
        self.needs_scan = true;
        self.schedule(cx);
    }

    fn schedule(&mut self, cx: &mut Cx) {
        if self.due.is_some() || !self.in_flight.is_empty() {
            return;
        }
        if self.cursor.is_some() || !self.chunk.is_empty() {
            self.due = Some(cx.now.mono + CHUNK_PAUSE);
        } else if self.needs_scan {
            self.due = Some(cx.now.mono + SCAN_DELAY);
        }
        cx.wake(Trigger::Share);
    }

    fn select_chunk(&mut self, cx: &Cx, logs: &LocalLogs) {
        if self.cursor.is_none() {
            self.needs_scan = false;
        }
        self.group = Str::default();
        let partitions = logs.image.topics.partitions_after(self.cursor.take());
        for ((topic, index, partition), visits) in partitions.zip(1..) {
            let id = (topic, index);
            let epoch = partition.leader_epoch;
            if partition.leader.0 != logs.config.node_id() {
                self.checked.remove(&id);
            } else if self.checked.get(&id) != Some(&epoch) {
                if led(logs, &ShareKey::new(&self.group, id)).is_ok() {
                    self.checked.insert(id, epoch);
                    self.chunk.push((id, epoch));
                } else {
                    // Its log is not open yet.
                    self.needs_scan = true;
                }
            }
            if visits == cx.chunks.items(VISITS_PER_CHUNK) || self.chunk.len() == READS_MAX {
                self.cursor = Some(id);
                return;
            }
        }
    }

    fn read_next_group(&mut self, cx: &mut Cx, image: &Image, client: &mut StateClient) {
        let Some(group) = group_after(image, &self.group) else {
            return self.chunk.clear();
        };
        self.group = group.clone();
        for (partition, epoch) in &self.chunk {
            self.in_flight.insert(*partition);
            let read = Query::State(Operation::Read(epoch.0));
            client.call(cx, Caller::Recovery, ShareKey::new(group, *partition), read);
        }
    }
}

/// The first group after `previous` that can have pending dead letters.
fn group_after<'a>(image: &'a Image, previous: &Str) -> Option<&'a Str> {
    if image.share_version() < 2 || image.topics.id(SHARE_STATE_TOPIC).is_none() {
        return None;
    }
    let from = Bound::Excluded(Resource {
        kind: Resource::GROUP,
        name: previous.clone(),
    });
    let mut resources = image.configs.range((from, Bound::Unbounded));
    let (group, _) = resources.find(|(resource, properties)| {
        let topic = properties.get(ERRORS_DEADLETTERQUEUE_TOPIC_NAME.name);
        resource.kind == Resource::GROUP && topic.is_some_and(|name| !name.trim().is_empty())
    })?;
    Some(&group.name)
}
