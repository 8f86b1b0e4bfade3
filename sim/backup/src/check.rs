//! Compares a restored point with everything that the source ever had.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use trialog_sim_harness::{Checked, require};
use trialog_transfer_core::backup::{Damage, Summary};
use trialog_transfer_core::io::TopicPartition;
use trialog_transfer_core::restore::{Plan, Scope};

use crate::actions::covers_ms;
use crate::restore::Contents;
use crate::source::{GROUP, Log, NAMES, PIPELINE, Record, Transaction, input};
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

/// Where the restored group continues.
struct Position {
    /// The transaction that has committed its offset, which a restore may have raised since.
    consumed: Option<usize>,
    /// The log start, or the first offset of lost input that the plan names.
    first_offset: i64,
    /// The [`Log::created_ms`] of its input.
    created_ms: i64,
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

impl Position {
    /// Whether the group will not read all input of the transaction with this index.
    fn skips(&self, index: usize, transaction: &Transaction) -> bool {
        let is_below_start = transaction
            .input
            .as_ref()
            .is_some_and(|(offsets, created_ms)| {
                *created_ms == self.created_ms
                    && !offsets.is_empty()
                    && offsets.start < self.first_offset
            });
        self.consumed >= Some(index) || is_below_start
    }
}

impl World {
    /// Checks the result of consecutive restores of one point. The last has the group's input.
    pub fn check_restore(&self, plans: &[Plan], damage: &[Damage]) -> Checked {
        let plan = plans.last().expect("a restore");
        let (summary, mut all) = (&plan.summary, Vec::new());
        for name in NAMES {
            let covers_ms = covers_ms(summary, name);
            require!(
                covers_ms.is_some() == summary.topics.contains_key(name),
                Lost,
                "topic {name} is missing, but not named as lagging"
            );
            let planned = plans.iter().find_map(|plan| plan.topics.get(name));
            let Some((planned, time_ms)) = planned.zip(covers_ms) else {
                require!(
                    covers_ms.is_none() || matches!(plan.options.scope, Scope::Topics(_)),
                    Lost,
                    "topic {name} is not restored"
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
        let mut position = None;
        for restored in &all {
            let logs = self.source.logs[&restored.partition].iter();
            let mut results = logs
                .filter(|log| log.ended_ms.is_none_or(|ms| ms >= restored.times.0))
                .map(|log| self.compare(restored, log).map(|()| log));
            let first = results.next().expect("the last log has not ended");
            let log = results.fold(first, |found, next| {
                found.or_else(|error| next.map_err(|_| error))
            })?;
            if restored.partition == input() {
                position = self.position(plan, restored, log);
            }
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
        parts.iter().try_for_each(|(index, parts)| {
            self.check_visibility(*index, parts, position.as_ref())?;
            self.check_atomicity(summary, *index, parts)
        })
    }

    fn position(&self, plan: &Plan, restored: &Restored, log: &Log) -> Option<Position> {
        let commit = plan
            .groups
            .first()
            .and_then(|_| plan.group(GROUP).commits.pop())?;
        let start = restored.offsets.start;
        let is_lost = self
            .source
            .lost_input
            .get(&log.created_ms)
            .is_some_and(|lost| start <= *lost);
        let named = plan.skipped_input.first().filter(|_| is_lost);
        Some(Position {
            consumed: commit
                .metadata
                .text()
                .parse()
                .ok()
                .filter(|_| commit.offset > start),
            first_offset: named.map_or(start, |skipped| skipped.offsets.start),
            created_ms: log.created_ms,
        })
    }

    fn check_visibility(
        &self,
        index: usize,
        parts: &[Part],
        position: Option<&Position>,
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
                    producer != PIPELINE
                        || !position.is_some_and(|position| position.skips(index, transaction)),
                    GroupSkip,
                    "the group skips the input of transaction {index}, whose output {partition} lacks"
                );
            }
        }
        Ok(())
    }

    /// The topics with the shared cut must agree, and so must the partitions of each lagging topic.
    fn check_atomicity(&self, summary: &Summary, index: usize, parts: &[Part]) -> Checked {
        let transaction = &self.source.transactions[index];
        let mut by_cut = BTreeMap::<_, BTreeSet<_>>::new();
        for Part {
            restored,
            is_visible,
        } in parts
        {
            let lagging = restored
                .is_lagging
                .then_some(restored.partition.topic.as_str());
            by_cut
                .entry(lagging)
                .or_default()
                .insert((*is_visible, restored.partition.to_string()));
        }
        for states in by_cut.values() {
            if states.first().map(|state| state.0) == states.last().map(|state| state.0) {
                continue;
            }
            let split = || {
                let [shown, hidden] = [true, false].map(|is_visible| {
                    let parts = states.iter().filter(|state| state.0 == is_visible);
                    Vec::from_iter(parts.map(|state| state.1.as_str())).join(", ")
                });
                format!("transaction {index} is visible in {shown} but not in {hidden}")
            };
            let producer = transaction.producer;
            require!(
                summary
                    .splits
                    .iter()
                    .any(|split| split.producer_id == producer as i64),
                Atomicity,
                "{}, and the point does not say so",
                split()
            );
            let is_excused = !self.source.bumps_epoch[producer]
                || self.may_be_cleaned(index)
                || self.has_lagged_since_commit(transaction, summary.point);
            require!(
                is_excused,
                Atomicity,
                "{}, although its markers identify it",
                split()
            );
        }
        Ok(())
    }

    /// Whether a log with its marker lacks records, perhaps because the cleaner acted on the commit.
    fn may_be_cleaned(&self, index: usize) -> bool {
        let partitions = self.source.transactions[index].partitions.iter();
        let mut logs = partitions.flat_map(|partition| &self.source.logs[partition]);
        logs.any(|log| log.marker(index).is_some() && log.is_cleaned())
    }

    /// Whether a point before `point` may have had its markers in some topics while another lagged.
    /// The backup then takes it for complete, and forgets those markers.
    fn has_lagged_since_commit(&self, transaction: &Transaction, point: u64) -> bool {
        self.written.range(..=point).any(|(_, summary)| {
            let mut topics = transaction
                .partitions
                .iter()
                .map(|partition| partition.topic.as_str());
            Some(self.true_ms(summary.written_ms)) >= transaction.decided_ms
                && topics.any(|name| covers_ms(summary, name) != summary.cut_ms)
        })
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
                let transaction = &self.source.transactions[index];
                // Only a transaction that lacked a marker at the cut may be absent, in all its parts.
                let is_revoked = |marker: i64| {
                    transaction.completed_ms.is_none_or(|ms| ms >= times.0)
                        && contents.markers.get(&marker) == Some(&false)
                };
                transaction.outcome == Some(true)
                    && marker.is_some_and(|marker| !is_revoked(marker))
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
        let describe = |values: &BTreeMap<u8, Option<u64>>| {
            let pairs =
                (values.iter()).filter_map(|(key, value)| Some(format!("{key}={}", (*value)?)));
            Vec::from_iter(pairs).join(", ")
        };
        require!(
            !is_comparable || expected == found,
            Compaction,
            "{partition} has the latest values [{}], but its source has [{}]",
            describe(&found),
            describe(&expected)
        );
        Ok(())
    }
}
