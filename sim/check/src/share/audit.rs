//! Compares what a share group has received with the contents of its partitions and of its dead-letter topic.
//!
//! In a compacted partition, a record outside a transaction may vanish before or after its delivery,
//! as in Kafka's `Cleaner.shouldRetainRecord` and `SharePartition.maybeArchiveStaleBatches`. The
//! checker `removals::cleaning` requires a cause for each such record when it is removed.
//!
//! Transactional writers use unique keys, so a record of theirs is absent only if it was aborted.

use std::collections::{BTreeMap, BTreeSet};

use bytes::{Buf, Bytes};
use trialog_sim_base::records::uncompressed;
use trialog_sim_base::{Invariant, Subject};
use trialog_wire::wire::fetch_response::PartitionData;
use trialog_wire::wire::{Str, batch};

use super::ShareRules;
use super::partition::{Record, SharePartition};
use crate::checker::Checker;

/// The partitions of a group, by topic name and index.
type Logs = BTreeMap<(Str, i32), LogContents>;

/// The committed records of a partition, as a `read_committed` Fetch returns them.
#[derive(Clone, Debug, Default)]
pub struct LogContents {
    records: BTreeMap<i64, Content>,
    end: i64,
}

#[derive(Clone, Debug)]
struct Content {
    is_transactional: bool,
    key: Option<Bytes>,
    value: Option<Bytes>,
    headers: BTreeMap<Bytes, Option<Bytes>>,
}

impl LogContents {
    /// The next offset to fetch.
    #[must_use]
    pub fn end(&self) -> i64 {
        self.end
    }

    /// Adds the response to a fetch from [`LogContents::end`].
    pub fn append(&mut self, fetched: &PartitionData) {
        let mut aborted = fetched.aborted_transactions.clone().unwrap_or_default();
        for view in
            batch::batches(&fetched.records.clone().unwrap_or_default().to_bytes()).flatten()
        {
            let header = view.header;
            self.end = header.next_offset().0;
            let open = aborted.iter().position(|open| {
                open.producer_id == header.producer_id.0 && open.first_offset < self.end
            });
            match open.filter(|_| header.is_transactional()) {
                Some(index) if header.is_control() => drop(aborted.remove(index)),
                None if !header.is_control() => {
                    let mut bytes = uncompressed(&header, &view.records()).unwrap_or_default();
                    self.records.extend(std::iter::from_fn(|| {
                        next_record(&mut bytes, header.base_offset.0, header.is_transactional())
                    }));
                }
                _ => {}
            }
        }
    }

    /// Drops the records that the cleaner has removed before the `later` read of this partition.
    pub fn drop_compacted(&mut self, later: &LogContents) {
        self.records.retain(|offset, content| {
            content.is_transactional || *offset >= later.end || later.records.contains_key(offset)
        });
    }

    /// Whether a later record has the key of this one, which is outside a transaction.
    ///
    /// Each replica has its own cleaner, as in Kafka. So an earlier leader may have removed such a
    /// record before the group reached it, although the present leader still serves it.
    fn is_superseded(&self, offset: i64) -> bool {
        let mut records = self.records.range(offset..).map(|(_, content)| content);
        records.next().is_some_and(|first| {
            !first.is_transactional
                && first.key.is_some()
                && records.any(|later| later.key == first.key)
        })
    }

    /// The first delivered record that the log lacks, although compaction cannot have removed it.
    fn first_missing<'a>(&self, partition: &'a SharePartition) -> Option<(&'a i64, &'a Record)> {
        let mut delivered = partition.records.range(..self.end);
        delivered.find(|(offset, record)| {
            !self.records.contains_key(offset)
                && (record.is_transactional || !partition.is_compacted)
        })
    }
}

impl Content {
    fn header(&self, name: &str) -> Option<&str> {
        str::from_utf8(
            self.headers
                .get(format!("__dlq.errors.{name}").as_bytes())?
                .as_ref()?,
        )
        .ok()
    }

    /// The partition and the offset that a dead letter of `group` names, if it has all six headers.
    fn origin(&self, group: &str) -> Option<((Str, i32), i64)> {
        self.header("delivery.count")
            .and(self.header("message"))
            .and(self.header("group"))
            .filter(|id| *id == group)?;
        Some((
            (
                self.header("topic")?.to_owned().into(),
                self.header("partition")?.parse().ok()?,
            ),
            self.header("offset")?.parse().ok()?,
        ))
    }
}

