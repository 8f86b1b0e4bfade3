//! Compares each compacted replica, and the offsets that consumers skip, with the committed records.
//!
//! Clients may never see a record that compaction removes. So the checker copies a replica's committed records from its disk just before
//! each swap, when nothing has removed them yet.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use bytes::Bytes;
use trialog_core::ids::LogId;
use trialog_core::log::LogView;
use trialog_core::wire::batch::{self, BatchView};

use super::{Checker, Invariant, RecordId, TopicPartition};
use crate::client::MILLISECOND;
use crate::client::records::{self, Key};
use crate::disk::Disk;
use crate::machine::machine_of;
use crate::net::MachineId;

/// The committed records of a compacted partition.
#[derive(Clone, Debug, Default)]
pub(super) struct History {
    /// By offset. Retention may have deleted some before the checker saw them.
    records: BTreeMap<i64, RecordId>,
    /// Below this offset, a corrupt replica may have removed records before the checker saw them.
    complete_from: i64,
    /// How far each replica has been copied.
    copied: BTreeMap<Instance, i64>,
    /// The latest offset of each key.
    latest: BTreeMap<Key, i64>,
    /// The brokers of the current assignment.
    replicas: Vec<i32>,
    /// When each replica was last seen without records, or was added to the assignment.
    new_at: BTreeMap<MachineId, u64>,
    /// When a replica first completed a pass over each tombstone. No replica can remove it earlier.
    cleaned_at: BTreeMap<i64, u64>,
    /// By replica, the delete horizon of each batch that it has cleaned.
    horizons: BTreeMap<Instance, BTreeMap<i64, i64>>,
}

impl History {
    /// A replica has completed a pass that ends at `cleaned`. Returns the offsets of all tombstones.
    fn note_pass(&mut self, cleaned: i64, now: u64) -> BTreeSet<i64> {
        let tombstones: BTreeSet<i64> = (self.records.iter())
            .filter_map(|(offset, id)| records::is_tombstone(*id).then_some(*offset))
            .collect();
        for offset in tombstones.range(..cleaned) {
            self.cleaned_at.entry(*offset).or_insert(now);
        }
        tombstones
    }
}

/// A machine, its incarnation, and a log in that process.
type Instance = (MachineId, u64, LogId);

/// A replica's log and its disk.
pub struct Replica<'a> {
    /// The machine, its incarnation and the log.
    pub host: Instance,
    /// Its partition.
    pub tp: TopicPartition,
    /// The node's view of the log.
    pub view: LogView<'a>,
    /// The machine's disk.
    pub disk: &'a Disk,
}

impl Replica<'_> {
    /// The committed data batches that end above `from`. Segments that a swap has replaced, but not yet removed, are skipped.
    fn batches(&self, from: i64) -> Vec<BatchView> {
        let (root, dir) = (self.view.dir, self.tp.directory());
        let names = self.disk.list(root, &[&dir]).unwrap_or_default();
        let segments: Vec<(i64, &String)> = names
            .iter()
            .filter_map(|name| Some((name.strip_suffix(".log")?.parse().ok()?, name)))
            .collect();
        let (mut batches, mut end) = (Vec::new(), 0);
        for (index, (base, name)) in segments.iter().enumerate() {
            if *base < end || segments.get(index + 1).is_some_and(|next| next.0 <= from) {
                continue;
            }
            let content = self.disk.content(root, &[&dir], name).unwrap_or_default();
            for batch in batch::batches(&Bytes::copy_from_slice(content)).map_while(Result::ok) {
                end = batch.header.next_offset().0;
                if from < end && end <= self.view.high_watermark.0 && !batch.header.is_control() {
                    batches.push(batch);
                }
            }
        }
        batches
    }
}

fn records_of(batch: &BatchView) -> impl Iterator<Item = (i64, Option<RecordId>)> {
    let records = records::read(&batch.bytes, 0).unwrap_or_default();
    records.into_iter().map(|record| (record.offset, record.id))
}

impl Checker {
    fn records_history(&self, tp: TopicPartition) -> bool {
        self.rules(tp.topic).compact && !self.is_rolled_back(tp) && !self.is_gone(tp.topic)
    }

    /// While a replica is corrupt, the history grows but nothing is compared with it.
    fn has_history(&self, tp: TopicPartition) -> bool {
        self.records_history(tp) && !self.is_corrupt(tp)
    }

