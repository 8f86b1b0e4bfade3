//! Finds the transactions that a cut would split, and makes them absent where it can.
//!
//! A coordinator writes the markers of a commit one by one, so a cut can have the marker in `orders`
//! but not the one in `payments`. With KIP-890, each transaction has its own producer epoch. That
//! identifies it in every partition, and a restore turns its commit markers into aborts. With the
//! older protocol, the open transaction in `payments` may as well be the producer's next one. Then
//! the point only names the producer.
//!
//! A producer begins a transaction only when the previous one has all its markers. So of its
//! transactions that began before a survey, only the last in each partition matters.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use serde::{Deserialize, Serialize};
use trialog_base::mutate;
use trialog_wire::batch::BatchView;

use super::point::Split;
use super::survey::Marks;
use crate::Mutant;
use crate::io::{Mutants, TopicPartition};
use crate::run::marker_of;

/// A partition remembers the last commits of so many producers. A first copy may pass millions.
const IDLE_PRODUCERS_MAX: usize = 4096;

/// The transactions of one history that a cut may still split.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Ledger {
    /// By producer id.
    open: BTreeMap<i64, Span>,
    /// In the order of their markers.
    committed: Vec<Span>,
    /// No survey that is still to come has lower offsets.
    #[serde(skip)]
    pub floor: i64,
    /// The length of `committed` after the last compression.
    #[serde(skip)]
    compressed_len: usize,
}

/// The part of a transaction in one partition.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
struct Span {
    producer: i64,
    epoch: i16,
    first: i64,
    /// None of its records is at this offset or later.
    #[serde(default)]
    end: Option<i64>,
    marker: Option<i64>,
    /// Its marker has a higher epoch, so no other transaction has its own.
    is_unique: bool,
    /// Its markers in other partitions may be forgotten.
    is_suspect: bool,
}

/// One partition at a cut.
pub struct Party<'a> {
    pub partition: TopicPartition,
    pub ledger: &'a mut Ledger,
    pub marks: Marks,
    /// The cleaner may have removed values because of the commits below this offset.
    pub cleaned_until: i64,
    /// The previous cut did not have this history.
    pub was_absent: bool,
    /// The result: the offsets of the commit markers that become aborts.
    pub revoked: Vec<i64>,
}

impl Span {
    fn new(producer: i64, epoch: i16, first: i64) -> Span {
        Span {
            producer,
            epoch,
            first,
            end: None,
            marker: None,
            is_unique: false,
            is_suspect: false,
        }
    }

    fn is_committed_below(&self, offset: i64) -> bool {
        self.marker.is_some_and(|marker| marker < offset)
    }

    /// Whether it may belong to a transaction that has a marker in the cut, but has none itself.
    fn is_unfinished(&self, marks: &Marks) -> bool {
        self.first < marks.after && !self.is_committed_below(marks.end)
    }
}

impl Ledger {
    /// Of a copy that ends at `end`.
    pub fn of_version_1(open: BTreeMap<i64, i64>, end: i64) -> Ledger {
        let spans = open.into_iter().map(|(producer, first)| {
            (
                producer,
                Span {
                    end: Some(end),
                    is_suspect: true,
                    ..Span::new(producer, -1, first)
                },
            )
        });
        Ledger {
            open: spans.collect(),
            ..Ledger::default()
        }
    }

    pub fn on_batch(&mut self, batch: &BatchView) {
        let header = &batch.header;
        let (producer, epoch, offset) = (
            header.producer_id.0,
            header.producer_epoch,
            header.base_offset.0,
        );
        if let Some(marker) = marker_of(batch) {
            let span = self.open.remove(&producer).filter(|_| marker.commit);
            self.committed.extend(span.map(|span| Span {
                marker: Some(offset),
                is_unique: span.epoch >= 0 && epoch > span.epoch,
                ..span
            }));
        } else if header.is_transactional()
            && !header.is_control()
            && header.count > 0
            && producer >= 0
        {
            let span = self
                .open
                .entry(producer)
                .or_insert(Span::new(producer, epoch, offset));
            span.epoch = epoch;
            span.end = Some(header.next_offset().0);
        }
    }

    /// Forgets the open transactions without a record from `start` on. KIP-664: one may hang for ever.
    pub fn forget_below(&mut self, start: i64) {
        self.open
            .retain(|_, span| span.end.is_none_or(|end| end > start));
    }

    /// The source has deleted all that the copy has, and perhaps markers after it.
    pub fn on_hole(&mut self) {
        self.open.clear();
        self.committed.clear();
    }

    /// The first offset of the oldest transaction that may commit, but not within the cut.
    pub fn first_unstable(&self, marks: &Marks) -> Option<i64> {
        let unfinished = self.spans().filter(|span| span.is_unfinished(marks));
        unfinished.map(|span| span.first).min()
    }

    pub fn needs_compression(&self) -> bool {
        self.committed.len() > 2 * self.compressed_len + 64
    }

