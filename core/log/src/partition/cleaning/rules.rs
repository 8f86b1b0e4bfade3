//! Decides what stays of each batch. It must see every batch of the log, in order, from the first segment on.
//!
//! A tombstone or transaction marker is removed only by a later pass than the one that first saw it, after `delete.retention.ms`, and
//! only if every replica has it. A replica that missed one would keep a deleted key or an open transaction.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use trialog_base::decision;
use trialog_base::io::Cx;
use trialog_base::mutate;
use trialog_base::work::ScannedBatch;
use trialog_base::work::clean::{BatchRule, Retain};
use trialog_wire::batch::BatchHeader;
use trialog_wire::ids::{LeaderEpoch, Offset, ProducerId};

use crate::instrumentation::{Mark, Mutant};
use crate::partition::contents::Contents;
use crate::partition::durable::DurableLog;
use crate::partition::segment_reader::Block;
use crate::types::has_producer;

#[derive(Clone, Debug)]
pub(super) struct Rules {
    /// The offsets whose keys this pass has mapped.
    mapped: Range<Offset>,
    /// Every replica has the records below this offset.
    replicated: Offset,
    last_batches: LastBatches,
    /// The producers that have had a transactional batch since their last marker.
    in_transaction: BTreeSet<ProducerId>,
    /// The end offset and leader epoch of the previous batch.
    previous: (Offset, LeaderEpoch),
    /// A marker was removed since this flag was last cleared.
    pub(super) removed_marker: bool,
}

/// The state of a batch's delete horizon.
#[derive(PartialEq)]
enum Horizon {
    /// The batch needs a horizon, at this time.
    Set(i64),
    Wait,
    Expired,
}

impl Rules {
    pub(super) fn new(mapped: Range<Offset>, replicated: Offset, last: LastBatches) -> Rules {
        Rules {
            mapped,
            replicated,
            last_batches: last,
            in_transaction: BTreeSet::new(),
            previous: (Offset(0), LeaderEpoch::NONE),
            removed_marker: false,
        }
    }

    pub(super) fn end(&self) -> Offset {
        self.mapped.end
    }

    /// `ends_segment`: the block's last batch is the last of the new segment.
    pub(super) fn for_block(
        &mut self,
        cx: &mut Cx<'_>,
        data: &mut Contents,
        block: &Block,
        ends_segment: bool,
    ) -> Vec<BatchRule> {
        let aborted = AbortedRanges::of(data, block);
        let batches = block.batches.iter().enumerate();
        let rules = batches.map(|(index, batch)| {
            let header = &batch.header;
            let (previous_end, previous_epoch) = self.previous;
            self.previous = (header.next_offset(), header.leader_epoch);
            if previous_end >= self.mapped.end {
                return rule(Retain::All, true, None);
            }
            // With its last batch, a segment ends where the next begins, so recovery can identify the segments that it replaces.
            let is_last = ends_segment && index + 1 == block.batches.len();
            // A new replica learns from the batches where each epoch starts, and later uses that to find where others diverge.
            let starts_epoch = header.leader_epoch != previous_epoch;
            mutate!(cx.mutants, Mutant::DropFirstBatchOfEpoch if !is_last
                => let starts_epoch = false);
            let keep_header = is_last || starts_epoch || self.last_batches.is_needed(data, header);
            mutate!(cx.mutants, Mutant::DropLastBatchOfProducer
                => let keep_header = is_last || starts_epoch);
            let rule = if header.is_control() {
                self.for_control(cx, data, batch, keep_header)
            } else {
                self.for_records(cx, data, header, &aborted, keep_header)
            };
            self.report(cx, data, header, &rule);
            rule
        });
        rules.collect()
    }