    /// Copies the replica's committed records that the history lacks. A corrupt replica is not read, and may be about to remove some.
    pub fn learn_committed(&mut self, replica: &Replica<'_>) {
        let tp = replica.tp;
        if !self.records_history(tp) {
            return;
        }
        if self.is_corrupt_on(replica.host.0, tp) {
            let history = self.compacted.entry(tp).or_default();
            history.complete_from = history.complete_from.max(replica.view.high_watermark.0);
            return;
        }
        let copied = &self.compacted.entry(tp).or_default().copied;
        let from = copied.get(&replica.host).copied().unwrap_or(0);
        for batch in replica.batches(from) {
            for (offset, id) in records_of(&batch) {
                let Some(id) = id.filter(|id| self.sent_at(*id).is_some()) else {
                    let message = format!("{tp} holds a record at {offset} that no producer sent");
                    return self.violate_of(tp.at(offset), Invariant::Altered, message);
                };
                self.observe_record(tp, offset, id);
                let history = self.compacted.entry(tp).or_default();
                history.records.entry(offset).or_insert(id);
                let latest = history.latest.entry(Key::of(id)).or_default();
                *latest = offset.max(*latest);
            }
            let copied = &mut self.compacted.entry(tp).or_default().copied;
            copied.insert(replica.host, batch.header.next_offset().0);
        }
    }

    /// A replica has no records, because it is new or was wiped.
    pub(super) fn replica_is_empty(&mut self, machine: MachineId, tp: TopicPartition) {
        let history = self.compacted.entry(tp).or_default();
        history.new_at.insert(machine, self.now);
    }

    /// A repair has replaced the replica with a new one, which has its leader's delete horizons.
    pub(super) fn replica_is_replaced(&mut self, machine: MachineId, tp: TopicPartition) {
        self.replica_is_empty(machine, tp);
        let history = self.compacted.entry(tp).or_default();
        history.horizons.retain(|host, _| host.0 != machine);
    }

    /// Notes the replicas that are new in an assignment. One that was removed and added again keeps its old log if metadata snapshots hide
    /// the removal, and may have missed tombstones. Kafka's `LogManager.isStrayReplica` considers only the current assignment.
    pub(super) fn observe_assignment(&mut self, tp: TopicPartition, replicas: &[i32]) {
        let history = self.compacted.entry(tp).or_default();
        if history.replicas == replicas {
            return;
        }
        let added = replicas.iter().filter(|id| !history.replicas.contains(id));
        for machine in added.filter_map(|id| machine_of(*id)) {
            history.new_at.insert(machine, self.now);
        }
        history.replicas = replicas.to_vec();
    }

    fn sent_at(&self, id: RecordId) -> Option<u64> {
        let producer = self.producers.get(id.producer as usize)?;
        Some(producer.sends.get(id.nth as usize)?.at)
    }

    /// Whether compaction may have removed the record `id` from this offset, now or later.
    pub(super) fn may_be_compacted(&self, tp: TopicPartition, offset: i64, id: RecordId) -> bool {
        if !self.has_history(tp) {
            return self.rules(tp.topic).compact;
        }
        self.compacted.get(&tp).is_some_and(|history| {
            offset < history.complete_from
                || (history.records.get(&offset) == Some(&id)
                    && (records::is_tombstone(id) || history.latest[&Key::of(id)] > offset))
        })
    }

    /// Checks that `reader` was allowed to find no record at these offsets.
    pub fn skipped(&mut self, reader: &str, tp: TopicPartition, offsets: Range<i64>) {
        if offsets.is_empty() || self.is_rolled_back(tp) || self.is_gone(tp.topic) {
            return;
        }
        if !self.rules(tp.topic).compact {
            let Range { start, end } = offsets;
            let message = format!("{reader} fetched {tp} at offset {start} and got offset {end}");
            return self.violate_of(tp.at_both(start, end), Invariant::PollSkip, message);
        }
        if !self.has_history(tp) {
            return;
        }
        let complete_from = self.compacted.get(&tp).map_or(0, |it| it.complete_from);
        for offset in offsets.start.max(complete_from)..offsets.end {
            if let Some((invariant, what)) = self.wrongly_removed(tp, offset) {
                let message = format!("{reader} lacks offset {offset} of {tp}, {what}");
                return self.violate_of(tp.at(offset), invariant, message);
            }
        }
    }

    fn wrongly_removed(&self, tp: TopicPartition, offset: i64) -> Option<(Invariant, String)> {
        let known = self.compacted.get(&tp).and_then(|history| {
            let id = *history.records.get(&offset)?;
            Some((id, history.latest[&Key::of(id)]))
        });
        let Some((id, latest)) = known else {
            let what = "which no replica held as committed before a cleaning pass".to_owned();
            return Some((Invariant::Lost, what));
        };
        let (rules, key) = (self.rules(tp.topic), Key::of(id));
        let age_ms = self.timestamp(tp, id).map(|at| self.broker_wall_ms - at);
        if let Some(age_ms) = age_ms.filter(|age| (*age).max(0) < rules.min_compaction_lag_ms) {
            let what = format!("although {id} is {age_ms} ms old, below min.compaction.lag.ms");
            return Some((Invariant::Compaction, what));
        }
        if latest > offset {
            return None;
        }
        if !records::is_tombstone(id) {
            let what = format!("although {id} is the latest committed value of {key}");
            return Some((Invariant::Lost, what));
        }
        let sent_at = self.sent_at(id)?;
        let age_ms = ((self.now - sent_at) / MILLISECOND).cast_signed();
        // A node's clock may run 1 % fast, or jump.
        let is_early = age_ms + age_ms / 50 < rules.delete_retention_ms
            && self.clock_set.last().is_none_or(|at| *at < sent_at);
        is_early.then(|| {
            let what = format!("although the tombstone {id} was sent only {age_ms} ms ago, within delete.retention.ms");
            (Invariant::Compaction, what)
        })
    }

