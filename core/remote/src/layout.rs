//! The three objects of a segment, in the layout of Aiven's plugin for Apache Kafka. The manifest is written last and deleted first.

use std::ops::Range;

use bytes::Bytes;
use trialog_log::LogView;
use trialog_wire::Parts;

use crate::catalog::PartitionKey;
use crate::segment::Segment;

/// The files in the `.indexes` object. Only the last may be absent.
const INDEXES: [&str; 5] = [
    "offset",
    "timestamp",
    "producerSnapshot",
    "leaderEpoch",
    "transaction",
];

/// The unit in which the plugin reads. Without compression and encryption it does not affect the object.
const CHUNK_BYTES: u32 = 4 << 20;

/// The `.indexes` object is read into memory, so a manifest cannot be trusted with its size.
const INDEXES_BYTES_MAX: u64 = 256 << 20;

#[derive(Clone, Debug)]
pub struct ObjectNames(String);

impl ObjectNames {
    pub fn new(topic: &str, (id, index): PartitionKey, segment: &Segment) -> ObjectNames {
        ObjectNames(format!(
            "{topic}-{id}/{index}/{:020}-{}",
            segment.start.0, segment.id
        ))
    }

    pub fn of(view: &LogView, segment: &Segment) -> ObjectNames {
        ObjectNames::new(view.topic, (view.topic_id, view.partition), segment)
    }

    pub fn log(&self) -> String {
        format!("{}.log", self.0)
    }

    pub fn indexes(&self) -> String {
        format!("{}.indexes", self.0)
    }

    pub fn manifest(&self) -> String {
        format!("{}.rsm-manifest", self.0)
    }
}

/// Where each of [`INDEXES`] is in the `.indexes` object.
#[derive(Clone, Debug, Default)]
pub struct Manifest([Range<usize>; 5]);

impl Manifest {
    /// The `.indexes` object and the manifest, for a segment of `size` bytes.
    pub fn encode(size: u32, files: [Bytes; 5]) -> (Parts, Parts) {
        let (mut indexes, mut entries) = (Parts::new(), Vec::new());
        for (name, file) in INDEXES.into_iter().zip(files) {
            entries.push(match file.len() {
                0 if name == "transaction" => format!(r#""{name}":null"#),
                len => format!(r#""{name}":{{"position":{},"size":{len}}}"#, indexes.len()),
            });
            indexes.push(file);
        }
        let (entries, last) = (
            entries.join(","),
            size - size.saturating_sub(1) / CHUNK_BYTES * CHUNK_BYTES,
        );
        let manifest = format!(
            r#"{{"version":"1","chunkIndex":{{"type":"fixed","originalChunkSize":{CHUNK_BYTES},"originalFileSize":{size},"transformedChunkSize":{CHUNK_BYTES},"finalTransformedChunkSize":{last}}},"segmentIndexes":{{{entries}}},"compression":false}}"#
        );
        (indexes, manifest.into_bytes().into())
    }

    /// The error completes a sentence about the object.
    pub fn decode(text: &[u8]) -> Result<Manifest, &'static str> {
        const DAMAGED: &str = "is damaged, or has an unknown version";
        let json = serde_json::from_slice::<serde_json::Value>(text)
            .ok()
            .filter(|json| json["version"] == "1")
            .ok_or(DAMAGED)?;
        if json["compression"] != false || !json["encryption"].is_null() {
            return Err(
                "describes a compressed or encrypted segment, which this release cannot read",
            );
        }
        let mut manifest = Manifest::default();
        for (name, range) in INDEXES.into_iter().zip(&mut manifest.0) {
            let entry = &json["segmentIndexes"][name];
            if name != "transaction" || !entry.is_null() {
                let field = |name: &str| {
                    entry[name]
                        .as_u64()
                        .filter(|bytes| *bytes <= INDEXES_BYTES_MAX)
                        .ok_or(DAMAGED)
                };
                *range =
                    field("position")? as usize..(field("position")? + field("size")?) as usize;
            }
        }
        Ok(manifest)
    }

    pub fn indexes_bytes(&self) -> usize {
        self.0.iter().map(|range| range.end).fold(1, usize::max)
    }

    /// `None` if the object is too short.
    pub fn split(&self, indexes: &Bytes) -> Option<[Bytes; 5]> {
        (indexes.len() >= self.indexes_bytes())
            .then(|| self.0.clone().map(|range| indexes.slice(range)))
    }
}
