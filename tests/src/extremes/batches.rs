//! Extreme numbers in the headers and records of batches with a valid CRC, which clients produce
//! or import. Each batch is then read, searched, recovered, compacted, uploaded and deleted.

use std::collections::BTreeMap;

use bytes::{BufMut, BytesMut};
use trialog_wire::wire::batch::{self, ATTRIBUTE_TRANSACTIONAL, HEADER_LEN, LOG_OVERHEAD};
use trialog_wire::wire::{ApiKey, batch::put_varlong};

use super::message::{self, BATCH_HEADER, Parser};
use super::workload::{MOMENT, Workload};
use super::{CLOCK_MS, Sweep, pick, values};
use crate::codec::model::Kind;

/// The varints of the last record. `timestamps` sets both timestamps of the header.
const OTHER_FIELDS: [&str; 9] = [
    "record_length",
    "timestamp_delta",
    "offset_delta",
    "key_length",
    "value_length",
    "header_count",
    "header_key_length",
    "header_value_length",
    "timestamps",
];

/// A batch of two records, as the fields that differ from those of a plain one.
#[derive(Clone)]
pub(super) struct Batch(BTreeMap<&'static str, i64>);

impl Batch {
    pub fn new() -> Batch {
        Batch(BTreeMap::new())
    }

    pub fn of_producer(self, id: i64, epoch: i64, sequence: i64) -> Batch {
        let batch = self.with("producer_id", id).with("producer_epoch", epoch);
        batch.with("base_sequence", sequence)
    }

    pub fn transactional(self) -> Batch {
        self.with("attributes", ATTRIBUTE_TRANSACTIONAL.into())
    }

    fn with(mut self, field: &'static str, value: i64) -> Batch {
        self.0.insert(field, value);
        self
    }

    fn field(&self, name: &str, default: i64) -> i64 {
        self.0.get(name).copied().unwrap_or(default)
    }

    pub fn encode(&self) -> Vec<u8> {
        let mut out = vec![0; HEADER_LEN];
        out.extend(Batch::new().record(0));
        out.extend(self.record(1));
        for (name, at, width) in BATCH_HEADER {
            let default = match name {
                "length" => (out.len() - LOG_OVERHEAD) as i64,
                "magic" | "count" => 2,
                "last_offset_delta" => 1,
                "base_timestamp" => self.field("timestamps", CLOCK_MS),
                "max_timestamp" => self.field("timestamps", CLOCK_MS + 1),
                "base_offset" | "attributes" => 0,
                _ => -1,
            };
            let value = self.field(name, default).to_be_bytes();
            out[at..at + width].copy_from_slice(&value[8 - width..]);
        }
        let crc = batch::checksum(&out);
        out[17..21].copy_from_slice(&crc.to_be_bytes());
        out
    }

    fn record(&self, index: i64) -> BytesMut {
        let mut body = BytesMut::from(&[0][..]);
        let delta = if self.0.contains_key("timestamps") {
            0
        } else {
            index
        };
        put_varlong(&mut body, self.field("timestamp_delta", delta));
        put_varlong(&mut body, self.field("offset_delta", index));
        for name in &OTHER_FIELDS[3..8] {
            put_varlong(&mut body, self.field(name, 1));
            if name.ends_with("length") {
                body.put_u8(b'x');
            }
        }
        let mut record = BytesMut::new();
        put_varlong(&mut record, self.field("record_length", body.len() as i64));
        record.extend(body);
        record
    }
}

/// Each field alone and in pairs, in the batch of each kind of Produce request of the workload.
pub fn produced(sweep: &mut Sweep) {
    let workload = Workload::single();
    let header = BATCH_HEADER.map(|(name, _, width)| (name, width));
    let fields = [&header[..], &OTHER_FIELDS.map(|name| (name, 8))].concat();
    for (label, topic) in [
        ("probe plain", "plain"),
        ("probe compacted", "compacted"),
        ("probe tiered", "tiered"),
        ("idempotent", "plain"),
        ("committed", "plain"),
        ("imported", "imported"),
    ] {
        let step = workload.step(&format!("{label} Produce"));
        let version = ApiKey::Produce.latest_stable_version();
        let parser = Parser::new(&step.frame, None).frame(Kind::Request, step.api, version);
        let mut valid = Batch::new();
        for name in [
            "attributes",
            "producer_id",
            "producer_epoch",
            "base_sequence",
        ] {
            let mut numbers = parser.numbers.iter();
            let number = numbers.find(|number| number.name == format!("Batch.{name}"));
            valid = valid.with(name, number.expect("a batch").read(&step.frame));
        }
        let reads =
            ["Fetch", "ListOffsets"].map(|api| workload.step(&format!("probe {topic} {api}")));
        let produce = |cluster: &mut super::cluster::Cluster, batch: &Batch| {
            let records = format!("records={}", message::hex(&batch.encode()));
            let frame = message::request(step.api, version, &step.values.with(&records));
            let end = cluster.send(step.node, step.listener, frame);
            cluster.receive(end, MOMENT);
        };
        let run = |batch: Batch| {
            let mut cluster = step.before.clone();
            produce(&mut cluster, &batch);
            if cluster.writes == step.before.writes {
                return false;
            }
            // The later batches continue the offsets and sequences, and close the segment.
            let offsets = batch.field("last_offset_delta", 1) + 1;
            for index in 0..3 {
                let mut next = if index == 0 {
                    batch.clone()
                } else {
                    valid.clone()
                };
                let passed = offsets * (index + 1).min(2) + 2 * (index - 1).max(0);
                next = next.with("base_offset", if topic == "imported" { passed } else { 0 });
                if batch.field("base_sequence", -1) >= 0 {
                    let sequence = batch.field("base_sequence", 0) + passed;
                    next = next.with("base_sequence", sequence & i64::from(i32::MAX));
                }
                produce(&mut cluster, &next);
            }
            Workload::repeat(&mut cluster, reads);
            Workload::restart(&mut cluster, step.node);
            Workload::expire(&mut cluster);
            Workload::repeat(&mut cluster, reads);
            true
        };
        for &(field, width) in &fields {
            for value in values(width) {
                let name = format!("batch {label} {field}={value}");
                sweep.case(&name, || run(valid.clone().with(field, value)));
            }
        }
        let mut random = sweep.random(label);
        for _ in 0..60 {
            let (mut name, mut batch) = (format!("batch {label}"), valid.clone());
            for _ in 0..2 {
                let (field, width) = pick(&mut random, &fields);
                let value = pick(&mut random, &values(width));
                name += &format!(" {field}={value}");
                batch = batch.with(field, value);
            }
            sweep.case(&name, || run(batch));
        }
    }
}