fn next_record(
    bytes: &mut Bytes,
    base_offset: i64,
    is_transactional: bool,
) -> Option<(i64, Content)> {
    fn number(bytes: &mut Bytes) -> Option<i64> {
        let (value, len) = batch::varlong(bytes)?;
        bytes.advance(len);
        Some(value)
    }
    fn field(bytes: &mut Bytes) -> Option<Bytes> {
        let len = usize::try_from(number(bytes)?).ok()?;
        (len <= bytes.len()).then(|| bytes.split_to(len))
    }
    let record = &mut field(bytes)?;
    let (_attributes, _timestamp, delta) = (number(record)?, number(record)?, number(record)?);
    let (key, value) = (field(record), field(record));
    let headers = (0..number(record)?).filter_map(|_| Some((field(record)?, field(record))));
    Some((
        base_offset + delta,
        Content {
            is_transactional,
            key,
            value,
            headers: headers.collect(),
        },
    ))
}

impl Checker {
    /// Has the model follow a share group whose offsets are never reset.
    pub fn follow_share_group(&mut self, group: Str, rules: ShareRules) {
        self.shares.groups.entry(group).or_default().rules = rules;
    }

    /// Whether a member of the group has fetched from `topic`, so that the group has state for it.
    #[must_use]
    pub fn share_group_knows(&self, id: &Str, topic: &Str) -> bool {
        let group = self.shares.groups.get(id);
        let mut partitions = group.into_iter().flat_map(|group| &group.partitions);
        partitions.any(|((name, _), partition)| name == topic && partition.first_end.is_some())
    }

    /// Whether a record of the group may have been rejected, or has used up its attempts.
    #[must_use]
    pub fn share_group_has_failures(&self, id: &Str) -> bool {
        let group = self.shares.groups.get(id).into_iter();
        let partitions = group.flat_map(|group| group.partitions.values());
        let mut records = partitions.flat_map(|partition| partition.records.values());
        records.any(|record| record.rejects > 0 || record.is_exhausted)
    }

    /// A topic that the group knows is about to get this partition. The group must receive all its
    /// records, whatever `share.auto.offset.reset` is.
    pub fn share_partition_added(&mut self, id: &Str, partition: (Str, i32)) {
        if let Some(group) = self.shares.groups.get_mut(id) {
            group.added.insert(partition);
        }
    }

    /// Whether the cleaner may have removed a record of `log` before the group has reached it.
    #[must_use]
    pub fn share_log_may_shrink(&self, id: &Str, name: &(Str, i32), log: &LogContents) -> bool {
        let group = self.shares.groups.get(id);
        let partition = group.and_then(|group| group.partitions.get(name));
        partition.is_some_and(|partition| partition.is_compacted)
            && log
                .records
                .values()
                .any(|content| !content.is_transactional)
    }

    /// The start offsets of a group have passed all of `logs`.
    pub fn share_group_finished(&mut self, id: &Str, logs: &Logs) {
        let Some(group) = self.shares.groups.get_mut(id) else {
            return;
        };
        for (name @ (topic, index), log) in logs {
            let partition = group.partitions.entry(name.clone()).or_default();
            let known_starts = partition
                .records
                .keys()
                .next()
                .copied()
                .into_iter()
                .chain(partition.first_end);
            let is_added = group.added.contains(name);
            let start = if group.rules.from_earliest || is_added {
                0
            } else {
                known_starts.min().unwrap_or(log.end)
            };
            let is_complete = |offset| match partition.records.get(offset) {
                Some(record) => record.may_be_complete(),
                None => partition.is_compacted && log.is_superseded(*offset),
            };
            if let Some((offset, _)) = log
                .records
                .range(start..)
                .find(|(offset, _)| !is_complete(offset))
            {
                let message = format!(
                    "{id} has passed offset {offset} of {topic}-{index}, which was neither accepted nor rejected, and has attempts left"
                );
                self.model.violate_of(
                    Subject::GroupId(id.to_string()),
                    Invariant::ShareDelivery,
                    message,
                );
            }
            if group.rules.read_committed
                && let Some((offset, record)) = log.first_missing(partition)
            {
                let kind = if record.is_transactional {
                    "aborted"
                } else {
                    "missing"
                };
                let message = format!(
                    "{id} reads committed records, but has received the {kind} offset {offset} of {topic}-{index}"
                );
                self.model.violate_of(
                    Subject::GroupId(id.to_string()),
                    Invariant::ShareDelivery,
                    message,
                );
            }
        }
    }

