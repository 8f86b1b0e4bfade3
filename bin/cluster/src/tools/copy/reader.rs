//! The thread that fetches and decodes the committed records of a copy.

use std::sync::mpsc::{self, Receiver, SyncSender};

use bytes::Bytes;
use trialog_base::work::decoded::{Batch, Record};
use trialog_client::fetcher::{FetchedBatch, Fetcher};
use trialog_client::offsets::{self, Isolation, Position};
use trialog_client::producer::size_estimate;
use trialog_client::{Client, Offsets, TopicPartition};
use trialog_terminal::exit::{self, Failure};
use trialog_terminal::output::plain;
use trialog_wire::wire::batch::{Compression, RecordToWrite};

/// A chunk ends with its fetch, or with the batch that makes it this large in memory.
const CHUNK_BYTES: usize = 16 << 20;

/// What happens if the source has deleted the next records.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Gaps {
    Fail,
    Skip,
}

/// The next records of some partitions.
pub struct Chunk {
    /// Each with its partition and offset, in the order of each partition.
    pub records: Vec<(i32, i64, RecordToWrite)>,
    /// The offsets after them, for all partitions.
    pub positions: Offsets,
    /// The codec of its last compressed batch.
    pub compression: Compression,
    pub is_last: bool,
}

struct Reader {
    client: Client,
    limits: Offsets,
    gaps: Gaps,
    chunk: Chunk,
    chunk_bytes: usize,
    sender: SyncSender<Result<Chunk, Failure>>,
}

/// Reads from `positions` up to `limits`. The results end with the last chunk, or with a failure.
pub fn start(
    client: Client,
    positions: Offsets,
    limits: Offsets,
    gaps: Gaps,
) -> Receiver<Result<Chunk, Failure>> {
    let (sender, chunks) = mpsc::sync_channel(1);
    let mut reader = Reader {
        client,
        limits,
        gaps,
        chunk: Chunk::at(positions),
        chunk_bytes: 0,
        sender,
    };
    std::thread::spawn(move || {
        if let Err(failure) = reader.read() {
            // The copy may have ended.
            drop(reader.sender.send(Err(failure)));
        }
    });
    chunks
}

impl Chunk {
    fn at(positions: Offsets) -> Chunk {
        Chunk {
            records: Vec::new(),
            positions,
            compression: Compression::None,
            is_last: false,
        }
    }
}

impl Reader {
    fn read(&mut self) -> Result<(), Failure> {
        let mut fetcher = Fetcher::new(Isolation::ReadCommitted);
        loop {
            let mut unfinished = self.chunk.positions.clone();
            unfinished.retain(|partition, position| *position < self.limits[partition]);
            self.chunk.is_last = unfinished.is_empty();
            self.send()?;
            if unfinished.is_empty() {
                return Ok(());
            }
            let fetched = fetcher.poll(&mut self.client, &unfinished)?;
            for partition in fetched.out_of_range {
                self.skip_gap(partition)?;
            }
            for batch in &fetched.batches {
                if self.chunk_bytes >= CHUNK_BYTES {
                    self.send()?;
                }
                self.decode(batch).map_err(|cause| {
                    Failure::failed(plain(&format!(
                        "cannot read the batch at offset {} of {}: {cause}.",
                        batch.view.header.base_offset.0, batch.partition
                    )))
                })?;
            }
        }
    }

    fn send(&mut self) -> Result<(), Failure> {
        let next = Chunk::at(self.chunk.positions.clone());
        self.chunk_bytes = 0;
        let sent = self
            .sender
            .send(Ok(std::mem::replace(&mut self.chunk, next)));
        sent.map_err(|_| Failure::failed("the copy has ended."))
    }

    fn decode(&mut self, batch: &FetchedBatch) -> Result<(), String> {
        let FetchedBatch {
            partition,
            view,
            is_visible,
        } = batch;
        let requested = self.chunk.positions[partition]..self.limits[partition];
        if requested.is_empty() {
            return Ok(());
        }
        for record in Batch::open(view)?.records().take_while(|_| *is_visible) {
            let record = record?;
            if requested.contains(&record.offset) {
                let entry = (partition.index, record.offset, owned(&record));
                self.chunk_bytes += size_estimate(&entry.2) + size_of_val(&entry);
                self.chunk.records.push(entry);
            }
        }
        let codec = view
            .header
            .compression()
            .filter(|codec| *codec != Compression::None);
        self.chunk.compression = codec.unwrap_or(self.chunk.compression);
        // Compaction can remove the last records of a batch, so the header has the next offset.
        let next = view
            .header
            .next_offset()
            .0
            .clamp(requested.start, requested.end);
        self.chunk.positions.insert(partition.clone(), next);
        Ok(())
    }

    fn skip_gap(&mut self, partition: TopicPartition) -> Result<(), Failure> {
        let position = self.chunk.positions[&partition];
        let start = offsets::resolve(
            &mut self.client,
            std::slice::from_ref(&partition),
            Position::Start,
            &Offsets::new(),
            Isolation::ReadCommitted,
        )?[&partition];
        if start <= position {
            return Err(Failure::failed(plain(&format!(
                "{partition} was truncated below offset {position}."
            ))));
        }
        let gap = plain(&format!(
            "the source has deleted offsets {position} to {} of {partition} before they were copied.",
            start - 1
        ));
        if self.gaps == Gaps::Fail {
            return Err(Failure::failed(format_args!(
                "{gap} To continue without them, pass --accept-gaps."
            )));
        }
        exit::say(gap);
        self.chunk.positions.insert(partition, start);
        Ok(())
    }
}

/// A header's name must be UTF-8. Like the Java consumer, it replaces invalid bytes there.
fn owned(record: &Record) -> RecordToWrite {
    let headers = record.headers.iter().map(|(name, value)| {
        (
            String::from_utf8_lossy(name).into_owned(),
            value.map(Bytes::copy_from_slice),
        )
    });
    RecordToWrite {
        timestamp: record.timestamp,
        key: record.key.map(Bytes::copy_from_slice),
        value: record.value.map(Bytes::copy_from_slice),
        headers: headers.collect(),
    }
}
