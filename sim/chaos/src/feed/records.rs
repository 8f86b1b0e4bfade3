//! The content of the fed records, and their supply for one input, in which each partition has its
//! own pace. All records of a key go to one partition, in order.

use std::collections::VecDeque;

use bytes::Bytes;
use trialog_base::murmur::murmur2;
use trialog_wire::wire::batch::RecordToWrite;

use super::positions::Positions;
use crate::rule::{IdField, Source};

const BATCH_BYTES_MAX: usize = 16 << 10;

#[derive(Debug)]
pub struct Records {
    source: Source,
    last_id: u64,
    pub positions: Positions,
    /// By partition: the listed records that are left, or one record for each key, in rotation.
    queues: Vec<VecDeque<RecordToWrite>>,
}

impl Records {
    pub fn new(source: Source, id_field: &IdField) -> Records {
        Records {
            source,
            last_id: 0,
            positions: Positions::new(id_field),
            queues: Vec::new(),
        }
    }

    /// Whether listed records have yet to be fed. `None` for a source without an end.
    pub fn has_more(&self) -> Option<bool> {
        let Source::Listed(records) = &self.source else {
            return None;
        };
        Some(!records.is_empty() || self.queues.iter().any(|queue| !queue.is_empty()))
    }

    /// The next batch of a partition, with up to `count` records and no timestamps.
    pub fn draw(&mut self, index: usize, partitions: usize, count: u64) -> Vec<RecordToWrite> {
        if self.queues.is_empty() {
            self.distribute(partitions);
        }
        batch(std::iter::from_fn(|| self.next(index)).take(count as usize))
    }

    fn distribute(&mut self, partitions: usize) {
        let records = match &mut self.source {
            Source::Numbered { keys, .. } => {
                Vec::from_iter((1..=keys.unwrap_or(0)).map(|key| RecordToWrite {
                    key: Some(shared_key(key.into())),
                    ..RecordToWrite::default()
                }))
            }
            Source::Listed(records) => {
                let records = std::mem::take(records).into_iter().zip(1..);
                Vec::from_iter(records.map(|(line, id)| self.positions.number(line.record, id, id)))
            }
        };
        self.queues.resize(partitions, VecDeque::new());
        for record in records {
            self.queues[partition_of(&record, partitions)].push_back(record);
        }
    }

    fn next(&mut self, index: usize) -> Option<RecordToWrite> {
        let Source::Numbered { value, keys } = &self.source else {
            return self.queues.get_mut(index)?.pop_front();
        };
        let mut key = None;
        if keys.is_some() {
            let queue = self.queues.get_mut(index)?;
            key.clone_from(&queue.front()?.key);
            queue.rotate_left(1);
        }
        self.last_id += 1;
        let record = numbered(key, value, self.last_id);
        Some(self.positions.number(record, self.last_id, self.last_id))
    }
}

/// Takes records until the batch is full.
pub fn batch(mut records: impl Iterator<Item = RecordToWrite>) -> Vec<RecordToWrite> {
    let mut batch = Vec::new();
    let mut bytes = 0;
    while bytes <= BATCH_BYTES_MAX
        && let Some(record) = records.next()
    {
        bytes += record.value.as_ref().map_or(0, Bytes::len) + 32;
        batch.push(record);
    }
    batch
}

/// As the Java client does, so that the topic can be joined with the application's.
pub fn partition_of(record: &RecordToWrite, partitions: usize) -> usize {
    let hash = murmur2(record.key.as_deref().unwrap_or_default()) & 0x7fff_ffff;
    hash as usize % partitions
}

pub fn shared_key(number: u64) -> Bytes {
    format!("key-{number}").into()
}

pub fn numbered(key: Option<Bytes>, value: &str, id: u64) -> RecordToWrite {
    RecordToWrite {
        key,
        value: Some(value.replace("{id}", &id.to_string()).into()),
        ..RecordToWrite::default()
    }
}
