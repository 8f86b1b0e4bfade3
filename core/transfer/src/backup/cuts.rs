//! Decides whether a topic has reached the offsets of a survey, and gives it those as its cut.

use std::collections::{BTreeMap, BTreeSet};

use trialog_base::mutate;

use super::histories::Histories;
use super::point::{PartitionCut, SavedPartition, SavedTopic, Split, TopicCut};
use super::readings::Readings;
use super::survey::Marks;
use super::transactions::{self, Party};
use crate::Mutant;
use crate::io::{Host, Mutants, Offsets};
use crate::topic::{is_purged_by_streams, partition};

/// The offsets that one survey has read after `time_ms`.
pub struct Cut {
    pub survey: u64,
    pub time_ms: i64,
    pub marks: BTreeMap<String, Vec<Marks>>,
}

/// How a topic relates to a cut. The worst of its partitions counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Standing {
    Reached,
    /// Only a later survey can give it a cut.
    Invalid,
    /// It has more to copy first.
    Behind,
}

impl Cut {
    pub fn standing(&self, name: &str, saved: &SavedTopic, mutants: &mut Mutants) -> Standing {
        let marks = self.marks.get(name);
        let Some(marks) = marks.filter(|marks| marks.len() == saved.partitions.len()) else {
            return Standing::Invalid;
        };
        let partitions = saved.partitions.iter().zip(marks);
        let standings = partitions.map(|(saved, marks)| self.standing_of(saved, marks, mutants));
        standings.max().unwrap_or(Standing::Invalid)
    }

    fn standing_of(
        &self,
        saved: &SavedPartition,
        marks: &Marks,
        mutants: &mut Mutants,
    ) -> Standing {
        let history = &saved.history;
        if history.first_survey > self.survey {
            return Standing::Invalid;
        }
        // The source may have lost the copied records before the survey, or its offsets since.
        let confirmed = history
            .confirmed
            .filter(|(survey, _)| *survey >= self.survey);
        let is_same_leader = confirmed.map(|(_, epoch)| epoch == marks.leader_epoch);
        mutate!(mutants, Mutant::CutUnconfirmedHistory => let is_same_leader = Some(true));
        if is_same_leader == Some(false) {
            return Standing::Invalid;
        }
        if is_same_leader.is_none() || !history.cursor.has_reached(marks.after) {
            return Standing::Behind;
        }
        let has_every_key = history.cursor.has_every_key_at() <= marks.end;
        mutate!(mutants, Mutant::CutBeforeLatestValues => let has_every_key = true);
        if has_every_key && saved.first_offset() <= marks.end {
            Standing::Reached
        } else {
            Standing::Invalid
        }
    }

