//! A model of a Kafka cluster that remembers everything that was ever written to it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Range;

use bytes::Bytes;
use trialog_sim_base::choice::Draws;
use trialog_sim_base::text::plain;
use trialog_sim_harness::Detail;
use trialog_transfer_core::backup::{self, Access, Bound};
use trialog_transfer_core::groups::{Commit, Group, Groups, Kind, Metadata};
use trialog_transfer_core::io::{
    Error, Fetch, Fetched, Host, Leader, Response, Result, TopicPartition,
};
use trialog_transfer_core::topic::{Listing, Topic, partition};
use trialog_wire::ids::{LeaderEpoch, Offset, ProducerId, Uuid};
use trialog_wire::wire::batch::{
    self, BatchHeader, BatchOptions, HEADER_LEN, NO_SEQUENCE, RecordToWrite,
};

use crate::actions::Action;
use crate::world::World;

pub const NAMES: [&str; 3] = ["orders", "payments", "balances"];
pub const GROUP: &str = "pipeline";
/// The producer that commits the offsets of the group in its transactions.
pub const PIPELINE: usize = 0;
/// The producer whose transactions never get a marker. KIP-664.
const HANGING: usize = 3;
const KEYS: u64 = 4;

/// A key, and a value that is unique or a tombstone.
pub type Record = (u8, Option<u64>);

#[derive(Clone)]
pub struct Batch {
    pub base: i64,
    /// A marker has none.
    pub records: Vec<Record>,
    pub transaction: Option<usize>,
    pub written_ms: i64,
    bytes: Bytes,
    /// When the cleaner may remove this tombstone or marker.
    horizon_ms: Option<i64>,
    is_removed: bool,
}

/// One version of a partition. A truncation or a new topic begins the next.
#[derive(Clone, Default)]
pub struct Log {
    pub batches: Vec<Batch>,
    pub start: i64,
    pub ended_ms: Option<i64>,
    /// When the topic was created. It identifies the topic also without an id.
    pub created_ms: i64,
    /// The first offset of each leader epoch after the first.
    epochs: Vec<i64>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum State {
    Online,
    Offline,
    Forbidden,
    /// The user may not even describe it.
    Hidden,
}

pub struct Transaction {
    pub producer: usize,
    epoch: i16,
    pub partitions: BTreeSet<TopicPartition>,
    /// Whether it commits, once that is decided.
    pub outcome: Option<bool>,
    pub decided_ms: Option<i64>,
    /// The offsets that its commit has consumed, and the [`Log::created_ms`] of their log.
    pub input: Option<(Range<i64>, i64)>,
    /// The markers that remain. `None` stands for that of the group's offsets.
    pending: Vec<Option<TopicPartition>>,
    /// When it got its last marker.
    pub completed_ms: Option<i64>,
}

pub struct Source {
    pub has_ids: bool,
    /// For each producer, whether each of its transactions has its own epoch. KIP-890.
    pub bumps_epoch: [bool; 4],
    pub topics: BTreeMap<String, (Topic, State)>,
    /// The last of each is the present one.
    pub logs: BTreeMap<TopicPartition, Vec<Log>>,
    pub transactions: Vec<Transaction>,
    /// The group's offset, and the transaction that has committed it.
    pub commit: Option<(i64, usize)>,
    pub records: u64,
    /// The markers of the group's producer wait in this partition.
    pub late: Option<TopicPartition>,
    /// For each [`Log::created_ms`] of the group's input, the offset below which no backup could keep it.
    pub lost_input: BTreeMap<i64, i64>,
}

/// The partition that the group reads.
pub fn input() -> TopicPartition {
    partition(NAMES[0], 0)
}

impl Transaction {
    fn new(producer: usize, epoch: i16) -> Transaction {
        Transaction {
            producer,
            epoch,
            partitions: BTreeSet::new(),
            outcome: None,
            decided_ms: None,
            input: None,
            pending: Vec::new(),
            completed_ms: None,
        }
    }
}

impl Batch {
    pub fn end(&self) -> i64 {
        self.base + self.records.len().max(1) as i64
    }
}

impl Log {
    pub fn end(&self) -> i64 {
        self.batches.last().map_or(0, Batch::end)
    }