    /// Checks a replica's files. `cleaned` is the end of a cleaning pass that has just completed.
    pub fn check_compacted(&mut self, replica: &Replica<'_>, cleaned: Option<i64>) {
        let (tp, view) = (replica.tp, &replica.view);
        // No swap follows, so a corrupt replica leaves the history as complete as it is.
        if !self.is_corrupt_on(replica.host.0, tp) {
            self.learn_committed(replica);
        }
        if !self.has_history(tp) {
            if let Some((history, cleaned)) = self.compacted.get_mut(&tp).zip(cleaned) {
                history.note_pass(cleaned, self.now);
            }
            return;
        }
        let reader = format!("node {}", replica.host.0 + 1);
        let batches = replica.batches(view.start.0);
        let (mut expected, mut present) = (view.start.0, BTreeMap::<Key, i64>::new());
        for (offset, id) in batches.iter().flat_map(records_of) {
            if offset < view.start.0 {
                continue;
            }
            self.skipped(&reader, tp, expected..offset);
            expected = offset + 1;
            let committed = self.compacted[&tp].records.get(&offset).copied();
            let Some(id) = id.filter(|id| committed.is_none_or(|known| known == *id)) else {
                let message =
                    format!("{reader} holds {id:?} at offset {offset} of {tp}, not {committed:?}");
                return self.violate_of(tp.at(offset), Invariant::InconsistentOffset, message);
            };
            let key = Key::of(id);
            if let Some(older) = present.insert(key, offset)
                && let Some(end) = cleaned.filter(|end| offset < *end)
            {
                let message = format!(
                    "{reader} has cleaned {tp} below {end}, but holds {key} at both {older} and {offset}"
                );
                return self.violate_of(tp.at_both(older, offset), Invariant::Compaction, message);
            }
        }
        let end = batches.last().map_or(0, |last| last.header.next_offset().0);
        self.skipped(&reader, tp, expected..end);
        self.check_deleted_keys(replica, &present, end);
        if let Some(cleaned) = cleaned {
            self.check_horizons(replica, &batches, cleaned);
        }
    }

    /// `present` has the latest offset of each key in the replica, which ends at `end`.
    fn check_deleted_keys(
        &mut self,
        replica: &Replica<'_>,
        present: &BTreeMap<Key, i64>,
        end: i64,
    ) {
        let (tp, machine) = (replica.tp, replica.host.0);
        let history = &self.compacted[&tp];
        let returned = present.iter().find_map(|(key, offset)| {
            let latest = *history.latest.get(key)?;
            if latest < history.complete_from {
                return None;
            }
            // A replica that is added later may copy a value from one leader, and continue from another that has removed the tombstone.
            // Kafka's `Cleaner.shouldRetainRecord` has the same flaw, because it considers only the delete horizon.
            let is_newer = (history.cleaned_at.get(&latest))
                .is_some_and(|cleaned_at| history.new_at.get(&machine) > Some(cleaned_at));
            (*offset < latest && latest < end && !is_newer).then_some((*key, *offset, latest))
        });
        if let Some((key, offset, latest)) = returned {
            let message = format!(
                "node {} holds {key} at offset {offset} of {tp}, but not its tombstone at {latest}",
                machine + 1
            );
            self.violate_of(tp.at_both(offset, latest), Invariant::Undeleted, message);
        }
    }

    /// A tombstone would never expire if later passes postponed its horizon, or if none was set.
    fn check_horizons(&mut self, replica: &Replica<'_>, batches: &[BatchView], cleaned: i64) {
        let tp = replica.tp;
        let history = self.compacted.entry(tp).or_default();
        let tombstones = history.note_pass(cleaned, self.now);
        let known = history.horizons.entry(replica.host).or_default();
        let clean = batches
            .iter()
            .filter(|b| b.header.next_offset().0 <= cleaned);
        let wrong = clean.into_iter().find(|batch| {
            let base = batch.header.base_offset.0;
            match batch.header.delete_horizon() {
                Some(horizon) => *known.entry(base).or_insert(horizon) != horizon,
                None => records_of(batch).any(|(offset, _)| tombstones.contains(&offset)),
            }
        });
        if let Some(base) = wrong.map(|batch| batch.header.base_offset.0) {
            let message = format!(
                "node {} has cleaned {tp} below {cleaned}, but the delete horizon of the batch at {base} is missing or has changed",
                replica.host.0 + 1
            );
            self.violate_of(tp.at(base), Invariant::Compaction, message);
        }
    }
}