    /// Forgets the commits that no survey can split. `windows` has the offsets from the first to the
    /// last pass of each survey that is not used yet.
    pub fn compress(&mut self, mut windows: Vec<Range<i64>>) {
        windows.push(self.floor..i64::MAX);
        let lowest = windows.iter().map(|window| window.start).min().unwrap_or(0);
        let mut next_firsts =
            BTreeMap::from_iter(self.open.values().map(|span| (span.producer, span.first)));
        let mut idle = 0;
        self.committed.reverse();
        self.committed.retain(|span| {
            let next_first = next_firsts
                .insert(span.producer, span.first)
                .unwrap_or(i64::MAX);
            let matters =
                |window: &Range<i64>| span.first < window.end && next_first >= window.start;
            if !windows.iter().any(matters) {
                return false;
            }
            let is_idle = span.is_committed_below(lowest);
            idle += usize::from(is_idle);
            !is_idle || idle <= IDLE_PRODUCERS_MAX
        });
        self.committed.reverse();
        self.compressed_len = self.committed.len();
    }

    fn spans(&self) -> impl Iterator<Item = &Span> {
        self.committed.iter().chain(self.open.values())
    }

    /// The commits in the cut that are not known to have had all their markers before it.
    fn recent_commits(&self, marks: &Marks) -> Vec<Span> {
        let earlier = self.spans().filter(|span| span.first < marks.before);
        let last_firsts = BTreeMap::from_iter(earlier.map(|span| (span.producer, span.first)));
        let commits = self.committed.iter().filter(|span| {
            span.is_committed_below(marks.end)
                && last_firsts
                    .get(&span.producer)
                    .is_none_or(|first| *first <= span.first)
        });
        commits.copied().collect()
    }
}

/// The spans of one producer epoch, each with the index of its party.
#[derive(Default)]
struct Transaction {
    unfinished: Vec<(usize, Span)>,
    committed: Vec<(usize, Span)>,
}

/// Sets the revoked markers of the parties, and returns what may still be split.
pub fn settle(parties: &mut [Party], mutants: &mut Mutants) -> Vec<Split> {
    let mut transactions: BTreeMap<(i64, i16), Transaction> = BTreeMap::new();
    for (index, party) in parties.iter_mut().enumerate() {
        let Ledger {
            open, committed, ..
        } = &mut *party.ledger;
        let spans = committed.iter_mut().chain(open.values_mut());
        for span in spans.filter(|span| span.is_unfinished(&party.marks)) {
            span.is_suspect |= party.was_absent;
            let transaction = transactions.entry((span.producer, span.epoch)).or_default();
            transaction.unfinished.push((index, *span));
        }
    }
    for (index, party) in parties.iter().enumerate() {
        for span in party.ledger.recent_commits(&party.marks) {
            let Some(transaction) = transactions.get_mut(&(span.producer, span.epoch)) else {
                continue;
            };
            // A marker from before the cut cannot belong to records from after it.
            let may_match = |(other, part): &(usize, Span)| {
                *other != index
                    && !(span.is_committed_below(party.marks.before)
                        && part.first >= parties[*other].marks.end)
            };
            if transaction.unfinished.iter().any(may_match) {
                transaction.committed.push((index, span));
            }
        }
    }
    let mut splits = Vec::new();
    for (
        (producer_id, _),
        Transaction {
            unfinished,
            committed,
        },
    ) in transactions
    {
        let is_revocable = committed.iter().all(|(index, span)| {
            span.is_unique && !span.is_committed_below(parties[*index].cleaned_until)
        });
        mutate!(mutants, Mutant::KeepSplitCommit if is_revocable && !committed.is_empty() => continue);
        for (index, span) in committed.iter().filter(|_| is_revocable) {
            parties[*index].revoked.extend(span.marker);
        }
        if !is_revocable || unfinished.iter().any(|(_, span)| span.is_suspect) {
            let indexes =
                BTreeSet::from_iter(committed.iter().chain(&unfinished).map(|(index, _)| *index));
            let partitions = indexes
                .iter()
                .map(|index| parties[*index].partition.to_string());
            splits.push(Split {
                producer_id,
                partitions: partitions.collect(),
            });
        }
    }
    parties
        .iter_mut()
        .for_each(|party| party.revoked.sort_unstable());
    splits
}

/// Forgets the commits that the shared cut has in all these partitions.
pub fn forget_finished(parties: &mut [Party]) {
    let mut unfinished = BTreeSet::new();
    for party in parties.iter() {
        let spans = party
            .ledger
            .spans()
            .filter(|span| span.is_unfinished(&party.marks));
        unfinished.extend(spans.map(|span| (span.producer, span.epoch)));
    }
    for Party { ledger, marks, .. } in parties {
        ledger.committed.retain(|span| {
            !span.is_committed_below(marks.end) || unfinished.contains(&(span.producer, span.epoch))
        });
    }
}
