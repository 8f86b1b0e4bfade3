//! Reads one partition as a consumer does, and reduces each record to hashes.

use std::collections::VecDeque;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash};

use trialog_base::work::decoded::Batch;
use trialog_client::fetcher::{FetchedBatch, Fetcher};
use trialog_client::offsets::{Isolation, Position};
use trialog_client::{Client, Error, Offsets, Result, TopicPartition};

use crate::topics;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Record {
    pub offset: i64,
    /// `None` for a null key.
    pub key: Option<u64>,
    /// Of the timestamp, value and headers, and of whether it is in a transaction or ends one.
    pub content: u64,
    pub is_tombstone: bool,
}

pub struct Records<'a> {
    client: &'a mut Client,
    partition: TopicPartition,
    /// With `ReadUncommitted`, transaction markers count as records.
    isolation: Isolation,
    fetcher: Fetcher,
    position: i64,
    fetched: VecDeque<Record>,
    /// The log start. It moves if retention overtakes the reading.
    pub start: i64,
    pub end: i64,
    pub bytes: u64,
}

impl<'a> Records<'a> {
    pub fn new(
        client: &'a mut Client,
        partition: &TopicPartition,
        isolation: Isolation,
    ) -> Result<Records<'a>> {
        let mut records = Records {
            client,
            partition: partition.clone(),
            isolation,
            fetcher: Fetcher::new(isolation),
            position: 0,
            fetched: VecDeque::new(),
            start: 0,
            end: 0,
            bytes: 0,
        };
        records.read_bounds()?;
        Ok(records)
    }

    pub fn read_bounds(&mut self) -> Result<()> {
        let partitions = std::slice::from_ref(&self.partition);
        self.start = topics::starts(self.client, partitions)?[&self.partition];
        self.end =
            topics::list(self.client, partitions, Position::End, self.isolation)?[&self.partition];
        self.position = self.position.max(self.start);
        Ok(())
    }

    /// The next record, if it is below `limit`.
    pub fn peek(&mut self, limit: i64) -> Result<Option<Record>> {
        while self.fetched.is_empty() && self.position < limit.min(self.end) {
            let positions = Offsets::from([(self.partition.clone(), self.position)]);
            let fetched = self.fetcher.poll(self.client, &positions)?;
            if !fetched.out_of_range.is_empty() {
                self.read_bounds()?;
            }
            for batch in &fetched.batches {
                self.add(batch).map_err(|why| {
                    Error::fatal(format_args!(
                        "cannot read the batch at offset {} of {}: {why}",
                        self.position, self.partition
                    ))
                })?;
            }
        }
        Ok(self
            .fetched
            .front()
            .copied()
            .filter(|record| record.offset < limit))
    }

    /// Removes the record that [`Records::peek`] has returned, if it is at `offset`.
    pub fn take_at(&mut self, offset: i64) -> Option<Record> {
        self.fetched.pop_front_if(|record| record.offset == offset)
    }

    fn add(&mut self, fetched: &FetchedBatch) -> std::result::Result<(), String> {
        let header = fetched.view.header;
        let is_marker = header.is_control() && header.is_transactional();
        if header.count > 0
            && (fetched.is_visible || (is_marker && self.isolation == Isolation::ReadUncommitted))
        {
            for record in Batch::open(&fetched.view)?.records() {
                let record = record?;
                self.fetched
                    .extend((record.offset >= self.position).then(|| Record {
                        offset: record.offset,
                        key: record.key.map(hash),
                        content: hash((
                            record.timestamp,
                            record.value,
                            &record.headers,
                            header.is_transactional(),
                            is_marker,
                        )),
                        is_tombstone: record.value.is_none(),
                    }));
            }
        }
        self.bytes += header.size() as u64;
        self.position = self.position.max(header.next_offset().0);
        Ok(())
    }
}

fn hash(value: impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(value)
}
