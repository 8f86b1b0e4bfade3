//! Compares a restored point with everything that the source ever had.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use trialog_sim_harness::{Checked, require};
use trialog_transfer_core::backup::Damage;
use trialog_transfer_core::io::TopicPartition;
use trialog_transfer_core::restore::Plan;

use crate::actions::Action;
use crate::restore::Contents;
use crate::source::{GROUP, Log, NAMES, PIPELINE, Record};
use crate::world::World;

/// One restored partition.
struct Restored<'a> {
    partition: TopicPartition,
    offsets: Range<i64>,
    contents: Contents,
    is_compacted: bool,
    is_lagging: bool,
    gaps: Vec<&'a Range<i64>>,
    /// It must have the records from before the first time, and none from after the second.
    times: (i64, i64),
}

/// Whether a part of a transaction is visible.
struct Part<'a> {
    restored: &'a Restored<'a>,
    is_visible: bool,
}

/// Each record with its offset and its transaction.
fn records(log: &Log) -> impl Iterator<Item = (i64, Record, Option<usize>)> {
    let batches = log.batches.iter();
    batches.flat_map(|batch| {
        (batch.base..)
            .zip(&batch.records)
            .map(|(offset, record)| (offset, *record, batch.transaction))
    })
}

impl Restored<'_> {
    /// A gap also takes the offsets after it that abort markers need, one for each producer.
    fn may_lack(&self, offset: i64) -> bool {
        self.gaps.iter().any(|gap| {
            gap.contains(&offset)
                || (offset >= gap.end && self.contents.markers.get(&offset) == Some(&false))
        })
    }

    /// Whether a gap may have aborted the transaction with a record at `offset`.
    fn is_before_gap(&self, offset: i64, marker: Option<i64>) -> bool {
        let is_taken = marker.is_some_and(|marker| self.may_lack(marker));
        is_taken
            || self
                .gaps
                .iter()
                .any(|gap| offset < gap.end && marker.is_none_or(|marker| marker >= gap.start))
    }
}

impl World {
    pub fn check_restore(&self, plan: &Plan, damage: &[Damage]) -> Checked {
        let (summary, mut all) = (&plan.summary, Vec::new());
        for name in NAMES {
            let covers_ms = summary
                .lagging
                .get(name)
                .map_or(summary.cut_ms, |lag| lag.covers_ms);
            let Some((planned, time_ms)) = plan.topics.get(name).zip(covers_ms) else {
                require!(
                    covers_ms.is_none(),
                    Lost,
                    "topic {name} is missing, but not named as lagging"
                );
                continue;
            };
            for (partition, offsets) in planned
                .blueprint
                .topic
                .partitions(name)
                .zip(&planned.offsets)
            {
                let gaps = damage
                    .iter()
                    .filter(|gap| gap.topic == name && gap.partition == partition.index);
                let copy = &self.target[&partition];
                require!(
                    copy.end() >= offsets.end,
                    Lost,
                    "{partition} ends before offset {}",
                    offsets.end
                );
                all.push(Restored {
                    contents: copy.contents(),
                    offsets: offsets.clone(),
                    is_compacted: planned.blueprint.topic.is_compacted(),
                    is_lagging: covers_ms != summary.cut_ms,
                    gaps: gaps.map(|gap| &gap.offsets).collect(),
                    times: (self.true_ms(time_ms), self.true_ms(summary.written_ms)),
                    partition,
                });
            }
        }
        let mut parts = BTreeMap::<usize, Vec<Part>>::new();
        for restored in &all {
            let logs = self.source.logs[&restored.partition].iter();
            let mut results = logs
                .filter(|log| log.ended_ms.is_none_or(|ms| ms >= restored.times.0))
                .map(|log| self.compare(restored, log).map(|()| log));
            let first = results.next().expect("the last log has not ended");
            let log = results.fold(first, |found, next| {
                found.or_else(|error| next.map_err(|_| error))
            })?;
            for (offset, _, transaction) in
                records(log).filter(|(offset, ..)| *offset >= restored.offsets.start)
            {
                let Some(index) = transaction else { continue };
                let found = restored
                    .contents
                    .records
                    .get(&offset)
                    .map(|(_, is_visible)| *is_visible);
                let is_cleaned =
                    restored.is_compacted && found.is_none() && offset < restored.offsets.end;
                let is_excused = is_cleaned
                    || restored.may_lack(offset)
                    || restored.is_before_gap(offset, log.marker(index));
                // A recreated topic has lost the marker, and the commit with it.
                let is_orphan = log.ended_ms.is_some() && log.marker(index).is_none();
                if found == Some(true) || !(is_excused || is_orphan) {
                    parts.entry(index).or_default().push(Part {
                        restored,
                        is_visible: found == Some(true),
                    });
                }
            }
        }
        let commit = plan
            .groups
            .first()
            .and_then(|_| plan.group(GROUP).commits.pop());
        let commit = commit.filter(|commit| commit.offset > plan.topics[NAMES[0]].offsets[0].start);
        let consumed = commit.and_then(|commit| commit.metadata.text().parse::<usize>().ok());
        parts
            .iter()
            .try_for_each(|(index, parts)| self.check_transaction(plan, *index, parts, consumed))
    }