    /// Reports a rule that removes more than overwritten records.
    fn report(&self, cx: &mut Cx<'_>, data: &Contents, header: &BatchHeader, rule: &BatchRule) {
        let (action, reason) = match rule.retain {
            _ if header.count == 0 && rule.keep_header => return,
            _ if header.count == 0 => ("removes an empty batch", "its header is not needed"),
            Retain::All | Retain::Latest => return,
            Retain::LatestValues => ("removes tombstones", "their delete horizon has passed"),
            Retain::Nothing if header.is_control() => ("removes a marker", "its records are gone"),
            Retain::Nothing => ("removes records", "their transaction was aborted"),
        };
        decision!(
            cx.out,
            data.identity
                .records(header.base_offset..header.next_offset()),
            action,
            reason,
            producer = has_producer(header).then_some(header.producer_id),
            keeps_header = rule.keep_header,
            past_horizon_ms = header.delete_horizon().map(|ms| cx.expiry.age_ms(ms)),
            replicated_end = self.replicated
        );
    }

    fn for_records(
        &mut self,
        cx: &mut Cx<'_>,
        data: &Contents,
        header: &BatchHeader,
        aborted: &AbortedRanges,
        keep_header: bool,
    ) -> BatchRule {
        let opens_transaction = header.is_transactional();
        mutate!(cx.mutants, Mutant::RemoveMarkerOfEmptyBatch if header.count == 0
            => let opens_transaction = false);
        if opens_transaction {
            self.in_transaction.insert(header.producer_id);
        }
        if aborted.contains(header) {
            return rule(Retain::Nothing, keep_header, None);
        }
        match self.horizon(cx, data, header) {
            Horizon::Set(at_ms) => rule(Retain::Latest, keep_header, Some(at_ms)),
            Horizon::Wait => rule(Retain::Latest, keep_header, None),
            Horizon::Expired => rule(Retain::LatestValues, keep_header, None),
        }
    }

    /// A marker stays while its transaction has a batch, even an empty one. KAFKA-13727.
    fn for_control(
        &mut self,
        cx: &mut Cx<'_>,
        data: &mut Contents,
        batch: &ScannedBatch,
        keep_header: bool,
    ) -> BatchRule {
        let header = &batch.header;
        if header.count == 0 {
            return rule(Retain::Nothing, keep_header, None);
        }
        let must_stay = batch.marker.is_none() || self.in_transaction.remove(&header.producer_id);
        mutate!(cx.mutants, Mutant::RemoveMarkerBeforeRecords
            => let must_stay = batch.marker.is_none());
        if must_stay {
            return rule(Retain::All, true, None);
        }
        data.aborted.remove(header.base_offset);
        let horizon = self.horizon(cx, data, header);
        mutate!(cx.mutants, Mutant::RemoveMarkerWithoutHorizon
            if !keep_header && matches!(horizon, Horizon::Set(_))
            => let horizon = Horizon::Expired);
        match horizon {
            Horizon::Set(at_ms) => rule(Retain::All, true, Some(at_ms)),
            Horizon::Expired if !keep_header => {
                self.removed_marker = true;
                rule(Retain::Nothing, false, None)
            }
            Horizon::Expired | Horizon::Wait => rule(Retain::All, true, None),
        }
    }

