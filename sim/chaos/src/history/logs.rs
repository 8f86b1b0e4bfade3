//! The committed records of the application's topics. They are copied as the run goes on, before retention or compaction removes them.

mod removed;

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use trialog_base::collect::set_of;
use trialog_base::config::{LogConfig, topic_key};
use trialog_base::work::ValidBatch;
use trialog_metadata::Resource;
use trialog_sim_base::clock::SECOND;
use trialog_sim_hosted::{LeaderLog, View};
use trialog_wire::ids::{LeaderEpoch, ProducerId, Uuid};
use trialog_wire::wire::batch::{BatchHeader, BatchView};

use super::digest::{Digest, digests};
use super::further_ids::FurtherIds;
use super::id_texts::IdTexts;
use super::{Label, Labeling};
use crate::feed;
use crate::rule::{IdField, Inputs};

/// A client that retries at all does so within this time.
const RETRY_TIME: u64 = 10 * SECOND;
const INTERNAL_TOPICS: [&str; 4] = [
    "__consumer_offsets",
    "__transaction_state",
    "__share_group_state",
    "__remote_log_metadata",
];

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Partition {
    pub topic: Uuid,
    pub index: i32,
}

/// The logs of the topics that exist or have existed.
#[derive(Debug, Default)]
pub struct Logs {
    /// By topic.
    pub labelings: BTreeMap<String, Labeling>,
    pub id_texts: IdTexts,
    pub further_ids: FurtherIds,
    logs: BTreeMap<Partition, Log>,
    /// The topics in the newest metadata so far. They stay known while all nodes are down.
    ids: BTreeMap<String, Uuid>,
    metadata_offset: i64,
}

#[derive(Debug, Default)]
pub struct Log {
    /// As `topic-index`.
    pub name: String,
    pub topic: String,
    /// When the deletion of its topic was noticed.
    pub deleted_at: Option<u64>,
    /// Its topic has permitted unclean elections at some time.
    pub had_unclean_elections: bool,
    /// Its topic has acknowledged records without fsync at some time.
    pub had_relaxed_flush: bool,
    /// The offset after the last copied batch.
    pub end: i64,
    pub transactions: Vec<Transaction>,
    records: Vec<Stored>,
    /// The index of each producer's open transaction.
    open: BTreeMap<ProducerId, usize>,
    leader_epoch: Option<LeaderEpoch>,
    /// The segment and the position in it at which the last copy ended.
    cursor: (i64, usize),
    /// When it last had a leader, and that leader's log end offset.
    followed_at: u64,
    leader_end: i64,
    labeling: Labeling,
}

#[derive(Clone, Copy, Debug)]
pub struct Stored {
    pub offset: i64,
    pub digest: Digest,
    /// When it was copied.
    pub at: u64,
    pub label: Label,
    /// The run has written it, and not the application.
    pub is_fed: bool,
    epoch: LeaderEpoch,
    origin: Origin,
}

/// A record, and its log.
#[derive(Clone, Copy, Debug)]
pub struct Located<'a> {
    pub partition: Partition,
    pub log: &'a Log,
    pub record: &'a Stored,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Origin {
    Plain,
    Transaction(usize),
    /// It was removed before it could be copied, so its outcome is unknown.
    UnknownTransaction,
    Marker(Option<usize>),
}

/// The part of a transaction in one partition.
#[derive(Clone, Debug)]
pub struct Transaction {
    pub producer: ProducerId,
    pub offsets: Range<i64>,
    pub written_at: u64,
    /// The time of its marker, and whether that commits it.
    pub end: Option<(u64, bool)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Status {
    Visible,
    Open,
    Aborted,
    Marker,
}

impl Logs {
    pub fn get(&self, partition: Partition) -> Option<&Log> {
        self.logs.get(&partition)
    }

    pub fn iter(&self) -> impl Iterator<Item = (Partition, &Log)> {
        self.logs.iter().map(|(partition, log)| (*partition, log))
    }