    /// Gives the topics, which have reached it, this cut. Returns what it may split.
    pub fn apply(
        &self,
        host: &mut dyn Host,
        histories: &mut Histories,
        readings: &Readings,
        names: &BTreeSet<String>,
        is_shared: bool,
    ) -> Vec<Split> {
        let previous = histories
            .point
            .last_cut
            .as_ref()
            .map(|shared| shared.survey);
        let held = readings.held_starts(&histories.point, names, self);
        mutate!(host.mutants(), Mutant::MoveLogStartDuringLag => let held = Offsets::new());
        let topics = histories.point.topics.iter_mut();
        let mut topics = Vec::from_iter(topics.filter(|(name, _)| names.contains(*name)));
        let (mut revoked, mut revoking) = (Vec::new(), BTreeSet::new());
        let splits = {
            let mut parties = Vec::new();
            for (name, saved) in &mut topics {
                self.add_parties(name, saved, previous, &mut parties);
            }
            let splits = transactions::settle(&mut parties, host.mutants());
            if is_shared {
                transactions::forget_finished(&mut parties);
            }
            let affected = parties.iter().filter(|party| !party.revoked.is_empty());
            revoking.extend(affected.map(|party| party.partition.topic.to_string()));
            revoked.extend(parties.into_iter().map(|party| party.revoked));
            splits
        };
        readings.review(&mut topics, &revoking, self, host.mutants());
        // A restore raises group offsets to the log starts, so those move with safe offsets only.
        let safe = topics.iter().map(|(_, saved)| saved.groups_survey).min();
        let reading = readings.newest(safe.unwrap_or(0).min(self.survey));
        let (mut revoked, mut purged) = (revoked.into_iter(), Vec::new());
        for (name, saved) in topics {
            let starts =
                reading.and_then(|reading| Some((reading.survey, reading.offsets.get(name)?)));
            let mut partitions = Vec::new();
            for (index, (saved, marks)) in saved
                .partitions
                .iter_mut()
                .zip(&self.marks[name])
                .enumerate()
            {
                let starts = starts.filter(|(survey, _)| *survey >= saved.history.first_survey);
                if let Some(offsets) = starts.and_then(|(_, offsets)| offsets.get(index)) {
                    let limit = held.get(&partition(name, index as i32));
                    let limit = limit.map_or(marks.end, |limit| marks.end.min(*limit));
                    saved.start = saved.start.max(offsets.start.min(limit));
                }
                let start = saved.first_offset();
                let history = &mut saved.history;
                history.ledger.forget_below(start);
                if history.covers_ms.replace(self.time_ms).is_none() {
                    history.initial_bytes = history.bytes;
                }
                let end = marks.end;
                mutate!(host.mutants(), Mutant::EndPointAtCopiedOffset => let end = history.cursor.end());
                partitions.push(PartitionCut {
                    history: history.id,
                    offsets: start..end,
                    revoked: revoked.next().expect("each partition is a party"),
                });
            }
            if !is_purged_by_streams(name) && is_first_purge(saved, &partitions, host.now_ms()) {
                purged.push(name.clone());
            }
            saved.cut = Some(TopicCut {
                topic: saved.topic.clone(),
                survey: self.survey,
                covers_ms: self.time_ms,
                partitions,
            });
        }
        histories
            .restarts
            .retain(|partition, _| !names.contains(partition.topic.as_str()));
        for name in purged {
            histories.end(host, &name, "purged");
        }
        splits
    }

    /// `previous` is the survey of the last shared cut.
    fn add_parties<'a>(
        &self,
        name: &str,
        saved: &'a mut SavedTopic,
        previous: Option<u64>,
        parties: &mut Vec<Party<'a>>,
    ) {
        let last = saved
            .cut
            .as_ref()
            .filter(|cut| Some(cut.survey) == previous);
        let partitions = saved.topic.partitions(name).zip(&mut saved.partitions);
        for ((partition, SavedPartition { history, .. }), marks) in
            partitions.zip(&self.marks[name])
        {
            let last = last.and_then(|cut| cut.partitions.get(partition.index as usize));
            parties.push(Party {
                partition,
                marks: *marks,
                cleaned_until: history.cursor.has_every_key_at(),
                was_absent: previous.is_some() && last.is_none_or(|cut| cut.history != history.id),
                ledger: &mut history.ledger,
                revoked: Vec::new(),
            });
        }
    }
}

/// Whether the `next` cut lacks records of the last one that retention would have kept.
fn is_first_purge(saved: &mut SavedTopic, next: &[PartitionCut], now_ms: i64) -> bool {
    let (Some(last), Some(retention)) = (&saved.cut, &mut saved.retention) else {
        return false;
    };
    let mut partitions = last.partitions.iter().zip(next).zip(&saved.partitions);
    let is_purge = partitions.any(|((last, next), saved)| {
        last.history == next.history
            && !last.offsets.is_empty()
            && next.offsets.start > last.offsets.start
            && retention.is_purge(&saved.history, next.offsets.start, now_ms)
    });
    is_purge && saved.topic.has_policy("delete") && retention.on_purge(now_ms)
}