    /// The offset of a transaction's marker.
    pub fn marker(&self, transaction: usize) -> Option<i64> {
        let mut markers = self.batches.iter().filter(|batch| batch.records.is_empty());
        markers
            .find(|batch| batch.transaction == Some(transaction))
            .map(|batch| batch.base)
    }

    /// Whether the cleaner has removed anything.
    pub fn is_cleaned(&self) -> bool {
        self.batches.iter().any(|batch| batch.is_removed)
    }

    fn read(&self, offset: i64, last_epoch: Option<i32>, count: usize) -> Response {
        let (start, high_watermark) = (self.start, self.end());
        let end = last_epoch.map(|epoch| {
            self.epochs
                .get(epoch as usize)
                .copied()
                .unwrap_or(high_watermark)
        });
        if let Some(end) = end.filter(|end| *end < offset) {
            return Response::Diverged { end };
        }
        if !(start..=high_watermark).contains(&offset) {
            return Response::OutOfRange {
                start,
                high_watermark,
            };
        }
        let batches = self
            .batches
            .iter()
            .filter(|batch| !batch.is_removed && batch.end() > offset);
        let block = Vec::from_iter(batches.take(count).map(|batch| &batch.bytes[..])).concat();
        Response::Records {
            block: block.into(),
            high_watermark,
        }
    }
}

impl Source {
    pub fn new(draws: &mut Draws) -> Source {
        let mut source = Source {
            has_ids: !draws.one_in(5),
            bumps_epoch: [(); 4].map(|()| !draws.one_in(3)),
            topics: BTreeMap::new(),
            logs: BTreeMap::new(),
            transactions: Vec::new(),
            commit: None,
            records: 0,
            late: None,
            lost_input: BTreeMap::new(),
        };
        for name in NAMES {
            let policy = if name == NAMES[2] && !draws.one_in(4) {
                "compact"
            } else {
                "delete"
            };
            let properties = [
                ("cleanup.policy", policy),
                ("delete.retention.ms", draws.pick(&["1000", "60000", "-1"])),
            ];
            let topic = Topic {
                id: source.new_id(draws),
                partitions: draws.between(1, 2) as i32,
                replicas: 1,
                overrides: properties
                    .map(|(name, value)| (name.to_owned(), value.to_owned()))
                    .into(),
                ..Topic::default()
            };
            source.logs.extend(
                topic
                    .partitions(name)
                    .map(|partition| (partition, vec![Log::default()])),
            );
            source
                .topics
                .insert(name.to_owned(), (topic, State::Online));
        }
        source
    }

    pub fn log(&mut self, partition: &TopicPartition) -> &mut Log {
        self.logs
            .get_mut(partition)
            .and_then(|logs| logs.last_mut())
            .expect("partitions stay")
    }

    pub fn topic(&self, partition: &TopicPartition) -> &(Topic, State) {
        &self.topics[partition.topic.as_str()]
    }

    /// The transaction that a producer has begun, and whose markers are not all written.
    pub fn unfinished(&self, producer: usize) -> Option<usize> {
        let last = self
            .transactions
            .iter()
            .rposition(|transaction| transaction.producer == producer);
        last.filter(|index| self.transactions[*index].completed_ms.is_none())
    }

    /// Notes that a backup cannot keep the input that is deleted by now.
    pub fn lose_input(&mut self) {
        let Log {
            created_ms, start, ..
        } = *self.log(&input());
        self.lost_input.insert(created_ms, start);
    }

    /// Returns the index of the new transaction.
    fn begin(&mut self, producer: usize) -> usize {
        let earlier = self
            .transactions
            .iter()
            .filter(|other| other.producer == producer);
        let epoch = if self.bumps_epoch[producer] {
            earlier.count() as i16
        } else {
            0
        };
        self.transactions.push(Transaction::new(producer, epoch));
        self.transactions.len() - 1
    }

    fn new_id(&self, draws: &mut Draws) -> String {
        let id = if self.has_ids {
            u128::from(draws.word()) << 8 | 0xff
        } else {
            0
        };
        Uuid(id.to_be_bytes()).to_string()
    }

