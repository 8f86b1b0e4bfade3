//! Compares the records of both clusters. It shares no code with the copying, and changes nothing.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use serde::Serialize;
use trialog_client::offsets::Isolation;
use trialog_client::{Client, Error, Result, TopicPartition, view};
use trialog_transfer_core::topic::Listing;

use super::records::{Record, Records};
use super::{
    BLOCKED, SOURCE_PREFIX, at_source, blocked, require_distinct, saved_stop, source_topic,
};
use crate::report::Reporter;
use crate::target::imports;
use crate::{Observer, Progress, Selection, topics};

/// The comparison of one partition.
#[derive(Debug, Default, Serialize)]
pub struct PartitionVerdict {
    /// The topic's name.
    pub topic: String,
    /// The partition's index.
    pub partition: i32,
    /// The first offset that was compared.
    pub start: i64,
    /// The offset after the last compared offset.
    pub end: i64,
    /// The records and transaction markers that both sides have.
    pub records: u64,
    /// The later offsets of the source, which are not copied yet.
    pub lag: i64,
    /// The first difference.
    pub difference: Option<String>,
}

/// Verifies the mirrored topics. If `selection` includes topics by name, also promoted ones count.
pub fn verify(
    mut source: Client,
    mut target: Client,
    selection: &Selection,
    observer: &Arc<dyn Observer>,
) -> Result<Vec<PartitionVerdict>> {
    let mut imports = imports::read(&mut target)?;
    imports.retain(|_, import| import.source.starts_with(SOURCE_PREFIX));
    let blocked = blocked(&mut target)?;
    let is_blocked =
        |name: &str| !imports.contains_key(name) && blocked.iter().any(|other| other == name);
    let is_selected = |name: &str| {
        selection.has(name)
            && (imports.contains_key(name) || is_blocked(name) || !selection.include.is_empty())
    };
    let copies = topics::read(&mut target, &is_selected)?;
    let originals = topics::read(&mut source, &is_selected).map_err(at_source)?;
    require_distinct(&originals, &copies)?;
    let expected = imports
        .keys()
        .chain(originals.topics.keys())
        .chain(copies.topics.keys());
    let expected = expected.filter(|name| is_selected(name));
    topics::require_visible(&mut target, expected.clone(), &copies)?;
    topics::require_visible(&mut source, expected, &originals).map_err(at_source)?;
    if !selection.include.is_empty() {
        require_selected(&mut source, selection, &originals).map_err(at_source)?;
    }
    let (partitions, mut verdicts) = match_partitions(&originals, &copies)?;
    let starts = topics::starts(&mut target, &partitions)?;
    let ends = topics::ends(&mut target, &partitions)?;
    let mut verifier = Verifier {
        reporter: Reporter::new(observer),
        progress: Progress::default(),
    };
    for partition in &partitions {
        verifier
            .progress
            .add_lag(&partition.topic, starts[partition]..ends[partition]);
    }
    for partition in &partitions {
        let name = partition.topic.as_str();
        let is_compacted =
            originals.topics[name].is_compacted() || copies.topics[name].is_compacted();
        let isolation = if is_compacted {
            Isolation::ReadCommitted
        } else {
            Isolation::ReadUncommitted
        };
        let copy = Records::new(&mut target, partition, isolation)?;
        let original = Records::new(&mut source, partition, isolation).map_err(at_source)?;
        let bounds = imports
            .get(name)
            .and_then(|_| compare_bounds(&original, &copy));
        let remaining = verifier
            .lag(partition)
            .saturating_sub(ends[partition].saturating_sub(starts[partition]));
        let mut verdict = verifier.compare(
            partition,
            original,
            copy,
            is_compacted.then(LatestValues::default),
            remaining,
        )?;
        let stopped = match imports.get(name) {
            Some(import) => source_topic(&originals, name, import)
                .err()
                .or_else(|| saved_stop(name, import))
                .map(|why| format!("the topic is stopped: {why}")),
            None if is_blocked(name) => Some(BLOCKED.to_owned()),
            None => (verdict.lag > 0).then(|| {
                format!(
                    "the topic is not being mirrored, and lacks the source's offsets from {} on",
                    verdict.end
                )
            }),
        };
        verdict.difference = verdict.difference.or(bounds).or(stopped);
        verdicts.push(verdict);
        *verifier.lag(partition) = remaining;
    }
    verdicts.sort_by(|a, b| (&a.topic, a.partition).cmp(&(&b.topic, b.partition)));
    Ok(verdicts)
}

/// A promoted topic that both clusters hide would be missing from both listings.
fn require_selected(source: &mut Client, selection: &Selection, listing: &Listing) -> Result<()> {
    let hidden = view::hidden_topics(source, selection, &|name| listing.topics.contains_key(name))?;
    if hidden.is_empty() {
        return Ok(());
    }
    Err(Error::fatal(format_args!(
        "the user may not describe the topics that match '{}'. Allow that, or narrow --topics",
        hidden.join("|")
    )))
}