    /// `consumed` is the transaction that has committed the restored offset of the group.
    fn check_transaction(
        &self,
        plan: &Plan,
        index: usize,
        parts: &[Part],
        consumed: Option<usize>,
    ) -> Checked {
        let transaction = &self.source.transactions[index];
        let (producer, is_committed) = (transaction.producer, transaction.outcome == Some(true));
        for Part {
            restored: Restored {
                partition, times, ..
            },
            is_visible,
        } in parts
        {
            require!(
                is_committed || !is_visible,
                Atomicity,
                "{partition} shows transaction {index}, which is not committed"
            );
            if is_committed && !is_visible {
                require!(
                    transaction.completed_ms.is_none_or(|ms| ms >= times.0),
                    Lost,
                    "{partition} hides transaction {index}, which was complete before the cut"
                );
                require!(
                    producer != PIPELINE || consumed < Some(index),
                    GroupSkip,
                    "the group skips the input of transaction {index}, whose output {partition} lacks"
                );
            }
        }
        let shared = parts.iter().filter(|part| !part.restored.is_lagging);
        let states = BTreeSet::from_iter(
            shared.map(|part| (part.is_visible, part.restored.partition.to_string())),
        );
        if states.first().map(|state| state.0) != states.last().map(|state| state.0) {
            let is_named = plan
                .summary
                .splits
                .iter()
                .any(|split| split.producer_id == producer as i64);
            require!(
                is_named,
                Atomicity,
                "transaction {index} is split, and the point does not say so: {states:?}"
            );
            // A cleaner may have acted on the commit, and a new copy of a partition forgets markers.
            let excuses = [
                Action::Clean,
                Action::Truncate,
                Action::Recreate,
                Action::Outage,
                Action::Damage,
                Action::Pause,
            ];
            let is_excused =
                !self.source.has_ids || excuses.iter().any(|action| self.enabled.contains(action));
            require!(
                is_excused || !self.source.bumps_epoch[producer],
                Atomicity,
                "transaction {index} is split, although its markers identify it: {states:?}"
            );
        }
        Ok(())
    }

    /// Checks that a restored partition is this version of the log at its cut.
    fn compare(&self, restored: &Restored, log: &Log) -> Checked {
        let Restored {
            partition,
            offsets,
            contents,
            times,
            ..
        } = restored;
        require!(
            offsets.start <= log.start,
            Lost,
            "{partition} starts at offset {}, after its source",
            offsets.start
        );
        require!(
            offsets.end <= log.end(),
            InconsistentOffset,
            "{partition} ends at offset {}, after its source",
            offsets.end
        );
        for batch in &log.batches {
            let (offset, is_inside) = (batch.base, batch.end() <= offsets.end);
            require!(
                is_inside || batch.written_ms >= times.0,
                Lost,
                "{partition} lacks offset {offset}, which is older than the cut"
            );
            require!(
                !is_inside || batch.written_ms <= times.1,
                InconsistentOffset,
                "{partition} has offset {offset}, which is newer than the point"
            );
        }
        let (mut expected, mut found, mut count) = (BTreeMap::new(), BTreeMap::new(), 0);
        for (offset, record, transaction) in
            records(log).filter(|(offset, ..)| offsets.contains(offset))
        {
            if let Some((copied, is_visible)) = contents.records.get(&offset) {
                require!(
                    *copied == record,
                    InconsistentOffset,
                    "{partition} has another record at offset {offset}"
                );
                found.extend(is_visible.then_some(record));
                count += 1;
            } else {
                require!(
                    restored.is_compacted || restored.may_lack(offset),
                    Lost,
                    "{partition} lacks the record at offset {offset}"
                );
            }
            let is_visible = transaction.is_none_or(|index| {
                let marker = log.marker(index).filter(|marker| *marker < offsets.end);
                self.source.transactions[index].outcome == Some(true)
                    && marker.is_some_and(|marker| contents.markers.get(&marker) != Some(&false))
            });
            expected.extend(is_visible.then_some(record));
        }
        require!(
            count == contents.records.range(offsets.start..).count(),
            InconsistentOffset,
            "{partition} has a record that its source never had there"
        );
        [&mut expected, &mut found]
            .into_iter()
            .for_each(|values| values.retain(|_, value| value.is_some()));
        let is_comparable = restored.is_compacted && restored.gaps.is_empty();
        require!(
            !is_comparable || expected == found,
            Compaction,
            "{partition} has the values {found:?} instead of {expected:?}"
        );
        Ok(())
    }
}