    fn require_online(&self, partition: &TopicPartition) -> Result<()> {
        match self.topic(partition).1 {
            State::Online => Ok(()),
            State::Offline => Err(Error::retriable(format_args!("{partition} has no leader"))),
            State::Forbidden | State::Hidden => {
                Err(Error::fatal(format_args!("{partition} is forbidden")))
            }
        }
    }
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (compacted, _) = &self.topics[NAMES[2]];
        let overrides = compacted.overrides.iter();
        let overrides = Vec::from_iter(overrides.map(|(name, value)| format!("{name}={value}")));
        write!(
            f,
            "topic ids: {}, an epoch for each transaction: {}, {}: {}",
            self.has_ids,
            plain(&self.bumps_epoch[..]),
            NAMES[2],
            plain(&overrides)
        )
    }
}

impl World {
    /// Time passes, and clients may write.
    pub fn meanwhile(&mut self) {
        self.time_ms += 1;
        while !self.is_calm && self.draws.one_in(3) {
            self.write();
        }
        if self.suffers(Action::Truncate, 200) {
            let partition = self.any_partition();
            self.truncate(partition);
        }
        self.time_ms += 1;
    }

    /// One step of a producer, or of the transaction coordinator.
    pub fn write(&mut self) {
        let (partition, producer) = (self.any_partition(), self.draws.index(4));
        let is_online = self.source.topic(&partition).1 != State::Offline;
        if producer == 3 {
            if is_online {
                self.append(&partition, None, false);
            }
            return;
        }
        let Some(index) = self.source.unfinished(producer) else {
            self.source.begin(producer);
            return;
        };
        let transaction = &mut self.source.transactions[index];
        if transaction.outcome.is_some() {
            self.write_marker(index);
        } else if self.draws.below(4) < transaction.partitions.len() as u64 {
            let commits = !self.draws.one_in(4);
            self.decide(index, commits);
        } else if is_online {
            transaction.partitions.insert(partition.clone());
            self.append(&partition, Some(index), false);
        }
    }

    /// Commits the group's offset with an output in each topic. One marker waits in `late`.
    pub fn commit_with_late_marker(&mut self) {
        self.settle();
        let index = self.source.begin(PIPELINE);
        for partition in NAMES.map(|name| partition(name, 0)) {
            self.append(&partition, Some(index), false);
            self.source.transactions[index].partitions.insert(partition);
        }
        self.decide(index, true);
        self.source.late = Some(partition(self.draws.pick(&NAMES[1..]), 0));
        while self.source.transactions[index].pending.len() > 1 {
            self.write_marker(index);
        }
    }

    /// Writes a record that arrives after the abort marker of its transaction.
    pub fn hang(&mut self) {
        let partition = self.any_partition();
        if !self.source.topic(&partition).0.is_compacted() {
            self.source.transactions.push(Transaction {
                partitions: [partition.clone()].into(),
                outcome: Some(false),
                completed_ms: Some(self.time_ms),
                ..Transaction::new(HANGING, 0)
            });
            self.append(&partition, Some(self.source.transactions.len() - 1), false);
            self.note(&format!("a transaction hangs in {partition}"));
        }
    }

    /// Lets retention delete all that it can.
    pub fn delete_all_records(&mut self) {
        for partition in Vec::from_iter(self.source.logs.keys().cloned()) {
            if !self.source.topic(&partition).0.is_compacted() {
                let log = self.source.log(&partition);
                log.start = log.end();
            }
        }
        self.note("retention deletes all records");
    }

    /// Brings all topics online, and ends all transactions.
    pub fn settle(&mut self) {
        self.source
            .topics
            .values_mut()
            .for_each(|(_, state)| *state = State::Online);
        for index in 0..self.source.transactions.len() {
            if self.source.transactions[index].outcome.is_none() {
                self.decide(index, false);
            }
            while self.source.transactions[index].completed_ms.is_none() {
                self.write_marker(index);
            }
        }
    }