    pub fn topic_id(&self, name: &str) -> Option<Uuid> {
        self.ids.get(name).copied()
    }

    /// Without the logs of deleted topics, in which no work is left to do.
    pub fn existing(&self) -> impl Iterator<Item = (Partition, &Log)> {
        self.iter().filter(|(_, log)| !log.is_deleted())
    }

    pub fn exists(&self, partition: Partition) -> bool {
        self.get(partition).is_some_and(|log| !log.is_deleted())
    }

    /// Whether a send that failed at this time could be repeated before its topic was deleted.
    pub fn allowed_retry(&self, partition: Partition, failed_at: u64) -> bool {
        self.get(partition)
            .is_some_and(|log| log.deleted_at.is_none_or(|at| failed_at + RETRY_TIME < at))
    }

    /// The logs of every topic that has had this name.
    pub fn of_topic(&self, name: &str) -> impl Iterator<Item = (Partition, &Log)> + use<'_> {
        let name = name.to_owned();
        self.iter().filter(move |(_, log)| log.topic == name)
    }

    /// The records of a topic that a `read_committed` consumer gets.
    pub fn visible(&self, topic: &str) -> impl Iterator<Item = Located<'_>> + use<'_> {
        self.of_topic(topic).flat_map(|(partition, log)| {
            log.visible().map(move |record| Located {
                partition,
                log,
                record,
            })
        })
    }

    /// The same, without the fed records that the application has written there again for a retry.
    pub fn inputs(&self, topic: &str) -> impl Iterator<Item = Located<'_>> + use<'_> {
        let fed = self.visible(topic).filter(|input| input.record.is_fed);
        let fed = set_of(fed.filter_map(|input| input.record.digest.id));
        self.visible(topic).filter(move |input| {
            input.record.is_fed || input.record.digest.id.is_none_or(|id| !fed.contains(&id))
        })
    }

    /// The same for all inputs, one after the other.
    pub fn all_inputs<'a>(&'a self, inputs: &'a Inputs) -> impl Iterator<Item = Located<'a>> {
        inputs.topics.iter().flat_map(|topic| self.inputs(topic))
    }

    /// One record for each result that the inputs need. In a join, those are the records of the
    /// first input that have a partner in every other.
    pub fn units<'a>(&'a self, inputs: &'a Inputs) -> Vec<Located<'a>> {
        let (true, [first, others @ ..]) = (inputs.is_join, &inputs.topics[..]) else {
            return self.all_inputs(inputs).collect();
        };
        let mut units = Vec::from_iter(self.inputs(first));
        for topic in others {
            let mut partners = BTreeMap::new();
            for partner in self.inputs(topic) {
                *partners.entry(partner.record.digest.id).or_insert(0) += 1;
            }
            units.retain(|unit| {
                let left = partners.entry(unit.record.digest.id).or_insert(0);
                *left -= 1;
                *left >= 0
            });
        }
        units
    }

    pub(super) fn find(
        &mut self,
        now: u64,
        view: View<'_>,
        name: &str,
        id: Uuid,
        index: i32,
    ) -> Option<Partition> {
        self.follow_topics(now, view);
        let partition = Partition {
            topic: self.topic_id(name).unwrap_or(id),
            index,
        };
        self.exists(partition).then_some(partition)
    }

    pub(super) fn follow(&mut self, now: u64, view: View<'_>, id_field: &IdField) {
        self.follow_topics(now, view);
        for (partition, log) in &mut self.logs {
            let Some(leader) = view.leader_log(partition.topic, partition.index) else {
                continue;
            };
            log.followed_at = now;
            log.leader_end = leader.end;
            if log.leader_epoch.replace(leader.epoch) != Some(leader.epoch) {
                log.roll_back(&leader);
            }
            if log.end < leader.high_watermark {
                log.copy(now, &leader, id_field, &mut self.id_texts);
            }
        }
    }

