//! Compares each compacted replica with the committed records.
//!
//! Clients may never see a record that compaction removes. So the checker copies a replica's committed records from its disk just before
//! each swap, when nothing has removed them yet.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use trialog_base::collect::set_of;
use trialog_log::LogView;
use trialog_sim_base::Invariant;
use trialog_sim_base::disk::Disk;
use trialog_sim_base::ids::TopicPartition;
use trialog_sim_base::net::MachineId;
use trialog_sim_base::records::{self, Key, RecordId};
use trialog_sim_model::exemptions::Exemption;
use trialog_sim_model::observation::Check;
use trialog_sim_model::{Log, Model, Names};
use trialog_wire::ids::LogId;
use trialog_wire::wire::batch::{self, BatchView};

/// The checker of compacted replicas.
#[derive(Clone, Debug, Default)]
pub struct Compaction {
    cleaning: BTreeMap<TopicPartition, Cleaning>,
}

/// The progress of compaction on the replicas of one partition.
#[derive(Clone, Debug, Default)]
struct Cleaning {
    /// How far each replica has been copied.
    copied: BTreeMap<Instance, i64>,
    /// When a replica first completed a pass over each tombstone. No replica can remove it earlier.
    cleaned_at: BTreeMap<i64, u64>,
    /// By replica, the delete horizon of each batch that it has cleaned.
    horizons: BTreeMap<Instance, BTreeMap<i64, i64>>,
}