    /// One pass of Kafka's cleaner. It stops at the last batch, and at an open transaction.
    pub fn clean(&mut self) {
        let (topic, _) = self.source.topics[NAMES[2]].clone();
        let (now_ms, window_ms) = (self.time_ms, topic.tombstone_window_ms());
        let commits = Vec::from_iter(
            self.source
                .transactions
                .iter()
                .map(|transaction| transaction.outcome == Some(true)),
        );
        for partition in topic.partitions(NAMES[2]).filter(|_| topic.is_compacted()) {
            let log = self.source.log(&partition);
            let is_open = |batch: &Batch| {
                batch
                    .transaction
                    .is_some_and(|index| log.marker(index).is_none())
            };
            let count = log
                .batches
                .iter()
                .position(is_open)
                .unwrap_or(log.batches.len().saturating_sub(1));
            let batches = &mut log.batches[..count];
            let is_committed = |batch: &Batch| batch.transaction.is_none_or(|index| commits[index]);
            let values = batches
                .iter()
                .filter(|batch| is_committed(batch) && !batch.is_removed);
            let latest = BTreeMap::from_iter(
                values.filter_map(|batch| Some((batch.records.first()?.0, batch.base))),
            );
            let mut with_records = BTreeSet::new();
            for batch in batches.iter_mut().filter(|batch| !batch.is_removed) {
                let expires = match batch.records.first() {
                    Some((key, value)) => {
                        with_records.insert(batch.transaction);
                        batch.is_removed = !is_committed(batch) || latest[key] > batch.base;
                        value.is_none()
                    }
                    None => !with_records.contains(&batch.transaction),
                };
                if expires {
                    batch.is_removed |= batch.horizon_ms.is_some_and(|ms| ms <= now_ms);
                    batch
                        .horizon_ms
                        .get_or_insert(now_ms.saturating_add(window_ms));
                }
            }
        }
    }

    /// Kafka Streams deletes the input that it has committed, and retention may empty a partition.
    pub fn delete_records(&mut self) {
        let commit = self.source.commit.filter(|_| self.draws.one_in(2));
        let partition = if commit.is_some() {
            input()
        } else {
            self.any_partition()
        };
        if !self.source.topic(&partition).0.is_compacted() {
            let log = self.source.log(&partition);
            let any = self.draws.between(log.start as u64, log.end() as u64) as i64;
            let start = commit.map_or(self.draws.pick(&[any, any, i64::MAX]), |(offset, _)| offset);
            log.start = start.clamp(log.start, log.end());
            let start = log.start;
            self.note(&format!("{partition} starts at offset {start}"));
        }
    }

    /// Appends a few batches outside transactions, which an unclean election can remove.
    pub fn write_plain(&mut self, partition: &TopicPartition) {
        if self.source.topic(partition).1 != State::Offline {
            (0..self.draws.between(1, 4)).for_each(|_| self.append(partition, None, false));
        }
    }

    /// Another leader takes over. After an unclean election, it lacks the last plain batches.
    pub fn truncate(&mut self, partition: TopicPartition) {
        let time_ms = self.time_ms;
        let is_unclean = !self.source.topic(&partition).0.is_compacted();
        let mut log = self.source.log(&partition).clone();
        let start = log.start;
        while is_unclean
            && log
                .batches
                .pop_if(|batch| batch.transaction.is_none() && batch.base >= start)
                .is_some()
        {}
        let end = log.end();
        log.epochs
            .iter_mut()
            .for_each(|first| *first = end.min(*first));
        log.epochs.push(end);
        self.source.log(&partition).ended_ms = Some(time_ms);
        self.source
            .logs
            .entry(partition.clone())
            .or_default()
            .push(log);
        self.note(&format!(
            "{partition} has a new leader, and ends at offset {end}"
        ));
    }

    pub fn recreate(&mut self) {
        let (name, id) = (
            self.draws.pick(&[NAMES[0], NAMES[1], NAMES[2], NAMES[2]]),
            self.source.new_id(&mut self.draws),
        );
        let (topic, _) = self.source.topics.get_mut(name).expect("topics stay");
        topic.id = id;
        let regrows = self.draws.one_in(2);
        for partition in topic.partitions(name) {
            let end = self.source.log(&partition).end();
            self.source.log(&partition).ended_ms = Some(self.time_ms);
            self.source
                .logs
                .entry(partition.clone())
                .or_default()
                .push(Log {
                    created_ms: self.time_ms,
                    ..Log::default()
                });
            // The offsets of the copy are then valid in the new log.
            while regrows && self.source.log(&partition).end() < end + 5 {
                self.append(&partition, None, false);
            }
        }
        self.clean();
        self.note(&format!("topic {name} is created again"));
    }