    /// Whether every record that a leader has is committed and copied.
    pub fn is_complete(&self, view: View<'_>) -> bool {
        self.existing().all(|(partition, log)| {
            view.leader_log(partition.topic, partition.index)
                .is_some_and(|leader| leader.end == log.end)
        })
    }

    fn follow_topics(&mut self, now: u64, view: View<'_>) {
        let Some(image) = view
            .image()
            .filter(|image| image.offset.0 > self.metadata_offset)
        else {
            return;
        };
        self.metadata_offset = image.offset.0;
        for (partition, log) in &mut self.logs {
            if image.topics.by_id(partition.topic).is_none() {
                log.deleted_at.get_or_insert(now);
            }
        }
        self.ids.clear();
        for topic in image
            .topics
            .iter()
            .filter(|topic| !INTERNAL_TOPICS.contains(&topic.name.as_str()))
        {
            self.ids.insert(topic.name.to_string(), topic.id);
            let resource = Resource::topic(topic.name.clone());
            let (config, overrides) = (view.config(), image.config(&resource));
            let is_relaxed = LogConfig::resolve(config, overrides).has_relaxed_flush();
            let is_unclean =
                config.topic_value(topic_key::UNCLEAN_LEADER_ELECTION_ENABLE, overrides);
            for &index in topic.partitions.keys() {
                let log = self
                    .logs
                    .entry(Partition {
                        topic: topic.id,
                        index,
                    })
                    .or_insert_with(|| Log {
                        name: format!("{}-{index}", topic.name),
                        topic: topic.name.to_string(),
                        labeling: self
                            .labelings
                            .get(topic.name.as_str())
                            .cloned()
                            .unwrap_or_default(),
                        ..Log::default()
                    });
                log.had_unclean_elections |= is_unclean;
                log.had_relaxed_flush |= is_relaxed;
            }
        }
    }
}

impl Log {
    pub fn is_deleted(&self) -> bool {
        self.deleted_at.is_some()
    }

    /// The records that were removed before the outcome of their transaction could be seen.
    pub fn undecided(&self) -> impl Iterator<Item = &Stored> {
        self.records(0..self.end, Status::Open)
            .filter(|record| self.is_deleted() || record.origin == Origin::UnknownTransaction)
    }

    pub fn get(&self, offset: i64) -> Option<&Stored> {
        self.within(offset..offset.saturating_add(1)).first()
    }

    /// The records with this status among `offsets`.
    pub fn records(&self, offsets: Range<i64>, status: Status) -> impl Iterator<Item = &Stored> {
        self.within(offsets)
            .iter()
            .filter(move |record| self.status(record) == status)
    }

    /// The records that a `read_committed` consumer gets.
    pub fn visible(&self) -> impl Iterator<Item = &Stored> {
        self.records(0..self.end, Status::Visible)
    }

    fn within(&self, offsets: Range<i64>) -> &[Stored] {
        let rest = &self.records[self
            .records
            .partition_point(|record| record.offset < offsets.start)..];
        &rest[..rest.partition_point(|record| record.offset < offsets.end)]
    }

    fn status(&self, record: &Stored) -> Status {
        match record.origin {
            Origin::Plain => Status::Visible,
            Origin::UnknownTransaction => Status::Open,
            Origin::Marker(_) => Status::Marker,
            Origin::Transaction(index) => match self.transactions[index].end {
                None => Status::Open,
                Some((_, true)) => Status::Visible,
                Some((_, false)) => Status::Aborted,
            },
        }
    }