    fn horizon(&self, cx: &mut Cx<'_>, data: &Contents, header: &BatchHeader) -> Horizon {
        let (last, now_ms) = (header.last_offset(), cx.now.wall.0);
        match header.delete_horizon() {
            _ if last >= self.mapped.end => Horizon::Wait,
            // A dirty batch may have a horizon from another replica or from a client. This replica's older values are only removed now.
            Some(at_ms) if last < self.mapped.start => {
                mutate!(cx.mutants, Mutant::RenewDeleteHorizon
                    => return Horizon::Set(now_ms.saturating_add(data.config.delete_retention_ms)));
                // A horizon from a wrong clock would keep the batch until that clock's time. The
                // wait rules out that this node's own clock has only just gone wrong.
                let retention_ms = data.config.delete_retention_ms;
                let set_ms = at_ms.saturating_sub(retention_ms);
                if cx.expiry.is_future(set_ms) && cx.expiry.written_age_ms(set_ms) >= retention_ms {
                    return Horizon::Set(now_ms.saturating_add(retention_ms));
                }
                let is_early = cx.expiry.age_ms(at_ms) < 0;
                mutate!(cx.mutants, Mutant::IgnoreDeleteHorizon => let is_early = false);
                let must_wait = is_early || last >= self.replicated;
                mutate!(cx.mutants, Mutant::RemoveUnreplicatedTombstone
                    => let must_wait = is_early);
                mutate!(cx.mutants, Mutant::RemoveUnreplicatedMarker if header.is_control()
                    => let must_wait = is_early);
                if must_wait {
                    Horizon::Wait
                } else {
                    cx.out.mark(Mark::DeleteHorizonPassed);
                    Horizon::Expired
                }
            }
            Some(_) | None => {
                let from_ms = now_ms;
                mutate!(cx.mutants, Mutant::CountHorizonFromMarker if header.is_control()
                    => let from_ms = header.max_timestamp);
                Horizon::Set(from_ms.saturating_add(data.config.delete_retention_ms))
            }
        }
    }
}

fn rule(retain: Retain, keep_header: bool, delete_horizon: Option<i64>) -> BatchRule {
    BatchRule {
        retain,
        keep_header,
        delete_horizon,
    }
}

/// The offsets of each producer's last data batch and last marker in the dirty section.
#[derive(Clone, Debug, Default)]
pub(super) struct LastBatches(BTreeMap<ProducerId, [Offset; 2]>);

impl LastBatches {
    pub(super) fn note(&mut self, data: &Contents, batch: &ScannedBatch) {
        let header = &batch.header;
        if has_producer(header)
            && data.producers.knows(header.producer_id)
            && (!header.is_control() || batch.marker.is_some())
        {
            let last = self.0.entry(header.producer_id).or_default();
            last[usize::from(header.is_control())] = header.last_offset();
        }
    }

    /// Whether a new replica needs this header to continue an active producer's sequence, recognize its retries, or fence it.
    ///
    /// Only a committed and synced batch can take that over, because any other may be lost.
    fn is_needed(&self, data: &Contents, header: &BatchHeader) -> bool {
        if !has_producer(header) || !data.producers.knows(header.producer_id) {
            return false;
        }
        let offset = header.last_offset();
        let recent = || data.producers.recent_offsets(header.producer_id);
        let [last_data, last_marker] = self.0.get(&header.producer_id).copied().unwrap_or_default();
        let lasting = DurableLog::of(data).synced_committed_end();
        let is_superseded = last_data > offset
            || (header.is_control() && last_marker > offset)
            || recent().any(|later| offset < later && later < lasting);
        !is_superseded || recent().any(|recent| recent == offset)
    }
}

/// The aborted transactions that overlap a block, by producer and marker offset, each with its first offset.
pub(super) struct AbortedRanges(BTreeMap<(ProducerId, Offset), Offset>);

impl AbortedRanges {
    pub(super) fn of(data: &Contents, block: &Block) -> AbortedRanges {
        let headers = block.batches.iter().map(|batch| &batch.header);
        let mut transactional = headers.filter(|header| header.is_transactional());
        let Some(first) = transactional.next() else {
            return AbortedRanges(BTreeMap::new());
        };
        let end = transactional.next_back().unwrap_or(first).next_offset();
        let overlapping = data.aborted.within(first.base_offset, end);
        AbortedRanges(
            overlapping
                .map(|entry| ((entry.producer, entry.last), entry.first))
                .collect(),
        )
    }

    pub(super) fn contains(&self, header: &BatchHeader) -> bool {
        let next = self
            .0
            .range((header.producer_id, header.base_offset)..)
            .next();
        header.is_transactional()
            && next.is_some_and(|((producer, _), first)| {
                *producer == header.producer_id && *first <= header.last_offset()
            })
    }
}