    /// Describes a dead letter that is wrong, or missing although the group has passed all of `logs`.
    pub fn compare_dead_letters(
        &self,
        id: &Str,
        logs: &Logs,
        letters: &LogContents,
    ) -> Result<(), String> {
        let Some(group) = self
            .shares
            .groups
            .get(id)
            .filter(|group| group.rules.dead_letters)
        else {
            return Ok(());
        };
        let mut found = BTreeSet::new();
        for letter in letters.records.values() {
            let (name, offset) = letter.origin(id).ok_or_else(|| {
                let headers = letter.headers.iter();
                let headers = headers.map(|(name, value)| {
                    format!("{}={}", name.escape_ascii(), describe_bytes(value.as_ref()))
                });
                let headers = Vec::from_iter(headers).join(", ");
                format!(
                    "a dead letter of {id} lacks a valid header of its origin; it has [{headers}]"
                )
            })?;
            let subject = format!(
                "the dead letter of {id} for offset {offset} of {}-{}",
                name.0, name.1
            );
            let record = group
                .partitions
                .get(&name)
                .and_then(|partition| partition.records.get(&offset));
            if !record.is_some_and(|record| record.rejects > 0 || record.is_exhausted) {
                return Err(format!("{subject} has no cause"));
            }
            let original = logs.get(&name).and_then(|log| log.records.get(&offset));
            if original.is_some_and(|original| {
                letter.value
                    != original
                        .value
                        .clone()
                        .filter(|_| group.rules.copies_records)
            }) {
                return Err(format!(
                    "{subject} has the wrong value {}",
                    describe_bytes(letter.value.as_ref())
                ));
            }
            found.insert((name, offset));
        }
        for (name, partition) in &group.partitions {
            let is_committed = |offset| {
                logs.get(name)
                    .is_some_and(|log| log.records.contains_key(offset))
            };
            let mut failed = partition
                .records
                .iter()
                .filter(|(offset, record)| record.accepts == 0 && is_committed(offset));
            if let Some((offset, _)) =
                failed.find(|(offset, _)| !found.contains(&(name.clone(), **offset)))
            {
                return Err(format!(
                    "{id} has passed offset {offset} of {}-{}, which was never accepted and has no dead letter",
                    name.0, name.1
                ));
            }
        }
        Ok(())
    }
}

fn describe_bytes(bytes: Option<&Bytes>) -> String {
    bytes.map_or("null".to_owned(), |bytes| {
        format!("\"{}\"", bytes.escape_ascii())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A read up to `end`. Each record has its offset, and whether it is transactional.
    fn log(records: &[(i64, bool)], end: i64) -> LogContents {
        let records = records.iter().map(|&(offset, is_transactional)| {
            let content = Content {
                is_transactional,
                key: None,
                value: None,
                headers: BTreeMap::new(),
            };
            (offset, content)
        });
        LogContents {
            records: records.collect(),
            end,
        }
    }

    #[test]
    fn compaction_explains_only_a_missing_record_outside_a_transaction() {
        let log = log(&[(0, true)], 3);
        let mut partition = SharePartition::default();
        for (offset, is_transactional) in [(0, true), (1, false), (2, true)] {
            partition
                .records
                .entry(offset)
                .or_default()
                .is_transactional = is_transactional;
        }
        let missing =
            |partition: &SharePartition| log.first_missing(partition).map(|(offset, _)| *offset);
        assert_eq!(missing(&partition), Some(1));
        partition.is_compacted = true;
        assert_eq!(missing(&partition), Some(2));
    }

    #[test]
    fn a_later_read_drops_only_what_compaction_can_have_removed() {
        let mut first = log(&[(0, false), (1, true), (2, false), (3, false)], 4);
        first.drop_compacted(&log(&[(2, false)], 3));
        assert_eq!(Vec::from_iter(first.records.into_keys()), [1, 2, 3]);
    }

    #[test]
    fn only_a_later_record_with_its_key_supersedes_one_outside_a_transaction() {
        let mut read = log(&[(0, false), (1, true), (2, false), (3, false)], 4);
        for (content, key) in read.records.values_mut().zip(["a", "a", "b", "a"]) {
            content.key = Some(key.into());
        }
        let superseded = [0, 1, 2, 3].map(|offset| read.is_superseded(offset));
        assert_eq!(superseded, [true, false, false, false]);
    }
}