    /// Drops the records that a new leader lacks, as after an unclean election or a power loss with `flush.ms`.
    fn roll_back(&mut self, leader: &LeaderLog<'_>) {
        let mut batches = leader
            .segments()
            .into_iter()
            .flat_map(|(_, bytes)| headers(bytes, 0));
        let diverged = batches.find(|(_, header)| {
            self.get(header.base_offset.0)
                .is_some_and(|record| record.epoch != header.leader_epoch)
        });
        self.end = self
            .end
            .min(diverged.map_or(leader.end, |(_, header)| header.base_offset.0));
        while let Some(record) = self.records.pop_if(|record| record.offset >= self.end) {
            if let Origin::Marker(Some(index)) = record.origin {
                self.transactions[index].end = None;
            }
        }
        self.transactions
            .retain(|transaction| transaction.offsets.start < self.end);
        let open = self
            .transactions
            .iter()
            .enumerate()
            .filter(|(_, transaction)| transaction.end.is_none());
        self.open = open
            .map(|(index, transaction)| (transaction.producer, index))
            .collect();
    }

    fn copy(
        &mut self,
        now: u64,
        leader: &LeaderLog<'_>,
        id_field: &IdField,
        id_texts: &mut IdTexts,
    ) {
        let segments = leader.segments();
        let first = segments
            .partition_point(|(base, _)| *base <= self.end)
            .saturating_sub(1);
        for &(base, bytes) in segments[first..]
            .iter()
            .filter(|(base, _)| *base <= leader.high_watermark)
        {
            self.end = self.end.max(base);
            // Compaction, or another leader, invalidates the cursor.
            let is_cursor_valid = self.cursor.0 == base
                && headers(bytes, self.cursor.1)
                    .next()
                    .is_some_and(|(_, header)| header.base_offset.0 == self.end);
            for (at, header) in headers(bytes, if is_cursor_valid { self.cursor.1 } else { 0 }) {
                if header.next_offset().0 > leader.high_watermark {
                    return;
                }
                self.cursor = (base, at + header.size());
                if header.next_offset().0 > self.end {
                    let bytes = Bytes::copy_from_slice(&bytes[at..self.cursor.1]);
                    let batch = BatchView { header, bytes, at };
                    id_texts.note_stored(&self.topic, &batch, id_field);
                    self.append(now, batch, id_field);
                }
            }
        }
    }

    fn append(&mut self, now: u64, batch: BatchView, id_field: &IdField) {
        let header = batch.header;
        self.end = header.next_offset().0;
        let origin = if header.is_control() {
            let index = self.open.remove(&header.producer_id);
            if let Some((index, marker)) =
                index.zip(ValidBatch::trusted(&batch.bytes).and_then(|batch| batch.marker))
            {
                self.transactions[index].end = Some((now, marker.commit));
            }
            Origin::Marker(index)
        } else if header.is_transactional() {
            let index = *self
                .open
                .entry(header.producer_id)
                .or_insert(self.transactions.len());
            match self.transactions.get_mut(index) {
                Some(transaction) => {
                    (transaction.offsets.end, transaction.written_at) = (self.end, now)
                }
                None => self.transactions.push(Transaction {
                    producer: header.producer_id,
                    offsets: header.base_offset.0..self.end,
                    written_at: now,
                    end: None,
                }),
            }
            Origin::Transaction(index)
        } else {
            Origin::Plain
        };
        let mut labels = self.labeling.of_batch(&batch, id_field).into_iter();
        for (offset, digest) in digests(batch, id_field).unwrap_or_default() {
            self.records.push(Stored {
                offset,
                digest,
                at: now,
                label: labels.next().unwrap_or_default(),
                is_fed: header.producer_id == feed::PRODUCER,
                epoch: header.leader_epoch,
                origin,
            });
        }
    }
}

impl Stored {
    /// The index of its transaction in [`Log::transactions`].
    pub fn transaction(&self) -> Option<usize> {
        match self.origin {
            Origin::Transaction(index) => Some(index),
            Origin::Plain | Origin::Marker(_) | Origin::UnknownTransaction => None,
        }
    }
}

/// The position and header of each complete batch from `at` on.
fn headers(segment: &[u8], mut at: usize) -> impl Iterator<Item = (usize, BatchHeader)> {
    std::iter::from_fn(move || {
        let header = BatchHeader::decode(segment.get(at..)?).ok()?;
        at += header.size();
        (at <= segment.len()).then(|| (at - header.size(), header))
    })
}
