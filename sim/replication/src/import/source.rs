//! The log that is imported. It grows during the run, and its batches never change.

use std::ops::Range;

use bytes::Bytes;
use trialog_sim_base::choice::Draws;
use trialog_sim_base::clock::EPOCH_MS;
use trialog_sim_base::records::{self, Outgoing, ProducerSequence, RecordId};
use trialog_wire::ids::{LeaderEpoch, Offset, ProducerId};
use trialog_wire::wire::batch::{
    ATTRIBUTE_CONTROL, ATTRIBUTE_TRANSACTIONAL, BatchHeader, BatchOptions, Compression, HEADER_LEN,
    NO_SEQUENCE, RecordToWrite, encode_batch, header_and_body,
};

/// The producer ids count from 0, as those of the ordinary writes do. Odd ones are transactional.
const PRODUCERS: usize = 4;
/// The producer in the record ids. No ordinary write has it.
const RECORD_PRODUCER: u32 = 1_000_000;
/// Above every epoch of the target, whose followers would reject it.
const LEADER_EPOCH: LeaderEpoch = LeaderEpoch(1_000_000);
/// Around the most offsets of a batch and a segment, and above those of a request.
const HUGE_GAPS: &[i64] = &[(1 << 31) - 2, (1 << 31) + 1, (1 << 32) + 5, (1 << 35) + 7];

#[derive(Debug)]
pub struct Source {
    /// The log start offset. It may be inside the first batch.
    pub start: i64,
    pub end: i64,
    /// In the order of their offsets.
    pub batches: Vec<Batch>,
    /// In the order of their first offsets.
    transactions: Vec<Transaction>,
    /// The next sequence of each producer.
    sequences: [i32; PRODUCERS],
    /// The index of the batch that follows a huge gap.
    huge_gap_at: Option<usize>,
    draws: Draws,
}

#[derive(Debug)]
pub struct Batch {
    pub header: BatchHeader,
    pub bytes: Bytes,
}

impl Batch {
    /// The source's compaction removes only the last records of a batch.
    fn has_record_from(&self, offset: i64) -> bool {
        let base = self.header.base_offset.0;
        base.max(offset) < base + i64::from(self.header.count)
    }
}

#[derive(Debug)]
pub struct Transaction {
    producer_id: i64,
    pub first: i64,
    /// The offset of its marker; `None` while it is open.
    pub marker: Option<i64>,
    pub is_aborted: bool,
}

/// Whether an imported batch stands for a gap, or for batches without records.
pub fn is_filler(header: &BatchHeader) -> bool {
    header.count == 0 && header.producer_id == ProducerId::NONE
}

impl Source {
    pub fn new(seed: u64) -> Source {
        let mut draws = Draws::new(seed, "import source", 0);
        let mut source = Source {
            start: 0,
            end: draws.pick(&[0, 7, 1000]),
            batches: Vec::new(),
            transactions: Vec::new(),
            sequences: [0; PRODUCERS],
            huge_gap_at: draws.one_in(3).then(|| draws.pick(&[0, 3, 10, 20])),
            draws,
        };
        source.append_records(Some(0));
        let base = source.batches[0].header.base_offset.0;
        source.start = source.draws.pick(&[base, base, source.end - 1]);
        source
    }

    /// Appends up to three batches.
    pub fn grow(&mut self) {
        for _ in 0..self.draws.between(1, 3) {
            let producer = self.draws.index(PRODUCERS);
            if self.open_transaction(producer).is_some() && self.draws.one_in(2) {
                self.end_transaction(producer);
            } else if self.draws.one_in(4) {
                self.append_records(None);
            } else {
                self.append_records(Some(producer));
            }
        }
    }

    /// A promotion needs a source without open transactions.
    pub fn end_transactions(&mut self) {
        for producer in 0..PRODUCERS {
            self.end_transaction(producer);
        }
    }

    /// The records of a Fetch response with at most `count` batches.
    pub fn read(&self, offset: i64, count: usize) -> Bytes {
        let batches = self.batches_from(offset).iter().take(count);
        let slices = Vec::from_iter(batches.map(|batch| &batch.bytes[..]));
        Bytes::from(slices.concat())
    }

    /// The first batch that has a record at one of these offsets, so that an import must keep it.
    ///
    /// A batch keeps its last offset when compaction removes its last records. Suppose that one covers
    /// offsets 7 to 10, with records at 7 and 8. An import that continues at 10 needs nothing of it.
    pub fn batch_within(&self, offsets: Range<i64>) -> Option<&Batch> {
        self.batches_from(offsets.start)
            .iter()
            .find(|batch| batch.has_record_from(offsets.start))
            .filter(|batch| !offsets.is_empty() && batch.header.base_offset.0 < offsets.end)
    }

    /// The producer's transaction that is open at `offset`.
    pub fn transaction_at(&self, producer_id: i64, offset: i64) -> Option<&Transaction> {
        self.transactions.iter().find(|transaction| {
            let offsets = transaction.first..transaction.marker.unwrap_or(i64::MAX);
            transaction.producer_id == producer_id && offsets.contains(&offset)
        })
    }

