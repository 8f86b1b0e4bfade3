//! The records that a test has written, which every reader must get in order, and exactly once.

use std::collections::BTreeMap;

use trialog_tests::client::{Client, Producer, now_ms};
use trialog_wire::ids::ProducerId;
use trialog_wire::wire::batch::{BatchOptions, RecordToWrite, encode_batch};

/// A topic and an index.
pub type Partition = (String, i32);

/// A record as the readers report it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    pub offset: i64,
    pub bytes: usize,
    /// The value without the dots that pad it.
    pub text: String,
}

#[derive(Debug, Default)]
pub struct Expected {
    pub partitions: BTreeMap<Partition, Vec<Record>>,
    written: usize,
}

impl Record {
    pub fn new(offset: i64, value: &[u8]) -> Record {
        let text = String::from_utf8_lossy(value)
            .trim_end_matches('.')
            .to_owned();
        Record {
            offset,
            bytes: value.len(),
            text,
        }
    }
}

impl Expected {
    /// Writes a batch of one record, whose unique value begins with `key` and a space.
    pub fn write(
        &mut self,
        client: &mut Client,
        (topic, index): (&str, i32),
        producer: Producer,
        key: &str,
        bytes: usize,
    ) {
        self.written += 1;
        let mut value = format!("{key} {}", self.written).into_bytes();
        value.resize(bytes, b'.');
        let options = BatchOptions {
            producer_id: ProducerId(producer.id),
            producer_epoch: producer.epoch,
            base_sequence: producer.sequence,
            ..Default::default()
        };
        let record = RecordToWrite {
            timestamp: now_ms(),
            key: Some(key.to_owned().into()),
            value: Some(value.clone().into()),
            ..Default::default()
        };
        let batch = encode_batch(options, &[record]);
        let (error, offset) = client.produce(topic, index, -1, batch).expect("a response");
        assert_eq!(error, 0, "{topic}-{index}");
        self.records(topic, index).push(Record::new(offset, &value));
    }

    pub fn records(&mut self, topic: &str, index: i32) -> &mut Vec<Record> {
        self.partitions
            .entry((topic.to_owned(), index))
            .or_default()
    }

    /// The offset at which a reader of each partition stops.
    pub fn last_offsets(&self) -> impl Iterator<Item = (&Partition, i64)> {
        let partitions = self.partitions.iter();
        partitions.map(|(partition, records)| (partition, records.last().expect("a record").offset))
    }

    #[track_caller]
    pub fn assert_read(&self, reader: &str, read: &BTreeMap<Partition, Vec<Record>>) {
        for (partition, records) in &self.partitions {
            assert_eq!(
                read.get(partition),
                Some(records),
                "{reader} on {partition:?}"
            );
        }
    }
}