impl Cleaning {
    /// A replica has completed a pass that ends at `cleaned`. Returns the offsets of all tombstones.
    fn note_pass(&mut self, tp: TopicPartition, cleaned: i64, model: &Model) -> BTreeSet<i64> {
        let history = model.compacted.get(&tp).into_iter();
        let tombstones: BTreeSet<i64> = set_of(
            history
                .flat_map(|history| &history.records)
                .filter_map(|(offset, id)| records::is_tombstone(*id).then_some(*offset)),
        );
        for offset in tombstones.range(..cleaned) {
            self.cleaned_at.entry(*offset).or_insert(model.now);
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
    fn log(&self) -> Log {
        Log::of_view(&self.view)
    }

    /// The committed data batches that end above `from`. Segments that a swap has replaced, but not yet removed, are skipped.
    fn batches(&self, from: i64, names: &Names) -> Vec<BatchView> {
        let (root, dir) = (self.view.dir, names.directory(self.tp));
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

impl Check for Compaction {
    fn on_repair(&mut self, machine: MachineId, tp: TopicPartition, _: &mut Model) {
        // The new replica has its leader's delete horizons.
        let cleaning = self.cleaning.entry(tp).or_default();
        cleaning.horizons.retain(|host, _| host.0 != machine);
    }
}

impl Compaction {
    /// Copies the replica's committed records that the history lacks. A corrupt replica is not read, and may be about to remove some.
    pub fn learn_committed(&mut self, replica: &Replica<'_>, model: &mut Model) {
        let tp = replica.tp;
        if !model.records_history(tp) {
            return;
        }
        if model
            .replicas()
            .is_replica_corrupt(replica.host.0, replica.log())
        {
            let history = model.compacted.entry(tp).or_default();
            history.complete_from = history.complete_from.max(replica.view.high_watermark.0);
            return;
        }
        model.compacted.entry(tp).or_default();
        let copied = &self.cleaning.entry(tp).or_default().copied;
        let from = copied.get(&replica.host).copied().unwrap_or(0);
        for batch in replica.batches(from, model.names()) {
            for (offset, id) in records_of(&batch) {
                let Some(id) = id.filter(|id| model.producers.sent_at(*id).is_some()) else {
                    let message = format!(
                        "{tp} holds a record at {offset} that no producer sent",
                        tp = model.label(tp)
                    );
                    return model.violate_of(tp.at(offset), Invariant::Altered, message);
                };
                model.learn_compacted(tp, offset, id);
            }
            let copied = &mut self.cleaning.entry(tp).or_default().copied;
            copied.insert(replica.host, batch.header.next_offset().0);
        }
    }

    /// Checks a replica's files. `cleaned` is the end of a cleaning pass that has just completed.
    pub fn check_compacted(
        &mut self,
        replica: &Replica<'_>,
        cleaned: Option<i64>,
        model: &mut Model,
    ) {
        let (tp, view) = (replica.tp, &replica.view);
        // No swap follows, so a corrupt replica leaves the history as complete as it is.
        let is_corrupt = model.replicas().is_faulty(replica.host.0, replica.log());
        if !is_corrupt {
            self.learn_committed(replica, model);
        }
        if is_corrupt || !model.has_history(tp) {
            if let Some(cleaned) = cleaned {
                self.cleaning
                    .entry(tp)
                    .or_default()
                    .note_pass(tp, cleaned, model);
            }
            return;
        }
        let reader = format!("node {}", replica.host.0 + 1);
        let batches = replica.batches(view.start.0, model.names());
        let (mut expected, mut present) = (view.start.0, BTreeMap::<Key, i64>::new());
        for (offset, id) in batches.iter().flat_map(records_of) {
            if offset < view.start.0 {
                continue;
            }
            model.skipped(&reader, tp, expected..offset);
            expected = offset + 1;
            let committed = model.compacted[&tp].records.get(&offset).copied();
            let Some(id) = id.filter(|id| committed.is_none_or(|known| known == *id)) else {
                let found = id.map_or("a record that no producer sent".to_owned(), |id| {
                    id.to_string()
                });
                let expected = committed.map_or("a committed one".to_owned(), |id| id.to_string());
                let message = format!(
                    "{reader} holds {found} at offset {offset} of {tp}, not {expected}",
                    tp = model.label(tp)
                );
                return model.violate_of(tp.at(offset), Invariant::InconsistentOffset, message);
            };
            let key = Key::of(id);
            if let Some(older) = present.insert(key, offset)
                && let Some(end) = cleaned.filter(|end| offset < *end)
            {
                let message = format!(
                    "{reader} has cleaned {tp} below {end}, but holds {key} at both {older} and {offset}",
                    tp = model.label(tp)
                );
                return model.violate_of(tp.at_both(older, offset), Invariant::Compaction, message);
            }
        }
        let end = batches.last().map_or(0, |last| last.header.next_offset().0);
        model.skipped(&reader, tp, expected..end);
        self.check_deleted_keys(replica, &present, end, model);
        if let Some(cleaned) = cleaned {
            self.check_horizons(replica, &batches, cleaned, model);
        }
    }

    /// `present` has the latest offset of each key in the replica, which ends at `end`.
    fn check_deleted_keys(
        &mut self,
        replica: &Replica<'_>,
        present: &BTreeMap<Key, i64>,
        end: i64,
        model: &mut Model,
    ) {
        let (tp, machine) = (replica.tp, replica.host.0);
        let (history, cleaning) = (&model.compacted[&tp], &self.cleaning[&tp]);
        // One that was removed and added again keeps its old log if metadata snapshots hide the
        // removal. Kafka's `LogManager.isStrayReplica` considers only the current assignment.
        let renewed_at = model.replicas().renewed_at(machine, replica.log());
        let returned = present.iter().filter_map(|(key, offset)| {
            let latest = *history.latest.get(key)?;
            if latest < history.complete_from {
                return None;
            }
            // A replica that is added later may copy a value from one leader, and continue from another that has removed the tombstone.
            // Kafka's `Cleaner.shouldRetainRecord` has the same flaw, because it considers only the delete horizon.
            let is_newer = (cleaning.cleaned_at.get(&latest))
                .is_some_and(|cleaned_at| renewed_at > Some(*cleaned_at));
            (*offset < latest && latest < end).then_some((*key, *offset, latest, is_newer))
        });
        for (key, offset, latest, is_newer) in Vec::from_iter(returned) {
            if is_newer {
                model.exempt_records(Exemption::MissedDeletion, tp, offset..offset + 1);
                continue;
            }
            let message = format!(
                "node {} holds {key} at offset {offset} of {tp}, but not its tombstone at {latest}",
                machine + 1,
                tp = model.label(tp)
            );
            model.violate_of(tp.at_both(offset, latest), Invariant::Undeleted, message);
        }
    }

    /// A tombstone would never expire if later passes postponed its horizon, or if none was set.
    fn check_horizons(
        &mut self,
        replica: &Replica<'_>,
        batches: &[BatchView],
        cleaned: i64,
        model: &mut Model,
    ) {
        let tp = replica.tp;
        let cleaning = self.cleaning.entry(tp).or_default();
        let tombstones = cleaning.note_pass(tp, cleaned, model);
        let known = cleaning.horizons.entry(replica.host).or_default();
        let clean = batches
            .iter()
            .filter(|b| b.header.next_offset().0 <= cleaned);
        let wrong = clean.into_iter().find(|batch| {
            let base = batch.header.base_offset.0;
            match batch.header.delete_horizon() {
                // A pass may replace a horizon that is over an hour too late. `removals/horizon`
                // checks the new one.
                Some(horizon) => known.insert(base, horizon).is_some_and(|previous| {
                    previous != horizon && previous.saturating_sub(horizon) <= 3_600_000
                }),
                None => records_of(batch).any(|(offset, _)| tombstones.contains(&offset)),
            }
        });
        if let Some(base) = wrong.map(|batch| batch.header.base_offset.0) {
            let message = format!(
                "node {} has cleaned {tp} below {cleaned}, but the delete horizon of the batch at {base} is missing or has changed",
                replica.host.0 + 1,
                tp = model.label(tp)
            );
            model.violate_of(tp.at(base), Invariant::Compaction, message);
        }
    }
}