    pub fn fetch(&mut self, fetch: Fetch) -> Fetched {
        self.meanwhile();
        let (count, has_ids) = (self.draws.pick(&[2, 3, 100]), self.source.has_ids);
        let is_known = self.source.topic(&fetch.partition).0.uuid() == fetch.topic_id;
        let usable = self.source.require_online(&fetch.partition);
        let log = self.source.log(&fetch.partition);
        let result = usable.and_then(|()| {
            let response = log.read(fetch.offset, fetch.last_epoch.filter(|_| has_ids), count);
            is_known
                .then_some(response)
                .ok_or_else(|| Error::retriable("the topic id is unknown"))
        });
        let leader = Leader {
            id: 0,
            epoch: log.epochs.len() as i32,
        };
        self.trace(Detail::Io, || {
            format!("fetch {} at offset {}", fetch.partition, fetch.offset)
        });
        Fetched {
            fetch,
            leader,
            received_ms: self.now_ms(),
            result,
        }
    }

    pub fn any_partition(&mut self) -> TopicPartition {
        self.draws
            .choose(self.source.logs.keys())
            .expect("there are topics")
            .clone()
    }

    fn decide(&mut self, index: usize, commits: bool) {
        let transaction = &mut self.source.transactions[index];
        transaction.outcome = Some(commits);
        transaction.decided_ms = Some(self.time_ms);
        transaction.pending = transaction
            .partitions
            .iter()
            .cloned()
            .map(Some)
            .chain([None])
            .collect();
    }

    fn write_marker(&mut self, index: usize) {
        let transaction = &self.source.transactions[index];
        let next = self.draws.index(transaction.pending.len());
        let late = self
            .source
            .late
            .as_ref()
            .filter(|_| transaction.producer == PIPELINE);
        match transaction.pending[next].clone() {
            Some(partition) if late == Some(&partition) => return,
            Some(partition) if self.source.topic(&partition).1 == State::Offline => return,
            Some(partition) => self.append(&partition, Some(index), true),
            None if transaction.producer == PIPELINE && transaction.outcome == Some(true) => {
                let previous = self.source.commit.map_or(0, |(offset, _)| offset);
                let log = self.source.log(&input());
                let (offsets, created_ms) = (previous.max(log.start)..log.end(), log.created_ms);
                self.source.commit = Some((offsets.end, index));
                self.source.transactions[index].input = Some((offsets, created_ms));
            }
            None => {}
        }
        let transaction = &mut self.source.transactions[index];
        transaction.pending.remove(next);
        transaction.completed_ms = transaction.pending.is_empty().then_some(self.time_ms);
    }

