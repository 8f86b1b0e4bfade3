//! The committed records of compacted partitions, and which of them compaction may remove.

use std::collections::BTreeMap;
use std::ops::Range;

use trialog_sim_base::Invariant;
use trialog_sim_base::clock::MILLISECOND;
use trialog_sim_base::ids::TopicPartition;
use trialog_sim_base::records::{self, Key, RecordId};

use crate::Model;

/// The committed records of a compacted partition.
#[derive(Clone, Debug, Default)]
pub struct History {
    /// By offset. Retention may have deleted some before the checker saw them.
    pub records: BTreeMap<i64, RecordId>,
    /// Below this offset, a corrupt replica may have removed records before the checker saw them.
    pub complete_from: i64,
    /// The latest offset of each key.
    pub latest: BTreeMap<Key, i64>,
}

impl Model {
    /// Whether the model collects the committed records of this partition.
    pub fn records_history(&self, tp: TopicPartition) -> bool {
        self.topics.rules(tp.topic).compact && !self.topics.is_gone(tp.topic)
    }

    /// While no intact replica can lead, the history grows but nothing is compared with it.
    pub fn has_history(&self, tp: TopicPartition) -> bool {
        self.records_history(tp) && !self.may_be_unavailable(tp)
    }

    /// A replica of a compacted partition holds the committed record `id` at `offset`.
    pub fn learn_compacted(&mut self, tp: TopicPartition, offset: i64, id: RecordId) {
        if self.partitions.is_void(tp, offset) {
            return;
        }
        self.observe_record(tp, offset, id);
        let history = self.compacted.entry(tp).or_default();
        history.records.entry(offset).or_insert(id);
        let latest = history.latest.entry(Key::of(id)).or_default();
        *latest = offset.max(*latest);
    }

    /// Whether compaction may have removed the record `id` from this offset, now or later.
    pub fn may_be_compacted(&self, tp: TopicPartition, offset: i64, id: RecordId) -> bool {
        if !self.has_history(tp) {
            return self.topics.rules(tp.topic).compact;
        }
        self.compacted.get(&tp).is_some_and(|history| {
            offset < history.complete_from
                || (history.records.get(&offset) == Some(&id)
                    && (records::is_tombstone(id) || history.latest[&Key::of(id)] > offset))
        })
    }

    /// Checks that `reader` was allowed to find no record at these offsets.
    pub fn skipped(&mut self, reader: &str, tp: TopicPartition, offsets: Range<i64>) {
        if offsets.is_empty() || self.topics.is_gone(tp.topic) {
            return;
        }
        let offsets = offsets.start.max(self.first_offset(tp))..offsets.end;
        if !offsets.is_empty() && !self.topics.rules(tp.topic).compact {
            let Range { start, end } = offsets;
            let message = format!(
                "{reader} fetched {tp} at offset {start} and got offset {end}",
                tp = self.label(tp)
            );
            return self.violate_of(tp.at_both(start, end), Invariant::PollSkip, message);
        }
        if !self.has_history(tp) {
            return;
        }
        let complete_from = self.compacted.get(&tp).map_or(0, |it| it.complete_from);
        for offset in offsets.start.max(complete_from)..offsets.end {
            if let Some((invariant, what)) = self.wrongly_removed(tp, offset) {
                let message = format!(
                    "{reader} lacks offset {offset} of {tp}, {what}",
                    tp = self.label(tp)
                );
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
        let (rules, key) = (self.topics.rules(tp.topic), Key::of(id));
        let age_ms = self.age_ms_max(tp, id);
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
        let sent_at = self.producers.sent_at(id)?;
        let age_ms = ((self.now - sent_at) / MILLISECOND).cast_signed();
        // A node's clock may run 1 % fast, or jump.
        let is_early = age_ms + age_ms / 50 < rules.delete_retention_ms
            && self.clocks.jumps().last().is_none_or(|at| *at < sent_at)
            && !self.clocks.is_corrected_since(sent_at);
        is_early.then(|| {
            let what = format!("although the tombstone {id} was sent only {age_ms} ms ago, within delete.retention.ms");
            (Invariant::Compaction, what)
        })
    }
}