    fn batches_from(&self, offset: i64) -> &[Batch] {
        let is_below = |batch: &Batch| batch.header.next_offset().0 <= offset;
        &self.batches[self.batches.partition_point(is_below)..]
    }

    fn open_transaction(&self, producer: usize) -> Option<usize> {
        self.transactions.iter().position(|transaction| {
            transaction.producer_id == producer as i64 && transaction.marker.is_none()
        })
    }

    fn append_records(&mut self, producer: Option<usize>) {
        let (mut header, body) = self.draw_records(producer);
        let is_transactional = producer.is_some_and(|producer| producer % 2 == 1);
        if is_transactional {
            header.attributes |= ATTRIBUTE_TRANSACTIONAL;
        }
        let first = self.append(header, &body);
        let Some(producer) = producer else { return };
        self.sequences[producer] += header.last_offset_delta + 1;
        if is_transactional && header.count > 0 && self.open_transaction(producer).is_none() {
            self.transactions.push(Transaction {
                producer_id: producer as i64,
                first,
                marker: None,
                is_aborted: false,
            });
        }
    }

    /// A header and its records. Compaction may have removed the last ones, or all.
    fn draw_records(&mut self, producer: Option<usize>) -> (BatchHeader, Bytes) {
        let first = 3 * self.batches.len() as u32;
        let count = self.draws.between(1, 3) as u32;
        let outgoing = Vec::from_iter((first..first + count).map(|nth| Outgoing {
            id: RecordId {
                producer: RECORD_PRODUCER,
                nth,
            },
            timestamp: EPOCH_MS - i64::from(nth % 7),
            len: 0,
        }));
        let sequence = producer.map(|producer| ProducerSequence {
            producer_id: producer as i64,
            epoch: 0,
            sequence: self.sequences[producer],
        });
        let bytes = records::batch(&outgoing, sequence, Compression::None);
        let mut header = BatchHeader::decode(&bytes).expect("it was just encoded");
        if self.draws.one_in(8) {
            header.count = 0;
            return (header, Bytes::new());
        }
        header.last_offset_delta += self.draws.pick(&[0_i32, 0, 0, 2]);
        (header, bytes.slice(HEADER_LEN..))
    }

    fn end_transaction(&mut self, producer: usize) {
        let Some(index) = self.open_transaction(producer) else {
            return;
        };
        let is_aborted = self.draws.one_in(2);
        let options = BatchOptions {
            attributes: ATTRIBUTE_CONTROL | ATTRIBUTE_TRANSACTIONAL,
            producer_id: ProducerId(producer as i64),
            producer_epoch: 0,
            base_sequence: NO_SEQUENCE,
        };
        // After their versions, the key has the result, and the value the coordinator's epoch.
        let record = RecordToWrite {
            timestamp: EPOCH_MS,
            key: Some(Bytes::from(vec![0, 0, 0, u8::from(!is_aborted)])),
            value: Some(Bytes::from_static(&[0; 6])),
            headers: Vec::new(),
        };
        let bytes = encode_batch(options, &[record]);
        let header = BatchHeader::decode(&bytes).expect("it was just encoded");
        let marker = self.append(header, &bytes[HEADER_LEN..]);
        self.transactions[index].marker = Some(marker);
        self.transactions[index].is_aborted = is_aborted;
    }

    /// Appends a batch, perhaps after a gap. Returns its base offset.
    fn append(&mut self, mut header: BatchHeader, body: &[u8]) -> i64 {
        let gap = if self.huge_gap_at == Some(self.batches.len()) {
            self.draws.pick(HUGE_GAPS)
        } else {
            self.draws.pick(&[0, 0, 0, 0, 0, 0, 1, 9])
        };
        header.base_offset = Offset(self.end + gap);
        header.leader_epoch = LEADER_EPOCH;
        let bytes = header_and_body(&mut header, body);
        self.end = header.next_offset().0;
        self.batches.push(Batch { header, bytes });
        header.base_offset.0
    }
}

#[cfg(test)]
mod tests {
    use trialog_base::work::decoded;
    use trialog_wire::wire::batch::batches;

    use super::*;

    #[test]
    fn an_import_must_keep_exactly_the_offsets_that_have_a_record() {
        let mut source = Source::new(1);
        (0..50).for_each(|_| source.grow());
        let mut removed = 0;
        for batch in &source.batches {
            let view = batches(&batch.bytes).next().expect("a batch");
            let view = view.expect("intact");
            let opened = decoded::Batch::open(&view).expect("uncompressed");
            let kept = Vec::from_iter(opened.records().map(|one| one.expect("intact").offset));
            for offset in batch.header.base_offset.0..batch.header.next_offset().0 {
                let is_needed = source.batch_within(offset..offset + 1).is_some();
                assert_eq!(is_needed, kept.contains(&offset), "offset {offset}");
                removed += usize::from(!is_needed && !kept.is_empty());
            }
        }
        assert!(removed > 0, "some batch has lost only its last records");
    }
}