    fn append(&mut self, partition: &TopicPartition, transaction: Option<usize>, is_marker: bool) {
        let is_compacted = self.source.topic(partition).0.is_compacted();
        let count = if is_marker {
            0
        } else if is_compacted {
            1
        } else {
            self.draws.between(1, 3)
        };
        let records = Vec::from_iter((0..count).map(|_| {
            self.source.records += 1;
            let is_tombstone = is_compacted && self.draws.one_in(3);
            (
                self.draws.below(KEYS) as u8,
                (!is_tombstone).then_some(self.source.records),
            )
        }));
        let timestamp = self.time_ms;
        let record = |key: Vec<u8>, value: Option<Vec<u8>>| RecordToWrite {
            timestamp,
            key: Some(key.into()),
            value: value.map(Bytes::from),
            headers: Vec::new(),
        };
        let mut written = Vec::from_iter(records.iter().map(|(key, value)| {
            record(vec![*key], value.map(|value| value.to_be_bytes().to_vec()))
        }));
        let mut options = BatchOptions {
            attributes: 0,
            producer_id: ProducerId::NONE,
            producer_epoch: -1,
            base_sequence: NO_SEQUENCE,
        };
        if let Some(Transaction {
            producer,
            epoch,
            outcome,
            ..
        }) = transaction.map(|index| &self.source.transactions[index])
        {
            options.attributes = batch::ATTRIBUTE_TRANSACTIONAL;
            options.producer_id = ProducerId(*producer as i64);
            options.producer_epoch =
                epoch + i16::from(is_marker && self.source.bumps_epoch[*producer]);
            if is_marker {
                options.attributes |= batch::ATTRIBUTE_CONTROL;
                written.push(record(
                    vec![0, 0, 0, u8::from(*outcome == Some(true))],
                    Some(vec![0; 6]),
                ));
            } else {
                options.base_sequence = self.source.records as i32;
            }
        }
        let (encoded, log) = (
            batch::encode_batch(options, &written),
            self.source.log(partition),
        );
        let mut header = BatchHeader::decode(&encoded).expect("it was just encoded");
        let base = log.end();
        (header.base_offset, header.leader_epoch) =
            (Offset(base), LeaderEpoch(log.epochs.len() as i32));
        let bytes = batch::header_and_body(&mut header, &encoded[HEADER_LEN..]);
        self.trace(Detail::Io, || {
            format!("{partition} gets {records:?} of transaction {transaction:?} at offset {base}")
        });
        let batch = Batch {
            base,
            records,
            transaction,
            written_ms: timestamp,
            bytes,
            horizon_ms: None,
            is_removed: false,
        };
        self.source.log(partition).batches.push(batch);
    }
}

impl backup::Source for World {
    fn listing(&mut self, known: &BTreeSet<String>) -> Result<Listing> {
        self.meanwhile();
        let mut listing = Listing::default();
        for (name, (topic, state)) in &self.source.topics {
            if *state == State::Hidden && !known.contains(name) {
                continue;
            }
            if matches!(state, State::Forbidden | State::Hidden) {
                listing
                    .problems
                    .insert(name.clone(), Error::fatal("it is forbidden"));
                continue;
            }
            let logs = topic
                .partitions(name)
                .filter_map(|partition| self.source.logs[&partition].last());
            listing.epochs.insert(
                name.clone(),
                logs.map(|log| log.epochs.len() as i32).collect(),
            );
            listing.topics.insert(name.clone(), topic.clone());
        }
        Ok(listing)
    }

    /// This user may not list the ACLs, so it notices no exception to its rights.
    fn hidden(&mut self, _: &Listing) -> Result<Vec<String>> {
        Ok(Vec::new())
    }

    fn shapes(&mut self) -> Result<BTreeMap<String, (String, i32)>> {
        self.meanwhile();
        let topics = self.source.topics.iter();
        Ok(topics
            .filter(|(_, (_, state))| *state != State::Hidden)
            .map(|(name, (topic, _))| (name.clone(), (topic.id.clone(), topic.partitions)))
            .collect())
    }

    fn groups(&mut self, _: &BTreeSet<String>) -> Result<Groups> {
        self.meanwhile();
        let is_visible = self.source.topic(&input()).1 != State::Hidden;
        let groups = self
            .source
            .commit
            .filter(|_| is_visible)
            .map(|(offset, transaction)| {
                let metadata = Metadata::new(&transaction.to_string());
                let commit = Commit {
                    topic: NAMES[0].to_owned(),
                    offset,
                    metadata,
                    ..Commit::default()
                };
                (
                    GROUP.to_owned(),
                    Group {
                        kind: Kind::Consumer,
                        commits: vec![commit],
                        properties: BTreeMap::new(),
                    },
                )
            });
        Ok(groups.into_iter().collect())
    }

    fn access(&mut self) -> Result<Access> {
        Ok(Access::default())
    }

    fn offsets(&mut self, partitions: &[TopicPartition], bound: Bound) -> Vec<Result<i64>> {
        let offsets = partitions.iter().map(|partition| {
            self.meanwhile();
            self.source.require_online(partition)?;
            if bound == Bound::Start && *partition == input() && !self.has_cut_of_input() {
                self.source.lose_input();
            }
            let log = self.source.log(partition);
            Ok(if bound == Bound::Start {
                log.start
            } else {
                log.end()
            })
        });
        offsets.collect()
    }
}