/// The partitions that both sides have, and a verdict for each partition that one side lacks.
fn match_partitions(
    originals: &Listing,
    copies: &Listing,
) -> Result<(Vec<TopicPartition>, Vec<PartitionVerdict>)> {
    if originals.topics.is_empty() && copies.topics.is_empty() {
        return Err(Error::fatal(
            "there is no mirrored topic to verify. Name promoted topics with --topics",
        ));
    }
    let [there, here] = [originals, copies].map(|side| BTreeSet::from_iter(side.partitions()));
    let verdicts = there.symmetric_difference(&here).map(|partition| {
        let side = if here.contains(partition) {
            "the source"
        } else {
            "this cluster"
        };
        PartitionVerdict {
            topic: partition.topic.to_string(),
            partition: partition.index,
            difference: Some(format!("{side} has no such partition")),
            ..PartitionVerdict::default()
        }
    });
    Ok((
        there.intersection(&here).cloned().collect(),
        verdicts.collect(),
    ))
}

/// Until its promotion, a copy neither starts nor ends after its source.
fn compare_bounds(original: &Records, copy: &Records) -> Option<String> {
    if copy.start > original.start {
        Some(format!(
            "the copy lacks offsets {} to {}",
            original.start,
            copy.start.saturating_sub(1)
        ))
    } else if copy.end > original.end {
        Some(format!(
            "the source lacks offsets {} to {}",
            original.end,
            copy.end.saturating_sub(1)
        ))
    } else {
        None
    }
}

struct Verifier {
    reporter: Reporter,
    progress: Progress,
}

impl Verifier {
    fn lag(&mut self, partition: &TopicPartition) -> &mut i64 {
        self.progress
            .lag
            .entry(partition.topic.to_string())
            .or_default()
    }

    /// `latest` is set for a compacted topic. `remaining` is the lag of its later partitions.
    fn compare(
        &mut self,
        partition: &TopicPartition,
        mut original: Records,
        mut copy: Records,
        mut latest: Option<LatestValues>,
        remaining: i64,
    ) -> Result<PartitionVerdict> {
        let end = original.end.min(copy.end);
        let mut verdict = PartitionVerdict {
            topic: partition.topic.to_string(),
            partition: partition.index,
            start: original.start.max(copy.start).min(end),
            end,
            records: 0,
            lag: original.end.saturating_sub(end),
            difference: None,
        };
        while verdict.difference.is_none() {
            let next = [original.peek(end).map_err(at_source)?, copy.peek(end)?];
            let Some(offset) = next.iter().flatten().map(|record| record.offset).min() else {
                break;
            };
            let (record, side) = match (original.take_at(offset), copy.take_at(offset)) {
                _ if offset < original.start.max(copy.start) => continue,
                (Some(record), None) => (record, Side::Source),
                (None, Some(record)) => (record, Side::Copy),
                (Some(record), other) if other == Some(record) => (record, Side::Both),
                _ => {
                    verdict.difference = Some(format!("the records at offset {offset} differ"));
                    break;
                }
            };
            verdict.records += u64::from(side == Side::Both);
            match &mut latest {
                Some(latest) => latest.note(record, side),
                None => verdict.difference = side.difference(offset),
            }
            if original.bytes > 0 {
                self.progress.bytes += std::mem::take(&mut original.bytes);
                *self.lag(partition) = remaining.saturating_add(end.saturating_sub(offset));
                if self.reporter.is_progress_due() {
                    self.reporter.progress(self.progress.clone());
                }
            }
        }
        if let Some(mut latest) = latest.filter(|_| verdict.difference.is_none()) {
            latest.find_successors(&mut original).map_err(at_source)?;
            latest.find_successors(&mut copy)?;
            verdict.difference = latest.first_difference(original.start.max(copy.start));
        }
        Ok(verdict)
    }
}

/// Which cluster has a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Side {
    Source,
    Copy,
    Both,
}

impl Side {
    fn difference(self, offset: i64) -> Option<String> {
        match self {
            Side::Source => Some(format!("only the source has a record at offset {offset}")),
            Side::Copy => Some(format!("only the copy has a record at offset {offset}")),
            Side::Both => None,
        }
    }
}

/// For each key, the offset of its value at the source and in the copy. The two cleaners run at
/// different times, so only the latest values must agree.
#[derive(Default)]
struct LatestValues(HashMap<u64, [Option<i64>; 2]>);

impl LatestValues {
    fn note(&mut self, record: Record, side: Side) {
        let Some(key) = record.key else { return };
        let value = (!record.is_tombstone).then_some(record.offset);
        let [source, copy] = self.0.remove(&key).unwrap_or_default();
        let values = match side {
            Side::Source => [value, copy],
            Side::Copy => [source, value],
            Side::Both => [value, value],
        };
        if values != [None, None] {
            self.0.insert(key, values);
        }
    }

    /// Reads on to the present end, which a cleaner may have reached during the comparison.
    fn find_successors(&mut self, records: &mut Records) -> Result<()> {
        self.0.retain(|_, [source, copy]| source != copy);
        records.read_bounds()?;
        let end = records.end;
        while !self.0.is_empty()
            && let Some(record) = records.peek(end)?
        {
            records.take_at(record.offset);
            if let Some(key) = record.key {
                self.0.remove(&key);
            }
        }
        Ok(())
    }

    fn first_difference(self, start: i64) -> Option<String> {
        let differing = self.0.into_values().filter(|[source, copy]| source != copy);
        let newer = differing.map(|[source, copy]| (source, "source").max((copy, "copy")));
        let (offset, side) = newer.filter(|(offset, _)| *offset >= Some(start)).min()?;
        Some(format!(
            "only in the {side} is the record at offset {} the latest of its key",
            offset?
        ))
    }
}

#[cfg(test)]
mod tests;
