//! The content of the fed records. All records of a key go to one partition, in order.

use std::collections::VecDeque;

use bytes::Bytes;
use trialog_core::murmur::murmur2;
use trialog_core::wire::batch::RecordToWrite;

use super::positions::Positions;
use crate::rule::{IdField, Source};

const BATCH_BYTES_MAX: usize = 16 << 10;

#[derive(Debug)]
pub struct Records {
    source: Source,
    /// The name of the header that holds a record's number.
    header: String,
    last_id: u64,
    pub positions: Positions,
    /// By partition: the listed records that are left, or one record for each key, in rotation.
    queues: Vec<VecDeque<RecordToWrite>>,
}

impl Records {
    pub fn new(source: Source, id_field: &IdField) -> Records {
        let header = id_field.header().unwrap_or("id").to_owned();
        Records {
            source,
            header,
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
        let mut batch = Vec::new();
        let mut bytes = 0;
        while (batch.len() as u64) < count
            && bytes <= BATCH_BYTES_MAX
            && let Some(record) = self.next(index)
        {
            bytes += record.value.as_ref().map_or(0, Bytes::len) + 32;
            batch.push(record);
        }
        batch
    }

    fn distribute(&mut self, partitions: usize) {
        let records = match &mut self.source {
            Source::Numbered { keys, .. } => {
                Vec::from_iter((1..=keys.unwrap_or(0)).map(|key| RecordToWrite {
                    key: Some(format!("key-{key}").into()),
                    ..RecordToWrite::default()
                }))
            }
            Source::Listed(records) => {
                let records = std::mem::take(records).into_iter().zip(1..);
                Vec::from_iter(records.map(|(record, id)| self.with_id(record, id)))
            }
        };
        self.queues.resize(partitions, VecDeque::new());
        for record in records {
            // As the Java client does, so that the topic can be joined with the application's.
            let hash = murmur2(record.key.as_deref().unwrap_or_default()) & 0x7fff_ffff;
            self.queues[hash as usize % partitions].push_back(record);
        }
    }

    fn next(&mut self, index: usize) -> Option<RecordToWrite> {
        let Source::Numbered { value, keys } = &self.source else {
            return self.queues.get_mut(index)?.pop_front();
        };
        let mut record = RecordToWrite::default();
        if keys.is_some() {
            let queue = self.queues.get_mut(index)?;
            record = queue.front()?.clone();
            queue.rotate_left(1);
        }
        self.last_id += 1;
        record.value = Some(value.replace("{id}", &self.last_id.to_string()).into());
        Some(self.with_id(record, self.last_id))
    }

    fn with_id(&mut self, mut record: RecordToWrite, id: u64) -> RecordToWrite {
        let (position, id) = (id, Bytes::from(id.to_string()));
        if record.headers.iter().all(|(name, _)| *name != self.header) {
            record.headers.push((self.header.clone(), Some(id.clone())));
        }
        record.key.get_or_insert(id);
        self.positions.note(&record, position);
        record
    }
}
